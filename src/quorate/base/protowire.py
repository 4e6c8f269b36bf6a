"""Encodes and scans protobuf's wire format directly, so that stored bytes can be spliced without decoding.

    | tag varint: field number << 3 | wire type | varint (0) / 8 bytes (1) / length varint, bytes (2) / 4 bytes (5) |

Field 1 = b"k" and field 2 = 300 are 0a 01 6b 10 ac 02. As in protobuf, a negative int64 is written as its 64-bit two's
complement, which takes ten bytes. etcd's messages have no groups (wire types 3 and 4). Like etcd's generated code, the
scanner skips any group that a client sends, and does not check the field number of its end tag.

For malformed input, the decoding functions raise only ValueError.
"""

from quorate._typing import Final

VARINT: Final = 0
FIXED64: Final = 1
BYTES: Final = 2
FIXED32: Final = 5
GROUP: Final = 3
_GROUP_END: Final = 4

MAX_DEPTH: Final = 32
"""The nesting limit for messages that are read with `FieldScanner.message`."""

_MASK64: Final = 0xFFFFFFFFFFFFFFFF

CONTINUED: Final = [bytes((bits | 0x80,)) for bits in range(0x80)]
"""The byte for each 7-bit group of a varint, with the continuation bit set."""

_SINGLE: Final = [bytes((n,)) for n in range(0x80)]
_LAST: Final = _SINGLE + [low + high for high in _SINGLE[1:0x10] for low in CONTINUED]

_HEADS: Final[dict[int, list[bytes]]] = {}
"""The tag plus each length below 0x800, by field number. This saves time, because `join` has a cost per part."""


def varint(value: int) -> bytes:
    """Return the varint of an unsigned integer below 2**64, or of a negative int64."""
    # A table is four times as fast as a loop, and a put encodes a dozen numbers.
    if value < 0x800:
        if value >= 0:
            return _LAST[value]
        value &= _MASK64
    # mypyc compiles a format of only %b to one allocation, without the list and the buffers that `join` needs.
    if value < 0x800 << 7:
        return CONTINUED[value & 0x7F] + _LAST[value >> 7]
    return b"%b%b%b" % (CONTINUED[value & 0x7F], CONTINUED[value >> 7 & 0x7F], varint(value >> 14))


def varint_size(value: int) -> int:
    """Return how many bytes the varint of an unsigned integer takes."""
    size = 1
    while value > 0x7F:
        value >>= 7
        size += 1
    return size


def varint_field(number: int, value: int) -> bytes:
    """Return a varint field, empty when the value is 0 (proto3)."""
    if value == 0:
        return b""
    return varint(number << 3) + varint(value)


def bytes_field(number: int, value: bytes) -> bytes:
    """Return a length-delimited field, empty when the value is empty (proto3)."""
    if not value:
        return b""
    return message_field(number, value)


def message_field(number: int, value: bytes) -> bytes:
    """Return a length-delimited field even when it is empty, as a present message is."""
    return b"%b%b%b" % (varint(number << 3 | BYTES), varint(len(value)), value)


def message_fields(number: int, values: list[bytes]) -> bytes:
    """Return a repeated length-delimited field."""
    tag = varint(number << 3 | BYTES)
    heads = _HEADS.get(number)
    if heads is None:
        heads = _HEADS[number] = [tag + size for size in _LAST]
    parts: list[bytes] = []
    for value in values:
        size = len(value)
        parts.append(heads[size] if size < 0x800 else tag + varint(size))
        parts.append(value)
    return b"".join(parts)


def field_length(value: bytes) -> int:
    """Return the encoded size of a length-delimited field whose field number is below 16."""
    size = len(value)
    return 1 + varint_size(size) + size


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """Return the unsigned varint at an offset, and the offset after it. As in Go, bits beyond 64 are dropped."""
    size = len(data)
    if at < size:
        byte = data[at]
        if byte < 0x80:
            return byte, at + 1
    value = 0
    shift = 0
    while at < size:
        byte = data[at]
        at += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value & _MASK64 if shift == 63 else value, at
        shift += 7
        if shift > 63:
            raise ValueError("protobuf: varint longer than ten bytes")
    raise ValueError("protobuf: message ends inside a varint")


def scan_number(data: bytes, at: int, end: int) -> tuple[int, int]:
    """Return a varint and the offset after it, or (0, 0) if it is cut off, padded, or negative as an int64."""
    value = shift = 0
    while at < end and shift < 63:
        byte = data[at]
        at += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return (value, at) if byte != 0 or shift == 0 else (0, 0)
        shift += 7
    return 0, 0


def signed(value: int) -> int:
    """Return a decoded varint as int64."""
    return value - (1 << 64) if value >> 63 else value


def text_of(data: bytes) -> str:
    """Decode a string that etcd 3.6 or earlier stored or logged. Invalid UTF-8 bytes become escapes like `\\xff`."""
    return data.decode(errors="backslashreplace")


class FieldScanner:
    """Iterates over the fields of the message in data[start:end], and copies only what the caller requests.

            fields = FieldScanner(data)
            while fields.next():
                if fields.number == 1:
                    key = fields.content()

    `start` and `end` bound the current field's value in `data`. `tag_at` is the offset of its tag, so data[tag_at:end]
    is the whole field, ready to splice. `value` is set for varints.
    """

    def __init__(self, data: bytes, start: int = 0, end: int = -1, depth: int = 0) -> None:
        self.data = data
        self.number = 0
        self.wire = 0
        self.value = 0
        self.tag_at = 0
        self.start = start
        self.end = start
        self._size = len(data) if end < 0 else end
        self._depth = depth

    def next(self) -> bool:
        """Go to the next field; False at the end of the message."""
        at = self.end
        data = self.data
        size = self._size
        if at == size:
            return False
        self.tag_at = at
        tag, at = read_varint(data, at)
        wire = tag & 7
        self.number = tag >> 3
        self.wire = wire
        if self.number == 0 or tag > 0xFFFFFFFF:
            raise ValueError("protobuf: bad field number")
        self.start = at
        if wire == VARINT:
            self.value, at = read_varint(data, at)
        elif wire == BYTES:
            length, at = read_varint(data, at)
            self.start = at
            at += length
        elif wire in (FIXED64, FIXED32):
            at += 8 if wire == FIXED64 else 4
        elif wire == GROUP:
            at = self._group_end(at)
        else:
            raise ValueError(f"protobuf: unexpected wire type {wire}")
        if at > size:
            raise ValueError("protobuf: field longer than its message")
        self.end = at
        return True

    def _group_end(self, at: int) -> int:
        """Return the end of the group whose content starts at `at`. Groups may nest to any depth."""
        open_groups = 1
        while open_groups > 0:
            if at >= self._size:
                raise ValueError("protobuf: field longer than its message")
            tag, at = read_varint(self.data, at)
            wire = tag & 7
            if wire == BYTES:
                length, at = read_varint(self.data, at)
                at += length
            elif wire == VARINT:
                _, at = read_varint(self.data, at)
            elif wire in (FIXED64, FIXED32):
                at += 8 if wire == FIXED64 else 4
            elif wire == GROUP:
                open_groups += 1
            elif wire == _GROUP_END:
                open_groups -= 1
            else:
                raise ValueError(f"protobuf: unexpected wire type {wire}")
        return at

    def unsigned(self) -> int:
        """Return the number that the field holds."""
        if self.wire != VARINT:
            raise self._wrong_type()
        return self.value

    def add_to(self, numbers: list[int]) -> None:
        """Append the value of a repeated integer field, or all its values if it is packed."""
        if self.wire != BYTES:
            numbers.append(self.unsigned())
            return
        at = self.start
        while at < self.end:
            number, at = read_varint(self.data, at)
            numbers.append(number)
        if at != self.end:
            raise ValueError("protobuf: number longer than its field")

    def content(self) -> bytes:
        """Return the bytes that the field holds."""
        if self.wire != BYTES:
            raise self._wrong_type()
        return self.data[self.start : self.end]

    def message(self) -> FieldScanner:
        """Return a scanner of the message that the field holds."""
        if self.wire != BYTES:
            raise self._wrong_type()
        if self._depth == MAX_DEPTH:
            raise ValueError("protobuf: nested too deeply")
        return FieldScanner(self.data, self.start, self.end, self._depth + 1)

    def _wrong_type(self) -> ValueError:
        return ValueError(f"protobuf: wrong wire type {self.wire} for field {self.number}")
