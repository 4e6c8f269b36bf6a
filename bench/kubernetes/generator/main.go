// The load generator of `python -m bench.kubernetes`. It uses etcd's Go client as a Kubernetes API server does.
//
// The driver writes JSON lines to standard input, and reads one JSON line for each:
//
//	a request   the generator prepares the workload (connections, watches, leases), and replies {}
//	"start"     the generator runs the workload, and replies with its figures
//	"stop"      only for the workloads that run until they are stopped; they reply {} to "start"
//
// The steps are separate so that the driver can exclude the preparation from the servers' CPU time.
// A wrong or missing response ends the process with status 1. Only `endure`, `flood`, `quiet` and `cluster` count
// failed requests.
//
// The workload `cluster` has its own commands, which cluster.go describes.
// For `python -m bench.adverse`, a process of this program also slows down disks (disk.go) and peers (link.go).
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// request selects a workload and its size.
type request struct {
	Workload string `json:"workload"`
	Endpoint string `json:"endpoint"`
	InFlight int    `json:"in_flight"`
	Count    int    `json:"count"` // cluster: the number of namespaces
	First    int    `json:"first"` // bulk and insert: the number of the first key
	Keys     int    `json:"keys"`  // bulk, insert and verify: the number of distinct keys
	Path     string `json:"path"`  // echo: the file to append to, or empty for no disk access; disk and pause: the socket; cluster: the recording

	WithRevision bool `json:"with_revision"` // both replies include the cluster's revision

	WriteEndpoint string `json:"write_endpoint"` // event and progress: the watch is on Endpoint, and the writes go here

	Rate           int    `json:"rate"`             // endure: the most requests per second, or 0 for no limit; cluster: pods per second
	Listen         string `json:"listen"`           // link: the address that is forwarded to Endpoint
	DelayMs        int    `json:"delay_ms"`         // disk: of each fsync; link: in each direction; pause: its length
	BytesPerSecond int    `json:"bytes_per_second"` // link: of each connection, or 0 for no limit

	Connections int  `json:"connections"`  // flood
	OwnRequests bool `json:"own_requests"` // flood: also time reads, keepalives and a watch on its first connection
}

// job is a prepared workload. The workers share its calls.
type job struct {
	calls  int
	call   func(worker, n int)
	finish func() int // waits for outstanding events, and returns the number of operations; nil if that is `calls`
}

type figures map[string]any

var (
	input  = json.NewDecoder(os.Stdin)
	output = json.NewEncoder(os.Stdout)
)

func fail(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "load generator: "+format+"\n", args...)
	os.Exit(1)
}

func failOn(err error, action string) {
	if err != nil {
		fail("failed to %s: %v", action, err)
	}
}

func reply(message figures) { failOn(output.Encode(message), "reply to the driver") }

func await(want string) {
	var got string
	if input.Decode(&got) != nil {
		os.Exit(0) // the driver has ended
	}
	if got != want {
		fail("expected %q from the driver, got %q", want, got)
	}
}

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// run makes the job's calls with a fixed number in flight.
func (j job) run(inFlight int) figures {
	latencies := make([]time.Duration, j.calls)
	var taken atomic.Int64
	var workers sync.WaitGroup
	start := time.Now()
	for worker := range inFlight {
		workers.Go(func() {
			for {
				n := int(taken.Add(1) - 1)
				if n >= j.calls {
					return
				}
				sent := time.Now()
				j.call(worker, n)
				latencies[n] = time.Since(sent)
			}
		})
	}
	workers.Wait()
	operations := j.calls
	if j.finish != nil {
		operations = j.finish()
	}
	elapsed := time.Since(start)
	return figures{"operations": operations, "seconds": elapsed.Seconds()}.withPercentiles("", latencies)
}

// withPercentiles sorts the latencies, and adds their p50 and p99 under names with the prefix.
func (f figures) withPercentiles(prefix string, latencies []time.Duration) figures {
	slices.Sort(latencies)
	f[prefix+"p50_ms"] = milliseconds(latencies[len(latencies)/2])
	f[prefix+"p99_ms"] = milliseconds(latencies[len(latencies)*99/100])
	return f
}

func main() {
	caFile := flag.String("cacert", "", "CA certificate")
	certFile := flag.String("cert", "", "certificate")
	keyFile := flag.String("key", "", "private key")
	pods := flag.Int("pods", 0, "number of pods")
	var size sizes
	flag.IntVar(&size.podMin, "pod-min", 1024, "minimum size of a pod's value")
	flag.IntVar(&size.podMax, "pod-max", 4096, "maximum size of a pod's value")
	flag.IntVar(&size.put, "put-size", 256, "size of a plain put's value")
	diskSocket := flag.String("on-disk", "", "execute the arguments, with the fsyncs of the disk that has this socket")
	flag.Parse()
	if *diskSocket != "" {
		execOnDisk(*diskSocket, flag.Args())
	}
	debug.SetGCPercent(800) // the generator shares the cores with the servers

	secure, err := mutualTLS(*caFile, *certFile, *keyFile)
	failOn(err, "read the certificates")
	store := newStore(secure, *pods, size)
	record := []byte(store.value((size.podMin + size.podMax) / 2))
	release := func() {}
	for {
		var r request
		if input.Decode(&r) != nil {
			return
		}
		release() // the previous workload's streams; closing them is not part of any measurement
		ctx, cancel := context.WithCancel(context.Background())
		release = cancel
		switch r.Workload {
		case "probe":
			probe(store.dial(r.Endpoint))
		case "endure":
			endure(store.session(ctx, r))
		case "cluster":
			serveCluster(store, r)
		case "flood":
			flood(store, r)
		case "quiet":
			quiet(store, r)
		case "disk":
			serveDisk(r)
		case "pause":
			pauseDisk(r)
		case "link":
			serveLink(r)
		case "echo":
			serveEcho(secure, r, record)
		case "round-trip":
			measure(roundTrips(secure, r, record), r, func(figures) {})
		case "event":
			measureDelay(store.session(ctx, r), awaitEvent)
		case "progress":
			measureDelay(store.session(ctx, r), awaitProgress)
		default:
			prepare, known := workloads[r.Workload]
			if !known {
				fail("unknown workload %q", r.Workload)
			}
			s := store.session(ctx, r)
			measure(prepare(s), r, s.addRevision)
		}
	}
}

func measure(j job, r request, annotate func(figures)) {
	prepared := figures{}
	annotate(prepared)
	reply(prepared)
	await("start")
	result := j.run(r.InFlight)
	annotate(result)
	reply(result)
}
