"""The output side of an HTTP/1.x connection. h11 frames the responses, which are queued here for the socket."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import h11

from quorate.sched.limits import Limits
from quorate.wire.endpoint import Sender, TransportStats
from quorate.wire.pieces import Piece, PieceQueue
from quorate.wire.web import STATUS_TEXTS, Field, HttpReply, HttpRequest


class Http1Output(Sender):
    """The sending half of `Http1Connection`."""

    def __init__(self, limits: Limits, stats: TransportStats) -> None:
        super().__init__(limits, stats)
        self.h11 = h11.Connection(h11.SERVER)
        self.draining = False
        self.upgraded = False  # the connection carries another protocol
        self.date: Callable[[], bytes] | None = None
        """Returns the value of the Date header."""
        self._out = PieceQueue()

    def take(self) -> bytes:
        """Return up to `output_high_bytes` of queued output."""
        data = b"".join(self._out.take(self.limits.output_high_bytes))
        self.queued_bytes -= len(data)
        self.unread_bytes = self._out.size
        return data

    def drop_output(self) -> None:
        """Drop everything queued."""
        self._out.clear()
        self.queued_bytes = self.unread_bytes = 0

    def has_output(self) -> bool:
        """Return whether `take_output` would return any bytes."""
        return self.queued_bytes > 0

    def write(self, data: bytes | None) -> None:
        """Queue bytes for the next write."""
        if data and not self.closed:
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

    def send_body(self, chunk: bytes) -> None:
        """Send body bytes."""
        if self.upgraded:
            self.write(chunk)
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
