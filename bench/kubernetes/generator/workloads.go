package main

// The workloads. An operation is one request, unless the workload's comment names another unit.

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	fanOutWatchers = 100
	bulkPuts       = 128 // the default of --max-txn-ops
	eventSize      = 600
)

var workloads = map[string]func(*session) job{
	"create": create, "update": update, "get": get, "put": put, "list": list, "mixed": mixed, "fanout": fanOut,
	"compact": compact, "keepalive": keepAlive, "bulk": bulk, "insert": insert, "verify": verify,
	"json-get": jsonGet, "json-put": jsonPut, "login": login,
}

// watched makes one pod write in each call, and ends when a watcher with prev_kv has received them all.
func watched(s *session, write func(worker, n int)) job {
	wait := s.watch(0, podPrefix, s.revision(), true)
	return job{s.Count, write, func() int { wait(s.Count); return s.Count }}
}

// counted makes one write in each call, and checks that each has added a revision.
func counted(s *session, calls int, write func(worker, n int)) job {
	check := s.expectWrites()
	return job{calls, write, func() int { check(calls); return s.Count }}
}

// create adds the next pods.
func create(s *session) job {
	first := s.created
	s.created += s.Count
	return watched(s, func(worker, n int) { s.writePod(worker, first+n) })
}

func update(s *session) job {
	return watched(s, func(worker, _ int) { s.writePod(worker, s.ownPod(worker)) })
}

func get(s *session) job {
	return job{calls: s.Count, call: func(worker, _ int) { s.readPod(worker, s.ownPod(worker)) }}
}

func put(s *session) job {
	return counted(s, s.Count, func(worker, _ int) { s.put(worker, "/plain/"+strconv.FormatInt(s.unique.Add(1), 10)) })
}

// list reads all pods as often as needed to return Count of them. An operation is a pod, and a call is a page.
func list(s *session) job {
	lists := (s.Count + len(s.pods) - 1) / len(s.pods)
	pages := (len(s.pods) + pageSize - 1) / pageSize
	var position pager
	return job{lists * pages, func(worker, _ int) {
		if !s.nextPage(worker, &position) {
			position = pager{}
		}
	}, func() int { return lists * len(s.pods) }}
}

// mixed is 55% updates, 30% gets and 15% Kubernetes events with a lease. Every 2,000 operations include a new lease and
// a list of four pages, and every 10,000 include a compaction.
func mixed(s *session) job {
	var updates, lease, nextCompaction atomic.Int64
	nextCompaction.Store(s.revision())
	wait := s.watch(0, podPrefix, nextCompaction.Load(), true)
	lease.Store(int64(s.grant(0)))
	compactAt := min(5000, s.Count*5/6) // a short run has a compaction too
	call := func(worker, n int) {
		switch {
		case n%10000 == compactAt:
			// Like the API server, compact to the revision that was current at the previous compaction.
			s.compactTo(worker, nextCompaction.Swap(s.revision()))
		case n%2000 == 1:
			var position pager
			for range 4 {
				if !s.nextPage(worker, &position) {
					break
				}
			}
		case n%2000 == 2:
			lease.Store(int64(s.grant(worker)))
		case n%20 < 11:
			s.writePod(worker, s.ownPod(worker))
			updates.Add(1)
		case n%20 < 17:
			s.readPod(worker, s.ownPod(worker))
		default:
			s.compareAndPut(worker, s.eventKey(n), s.value(eventSize), 0, clientv3.WithLease(clientv3.LeaseID(lease.Load())))
		}
	}
	return job{s.Count, call, func() int { wait(int(updates.Load())); return s.Count }}
}

// fanOut puts keys that 100 watchers follow. An operation is a received event, and a call is a put.
func fanOut(s *session) job {
	after := s.revision()
	waits := make([]func(int), fanOutWatchers)
	for n := range waits {
		waits[n] = s.watch(n, "/fan/", after, false)
	}
	return job{s.Count, func(worker, n int) { s.put(worker, "/fan/"+strconv.Itoa(n)) }, func() int {
		for _, wait := range waits {
			wait(s.Count)
		}
		return fanOutWatchers * s.Count
	}}
}

func (s *session) compactTo(worker int, revision int64, options ...clientv3.CompactOption) {
	if revision > s.compacted {
		s.compacted = revision
		_, err := s.client(worker).Compact(context.Background(), revision, options...)
		failOn(err, "compact")
	}
}

// compact prepares a history of exactly Count updates, and measures its physical compaction.
// An operation is a stored revision: the compaction examines those of the live keys too.
func compact(s *session) job {
	s.compactTo(0, s.revision(), clientv3.WithCompactPhysical())
	job{calls: s.Count, call: func(worker, _ int) { s.writePod(worker, s.ownPod(worker)) }}.run(s.InFlight)
	all, err := s.client(0).Get(s.ctx, "/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	failOn(err, "count the keys")
	revision := all.Header.Revision
	return job{1, func(_, _ int) { s.compactTo(0, revision, clientv3.WithCompactPhysical()) }, func() int {
		if _, err := s.client(0).Get(s.ctx, podKey(0), clientv3.WithRev(revision-1)); !errors.Is(err, rpctypes.ErrCompacted) {
			fail("a get of a compacted revision returned the error %v", err)
		}
		s.readPod(0, 0)
		return int(all.Count) + s.Count
	}}
}

// keepAlive gives each worker a lease and a stream.
func keepAlive(s *session) job {
	renew := make([]func(), s.InFlight)
	for worker := range renew {
		id := int64(s.grant(worker))
		stream, err := etcdserverpb.NewLeaseClient(s.client(worker).ActiveConnection()).LeaseKeepAlive(s.ctx)
		failOn(err, "open a keepalive stream")
		renew[worker] = func() {
			failOn(stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: id}), "send a keepalive")
			response, err := stream.Recv()
			failOn(err, "receive a keepalive response")
			if response.ID != id || response.TTL != leaseTTL {
				fail("keepalive of lease %x returned %v", id, response)
			}
		}
	}
	return job{calls: s.Count, call: func(worker, _ int) { renew[worker]() }}
}

// insert puts Count small values, starting at key number First and wrapping around at Keys.
func insert(s *session) job {
	return counted(s, s.Count, func(worker, n int) { s.put(worker, podKey((s.First+n)%s.Keys)) })
}

// bulk writes the same keys as insert, in transactions of 128 puts. An operation is a put.
func bulk(s *session) job {
	return counted(s, (s.Count+bulkPuts-1)/bulkPuts, func(worker, n int) {
		puts := make([]clientv3.Op, min(bulkPuts, s.Count-n*bulkPuts))
		for i := range puts {
			puts[i] = clientv3.OpPut(podKey((s.First+n*bulkPuts+i)%s.Keys), s.value(s.size.put))
		}
		response, err := s.client(worker).Txn(context.Background()).Then(puts...).Commit()
		failOn(err, "commit a bulk transaction")
		if len(response.Responses) != len(puts) {
			fail("a transaction of %d puts has %d responses", len(puts), len(response.Responses))
		}
	})
}

// verify reads an evenly spaced sample of the keys that insert and bulk have written.
func verify(s *session) job {
	return job{calls: s.Count, call: func(worker, n int) {
		key := podKey((s.Keys - 1) - n*s.Keys/s.Count)
		response, err := s.client(worker).Get(context.Background(), key)
		failOn(err, "get a key")
		if len(response.Kvs) != 1 || len(response.Kvs[0].Value) != s.size.put {
			fail("key %s is missing or truncated", key)
		}
	}}
}
