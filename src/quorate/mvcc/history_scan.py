"""Two scans of the history for autopilot: how far to compact to free some bytes, and which prefix is written most.

Both work in steps and pin nothing, so they never delay a compaction.
"""

from collections.abc import Callable
from typing import Final

from quorate.mvcc.record import key_of
from quorate.mvcc.revision import is_tombstone, main_of, revision_key, sub_of
from quorate.mvcc.store import Store
from quorate.sched.thresholds import thresholds
from quorate.storage.read_ahead import ReadAhead
from quorate.storage.schema import KEY

STEP: Final = 200  # records
RECENT_REVISIONS: Final = 10_000
SAMPLES: Final = 200
SAMPLE_RECORDS: Final = 16  # of one revision
NAME_MAX: Final = 200


class Reclaimable:
    """Sums, oldest revision first, the bytes that a compaction would delete: replaced records and tombstones."""

    def __init__(self, store: Store) -> None:
        self.revision = 0  # a compaction at this revision deletes at least `size` bytes
        self.size = 0
        self._store = store
        self._index = store.index
        self._base = store.compact_rev
        self._next = revision_key(max(0, store.compact_rev) + 1, 0)
        self._ahead = ReadAhead(store.loop)

    def ready(self, then: Callable[[], None]) -> bool:
        """Return whether the pages of the next step are cached: see `ReadAhead.ready`."""
        return self._ahead.ready(self._store.backend.tx, self._next, then)

    def stale(self) -> bool:
        """Return whether a compaction or a received snapshot has invalidated the sum."""
        return self._store.compact_rev != self._base or self._store.index is not self._index

    def done(self, wanted: int, last_rev: int) -> bool:
        """Return whether `wanted` bytes have been found, or all revisions up to `last_rev` have been read."""
        return self.size >= wanted or main_of(self._next) > last_rev

    def step(self, wanted: int, last_rev: int) -> None:
        """Read some more revisions. The scan must be neither stale nor done."""
        store = self._store
        end = revision_key(last_rev + 1, 0)
        rows, rest = store.backend.part(KEY, self._next, end, STEP)
        stop = min(wanted, self.size + 2 * thresholds().db_part_bytes)
        for revision, record in rows:
            if self.size >= stop:
                rest = revision
                break
            main, sub = self._index.before(key_of(record), main_of(revision), sub_of(revision))
            if main:
                self.size += len(store.stored(main, sub)) + (len(record) if is_tombstone(revision) else 0)
                self.revision = main_of(revision)
        self._next = rest or end


class RecentWrites:
    """Samples the latest revisions and sums their bytes by prefix."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._rev = store.current_rev
        self._first = max(1, self._rev - RECENT_REVISIONS, store.compact_rev)
        # An odd stride does not lock onto one of two writers that take turns.
        self._stride = (self._rev - self._first) // SAMPLES | 1
        self._sizes: dict[bytes, int] = {}  # by key, and by each of its prefixes that ends with a slash
        self._total = 0

    def step(self) -> bool:
        """Sample one revision. Return whether there are more."""
        start, end = revision_key(self._rev, 0), revision_key(self._rev + 1, 0)
        for _, record in self._store.backend.part(KEY, start, end, SAMPLE_RECORDS)[0]:
            key = key_of(record)[:NAME_MAX]
            self._total += len(record)
            for length in range(1, len(key) + 1):
                if length == len(key) or key[length - 1] == 0x2F:
                    self._sizes[key[:length]] = self._sizes.get(key[:length], 0) + len(record)
        self._rev -= self._stride
        return self._rev >= self._first

    def top(self) -> tuple[bytes, int]:
        """Return the prefix or key that is written most, and its percentage of the bytes. It is b"" without writes.

        That is the longest one with more than half of the bytes, or else the one with the most bytes.
        """
        best, best_size = b"", 0
        for name, size in self._sizes.items():
            if name == b"/":
                continue
            both_dominate = 2 * min(size, best_size) > self._total
            if len(name) > len(best) if both_dominate else size > best_size:
                best, best_size = name, size
        return best, 100 * best_size // max(1, self._total)
