"""A watcher, the sink that it delivers to, and the encoding of its events."""

from collections.abc import Sequence
from typing import Final

from mypy_extensions import mypyc_attr

from quorate.base.protowire import varint
from quorate.mvcc.record import encode_delete_event, encode_deleted
from quorate.sched.budget import Allocation
from quorate.wire.pieces import Piece

ONE_KEY: Final = b""
FROM_KEY: Final = b"\x00"

FILTER_NO_PUT: Final = 0
FILTER_NO_DELETE: Final = 1

# A watcher's states; `hub` has the transitions.
SYNCED: Final = 0
UNSYNCED: Final = 1
ENDED: Final = 2

# Protobuf tags
_EVENTS: Final = b"\x5a"  # WatchResponse.events
_KV: Final = b"\x12"  # Event.kv
_PREV_KV: Final = b"\x1a"  # Event.prev_kv


@mypyc_attr(allow_interpreted_subclasses=True)
class WatchSink:
    """Receives the events of a stream's watchers. A method may close its own stream, but not otherwise call the hub."""

    def ready(self) -> bool:
        """Return whether the client can take another response."""
        return False

    def reserve(self, size: int) -> bool:  # noqa: ARG002
        """Return whether a synced watcher's response of `size` bytes may be queued although the sink is not ready."""
        return False

    def permits(self, watcher: Watcher) -> bool:  # noqa: ARG002
        """Return whether a watcher may get events. The answer is valid until `WatchHub.permissions_changed`."""
        return True

    def waiting_bytes(self) -> int:
        """Return the bytes that the client has not read. If there are any, call `WatchStream.wake` when it has."""
        return 0

    def events(self, watch_id: int, rev: int, parts: list[Piece]) -> None:
        """Take all remaining events up to `rev`, as fields of a WatchResponse. Each part fits into one fragment."""
        raise NotImplementedError

    def compacted(self, watch_id: int, compact_rev: int) -> None:
        """The watcher has ended, because its next revision is compacted."""
        raise NotImplementedError


class Watcher:
    """One watch of a stream."""

    def __init__(
        self,
        serial: int,
        stream: int,
        watch_id: int,
        key: bytes,
        end: bytes,
        start_rev: int,
        filters: Sequence[int],
        prev_kv: bool,
    ) -> None:
        self.serial = serial  # distinct over all streams
        self.stream = stream  # the serial of its stream
        self.watch_id = watch_id
        self.key = key
        self.end = end  # ONE_KEY, FROM_KEY, or the exclusive upper bound
        self.start_rev = start_rev
        self.min_rev = start_rev  # it needs no event before this revision
        self.no_put = FILTER_NO_PUT in filters
        self.no_delete = FILTER_NO_DELETE in filters
        self.prev_kv = prev_kv
        self.state = UNSYNCED
        self.permitted_epoch = -1  # the hub's `epoch` when the sink last permitted it
        self.skipped = 0  # records of other keys that its catch-up has scanned; see `catch_up`
        self.waiting_ns = 0  # since when it waits for the budget `watch_revisions`; see `WatchStream._waits_for`
        self.pending: list[bytes] = []  # its events that the hub has yet to send,
        self.first_rev = 0  # and the revisions of the first
        self.last_rev = 0  # and the last of them


def encode_event(key: bytes, record: bytes | None, main: int, prev: bytes | None) -> bytes:
    """Return the Event of a put, or of a deletion if there is no `record`, as a field of a WatchResponse."""
    if record is None:
        event = encode_delete_event(encode_deleted(key, main), prev)
        return b"".join([_EVENTS, varint(len(event)), event])
    # One join copies each value once. Nested `message_field` calls would copy it three times.
    length = varint(len(record))
    size = 1 + len(length) + len(record)
    if prev is None:
        return b"".join([_EVENTS, varint(size), _KV, length, record])
    prev_length = varint(len(prev))
    size += 1 + len(prev_length) + len(prev)
    return b"".join([_EVENTS, varint(size), _KV, length, record, _PREV_KV, prev_length, prev])


class EventJoiner:
    """Joins events into parts below `part_bytes`, where etcd cuts fragments. A larger event gets its own part."""

    def __init__(self, part_bytes: int, allocation: Allocation) -> None:
        self.size = 0
        self.events: list[bytes] = []  # those that are not in a part yet
        self._parts: list[Piece] = []
        self._part_bytes = part_bytes
        self._joined = 0  # bytes
        self._allocation = allocation

    def add(self, event: bytes) -> None:
        """Add a result of `encode_event`."""
        length = len(event)
        if self.size - self._joined + length >= self._part_bytes:
            self.join()
        self.events.append(event)
        self.size += length

    def join(self) -> list[Piece]:
        """End the current part and return all parts."""
        if self.events:
            self._parts.append(Piece(b"".join(self.events), self._allocation))
            self.events = []
            self._joined = self.size
        return self._parts
