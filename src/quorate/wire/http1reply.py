"""The output side of an HTTP/1.x connection: responses are framed, and queued for the socket.

The bytes are those that h11 would write, but h11 needs more time for a response than the member needs for a get.
"""

import re
from collections.abc import Callable
from typing import Final

from quorate.sched.limits import Limits
from quorate.wire.endpoint import Sender, TransportStats
from quorate.wire.pieces import Piece, PieceQueue
from quorate.wire.web import STATUS_TEXTS, Field, HttpReply, HttpRequest

DIRECT_BYTES: Final = 16 << 10  # this much output bypasses the queue and its budget, like the output of HTTP/2

_NAME: Final = re.compile(rb"[-!#$%&'*+.^_`|~0-9a-zA-Z]+")
_VALUE: Final = re.compile(rb"(?![ \t])[^\0\n-\r]*+(?<![ \t])")

# The framing of a body whose length is not known.
_CHUNKED: Final = -1
_UNTIL_CLOSE: Final = -2


class Http1Output(Sender):
    """The sending half of `Http1Connection`."""

    def __init__(self, limits: Limits, stats: TransportStats) -> None:
        super().__init__(limits, stats)
        self.keep_alive = True  # another request may follow the current one
        self.is_http10 = False  # the current request is older than HTTP/1.1
        self.head_sent = False  # of the response to the current request
        self.draining = False
        self.upgraded = False  # the connection carries another protocol
        self.date: Callable[[], bytes] | None = None
        """Returns the value of the Date header."""
        self._direct: list[bytes] = []  # output that precedes `_out`
        self._out = PieceQueue()
        self.is_head = False  # the method of the current request is HEAD
        self._unsent = 0  # bytes that the current response still needs, or _CHUNKED or _UNTIL_CLOSE

    def take(self) -> bytes:
        """Return up to `output_high_bytes` of queued output."""
        data = b"".join(self._direct)
        self._direct = []
        if self._out.size:
            parts = self._out.take(self.limits.output_high_bytes - len(data))
            data = b"".join([data, *parts] if data else parts)
        self.queued_bytes -= len(data)
        self.unread_bytes = self._out.size
        return data

    def drop_output(self) -> None:
        """Drop everything queued."""
        self._direct = []
        self._out.clear()
        self.queued_bytes = self.unread_bytes = 0

    def has_output(self) -> bool:
        """Return whether `take_output` would return any bytes."""
        return self.queued_bytes > 0

    def write(self, data: bytes) -> None:
        """Queue bytes for the next write."""
        if not data or self.closed:
            return
        size = self.queued_bytes + len(data)
        if self._out.size == 0 and size <= DIRECT_BYTES and size <= self.limits.output_high_bytes:
            self._direct.append(data)
            self.queued_bytes = size
            self.signal()
        else:
            self._put(Piece(data))

    def _put(self, piece: Piece) -> None:
        self._out.put(piece, self.stats.unsent)
        self.queued_bytes += len(piece.data)
        self.unread_bytes = self._out.size
        self.signal()

    def prepare_response(self, request: HttpRequest) -> None:
        """Record the properties of a request that decide how its response is framed."""
        self.is_head = request.method == b"HEAD"
        self.is_http10 = request.version < b"1.1"
        self.keep_alive = not self.is_http10 and not request.has_token(b"connection", b"close")

    def send_head(self, status: int, headers: list[Field]) -> None:
        """Send the status line and a handler's headers. Raises ValueError for an invalid header."""
        fields = list(headers)
        if self.date is not None:
            fields.append((b"date", self.date()))
        if self.draining:
            fields.append((b"connection", b"close"))
        self.write_head(status, fields)

    def write_head(self, status: int, headers: list[Field]) -> None:
        """Send the status line and headers, with those that the framing of the body needs."""
        fields: list[Field] = []
        length = _UNTIL_CLOSE if self.is_http10 else _CHUNKED
        last = not self.keep_alive
        for field in headers:
            name = field[0].lower()
            if name == b"content-length":
                length = int(field[1])
            elif name == b"connection" and field[1] == b"close":
                self.keep_alive = False
                if last:
                    continue
            fields.append(field)
        if status in (204, 304):
            length = 0
        if length == _CHUNKED:
            fields.append((b"Transfer-Encoding", b"chunked"))
        if last:
            fields.append((b"Connection", b"close"))
        self.write(_encode_head(status, fields))
        self.head_sent = True
        self._unsent = 0 if self.is_head else length

    def send_body(self, chunk: bytes) -> None:
        """Send body bytes, which must not be empty."""
        if self._unsent == _CHUNKED:
            self.write(b"".join([b"%x\r\n" % len(chunk), chunk, b"\r\n"]))
        elif self._count_body(len(chunk)):
            self.write(chunk)

    def send_pieces(self, pieces: list[Piece]) -> None:
        """Send body bytes as one chunk, without copying them."""
        size = sum([len(piece.data) for piece in pieces])
        if size == 0 or not self._count_body(size):
            return
        if self._unsent == _CHUNKED:
            pieces = [Piece(b"%x\r\n" % size), *pieces, Piece(b"\r\n")]
        for piece in pieces:
            self._put(piece)

    def finish_body(self) -> None:
        """Send the end of the body."""
        if self._unsent == _CHUNKED:
            self.write(b"0\r\n\r\n")
        elif self._unsent > 0:
            self._wrong_length("Too little data for declared Content-Length")

    def upgrade(self, headers: list[Field]) -> None:
        """Send 101 Switching Protocols."""
        self.write(_encode_head(101, headers))
        self.head_sent = self.upgraded = True
        self._unsent = _UNTIL_CLOSE

    def _count_body(self, size: int) -> bool:
        """Count bytes against the declared length. If they exceed it, close the connection and return False."""
        if self._unsent >= size:
            self._unsent -= size
        elif self._unsent >= 0:
            self._wrong_length("Too much data for declared Content-Length")
            return False
        return True

    def _wrong_length(self, text: str) -> None:
        self.stats.handler_errors += 1
        self.shut(text)

    def send_end(self) -> None:
        """Complete the reply."""
        raise NotImplementedError

    def shut(self, text: str) -> None:
        """Close the connection."""
        raise NotImplementedError


def _encode_head(status: int, headers: list[Field]) -> bytes:
    lines = [b"HTTP/1.1 %d %b\r\n" % (status, STATUS_TEXTS.get(status, b""))]
    for name, value in headers:
        if _NAME.fullmatch(name) is None or _VALUE.fullmatch(value) is None:
            raise ValueError(f"invalid response header {name!r}: {value!r}")
        lines.append(b"%b: %b\r\n" % (name, value))
    lines.append(b"\r\n")
    return b"".join(lines)


class Http1Reply(HttpReply):
    """The response to a request received over HTTP/1.x."""

    def __init__(self, conn: Http1Output) -> None:
        super().__init__()
        self._conn = conn

    def start(self, status: int, headers: list[Field]) -> None:
        """Begin a reply."""
        if not self.ended and not self.started:
            self.started = True
            self._conn.send_head(status, headers)

    def write(self, chunk: bytes) -> None:
        """Send more of the body."""
        if self.started and not self.ended and chunk and not self._conn.is_head:
            self._conn.send_body(chunk)

    def write_pieces(self, pieces: list[Piece]) -> None:
        """Send more of the body as one chunk."""
        if self.started and not self.ended and not self._conn.is_head:
            self._conn.send_pieces(pieces)

    def upgrade(self, headers: list[Field]) -> None:
        """Switch to another protocol."""
        self.started = True
        self._conn.upgrade(headers)

    def end(self) -> None:
        """Complete the reply."""
        if self.started and not self.ended:
            self.ended = True
            self.clear()
            self._conn.send_end()

    def abort(self) -> None:
        """Close the connection, so that the client sees a broken reply."""
        if not self.ended:
            self.ended = True
            self.clear()
            self._conn.shut("response aborted")

    def queued_bytes(self) -> int:
        """Return how many bytes wait for the client."""
        return self._conn.queued_bytes

    def backpressured(self) -> bool:
        """Return whether to stop sending until the client reads."""
        return self._conn.over_budget()
