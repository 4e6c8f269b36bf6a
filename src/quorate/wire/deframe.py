"""Reassemble gRPC messages from a stream's DATA frames. Used by both the server and the client."""

from quorate._typing import Final
from quorate.errors import RpcError
from quorate.wire import grpc
from quorate.wire.flow import Stream
from quorate.wire.grpc import PREFIX_BYTES
from quorate.wire.http2 import Connection
from quorate.wire.pieces import Piece

NEVER: Final = 1 << 62
LONG_BYTES: Final = 16 << 10  # a message of at least this size is sent separately from its prefix, to avoid a copy


class GrpcStream(Stream):
    """A stream that splits its DATA into messages.

    A message that fills exactly one frame is sliced directly from the received bytes. Otherwise the bytes are buffered
    until the prefix, and then the whole message, has arrived. Time and memory are linear however the input is split.

    A paused stream buffers its input too, up to one window. Buffered messages are delivered in time slices: when a
    slice is used up, the stream is `deferred` until `Connection.when_free` serves it again.
    """

    def __init__(self, conn: Connection, stream_id: int, max_message_bytes: int) -> None:
        super().__init__(stream_id, conn.limits.stream_window, conn.peer_window)
        self.conn = conn
        self.gzip = False  # whether compressed messages are gzip; if not, they are an error
        self.max_message_bytes = max_message_bytes
        self._buffer: bytearray | None = None
        self._need = PREFIX_BYTES

    def message(self, message: bytes) -> None:
        """Process one complete message."""
        raise NotImplementedError

    def half_closed(self) -> None:
        """The peer has sent its last message."""
        raise NotImplementedError

    def broken(self, error: RpcError) -> None:
        """The messages of the peer cannot be read; `error` says why."""
        raise NotImplementedError

    def received(self, data: bytes, start: int, end: int, ended: bool) -> None:
        """Process DATA."""
        if self._buffer is None and end - start >= PREFIX_BYTES and data[start] == 0:
            size = data[start + 1] << 24 | data[start + 2] << 16 | data[start + 3] << 8 | data[start + 4]
            body = start + PREFIX_BYTES
            if body + size == end and size <= self.max_message_bytes:
                self.message(data[body:end])
                if ended and not self.done and not self.paused:
                    self.half_closed()
                return
        if start < end:
            self._assemble(data[start:end])
        if ended:
            self._complete()

    def _complete(self) -> None:
        """Handle END_STREAM, unless messages still wait to be delivered."""
        if self.done or self.paused or self.deferred:
            return
        if self._buffer is not None:
            # grpc-go treats a truncated prefix as no message at all.
            self.broken(grpc.TRUNCATED if len(self._buffer) >= PREFIX_BYTES else grpc.NO_UNARY_MESSAGE)
        else:
            self.half_closed()

    def is_receiving(self) -> bool:
        """Return whether the stream buffers input that it has not delivered."""
        return self._buffer is not None

    def pause(self) -> None:
        """Deliver no further messages, and grant no window for them."""
        self.paused = True
        self._need = NEVER
        if self._buffer is None:
            self._buffer = bytearray()

    def resume(self) -> None:
        """Resume delivery, starting immediately with the buffered messages."""
        if self.paused:
            self.paused = False
            self._deliver()

    def on_next_iteration(self) -> None:
        """Deliver more buffered messages in a new time slice."""
        self.deferred = False
        self._deliver()

    def _deliver(self) -> None:
        if self.done or self.paused or self.deferred:
            return
        self._need = PREFIX_BYTES
        if self._buffer:
            self._assemble(b"")
        else:
            self._buffer = None
        if not self.recv_open:
            self._complete()
        self.conn.grant(self)

    def _assemble(self, chunk: bytes) -> None:
        buffer = self._buffer
        if buffer is None:
            buffer = bytearray()
            self._buffer = buffer
        buffer += chunk
        if 0 < len(chunk) < self.conn.limits.small_data_bytes and len(buffer) < self._need < NEVER:
            self.conn.charge()
        if not self.conn.hold(self, len(chunk)):
            self._buffer = None
            self.broken(self.conn.stats.requests.reject(self.conn.peer))
            return
        if len(buffer) < self._need:
            return
        data = bytes(buffer)
        self._buffer = None
        self.conn.release(self)
        at = self._cut(data)
        if not self.done and (0 <= at < len(data) or self.paused or self.deferred):
            self._buffer = bytearray(data[at:])
            self.conn.hold(self, len(data) - at)

    def _cut(self, data: bytes) -> int:
        """Deliver the whole messages in the data and return the offset of the rest, or -1 after an error."""
        at = 0
        size = len(data)
        self._need = PREFIX_BYTES
        while size - at >= PREFIX_BYTES and not self.paused:
            if at and self.conn.is_late():
                self.deferred = True
                self._need = NEVER
                self.conn.when_free(self, b"")
                break
            flag = data[at]
            length = int.from_bytes(data[at + 1 : at + PREFIX_BYTES], "big")
            error = self._refusal(flag, length)
            if error is not None:
                self.broken(error)
                return -1
            start = at + PREFIX_BYTES
            at = start + length
            if at > size:
                self._need = PREFIX_BYTES + length
                return start - PREFIX_BYTES
            message = data[start:at]
            if flag:
                try:
                    message = grpc.gunzip(message, self.max_message_bytes)
                except RpcError as bad:
                    self.broken(bad)
                    return -1
            self.message(message)
            if flag:
                self.conn.count_decompressed(len(message))
            if self.done:
                return -1
        return at

    def _refusal(self, flag: int, length: int) -> RpcError | None:
        if length > self.max_message_bytes:
            return grpc.too_large(length, self.max_message_bytes)
        if flag > 1:
            return grpc.bad_flag(flag)
        if flag == 1 and not self.gzip:
            return grpc.IDENTITY_COMPRESSED
        return None

    def send_message(self, message: bytes) -> None:
        """Send one message as windows permit."""
        if self.conn.send_message(self, b"", message):
            return
        size = len(message)
        prefix = size.to_bytes(PREFIX_BYTES, "big")
        if size < LONG_BYTES:
            self.conn.send_data(self, prefix + message)
        else:
            self.conn.send_data(self, prefix)
            self.conn.send_data(self, message)

    def send_pieces(self, head: bytes, rest: list[Piece], size: int) -> None:
        """Send one message of `size` bytes, without copying `rest`, which other clients share."""
        self.conn.send_data(self, size.to_bytes(PREFIX_BYTES, "big") + head)
        for piece in rest:
            self.conn.send_piece(self, piece)
