"""The Raft log: the durable storage, followed by an unstable tail.

            storage                     unstable
    | first ... offset-1 | offset ... in_progress-1 | in_progress ... last |
                           handed out to be written   not handed out yet

    applied <= applying <= committed <= last

Entries in [applied+1, applying] were handed out to be applied. If the tail overlaps the end of the storage, the tail
takes precedence and later overwrites those entries. A received snapshot that is not durable yet precedes the tail, and
the storage is not read until the snapshot is durable.
"""

from quorate.errors import CorruptError, LostEntriesError
from quorate.raft.codec import entry_size
from quorate.raft.logger import INFO, Logger
from quorate.raft.storage import TERM_COMPACTED, TERM_UNAVAILABLE, CompactedError, MemoryStorage, limited
from quorate.raft.types import NO_LIMIT, Entry, Snapshot


def entries_size(entries: list[Entry]) -> int:
    """Return the sum of the entries' encoded sizes."""
    size = 0
    for entry in entries:
        size += entry_size(entry)
    return size


def payload_size(entries: list[Entry]) -> int:
    """Return the sum of the entries' data sizes."""
    size = 0
    for entry in entries:
        data = entry.data
        if data is not None:
            size += len(data)
    return size


def log_corrupt(text: str) -> CorruptError:
    """Return the fatal error for a log that contradicts what this member has acknowledged."""
    return CorruptError("raft log", -1, text)


class Log:
    """The log of one member. See the module for the order of its indexes."""

    def __init__(self, storage: MemoryStorage, max_applying_size: int, logger: Logger) -> None:
        self.storage: MemoryStorage = storage
        self.logger: Logger = logger
        last = storage.last_index()
        self.unstable: list[Entry] = []
        self.offset: int = last + 1
        """The index of unstable[0], or of the next entry."""
        self.in_progress: int = last + 1
        self.snapshot: Snapshot | None = None
        self.snapshot_in_progress: bool = False
        self.committed: int = storage.first_index() - 1
        self.applying: int = self.committed
        self.applied: int = self.committed
        self.max_applying_size: int = max_applying_size
        self.applying_size: int = 0
        """The encoded size of the entries that were handed out and not yet reported as applied."""
        self.applying_paused: bool = False
        self.restoring: bool = False
        """The snapshot is durable but is still being restored. Meanwhile no entries are handed out to be applied."""

    # -- reading

    def first_index(self) -> int:
        """Return the index of the first entry that is, or would be, in the log."""
        if self.snapshot is not None:
            return self.snapshot.index + 1
        return self.storage.first_index()

    def last_index(self) -> int:
        """Return the index of the last entry."""
        return self.offset + len(self.unstable) - 1

    def last_term(self) -> int:
        """Return the term of the last entry."""
        return self.term(self.last_index())

    def term(self, index: int) -> int:
        """Return an entry's term, or TERM_COMPACTED or TERM_UNAVAILABLE (both negative)."""
        place = index - self.offset
        if place >= 0:
            return self.unstable[place].term if place < len(self.unstable) else TERM_UNAVAILABLE
        if self.snapshot is not None:
            return self.snapshot.term if index == self.snapshot.index else TERM_COMPACTED
        return self.storage.term(index)

    def match(self, index: int, term: int) -> bool:
        """Return whether the log holds this entry."""
        return self.term(index) == term

    def slice(self, low: int, high: int, max_size: int) -> list[Entry]:
        """Return entries [low, high) as far as `max_size` encoded bytes allow, at least one. Raises CompactedError."""
        assert low <= high <= self.last_index() + 1, (low, high, self.last_index())
        if low == high:
            return []
        if low < self.first_index():
            raise CompactedError
        offset = self.offset
        if low >= offset:
            return limited(self.unstable, low - offset, high - offset, max_size)
        cut = min(high, offset)
        entries = self.storage.entries(low, cut, max_size)
        if high <= offset or len(entries) < cut - low:
            return entries
        if max_size < NO_LIMIT:
            max_size -= entries_size(entries)
            if max_size <= 0 or entry_size(self.unstable[0]) > max_size:
                return entries
        entries.extend(limited(self.unstable, 0, high - offset, max_size))
        return entries

    def is_up_to_date(self, index: int, term: int) -> bool:
        """Return whether a log that ends with this entry is at least as up to date as this log (paper 5.4.1)."""
        own_term = self.last_term()
        return term > own_term or (term == own_term and index >= self.last_index())

    def find_conflict_by_term(self, index: int, term: int) -> tuple[int, int]:
        """Return the last (index, term) at or below `index` whose term does not exceed `term`.

        The entries after it have later terms, so they cannot match a log whose entry at `index` has `term`. The
        returned term is 0 if it is unknown because the index is outside the log.
        """
        while index > 0:
            own = self.term(index)
            if own < 0:
                return index, 0
            if own <= term:
                return index, own
            index -= 1
        return 0, 0

    def has_conf_change(self, low: int, high: int) -> bool:
        """Return whether [low, high) contains a configuration change."""
        while low < high:
            entries = self.slice(low, high, self.max_applying_size)
            for entry in entries:
                if entry.type != 0:
                    return True
            low += len(entries)
        return False

    # -- appending

    def append(self, entries: list[Entry]) -> None:
        """Append entries, replacing any uncommitted entries from their first index on."""
        first = entries[0].index
        assert first > self.committed, f"after({first - 1}) is out of range [committed({self.committed})]"
        offset = self.offset
        if first == offset + len(self.unstable):
            self.unstable.extend(entries)
        elif first <= offset:
            if self.logger.level <= INFO:
                self.logger.info(f"replace the unstable entries from index {first}")
            self.unstable = list(entries)
            self.offset = first
            self.in_progress = first
        else:
            assert first < offset + len(self.unstable), (first, offset, len(self.unstable))
            if self.logger.level <= INFO:
                self.logger.info(f"truncate the unstable entries before index {first}")
            del self.unstable[first - offset :]
            self.unstable.extend(entries)
            self.in_progress = min(self.in_progress, first)

    def maybe_append(self, index: int, term: int, entries: list[Entry], commit: int) -> int:
        """Append a leader's entries after (index, term), advance the commit index, and return the last matching index.

        Returns -1 and changes nothing if the log does not contain (index, term). Entries that are already present are
        kept, and so are their successors, because the message may be stale.
        """
        if not self.match(index, term):
            return -1
        last_new = index + len(entries)
        if index == self.last_index():
            conflict = 0
        else:
            conflict = self._count_matching(entries)
        if conflict < len(entries):
            first = index + 1 + conflict
            if first <= self.committed:
                raise log_corrupt(f"entry {first} conflict with committed entry [committed({self.committed})]")
            self.append(entries if conflict == 0 else entries[conflict:])
        self.commit_to(min(commit, last_new))
        return last_new

    def _count_matching(self, entries: list[Entry]) -> int:
        count = 0
        for entry in entries:
            own = self.term(entry.index)
            if own != entry.term:
                if entry.index <= self.last_index() and self.logger.level <= INFO:
                    self.logger.info(
                        f"found conflict at index {entry.index} "
                        f"[existing term: {max(own, 0)}, conflicting term: {entry.term}]"
                    )
                break
            count += 1
        return count

    def restore(self, snapshot: Snapshot) -> None:
        """Replace the whole log by a snapshot."""
        if self.logger.level <= INFO:
            self.logger.info(
                f"log [{self.describe()}] starts to restore snapshot [index: {snapshot.index}, term: {snapshot.term}]"
            )
        self.committed = snapshot.index
        self.offset = snapshot.index + 1
        self.in_progress = self.offset
        self.unstable = []
        self.snapshot = snapshot
        self.snapshot_in_progress = False

    # -- becoming durable

    def next_unstable(self) -> list[Entry]:
        """Return the entries that were not handed out to be written yet."""
        return self.unstable[self.in_progress - self.offset :]

    def has_next_unstable(self) -> bool:
        """Return whether `next_unstable` has any."""
        return self.in_progress - self.offset < len(self.unstable)

    def next_snapshot(self) -> Snapshot | None:
        """Return the snapshot that was not handed out to be written yet."""
        return None if self.snapshot_in_progress else self.snapshot

    def accept_unstable(self) -> None:
        """Record that all unstable state has been handed out to be written."""
        self.in_progress = self.offset + len(self.unstable)
        if self.snapshot is not None:
            self.snapshot_in_progress = True

    def stable_to(self, index: int, term: int) -> None:
        """Record that the storage holds the log up to this entry.

        The report is ignored if the entry has been replaced since it was handed out. The term shows this, because two
        entries with the same index and term belong to the same log.
        """
        if index < self.offset or index > self.last_index():
            if self.snapshot is not None and index == self.snapshot.index:
                self._ignored(f"entry at index {index} matched unstable snapshot; ignoring")
            else:
                self._ignored(f"entry at index {index} missing from unstable log; ignoring")
            return
        own = self.unstable[index - self.offset].term
        if own != term:
            self._ignored(
                f"entry at (index,term)=({index},{term}) mismatched with entry at ({index},{own}) "
                "in unstable log; ignoring"
            )
            return
        count = index + 1 - self.offset
        if count == len(self.unstable):
            self.unstable = []
        else:
            del self.unstable[:count]
        self.offset = index + 1
        self.in_progress = max(self.in_progress, self.offset)

    def _ignored(self, text: str) -> None:
        if self.logger.level <= INFO:
            self.logger.info(text)

    def stable_snapshot_to(self, index: int) -> None:
        """Record that the storage holds the snapshot at `index`."""
        if self.snapshot is not None and self.snapshot.index == index:
            self.snapshot = None
            self.snapshot_in_progress = False

    # -- committing and applying

    def commit_to(self, index: int) -> None:
        """Commit up to `index`; the commit index never goes back."""
        if index <= self.committed:
            return
        if index > self.last_index():
            text = f"tocommit({index}) is out of range [lastIndex({self.last_index()})]. "
            raise LostEntriesError("raft log", -1, text + "Was the raft log corrupted, truncated, or lost?")
        self.committed = index

    def maybe_commit(self, index: int, term: int) -> bool:
        """Commit up to `index` if its entry is of `term`; False when that changes nothing."""
        if index <= self.committed or term == 0 or self.term(index) != term:
            return False
        self.commit_to(index)
        return True

    def _max_appliable(self, allow_unstable: bool) -> int:
        return self.committed if allow_unstable else min(self.committed, self.offset - 1)

    def has_next_committed(self, allow_unstable: bool) -> bool:
        """Return whether `next_committed` has any."""
        if self.applying_paused or self.restoring or self.snapshot is not None:
            return False
        return self.applying < self._max_appliable(allow_unstable)

    def next_committed(self, allow_unstable: bool) -> list[Entry]:
        """Return committed entries to apply, as far as the size limit allows; none while a snapshot is pending."""
        if not self.has_next_committed(allow_unstable):
            return []
        budget = NO_LIMIT
        if self.max_applying_size < NO_LIMIT:
            budget = self.max_applying_size - self.applying_size
            assert budget > 0, (self.max_applying_size, self.applying_size)
        return self.slice(self.applying + 1, self._max_appliable(allow_unstable) + 1, budget)

    def accept_applying(self, index: int, size: int, allow_unstable: bool) -> None:
        """Record that entries up to `index`, of `size` encoded bytes, were handed out to be applied."""
        assert self.applying <= index <= self.committed, (self.applying, index, self.committed)
        self.applying = index
        self.applying_size += size
        # If the size limit cut this batch short, pause until some entries are applied.
        self.applying_paused = self.applying_size >= self.max_applying_size or index < self._max_appliable(
            allow_unstable
        )

    def applied_to(self, index: int, size: int) -> None:
        """Record that entries up to `index`, of `size` encoded bytes, are applied."""
        assert self.applied <= index <= self.committed, (
            f"applied({index}) is out of range [prevApplied({self.applied}), committed({self.committed})]"
        )
        self.applied = index
        self.applying = max(self.applying, index)
        self.applying_size = max(self.applying_size - size, 0)
        self.applying_paused = self.applying_size >= self.max_applying_size

    def describe(self) -> str:
        """Return etcd's text of the indexes."""
        return (
            f"committed={self.committed}, applied={self.applied}, applying={self.applying}, "
            f"unstable.offset={self.offset}, unstable.offsetInProgress={self.in_progress}, "
            f"len(unstable.Entries)={len(self.unstable)}"
        )
