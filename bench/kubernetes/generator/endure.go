package main

// The requests of `mixed` for a cluster under adverse conditions: failed requests are counted, and the load continues.

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	endureTimeout   = 5 * time.Second        // etcdctl's default
	failureBackoff  = 100 * time.Millisecond // without it, a server that refuses quickly would have more failures
	compactionAfter = 3 * time.Second
	cyclesPerList   = 200
)

// endurance is one run of `endure`.
type endurance struct {
	*session
	lease   clientv3.LeaseID
	stopped atomic.Bool
	turns   <-chan time.Time // nil if the rate has no limit

	mutex     sync.Mutex
	latencies []time.Duration // of all requests, including the failed ones
	writes    []time.Duration // of the transactions that succeeded
	succeeded int             // before "stop"
	errors    map[string]int
}

// endure runs between "start" and "stop", on pods that `bulk` has written. Without pods, it only creates events.
// Pods and namespaces are chosen at random, so that most reads are cold if the database exceeds the page cache.
func endure(s *session) {
	e := &endurance{session: s, lease: s.grant(0), errors: map[string]int{}}
	revision := s.revision()
	if s.Rate > 0 {
		e.turns = time.Tick(time.Second / time.Duration(s.Rate))
	}
	reply(figures{})
	await("start")
	start := time.Now()
	var workers sync.WaitGroup
	for worker := range s.InFlight {
		workers.Go(func() {
			for !e.stopped.Load() {
				e.cycle(worker)
			}
		})
	}
	if len(s.pods) > 0 {
		go e.watchPods(revision)
		workers.Go(func() { time.Sleep(compactionAfter); e.compact(revision) })
	}
	reply(figures{})
	await("stop")
	e.stopped.Store(true)
	elapsed := time.Since(start)
	workers.Wait() // a request that is still in flight can fail
	e.mutex.Lock()
	defer e.mutex.Unlock()
	result := figures{"operations": e.succeeded, "seconds": elapsed.Seconds(), "errors": e.errors}
	if len(e.latencies) > 0 {
		result.withPercentiles("", e.latencies)["max_ms"] = milliseconds(slices.Max(e.latencies))
	}
	if len(e.writes) > 0 {
		result["fastest_write_ms"] = milliseconds(slices.Min(e.writes))
	}
	reply(result)
}

// attempt makes one request, records its outcome, and returns whether it succeeded.
func (e *endurance) attempt(kind string, call func(context.Context) error) bool {
	if e.turns != nil {
		<-e.turns
	}
	if e.stopped.Load() {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), endureTimeout)
	defer cancel()
	sent := time.Now()
	err := call(ctx)
	latency := time.Since(sent)
	e.mutex.Lock()
	e.latencies = append(e.latencies, latency)
	if err == nil && kind == "txn" {
		e.writes = append(e.writes, latency)
	}
	if err == nil && !e.stopped.Load() {
		e.succeeded++
	}
	e.mutex.Unlock()
	if err != nil {
		e.countFailure(kind, err)
	}
	return err == nil
}

func (e *endurance) countFailure(kind string, err error) {
	e.mutex.Lock()
	e.errors[kind+": "+err.Error()]++
	e.mutex.Unlock()
	time.Sleep(failureBackoff)
}

// cycle gets a pod and updates it twice. Half of the cycles also create an event, and a few list a namespace.
func (e *endurance) cycle(worker int) {
	if len(e.pods) == 0 || rand.IntN(2) == 0 {
		e.attempt("txn", func(ctx context.Context) error {
			_, err := e.txn(ctx, worker, e.eventKey(worker), e.value(eventSize), 0, clientv3.WithLease(e.lease)).Commit()
			return err
		})
	}
	if len(e.pods) == 0 {
		return
	}
	if rand.IntN(cyclesPerList) == 0 {
		e.listNamespace(worker)
	}
	if n := e.ownPod(worker); e.getPod(worker, n) && e.updatePod(worker, n) {
		e.updatePod(worker, n)
	}
}

// getPod accepts a revision that is newer than the last acknowledged one, because a failed update may have been applied.
func (e *endurance) getPod(worker, n int) bool {
	return e.attempt("get", func(ctx context.Context) error {
		response, err := e.client(worker).Get(ctx, podKey(n))
		if err != nil {
			return err
		}
		kvs, known := response.Kvs, e.pods[n]
		if len(kvs) != 1 || kvs[0].ModRevision < known.revision ||
			kvs[0].ModRevision == known.revision && known.value != "" && string(kvs[0].Value) != known.value {
			fail("get of %s did not return revision %d or a later one", podKey(n), known.revision)
		}
		e.pods[n] = pod{revision: kvs[0].ModRevision}
		return nil
	})
}

// updatePod accepts a conflict for the same reason.
func (e *endurance) updatePod(worker, n int) bool {
	return e.attempt("txn", func(ctx context.Context) error {
		value := e.podValue()
		response, err := e.txn(ctx, worker, podKey(n), value, e.pods[n].revision).Commit()
		if err == nil && response.Succeeded {
			e.pods[n] = pod{response.Header.Revision, value}
		}
		return err
	})
}

// listNamespace reads the first page of a random namespace.
func (e *endurance) listNamespace(worker int) {
	e.attempt("list", func(ctx context.Context) error {
		prefix := fmt.Sprintf("%snamespace-%03d/", podPrefix, rand.IntN(namespaces))
		page, err := e.client(worker).Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithLimit(pageSize))
		if err == nil && (page.Count == 0 || len(page.Kvs) != min(pageSize, int(page.Count))) {
			fail("a page of %s has %d pods and count %d", prefix, len(page.Kvs), page.Count)
		}
		return err
	})
}

func (e *endurance) compact(revision int64) {
	e.attempt("compact", func(ctx context.Context) error {
		_, err := e.client(0).Compact(ctx, revision)
		return err
	})
}

// watchPods follows the pods like the API server's watch cache. A canceled watch counts as a failed request.
func (e *endurance) watchPods(after int64) {
	for !e.stopped.Load() {
		options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithRev(after + 1), clientv3.WithPrevKV()}
		for response := range e.client(0).Watch(clientv3.WithRequireLeader(e.ctx), podPrefix, options...) {
			if err := response.Err(); err != nil {
				e.countFailure("watch", err)
			}
			for _, event := range response.Events {
				if event.Kv.ModRevision <= after {
					fail("watch event of revision %d arrived after revision %d", event.Kv.ModRevision, after)
				}
				after = event.Kv.ModRevision
			}
		}
	}
}
