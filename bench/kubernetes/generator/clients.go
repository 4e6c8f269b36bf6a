package main

// The workloads of clients other than Kubernetes: the JSON gateway, and logins with a password.

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	user      = "bench" // the common name of the generator's certificate
	password  = "password of the benchmark"
	loginTime = time.Second
)

type keyValue struct {
	Key   []byte `json:"key"`
	Value []byte `json:"value,omitempty"`
}

// gateway returns a function that calls a KV method. Each worker has an HTTP/1.1 connection, which is already open.
func (s *session) gateway() func(worker int, method string, message keyValue) []keyValue {
	post := func(worker int, method string, message keyValue) []keyValue {
		body, err := json.Marshal(message)
		failOn(err, "encode a JSON request")
		response, err := s.httpClients[worker].Post("https://"+s.Endpoint+"/v3/kv/"+method, "application/json", bytes.NewReader(body))
		failOn(err, "send a JSON request")
		defer response.Body.Close()
		body, err = io.ReadAll(response.Body)
		failOn(err, "read a JSON response")
		var decoded struct{ Kvs []keyValue }
		if response.StatusCode != http.StatusOK || json.Unmarshal(body, &decoded) != nil {
			fail("a JSON %s returned %s: %s", method, response.Status, body)
		}
		return decoded.Kvs
	}
	for worker := range s.InFlight {
		if worker == len(s.httpClients) {
			transport := &http.Transport{TLSClientConfig: s.secure}
			s.httpClients = append(s.httpClients, &http.Client{Transport: transport, Timeout: requestTimeout})
		}
		post(worker, "range", keyValue{Key: []byte(absentKey)})
	}
	return post
}

// jsonGet reads a small value.
func jsonGet(s *session) job {
	post, stored := s.gateway(), keyValue{[]byte("/json/read"), []byte(s.value(s.size.put))}
	post(0, "put", stored)
	return job{calls: s.Count, call: func(worker, _ int) {
		if kvs := post(worker, "range", keyValue{Key: stored.Key}); len(kvs) != 1 || !bytes.Equal(kvs[0].Value, stored.Value) {
			fail("a JSON get of %s did not return its value", stored.Key)
		}
	}}
}

func jsonPut(s *session) job {
	post := s.gateway()
	return counted(s, s.Count, func(worker, _ int) {
		post(worker, "put", keyValue{strconv.AppendInt([]byte("/json/"), s.unique.Add(1), 10), []byte(s.value(s.size.put))})
	})
}

func (s *session) enableAuth() {
	client := s.client(0)
	status, err := client.AuthStatus(s.ctx)
	failOn(err, "get the status of authentication")
	if status.Enabled {
		return
	}
	for _, name := range []string{"root", user} {
		_, err = client.UserAdd(s.ctx, name, password)
		failOn(err, "add a user")
		_, err = client.UserGrantRole(s.ctx, name, "root")
		failOn(err, "grant the root role")
	}
	_, err = client.AuthEnable(s.ctx)
	failOn(err, "enable authentication")
}

// login enables authentication, and repeats one user's login. A server that runs bcrypt each time would need minutes,
// so the calls after loginTime are skipped. They are not operations, and they make the percentiles meaningless.
func login(s *session) job {
	authenticate := func(worker int) {
		response, err := s.client(worker).Authenticate(s.ctx, user, password)
		failOn(err, "log in")
		if response.Token == "" {
			fail("a login returned no token")
		}
	}
	s.enableAuth()
	authenticate(0)
	var logins atomic.Int64
	started := sync.OnceValue(time.Now)
	return job{s.Count, func(worker, _ int) {
		if time.Since(started()) < loginTime {
			authenticate(worker)
			logins.Add(1)
		}
	}, func() int { return int(logins.Load()) }}
}
