package main

import (
	"context"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const probeInterval = time.Millisecond

// probe measures a member's longest pause between "start" and "stop". A serializable get of an absent key needs neither
// consensus nor the disk. Run the probe in a process of its own, so that it does not queue behind the load's goroutines.
//
// A timer that involves no server runs beside the gets. Its longest delay is the machine's scheduling noise.
func probe(client *clientv3.Client) {
	defer client.Close()
	reply(figures{})
	await("start")
	var stopped atomic.Bool
	pause, noise := make(chan time.Duration), make(chan time.Duration)
	go func() {
		var worst time.Duration
		for ; !stopped.Load(); time.Sleep(probeInterval) {
			sent := time.Now()
			response, err := client.Get(context.Background(), absentKey, clientv3.WithSerializable())
			worst = max(worst, time.Since(sent))
			failOn(err, "probe the member")
			if response.Count != 0 {
				fail("get of %s found %d keys", absentKey, response.Count)
			}
		}
		pause <- worst
	}()
	go func() {
		var worst time.Duration
		for last := time.Now(); !stopped.Load(); {
			time.Sleep(probeInterval)
			now := time.Now()
			worst, last = max(worst, now.Sub(last)-probeInterval), now
		}
		noise <- worst
	}()
	reply(figures{})
	await("stop")
	stopped.Store(true)
	reply(figures{"pause_ms": milliseconds(<-pause), "noise_ms": milliseconds(<-noise)})
}
