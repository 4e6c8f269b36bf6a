"""The WAL's record format: framing, checksums and file names (etcd: server/storage/wal/{encoder,decoder,util}.go).

    | u64 LE: pad flag, 56-bit length | Record: 08 type 10 crc 1a len data | zeros to a multiple of 8 |

The length counts only the Record. If padding follows, the top byte of the length word is 0x80 plus its size (1 to 7). A
zero word is unwritten, preallocated space, and marks the end of a segment. `crc` is the CRC-32C of the data of this
record and all earlier ones, across segments. Every segment starts with a CRC record, which has the running value and no
data. Only `data` is covered by the checksum, so readers must check that the other fields are plausible.

Example, the head of a log (its metadata is node 97e6743b0e6fffb3, cluster 858f3e332583e1fd):

    0400000000000084 08041000 00000000                  CRC, running value 0
    2000000000000000 0801109fabd48206 1a16 08b3ffbf...  METADATA, crc 6055159f, 22 bytes

A segment is preallocated to SEGMENT_BYTES and starts with CRC, METADATA and STATE records. The first segment has
SNAPSHOT{0, 0} instead of STATE. A segment is named `%016x-%016x.wal`, after its sequence number and the index of the
first entry that it may hold.
"""

from typing import Final

import google_crc32c
from librt.strings import BytesWriter, write_u32_le

from quorate.base.protowire import FieldScanner, message_field, varint, varint_size
from quorate.base.varint_writer import write_varint_field
from quorate.raft.codec import decode_conf_state, encode_conf_state, encode_hard_state, entry_head
from quorate.raft.types import ConfState, Entry, HardState

METADATA: Final = 1
ENTRY: Final = 2
STATE: Final = 3
CRC: Final = 4
SNAPSHOT: Final = 5

SEGMENT_BYTES: Final = 64_000_000
SECTOR_BYTES: Final = 512
FRAME_BYTES: Final = 8

_extend: Final = google_crc32c.extend
_PAD: Final = [bytes(pad) for pad in range(8)]


class WalSnapshot:
    """A snapshot record in the WAL. `conf_state` is None at index 0 and in records written before etcd 3.5."""

    def __init__(self, index: int = 0, term: int = 0, conf_state: ConfState | None = None) -> None:
        self.index: int = index
        self.term: int = term
        self.conf_state: ConfState | None = conf_state

    def __repr__(self) -> str:
        return f"WalSnapshot({self.index}, {self.term}, {self.conf_state!r})"


def encode_wal_snapshot(snapshot: WalSnapshot) -> bytes:
    """Return walpb.Snapshot. Raises ValueError when a snapshot past index 0 lacks its ConfState."""
    head = b"\x08" + varint(snapshot.index) + b"\x10" + varint(snapshot.term)
    if snapshot.conf_state is None:
        if snapshot.index > 0:
            raise ValueError(f"walpb: missing ConfState for a snapshot at index {snapshot.index}")
        return head
    return head + message_field(3, encode_conf_state(snapshot.conf_state))


def decode_wal_snapshot(data: bytes) -> WalSnapshot:
    """Return the snapshot in `data`. Raises ValueError."""
    fields = FieldScanner(data)
    snapshot = WalSnapshot()
    while fields.next():
        if fields.number == 1:
            snapshot.index = fields.unsigned()
        elif fields.number == 2:
            snapshot.term = fields.unsigned()
        elif fields.number == 3:
            snapshot.conf_state = decode_conf_state(fields.content())
    return snapshot


class Framer:
    """Turns entries, states and other records into framed bytes, and carries the running checksum.

    `parts` holds what was framed since `take`, `size` its length in bytes.
    """

    def __init__(self, crc: int) -> None:
        self.crc: int = crc
        self.parts: list[bytes | memoryview] = []
        self.size: int = 0

    def take(self) -> bytes:
        """Return and forget what was framed."""
        return b"".join(self.take_parts())

    def take_parts(self) -> list[bytes | memoryview]:
        """Like `take`, without copying the data."""
        framed = self.parts
        self.parts = []
        self.size = 0
        return framed

    def add_entries(self, entries: list[Entry]) -> None:
        """Frame a batch of entries."""
        for entry in entries:
            head, data = entry_head(entry), entry.data or b""
            self.crc = _extend(_extend(self.crc, head), data)
            self._add(ENTRY, head, data)

    def add_state(self, state: HardState) -> None:
        """Frame a hard state."""
        self.add(STATE, encode_hard_state(state))

    def add(self, kind: int, data: bytes) -> None:
        """Frame a record with data."""
        self.crc = _extend(self.crc, data)
        self._add(kind, b"", data)

    def add_crc(self) -> None:
        """Frame a record that holds the running checksum."""
        self._add(CRC, b"", b"")

    def _add(self, kind: int, head: bytes, rest: bytes) -> None:
        """Frame the record whose data consists of these two parts. `rest` is not copied."""
        size = len(head) + len(rest)
        length = 3 + varint_size(self.crc) + (0 if kind == CRC else 1 + varint_size(size) + size)
        pad = -length & 7
        out = BytesWriter()
        write_u32_le(out, length)
        write_u32_le(out, (0x80 | pad) << 24 if pad else 0)
        write_varint_field(out, 0x08, kind)
        write_varint_field(out, 0x10, self.crc)
        if kind != CRC:
            write_varint_field(out, 0x1A, size)
        out.write(head)
        parts = self.parts
        parts.append(out.getvalue())
        parts.append(rest)
        parts.append(_PAD[pad])
        self.size += FRAME_BYTES + length + pad


def wal_name(number: int, index: int) -> str:
    """Return a segment's name."""
    return f"{number:016x}-{index:016x}.wal"


def parse_wal_name(name: str) -> tuple[int, int] | None:
    """Return a segment's number and index, or None for any other name."""
    if len(name) != 37 or name[16] != "-" or not name.endswith(".wal"):
        return None
    digits = name[:16] + name[17:33]
    if not all(digit in "0123456789abcdef" for digit in digits):
        return None
    return int(name[:16], 16), int(name[17:33], 16)
