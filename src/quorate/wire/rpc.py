"""The interface between the transport and the services: `ServerCall` and the table of methods.

The transport creates one `ServerCall` per stream and looks up its method by path in a `Router`. A service never sees
frames or connections, and the transport never parses a service's messages.
"""

from collections.abc import Callable
from typing import Final

from mypy_extensions import mypyc_attr

from quorate.base.histogram import Histogram
from quorate.errors import RpcError
from quorate.interfaces import Completion
from quorate.sched.scheduler import Job
from quorate.wire.client_table import ClientTable
from quorate.wire.pieces import Piece
from quorate.wire.traffic import LARGE_BYTES, Traffic

NEVER_NS: Final = 1 << 62
SHARED_WATCH: Final = b"quorate-shared-watch"  # metadata with a random value: the client is a gRPC proxy
LOGIN_ID_FIELD: Final = 1000  # of a `created` response on such a stream; the proxy merges only watches with equal IDs


@mypyc_attr(allow_interpreted_subclasses=True)
class ServerCall(Completion):
    """One RPC on the server. All methods are called on the event loop and never block.

    A unary method gets the call with its only message and responds once, with `complete(response)` or `fail(error)`. A
    streaming method sets the callbacks below, may `send` any number of messages, and ends with `finish` or `fail`.
    After either side has ended the call, all methods are no-ops.
    """

    path: bytes
    """The method's path, such as b"/etcdserverpb.KV/Put"."""

    ended: bool
    """True once the trailers are queued or the client has reset the stream."""

    on_message: Callable[[bytes], None] | None
    """Gets each message of a streaming call, without its gRPC prefix: exactly one if only the server streams."""

    on_half_close: Callable[[], None] | None
    """The client will send no more messages."""

    on_end: Callable[[], None] | None
    """The call was ended by a reset, its deadline or a lost connection. Not called after `finish` or `fail`."""

    on_drain: Callable[[], None] | None
    """Called when `queued_bytes` falls back to zero."""

    gateway_cert: str | None = None
    """The CommonName of a JSON gateway client's certificate. It is audited, but never identifies a user."""

    # For `quorate clients`, `quorate slow` and the log. A time of 0 means "not yet".
    traffic: Traffic | None = None  # of the connection
    user: str = ""  # set once the call is authenticated
    sent_bytes: int = 0  # of all response messages so far
    summary: bytes = b""  # of a response that is sent in parts: fields outside its list
    arrived_ns: int = 0  # when the request had arrived
    queue_ns: int = 0  # how long the transport held the request back; NEVER_NS while it does
    waiting_ns: int = 0  # see `waits`
    admitted_ns: int = 0  # see `admitted`
    running_ns: int = 0  # the first `runs`
    sending_ns: int = 0  # the first `sends` since the last `runs`
    send_ns: int = 0  # how long the earlier periods of sending took

    def is_canceled(self) -> bool:
        """Return whether the call has ended."""
        return self.ended

    def waits(self, now_ns: int) -> None:
        """Record the start of the wait for Raft."""
        self.waiting_ns = now_ns
        self.running_ns = 0  # a login may be proposed again

    def admitted(self, now_ns: int) -> None:
        """Record the start or the end of the wait for admission, for the call and for its connection."""
        self.admitted_ns = now_ns
        traffic = self.traffic
        if traffic is None:
            return
        if now_ns == NEVER_NS:
            traffic.waiting += 1
        else:
            traffic.waiting -= 1
            traffic.waits += 1
            traffic.waited_ns += now_ns - self.waiting_ns

    def runs(self, now_ns: int) -> None:
        """Record the start of the execution, or the end of a period of sending."""
        if self.sending_ns:
            self.send_ns += now_ns - self.sending_ns
            self.sending_ns = 0
        elif not self.running_ns:
            self.running_ns = now_ns

    def sends(self, now_ns: int) -> None:
        """Record the start of a period of sending, if the start of the execution is known."""
        if self.running_ns and not self.sending_ns:
            self.sending_ns = now_ns

    def identified(self, user: str) -> None:
        """Record the user of the call and of its connection."""
        self.user = user
        if self.traffic is not None:
            self.traffic.user = user

    def count_sent(self, size: int) -> None:
        """Count bytes of response messages."""
        self.sent_bytes += size
        if self.traffic is not None:
            self.traffic.sent += size

    def metadata(self, name: bytes) -> bytes | None:
        """Return the first value of a request header by its lower-case name."""
        raise NotImplementedError

    def peer(self) -> str:
        """Return the client's address as "host:port"."""
        raise NotImplementedError

    def send(self, message: bytes) -> None:
        """Queue one response message of a stream. It is sent at the end of the iteration, as flow control permits."""
        raise NotImplementedError

    def send_pieces(self, head: bytes, rest: list[Piece]) -> None:
        """Queue one response message of a stream, without copying `rest`, which other clients share."""
        self.send(head + b"".join([piece.data for piece in rest]))

    def finish(self) -> None:
        """End a stream with status OK."""
        raise NotImplementedError

    def abort(self, error: RpcError) -> None:
        """End the call with an error that the service did not cause, and notify the service."""
        on_end = self.on_end
        self.fail(error)
        if on_end is not None:
            on_end()

    def clear(self) -> None:
        """Drop the service's callbacks, so that no reference cycle outlives the call."""
        self.on_message = None
        self.on_half_close = None
        self.on_end = None
        self.on_drain = None

    def pause(self) -> None:
        """Stop delivering a stream's messages, if the transport can apply backpressure to the client."""

    def resume(self) -> None:
        """Resume delivery, starting immediately with the messages that arrived during the pause."""

    def queued_bytes(self) -> int:
        """Return how many bytes of this call wait for the client's flow-control window or its socket."""
        raise NotImplementedError

    def backpressured(self) -> bool:
        """Return whether this call should delay its next message, because its connection has too much unread data."""
        return False

    # A large unary response, or a large message of a stream, can be sent in parts while it is being built. A message is
    # complete with its last byte. If `fail` is called before that, the client sees that it is incomplete.

    def portion(self) -> int:
        """Return the preferred size of a part, or 0 if the response must be passed whole to `complete`."""
        return 0

    def wants_length(self) -> bool:
        """Return whether `start_response` needs the exact length."""
        return True

    def start_response(self, length: int) -> None:
        """Begin a response of `length` bytes, which follow through `send_part`."""
        raise NotImplementedError

    def send_part(self, fields: bytes) -> None:
        """Send the next part: any number of complete fields of the response message."""
        raise NotImplementedError

    def end_response(self) -> None:
        """End a response that was sent in parts, with status OK."""
        raise NotImplementedError


@mypyc_attr(allow_interpreted_subclasses=True)
class CallJob(Job):
    """Long-running work for a call. If a step raises, the call ends."""

    def __init__(self, call: ServerCall) -> None:
        self.client = call.peer()
        self._call = call

    def on_exception(self, error: Exception) -> None:
        """End the call."""
        self._call.on_exception(error)


@mypyc_attr(allow_interpreted_subclasses=True)
class CallObserver:
    """Observes the start and end of every call (if `Method.traced` is set), and the end of slow unary calls."""

    def began(self, call: ServerCall, method: Method) -> None:
        """A unary call's message or a stream's headers have arrived. `call.path` and `metadata` are available."""

    def ended(self, call: ServerCall, method: Method, code: int, took_ns: int) -> None:
        """The service has responded, or the call was aborted."""

    def slow(self, call: ServerCall, method: Method, request: bytes, response: bytes | None, took_ns: int) -> None:
        """A unary call took longer than `Method.slow_ns`; `response` is None when it failed."""
        raise NotImplementedError


class CallMonitor:
    """Observes the end of the calls that were slow or had a large response."""

    def notable(self, call: ServerCall, method: Method, code: int, request: bytes, took_ns: int) -> None:
        """A call took longer than `Method.notable_ns`, or sent at least LARGE_BYTES."""
        raise NotImplementedError


UnaryHandler = Callable[[ServerCall, bytes], None]
StreamHandler = Callable[[ServerCall], None]


class Method:
    """One method of a service. Either `unary` or `stream` is set.

    The four counters back the metrics grpc_server_{started,handled,msg_received,msg_sent}_total, in which a unary
    call's error counts as a sent message. `seconds` is grpc_server_handling_seconds, if enabled. `broken` counts the
    streams that failed because of the client's input.
    """

    def __init__(self, path: bytes, kind: str, unary: UnaryHandler | None, stream: StreamHandler | None) -> None:
        self.path = path
        self.kind = kind  # "unary", "server_stream", "client_stream" or "bidi_stream", as the metrics' label
        self.unary = unary
        self.stream = stream
        self.started = 0
        self.received = 0
        self.sent = 0
        self.handled = [0] * 17  # by status code
        self.broken = 0
        self.seconds: Histogram | None = None
        self.slow_ns = NEVER_NS
        self.traced = False
        self.observer: CallObserver | None = None
        self.notable_ns = NEVER_NS
        self.monitor: CallMonitor | None = None

    def note_end(self, call: ServerCall, code: int, request: bytes, response: bytes | None, took_ns: int) -> None:
        """Record a call's status and duration, and notify the observer.

        `request` is set for a call with one request, and `response` if the call succeeded.
        """
        self.handled[code] += 1
        if code and self.unary is not None:
            self.sent += 1
        if self.seconds is not None:
            self.seconds.observe(took_ns / 1e9)
        if (took_ns > self.notable_ns or call.sent_bytes >= LARGE_BYTES) and self.monitor is not None:
            self.monitor.notable(call, self, code, request, took_ns)
        observer = self.observer
        if observer is not None:
            if self.traced:
                observer.ended(call, self, code, took_ns)
            if took_ns > self.slow_ns:
                observer.slow(call, self, request, response, took_ns)


class Router:
    """The methods by path. Services register theirs at startup, and the transport looks them up."""

    def __init__(self) -> None:
        self.methods: dict[bytes, Method] = {}
        self.needs: dict[str, int] = {}  # by path: the permission that a member's method requires (`auth.needs`)
        self.clients = ClientTable()  # the connections that may call them
        self.until_registered: Method | None = None  # gets all calls while there are no methods

    def unary(self, path: str, handler: UnaryHandler) -> None:
        """Add a unary method."""
        self._add(Method(path.encode(), "unary", handler, None))

    def stream(self, path: str, kind: str, handler: StreamHandler) -> None:
        """Add a streaming method; `kind` is its label in the metrics."""
        self._add(Method(path.encode(), kind, None, handler))

    def _add(self, method: Method) -> None:
        assert method.path not in self.methods, method.path
        self.methods[method.path] = method
