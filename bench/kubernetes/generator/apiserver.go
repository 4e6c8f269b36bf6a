package main

// What an API server of Kubernetes 1.38 does with its member, for `python -m bench.cluster`.

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	eventPrefix   = "/registry/events/" // the only resource without a watch cache
	eventsOfLease = 1000
	eventTTL      = 300                   // instead of an hour, so that events also expire during a run
	decodeTime    = 50 * time.Microsecond // of one object, while a cache is filled
)

// apiServer has one connection for each resource. All but the events also have a watch.
type apiServer struct {
	ctx     context.Context
	stop    context.CancelFunc
	clients map[string]*clientv3.Client // by prefix
	caches  map[string]*cache

	leaseMutex sync.Mutex
	lease      clientv3.LeaseID
	leaseUses  int
}

// cache records when the events of one resource arrive.
type cache struct {
	prefix string
	opened time.Time
	after  int64        // the watch begins after this revision
	newest atomic.Int64 // the revision up to which all events have arrived

	mutex    sync.Mutex
	arrivals map[int64]time.Time // by revision
	asked    time.Time           // for progress
}

// resourceOf returns the prefix of a key's resource, such as /registry/pods/.
func resourceOf(key string) string {
	return strings.Join(strings.SplitAfterN(key, "/", 4)[:3], "")
}

// startAPIServer returns when all caches are filled.
func startAPIServer(s *store, endpoint string, prefixes []string) *apiServer {
	a := &apiServer{clients: map[string]*clientv3.Client{eventPrefix: s.dial(endpoint)}, caches: map[string]*cache{}}
	a.ctx, a.stop = context.WithCancel(context.Background())
	var filling sync.WaitGroup
	for _, prefix := range prefixes {
		client, c := s.dial(endpoint), &cache{prefix: prefix, arrivals: map[int64]time.Time{}}
		a.clients[prefix], a.caches[prefix] = client, c
		filling.Go(func() { c.fill(a.ctx, client) })
	}
	filling.Wait()
	context.AfterFunc(a.ctx, func() {
		for _, client := range a.clients {
			client.Close()
		}
	})
	return a
}

// fill streams all objects, and then starts the watch. It returns when that has caught up.
func (c *cache) fill(ctx context.Context, client *clientv3.Client) {
	chunks, err := client.GetStream(ctx, c.prefix, clientv3.WithPrefix())
	failOn(err, "list "+c.prefix)
	start, listed, count := time.Now(), 0, 0
	for chunk := range chunks {
		failOn(chunk.Err(), "list "+c.prefix)
		if listed += len(chunk.Kvs); chunk.Header != nil {
			c.after, count = chunk.Header.Revision, int(chunk.Count)
		}
		time.Sleep(time.Until(start.Add(time.Duration(listed) * decodeTime)))
	}
	if c.after == 0 || listed != count {
		fail("a list of %s has %d objects, count %d and revision %d", c.prefix, listed, count, c.after)
	}
	c.newest.Store(c.after)
	responses := client.Watch(clientv3.WithRequireLeader(ctx), c.prefix,
		clientv3.WithPrefix(), clientv3.WithRev(c.after+1), clientv3.WithProgressNotify())
	c.opened = time.Now()
	go c.follow(ctx, responses)
	current, err := client.Get(ctx, c.prefix)
	failOn(err, "get the revision")
	for c.newest.Load() < current.Header.Revision {
		failOn(c.refresh(ctx, client), "wait for the watch on "+c.prefix)
		time.Sleep(progressInterval)
	}
}

func (c *cache) follow(ctx context.Context, responses clientv3.WatchChan) {
	for response := range responses {
		now := time.Now()
		if ctx.Err() != nil {
			return
		}
		failOn(response.Err(), "watch "+c.prefix)
		c.mutex.Lock()
		if response.IsProgressNotify() {
			c.newest.Store(max(c.newest.Load(), response.Header.Revision))
		}
		for _, event := range response.Events {
			if event.Kv.ModRevision <= c.newest.Load() {
				fail("watch event of revision %d arrived after revision %d", event.Kv.ModRevision, c.newest.Load())
			}
			c.arrivals[event.Kv.ModRevision] = now
			c.newest.Store(event.Kv.ModRevision)
		}
		c.mutex.Unlock()
	}
}

// refresh is the store's part in a consistent read from the cache. It does not wait for the progress response.
func (c *cache) refresh(ctx context.Context, client *clientv3.Client) error {
	response, err := client.Get(ctx, strings.TrimSuffix(c.prefix, "/"), clientv3.WithLimit(1))
	if err != nil || c.newest.Load() >= response.Header.Revision {
		return err
	}
	c.mutex.Lock()
	isDue := time.Since(c.asked) >= progressInterval
	if isDue {
		c.asked = time.Now()
	}
	c.mutex.Unlock()
	if isDue {
		return client.RequestProgress(clientv3.WithRequireLeader(ctx))
	}
	return nil
}

// eventLease shares one lease among many events.
func (a *apiServer) eventLease(ctx context.Context) (clientv3.LeaseID, error) {
	a.leaseMutex.Lock()
	defer a.leaseMutex.Unlock()
	if a.leaseUses%eventsOfLease == 0 {
		response, err := a.clients[eventPrefix].Grant(ctx, eventTTL)
		if err != nil {
			return 0, err
		}
		a.lease = response.ID
	}
	a.leaseUses++
	return a.lease, nil
}

// object is what is known about one key. Its requests are made one after the other.
type object struct {
	key       string
	revision  int64         // 0 if the key does not exist
	uncertain bool          // a write has failed, and may have been applied
	idle      chan struct{} // closed when the last scheduled request has ended
}

// call makes one request. It returns the revision that the request has added, or else 0.
func (a *apiServer) call(o *object, s step) (int64, error) {
	ctx, cancel := context.WithTimeout(a.ctx, requestTimeout)
	defer cancel()
	client := a.clients[resourceOf(o.key)]
	switch s.Op {
	case "revision":
		return 0, a.caches[resourceOf(o.key)].refresh(ctx, client)
	case "get":
		response, err := client.Get(ctx, o.key)
		if err == nil && !o.uncertain && modRevision(response) != o.revision {
			fail("get of %s did not return revision %d", o.key, o.revision)
		}
		return 0, err
	case "conflict": // no key has the first revision
		response, err := client.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(o.key), "=", 1)).
			Then(clientv3.OpPut(o.key, string(s.Value))).Else(clientv3.OpGet(o.key)).Commit()
		if err == nil && response.Succeeded {
			fail("transaction on %s succeeded with a wrong mod_revision", o.key)
		}
		return 0, err
	case "delete":
		return o.write(ctx, client, clientv3.OpDelete(o.key))
	}
	lease := clientv3.NoLease
	if s.Leased {
		var err error
		if lease, err = a.eventLease(ctx); err != nil {
			return 0, err
		}
	}
	return o.write(ctx, client, clientv3.OpPut(o.key, string(s.Value), clientv3.WithLease(lease)))
}

// write is Kubernetes' transaction. It is repeated after a conflict, which only an earlier failure can explain.
func (o *object) write(ctx context.Context, client *clientv3.Client, change clientv3.Op) (int64, error) {
	for {
		txn := client.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(o.key), "=", o.revision)).Then(change)
		if o.revision > 0 || o.uncertain {
			txn = txn.Else(clientv3.OpGet(o.key))
		}
		response, err := txn.Commit()
		switch {
		case err != nil:
			o.uncertain = true
			return 0, err
		case !response.Succeeded && !o.uncertain:
			fail("transaction on %s at mod_revision %d returned %v", o.key, o.revision, response)
		case !response.Succeeded:
			o.revision = modRevision((*clientv3.GetResponse)(response.Responses[0].GetResponseRange()))
		case change.IsPut():
			o.revision, o.uncertain = response.Header.Revision, false
			return o.revision, nil
		case o.revision == 0: // its creation had failed
			return 0, nil
		default:
			o.revision, o.uncertain = 0, false
			return response.Header.Revision, nil
		}
	}
}

func modRevision(response *clientv3.GetResponse) int64 {
	if len(response.Kvs) == 0 {
		return 0
	}
	return response.Kvs[0].ModRevision
}
