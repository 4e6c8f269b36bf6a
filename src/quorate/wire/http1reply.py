"""The output side of an HTTP/1.x connection. h11 frames the responses, which are queued here for the socket.

Chunks are framed here instead, because a Raft stream sends one for every message, and h11 is slow.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import h11

from quorate.sched.limits import Limits
from quorate.wire.endpoint import Sender, TransportStats
from quorate.wire.pieces import Piece, PieceQueue
from quorate.wire.web import STATUS_TEXTS, Field, HttpReply, HttpRequest

DIRECT_BYTES: Final = 16 << 10  # this much output bypasses the queue and its budget, like the output of HTTP/2


class Http1Output(Sender):
    """The sending half of `Http1Connection`."""

    def __init__(self, limits: Limits, stats: TransportStats) -> None:
        super().__init__(limits, stats)
        self.h11 = h11.Connection(h11.SERVER)
        self.draining = False
        self.upgraded = False  # the connection carries another protocol
        self.date: Callable[[], bytes] | None = None
        """Returns the value of the Date header."""
        self._direct: list[bytes] = []  # output that precedes `_out`
        self._out = PieceQueue()
        self._chunked = False  # the body of the current response is chunked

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

    def write(self, data: bytes | None) -> None:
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

    def send_head(self, status: int, headers: list[Field]) -> None:
        """Send the status line and headers."""
        fields = list(headers)
        if self.date is not None:
            fields.append((b"date", self.date()))
        if self.draining:
            fields.append((b"connection", b"close"))
        reason = STATUS_TEXTS.get(status, b"")
        self._send(h11.Response(status_code=status, headers=fields, reason=reason))
        has_length = status in (204, 304) or any(name.lower() == b"content-length" for name, _ in fields)
        self._chunked = not has_length and self.h11.their_http_version == b"1.1"

    def send_body(self, chunk: bytes) -> None:
        """Send body bytes, which must not be empty."""
        if self.upgraded:
            self.write(chunk)
        elif self._chunked:
            self.write(b"".join([b"%x\r\n" % len(chunk), chunk, b"\r\n"]))
        else:
            self._send(h11.Data(data=chunk))

    def send_pieces(self, pieces: list[Piece]) -> None:
        """Send body bytes as one chunk, without copying them."""
        body: Any = range(sum([len(piece.data) for piece in pieces]))  # a placeholder: h11 only needs the length
        sender: Any = self.h11
        for part in [body] if self.upgraded else sender.send_with_data_passthrough(h11.Data(data=body)):
            for piece in pieces if part is body else [Piece(part)]:
                self._put(piece)

    def upgrade(self, headers: list[Field]) -> None:
        """Send 101 Switching Protocols."""
        self._send(h11.InformationalResponse(status_code=101, headers=headers, reason=STATUS_TEXTS[101]))
        self.upgraded = True

    def _send(self, event: h11.Event) -> None:
        try:
            self.write(self.h11.send(event))
        except h11.LocalProtocolError as error:
            # The handler gave a header or a length that cannot be sent.
            self.stats.handler_errors += 1
            self.shut(str(error))

    def send_end(self) -> None:
        """Complete the reply."""
        raise NotImplementedError

    def shut(self, text: str) -> None:
        """Close the connection."""
        raise NotImplementedError


class Http1Reply(HttpReply):
    """The response to a request received over HTTP/1.x."""

    def __init__(self, conn: Http1Output, request: HttpRequest) -> None:
        super().__init__()
        self._conn = conn
        self._is_head = request.method == b"HEAD"

    def start(self, status: int, headers: list[Field]) -> None:
        """Begin a reply."""
        if not self.ended and not self.started:
            self.started = True
            self._conn.send_head(status, headers)

    def write(self, chunk: bytes) -> None:
        """Send more of the body."""
        if self.started and not self.ended and chunk and not self._is_head:
            self._conn.send_body(chunk)

    def write_pieces(self, pieces: list[Piece]) -> None:
        """Send more of the body as one chunk."""
        if self.started and not self.ended and not self._is_head:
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
