"""Calls with `grpc-encoding: gzip`, whose responses are compressed too, as in grpc-go.

Compression runs on the loop, so its cost is bounded. gRPC marks each message as compressed or not, and a message that
would cost too much is sent uncompressed. A long response that is produced in parts is compressed part by part.
"""

import zlib
from typing import Final

from quorate.sched.limits import COMPRESSED_BYTES, COMPRESSED_PART_BYTES, COMPRESSED_RESPONSE_BYTES
from quorate.wire.http2rpc import Http2Call, RpcStream
from quorate.wire.pieces import Piece, PieceQueue

LEVEL: Final = 1
_MESSAGE_COST: Final = 1024  # starting a compressor takes as long as compressing this many bytes
_HEADER: Final = b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\xff"  # RFC 1952: deflate, no name, no time
_LAST_BLOCK: Final = b"\x03\x00"  # RFC 1951: final and empty


def _prefix(size: int) -> bytes:
    return b"\x01" + size.to_bytes(4, "big")


def _blocks(data: bytes, level: int) -> bytes:
    """Return deflate blocks that end on a byte boundary, so that more can be appended."""
    compressor = zlib.compressobj(level, zlib.DEFLATED, -zlib.MAX_WBITS)
    return compressor.compress(data) + compressor.flush(zlib.Z_SYNC_FLUSH)


class GzipStream(RpcStream):
    """The stream of a call with gzip encoding."""

    def new_call(self) -> Http2Call:
        """Return a call that compresses long responses."""
        return GzipCall(self)

    def reply(self, response: bytes) -> None:
        """Send one message and status OK."""
        self.conn.stats.sent_bytes += len(response)
        self.begin()
        self.send_message(response)
        self.end(None)

    def send_message(self, message: bytes) -> None:
        """Send one message, compressed if this iteration's allowance covers it."""
        stats = self.conn.stats
        cost = max(len(message), _MESSAGE_COST)
        if not message or stats.compressed_bytes + cost > COMPRESSED_BYTES:
            super().send_message(message)
            return
        stats.compressed_bytes += cost
        packed = zlib.compress(message, LEVEL, 16 + zlib.MAX_WBITS)
        self.conn.send_data(self, _prefix(len(packed)) + packed)


class GzipCall(Http2Call):
    """Keeps the compressed parts of a long message until the last one, because the prefix needs their total size."""

    def __init__(self, stream: RpcStream) -> None:
        super().__init__(stream)
        self._parts = PieceQueue()
        self._length = 0  # of the uncompressed message
        self._left = 0  # uncompressed bytes that are still to come
        self._crc = 0

    def portion(self) -> int:
        """Return how much is compressed in one step."""
        return COMPRESSED_PART_BYTES

    def start_response(self, length: int) -> None:
        """Begin a message of `length` uncompressed bytes."""
        if self.ended or not 0 < length <= COMPRESSED_RESPONSE_BYTES or self._stream.conn.stats.unsent.exhausted():
            super().start_response(length)
            return
        self._begin_message(length)
        self._length = length
        self._left = length
        self._crc = 0
        self._keep(_HEADER)

    def send_part(self, fields: bytes) -> None:
        """Compress the next part. After the last part, send the message."""
        if self.ended or self._left == 0:
            super().send_part(fields)
            return
        self._left -= len(fields)
        self.count_sent(len(fields))
        self._crc = zlib.crc32(fields, self._crc)
        self._keep(_blocks(fields[:COMPRESSED_BYTES], LEVEL))
        if len(fields) > COMPRESSED_BYTES:  # a single large value: the remainder is stored uncompressed
            self._keep(_blocks(fields[COMPRESSED_BYTES:], 0))
        if self._left == 0:
            self._keep(_LAST_BLOCK + self._crc.to_bytes(4, "little") + self._length.to_bytes(4, "little"))
            stream, size = self._stream, self._parts.size
            for data in [_prefix(size), *self._parts.take(size)]:
                stream.conn.send_data(stream, data)

    def _keep(self, data: bytes) -> None:
        self._parts.put(Piece(data), self._stream.conn.stats.unsent)

    def clear(self) -> None:
        """Also release the parts of a message that was not completed."""
        self._parts.clear()
        super().clear()
