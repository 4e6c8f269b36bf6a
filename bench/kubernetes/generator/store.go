package main

// The requests of an API server, each with the check of its response.

import (
	"context"
	cryptorand "crypto/rand"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	podPrefix      = "/registry/pods/"
	absentKey      = "/absent"
	connections    = 4                // an API server has one for each resource, but few of them are busy
	requestTimeout = 34 * time.Second // the API server's; it gives each call a different grpc-timeout header
	eventTimeout   = 2 * time.Minute
	pageSize       = 500
	namespaces     = 199
	leaseTTL       = 3660
)

type sizes struct{ podMin, podMax, put int }

// pod is what the cluster must hold for one key. Only one worker at a time uses a pod.
type pod struct {
	revision int64
	value    string
}

// store is the generator's model of one cluster. It outlives the workloads.
type store struct {
	secure    *tls.Config
	size      sizes
	random    string // incompressible; every value is a substring
	pods      []pod
	created   int
	compacted int64
	unique    atomic.Int64
	clients   map[string][]*clientv3.Client // by endpoint

	httpClients []*http.Client // by worker
}

func newStore(secure *tls.Config, pods int, size sizes) *store {
	random := make([]byte, 1<<20+max(size.podMax, size.put, eventSize))
	cryptorand.Read(random)
	return &store{
		secure: secure, size: size, random: string(random),
		pods: make([]pod, pods), clients: map[string][]*clientv3.Client{},
	}
}

func (s *store) dial(endpoint string) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: strings.Split(endpoint, ","), TLS: s.secure, Logger: zap.NewNop(),
		DialTimeout: time.Minute, DialKeepAliveTime: 30 * time.Second, DialKeepAliveTimeout: time.Minute,
	})
	failOn(err, "create a client")
	currentRevision(client) // completes the handshake
	return client
}

func (s *store) value(length int) string {
	offset := rand.IntN(1 << 20)
	return s.random[offset : offset+length]
}

// podKey scatters the keys, so that consecutive writes are not adjacent in key order.
func podKey(n int) string {
	hash := uint32(n) * 2654435761
	return fmt.Sprintf("%snamespace-%03d/deployment-%08x-%06d", podPrefix, hash%namespaces, hash, n)
}

func currentRevision(client *clientv3.Client) int64 {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	response, err := client.Get(ctx, absentKey)
	failOn(err, "get the current revision")
	return response.Header.Revision
}

// session is one workload's access to one member, or to several whose endpoints are separated by commas.
type session struct {
	*store
	request
	ctx  context.Context // canceled after the workload
	pool []*clientv3.Client
}

func (s *store) session(ctx context.Context, r request) *session {
	for len(s.clients[r.Endpoint]) < connections {
		s.clients[r.Endpoint] = append(s.clients[r.Endpoint], s.dial(r.Endpoint))
	}
	return &session{s, r, ctx, s.clients[r.Endpoint]}
}

func (s *session) client(worker int) *clientv3.Client { return s.pool[worker%connections] }

func (s *session) revision() int64 { return currentRevision(s.client(0)) }

func (s *session) addRevision(f figures) {
	if s.WithRevision {
		f["revision"] = s.revision()
	}
}

// ownPod returns a random pod that no other worker uses.
func (s *session) ownPod(worker int) int {
	return worker + s.InFlight*rand.IntN(len(s.pods)/s.InFlight)
}

// txn is Kubernetes' transaction: a create if `expected` is 0, and otherwise an update.
func (s *session) txn(ctx context.Context, worker int, key, value string, expected int64, options ...clientv3.OpOption) clientv3.Txn {
	txn := s.client(worker).Txn(ctx).
		If(clientv3.Compare(clientv3.ModRevision(key), "=", expected)).
		Then(clientv3.OpPut(key, value, options...))
	if expected > 0 {
		txn = txn.Else(clientv3.OpGet(key))
	}
	return txn
}

// compareAndPut commits that transaction, which must succeed.
func (s *session) compareAndPut(worker int, key, value string, expected int64, options ...clientv3.OpOption) int64 {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	response, err := s.txn(ctx, worker, key, value, expected, options...).Commit()
	failOn(err, "commit a transaction")
	if !response.Succeeded || response.Header.Revision <= expected {
		fail("transaction on %s at mod_revision %d returned %v", key, expected, response)
	}
	return response.Header.Revision
}

func (s *store) podValue() string {
	return s.value(s.size.podMin + rand.IntN(s.size.podMax-s.size.podMin+1))
}

func (s *store) eventKey(n int) string {
	return fmt.Sprintf("/registry/events/namespace-%03d/event.%x", n%namespaces, s.unique.Add(1))
}

func (s *session) writePod(worker, n int) {
	value := s.podValue()
	s.pods[n] = pod{s.compareAndPut(worker, podKey(n), value, s.pods[n].revision), value}
}

func (s *session) readPod(worker, n int) {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	response, err := s.client(worker).Get(ctx, podKey(n))
	failOn(err, "get a pod")
	kvs, want := response.Kvs, s.pods[n]
	if len(kvs) != 1 || kvs[0].ModRevision != want.revision || string(kvs[0].Value) != want.value {
		fail("get of %s did not return the value of revision %d", podKey(n), want.revision)
	}
}

func (s *session) put(worker int, key string) {
	_, err := s.client(worker).Put(context.Background(), key, s.value(s.size.put))
	failOn(err, "put a key")
}

func (s *session) grant(worker int) clientv3.LeaseID {
	response, err := s.client(worker).Grant(context.Background(), leaseTTL)
	failOn(err, "grant a lease")
	return response.ID
}

// expectWrites returns a function that checks how many revisions were added since this call.
func (s *session) expectWrites() func(count int) {
	before := s.revision()
	return func(count int) {
		if added := s.revision() - before; added != int64(count) {
			fail("%d writes added %d revisions", count, added)
		}
	}
}

// pager lists the pods in pages, all at the revision of the first page.
type pager struct {
	last     string
	revision int64
	seen     int
}

// nextPage reads one page, and returns whether more follow.
func (s *session) nextPage(worker int, p *pager) bool {
	from := podPrefix
	if p.seen > 0 {
		from = p.last + "\x00"
	}
	page, err := s.client(worker).Get(context.Background(), from,
		clientv3.WithRange(clientv3.GetPrefixRangeEnd(podPrefix)), clientv3.WithLimit(pageSize), clientv3.WithRev(p.revision))
	failOn(err, "list pods")
	remaining := len(s.pods) - p.seen
	if int(page.Count) != remaining || len(page.Kvs) != min(pageSize, remaining) || page.More != (remaining > pageSize) {
		fail("with %d pods remaining, a page has %d pods, count %d and more=%t", remaining, len(page.Kvs), page.Count, page.More)
	}
	if p.seen == 0 {
		p.revision = page.Header.Revision
	}
	previous := []byte(p.last)
	for _, kv := range page.Kvs {
		if string(kv.Key) <= string(previous) || kv.ModRevision > p.revision || len(kv.Value) < s.size.podMin {
			fail("listed pod %s is out of order, too new or truncated", kv.Key)
		}
		previous = kv.Key
	}
	p.last, p.seen = string(previous), p.seen+len(page.Kvs)
	return page.More
}

// openWatch watches a prefix like the API server's watch cache.
func (s *session) openWatch(worker int, prefix string, after int64, prevKV bool) clientv3.WatchChan {
	options := []clientv3.OpOption{
		clientv3.WithPrefix(), clientv3.WithRev(after + 1), clientv3.WithCreatedNotify(), clientv3.WithProgressNotify(),
	}
	if prevKV {
		options = append(options, clientv3.WithPrevKV())
	}
	responses := s.client(worker).Watch(clientv3.WithRequireLeader(s.ctx), prefix, options...)
	if first := <-responses; !first.Created {
		fail("failed to create a watch on %s: %v", prefix, first.Err())
	}
	return responses
}

// watch checks the events of a prefix. The returned function waits for exactly `count` events.
func (s *session) watch(worker int, prefix string, after int64, prevKV bool) func(count int) {
	responses := s.openWatch(worker, prefix, after, prevKV)
	var received atomic.Int64
	go func() {
		for response := range responses {
			if s.ctx.Err() == nil {
				failOn(response.Err(), "watch "+prefix)
			}
			for _, event := range response.Events {
				if event.Kv.ModRevision <= after {
					fail("watch event of revision %d arrived after revision %d", event.Kv.ModRevision, after)
				}
				if prevKV && event.IsModify() && (event.PrevKv == nil || event.PrevKv.Version != event.Kv.Version-1) {
					fail("watch event of %s has a missing or wrong prev_kv", event.Kv.Key)
				}
				after = event.Kv.ModRevision
			}
			received.Add(int64(len(response.Events)))
		}
	}()
	return func(count int) {
		deadline := time.Now().Add(eventTimeout)
		for received.Load() < int64(count) && time.Now().Before(deadline) {
			time.Sleep(time.Millisecond)
		}
		if got := received.Load(); got != int64(count) {
			fail("watch on %s received %d events instead of %d", prefix, got, count)
		}
	}
}
