package main

// The two clients of `python -m bench.floods`. Each has its own process, and runs until the driver ends that process.

import (
	"context"
	"encoding/binary"
	"strconv"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	quietKey      = "/registry/leases/kube-system/scheduler"
	quietSize     = 500
	quietInterval = 20 * time.Millisecond
)

// recorder collects the outcomes of requests by their kind.
type recorder struct {
	mutex     sync.Mutex
	latencies map[string][]time.Duration // including those of failed requests
	errors    map[string]map[string]int
	samplers  sync.WaitGroup
	running   context.Context // canceled at "stop"
	streams   context.Context // canceled one timeout later
}

// record ignores requests that end before "start".
func (r *recorder) record(kind string, sent time.Time, err error) {
	latency := time.Since(sent)
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if r.latencies == nil {
		return
	}
	r.latencies[kind] = append(r.latencies[kind], latency)
	if r.errors[kind] == nil {
		r.errors[kind] = map[string]int{}
	}
	if err != nil {
		r.errors[kind][err.Error()]++
	}
}

func (r *recorder) attempt(kind string, timeout time.Duration, call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	sent := time.Now()
	err := call(ctx)
	r.record(kind, sent, err)
	return err
}

// run calls `begin`, and replies with the figures of each kind from "start" until the samplers have ended.
func (r *recorder) run(begin func()) {
	var stop, closeStreams context.CancelFunc
	r.running, stop = context.WithCancel(context.Background())
	r.streams, closeStreams = context.WithCancel(context.Background())
	begin()
	reply(figures{})
	await("start")
	start := time.Now()
	r.mutex.Lock()
	r.latencies, r.errors = map[string][]time.Duration{}, map[string]map[string]int{}
	r.mutex.Unlock()
	reply(figures{})
	await("stop")
	stop()
	time.AfterFunc(endureTimeout, closeStreams)
	r.samplers.Wait()
	r.mutex.Lock()
	defer r.mutex.Unlock()
	result, seconds := figures{}, time.Since(start).Seconds()
	for kind, latencies := range r.latencies {
		succeeded := len(latencies)
		for _, count := range r.errors[kind] {
			succeeded -= count
		}
		result[kind] = figures{"rate": float64(succeeded) / seconds, "errors": r.errors[kind]}.withPercentiles("", latencies)
	}
	reply(result)
}

// sample starts a call at each interval, whether or not the previous ones have ended.
func (r *recorder) sample(kind string, call func(context.Context) error) {
	r.samplers.Go(func() {
		for tick := time.Tick(quietInterval); r.running.Err() == nil; <-tick {
			r.samplers.Go(func() { r.attempt(kind, endureTimeout, call) })
		}
	})
}

func (r *recorder) sampleReads(client *clientv3.Client) {
	r.sample("read", func(ctx context.Context) error {
		_, err := client.Get(ctx, quietKey)
		return err
	})
}

// sampleKeepAlives renews a lease on one stream, with one renewal at a time.
func (r *recorder) sampleKeepAlives(client *clientv3.Client) {
	lease, err := client.Grant(r.streams, leaseTTL)
	failOn(err, "grant a lease")
	stream, err := etcdserverpb.NewLeaseClient(client.ActiveConnection()).LeaseKeepAlive(r.streams)
	failOn(err, "open a keepalive stream")
	r.samplers.Go(func() {
		for ; r.running.Err() == nil; time.Sleep(quietInterval) {
			r.attempt("keepalive", endureTimeout, func(ctx context.Context) error {
				stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: int64(lease.ID)}) // Recv reports its error
				if _, err := stream.Recv(); err != nil {
					return err
				}
				return ctx.Err()
			})
		}
	})
}

// sampleEvents times the quiet client's writes from their request to their watch event.
func (r *recorder) sampleEvents(client *clientv3.Client) {
	responses := client.Watch(r.streams, quietKey)
	r.samplers.Go(func() {
		sent := time.Now()
		for response := range responses {
			for _, event := range response.Events {
				sent = time.Unix(0, int64(binary.BigEndian.Uint64(event.Kv.Value)))
				r.record("event", sent, nil)
				if r.running.Err() != nil {
					return
				}
			}
		}
		<-r.running.Done()
		r.record("event", sent, context.Canceled)
	})
}

// quiet writes and reads one small key, like a controller's leader election. The value begins with the time.
func quiet(s *store, r request) {
	var results recorder
	client := s.dial(r.Endpoint)
	results.run(func() {
		results.sampleReads(client)
		results.sample("write", func(ctx context.Context) error {
			value := make([]byte, quietSize)
			binary.BigEndian.PutUint64(value, uint64(time.Now().UnixNano()))
			always := clientv3.Compare(clientv3.ModRevision(quietKey), ">", -1)
			_, err := client.Txn(ctx).If(always).Then(clientv3.OpPut(quietKey, string(value))).Commit()
			return err
		})
	})
}

// flood keeps InFlight puts in flight, divided among its connections.
func flood(s *store, r request) {
	var results recorder
	clients := make([]*clientv3.Client, r.Connections)
	for n := range clients {
		clients[n] = s.dial(r.Endpoint)
	}
	results.run(func() {
		if r.OwnRequests {
			results.sampleKeepAlives(clients[0])
			results.sampleEvents(clients[0])
			results.sampleReads(clients[0])
		}
		for worker := range r.InFlight {
			put := func(ctx context.Context) error {
				_, err := clients[worker%len(clients)].Put(ctx, "/registry/flood/"+strconv.Itoa(worker), s.value(s.size.put))
				return err
			}
			go func() {
				for {
					if results.attempt("put", requestTimeout, put) != nil {
						time.Sleep(failureBackoff)
					}
				}
			}()
		}
	})
}
