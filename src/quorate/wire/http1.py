"""The HTTP/1.1 server. It passes requests to a handler, one at a time per keep-alive connection.

`http1head` parses request headers, and `http1reply` frames responses. This module adds size limits, timeouts, streamed
bodies in both directions, and `drain`.

A pipelined request stays buffered, and the socket unread, until the previous response is complete and has been taken
for writing. A client therefore gets one response per event-loop iteration, and none while it does not read. Parsing
that takes longer than `slice_ns` continues in the next iteration.

A handler can `upgrade` the connection. Everything after that is a streamed body in each direction.
"""

import re
from collections.abc import Callable
from typing import Final

import h11

from quorate.sched.limit_actions import CLOSED, REFUSED
from quorate.sched.limit_table import HANDSHAKE, HEADERS, HTTP_BODY, PARTIAL_INPUT
from quorate.sched.limits import Limits
from quorate.wire import endpoint
from quorate.wire.chunks import ChunkReader
from quorate.wire.endpoint import TransportStats
from quorate.wire.headers import ENTRY_OVERHEAD
from quorate.wire.http1head import parse_head
from quorate.wire.http1reply import Http1Output, Http1Reply
from quorate.wire.web import DEFAULT_LIMIT, STATUS_TEXTS, STREAMED, Field, HttpHandler, HttpRequest

BLANK_LINE: Final = re.compile(rb"\n\r?\n")
UPGRADED_STEP_BYTES: Final = 2048  # processed between two clock reads; this can be 300 WebSocket frames

IDLE: Final = 0  # between requests
HEADER: Final = 1  # a request has begun
BODY: Final = 2
RESPONDING: Final = 3  # the request is complete, its reply is not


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
        self._since_ns = clock()  # when the state was entered, or last made progress
        self._served = 0
        self._eof = False
        self._parsing = False
        self._input_deferred = (
            False  # input waits, because a response has not been taken yet or the time slice is used up
        )
        self._in = bytearray()  # unparsed input
        self._searched = 0  # bytes of it that were already searched for the end of the headers
        self._request: HttpRequest | None = None
        self._reply: Http1Reply | None = None
        self._limit = 0
        self._body = bytearray()
        self._body_bytes = 0
        self._body_left = 0  # bytes still expected, if the request has a content-length
        self._body_paused = False  # paused by the handler
        self._chunks: ChunkReader | None = None

    def receive(self, data: bytes) -> None:
        """Process bytes from the client."""
        if self.closed:
            return
        self._in += data
        if self._state == RESPONDING or self._input_deferred:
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
        if not self.closed and not self._input_deferred:
            self._half_closed()

    def _half_closed(self) -> None:
        """Handle EOF. If a response has not started yet, notify its handler and let it finish; otherwise close."""
        reply = self._reply
        if self._state != RESPONDING or (reply is not None and reply.started):
            self.shut("")
        elif reply is not None and reply.on_half_close is not None:
            reply.on_half_close()

    def lost(self) -> None:
        """The socket is gone."""
        self.shut("")
        self.detach()
        self.drop_output()

    def take_output(self) -> bytes:
        """Return up to `output_high_bytes` of output. If that empties the queue, let a streamed response continue."""
        data = self.take()
        self._signalled = False
        if self.queued_bytes > 0:
            self.signal()
            return data
        reply = self._reply
        if data and reply is not None and reply.on_drain is not None:
            reply.on_drain()
        if self._input_deferred and not self.closed:
            if self.stats.late:
                self.signal()
            else:
                self._input_deferred = False
                self._resume()
        return data

    def tick(self, now_ns: int) -> None:
        """Close the connection if the client never sends a request, or sends or reads too slowly."""
        if self.closed:
            return
        reason = self.eviction([self._out], now_ns)
        if reason:
            self.drop_output()
            self.shut(reason)
            return
        if self._state == RESPONDING:
            if self._eof:
                self._half_closed()
            return
        waited_ns = now_ns - self._since_ns
        limits = self.limits
        if self._input_deferred and self.queued_bytes == 0:
            return  # the input waits for the member
        if self._state == IDLE:
            if waited_ns > limits.handshake_ns and not self._served:
                self.note(HANDSHAKE, CLOSED)
                self.shut("")
        elif self._state == HEADER:
            if waited_ns > limits.handshake_ns:
                self.note(HANDSHAKE, CLOSED)
                self._refuse(408, "timed out reading the request headers")
        elif self._reply is not None and self._reply.started:
            return  # a bidirectional stream, such as a watch, may be silent indefinitely
        elif waited_ns > limits.partial_ns and not self.reading_paused:
            self.note(PARTIAL_INPUT, CLOSED)
            self._refuse(408, "timed out reading the request body")

    def eviction_priority(self) -> int:
        """Return UNUSED, IDLE or BUSY."""
        if self._state == RESPONDING or self._input_deferred or (self._reply is not None and self._reply.started):
            return endpoint.BUSY
        return endpoint.IDLE if self._served else endpoint.UNUSED

    def drain(self) -> None:
        """Close after the current response, or immediately if there is none."""
        self.draining = True
        if self._state in (IDLE, HEADER):
            self.shut("")
        elif self._reply is not None and self._reply.on_shutdown is not None:
            self._reply.on_shutdown()

    # Input

    def _parse(self) -> None:
        """Parse the buffered input for up to one time slice."""
        started_ns = self._clock()
        self._parsing = True
        try:
            while self._in and self._state != RESPONDING and not self._input_deferred and not self.closed:
                if self._clock() - started_ns > self.limits.slice_ns:
                    self._postpone()
                elif not (self._read_body() if self._state == BODY else self._read_head()):
                    return
        except h11.RemoteProtocolError as error:
            self._refuse(error.error_status_hint, str(error))
        finally:
            self._parsing = False

    def _postpone(self) -> None:
        self._input_deferred = True
        self.signal()

    def _read_head(self) -> bool:
        """Parse the headers if they are complete. Their size is checked first, because they are parsed in one step."""
        self._state = HEADER
        blank = BLANK_LINE.search(self._in, self._searched)
        size = len(self._in) if blank is None else blank.end()
        cost = size if blank is None else size + ENTRY_OVERHEAD * self._in.count(b"\n", 0, size)
        if cost > self.limits.max_header_list_bytes:
            self.note(HEADERS, REFUSED)
            self._refuse(431, "header too large")
        elif blank is None:
            self._searched = max(size - 2, 0)
        else:
            self._searched = 0
            self._began(Http1Request(self, self._consume(size)))
        return blank is not None

    def _read_body(self) -> bool:
        """Consume part of the body. Return False if more input is needed."""
        size = len(self._in)
        if self.upgraded:
            self._take_body(self._consume(UPGRADED_STEP_BYTES))
            return True
        chunks = self._chunks
        if chunks is None:
            size = min(size, self._body_left)
            self._body_left -= size
            self._take_body(self._consume(size))
            if self._body_left == 0:
                self._end_body()
            return True
        data = chunks.read(self._in)
        if data:
            self._take_body(data)
        if chunks.ended:
            self._end_body()
        return len(self._in) < size

    def _consume(self, size: int) -> bytes:
        """Remove and return the first `size` bytes of the input."""
        data = bytes(self._in[:size])
        del self._in[:size]
        return data

    def _end_body(self) -> None:
        if not self.closed:
            self._complete()
        # After a synchronous response, continue here. Doing it in `send_end` would recurse per request.
        if self._state == RESPONDING and self._request is None and not self.closed:
            self._next()

    def _began(self, request: HttpRequest) -> None:
        self.prepare_response(request)
        self._request = request
        self._reply = Http1Reply(self)
        self._state = BODY
        if request.method == b"CONNECT":  # only for proxies
            self._refuse(405, "CONNECT is not supported")
            return
        self._body = bytearray()
        self._body_bytes = 0
        self._chunks = ChunkReader() if request.header(b"transfer-encoding") is not None else None
        self._limit = self._handler.body_limit(request)
        if self._limit == DEFAULT_LIMIT:
            self._limit = self.limits.max_body_bytes
        self._body_left = int(request.header(b"content-length") or 0)
        if self._limit != STREAMED and self._body_left > self._limit:
            self._refuse_body()
            return
        if not self.is_http10 and request.has_token(b"expect", b"100-continue"):
            self.write(b"HTTP/1.1 100 \r\n\r\n")
        if self._limit == STREAMED:
            self._handle()
        if self._chunks is None and self._body_left == 0:
            self._end_body()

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
            return  # the response has been sent, so the rest of the body is discarded
        self._body_bytes += len(data)
        if self._limit == STREAMED:
            if request.on_body is not None:
                try:
                    request.on_body(data)
                except Exception as error:
                    self._failed(error)
        elif self._body_bytes > self._limit:
            self._refuse_body()
        else:
            self._body += data
            self.stats.requests.used += len(data)
            budget = self.stats.requests
            if not budget.may_hold(len(self._body), len(data), self.limits):
                self._refuse(503, budget.reject(self.peer).text)

    def _refuse_body(self) -> None:
        self.note(HTTP_BODY, REFUSED)
        self._refuse(413, "request body too large")

    def _drop_body(self) -> None:
        self.stats.requests.used -= len(self._body)
        self._body = bytearray()

    def _complete(self) -> None:
        self._state = RESPONDING
        self._body_paused = False
        self.pause_reading(False)  # the body is complete, so any pause of it ends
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
        """Send an error response unless a response has started, and close."""
        if not self.head_sent:
            body = text.encode() if status == 503 else STATUS_TEXTS.get(status, b"Bad Request")
            headers = [(b"content-type", b"text/plain; charset=utf-8"), (b"connection", b"close")]
            self.write_head(status, [*headers, (b"content-length", b"%d" % len(body))])
            if self._request is None or self._request.method != b"HEAD":
                self.write(body)
        self.shut(text)

    # Output

    def upgrade(self, headers: list[Field]) -> None:
        """Switch to another protocol, from within the handler."""
        super().upgrade(headers)
        self._state = BODY
        self._limit = STREAMED

    def send_end(self) -> None:
        """Complete the response, and continue with any pipelined input."""
        if self.upgraded:
            self.shut("")
            return
        self.finish_body()
        self._request = None
        self._reply = None
        if self._state == RESPONDING and not self._parsing and not self.closed:
            self._next()
            if not self._input_deferred and not self.closed:
                self._resume()

    def _resume(self) -> None:
        """Parse the buffered input, which may contain the next request."""
        self._parse()
        self.pause_reading(self._body_paused or (self._input_deferred and len(self._in) > 0))
        if self._eof and not self._input_deferred and self._state != RESPONDING:
            self.shut("")

    def _next(self) -> None:
        self._served += 1
        if self.draining or not self.keep_alive:
            self.shut("")
            return
        if self._eof and not self._in:
            self.shut("")
            return
        self.head_sent = False
        self._state = HEADER if self._in else IDLE
        self._since_ns = self._clock()
        self._input_deferred = self.queued_bytes > 0

    def pause_body(self, paused: bool) -> None:
        """Pause or resume reading a streamed body, at the handler's request."""
        if self._state == BODY:
            self._since_ns = self._clock()
            self._body_paused = paused
            self.pause_reading(paused or (self._input_deferred and len(self._in) > 0))

    def shut(self, text: str) -> None:
        """Close the connection, and notify the handler of an unfinished response."""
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
    """A request received over HTTP/1.x."""

    def __init__(self, conn: Http1Connection, head: bytes) -> None:
        method, target, version, headers = parse_head(head)
        super().__init__(method, target, headers, conn.peer, version)
        self.secure = conn.secure
        self.common_name = conn.common_name
        self.traffic = conn.traffic
        self._conn = conn

    def pause_body(self) -> None:
        """Stop reading the socket."""
        self._conn.pause_body(True)

    def resume_body(self) -> None:
        """Read again."""
        self._conn.pause_body(False)
