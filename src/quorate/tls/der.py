"""A DER reader that is as strict as Go's cryptobyte: minimal lengths and integers, but explicit defaults are allowed.

An element is: | tag, 1 byte | length: below 0x80, or 0x80 + n followed by n bytes | content |
Every function raises ValueError for malformed input.
"""

from datetime import UTC, datetime, timedelta

BOOLEAN = 0x01
INTEGER = 0x02
BIT_STRING = 0x03
OCTET_STRING = 0x04
OID = 0x06
UTC_TIME = 0x17
GENERALIZED_TIME = 0x18
SEQUENCE = 0x30
SET = 0x31
NULL_ELEMENT = b"\x05\x00"

_OID_BYTES_MAX = 128  # keeps the decoding linear; a UUID takes 20
_PRINTABLE = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789 '()+,-./:=?*&"


class Reader:
    """Reads the elements of a byte string in order. It is true while any are left."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0

    def __bool__(self) -> bool:
        return self._at < len(self._data)

    def peek(self) -> int:
        """Return the next element's tag, or -1 at the end."""
        return self._data[self._at] if self else -1

    def skip_padding(self) -> None:
        """Skip whitespace and zero bytes, which tools leave between and after the elements of a file."""
        while self and self.peek() in b"\0\t\n\r ":
            self._at += 1

    def read(self, tag: int) -> bytes:
        """Return the content of the next element, which must have this tag."""
        data, at = self._data, self._at + 2
        if at > len(data) or data[self._at] != tag or tag & 0x1F == 0x1F:
            raise ValueError("unexpected element")
        size = data[at - 1]
        if size >= 0x80:
            width = size - 0x80
            size = int.from_bytes(data[at : at + width])
            if width > 4 or size < 0x80 or data[at] == 0:
                raise ValueError("invalid length")
            at += width
        if at + size > len(data):
            raise ValueError("truncated element")
        self._at = at + size
        return data[at : at + size]

    def read_any(self) -> tuple[int, bytes]:
        """Return the tag and content of the next element."""
        tag = self.peek()
        return tag, self.read(tag)

    def element(self, tag: int = SEQUENCE) -> bytes:
        """Return the next element with its tag and length."""
        start = self._at
        self.read(tag)
        return self._data[start : self._at]

    def enter(self, tag: int = SEQUENCE) -> Reader:
        """Return a reader of the next element's content."""
        return Reader(self.read(tag))

    def optional(self, tag: int) -> Reader:
        """Return a reader of the next element's content if it has this tag, or else an empty reader."""
        return self.enter(tag) if self.peek() == tag else Reader(b"")

    def flag(self) -> bool:
        """Read a BOOLEAN whose default is false."""
        value = self.read(BOOLEAN) if self.peek() == BOOLEAN else b"\x00"
        if value not in (b"\x00", b"\xff"):
            raise ValueError("invalid boolean")
        return value == b"\xff"

    def integer(self, tag: int = INTEGER) -> int:
        """Read a signed integer."""
        value = self.read(tag)
        if not value or (len(value) > 1 and (value[0], value[1] >> 7) in ((0x00, 0), (0xFF, 1))):
            raise ValueError("invalid integer")
        return int.from_bytes(value, signed=True)

    def bits(self, unused_max: int = 0) -> bytes:
        """Read a BIT STRING, which may end with up to `unused_max` unused bits."""
        value = self.read(BIT_STRING)
        if not value or value[0] > unused_max or value[-1] & ((1 << value[0]) - 1) or (value[0] and len(value) == 1):
            raise ValueError("invalid bit string")
        return value[1:]

    def oid(self) -> str:
        """Read an object identifier, in dotted form."""
        value = self.read(OID)
        if not 0 < len(value) <= _OID_BYTES_MAX or value[-1] & 0x80:
            raise ValueError("invalid object identifier")
        arcs, arc = [], 0
        for byte in value:
            if arc == 0 and byte == 0x80:
                raise ValueError("invalid object identifier")
            arc = arc << 7 | byte & 0x7F
            if byte < 0x80:
                arcs.append(arc)
                arc = 0
        first = min(arcs[0] // 40, 2)
        return ".".join(map(str, [first, arcs[0] - 40 * first, *arcs[1:]]))

    def time(self) -> datetime:
        """Read a UTCTime or GeneralizedTime, as UTC."""
        tag, value = self.read_any()
        digits, zone = (value[:-1], b"+0000") if value.endswith(b"Z") else (value[:-5], value[-5:])
        if tag == UTC_TIME:
            digits = (b"19" if digits >= b"5" else b"20") + digits + (b"00" if len(digits) == 10 else b"")
        well_formed = len(digits) == 14 and (digits + zone[1:]).isdigit() and zone[:1] in b"+-"
        if tag not in (UTC_TIME, GENERALIZED_TIME) or not well_formed:
            raise ValueError("invalid time")
        month, day, hour, minute, second = (int(digits[at : at + 2]) for at in range(4, 14, 2))
        offset = timedelta(hours=int(zone[:3]), minutes=int(zone[:1] + zone[3:]))
        try:
            return datetime(int(digits[:4]), month, day, hour, minute, second, tzinfo=UTC) - offset
        except OverflowError:
            raise ValueError("invalid time") from None

    def text(self) -> str:
        """Read any of the string types that Go allows in a name."""
        tag, value = self.read_any()
        if tag == 0x0C:  # UTF8String
            return value.decode()
        if tag == 0x14:  # T61String
            return value.decode("latin-1")
        if tag == 0x1E:  # BMPString
            return value.decode("utf-16-be").removesuffix("\0")
        allowed = {0x12: b"0123456789 ", 0x13: _PRINTABLE, 0x16: value}.get(tag)  # Numeric, Printable, IA5
        if allowed is None or value.translate(None, allowed):
            raise ValueError("invalid string")
        return value.decode("ascii")
