"""HTTP/2 frame constants and builders.

    | length u24 BE | type u8 | flags u8 | R, stream id u31 BE | payload |

A SETTINGS acknowledgment is 00 00 00 | 04 | 01 | 00 00 00 00. Numbers and names are from RFC 9113, sections 4 to 7.
Frames are parsed in place in `http2`.
"""

from quorate._typing import Final
from quorate.sched.limit_table import Limit

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

DATA: Final = 0
HEADERS: Final = 1
PRIORITY: Final = 2
RST_STREAM: Final = 3
SETTINGS: Final = 4
PUSH_PROMISE: Final = 5
PING: Final = 6
GOAWAY: Final = 7
WINDOW_UPDATE: Final = 8
CONTINUATION: Final = 9

FLAG_END_STREAM: Final = 0x1
FLAG_ACK: Final = 0x1
FLAG_END_HEADERS: Final = 0x4
FLAG_PADDED: Final = 0x8
FLAG_PRIORITY: Final = 0x20
END_BOTH: Final = FLAG_END_HEADERS | FLAG_END_STREAM  # a complete header block that ends the stream

NO_ERROR: Final = 0
PROTOCOL_ERROR: Final = 1
INTERNAL_ERROR: Final = 2
FLOW_CONTROL_ERROR: Final = 3
SETTINGS_TIMEOUT: Final = 4
STREAM_CLOSED: Final = 5
FRAME_SIZE_ERROR: Final = 6
REFUSED_STREAM: Final = 7
CANCEL: Final = 8
COMPRESSION_ERROR: Final = 9
CONNECT_ERROR: Final = 10
ENHANCE_YOUR_CALM: Final = 11
INADEQUATE_SECURITY: Final = 12
HTTP_1_1_REQUIRED: Final = 13

SET_HEADER_TABLE_SIZE: Final = 1
SET_ENABLE_PUSH: Final = 2
SET_MAX_CONCURRENT_STREAMS: Final = 3
SET_INITIAL_WINDOW_SIZE: Final = 4
SET_MAX_FRAME_SIZE: Final = 5
SET_MAX_HEADER_LIST_SIZE: Final = 6

HEAD_BYTES: Final = 9
DEFAULT_WINDOW: Final = 65535
DEFAULT_FRAME_SIZE: Final = 16384
MAX_WINDOW: Final = 2**31 - 1
MAX_STREAM_ID: Final = 2**31 - 1

SETTINGS_ACK: Final = b"\x00\x00\x00\x04\x01\x00\x00\x00\x00"
PING_ACK: Final = b"\x00\x00\x08\x06\x01\x00\x00\x00\x00"
PING_HEAD: Final = b"\x00\x00\x08\x06\x00\x00\x00\x00\x00"
WINDOW_UPDATE_HEAD: Final = b"\x00\x00\x04\x08\x00"
RST_STREAM_HEAD: Final = b"\x00\x00\x04\x03\x00"


class Http2Error(Exception):
    """A protocol violation that closes the connection. `code` and `text` are sent in the GOAWAY frame."""

    def __init__(self, code: int, text: str, limit: Limit | None = None) -> None:
        super().__init__(text)
        self.limit = limit  # the one that the peer has exceeded
        self.code = code
        self.text = text


def frame(kind: int, flags: int, stream_id: int, payload: bytes) -> bytes:
    """Return one whole frame."""
    return frame_prefix(kind, flags, len(payload)) + stream_id.to_bytes(4, "big") + payload


def read_u31(data: bytes, at: int) -> int:
    """Read a 31-bit integer, ignoring the reserved bit before it."""
    return int.from_bytes(data[at : at + 4], "big") & MAX_WINDOW


def header_frames(flags: int, stream_id: int, block: bytes) -> bytes:
    """Return a HEADERS frame, plus CONTINUATION frames if the block exceeds the default frame size."""
    if len(block) <= DEFAULT_FRAME_SIZE:
        return frame(HEADERS, flags | FLAG_END_HEADERS, stream_id, block)
    out = [frame(HEADERS, flags & ~FLAG_END_HEADERS, stream_id, block[:DEFAULT_FRAME_SIZE])]
    for at in range(DEFAULT_FRAME_SIZE, len(block), DEFAULT_FRAME_SIZE):
        last = FLAG_END_HEADERS if at + DEFAULT_FRAME_SIZE >= len(block) else 0
        out.append(frame(CONTINUATION, last, stream_id, block[at : at + DEFAULT_FRAME_SIZE]))
    return b"".join(out)


def frame_prefix(kind: int, flags: int, length: int) -> bytes:
    """Return the first five bytes of a frame, to be followed by the stream id and the payload."""
    return (length << 16 | kind << 8 | flags).to_bytes(5, "big")


def settings_frame(values: list[tuple[int, int]]) -> bytes:
    """Return a SETTINGS frame of (identifier, value) pairs."""
    payload = b"".join([key.to_bytes(2, "big") + value.to_bytes(4, "big") for key, value in values])
    return frame(SETTINGS, 0, 0, payload)


def window_update(stream_id: int, increment: int) -> bytes:
    """Return a WINDOW_UPDATE frame; stream 0 means the connection."""
    return WINDOW_UPDATE_HEAD + stream_id.to_bytes(4, "big") + increment.to_bytes(4, "big")


def rst_stream(stream_id: int, code: int) -> bytes:
    """Return an RST_STREAM frame."""
    return RST_STREAM_HEAD + stream_id.to_bytes(4, "big") + code.to_bytes(4, "big")


def goaway(last_id: int, code: int, debug: bytes) -> bytes:
    """Return a GOAWAY frame."""
    return frame(GOAWAY, 0, 0, last_id.to_bytes(4, "big") + code.to_bytes(4, "big") + debug)
