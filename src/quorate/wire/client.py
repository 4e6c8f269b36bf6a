"""The client side of an HTTP/2 connection, which makes gRPC calls.

    call = conn.call(b"/etcdserverpb.KV/Put", [], on_headers, on_message, on_end, timeout_ns)
    call.send_last(request)         # or send, any number of times, and half_close

The callbacks run on the event loop, from `receive`, `tick` or `cancel`: `on_headers(fields)` at most once,
`on_message(bytes)` any number of times, and `on_end(error, trailers)` exactly once. `error` is None for status OK.

Calls beyond the server's limit on concurrent streams are queued. If the server certainly did not process a call (it was
refused, or its ID is above the GOAWAY's last stream), the call ends with `unprocessed` set, and it is safe to retry on
another connection.
"""

from quorate import errors
from quorate._typing import Callable, deque
from quorate.errors import RpcError
from quorate.sched.limits import Limits
from quorate.wire import frames, grpc
from quorate.wire.deframe import GrpcStream
from quorate.wire.endpoint import TransportStats
from quorate.wire.flow import Stream
from quorate.wire.frames import Http2Error
from quorate.wire.grpc import PREFIX_BYTES
from quorate.wire.headers import Field, encode_field, encode_fields
from quorate.wire.http2 import Connection

OnHeaders = Callable[[list[Field]], None]
OnMessage = Callable[[bytes], None]
OnEnd = Callable[[RpcError | None, list[Field]], None]


class ResponseHead:
    """Response headers or trailers, and the first value of each name. Instances are cached: do not modify them."""

    def __init__(self, fields: list[Field]) -> None:
        self.fields = fields
        self.found = dict(reversed(fields))


class ClientCall(GrpcStream):
    """One RPC on the client's side."""

    def __init__(
        self, conn: ClientConnection, block: bytes, on_headers: OnHeaders | None, on_message: OnMessage, on_end: OnEnd
    ) -> None:
        super().__init__(conn, 0, conn.limits.max_receive_bytes)
        self.client = conn
        self.ended = False
        self.unprocessed = False
        self.on_drain: Callable[[], None] | None = None
        self.block = block
        self._on_headers: OnHeaders | None = on_headers
        self._on_message: OnMessage | None = on_message
        self._on_end: OnEnd | None = on_end
        self._early: list[bytes] = []  # messages queued before the stream was opened
        self._closing = False
        self._headers_seen = False
        self._http_status = 200

    # Called by the user of the call

    def send(self, message: bytes) -> None:
        """Queue one request message."""
        if self.ended or self._closing:
            return
        if self.id == 0:
            self._early.append(message)
        else:
            self.client.stats.sent_bytes += len(message)
            self.send_message(message)

    def send_last(self, message: bytes) -> None:
        """Queue the last request message and half-close, in a single frame if flow control permits."""
        size = PREFIX_BYTES + len(message)
        conn = self.conn
        if self.ended or self._closing or not self.id or not conn.can_send(self, size):
            self.send(message)
            self.half_close()
            return
        self._closing = True
        self.client.stats.sent_bytes += len(message)
        self.send_window -= size
        conn.send_window -= size
        conn.sent_frames += 1
        head = (size << 16 | frames.FLAG_END_STREAM).to_bytes(5, "big")
        conn.put(b"".join((head, self.id_bytes, len(message).to_bytes(PREFIX_BYTES, "big"), message)))
        conn.sent_end(self)

    def half_close(self) -> None:
        """Send no more messages."""
        if self.ended or self._closing:
            return
        self._closing = True
        if self.id:
            self.conn.send_end(self, frames.frame(frames.DATA, frames.FLAG_END_STREAM, self.id, b""))

    def cancel(self) -> None:
        """Cancel the call. `on_end` gets the status Canceled."""
        self.abort_with(grpc.CANCELED)

    def queued_bytes(self) -> int:
        """Return how many bytes wait for the server."""
        return self.queued + sum([len(message) for message in self._early])

    # Called by the connection

    def opened(self) -> None:
        """Send the queued messages, now that the stream has an ID and its HEADERS are queued."""
        early = self._early
        self._early = []
        closing = self._closing
        self._closing = False
        last = early.pop() if closing and early else None
        for message in early:
            self.send(message)
        if last is not None:
            self.send_last(last)
        elif closing:
            self.half_close()

    def abort_with(self, error: RpcError) -> None:
        """End the call locally with an error, and reset its stream."""
        if self.ended:
            return
        if self.id and not self.done:
            self.conn.reset(self.id, frames.CANCEL)
            self.conn.forget(self)
        self.finish(error, [])

    def finish(self, error: RpcError | None, trailers: list[Field]) -> None:
        """Report the outcome to the caller, once."""
        if self.ended:
            return
        self.ended = True
        on_end = self._on_end
        self._on_headers = None
        self._on_message = None
        self._on_end = None
        self.on_drain = None
        self._early = []
        if on_end is not None:
            on_end(error, trailers)

    def message(self, message: bytes) -> None:
        """Deliver a message to the caller."""
        self.client.stats.received_bytes += len(message)
        if self._on_message is not None:
            self._on_message(message)

    def half_closed(self) -> None:
        """Handle DATA with END_STREAM, which is a response without trailers."""
        self._close()
        if self._http_status != 200:
            self.finish(self._http_error(), [])
        else:
            self.finish(RpcError(errors.INTERNAL, "server closed the stream without sending trailers"), [])

    def broken(self, error: RpcError) -> None:
        """The server's messages cannot be read."""
        self.abort_with(error)

    def received(self, data: bytes, start: int, end: int, ended: bool) -> None:
        """Process DATA. The body of a response whose HTTP status is not 200 is dropped."""
        if not self._headers_seen:
            self.conn.reset_stream(self, frames.PROTOCOL_ERROR)
        elif self._http_status == 200:
            super().received(data, start, end, ended)
        elif ended:
            self.half_closed()

    def aborted(self, code: int) -> None:
        """The server has reset the stream, or the connection is lost."""
        if code < 0:
            self.finish(grpc.CONNECTION_LOST, [])
            return
        if code == frames.CANCEL and 0 < self.deadline_ns <= self.client.clock():
            self.finish(grpc.DEADLINE, [])
            return
        self.unprocessed = code == frames.REFUSED_STREAM
        text = f"stream terminated by RST_STREAM with error code: {code}"
        self.finish(RpcError(grpc.code_of_reset(code), text), [])

    def expired(self) -> None:
        """The call's deadline has passed."""
        self.abort_with(grpc.DEADLINE)

    def drained(self) -> None:
        """Notify the caller that it may send more."""
        if self.on_drain is not None:
            self.on_drain()

    def headers(self, head: ResponseHead, ended: bool) -> None:
        """Process response headers or trailers."""
        fields, found = head.fields, head.found
        status = found.get(b":status", b"")
        if (
            self._headers_seen == bool(status)
            or (status and not status.isdigit())
            or (self._headers_seen and not ended)
        ):
            self.conn.reset_stream(self, frames.PROTOCOL_ERROR)
            return
        if status:
            if status[:1] == b"1" and not ended:
                return  # an interim response
            self._headers_seen = True
            self._http_status = int(status)
            self.gzip = found.get(b"grpc-encoding", b"") == b"gzip"
            if not ended:
                if self._on_headers is not None:
                    self._on_headers(fields)
                return
        cut = self.held > 0  # inside a message
        self._close()
        code = found.get(b"grpc-status", b"")
        if not code.isdigit():
            self.finish(self._http_error(), fields)
        elif int(code) == 0:
            self.finish(grpc.TRUNCATED if cut else None, fields)
        elif grpc.NOT_PROPOSED in found:
            self.unprocessed = True
            self.finish(errors.NEVER_PROPOSED.with_traceback(None), fields)
        else:
            self.finish(RpcError(int(code), grpc.decode_text(found.get(b"grpc-message", b""))), fields)

    def _http_error(self) -> RpcError:
        status = self._http_status
        return RpcError(grpc.code_of_http_status(status), f"unexpected HTTP status code received from server: {status}")

    def _close(self) -> None:
        """Close the stream after the server has ended it, discarding any unsent request data."""
        if not self.done:
            if self.send_open:
                self.conn.reset(self.id, frames.NO_ERROR)
            self.conn.forget(self)


class ClientConnection(Connection):
    """One connection to a server."""

    def __init__(
        self, limits: Limits, clock: Callable[[], int], stats: TransportStats, authority: bytes, scheme: bytes = b"http"
    ) -> None:
        super().__init__(limits, clock, stats, False)
        self.user_agent = b"grpc-python-quorate/0.1"
        self.ready: Callable[[], None] | None = None
        """Called once, when the server's SETTINGS frame has arrived."""
        self.went_away: Callable[[int, bytes], None] | None = None
        """Called with the code and debug data of a GOAWAY. New calls need another connection."""
        self.deadline_set: Callable[[], None] | None = None
        """Called when a call with a deadline starts, so that the owner schedules `tick` in time."""
        self._authority = authority
        self._scheme = scheme
        self.max_streams = frames.MAX_STREAM_ID
        """The server's limit on concurrent streams."""
        self._next_id = 1
        self._waiting: deque[ClientCall] = deque()
        self._blocks: dict[bytes, bytes] = {}
        self._heads: dict[bytes, ResponseHead] = {}  # decoded blocks, valid until the dynamic table changes

    def call(
        self,
        path: bytes,
        headers: list[Field],
        on_headers: OnHeaders | None,
        on_message: OnMessage,
        on_end: OnEnd,
        timeout_ns: int = 0,
    ) -> ClientCall:
        """Begin a call. `headers` are metadata with lower-case names; a timeout of 0 means none."""
        block = self._request_block(path)
        if headers:
            block += encode_fields(headers)
        if timeout_ns > 0:
            block += encode_field(b"grpc-timeout", grpc.format_timeout(timeout_ns))
        call = ClientCall(self, block, on_headers, on_message, on_end)
        if self.closed or self.draining:
            call.unprocessed = True
            call.finish(grpc.CONNECTION_LOST, [])
            return call
        if timeout_ns > 0:
            self.set_deadline(call, self.clock() + timeout_ns)
            if self.deadline_set is not None:
                self.deadline_set()
        if self._waiting or not self._settled or len(self.streams) >= self.max_streams:
            self._waiting.append(call)
        else:
            self._open(call)
        return call

    def _request_block(self, path: bytes) -> bytes:
        block = self._blocks.get(path)
        if block is None:
            block = encode_fields(
                [
                    (b":method", b"POST"),
                    (b":scheme", self._scheme),
                    (b":path", path),
                    (b":authority", self._authority),
                    (b"content-type", b"application/grpc"),
                    (b"user-agent", self.user_agent),
                    (b"te", b"trailers"),
                    (b"grpc-accept-encoding", b"identity,gzip"),
                ]
            )
            self._blocks[path] = block
        return block

    def _open(self, call: ClientCall) -> None:
        call.set_id(self._next_id)
        self._next_id += 2
        call.send_window = self.peer_window
        self.streams[call.id] = call
        self.put(self.head(frames.FLAG_END_HEADERS, call.id, call.block))
        self.sent_frames += 1
        call.block = b""
        call.opened()
        if self._next_id > frames.MAX_STREAM_ID:
            self.draining = True  # the ids are used up

    def _open_waiting(self) -> None:
        while self._waiting and len(self.streams) < self.max_streams and not self.closed and not self.draining:
            call = self._waiting.popleft()
            if not call.ended:
                self._open(call)

    def received_headers(self, stream_id: int, block: bytes, ended: bool) -> None:
        """Process response headers or trailers."""
        head = self._heads.get(block)
        if head is None:
            head = self._read_head(block)
        stream = self.streams.get(stream_id)
        if stream is None:
            if self.is_idle(stream_id):
                raise Http2Error(frames.PROTOCOL_ERROR, "HEADERS on an idle stream")
            self.charge()
            return
        if not stream.recv_open:
            self.reset_stream(stream, frames.STREAM_CLOSED)
            return
        assert isinstance(stream, ClientCall)
        if ended:
            stream.recv_open = False
        stream.headers(head, ended)

    def _read_head(self, block: bytes) -> ResponseHead:
        decoder = self._decoder
        generation = decoder.generation
        head = ResponseHead(decoder.decode(block))
        decoder.keep(self._heads, block, head, generation)
        return head

    def is_idle(self, stream_id: int) -> bool:
        """Return whether this client has never opened the stream with this ID."""
        return stream_id >= self._next_id or stream_id & 1 == 0

    def sent_end(self, stream: Stream) -> None:
        """Mark the request as fully sent. The stream stays open for the response."""
        stream.send_open = False

    def forget(self, stream: Stream) -> None:
        """Remove a stream, and open a queued call in its place."""
        super().forget(stream)
        if self._waiting:
            self._open_waiting()

    def peer_max_streams(self, count: int) -> None:
        """Apply the server's limit on concurrent streams."""
        self.max_streams = count
        if self._settled:
            self._open_waiting()

    def settled(self) -> None:
        """The server's SETTINGS frame has arrived."""
        self._open_waiting()
        if self.ready is not None:
            self.ready()

    def going_away(self, last_id: int, code: int, debug: bytes) -> None:
        """Fail the calls that the server will not process, and refuse new ones."""
        self.draining = True
        lost = [call for call in self.streams.values() if call.id > last_id]
        for call in lost:
            assert isinstance(call, ClientCall)
            self.forget(call)
            call.unprocessed = True
            call.finish(RpcError(errors.UNAVAILABLE, "the connection is draining"), [])
        self._fail_waiting()
        if self.went_away is not None:
            self.went_away(code, debug)
        if not self.streams:
            self.shut("")

    def retire(self) -> None:
        """Refuse new calls, fail the queued ones as unprocessed, and close after the last open one."""
        self.draining = True
        self._fail_waiting()
        if not self.streams:
            self.close()

    def _fail_waiting(self) -> None:
        waiting = self._waiting
        self._waiting = deque()
        for call in waiting:
            call.unprocessed = True
            call.finish(grpc.CONNECTION_LOST, [])

    def _last_stream_gone(self) -> None:
        self.shut("")

    def shut(self, text: str) -> None:
        """Close the connection, and fail the queued calls too."""
        super().shut(text)
        self._fail_waiting()

    def detach(self) -> None:
        """Drop the owner's callbacks."""
        super().detach()
        self.ready = None
        self.went_away = None
        self.deadline_set = None

    def tick(self, now_ns: int) -> None:
        """Run the timers, including the deadlines of queued calls."""
        super().tick(now_ns)
        for call in list(self._waiting):
            if call.deadline_ns and call.deadline_ns <= now_ns:
                call.finish(grpc.DEADLINE, [])

    def keepalive_wanted(self) -> bool:
        """Ping only while calls are open, because servers penalize other pings."""
        return bool(self.streams)

    def close(self) -> None:
        """Send GOAWAY and close. Open calls end with Unavailable."""
        if not self.closed:
            self.put(frames.goaway(0, frames.NO_ERROR, b""))
            self.shut("")
