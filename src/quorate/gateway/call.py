"""A gateway call: the `ServerCall` that the service sees, with its responses written as JSON.

A unary response is one JSON object. A stream is a sequence of `{"result":...}` lines, followed by an `{"error":...}`
line if it fails. Source: grpc-gateway 2.29, runtime/{handler,errors}.go.
"""

from collections.abc import Callable, Iterator
from typing import Final

from quorate import errors
from quorate.errors import RpcError
from quorate.gateway.encode import LISTS, ListWriter, pieces, text, to_json, without_html
from quorate.gateway.lines import LineWriter, split
from quorate.gateway.routes import Route
from quorate.interfaces import Loop, Timer
from quorate.sched.budget import Budgets
from quorate.sched.limit_actions import CANCELED, DELAY_NS, DELAYED
from quorate.sched.limit_table import STREAMS
from quorate.sched.limits import CONTROL_BACKLOG_BYTES, QUEUED_CALL_BYTES
from quorate.sched.scheduler import DONE, MORE, Job, Scheduler
from quorate.wire import grpc
from quorate.wire.endpoint import TransportStats
from quorate.wire.pieces import Piece
from quorate.wire.rpc import Method, ServerCall
from quorate.wire.web import Field, HttpReply

HALF_CLOSE_GRACE_NS: Final = 100_000_000
ASSUMED_TIMEOUT_NS: Final = 2_000_000_000  # few HTTP clients send theirs; this only shortens the wait for admission
PORTION_BYTES: Final = 32 << 10  # bytes of a response that are converted to JSON at once
STEP_BYTES: Final = 16 << 10

JSON: Final = (b"Content-Type", b"application/json")
FROM_GRPC: Final = (b"Grpc-Metadata-Content-Type", b"application/grpc")

# runtime.HTTPStatusFromCode, by gRPC code.
HTTP_STATUS: Final = (200, 499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401)

_TOO_MANY_KEPT: Final = RpcError(
    errors.RESOURCE_EXHAUSTED,
    f"etcdserver: more than {CONTROL_BACKLOG_BYTES} bytes of requests wait for a stream; see --max-concurrent-streams",
)


def refuse(reply: HttpReply, extra: list[Field], error: RpcError) -> None:
    """Respond with an error. `extra` has the headers that every response to this request carries."""
    headers = [*extra, JSON]
    if error.code == errors.UNAUTHENTICATED:
        headers.append((b"Www-Authenticate", error.text.encode()))
    reply.respond(HTTP_STATUS[error.code], headers, _status(error).encode())


def _status(error: RpcError) -> str:
    return f'{{"code":{error.code}' + (f',"message":{text(error.text)}}}' if error.text else "}")


class CallSlots:
    """Limits concurrent calls to `count` (0 = unlimited). The others wait, as on the connection of etcd's gateway."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._running: set[GatewayCall] = set()
        self._waiting: dict[GatewayCall, None] = {}  # in arrival order
        self._filling = False

    def acquire(self, call: GatewayCall) -> None:
        """Start a call as soon as a slot is free."""
        self._waiting[call] = None
        self._fill()

    def release(self, call: GatewayCall) -> None:
        """Remove a call that has ended, and start the next one."""
        self._waiting.pop(call, None)
        self._running.discard(call)
        self._fill()

    def _fill(self) -> None:
        if self._filling:
            return  # reentered by a call that ended as soon as it started
        self._filling = True
        while self._waiting and (self._count == 0 or len(self._running) < self._count):
            call = next(iter(self._waiting))
            del self._waiting[call]
            self._running.add(call)
            call.enter()
        self._filling = False


class Shared:
    """State shared by all calls of one gateway. `stats` counts message bytes, like a listener's."""

    def __init__(
        self,
        loop: Loop,
        budgets: Budgets,
        slots: CallSlots,
        handler_failed: Callable[[bytes, Exception], None] | None = None,
    ) -> None:
        self.stats = TransportStats(budgets)
        self.clock = loop.monotonic_ns
        self.later = loop.later
        self.scheduler = loop.scheduler
        self.last = Piece(b"")  # the shared part of the last message; all observers of an election get the same bytes
        self.slots = slots
        self.handler_failed = handler_failed


class GatewayCall(ServerCall):
    """A call, and the HTTP reply that it writes to.

    Until the call gets a slot, its events are queued in `_kept`.
    """

    def __init__(
        self,
        route: Route,
        method: Method,
        reply: HttpReply,
        extra: list[Field],
        metadata: dict[bytes, bytes],
        peer: str,
        shared: Shared,
    ) -> None:
        self.path = method.path
        self.ended = False
        self.on_message = None
        self.on_half_close = None
        self.on_end = None
        self.on_drain = None
        self.timer: Timer | None = None
        self.timeout_ns = ASSUMED_TIMEOUT_NS  # or that of the timer
        self.on_over: Callable[[], None] | None = None
        """Called when the call ends, so that the request reader can release its state."""

        self._route = route
        self._method = method
        self._reply = reply
        self._extra = extra
        self._metadata = metadata
        self._peer = peer
        self._shared = shared
        self._reply_started = False
        self._method_started = False
        self._request = b""  # of a call that has only one
        self._list: ListWriter | None = None  # for a response that is sent in parts
        self._lines: LineWriter | None = None  # for a stream
        self._then: Callable[[], None] | None = None  # ends the stream when its lines are written
        self._kept: list[Callable[[], None]] = []
        self._kept_bytes = 0
        self._created_ns = shared.clock()
        self._eof = False
        reply.on_end = self.lost
        reply.on_half_close = self._half_closed
        reply.on_drain = self._drained

    # Called by the service

    def deadline_ns(self) -> int:
        """Return when the request's Grpc-Timeout ends, or the assumed timeout."""
        return self._created_ns + self.timeout_ns

    def is_canceled(self) -> bool:
        """Return whether the client no longer waits, so that a write must not be proposed, nor a password checked.

        A client that has given up looks like one that has closed only its sending side, as `nc -N` does. etcd cancels
        both. Here a call that need not wait is still served.
        """
        return self.ended or (self._eof and self._shared.clock() - self._created_ns > HALF_CLOSE_GRACE_NS)

    def metadata(self, name: bytes) -> bytes | None:
        return self._metadata.get(name)

    def peer(self) -> str:
        return self._peer

    def queued_bytes(self) -> int:
        return self._reply.queued_bytes() + (self._lines.waiting_bytes if self._lines is not None else 0)

    def backpressured(self) -> bool:
        return self._reply.backpressured()

    def complete(self, response: bytes) -> None:
        """Respond to a unary call, or send the last message of a stream and end it."""
        if self.ended:
            return
        if self._route.writes_stream:
            self.send(response)
            self.finish()
            return
        if len(response) > PORTION_BYTES:
            self._sent(len(response))
            self.sends(self._shared.clock())
            self._start_reply()
            scheduler = self._shared.scheduler
            written = map(str.encode, pieces(self._route.response, response))
            scheduler.add(_Writing(self, scheduler, self._reply, written, response))
            return
        body = to_json(self._route.response.FromString(response)).encode()
        self._sent(len(response))
        self.over(errors.OK, response)
        self._reply.respond(200, [*self._extra, JSON, FROM_GRPC], body)

    def portion(self) -> int:
        """Return the preferred size of a part, if the response has a list."""
        return PORTION_BYTES if self._route.response in LISTS else 0

    def wants_length(self) -> bool:
        """Return False, because JSON has no length prefix."""
        return False

    def start_response(self, length: int) -> None:  # noqa: ARG002
        """Begin a response with a list."""
        if not self.ended:
            self._list = ListWriter(self._route.response)
            self._start_reply()

    def send_part(self, fields: bytes) -> None:
        if not self.ended and self._list is not None:
            self._shared.stats.sent_bytes += len(fields)
            self.count_sent(len(fields))
            self._reply.write(self._list.take(fields).encode())

    def end_response(self) -> None:
        if not self.ended:
            self._method.sent += 1
            if self._list is not None:
                self._reply.write(self._list.end().encode())
            self.over(errors.OK, b"")
            self._reply.end()

    def send(self, message: bytes) -> None:
        """Write a message of a stream as one line."""
        own, rest = split(self._route.response, message)
        if rest and rest != self._shared.last.data:
            self._shared.last = Piece(rest)
        self.send_pieces(own, [self._shared.last] if rest else [])

    def send_pieces(self, head: bytes, rest: list[Piece]) -> None:
        if self.ended or self._then is not None:
            return
        shared = self._shared
        if self._lines is None:
            self._lines = LineWriter(
                self, self._route.response, self._write_line, shared.scheduler, shared.stats.unsent
            )
        self._sent(len(head) + sum([len(piece.data) for piece in rest]))
        self._lines.add(head, rest)

    def _write_line(self, line: list[Piece], delayed: bool) -> None:
        """Write a line. After the last `delayed` line, end the stream if that is pending, or report the drain."""
        self._start_reply()
        self._reply.write_pieces(line)
        if delayed and self._lines is not None and not self._lines.waiting_bytes:
            if self._then is not None:
                self._then()
            elif not self._reply.queued_bytes():
                self._drained()

    def _must_wait(self, then: Callable[[], None]) -> bool:
        """Return whether the stream has unwritten messages. If so, `then` is called after they are written."""
        if self._lines is None or not self._lines.waiting_bytes:
            return False
        if self._then is None:
            self.clear()
            self._then = then
        return True

    def finish(self) -> None:
        if self.ended or self._must_wait(self.finish):
            return
        self.over(errors.OK)
        if self._reply_started:
            self._reply.end()
        else:
            self._reply.respond(200, self._extra, b"")

    def fail(self, error: RpcError) -> None:
        if self.ended or self._must_wait(lambda: self.fail(error)):
            return
        self.over(error.code)
        if self._route.writes_stream and self._method_started:
            if not self._reply_started:
                self._reply.start(HTTP_STATUS[error.code], [*self._extra, JSON])
            self._reply.write(f'{{"error":{without_html(_status(error))}}}\n'.encode())
            if error is errors.STOPPED:
                self._reply.go_away()
            else:
                self._reply.end()
        elif self._reply_started:
            self._reply.abort()  # the response is partly sent
        else:
            refuse(self._reply, self._extra, error)

    def _start_reply(self) -> None:
        if not self._reply_started:
            self._reply_started = True
            self._reply.start(200, [*self._extra, JSON, FROM_GRPC])

    def _sent(self, size: int) -> None:
        self._method.sent += 1
        self._shared.stats.sent_bytes += size
        self.count_sent(size)

    def over(self, code: int, response: bytes | None = None) -> None:
        """Record the end of the call and release its resources. The caller finishes the reply."""
        self.ended = True
        if self._method_started:
            self._method.note_end(self, code, self._request, response, self._shared.clock() - self.arrived_ns)
        if self.timer is not None:
            self.timer.cancel()
            self.timer = None
        if self.on_over is not None:
            self.on_over()
            self.on_over = None
        self._reply.clear()
        self.clear()
        if self._lines is not None:
            self._lines.discard()
            self._lines = None
        self._kept = []
        self._shared.slots.release(self)

    # Called by the transport and the request reader

    def begin(self, message: bytes | None) -> None:
        """Call the method once a slot is free. `message` is a unary method's request, or None for a stream."""
        self._kept.append(lambda: self._begin_method(message))
        self._shared.slots.acquire(self)
        if self._kept:
            self._shared.later(DELAY_NS, self._note_wait)

    def _note_wait(self) -> None:
        if self._kept and not self.ended:
            self._shared.stats.actions.note(STREAMS, DELAYED, self.peer())

    def enter(self) -> None:
        """Replay the queued events, now that the call has a slot."""
        kept, self._kept = self._kept, []
        for event in kept:
            event()

    def _begin_method(self, message: bytes | None) -> None:
        method = self._method
        method.started += 1
        self._method_started = True
        self.arrived_ns = self._shared.clock()
        if method.traced and method.observer is not None:
            method.observer.began(self, method)
        if method.unary is not None:
            assert message is not None
            unary = method.unary
            self._received(message)
            self._guarded(lambda: unary(self, message))
        elif method.stream is not None:
            stream = method.stream
            self._guarded(lambda: stream(self))

    def take(self, message: bytes) -> None:
        """Deliver a message to a streaming service."""
        if self._kept:
            self._kept_bytes += QUEUED_CALL_BYTES + len(message)
            if self._kept_bytes > CONTROL_BACKLOG_BYTES:
                self._shared.stats.actions.note(STREAMS, CANCELED, self.peer())
                self.fail(_TOO_MANY_KEPT)
            else:
                self._kept.append(lambda: self.take(message))
            return
        deliver = self.on_message
        if deliver is not None and not self.ended:
            self._received(message)
            self._guarded(lambda: deliver(message))

    def half_close(self) -> None:
        if self._kept:
            self._kept.append(self.half_close)
            return
        notify = self.on_half_close
        if notify is not None and not self.ended:
            self._guarded(notify)

    def lost(self) -> None:
        self._lose(errors.CANCELED)

    def _half_closed(self) -> None:
        """Treat a half-close as a disconnect, like etcd, if the call has waited, or may wait long and has `on_end`.

        The transport repeats this every second, so the call ends in whichever queue it waits.
        """
        self._eof = True
        if self.on_end is not None or self.is_canceled():
            self.abort(grpc.CANCELED)

    def expired(self) -> None:
        if not self.ended:
            self.abort(grpc.DEADLINE)

    def _lose(self, code: int) -> None:
        if self.ended:
            return
        ended = self.on_end
        self.over(code)
        if ended is not None:
            ended()

    def _drained(self) -> None:
        if self.on_drain is not None and not self.queued_bytes():
            self._guarded(self.on_drain)

    def _received(self, message: bytes) -> None:
        self._method.received += 1
        self._shared.stats.received_bytes += len(message)
        if self._method.kind != "bidi_stream":
            self._request = message
        if self.traffic is not None:
            self.traffic.requests += 1
            self.traffic.received += len(message)

    def _guarded(self, call: Callable[[], None]) -> None:
        """Run service code, and end the call if it raises. Only an RpcError is passed on to the client."""
        try:
            call()
        except Exception as error:
            self.on_exception(error)

    def on_exception(self, error: Exception) -> None:
        """End the call of a service that raised."""
        if not isinstance(error, RpcError):
            self._shared.stats.handler_errors += 1
            if self._shared.handler_failed is not None:
                self._shared.handler_failed(self.path, error)
            error = RpcError(errors.INTERNAL, "internal error")
        self.abort(error)


class _Writing(Job):
    """A job that converts a large response to JSON and writes it, in steps."""

    def __init__(
        self, call: GatewayCall, scheduler: Scheduler, reply: HttpReply, written: Iterator[bytes], response: bytes
    ) -> None:
        self.client = call.peer()
        self._call = call
        self._scheduler = scheduler
        self._reply = reply
        self._pieces = written
        self._response = response

    def step(self) -> int:
        call, reply = self._call, self._reply
        if call.ended:
            return DONE
        if reply.queued_bytes() > 0:
            call.on_drain = self._resume
            return DONE
        part = b""
        for piece in self._pieces:
            part += piece
            if len(part) >= STEP_BYTES:
                reply.write(part)
                return MORE
        reply.write(part)
        call.over(errors.OK, self._response)
        reply.end()
        return DONE

    def _resume(self) -> None:
        self._call.on_drain = None
        self._scheduler.add(self)

    def on_exception(self, error: Exception) -> None:
        self._call.on_exception(error)
