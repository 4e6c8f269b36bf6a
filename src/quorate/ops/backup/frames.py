"""The content of a segment: a sequence of frames.

    | kind u8 | time i64 | revision i64 | length u32 | payload |        big-endian

A watch reports only changes of keys, so the agent learns everything else by polling. Such a frame takes effect at its
`revision`, which can be lower than that of the events before it.
"""

import struct
from collections.abc import Iterable, Iterator
from typing import IO, Final, NamedTuple

from quorate.base.protowire import FieldScanner
from quorate.mvcc.record import decode_event, record_fields
from quorate.ops.backup.times import WallUs

HEADER: Final = 1  # the first frame; JSON
EVENTS: Final = 2  # whole revisions up to `revision`, as the `events` fields of an etcdserverpb.WatchResponse
GRANTED: Final = 3  # pairs of a lease ID and its TTL in seconds
REVOKED: Final = 4  # lease IDs
LEASES: Final = 5  # lease IDs; no other lease exists
COMPACTED: Final = 6  # the compact revision
AUTH_CHANGED: Final = 7  # no payload; a snapshot follows

EVENTS_FIELD: Final = 11
_PREFIX: Final = struct.Struct(">BqqI")


class Frame(NamedTuple):
    """One record of a segment."""

    kind: int
    time_us: WallUs
    revision: int
    payload: bytes = b""

    def prefix(self) -> bytes:
        """Return the bytes that come before the payload."""
        return _PREFIX.pack(self.kind, self.time_us, self.revision, len(self.payload))

    def numbers(self) -> tuple[int, ...]:
        """Return a payload that `pack_numbers` made."""
        return struct.unpack_from(f">{len(self.payload) // 8}q", self.payload)

    def granted(self) -> dict[int, int]:
        """Return the TTL of each lease that the frame grants."""
        numbers = self.numbers() if self.kind == GRANTED else ()
        return dict(zip(numbers[::2], numbers[1::2], strict=True))


class Change(NamedTuple):
    """One event."""

    revision: int
    key: bytes
    deleted: bool
    lease: int
    record: bytes  # the encoded mvccpb.KeyValue
    offset: int  # where the event begins in the data


def pack_numbers(numbers: Iterable[int]) -> bytes:
    """Return a payload of signed 64-bit integers."""
    listed = list(numbers)
    return struct.pack(f">{len(listed)}q", *listed)


def read_frames(file: IO[bytes]) -> Iterator[Frame]:
    """Iterate over the frames of a segment. Raises ValueError if the last one is incomplete."""
    while prefix := file.read(_PREFIX.size):
        if len(prefix) < _PREFIX.size:
            raise ValueError("it ends inside a frame")
        kind, time_us, revision, length = _PREFIX.unpack(prefix)
        payload = file.read(length)
        if len(payload) < length:
            raise ValueError("it ends inside a frame")
        yield Frame(kind, time_us, revision, payload)


def changes_in(data: bytes) -> Iterator[Change]:
    """Iterate over the events of an encoded WatchResponse, one at a time, because a deletion can have millions.

    Raises ValueError.
    """
    fields = FieldScanner(data)
    while fields.next():
        if fields.number == EVENTS_FIELD:
            deleted, record, _ = decode_event(fields.content())
            key, _, revision, _, lease = record_fields(record)
            yield Change(revision, key, deleted, lease, record, fields.tag_at)
