"""Decode the chunked body of an HTTP/1.1 request (RFC 9112, 7.1).

    | size in hex, extensions, CRLF | data, CRLF | ... | 0, CRLF | trailer fields | CRLF |

h11 can do this too, but there each chunk costs as much as a request, and all trailer fields are parsed in one step.
Here the trailer fields are dropped without being parsed.
"""

from typing import Final

import h11

TINY_CHUNKS: Final = 1000  # small chunks allowed per body, because each costs as much as a large one
TINY_CHUNK_BYTES: Final = 64
LINES_PER_STEP: Final = 500
LINE_BYTES: Final = 4096  # limit of a chunk-size line with its extensions, and of the whole trailer, as in Go
_SIZE_DIGITS: Final = 15
_HEX: Final = frozenset(b"0123456789abcdefABCDEF")


class ChunkReader:
    """Reads one body."""

    def __init__(self) -> None:
        self.ended = False
        self._left = 0  # bytes left of the current chunk, including its CRLF
        self._chunks = 0
        self._bytes = 0
        self._trailer_bytes = 0  # 0 until the trailer starts

    def read(self, buffer: bytearray) -> bytes:
        """Consume part of the body from `buffer`, and return its data. Raises h11.RemoteProtocolError.

        If nothing is consumed, more input is needed.
        """
        spans: list[tuple[int, int]] = []
        size = len(buffer)
        at = 0
        for _ in range(LINES_PER_STEP):
            if self._left > 2:
                length = min(size - at, self._left - 2)
                spans.append((at, at + length))
                at += length
                self._left -= length
                self._bytes += length
            if self._left > 2 or self.ended:
                break
            end = buffer.find(b"\r\n", at, at + LINE_BYTES)
            if end < 0:
                if size - at >= (2 if self._left else LINE_BYTES):
                    raise h11.RemoteProtocolError("bad line end in a chunked body")
                break
            self._line(bytes(buffer[at:end]))
            at = end + 2
        data = b"".join([memoryview(buffer)[start:stop] for start, stop in spans])
        del buffer[:at]
        return data

    def _line(self, line: bytes) -> None:
        if self._left:
            if line:
                raise h11.RemoteProtocolError("chunk longer than its size")
            self._left = 0
        elif self._trailer_bytes:
            self._trailer_bytes += len(line) + 2
            if self._trailer_bytes > LINE_BYTES:
                raise h11.RemoteProtocolError("trailer too long")
            self.ended = not line
        else:
            self._begin(line)

    def _begin(self, line: bytes) -> None:
        """Begin a chunk, or the trailer."""
        digits = line.partition(b";")[0].rstrip(b" \t")
        if not 0 < len(digits) <= _SIZE_DIGITS or not _HEX.issuperset(digits):
            raise h11.RemoteProtocolError("bad chunk size")
        self._chunks += 1
        if self._chunks > TINY_CHUNKS + self._bytes // TINY_CHUNK_BYTES:
            raise h11.RemoteProtocolError("chunks too small")
        length = int(digits, 16)
        if length:
            self._left = length + 2
        else:
            self._trailer_bytes = 2
