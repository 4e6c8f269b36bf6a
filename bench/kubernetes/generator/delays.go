package main

// How long a watch lags behind a write. An API server that serves a read from its watch cache waits for this.

import (
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const progressInterval = 100 * time.Millisecond // the API server repeats an unanswered progress request after this

// A waiter returns when its watch has reached the revision.
type waiter func(revision int64)

// awaitEvent watches the pods, and waits for the event of the write.
func awaitEvent(s *session) waiter {
	responses := s.openWatch(0, podPrefix, s.revision(), false)
	return func(revision int64) {
		timeout := time.After(eventTimeout)
		for reached := int64(0); reached != revision; {
			select {
			case response := <-responses:
				failOn(response.Err(), "watch the pods")
				for _, event := range response.Events {
					reached = event.Kv.ModRevision
				}
			case <-timeout:
				fail("the watch event of revision %d did not arrive", revision)
			}
		}
	}
}

// awaitProgress watches a key that never changes, and requests progress until a response covers the write.
func awaitProgress(s *session) waiter {
	responses := s.openWatch(0, absentKey, s.revision(), false)
	stream := clientv3.WithRequireLeader(s.ctx) // the client selects the watch stream by this metadata
	return func(revision int64) {
		timeout := time.After(eventTimeout)
		for reached := int64(0); reached < revision; {
			failOn(s.client(0).RequestProgress(stream), "request progress")
			select {
			case response := <-responses:
				if !response.IsProgressNotify() {
					fail("a progress request returned %v", response)
				}
				reached = response.Header.Revision
			case <-time.After(progressInterval):
			case <-timeout:
				fail("no progress response covered revision %d", revision)
			}
		}
	}
}

// measureDelay times updates until the watch has reached them, both from the request and from the response (the lag).
// Each is the last write of a burst: the leader is busy, but no later append carries the commit index to the follower.
func measureDelay(watcher *session, prepare func(*session) waiter) {
	r := watcher.request
	r.Endpoint = r.WriteEndpoint
	writer, wait := watcher.session(watcher.ctx, r), prepare(watcher)
	totals, lags := make([]time.Duration, r.Count), make([]time.Duration, r.Count)
	reply(figures{})
	await("start")
	for n := range r.Count {
		pod := writer.ownPod(0)
		writer.writePod(0, pod)
		sent := time.Now()
		writer.writePod(0, pod)
		acknowledged := time.Now()
		wait(writer.pods[pod].revision)
		totals[n], lags[n] = time.Since(sent), time.Since(acknowledged)
	}
	reply(figures{"operations": r.Count}.withPercentiles("", totals).withPercentiles("lag_", lags))
}
