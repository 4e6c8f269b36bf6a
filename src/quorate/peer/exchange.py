"""A sans-IO HTTP/1.1 client for one request.

    exchange = Exchange(clock, request_of(b"GET", url, "/members", headers, body), reply, silence_ns)
    dialer.dial(url, exchange)          # the runtime connects and moves the bytes, or calls `refused`

A `Reply` receives the response: `on_head` once, `on_body` as data arrives, and `on_end` exactly once, with "" on
success or else the error. The request body is either given at once, or pulled from a `Source` and sent in chunks as the
socket accepts them.

`silence_ns` is the idle timeout while a response is expected. It serves as both the timeout of a request and the
liveness check of an endless response. It starts when the connection is established; the dialer has its own connect
timeout. While a source is being sent, progress in either direction resets it.

Each exchange has its own connection, unless `pool` runs it on a persistent one.

Responses are parsed here and not by h11, because a Raft stream is an HTTP response with one chunk per event-loop
iteration. h11 takes 18 microseconds for a 300-byte chunk and 4,500 for a 1 MB chunk; this parser takes 3 and 50.
Incoming requests are few and short, so `wire.http1` parses those with h11.

Not supported: trailers, redirects, upgrades, HTTP/2.
"""

from collections.abc import Callable
from typing import Final

from mypy_extensions import mypyc_attr

from quorate.wire.endpoint import Endpoint

Field = tuple[bytes, bytes]

MAX_HEAD_BYTES: Final = 64 << 10
MAX_CHUNK_LINE: Final = 1024

# Parser states.
_HEAD: Final = 0
_LENGTH: Final = 1
_TO_END: Final = 2
_CHUNK_SIZE: Final = 3
_CHUNK_DATA: Final = 4
_CHUNK_END: Final = 5
_TRAILER: Final = 6
_DONE: Final = 7


@mypyc_attr(allow_interpreted_subclasses=True)
class Reply:
    """The receiver of a response."""

    def on_head(self, status: int, headers: list[Field]) -> None:
        """Handle the status and the headers, whose names are in lower case."""

    def on_body(self, data: bytes) -> None:
        """Handle more of the body."""

    def on_end(self, error: str) -> None:
        """Handle the end of the exchange. `error` is "" if the response is complete."""
        raise NotImplementedError


@mypyc_attr(allow_interpreted_subclasses=True)
class Source:
    """A request body that is produced in chunks."""

    def ready(self) -> bool:
        """Return whether `next_piece` can be called. When that changes, the source must `signal` its exchange."""
        return True

    def next_piece(self) -> bytes:
        """Return the next chunk, or b"" at the end."""
        raise NotImplementedError

    def close(self) -> None:
        """Called once, when the body has been sent or is no longer needed."""
        raise NotImplementedError


def header_of(headers: list[Field], name: bytes) -> bytes | None:
    """Return the first value of a header by its lower-case name."""
    for key, value in headers:
        if key == name:
            return value
    return None


class Dialled(Endpoint):
    """The endpoint of an outgoing connection."""

    def use_proxy(self, origin: bytes, authorization: bytes) -> None:
        """The connection leads to an HTTP proxy, so requests need an absolute URL that begins with `origin`."""
        raise NotImplementedError

    def refused(self, reason: str) -> None:
        """The connection could not be established."""
        raise NotImplementedError


class Exchange(Dialled):
    """A request and its response."""

    def __init__(
        self,
        clock: Callable[[], int],
        request: bytes,
        reply: Reply,
        silence_ns: int,
        source: Source | None = None,
    ) -> None:
        """`request` comes from `request_of`. `source` provides the body of a chunked request."""
        super().__init__()
        self.reusable = False  # the response is complete, and its connection can carry another request
        self._clock = clock
        self._out: list[bytes] = [request]
        self._source = source
        self._reply: Reply | None = reply
        self.silence_ns = silence_ns
        self._since_ns = 0  # time of the last progress; 0 until the connection is established
        self._state = _HEAD
        self._left = 0
        self._buffer = b""

    def use_proxy(self, origin: bytes, authorization: bytes) -> None:
        if self._out:
            line, _, rest = self._out[0].partition(b"\r\n")
            credentials = b"Proxy-Authorization: " + authorization + b"\r\n" if authorization else b""
            self._out = [line.replace(b" ", b" " + origin, 1), b"\r\n", credentials, rest]

    def take_output(self) -> bytes:
        """Return the bytes to send now. The rest of a source follows when the socket accepts more."""
        if self._since_ns == 0:
            self._since_ns = self._clock()
        self._signalled = False
        source = self._source
        if source is not None and not self._out and source.ready():
            piece = source.next_piece()
            self._since_ns = self._clock()
            if piece:
                self._out = [b"%x\r\n" % len(piece), piece, b"\r\n"]
            else:
                self._out = [b"0\r\n\r\n"]
                self._source = None
                source.close()
        data = b"".join(self._out)
        self._out = []
        if self.has_output():
            self.signal()
        return data

    def has_output(self) -> bool:
        return not self.closed and (bool(self._out) or (self._source is not None and self._source.ready()))

    def receive(self, data: bytes) -> None:
        if self.closed:
            return
        self._since_ns = self._clock()
        try:
            self._parse(data)
        except ValueError as error:
            self._end(str(error) or "malformed response")

    def receive_eof(self) -> None:
        if self._state == _TO_END:
            self._end("")
        else:
            self._end("EOF" if self._state == _HEAD else "unexpected EOF")

    def lost(self) -> None:
        self.receive_eof()
        self.detach()

    def refused(self, reason: str) -> None:
        self._end(reason)

    def tick(self, now_ns: int) -> None:
        """Enforce the idle timeout."""
        if not self.closed and self._since_ns and now_ns - self._since_ns > self.silence_ns:
            self._end("i/o timeout")

    def drain(self) -> None:
        self.cancel()

    def cancel(self) -> None:
        """Abort the exchange without calling the reply again."""
        self._reply = None
        self._end("")

    def _end(self, error: str) -> None:
        if self.closed:
            return
        self.closed = True
        self.close_text = error
        self._state = _DONE
        self._out = []
        self._buffer = b""
        source = self._source
        self._source = None
        if source is not None:
            source.close()
        reply = self._reply
        self._reply = None
        self.signal()
        if reply is not None:
            reply.on_end(error)

    # The response

    def _parse(self, data: bytes) -> None:
        if self._buffer:
            data = self._buffer + data
            self._buffer = b""
        pos = 0
        end = len(data)
        body: list[bytes] = []
        while pos < end:
            state = self._state
            if state in (_CHUNK_DATA, _LENGTH):
                piece = data[pos : pos + self._left]
                pos += len(piece)
                self._left -= len(piece)
                body.append(piece)
                if self._left == 0:
                    self._state = _CHUNK_END if state == _CHUNK_DATA else _DONE
            elif state == _CHUNK_END:
                if end - pos < 2:
                    break
                if data[pos : pos + 2] != b"\r\n":
                    raise ValueError("malformed chunked encoding")
                pos += 2
                self._state = _CHUNK_SIZE
            elif state == _TO_END:
                body.append(data[pos:])
                pos = end
            elif state == _DONE:
                self.reusable = False
                pos = end  # discard unexpected data after the response
            else:
                after = self._line(data, pos)
                if after < 0:
                    break
                pos = after
            if self.closed:
                return
        self._buffer = data[pos:]
        if body and self._reply is not None:
            self._reply.on_body(b"".join(body))
        if self._state == _DONE:
            self._end("")

    def _line(self, data: bytes, pos: int) -> int:
        """Parse the head, a chunk size or a trailer. Return its end offset, or -1 if it is incomplete."""
        if self._state == _HEAD:
            found = data.find(b"\r\n\r\n", pos)
            if found < 0:
                if len(data) - pos > MAX_HEAD_BYTES:
                    raise ValueError("header is too long")
                return -1
            self._head(data[pos:found])
            return found + 4
        found = data.find(b"\r\n", pos)
        if found < 0:
            if len(data) - pos > MAX_CHUNK_LINE:
                raise ValueError("malformed chunked encoding")
            return -1
        if self._state == _TRAILER:
            if found == pos:
                self._state = _DONE
            return found + 2
        self._left = _hexadecimal(data, pos, found)
        if self._left < 0:
            digits = data[pos:found].partition(b";")[0].strip()
            self._left = _hexadecimal(digits, 0, len(digits))
            if self._left < 0:
                raise ValueError("malformed chunked encoding")
        self._state = _CHUNK_DATA if self._left else _TRAILER
        return found + 2

    def _head(self, head: bytes) -> None:
        lines = head.split(b"\r\n")
        parts = lines[0].split(b" ", 2)
        if len(parts) < 2 or not parts[0].startswith(b"HTTP/1.") or len(parts[1]) != 3 or not parts[1].isdigit():
            raise ValueError("malformed HTTP response")
        headers: list[Field] = []
        for line in lines[1:]:
            name, colon, value = line.partition(b":")
            if not colon:
                raise ValueError("malformed HTTP response")
            headers.append((name.lower(), value.strip()))
        status = int(parts[1])
        if status < 200:
            return  # an informational response; the final one follows
        self.reusable = parts[0] == b"HTTP/1.1" and (header_of(headers, b"connection") or b"").lower() != b"close"
        self._frame_body(status, headers)
        if self._reply is not None:
            self._reply.on_head(status, headers)

    def _frame_body(self, status: int, headers: list[Field]) -> None:
        length = header_of(headers, b"content-length")
        if status in (204, 304):
            self._state = _DONE
        elif (header_of(headers, b"transfer-encoding") or b"").lower() == b"chunked":
            self._state = _CHUNK_SIZE
        elif length is not None:
            if not length.isdigit():
                raise ValueError("malformed content-length")
            self._left = int(length)
            self._state = _LENGTH if self._left else _DONE
        else:
            self._state = _TO_END
            self.reusable = False


def _hexadecimal(data: bytes, start: int, end: int) -> int:
    """Return the value of 1 to 15 hexadecimal digits, or -1 for anything else."""
    if not 0 < end - start <= 15:
        return -1
    value = 0
    for at in range(start, end):
        byte = data[at]
        if 0x30 <= byte <= 0x39:
            value = value * 16 + byte - 0x30
        elif 0x61 <= byte <= 0x66 or 0x41 <= byte <= 0x46:
            value = value * 16 + (byte & 7) + 9
        else:
            return -1
    return value


def request_of(method: bytes, url: str, path: str, headers: list[Field], body: bytes | None = b"") -> bytes:
    """Encode a request to "scheme://host:port". If `body` is None, the body follows in chunks."""
    lines = [method + b" " + path.encode() + b" HTTP/1.1", b"Host: " + url.partition("://")[2].encode()]
    lines += [name + b": " + value for name, value in headers]
    if body is None:
        lines.append(b"Transfer-Encoding: chunked")
    elif body or method == b"POST":
        lines.append(b"Content-Length: %d" % len(body))
    return b"\r\n".join([*lines, b"", body or b""])


TOO_LONG: Final = "response is too long"


class WholeReply(Reply):
    """Collects a response and then calls `then(status, body, error)`. After an error the status is 0."""

    def __init__(self, limit: int, then: Callable[[int, bytes, str], None]) -> None:
        self._limit = limit
        self._then = then
        self._status = 0
        self._body: list[bytes] = []
        self._size = 0

    def on_head(self, status: int, headers: list[Field]) -> None:  # noqa: ARG002
        """Keep the status."""
        self._status = status

    def on_body(self, data: bytes) -> None:
        """Keep the data, up to the limit."""
        self._size += len(data)
        if self._size <= self._limit:
            self._body.append(data)

    def on_end(self, error: str) -> None:
        """Pass the result to the callback."""
        if not error and self._size > self._limit:
            error = TOO_LONG
        if error:
            self._then(0, b"", error)
        else:
            self._then(self._status, b"".join(self._body), "")


@mypyc_attr(allow_interpreted_subclasses=True)
class Dialer:
    """Opens connections to other members. The runtime uses sockets, and the simulator its virtual network."""

    def dial(self, url: str, dialled: Dialled) -> None:
        """Connect to "scheme://host:port" and move the bytes, or call `refused` later. Never raises."""
        raise NotImplementedError
