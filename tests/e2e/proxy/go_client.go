// Runs etcd's Go client for test_go_client.py.
//
// Each line of standard input is a JSON command, which starts an action or resumes one. Actions run concurrently. Each
// line of standard output is one observation of one action, as a JSON array: the path, the action's name, and a text.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	leaseTTL     = 600 // seconds; no outage on a busy machine may outlast a lease
	pause        = 100 * time.Millisecond
	maxStaleness = 2 * time.Second // the proxy caches reads for about a second
)

type command struct {
	Path, Endpoint, Name, Action string

	User       string // the password equals the name
	FixedToken bool   // log in once, and never again
	ClientOf   string // use the client of this earlier action instead of a new one

	Key           string
	RequireLeader bool
	PollFor       string // the result that a serializable read polls for
}

type action struct {
	command
	ctx      context.Context
	client   *clientv3.Client
	resume   chan struct{}
	reported atomic.Bool
}

var (
	functions = map[string]func(*action) error{
		"watch":        (*action).watch,
		"keepalive":    (*action).keepAlive,
		"streams":      (*action).renewOnStreams,
		"mutex":        (*action).mutex,
		"lock-rpc":     (*action).lockRPC,
		"linearizable": (*action).linearizable,
		"serializable": (*action).serializable,
	}
	outputLock sync.Mutex
)

func main() {
	actions := map[[2]string]*action{}
	for input := json.NewDecoder(os.Stdin); ; {
		var next command
		if err := input.Decode(&next); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		id := [2]string{next.Path, next.Name}
		if next.Action == "resume" {
			close(actions[id].resume)
			continue
		}
		a := &action{command: next, ctx: context.Background(), resume: make(chan struct{})}
		if a.RequireLeader {
			a.ctx = clientv3.WithRequireLeader(a.ctx)
		}
		if a.ClientOf != "" {
			a.client = actions[[2]string{a.Path, a.ClientOf}].client
		}
		actions[id] = a
		go a.run()
	}
}

// run reports the action's error. If a new client's token expires before the first observation, it starts again.
func (a *action) run() {
	for {
		var err error
		if a.ClientOf == "" {
			err = a.connect()
		}
		if err == nil {
			err = functions[a.Action](a)
		}
		if err == nil {
			return
		}
		if a.ClientOf != "" || a.reported.Load() || describe(err) != describe(rpctypes.ErrInvalidAuthToken) {
			a.report(describe(err))
			return
		}
		if a.client != nil {
			a.client.Close()
		}
	}
}

func (a *action) report(text string) {
	a.reported.Store(true)
	outputLock.Lock()
	defer outputLock.Unlock()
	if err := json.NewEncoder(os.Stdout).Encode([]string{a.Path, a.Name, text}); err != nil {
		log.Fatal(err)
	}
}

// describe drops the gRPC prefix, which some of the client's errors have.
func describe(err error) string {
	parts := strings.Split(err.Error(), " desc = ")
	return parts[len(parts)-1]
}

func (a *action) connect() (err error) {
	quickReconnect := grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: pause, Multiplier: 1, MaxDelay: pause},
		MinConnectTimeout: time.Minute,
	}
	config := clientv3.Config{
		Endpoints:       []string{a.Endpoint},
		Username:        a.User,
		Password:        a.User,
		DialTimeout:     time.Minute,
		DialOptions:     []grpc.DialOption{grpc.WithConnectParams(quickReconnect)},
		MaxUnaryRetries: 20, // "no leader" is retried, and the default of 100 takes seconds
		Logger:          zap.NewNop(),
	}
	if a.client, err = clientv3.New(config); err != nil || !a.FixedToken || a.User == "" {
		return err
	}
	defer a.client.Close()
	login, err := a.client.Authenticate(a.ctx, a.User, a.User)
	if err != nil {
		return err
	}
	config.Username, config.Password, config.Token = "", "", login.Token
	a.client, err = clientv3.New(config)
	return err
}

// retry repeats a unary call while it is unavailable, as programs do. No call outlives its connection on any path.
func (a *action) retry(call func() error) error {
	for {
		err := call()
		code := status.Code(err)
		if known, ok := errors.AsType[rpctypes.EtcdError](err); ok {
			code = known.Code()
		}
		if code != codes.Unavailable || a.RequireLeader {
			return err
		}
		time.Sleep(pause)
	}
}

func (a *action) watch() error {
	for response := range a.client.Watch(a.ctx, a.Key, clientv3.WithCreatedNotify()) {
		if err := response.Err(); err != nil {
			return err
		}
		if response.Created {
			a.report("created")
		}
		for _, event := range response.Events {
			a.report(strings.TrimSpace(fmt.Sprintf("%s %s", event.Type, event.Kv.Value)))
		}
	}
	return errors.New("closed")
}

// keepAlive renews a new lease on the client's only keepalive stream. It reports the first renewal, and the end.
func (a *action) keepAlive() error {
	var lease *clientv3.LeaseGrantResponse
	if err := a.retry(func() (err error) { lease, err = a.client.Grant(a.ctx, leaseTTL); return }); err != nil {
		return err
	}
	renewals, err := a.client.KeepAlive(a.ctx, lease.ID)
	if err != nil {
		return err
	}
	for range renewals {
		if !a.reported.Load() {
			a.report("renewed")
		}
	}
	return errors.New("closed")
}

// renewOnStreams renews three leases, each on its own stream. When it is resumed, it reports another renewal of each.
func (a *action) renewOnStreams() error {
	var renewals []func() error
	for range 3 {
		lease, err := a.client.Grant(a.ctx, leaseTTL)
		if err != nil {
			return err
		}
		stream, err := pb.NewLeaseClient(a.client.ActiveConnection()).LeaseKeepAlive(a.ctx)
		if err != nil {
			return err
		}
		renew := func() error {
			_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease.ID)}) // Recv returns the cause of a failure
			response, err := stream.Recv()
			if err == nil && response.TTL != leaseTTL {
				return fmt.Errorf("renewed with TTL %d", response.TTL)
			}
			return err
		}
		if err := renew(); err != nil {
			return err
		}
		renewals = append(renewals, renew)
	}
	a.report("opened")
	<-a.resume
	for _, renew := range renewals {
		if err := renew(); err != nil {
			a.report(describe(err))
		} else {
			a.report("renewed")
		}
	}
	return nil
}

func (a *action) mutex() error {
	// Open the watch stream now. If the waiter did that, a restart could come between its login and its stream.
	created := <-a.client.Watch(a.ctx, "unused", clientv3.WithCreatedNotify())
	if err := created.Err(); err != nil {
		return err
	}
	return a.contend(func(session *concurrency.Session, name string) error {
		return concurrency.NewMutex(session, name).Lock(a.ctx)
	})
}

func (a *action) lockRPC() error {
	return a.contend(func(session *concurrency.Session, name string) error {
		request := &v3lockpb.LockRequest{Name: []byte(name), Lease: int64(session.Lease())}
		_, err := v3lockpb.NewLockClient(a.client.ActiveConnection()).Lock(a.ctx, request, grpc.WaitForReady(true))
		return err
	})
}

// contend queues a waiter behind a holder. When it is resumed, the holder's session ends.
func (a *action) contend(lock func(*concurrency.Session, string) error) error {
	name := a.Path + "/" + a.Name
	holder, err := concurrency.NewSession(a.client, concurrency.WithTTL(leaseTTL))
	if err != nil {
		return err
	}
	waiter, err := concurrency.NewSession(a.client, concurrency.WithTTL(leaseTTL))
	if err != nil {
		return err
	}
	if err := lock(holder, name); err != nil {
		return err
	}
	waited := make(chan error, 1)
	go func() { waited <- a.retry(func() error { return lock(waiter, name) }) }()

	// reportQueue waits until the lock has this many keys, or until the waiter's call has returned.
	reportQueue := func(length int) error {
		roles := map[clientv3.LeaseID]string{holder.Lease(): "holder", waiter.Lease(): "waiter"}
		oldestFirst := clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend)
		for ; ; time.Sleep(pause) {
			response, err := a.get(name+"/", clientv3.WithPrefix(), oldestFirst)
			if err != nil {
				return err
			}
			if len(waited) > 0 {
				return fmt.Errorf("the waiter returned too early: %v", <-waited)
			}
			var queue []string
			for _, kv := range response.Kvs {
				queue = append(queue, roles[clientv3.LeaseID(kv.Lease)])
			}
			if len(queue) >= length {
				a.report(strings.Join(queue, ", "))
				return nil
			}
		}
	}
	if err := reportQueue(2); err != nil {
		return err
	}
	<-a.resume
	if err := reportQueue(2); err != nil {
		return err
	}
	if err := errors.Join(holder.Ctx().Err(), waiter.Ctx().Err()); err != nil {
		return fmt.Errorf("a session has ended: %w", err)
	}
	if err := a.retry(holder.Close); err != nil && !errors.Is(err, rpctypes.ErrLeaseNotFound) { // after a retry
		return err
	}
	if err := <-waited; err != nil {
		return err
	}
	if err := reportQueue(1); err != nil {
		return err
	}
	return a.client.Close()
}

func (a *action) get(key string, options ...clientv3.OpOption) (response *clientv3.GetResponse, err error) {
	err = a.retry(func() error { response, err = a.client.Get(a.ctx, key, options...); return err })
	return response, err
}

func (a *action) value(options ...clientv3.OpOption) (string, error) {
	response, err := a.get(a.Key, options...)
	if err != nil {
		return describe(err), err
	}
	if len(response.Kvs) == 0 {
		return "missing", nil
	}
	return string(response.Kvs[0].Value), nil
}

func (a *action) linearizable() error {
	value, err := a.value()
	if err == nil {
		a.report(value)
	}
	return err
}

// serializable polls for a result. It gives up only after a read that began later than any cache may lag, so
// a slow machine cannot fail it. It reads a prefix, so that a linearizable read does not refresh its cache entry.
func (a *action) serializable() error {
	for deadline := time.Now().Add(maxStaleness); ; time.Sleep(pause) {
		last := time.Now().After(deadline)
		value, err := a.value(clientv3.WithSerializable(), clientv3.WithPrefix())
		if value == a.PollFor || last {
			if err == nil {
				a.report(value)
			}
			return err
		}
	}
}
