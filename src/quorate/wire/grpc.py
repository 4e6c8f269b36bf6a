"""gRPC over HTTP/2: the message prefix, status and trailers, timeouts, percent-encoding and gzip.

    | compressed u8 (0 or 1) | length u32 BE | message |

The message 0a 01 6b is sent as 00 00 00 00 03 0a 01 6b. The format is from grpc's doc/PROTOCOL-HTTP2.md. The error
texts are those of grpc-go 1.82, which etcd 3.7.4 uses.
"""

from quorate import errors
from quorate._typing import Final
from quorate.base.gotext import quote
from quorate.base.units import HOUR, MICROSECOND, MILLISECOND, MINUTE, SECOND
from quorate.errors import RpcError
from quorate.wire import frames
from quorate.wire.headers import Field, encode_fields

PREFIX_BYTES: Final = 5

CANCELED: Final = RpcError(errors.CANCELED, "context canceled")
DEADLINE: Final = RpcError(errors.DEADLINE_EXCEEDED, "context deadline exceeded")
CONNECTION_LOST: Final = RpcError(errors.UNAVAILABLE, "connection error: the connection was lost")
NO_MESSAGE: Final = RpcError(
    errors.INTERNAL, "cardinality violation: received no request message from non-client-streaming RPC"
)
SECOND_MESSAGE: Final = RpcError(
    errors.INTERNAL, "cardinality violation: received multiple request messages for non-client-streaming RPC"
)
NO_UNARY_MESSAGE: Final = RpcError(errors.UNKNOWN, "EOF")
IDENTITY_COMPRESSED: Final = RpcError(errors.INTERNAL, "grpc: compressed flag set with identity or empty encoding")
TRUNCATED: Final = RpcError(errors.UNKNOWN, "unexpected EOF")

MAX_TIMEOUT_NS: Final = 2**63 - 1
_BASE64: Final = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
TIMEOUT_UNITS: Final = {
    ord("H"): HOUR,
    ord("M"): MINUTE,
    ord("S"): SECOND,
    ord("m"): MILLISECOND,
    ord("u"): MICROSECOND,
    ord("n"): 1,
}


def check_binary(value: bytes) -> None:
    """Raise ValueError with Go's text unless the value of a -bin field is base64, with or without padding."""
    text = value.rstrip(b"=") if len(value) % 4 == 0 else value
    for at, byte in enumerate(text):
        if byte not in _BASE64:
            raise ValueError(f"illegal base64 data at input byte {at}")
    if len(text) % 4 == 1:
        raise ValueError(f"illegal base64 data at input byte {len(text) - 1}")


def parse_timeout(value: bytes) -> int:
    """Return a grpc-timeout in nanoseconds. Raises ValueError with grpc-go's text."""
    if len(value) < 2:
        raise ValueError(f"transport: timeout string is too short: {quote(value)}")
    if len(value) > 9:
        raise ValueError(f"transport: timeout string is too long: {quote(value)}")
    unit = TIMEOUT_UNITS.get(value[-1], 0)
    if unit == 0:
        raise ValueError(f"transport: timeout unit is not recognized: {quote(value)}")
    count = 0
    for at in range(len(value) - 1):
        digit = value[at] - 0x30
        if not 0 <= digit <= 9:
            raise ValueError(f"strconv.ParseUint: parsing {quote(value[:-1])}: invalid syntax")
        count = count * 10 + digit
    timeout_ns = count * unit
    return min(timeout_ns, MAX_TIMEOUT_NS) if timeout_ns >> 60 else timeout_ns  # comparing with a big integer is slow


def format_timeout(timeout_ns: int) -> bytes:
    """Return a grpc-timeout of at most eight digits, rounded up in the smallest unit that fits."""
    timeout_ns = max(timeout_ns, 0)
    for unit, letter in ((1, b"n"), (MICROSECOND, b"u"), (MILLISECOND, b"m"), (SECOND, b"S"), (MINUTE, b"M")):
        count = -(-timeout_ns // unit)
        if count <= 99_999_999:
            return b"%d" % count + letter
    return b"%dH" % min(-(-timeout_ns // HOUR), 99_999_999)


def encode_text(text: str) -> bytes:
    """Return a status text percent-encoded for the grpc-message header."""
    raw = text.encode("utf-8", "replace")
    if all(0x20 <= byte <= 0x7E and byte != 0x25 for byte in raw):
        return raw
    return b"".join([bytes([b]) if 0x20 <= b <= 0x7E and b != 0x25 else b"%%%02X" % b for b in raw])


def decode_text(value: bytes) -> str:
    """Decode a grpc-message header. Invalid escapes are kept unchanged."""
    out = bytearray()
    at = 0
    while at < len(value):
        digits = value[at + 1 : at + 3]
        if value[at] == 0x25 and len(digits) == 2 and all(d in b"0123456789abcdefABCDEF" for d in digits):
            out.append(int(digits, 16))
            at += 3
        else:
            out.append(value[at])
            at += 1
    return out.decode("utf-8", "replace")


def status_fields(error: RpcError) -> list[Field]:
    """Return the trailers that carry a status."""
    fields = [(b"grpc-status", b"%d" % error.code)]
    if error.text:
        fields.append((b"grpc-message", encode_text(error.text)))
    return fields


# Precomputed parts of a response: a header block, and its frame header up to the stream ID.
OK_TRAILERS: Final = encode_fields([(b"grpc-status", b"0")])
OK_TRAILERS_PREFIX: Final = frames.frame_prefix(frames.HEADERS, frames.END_BOTH, len(OK_TRAILERS))

TRAILERS_MEMO_COUNT: Final = 256
_trailers_memo: dict[tuple[int, str], bytes] = {}

NOT_PROPOSED: Final = b"quorate-not-proposed"  # a trailer: the write has no effect, so the client may send it again
_NOT_PROPOSED_TRAILERS: Final = encode_fields([*status_fields(errors.NEVER_PROPOSED), (NOT_PROPOSED, b"true")])


def trailers_block(error: RpcError) -> bytes:
    """Return the header block for a status. Recent blocks are cached."""
    if error is errors.NEVER_PROPOSED:
        return _NOT_PROPOSED_TRAILERS
    key = (error.code, error.text)
    block = _trailers_memo.get(key)
    if block is None:
        block = encode_fields(status_fields(error))
        if len(_trailers_memo) >= TRAILERS_MEMO_COUNT:
            _trailers_memo.clear()
        _trailers_memo[key] = block
    return block


def response_block(content_type: bytes) -> bytes:
    """Return the header block that begins every response but the trailers-only ones."""
    return encode_fields([(b":status", b"200"), (b"content-type", content_type)])


def too_large(size: int, limit: int) -> RpcError:
    """Return the error for a message that is longer than the limit."""
    return RpcError(errors.RESOURCE_EXHAUSTED, f"grpc: received message larger than max ({size} vs. {limit})")


def unknown_encoding(name: bytes) -> RpcError:
    """Return the error for an unsupported grpc-encoding."""
    return RpcError(errors.UNIMPLEMENTED, f"grpc: Decompressor is not installed for grpc-encoding {quote(name)}")


def bad_flag(flag: int) -> RpcError:
    """Return the error for a prefix whose first byte is neither 0 nor 1."""
    return RpcError(errors.INTERNAL, f"grpc: received unexpected payload format {flag}")


def gunzip(data: bytes, limit: int) -> bytes:
    """Return the decompressed message. Raises RpcError for bad data, and for more than `limit` bytes of it.

    Never holds more than limit + 1 decompressed bytes, whatever the ratio.
    """
    import zlib

    stream = zlib.decompressobj(wbits=31)
    try:
        out = stream.decompress(data, limit + 1)
    except zlib.error as error:
        raise RpcError(errors.INTERNAL, f"grpc: failed to decompress the received message: {error}") from None
    if len(out) > limit:
        raise RpcError(errors.RESOURCE_EXHAUSTED, f"grpc: received message after decompression larger than max {limit}")
    if not stream.eof:
        raise RpcError(errors.INTERNAL, "grpc: failed to decompress the received message: unexpected EOF")
    return out


# The gRPC code for a response without grpc-status (grpc doc/http-grpc-status-mapping.md).
_HTTP_CODES: Final = {
    400: errors.INTERNAL,
    401: errors.UNAUTHENTICATED,
    403: errors.PERMISSION_DENIED,
    404: errors.UNIMPLEMENTED,
    429: errors.UNAVAILABLE,
    502: errors.UNAVAILABLE,
    503: errors.UNAVAILABLE,
    504: errors.UNAVAILABLE,
}
_RESET_CODES: Final = {
    frames.REFUSED_STREAM: errors.UNAVAILABLE,
    frames.CANCEL: errors.CANCELED,
    frames.ENHANCE_YOUR_CALM: errors.RESOURCE_EXHAUSTED,
    frames.FLOW_CONTROL_ERROR: errors.RESOURCE_EXHAUSTED,
    frames.INADEQUATE_SECURITY: errors.PERMISSION_DENIED,
}


def code_of_http_status(status: int) -> int:
    """Return the gRPC code for an HTTP status."""
    return _HTTP_CODES.get(status, errors.UNKNOWN)


def code_of_reset(code: int) -> int:
    """Return the gRPC code for an RST_STREAM code (grpc-go: http2ErrConvTab)."""
    return _RESET_CODES.get(code, errors.INTERNAL)
