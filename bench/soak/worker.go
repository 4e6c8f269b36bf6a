// The requests of one worker in one round.

package main

import (
	"bytes"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
)

const (
	keysPerRound = 3   // that a worker creates, and as many that it deletes
	longTTL      = 600 // seconds; such a lease is revoked
)

type worker struct {
	client
	prefix string
	keys   int
}

// work replaces the worker's oldest keys. Some workers also use a watch, a lease or a lock.
func work(c client, clientPrefix string, number int, live *[][]byte) {
	w := &worker{client: c, prefix: fmt.Sprintf("%s%02d/", clientPrefix, number)}
	for len(*live) < liveKeys {
		*live = append(*live, w.put(0))
	}
	for step := range keysPerRound {
		*live = append((*live)[1:], w.replace((*live)[0]))
		for _, key := range *live {
			w.get(&pb.RangeRequest{Key: key})
			w.get(&pb.RangeRequest{Key: key, Serializable: true})
		}
		if step != 0 {
			continue
		}
		switch number % 32 {
		case 0, 1:
			w.lock(fmt.Sprintf("%slock-%d", clientPrefix, number/32)) // two workers compete for it
		case 2, 3:
			w.watchLease()
		case 4:
			w.put(w.grant(1)) // the lease expires
		case 5:
			w.watch(&pb.WatchCreateRequest{Key: w.newKey(), ProgressNotify: true}) // it ends with the connection
		case 6:
			w.watchHistory()
		}
	}
}

func (w *worker) newKey() []byte {
	w.keys++
	return fmt.Appendf(nil, "%skey-%04d", w.prefix, w.keys)
}

// put creates a key, and returns it.
func (w *worker) put(lease int64) []byte {
	key := w.newKey()
	counted(w.kv.Put(w.ctx, &pb.PutRequest{Key: key, Value: value(), Lease: lease}))
	return key
}

// update is Kubernetes' transaction. Revision 0 creates the key. It returns the new revision.
func (w *worker) update(key []byte, revision int64) int64 {
	response := counted(w.kv.Txn(w.ctx, &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: revision}}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value()}}}},
		Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}},
	}))
	check(response.Succeeded, "the transaction on %s did not succeed", key)
	return response.Header.Revision
}

func (w *worker) get(request *pb.RangeRequest) {
	check(len(counted(w.kv.Range(w.ctx, request)).Kvs) > 0, "the range of %s is empty", request.Key)
}

// replace creates, changes and lists a new key, deletes an old key, and returns the new one.
func (w *worker) replace(old []byte) []byte {
	key := w.newKey()
	revision := w.update(key, 0)
	counted(w.kv.Put(w.ctx, &pb.PutRequest{Key: key, Value: value()}))
	w.get(&pb.RangeRequest{Key: []byte(w.prefix), RangeEnd: rangeEnd(w.prefix), Limit: 5, Revision: revision})
	deleted := counted(w.kv.DeleteRange(w.ctx, &pb.DeleteRangeRequest{Key: old})).Deleted
	check(deleted == 1, "deleted %d keys instead of %s", deleted, old)
	return key
}

func (w *worker) grant(ttl int64) int64 {
	return counted(w.lease.LeaseGrant(w.ctx, &pb.LeaseGrantRequest{TTL: ttl})).ID
}

func (w *worker) revoke(lease int64) {
	counted(w.lease.LeaseRevoke(w.ctx, &pb.LeaseRevokeRequest{ID: lease}))
}

func (w *worker) renew(lease int64) {
	stream := must(w.lease.LeaseKeepAlive(w.ctx))
	must(0, stream.Send(&pb.LeaseKeepAliveRequest{ID: lease}))
	check(counted(stream.Recv()).TTL == longTTL, "lease %x was not renewed", lease)
	must(0, stream.CloseSend())
}

// watch opens a stream with one watch.
func (w *worker) watch(request *pb.WatchCreateRequest) pb.Watch_WatchClient {
	stream := must(pb.NewWatchClient(w.ClientConn).Watch(w.ctx))
	must(0, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}}))
	response := counted(stream.Recv())
	check(response.Created && !response.Canceled, "the watch of %s was refused: %s", request.Key, response.CancelReason)
	return stream
}

// awaitAndCancel reads a stream up to an event of the key, then cancels its watch.
func awaitAndCancel(stream pb.Watch_WatchClient, key []byte) {
	for found := false; !found; {
		response := must(stream.Recv())
		check(!response.Canceled, "the watch of %s was canceled: %s", key, response.CancelReason)
		for _, event := range response.Events {
			found = found || bytes.Equal(event.Kv.Key, key)
		}
	}
	must(0, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{}}}))
	for !must(stream.Recv()).Canceled {
	}
	requests.Add(1)
}

// watchLease watches the worker's prefix while a key with a lease comes and goes.
func (w *worker) watchLease() {
	stream := w.watch(&pb.WatchCreateRequest{Key: []byte(w.prefix), RangeEnd: rangeEnd(w.prefix), PrevKv: true})
	lease := w.grant(longTTL)
	key := w.put(lease)
	w.renew(lease)
	counted(w.lease.LeaseTimeToLive(w.ctx, &pb.LeaseTimeToLiveRequest{ID: lease, Keys: true}))
	w.revoke(lease)
	awaitAndCancel(stream, key)
}

// watchHistory starts a watch at a past revision.
func (w *worker) watchHistory() {
	key := w.newKey()
	revision := w.update(key, w.update(key, 0))
	counted(w.kv.DeleteRange(w.ctx, &pb.DeleteRangeRequest{Key: key, PrevKv: true}))
	awaitAndCancel(w.watch(&pb.WatchCreateRequest{Key: key, StartRevision: revision}), key)
}

// lock takes and releases a lock. The messages are encoded here, because their types are in etcd's server module.
func (w *worker) lock(name string) {
	call := func(method string, fields []byte) {
		request := &emptypb.Empty{}
		request.ProtoReflect().SetUnknown(fields)
		counted(0, w.Invoke(w.ctx, "/v3lockpb.Lock/"+method, request, &emptypb.Empty{}))
	}
	first := func(text string) []byte {
		return protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), text)
	}
	lease := w.grant(longTTL)
	call("Lock", protowire.AppendVarint(protowire.AppendTag(first(name), 2, protowire.VarintType), uint64(lease)))
	call("Unlock", first(fmt.Sprintf("%s/%x", name, lease)))
	w.revoke(lease)
}
