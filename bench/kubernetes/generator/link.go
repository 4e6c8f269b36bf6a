package main

// A slow network: a TCP proxy in front of a member's peer port.

import (
	"bytes"
	"net"
	"time"
)

const (
	chunkBytes     = 64 << 10
	chunksInFlight = 256 // like a TCP window: a full one stops the sender
	maxBurst       = 10 * time.Millisecond
)

type chunk struct {
	data []byte
	due  time.Time
}

func (r request) delay() time.Duration { return time.Duration(r.DelayMs) * time.Millisecond }

// serveLink forwards connections from Listen to Endpoint until this process ends.
func serveLink(r request) {
	listener, err := net.Listen("tcp", r.Listen)
	failOn(err, "listen for peers")
	go func() {
		for {
			outer, err := listener.Accept()
			failOn(err, "accept a peer")
			inner, err := net.Dial("tcp", r.Endpoint)
			if err != nil {
				outer.Close() // the member is down
				continue
			}
			go forward(outer, inner, r)
			go forward(inner, outer, r)
		}
	}()
	reply(figures{})
}

// forward copies one direction. Reading continues while earlier chunks wait, so the delay does not add up.
func forward(from, to net.Conn, r request) {
	chunks := make(chan chunk, chunksInFlight)
	go func() {
		defer to.Close()
		for c := range chunks {
			time.Sleep(time.Until(c.due))
			if _, err := to.Write(c.data); err != nil {
				from.Close() // ends the reads below
			}
		}
	}()
	defer close(chunks)
	buffer := make([]byte, chunkBytes)
	var busyUntil time.Time
	for {
		length, err := from.Read(buffer)
		if err != nil {
			return
		}
		chunks <- chunk{bytes.Clone(buffer[:length]), time.Now().Add(r.delay())}
		if r.BytesPerSecond > 0 {
			if earliest := time.Now().Add(-maxBurst); busyUntil.Before(earliest) {
				busyUntil = earliest
			}
			busyUntil = busyUntil.Add(time.Duration(length) * time.Second / time.Duration(r.BytesPerSecond))
			time.Sleep(time.Until(busyUntil))
		}
	}
}
