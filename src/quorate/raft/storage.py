"""The durable part of the Raft log, in memory: a copy of the WAL's entries since the last log compaction.

    compacted ...  | offset | entries[0] entries[1] ...
                     term is   index offset+1
                     known

Entries are contiguous. Only the term of the entry at `offset` is kept, so that an append after it can be checked. The
snapshot covers the compacted entries. Its index may be anywhere in [offset, last].

After a start under a memory limit, some entries may be an `UnloadedEntry`. They never leave this module.
"""

from typing import Final

from mypy_extensions import mypyc_attr

from quorate.raft.codec import entry_size
from quorate.raft.types import NO_LIMIT, ConfState, Entry, HardState, Snapshot

TERM_COMPACTED: Final = -1
"""In place of a term: the index was compacted away."""

TERM_UNAVAILABLE: Final = -2
"""In place of a term: the index is beyond the last entry."""


class StorageError(Exception):
    """The request does not fit what is stored; the texts are etcd's."""


class CompactedError(StorageError):
    """The entries asked for are compacted away."""

    def __init__(self) -> None:
        super().__init__("requested index is unavailable due to compaction")


def limited(entries: list[Entry], start: int, stop: int, max_size: int) -> list[Entry]:
    """Return entries[start:stop], cut where their encoded sizes pass `max_size`, but at least one."""
    if max_size < NO_LIMIT:
        size = 0
        for place in range(start, stop):
            size += entry_size(entries[place])
            if size > max_size:
                return entries[start : max(place, start + 1)]
    return entries[start:stop]


class UnloadedEntry(Entry):
    """A normal entry whose data was left in the WAL."""

    def load(self) -> Entry:
        """Read the complete entry. Raises CorruptError and OSError."""
        raise NotImplementedError


@mypyc_attr(allow_interpreted_subclasses=True)
class MemoryStorage:
    """The durable log of one member. Entries must be on disk before they are reported to Raft as stored."""

    def __init__(self) -> None:
        self._hard_state = HardState()
        self._snapshot = Snapshot()
        self._offset = 0
        self._offset_term = 0
        self._entries: list[Entry] = []
        self.appended_bytes: int = 0
        """Total data size of all entries ever appended."""
        self.held_bytes: int = 0
        """Data size of the entries currently held."""
        self.unloaded_index: int = 0
        """No later entry is an `UnloadedEntry`."""

    def hard_state(self) -> HardState:
        """Return what `set_hard_state` stored last."""
        return self._hard_state

    def conf_state(self) -> ConfState:
        """Return the configuration to start from: the snapshot's."""
        return self._snapshot.conf_state

    def snapshot(self) -> Snapshot:
        """Return the newest snapshot; an empty one when there is none."""
        return self._snapshot

    def first_index(self) -> int:
        """Return the index of the first entry that is, or would be, here."""
        return self._offset + 1

    def last_index(self) -> int:
        """Return the index of the last entry, or of the one before the first when there is none."""
        return self._offset + len(self._entries)

    def term(self, index: int) -> int:
        """Return an entry's term, or TERM_COMPACTED or TERM_UNAVAILABLE."""
        place = index - self._offset
        if place > 0:
            if place > len(self._entries):
                return TERM_UNAVAILABLE
            return self._entries[place - 1].term
        return self._offset_term if place == 0 else TERM_COMPACTED

    def entries(self, low: int, high: int, max_size: int) -> list[Entry]:
        """Return entries [low, high) as far as `max_size` encoded bytes allow, at least one. Raises CompactedError."""
        if low <= self._offset:
            raise CompactedError
        assert high <= self.last_index() + 1, f"entries' hi({high}) is out of bound lastindex({self.last_index()})"
        if low <= self.unloaded_index:
            return self._load(low - self._offset - 1, high - self._offset - 1, max_size)
        return limited(self._entries, low - self._offset - 1, high - self._offset - 1, max_size)

    def _load(self, start: int, stop: int, max_size: int) -> list[Entry]:
        """Like `limited`, but read unloaded entries from the WAL. Their data is not kept."""
        entries: list[Entry] = []
        size = 0
        for place in range(start, stop):
            entry = self._entries[place]
            if isinstance(entry, UnloadedEntry):
                entry = entry.load()
            size += entry_size(entry)
            if size > max_size and entries:
                break
            entries.append(entry)
        return entries

    def last_beyond(self, index: int, size: int) -> int:
        """Return the last entry to drop so that the data of the remaining ones up to `index` fits in `size` bytes."""
        excess, dropped = self.held_bytes - size, 0
        for entry in self._entries[index - self._offset :]:
            excess -= len(entry.data or b"")
        while excess > 0:
            excess -= len(self._entries[dropped].data or b"")
            dropped += 1
        return self._offset + dropped

    def set_hard_state(self, state: HardState) -> None:
        """Store a hard state."""
        self._hard_state = state

    def append(self, entries: list[Entry]) -> None:
        """Store entries that are on disk, replacing any existing entries from their first index on."""
        if not entries:
            return
        skip = self._offset + 1 - entries[0].index
        if skip > 0:
            entries = entries[skip:]
            if not entries:
                return
        place = entries[0].index - self._offset - 1
        count = len(self._entries)
        assert place <= count, f"missing log entry [last: {self.last_index()}, append at: {entries[0].index}]"
        if place < count:
            self._drop(place, count)
        self._entries.extend(entries)
        for entry in entries:
            data = entry.data
            if data is not None:
                self.appended_bytes += len(data)
                self.held_bytes += len(data)
            elif isinstance(entry, UnloadedEntry):
                self.unloaded_index = entry.index

    def create_snapshot(self, index: int, conf_state: ConfState | None, data: bytes | None) -> Snapshot:
        """Store and return the snapshot at `index`. Without `conf_state`, the previous configuration is kept.

        The log is unchanged until `compact`. Raises StorageError unless `index` is newer than the current snapshot.
        """
        if index <= self._snapshot.index:
            raise StorageError("requested index is older than the existing snapshot")
        term = self.term(index)
        assert term >= 0, f"snapshot {index} is out of bound lastindex({self.last_index()})"
        state = self._snapshot.conf_state if conf_state is None else conf_state
        self._snapshot = Snapshot(data, index, term, state)
        return self._snapshot

    def apply_snapshot(self, snapshot: Snapshot) -> None:
        """Replace everything by a snapshot that was received. Raises StorageError when a newer one is there."""
        if snapshot.index <= self._snapshot.index:
            raise StorageError("requested index is older than the existing snapshot")
        self._snapshot = snapshot
        self._offset = snapshot.index
        self._offset_term = snapshot.term
        self._entries = []
        self.held_bytes = self.unloaded_index = 0

    def compact(self, index: int) -> None:
        """Drop the entries up to and including `index`, in time linear in the log's length. Raises CompactedError."""
        if index <= self._offset:
            raise CompactedError
        assert index <= self.last_index(), f"compact {index} is out of bound lastindex({self.last_index()})"
        self._offset_term = self.term(index)
        self._drop(0, index - self._offset)
        self._offset = index

    def _drop(self, start: int, stop: int) -> None:
        for place in range(start, stop):
            data = self._entries[place].data
            if data is not None:
                self.held_bytes -= len(data)
        del self._entries[start:stop]
