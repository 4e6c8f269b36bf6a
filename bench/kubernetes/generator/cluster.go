package main

// The requests of a whole Kubernetes cluster, on a fixed schedule. A request's latency begins at its scheduled time.
//
// After the preparation, the driver sends commands. Each has a reply:
//
//	run      begin to send requests, at a multiple of the real rates
//	drain    stop sending, and wait for all responses and events
//	report   the figures of the requests that were scheduled in some windows of time
//	compact  compact to the revision of the previous `compact` or of the preparation, as an API server does
//	stop     stop one member's API server; its requests in flight do not count, and later ones go to the others
//	start    start that API server again, which fills its caches

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	nodePrefix     = "/registry/minions/"
	leasePrefix    = "/registry/leases/kube-node-lease/"
	leaseInterval  = 10 * time.Second // the kubelet's defaults
	statusInterval = 5 * time.Minute
	rollouts       = 8 // Deployments that change at the same time
)

// step is one request. Its key is only that of the recording.
type step struct {
	Op     string `json:"op"` // put, delete, get, conflict (a transaction that fails), or revision (see refresh)
	Key    string `json:"key"`
	Value  []byte `json:"value"`
	Leased bool   `json:"leased"`
}

// recording is what a real API server has done. bench/cluster/recording.py writes it.
type recording struct {
	Namespace string   `json:"namespace"`
	Pods      int      `json:"pods"`
	Steps     []step   `json:"steps"` // the life of one Deployment with that many pods
	Watched   []string `json:"watched"`
}

type command struct {
	Do      string       `json:"do"`
	Factor  float64      `json:"factor"`
	Member  int          `json:"member"`
	Windows [][2]float64 `json:"windows"` // in seconds since 1970
}

// outcome is one request.
type outcome struct {
	due, sent, ended time.Time
	resource         string
	isWrite          bool
	revision         int64
	err              error
}

// stream is a sequence of requests with a mean rate.
type stream struct {
	perSecond float64
	next      func() (*object, step)
}

type cluster struct {
	servers   []atomic.Pointer[apiServer] // by member; nil while it is stopped
	caches    map[*cache]*apiServer       // including those of stopped API servers
	streams   []stream
	sending   atomic.Bool
	requests  sync.WaitGroup
	compacted int64 // the next compaction's revision

	mutex    sync.Mutex
	outcomes []outcome
}

func serveCluster(s *store, r request) {
	var recorded recording
	content, err := os.ReadFile(r.Path)
	failOn(err, "read the recording")
	failOn(json.Unmarshal(content, &recorded), "parse the recording")
	endpoints := strings.Split(r.Endpoint, ",")
	c := &cluster{servers: make([]atomic.Pointer[apiServer], len(endpoints)), caches: map[*cache]*apiServer{}}
	start := func(member int) {
		server := startAPIServer(s, endpoints[member], recorded.Watched)
		for _, each := range server.caches {
			c.caches[each] = server
		}
		c.servers[member].Store(server)
	}
	addHistory(s.dial(endpoints[0]))
	for member := range endpoints {
		start(member)
	}
	client := c.server(0).clients[eventPrefix]
	c.streams = []stream{
		rewrites(client, leasePrefix, leaseInterval),
		rewrites(client, nodePrefix, statusInterval),
		lives(recorded, r.Rate, r.Count),
	}
	c.compact()
	reply(figures{})
	for {
		var order command
		if input.Decode(&order) != nil {
			os.Exit(0) // the driver has ended
		}
		result := figures{}
		switch order.Do {
		case "run":
			c.run(order.Factor)
		case "drain":
			c.drain()
		case "report":
			result = c.report(order.Windows)
		case "compact":
			c.compact()
		case "stop":
			c.servers[order.Member].Swap(nil).stop()
		case "start":
			start(order.Member)
		default:
			fail("unknown command %q", order.Do)
		}
		reply(result)
	}
}

// addHistory overwrites two of three pods, which are about as many bytes as the load writes between two compactions.
func addHistory(client *clientv3.Client) {
	defer client.Close()
	chunks, err := client.GetStream(context.Background(), podPrefix, clientv3.WithPrefix())
	failOn(err, "list the pods")
	var puts sync.WaitGroup
	inFlight := make(chan struct{}, 32)
	for chunk := range chunks {
		failOn(chunk.Err(), "list the pods")
		for _, kv := range chunk.Kvs[len(chunk.Kvs)/3:] {
			inFlight <- struct{}{}
			puts.Go(func() {
				_, err := client.Put(context.Background(), string(kv.Key), string(kv.Value))
				failOn(err, "overwrite a pod")
				<-inFlight
			})
		}
	}
	puts.Wait()
}

// rewrites updates each object of a prefix once in an interval, in random order.
func rewrites(client *clientv3.Client, prefix string, interval time.Duration) stream {
	response, err := client.Get(context.Background(), prefix, clientv3.WithPrefix())
	failOn(err, "list "+prefix)
	kvs, n := response.Kvs, -1
	rand.New(rand.NewPCG(1, 1)).Shuffle(len(kvs), func(i, j int) { kvs[i], kvs[j] = kvs[j], kvs[i] })
	objects := make([]object, len(kvs))
	for i, kv := range kvs {
		objects[i] = object{key: string(kv.Key), revision: kv.ModRevision}
	}
	return stream{float64(len(kvs)) / interval.Seconds(), func() (*object, step) {
		n = (n + 1) % len(kvs)
		return &objects[n], step{Op: "put", Value: kvs[n].Value}
	}}
}

// lives repeats the recorded Deployment under new names, in the namespaces team-0, team-1 and so on.
func lives(recorded recording, podsPerSecond, namespaces int) stream {
	var objects [rollouts]map[string]*object
	n, steps := -1, recorded.Steps
	return stream{float64(podsPerSecond*len(steps)) / float64(recorded.Pods), func() (*object, step) {
		n++
		rollout, position := n%rollouts, n/rollouts%len(steps)
		if position == 0 {
			objects[rollout] = map[string]*object{}
		}
		s := steps[position]
		if objects[rollout][s.Key] == nil {
			number := n/rollouts/len(steps)*rollouts + rollout
			place := fmt.Sprintf("/team-%d/life-%d-", number%namespaces, number)
			objects[rollout][s.Key] = &object{key: strings.Replace(s.Key, "/"+recorded.Namespace+"/", place, 1)}
		}
		return objects[rollout][s.Key], s
	}}
}

// server returns the first running API server from a position on.
func (c *cluster) server(position int) *apiServer {
	for ; ; position++ {
		if server := c.servers[position%len(c.servers)].Load(); server != nil {
			return server
		}
	}
}

// run starts the streams. Requests arrive independently of each other, at the same times in every run.
func (c *cluster) run(factor float64) {
	c.outcomes = nil
	c.sending.Store(true)
	for n, each := range c.streams {
		random, due := rand.New(rand.NewPCG(2, uint64(n))), time.Now()
		c.requests.Go(func() {
			for {
				due = due.Add(time.Duration(random.ExpFloat64() / each.perSecond / factor * float64(time.Second)))
				for time.Until(due) > 0 && c.sending.Load() {
					time.Sleep(min(time.Until(due), time.Second))
				}
				if !c.sending.Load() {
					return
				}
				o, s := each.next()
				c.send(due, random.IntN(len(c.servers)), o, s)
			}
		})
	}
}

func (c *cluster) send(due time.Time, position int, o *object, s step) {
	previous, idle := o.idle, make(chan struct{})
	o.idle = idle
	c.requests.Go(func() {
		defer close(idle)
		sent := time.Now()
		if previous != nil {
			<-previous
		}
		server := c.server(position)
		revision, err := server.call(o, s)
		ended := time.Now()
		if err != nil && server.ctx.Err() != nil {
			return
		}
		c.mutex.Lock()
		defer c.mutex.Unlock()
		c.outcomes = append(c.outcomes, outcome{due, sent, ended, resourceOf(o.key), s.Op != "get" && s.Op != "revision", revision, err})
	})
}

func (c *cluster) compact() {
	client := c.server(0).clients[eventPrefix]
	response, err := client.Put(context.Background(), "compact_rev_key", fmt.Sprint(c.compacted))
	if err == nil && c.compacted > 0 {
		_, err = client.Compact(context.Background(), c.compacted)
	}
	failOn(err, "compact")
	c.compacted = response.Header.Revision
}

func (c *cluster) drain() {
	c.sending.Store(false)
	c.requests.Wait()
	last := map[string]int64{}
	for _, each := range c.outcomes {
		last[each.resource] = max(last[each.resource], each.revision)
	}
	deadline := time.Now().Add(eventTimeout)
	for each, server := range c.caches {
		for server.ctx.Err() == nil && each.newest.Load() < last[each.prefix] {
			if time.Now().After(deadline) {
				fail("the watch event of revision %d did not arrive", last[each.prefix])
			}
			time.Sleep(time.Millisecond)
		}
	}
}

// report includes failed requests in the percentiles. "late" is the generator's own delay.
func (c *cluster) report(windows [][2]float64) figures {
	latencies, errors, writes := map[string][]time.Duration{}, map[string]int{}, map[string][]outcome{}
	failed := 0
	for _, each := range c.outcomes {
		due := float64(each.due.UnixNano()) / 1e9
		if !slices.ContainsFunc(windows, func(window [2]float64) bool { return window[0] <= due && due < window[1] }) {
			continue
		}
		kind := "read"
		if each.isWrite {
			kind = "write"
			writes[each.resource] = append(writes[each.resource], each)
		}
		latencies[kind] = append(latencies[kind], each.ended.Sub(each.due))
		latencies["late"] = append(latencies["late"], each.sent.Sub(each.due))
		if each.err != nil {
			errors[kind+": "+each.err.Error()]++
			failed++
		}
	}
	for each := range c.caches {
		latencies["event"] = append(latencies["event"], each.delays(writes[each.prefix])...)
	}
	result := figures{"errors": errors, "failed": failed, "requests": len(latencies["late"])}
	for kind, durations := range latencies {
		if len(durations) > 0 {
			result.withPercentiles(kind+"_", durations)[kind+"_max_ms"] = milliseconds(slices.Max(durations))
		}
	}
	return result
}

// delays checks that no event is missing. It leaves out the writes from before the watch.
func (c *cache) delays(writes []outcome) (delays []time.Duration) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	for _, write := range writes {
		arrival, arrived := c.arrivals[write.revision]
		if !arrived && c.after < write.revision && write.revision <= c.newest.Load() {
			fail("the watch on %s has skipped revision %d", c.prefix, write.revision)
		}
		if arrived && write.due.After(c.opened) {
			delays = append(delays, arrival.Sub(write.due))
		}
	}
	return delays
}
