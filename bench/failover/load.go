// The load of `python -m bench.failover`. It is built with the module of bench/kubernetes/generator.
//
// Workers share one etcd client. Each worker writes a new key, reads it, and pauses for 20 to 51 ms. A worker never
// retries. No key is written twice, so a version above 1 proves that the cluster has repeated a write.
//
// The driver writes JSON lines to standard input, and each gets one reply:
//
//	"mark"      Forget the progress so far.
//	"progress"  Report on the requests that were sent after the mark and have succeeded.
//	"finish"    Wait for the requests in flight, report on all requests, and exit.
package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	workers  = 32
	deadline = 15 * time.Second
	pause    = 20 * time.Millisecond // plus 1 ms times the worker's number, so that the workers do not run in step
)

type progress struct {
	since    time.Time
	Requests int            `json:"requests"`
	Workers  [workers]int   `json:"workers"` // writes of each worker
	Members  map[uint64]int `json:"members"` // writes through each member, by ID
}

type report struct {
	Requests     int            `json:"requests"`
	Seconds      float64        `json:"seconds"`
	LongestWait  float64        `json:"longest_wait_s"` // including failed requests
	Errors       map[string]int `json:"errors"`
	StaleReads   int            `json:"stale_reads"`  // reads that missed an acknowledged write
	Acknowledged []string       `json:"acknowledged"` // keys
}

type load struct {
	client   *clientv3.Client
	stopped  atomic.Bool
	lock     sync.Mutex // guards the fields below
	progress progress
	report   report
}

func failOn(err error, action string) {
	if err != nil {
		fmt.Fprintf(os.Stderr, "failover load: failed to %s: %v\n", action, err)
		os.Exit(1)
	}
}

// request sends one request and records its outcome. It returns whether the request has succeeded.
func (l *load) request(worker int, op clientv3.Op) (clientv3.OpResponse, bool) {
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	sent := time.Now()
	response, err := l.client.Do(ctx, op)
	wait := time.Since(sent)

	l.lock.Lock()
	defer l.lock.Unlock()
	l.report.Requests++
	l.report.LongestWait = max(l.report.LongestWait, wait.Seconds())
	if err != nil {
		l.report.Errors[err.Error()]++
		return response, false
	}
	if op.IsPut() {
		l.report.Acknowledged = append(l.report.Acknowledged, string(op.KeyBytes()))
	}
	if sent.After(l.progress.since) {
		l.progress.Requests++
		if op.IsPut() {
			l.progress.Workers[worker]++
			l.progress.Members[response.Put().Header.MemberId]++
		}
	}
	return response, true
}

func (l *load) work(prefix string, worker int) {
	for number := 0; !l.stopped.Load(); number++ {
		key := fmt.Sprintf("%s%d/%d", prefix, worker, number)
		_, written := l.request(worker, clientv3.OpPut(key, "value"))
		response, read := l.request(worker, clientv3.OpGet(key))
		if written && read && len(response.Get().Kvs) == 0 {
			l.lock.Lock()
			l.report.StaleReads++
			l.lock.Unlock()
		}
		time.Sleep(pause + time.Duration(worker)*time.Millisecond)
	}
}

// connect returns a client that has completed a request, so that no measured request waits for the first connection.
func connect(endpoints []string, secure *tls.Config) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{
		Endpoints:            endpoints,
		TLS:                  secure,
		Logger:               zap.NewNop(),
		DialKeepAliveTime:    30 * time.Second, // the keepalive settings are those of Kubernetes
		DialKeepAliveTimeout: 10 * time.Second,
	})
	failOn(err, "create the client")
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	_, err = client.Get(ctx, "connect")
	failOn(err, "connect")
	return client
}

func main() {
	prefix := flag.String("prefix", "", "prefix of all keys")
	caFile := flag.String("cacert", "", "CA certificate; enables TLS")
	certFile := flag.String("cert", "", "client certificate")
	keyFile := flag.String("key", "", "key of the client certificate")
	flag.Parse()
	var secure *tls.Config
	if *caFile != "" {
		var err error
		secure, err = mutualTLS(*caFile, *certFile, *keyFile)
		failOn(err, "read the certificates")
	}
	l := load{
		client:   connect(flag.Args(), secure),
		progress: progress{Members: map[uint64]int{}},
		report:   report{Errors: map[string]int{}, Acknowledged: []string{}},
	}
	started := time.Now()
	var running sync.WaitGroup
	for worker := range workers {
		running.Go(func() { l.work(*prefix, worker) })
	}

	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	var message string
	for input.Decode(&message) == nil {
		if message == "finish" {
			l.stopped.Store(true)
			running.Wait()
			l.report.Seconds = time.Since(started).Seconds()
			failOn(output.Encode(l.report), "reply to the driver")
			return
		}
		l.lock.Lock()
		if message == "mark" {
			l.progress = progress{since: time.Now(), Members: map[uint64]int{}}
		}
		failOn(output.Encode(l.progress), "reply to the driver")
		l.lock.Unlock()
	}
}
