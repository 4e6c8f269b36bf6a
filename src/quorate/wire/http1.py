"""HTTP/1.1 on the server's side, on top of h11: requests to a handler, one at a time, over a kept-alive connection.

h11 parses heads and frames replies; this adds limits of header and body, time limits, streamed bodies both ways and
`drain`. Bytes of a pipelined next request are kept back, and the socket is left unread, until the reply before it is
complete and taken: so a client gets one reply a turn, and none while it does not read. What takes longer than
`slice_ns` to parse goes on in the next turn.

A handler can `upgrade` the connection; everything that follows is then a streamed body in each direction.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, Final

import h11

from quorate.sched.limits import Limits
from quorate.wire import endpoint
from quorate.wire.chunks import ChunkReader
from quorate.wire.endpoint import TransportStats
from quorate.wire.headers import ENTRY_OVERHEAD
from quorate.wire.http1reply import Http1Output, Http1Reply
from quorate.wire.web import DEFAULT_LIMIT, STATUS_TEXTS, STREAMED, Field, HttpHandler, HttpRequest

BLANK_LINE: Final = re.compile(rb"\n\r?\n")
LAST_CHUNK: Final = b"0\r\n\r\n"
UPGRADED_STEP_BYTES: Final = 2048  # between two looks at the clock; this can be 300 WebSocket frames

IDLE: Final = 0  # between requests
HEADER: Final = 1  # a request has begun
BODY: Final = 2
ANSWERING: Final = 3  # the request is complete, its reply is not


class Http1Connection(Http1Output):
    """One client's HTTP/1.x connection."""

    def __init__(
        self, handler: HttpHandler, limits: Limits, clock: Callable[[], int], peer: str, stats: TransportStats
    ) -> None:
        super().__init__(limits, stats)
        self.peer = peer
        self._handler = handler
        self._clock = clock
        self._state = IDLE
        self._since_ns = clock()  # when the state began, or its last progress
        self._served = 0
        self._eof = False
        self._parsing = False
        self._behind = False  # a reply is not yet taken, or this turn's time is up: what has come waits
        self._in = bytearray()  # what has come and is not parsed
        self._searched = 0  # how much of it has no end of a head
        self._request: HttpRequest | None = None
        self._reply: Http1Reply | None = None
        self._limit = 0
        self._body = bytearray()
        self._body_bytes = 0
        self._body_left = 0  # that is to come, if the request says how long it is
        self._body_paused = False  # by its receiver
        self._chunks: ChunkReader | None = None

    def receive(self, data: bytes) -> None:
        """Take bytes from the client."""
        if self.closed:
            return
        self._in += data
        if self._state == ANSWERING or self._behind:
            self.pause_reading(True)
            return
        self._since_ns = self._clock()
        if self.stats.late:
            self._postpone()
        else:
            self._parse()

    def receive_eof(self) -> None:
        """The client sends no more."""
        self._eof = True
        if not self.closed and not self._behind:
            self._half_closed()

    def _half_closed(self) -> None:
        """Complete a plain reply, and tell whoever makes it; a streamed one has lost its reader."""
        reply = self._reply
        if self._state != ANSWERING or (reply is not None and reply.started):
            self.shut("")
        elif reply is not None and reply.on_half_close is not None:
            reply.on_half_close()

    def lost(self) -> None:
        """The socket is gone."""
        self.shut("")
        self.part()
        self.drop_output()

    def take_output(self) -> bytes:
        """Return what is queued, `output_high_bytes` at most; when that is all, let a streamed reply continue."""
        data = self.take()
        self._signalled = False
        if self.queued_bytes > 0:
            self.signal()
            return data
        reply = self._reply
        if data and reply is not None and reply.on_drain is not None:
            reply.on_drain()
        if self._behind and not self.closed:
            if self.stats.late:
                self.signal()
            else:
                self._behind = False
                self._resume()
        return data

    def tick(self, now_ns: int) -> None:
        """Close what has idled or dawdled too long."""
        if self.closed:
            return
        reason = self.eviction([self._out], now_ns)
        if reason:
            self.drop_output()
            self.shut(reason)
            return
        if self._state == ANSWERING:
            if self._eof:
                self._half_closed()
            return
        waited_ns = now_ns - self._since_ns
        limits = self.limits
        if self._state == IDLE:
            if waited_ns > (limits.idle_http1_ns if self._served else limits.handshake_ns):
                self.shut("")
        elif self._state == HEADER:
            if waited_ns > limits.handshake_ns:
                self._refuse(408, "header not complete in time")
        elif self._reply is not None and self._reply.started:
            return  # a stream of requests, such as a watch's, that is answered as they come
        elif waited_ns > limits.partial_ns and not self.reading_paused:
            self._refuse(408, "body not complete in time")

    def eviction_priority(self) -> int:
        """Return what closing would cost the client."""
        if self._state == ANSWERING or self._behind or (self._reply is not None and self._reply.started):
            return endpoint.BUSY
        return endpoint.IDLE if self._served else endpoint.UNUSED

    def drain(self) -> None:
        """Close when the reply under way is complete, or now."""
        self.draining = True
        if self._state in (IDLE, HEADER):
            self.shut("")
        elif self._reply is not None and self._reply.on_shutdown is not None:
            self._reply.on_shutdown()

    # In

    def _parse(self) -> None:
        """Take up what has come, as far as a slice of time allows."""
        began_ns = self._clock()
        self._parsing = True
        try:
            while self._in and self._state != ANSWERING and not self._behind and not self.closed:
                if self._clock() - began_ns > self.limits.slice_ns:
                    self._postpone()
                elif not (self._read_body() if self._state == BODY else self._read_head()):
                    return
        except h11.RemoteProtocolError as error:
            self._refuse(error.error_status_hint, str(error))
        finally:
            self._parsing = False

    def _postpone(self) -> None:
        self._behind = True
        self.signal()

    def _read_head(self) -> bool:
        """Let h11 parse a head, if that is complete. It does so in one go: hence the size is looked at before."""
        self._state = HEADER
        blank = BLANK_LINE.search(self._in, self._searched)
        size = len(self._in) if blank is None else blank.end()
        cost = size if blank is None else size + ENTRY_OVERHEAD * self._in.count(b"\n", 0, size)
        if cost > self.limits.max_header_list_bytes:
            self._refuse(431, "header too large")
        elif blank is None:
            self._searched = max(size - 2, 0)
        else:
            self._searched = 0
            self._give(size)
        return blank is not None

    def _read_body(self) -> bool:
        """Take a part of the body; False when more must come first."""
        size = len(self._in)
        if self.upgraded:
            data = bytes(self._in[:UPGRADED_STEP_BYTES])
            del self._in[:UPGRADED_STEP_BYTES]
            self._take_body(data)
            return True
        chunks = self._chunks
        if chunks is None:
            size = min(size, self._body_left)
            self._body_left -= size
            self._give(size)
            return True
        data = chunks.read(self._in)
        if data:
            self._take_body(data)
        if chunks.ended and not self.closed:
            self.h11.receive_data(LAST_CHUNK)
            self._events()
        return len(self._in) < size

    def _give(self, size: int) -> None:
        """Have h11 parse so much of what has come."""
        self.h11.receive_data(bytes(self._in[:size]))
        del self._in[:size]
        self._events()

    def _events(self) -> None:
        while not self.closed:
            event = self.h11.next_event()
            if isinstance(event, h11.Request):
                self._began(event)
            elif isinstance(event, h11.Data):
                self._take_body(_data_of(event))
            elif isinstance(event, h11.EndOfMessage):
                self._complete()
                # Replies made at once are followed up here and not in `send_end`, where each would nest one deeper.
                if self._state == ANSWERING and self._request is None and not self.closed:
                    self._next()
            elif isinstance(event, h11.ConnectionClosed):
                self.shut("")
            else:  # NEED_DATA or PAUSED
                return

    def _began(self, event: h11.Request) -> None:
        request = Http1Request(self, event)
        self._request = request
        self._reply = Http1Reply(self, request)
        self._state = BODY
        if request.method == b"CONNECT":  # which is for proxies: in h11 a reply to it has no body
            self._refuse(405, "this is no proxy")
            return
        self._body = bytearray()
        self._body_bytes = 0
        self._chunks = ChunkReader() if request.header(b"transfer-encoding") is not None else None
        self._limit = self._handler.body_limit(request)
        if self._limit == DEFAULT_LIMIT:
            self._limit = self.limits.max_body_bytes
        self._body_left = int(request.header(b"content-length") or 0)
        if self._limit != STREAMED and self._body_left > self._limit:
            self._refuse(413, "request body too large")
            return
        if self.h11.they_are_waiting_for_100_continue:
            self.write(self.h11.send(h11.InformationalResponse(status_code=100, headers=[])))
        if self._limit == STREAMED:
            self._handle()

    def _handle(self) -> None:
        request = self._request
        reply = self._reply
        if request is None or reply is None:
            return
        try:
            self._handler.handle(request, reply)
        except Exception as error:
            self._failed(error)

    def _failed(self, error: Exception) -> None:
        self.stats.handler_errors += 1
        request = self._request
        if self.handler_failed is not None:
            self.handler_failed(request.target if request is not None else b"", error)
        reply = self._reply
        if reply is not None and not reply.started:
            reply.respond(500, [], b"")
        else:
            self.shut("handler failed")

    def _take_body(self, data: bytes) -> None:
        request = self._request
        if request is None:
            return  # the reply is out; the rest of the body is read past
        self._body_bytes += len(data)
        if self._limit == STREAMED:
            if request.on_body is not None:
                try:
                    request.on_body(data)
                except Exception as error:
                    self._failed(error)
        elif self._body_bytes > self._limit:
            self._refuse(413, "request body too large")
        else:
            self._body += data
            self.stats.requests.used += len(data)
            budget = self.stats.requests
            if budget.exhausted() and len(self._body) > self.limits.reserve_bytes + self.limits.max_receive_bytes:
                self._refuse(503, budget.reject().text)

    def _drop_body(self) -> None:
        self.stats.requests.used -= len(self._body)
        self._body = bytearray()

    def _complete(self) -> None:
        self._state = ANSWERING
        self._body_paused = False
        self.pause_reading(False)  # whoever wanted a pause of the body has it all
        request = self._request
        if request is None:
            return
        if self._limit == STREAMED:
            if request.on_body_end is not None:
                try:
                    request.on_body_end()
                except Exception as error:
                    self._failed(error)
            return
        request.body = bytes(self._body)
        self._drop_body()
        self._handle()

    def _refuse(self, status: int, text: str) -> None:
        """Answer in place of the handler if nothing has been sent, and close."""
        if self.h11.our_state in (h11.IDLE, h11.SEND_RESPONSE):
            body = text.encode() if status == 503 else STATUS_TEXTS.get(status, b"Bad Request")
            headers = [(b"content-type", b"text/plain; charset=utf-8"), (b"connection", b"close")]
            response = h11.Response(
                status_code=status,
                headers=[*headers, (b"content-length", b"%d" % len(body))],
                reason=STATUS_TEXTS.get(status, b""),
            )
            try:
                self.write(self.h11.send(response))
                if self._request is None or self._request.method != b"HEAD":
                    self.write(self.h11.send(h11.Data(data=body)))
            except h11.LocalProtocolError:
                pass  # h11 has given the connection up already
        self.shut(text)

    # Out

    def upgrade(self, headers: list[Field]) -> None:
        """Switch to another protocol, from within the handler."""
        super().upgrade(headers)
        self._state = BODY
        self._limit = STREAMED

    def send_end(self) -> None:
        """Complete the reply, and go on with what the client sent meanwhile."""
        if self.upgraded:
            self.shut("")
            return
        self._send(h11.EndOfMessage())
        self._request = None
        self._reply = None
        if self._state == ANSWERING and not self._parsing and not self.closed:
            self._next()
            if not self._behind and not self.closed:
                self._resume()

    def _resume(self) -> None:
        """Take up what was kept back: it may be the next request already."""
        self._parse()
        self.pause_reading(self._body_paused or (self._behind and len(self._in) > 0))
        if self._eof and not self._behind and self._state != ANSWERING:
            self.shut("")

    def _next(self) -> None:
        self._served += 1
        if self.draining or self.h11.our_state is not h11.DONE or self.h11.their_state is not h11.DONE:
            self.shut("")
            return
        if self._eof and not self._in:
            self.shut("")
            return
        self.h11.start_next_cycle()
        self._state = HEADER if self._in else IDLE
        self._since_ns = self._clock()
        self._behind = self.queued_bytes > 0

    def pause_body(self, paused: bool) -> None:
        """Stop or resume reading on the wish of a streamed body's receiver."""
        if self._state == BODY:
            self._since_ns = self._clock()
            self._body_paused = paused
            self.pause_reading(paused or (self._behind and len(self._in) > 0))

    def shut(self, text: str) -> None:
        """Close; whoever makes a reply is told."""
        if self.closed:
            return
        self.closed = True
        self.close_text = text
        reply = self._reply
        self._reply = None
        self._request = None
        self._in = bytearray()
        self._drop_body()
        if reply is not None and not reply.ended:
            reply.ended = True
            on_end = reply.on_end
            reply.clear()
            if on_end is not None:
                on_end()
        self.signal()


class Http1Request(HttpRequest):
    """A request that came over HTTP/1.x."""

    def __init__(self, conn: Http1Connection, event: h11.Request) -> None:
        headers = [(bytes(name), bytes(value)) for name, value in event.headers]
        super().__init__(bytes(event.method), bytes(event.target), headers, conn.peer, bytes(event.http_version))
        self.common_name = conn.common_name
        self._conn = conn

    def pause_body(self) -> None:
        """Stop reading the socket."""
        self._conn.pause_body(True)

    def resume_body(self) -> None:
        """Read again."""
        self._conn.pause_body(False)


def _data_of(event: Any) -> bytes:
    """Return the data of an h11.Data, which is a bytearray at times, whatever its annotation says."""
    return bytes(event.data)
