package main

// The floor: the least that a durable write over mutual TLS can cost, without gRPC, consensus or a database.

import (
	"crypto/tls"
	"io"
	"os"
	"syscall"
)

const walSegmentBytes = 64_000_000

// serveEcho acknowledges each record of one connection with one byte. If the request has a path, it first appends the
// record as a WAL does: to a preallocated file, followed by fdatasync.
func serveEcho(secure *tls.Config, r request, record []byte) {
	var wal *os.File
	if r.Path != "" {
		var err error
		wal, err = os.Create(r.Path)
		failOn(err, "create the floor's file")
		defer wal.Close()
		if syscall.Fallocate(int(wal.Fd()), 0, 0, walSegmentBytes) != nil {
			failOn(wal.Truncate(walSegmentBytes), "extend the floor's file")
		}
		failOn(wal.Sync(), "sync the floor's file")
	}
	listener, err := tls.Listen("tcp", "127.0.0.1:0", secure)
	failOn(err, "listen")
	defer listener.Close()
	reply(figures{"endpoint": listener.Addr().String()})
	connection, err := listener.Accept()
	failOn(err, "accept a connection")
	defer connection.Close()
	for {
		if _, err := io.ReadFull(connection, record); err != nil {
			return // the client has finished
		}
		if wal != nil {
			_, err = wal.Write(record)
			failOn(err, "append a record")
			failOn(syscall.Fdatasync(int(wal.Fd())), "sync a record")
		}
		_, err = connection.Write(record[:1])
		failOn(err, "acknowledge a record")
	}
}

// roundTrips sends records to serveEcho, one at a time.
func roundTrips(secure *tls.Config, r request, record []byte) job {
	connection, err := tls.Dial("tcp", r.Endpoint, secure)
	failOn(err, "connect to the echo server")
	acknowledgment := make([]byte, 1)
	return job{r.Count, func(_, n int) {
		record[0] = byte(n)
		_, err := connection.Write(record)
		failOn(err, "send a record")
		_, err = io.ReadFull(connection, acknowledgment)
		failOn(err, "receive an acknowledgment")
		if acknowledgment[0] != record[0] {
			fail("record %d has a wrong acknowledgment", n)
		}
	}, func() int { connection.Close(); return r.Count }}
}
