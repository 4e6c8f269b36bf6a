"""HPACK (RFC 7541): a fast decoder, and an encoder whose blocks can be cached and reused.

    | 1 index u7+                      |  indexed field
    | 01 name index u6+ | [name] value |  literal, added to the dynamic table
    | 0000 or 0001 name index u4+ | [name] value |  literal, table untouched
    | 001 size u5+                     |  dynamic table size update, only before the first field
    a string is | H | length u7+ | bytes, Huffman-coded when H |

Example: 83 86 44 02 2f 61 is `:method: POST`, `:scheme: http`, `:path: /a` (added to the table).

Why not `hpack.Decoder`: a Go client with deadlines adds a new `grpc-timeout` to the table with every request, so its
blocks never repeat and each must be decoded in full. That takes 12 microseconds in `hpack`, as much as all the rest of
a put, and 2 here when compiled (5 when not). A differential test compares the two decoders.

The encoder uses only static indexes and literals without indexing. A block therefore depends only on its fields, and
constant blocks are built once. Strings are not Huffman-coded: they are short, so it would cost more than it saves.
"""

from quorate._typing import Any, Final
from quorate.base.protowire import varint
from quorate.sched.limit_table import HEADER_BLOCK
from quorate.wire.frames import COMPRESSION_ERROR, ENHANCE_YOUR_CALM, Http2Error
from quorate.wire.hpack_tables import STATIC_TABLE, huffman_states

Field = tuple[bytes, bytes]

TABLE_SIZE: Final = 4096
EMPTY_TABLE: Final = b"\x20"  # a size update to 0, at the start of a block
STATIC: Final[list[Field]] = [(b"", b""), *STATIC_TABLE]
STATIC_COUNT: Final = 61
ENTRY_OVERHEAD: Final = 32
TIMEOUT: Final = b"grpc-timeout"

MAX_RESIZES: Final = 8  # table size updates per block; a legitimate peer needs at most two (RFC 7541, 4.2)
HEADS_KEPT: Final = 256
HEAD_BLOCK_BYTES: Final = 1024
HUFFMAN_MEMO_COUNT: Final = 512
HUFFMAN_MEMO_BYTES: Final = 64

PUBLIC_FIELDS: Final = frozenset((
    b":authority", b":method", b":path", b":scheme", b"accept", b"accept-encoding", b"content-type",
    b"grpc-accept-encoding", b"grpc-encoding", b"te", b"user-agent",
))  # fmt: skip
"""Fields whose values are never secret, so that their Huffman decodings can be cached across connections."""

_shared: Final[dict[bytes, bytes]] = {}

_huffman: Final[list[bytes]] = []  # the result of huffman_states, built on first use


def decode_huffman(raw: bytes) -> bytes:
    """Decode a Huffman-coded string. Raises Http2Error."""
    if not _huffman:
        _huffman.extend(huffman_states())
    states, flags, outputs = _huffman[0], _huffman[1], _huffman[2]
    out: list[int] = []
    state = 0
    flag = 1
    for byte in raw:
        place = state << 4 | byte >> 4
        flag = flags[place]
        if flag & 2:
            out.append(outputs[place])
        elif flag & 4:
            break
        place = states[place] << 4 | byte & 15
        flag = flags[place]
        if flag & 2:
            out.append(outputs[place])
        elif flag & 4:
            break
        state = states[place]
    if flag & 1 == 0 or flag & 4:
        raise Http2Error(COMPRESSION_ERROR, "bad Huffman string")
    return bytes(out)


class HeaderBlock:
    """A header block that spans several frames: HEADERS, then CONTINUATION."""

    def __init__(self, stream_id: int, ended: bool, first: bytes) -> None:
        self.stream_id = stream_id
        self.ended = ended  # the END_STREAM flag
        self.parts = [first]
        self.size = len(first)


class _Entry:
    """A field of the static or dynamic table, or a literal."""

    def __init__(self, name: bytes, value: bytes) -> None:
        self.name = name
        self.field: object = (name, value)  # as a `Field`, compiled code would allocate a new tuple for each use
        self.size = len(name) + len(value) + ENTRY_OVERHEAD


_STATIC_ENTRIES: Final = [_Entry(name, value) for name, value in STATIC]


class HeaderDecoder:
    """Decodes the header blocks of one connection, in order.

    `generation` increases whenever a block adds to or resizes the dynamic table. While it is unchanged, equal blocks
    decode to equal fields, so a caller can cache decoded blocks by their bytes.

    If a header list exceeds `max_list_bytes`, its fields are dropped and `too_large` is set. The table is still
    updated, so the connection remains usable. A list that also exceeds `max_bytes` is a connection error.
    """

    def __init__(self, max_list_bytes: int, max_bytes: int = 0) -> None:
        self.generation = 0
        self.too_large = False  # whether the last header list was too large
        self._max_list_bytes = max_list_bytes
        self._max_bytes = max_bytes
        self._entries: list[_Entry] = []  # oldest first; those before _first have been evicted
        self._first = 0
        self._bytes = 0
        self._capacity = TABLE_SIZE
        self._block = b""
        self._at = 0
        self._memo: dict[bytes, bytes] = {}

    def decode(self, block: bytes) -> list[Field]:
        """Return the fields of a block, or none if they are too large.

        Raises Http2Error. The connection must then close, because the dynamic table is out of sync.
        """
        self._block = block
        self.too_large = False
        self._at = 0
        size = len(block)
        fields: list[Any] = []
        list_bytes = 0
        resizes = 0
        while self._at < size:
            first = block[self._at]
            if first & 0x80:
                entry = self._entry(self._integer(0x7F))
            elif first & 0x40:
                entry = self._literal(0x3F)
                self._add(entry)
            elif first & 0x20:
                resizes += 1
                if list_bytes or resizes > MAX_RESIZES:
                    raise Http2Error(COMPRESSION_ERROR, "table size update out of place")
                self._resize(self._integer(0x1F))
                continue
            else:
                entry = self._literal(0x0F)
            list_bytes += entry.size
            if list_bytes <= self._max_list_bytes:
                fields.append(entry.field)
            elif list_bytes > self._max_bytes:
                raise Http2Error(ENHANCE_YOUR_CALM, "header list too large", HEADER_BLOCK)
            else:
                self.too_large = True
        return [] if self.too_large else fields

    def keep[Head](self, heads: dict[bytes, Head], block: bytes, head: Head, generation: int) -> None:
        """Cache `head` as the meaning of `block`. `generation` is the value from before the block was decoded."""
        if generation != self.generation:
            heads.clear()  # the indexes in cached blocks may now refer to other entries
        elif len(block) <= HEAD_BLOCK_BYTES:
            if len(heads) >= HEADS_KEPT:
                heads.clear()
            heads[block] = head

    def _integer(self, mask: int) -> int:
        block = self._block
        at = self._at
        value = block[at] & mask
        at += 1
        if value == mask:
            shift = 0
            while True:
                if at >= len(block) or shift > 21:
                    raise Http2Error(COMPRESSION_ERROR, "bad integer in a header block")
                byte = block[at]
                at += 1
                value += (byte & 0x7F) << shift
                shift += 7
                if byte < 0x80:
                    break
        self._at = at
        return value

    def _string(self, memo: dict[bytes, bytes] | None) -> bytes:
        block = self._block
        if self._at >= len(block):
            raise Http2Error(COMPRESSION_ERROR, "header block ends early")
        coded = block[self._at] & 0x80
        length = self._integer(0x7F)
        start = self._at
        end = start + length
        if end > len(block):
            raise Http2Error(COMPRESSION_ERROR, "header block ends early")
        self._at = end
        raw = block[start:end]
        if not coded:
            return raw
        return decode_huffman(raw) if memo is None else self._decode_huffman(raw, memo)

    def _decode_huffman(self, raw: bytes, memo: dict[bytes, bytes]) -> bytes:
        known = memo.get(raw)
        if known is not None:
            return known
        value = decode_huffman(raw)
        if len(raw) <= HUFFMAN_MEMO_BYTES:
            if len(memo) >= HUFFMAN_MEMO_COUNT:
                memo.clear()
            memo[raw] = value
        return value

    def _literal(self, mask: int) -> _Entry:
        index = self._integer(mask)
        name = self._entry(index).name if index else self._string(_shared)
        if name == TIMEOUT:  # its values rarely repeat
            return _Entry(name, self._string(None))
        return _Entry(name, self._string(_shared if name in PUBLIC_FIELDS else self._memo))

    def _entry(self, index: int) -> _Entry:
        if 0 < index <= STATIC_COUNT:
            return _STATIC_ENTRIES[index]
        place = len(self._entries) - (index - STATIC_COUNT)
        if index == 0 or place < self._first:
            raise Http2Error(COMPRESSION_ERROR, "bad index in a header block")
        return self._entries[place]

    def _add(self, entry: _Entry) -> None:
        self.generation += 1
        size = entry.size
        self._evict(self._capacity - size)
        if size <= self._capacity:
            self._entries.append(entry)
            self._bytes += size

    def _resize(self, capacity: int) -> None:
        if capacity > TABLE_SIZE:
            raise Http2Error(COMPRESSION_ERROR, "header table larger than allowed")
        self.generation += 1
        self._capacity = capacity
        self._evict(capacity)

    def _evict(self, max_bytes: int) -> None:
        """Drop the oldest entries until at most `max_bytes` are left. A negative value empties the table."""
        while self._bytes > max_bytes and self._first < len(self._entries):
            self._bytes -= self._entries[self._first].size
            self._first += 1
        if self._first >= 128:
            del self._entries[: self._first]
            self._first = 0


def _static_fields() -> dict[Field, int]:
    return {field: index for index, field in reversed(list(enumerate(STATIC))) if index}


def _static_names() -> dict[bytes, int]:
    return {field[0]: index for index, field in reversed(list(enumerate(STATIC))) if index}


_FIELD_INDEX: Final = _static_fields()
_NAME_INDEX: Final = _static_names()


def encode_integer(value: int, mask: int, pattern: int) -> bytes:
    """Return an HPACK integer in a prefix of `mask` bits, the other bits of the first byte set from `pattern`."""
    if value < mask:
        return bytes([pattern | value])
    return bytes([pattern | mask]) + varint(value - mask)


def encode_field(name: bytes, value: bytes) -> bytes:
    """Return one field: a static index, or a literal without indexing. The name must be lower case."""
    index = _FIELD_INDEX.get((name, value), 0)
    if index:
        return encode_integer(index, 0x7F, 0x80)
    index = _NAME_INDEX.get(name, 0)
    head = encode_integer(index, 0x0F, 0x00)
    if not index:
        head += encode_integer(len(name), 0x7F, 0x00) + name
    return head + encode_integer(len(value), 0x7F, 0x00) + value


def encode_fields(fields: list[Field]) -> bytes:
    """Return a header block that leaves the peer's dynamic table as it was."""
    return b"".join([encode_field(name, value) for name, value in fields])


_TOKEN: Final = frozenset(b"!#$%&'*+-.^_`|~0123456789abcdefghijklmnopqrstuvwxyz")


def valid_name(name: bytes) -> bool:
    """Return whether a field name is a lower-case token (RFC 9113, 8.2.1). Pseudo-headers are checked elsewhere."""
    return bool(name) and _TOKEN.issuperset(name)


def valid_value(value: bytes) -> bool:
    """Return whether a field value is free of NUL, CR and LF (RFC 9113, 8.2.1).

    As in Go, leading and trailing white space is accepted, because gRPC clients send metadata unchanged.
    """
    return b"\0" not in value and b"\r" not in value and b"\n" not in value
