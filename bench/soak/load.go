// The load of `python -m bench.soak`. It is built with the module of bench/kubernetes/generator.
//
// It works in rounds. A round adds users and roles, connects a client for each user, sends the requests, removes the
// users and roles, compacts, and scrapes the metrics. No key name, lease, watch, user, role, token, connection or
// client address is reused, apart from the user root. The number of live keys stays the same.
//
// The driver writes JSON lines to standard input. "round" runs a round, and "finish" checks that only the live keys
// remain. The reply has the number of requests so far. A failed request or a wrong response ends the process with
// status 1: nothing is retried.
package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
)

const (
	clients      = 12 // per round
	workers      = 64 // per client; each has one request in flight
	liveKeys     = 8  // per worker
	roundTimeout = 5 * time.Minute
	password     = "soak"
)

var (
	secure    *tls.Config
	requests  atomic.Int64
	addresses atomic.Uint32
	random    = make([]byte, 1<<16)
)

func check(ok bool, format string, args ...any) {
	if !ok {
		fmt.Fprintf(os.Stderr, "soak load: "+format+"\n", args...)
		os.Exit(1)
	}
}

// must returns the result of a call that has succeeded. Otherwise it prints the error and where the call was made.
func must[T any](result T, err error) T {
	if err != nil {
		check(false, "%v\n%s", err, debug.Stack())
	}
	return result
}

// counted is `must` for the response to a request.
func counted[T any](response T, err error) T {
	requests.Add(1)
	return must(response, err)
}

func value() []byte { return random[rand.IntN(len(random)-512):][:32+rand.IntN(448)] }

// rangeEnd returns the end of the range of a prefix that ends with a slash.
func rangeEnd(prefix string) []byte { return []byte(prefix[:len(prefix)-1] + "0") }

func inParallel(count int, work func(int)) {
	var group sync.WaitGroup
	for n := range count {
		group.Go(func() { work(n) })
	}
	group.Wait()
}

// dial connects from a new loopback address.
func dial(ctx context.Context, endpoint string) (net.Conn, error) {
	n := addresses.Add(1)
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, byte(1+n>>16), byte(n>>8), byte(n))}}
	return dialer.DialContext(ctx, "tcp", endpoint)
}

// client is a connection of a user who has logged in.
type client struct {
	*grpc.ClientConn
	ctx   context.Context // carries the token
	kv    pb.KVClient
	lease pb.LeaseClient
	auth  pb.AuthClient
}

func login(ctx context.Context, endpoint, user string) client {
	conn := must(grpc.NewClient("passthrough:///"+endpoint,
		grpc.WithTransportCredentials(credentials.NewTLS(secure)), grpc.WithContextDialer(dial),
		grpc.WithStaticStreamWindowSize(1<<20), grpc.WithStaticConnWindowSize(1<<20)))
	auth := pb.NewAuthClient(conn)
	token := counted(auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: user, Password: password})).Token
	ctx = metadata.AppendToOutgoingContext(ctx, "token", token)
	return client{conn, ctx, pb.NewKVClient(conn), pb.NewLeaseClient(conn), auth}
}

// addUser adds a user, and a role of the same name.
func (c client) addUser(name string) {
	permission := &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte("/soak/"), RangeEnd: rangeEnd("/soak/")}
	counted(c.auth.RoleAdd(c.ctx, &pb.AuthRoleAddRequest{Name: name}))
	counted(c.auth.RoleGrantPermission(c.ctx, &pb.AuthRoleGrantPermissionRequest{Name: name, Perm: permission}))
	counted(c.auth.UserAdd(c.ctx, &pb.AuthUserAddRequest{Name: name, Password: password}))
	counted(c.auth.UserGrantRole(c.ctx, &pb.AuthUserGrantRoleRequest{User: name, Role: name}))
}

// count returns the number of keys, and the current revision.
func (c client) count() (int64, int64) {
	all := counted(c.kv.Range(c.ctx, &pb.RangeRequest{Key: []byte("/"), RangeEnd: rangeEnd("/"), CountOnly: true}))
	return all.Count, all.Header.Revision
}

func scrape(endpoint string) {
	transport := &http.Transport{
		TLSClientConfig: secure, DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) { return dial(ctx, address) },
	}
	web := http.Client{Transport: transport, Timeout: roundTimeout}
	response := counted(web.Get("https://" + endpoint + "/metrics"))
	defer response.Body.Close()
	check(response.StatusCode == http.StatusOK, "GET /metrics on %s returned %s", endpoint, response.Status)
	must(io.Copy(io.Discard, response.Body))
}

// load is the state that lasts from round to round.
type load struct {
	endpoints []string
	rounds    int
	revisions []int64                    // at the end of the last few rounds
	live      [clients][workers][][]byte // the keys of each worker, oldest first
}

func (l *load) endpoint(n int) string { return l.endpoints[(l.rounds+n)%len(l.endpoints)] }

// administer runs `work` as root. Users change only between the other requests, which a change would make fail with
// "revision of auth store is old".
func (l *load) administer(ctx context.Context, work func(client)) {
	root := login(ctx, l.endpoint(0), "root")
	defer root.Close()
	work(root)
}

func (l *load) round(ctx context.Context) {
	l.rounds++
	user := func(n int) string { return fmt.Sprintf("user-%07d-%02d", l.rounds, n) }
	l.administer(ctx, func(root client) { inParallel(clients, func(n int) { root.addUser(user(n)) }) })
	inParallel(clients, func(n int) {
		c := login(ctx, l.endpoint(n), user(n))
		defer c.Close()
		if n == 0 { // only one client sends deadlines, which cost CPU time on both sides
			var cancel func()
			c.ctx, cancel = context.WithTimeout(c.ctx, roundTimeout)
			defer cancel()
		}
		inParallel(workers, func(w int) { work(c, "/soak/"+user(n)+"/", w, &l.live[n][w]) })
	})
	l.administer(ctx, func(root client) {
		inParallel(clients, func(n int) {
			counted(root.auth.UserDelete(root.ctx, &pb.AuthUserDeleteRequest{Name: user(n)}))
			counted(root.auth.RoleDelete(root.ctx, &pb.AuthRoleDeleteRequest{Role: user(n)}))
		})
		// Two rounds of history remain, so that the backup agent's watch is not compacted.
		_, revision := root.count()
		if l.revisions = append(l.revisions, revision); len(l.revisions) > 2 {
			counted(root.kv.Compact(root.ctx, &pb.CompactionRequest{Revision: l.revisions[0], Physical: true}))
			l.revisions = l.revisions[1:]
		}
	})
	inParallel(len(l.endpoints), func(n int) { scrape(l.endpoints[n]) })
}

// finish waits until all leases have expired, and checks that the live data was constant.
func (l *load) finish(ctx context.Context) {
	l.administer(ctx, func(root client) {
		for len(must(root.lease.LeaseLeases(root.ctx, &pb.LeaseLeasesRequest{})).Leases) > 0 {
			time.Sleep(200 * time.Millisecond)
		}
		keys, _ := root.count()
		check(keys == clients*workers*liveKeys, "%d keys remain, expected %d", keys, clients*workers*liveKeys)
	})
}

func main() {
	caFile := flag.String("cacert", "", "CA certificate")
	certFile := flag.String("cert", "", "certificate")
	keyFile := flag.String("key", "", "private key")
	flag.Parse()
	// The load shares the cores with the members. One thread also puts more requests into each write.
	debug.SetGCPercent(800)
	runtime.GOMAXPROCS(1)
	must(rand.NewChaCha8([32]byte{}).Read(random))
	secure = must(mutualTLS(*caFile, *certFile, *keyFile))

	l := &load{endpoints: flag.Args()}
	commands := map[string]func(context.Context){"round": l.round, "finish": l.finish}
	input := json.NewDecoder(os.Stdin)
	for command := ""; input.Decode(&command) == nil; {
		check(commands[command] != nil, "unknown command %q", command)
		timeout := time.AfterFunc(roundTimeout, func() { check(false, "%q took more than %v", command, roundTimeout) })
		commands[command](context.Background())
		timeout.Stop()
		fmt.Printf("{\"requests\": %d}\n", requests.Load())
	}
}
