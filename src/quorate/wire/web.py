"""The interface to HTTP handlers, which is the same for HTTP/1.1 and HTTP/2.

A handler first chooses how to receive the body (`body_limit`), then gets the request and a reply object. It responds
immediately or later: with one `respond`, or with `start`, any number of `write` calls, and `end`. All calls run on the
event loop and never block. After either side has ended the reply, all its methods are no-ops.
"""

from collections.abc import Callable, Sequence
from typing import Final

from mypy_extensions import mypyc_attr

from quorate.wire.pieces import Piece
from quorate.wire.traffic import Traffic

Field = tuple[bytes, bytes]

_ERROR: Final = ((b"content-type", b"text/plain; charset=utf-8"), (b"x-content-type-options", b"nosniff"))

STREAMED: Final = -1
DEFAULT_LIMIT: Final = -2

STATUS_TEXTS: Final = {
    100: b"Continue",
    101: b"Switching Protocols",
    200: b"OK",
    204: b"No Content",
    301: b"Moved Permanently",
    307: b"Temporary Redirect",
    400: b"Bad Request",
    401: b"Unauthorized",
    403: b"Forbidden",
    404: b"Not Found",
    405: b"Method Not Allowed",
    408: b"Request Timeout",
    409: b"Conflict",
    410: b"Gone",
    412: b"Precondition Failed",
    413: b"Request Entity Too Large",
    415: b"Unsupported Media Type",
    421: b"Misdirected Request",
    429: b"Too Many Requests",
    431: b"Request Header Fields Too Large",
    499: b"Client Closed Request",
    500: b"Internal Server Error",
    501: b"Not Implemented",
    503: b"Service Unavailable",
    504: b"Gateway Timeout",
}  # as Go names them


@mypyc_attr(allow_interpreted_subclasses=True)
class HttpRequest:
    """One request. `headers` have lower-case names; `target` is the path with its query, as sent."""

    def __init__(self, method: bytes, target: bytes, headers: list[Field], peer: str, version: bytes) -> None:
        self.method = method
        self.target = target
        self.headers = headers
        self.peer = peer  # "host:port"
        self.version = version  # b"1.0", b"1.1" or b"2"
        self.secure = False  # whether the connection has TLS
        self.common_name: str | None = None  # of the client's verified certificate
        self.traffic: Traffic | None = None  # of the connection
        self.body = b""  # the complete body, unless the handler asked for streaming
        self.on_body: Callable[[bytes], None] | None = None  # a streamed body's next bytes
        self.on_body_end: Callable[[], None] | None = None  # a streamed body is complete

    def header(self, name: bytes) -> bytes | None:
        """Return the first value of a header by its lower-case name."""
        for key, value in self.headers:
            if key == name:
                return value
        return None

    def has_token(self, name: bytes, token: bytes) -> bool:
        """Return whether the comma-separated values of a header include a token. Both are given in lower case."""
        for key, value in self.headers:
            if key == name and token in [each.strip() for each in value.lower().split(b",")]:
                return True
        return False

    def path(self) -> bytes:
        """Return the target's path, without the scheme and host that a client sends to a proxy."""
        path = self.target.partition(b"?")[0]
        if path[:1] == b"/" or not path.lower().startswith((b"http://", b"https://")):
            return path
        return b"/" + path.partition(b"://")[2].partition(b"/")[2]

    def query(self) -> bytes:
        """Return the query string."""
        return self.target.partition(b"?")[2]

    def pause_body(self) -> None:
        """Pause a streamed body. Bytes in flight may still arrive, and are charged to the client."""

    def resume_body(self) -> None:
        """Resume a streamed body."""


@mypyc_attr(allow_interpreted_subclasses=True)
class HttpReply:
    """The response to one request."""

    def __init__(self) -> None:
        self.started = False
        self.ended = False
        """True once the end is queued, or the client is gone."""

        self.on_end: Callable[[], None] | None = None
        """The client went away before the reply was complete."""

        self.on_half_close: Callable[[], None] | None = None
        """The client half-closed before the reply started. Over HTTP/1.1 this is indistinguishable from a disconnect.

        Called every second until the reply starts.
        """

        self.on_shutdown: Callable[[], None] | None = None
        """The member is stopping. Called only after `upgrade`, because such a connection has no natural end."""

        self.on_drain: Callable[[], None] | None = None
        """Called when `queued_bytes` falls back to zero."""

    def clear(self) -> None:
        """Drop the handler's callbacks."""
        self.on_end = None
        self.on_half_close = None
        self.on_shutdown = None
        self.on_drain = None

    def respond(self, status: int, headers: list[Field], body: bytes) -> None:
        """Send a whole reply; its content-length is added."""
        self.start(status, [*headers, (b"content-length", b"%d" % len(body))])
        self.write(body)
        self.end()

    def go_away(self) -> None:
        """End the reply, and tell the client to reconnect if the protocol can."""
        self.end()

    def error(self, status: int, text: str, headers: Sequence[Field] = ()) -> None:
        """Send a whole reply as Go's http.Error does."""
        self.respond(status, [*_ERROR, *headers], (text + "\n").encode())

    def start(self, status: int, headers: list[Field]) -> None:
        """Begin a streamed reply; over HTTP/1.1 it is chunked unless a content-length is given."""
        raise NotImplementedError

    def write(self, chunk: bytes) -> None:
        """Send more of a streamed reply, at the end of the event-loop iteration."""
        raise NotImplementedError

    def write_pieces(self, pieces: list[Piece]) -> None:
        """Send non-empty pieces as one `write`, without copying them. Over HTTP/1.1 they form one chunk."""
        self.write(b"".join([piece.data for piece in pieces]))

    def upgrade(self, headers: list[Field]) -> None:
        """Switch an HTTP/1.1 connection to another protocol: `write` and the request's `on_body` carry its bytes."""
        raise NotImplementedError

    def end(self) -> None:
        """Complete a streamed reply."""
        raise NotImplementedError

    def abort(self) -> None:
        """Abort a streamed reply, so that the client sees that it is incomplete."""
        raise NotImplementedError

    def queued_bytes(self) -> int:
        """Return how many bytes of this reply wait for the client."""
        raise NotImplementedError

    def backpressured(self) -> bool:
        """Return whether to stop sending, because this client has too much unread data across its replies."""
        return False


@mypyc_attr(allow_interpreted_subclasses=True)
class HttpHandler:
    """Serves the HTTP requests of a listener."""

    def body_limit(self, request: HttpRequest) -> int:  # noqa: ARG002
        """Return the maximum body size to buffer before `handle` is called, or STREAMED. A larger body gets a 413.

        With STREAMED, `handle` is called immediately and sets the request's `on_body` and `on_body_end`. DEFAULT_LIMIT
        means Limits.max_body_bytes.
        """
        return DEFAULT_LIMIT

    def handle(self, request: HttpRequest, reply: HttpReply) -> None:
        """Respond to a request, now or later."""
        raise NotImplementedError


@mypyc_attr(allow_interpreted_subclasses=True)
class FunctionHandler(HttpHandler):
    """A handler that passes requests with complete bodies to a function."""

    def __init__(self, function: Callable[[HttpRequest, HttpReply], None]) -> None:
        self.function = function

    def handle(self, request: HttpRequest, reply: HttpReply) -> None:
        """Call the function."""
        self.function(request, reply)
