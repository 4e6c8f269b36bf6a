"""Reads the history for unsynced watchers, one batch at a time.

A batch holds the events of one key range from one revision on, and becomes one response. Watchers of the same range
that need the same revision share it, while it is read and afterwards. Watchers of different ranges share nothing, so
neither can delay the other.

A batch ends between two revisions, before it exceeds `watch_batch_bytes`. A single revision cannot be split and may
have any size. Above two fragments it is *large*: large revisions are read one at a time, and only while the budget
`watch_revisions` is not exhausted, so that budget is exceeded by one revision at most.
"""

from collections import OrderedDict
from functools import partial
from heapq import heappop, heappush
from typing import Final

from quorate.errors import LocalDamageError
from quorate.mvcc.prefetcher import UNLIMITED, Prefetcher
from quorate.mvcc.reader import StoreReader
from quorate.mvcc.record import key_of, record_fields
from quorate.mvcc.revision import is_tombstone, main_of, revision_key, sub_of
from quorate.mvcc.watch.watcher import FROM_KEY, ONE_KEY, EventJoiner, Watcher, encode_event
from quorate.sched.budget import Allocation, Budgets
from quorate.sched.thresholds import thresholds
from quorate.storage.read_ahead import ReadAhead
from quorate.storage.schema import KEY

# The cost of work, in the units of limits.WATCH_STEP_COST.
_SKIP_COST: Final = 2  # of skipping a record
_KEY_COST: Final = 2  # of a lookup in the index
_RECORD_COST: Final = 10  # of reading a record and encoding its event
_BYTES_PER_COST: Final = 256
_ENTRY_BYTES: Final = 1024  # what a cached batch takes besides its events

# Of a batch: key, end, first revision, prev_kv, the two filters, and whether its first previous values are compacted.
_Identity = tuple[bytes, bytes, int, bool, bool, bool, bool]


class _Changes:
    """The records of a key range in revision order, from `first` to `last`.

    If the range has few keys, the index names their revisions. Otherwise the whole history is scanned, until skipping
    the records of other keys has cost as much as looking up every key of the range would. `skipped` of them were
    skipped for the watcher's previous batches.

    A long history is cut at fixed revisions, so that watchers that start at different ones share their later batches.
    But one pass over the index finds the changes of any number of revisions. So after it, a quiet range is cut only
    when it has enough rows.
    """

    def __init__(self, history: StoreReader, key: bytes, end: bytes, first: int, step_cost: int, skipped: int) -> None:
        self.cost = 0  # of the work so far
        self.last = self._current = history.current_rev
        self.cut = False  # `last` is before the current revision
        self._skipped = skipped
        self._found = 0  # rows
        self._enough = 1 + step_cost // _RECORD_COST // 2
        self._history = history
        self._rows = min(thresholds().watch_fetch_rows, step_cost)
        self._key = key
        self._end = key + b"\x00" if end == ONE_KEY else b"" if end == FROM_KEY else end
        self._position = revision_key(first, 0)  # of the scan; b"" at its end
        self._next_key = self._key  # to look up; b"" when all are in the heap
        self._heap: list[tuple[bytes, bytes]] = []  # the next revision of each key
        keys = history.index.live.count(self._key, self._end) + history.index.dead.count(self._key, self._end)
        lag = self.last + 1 - first
        self._skips_left = 0 if keys <= min(lag, step_cost // _RECORD_COST) else max(keys - skipped, 1)
        self._span = step_cost if self._skips_left > 0 and lag > step_cost else 0  # revisions between two cuts
        self._cut_after(first)
        self._ahead = ReadAhead(history.loop, revision_key(self.last + 1, 0))

    def _cut_after(self, main: int) -> None:
        last = (main // self._span + 1) * self._span - 1 if self._span else self.last
        if last < self.last:
            self.last, self.cut = last, True

    def skipped(self) -> int:
        """Return the `skipped` of the next batch. Only the scans of a quiet range add up."""
        return self._skipped if self.cut and self._skips_left > 0 and self._found < self._enough else 0

    def ready(self) -> bool:
        """Return False while the pages that a scan needs next are being read from the disk."""
        return self._skips_left <= 0 or self._ahead.ready(self._history.backend.tx, self._position)

    def read(self) -> list[tuple[bytes, bytes, bytes]] | None:
        """Return the next rows (revision, key, record), perhaps none; None at the end."""
        if not self._position:
            return None
        if self._skips_left > 0:
            return self._scan()
        if self._next_key:
            keys = self._history.index.walk(self._next_key, self._end, self._rows)
            self._next_key = keys[-1] + b"\x00" if len(keys) >= self._rows else b""
            main, sub = main_of(self._position), sub_of(self._position)
            for key in keys:
                self._push(key, main, sub)
            if self._span and len(self._heap) > self._span:  # this bounds its memory
                self._cut_after(main_of(self._heap[0][0]))
            return []
        if not self._heap or main_of(self._heap[0][0]) > self.last:
            return None
        revision, key = self._heap[0]
        record = self._history.lookup(revision)  # first, because it may raise NotResidentError
        heappop(self._heap)
        self._found += 1
        if self._found == self._enough:
            self._cut_after(main_of(revision))
        self._push(key, main_of(revision), sub_of(revision) + 1)
        if revision < self._position:
            return []  # the last row of the scan: the position is just after it, at the same (main, sub)
        if record is not None:
            return [(revision, key, record)]
        if main_of(revision) > self._history.pins.deleted_rev:
            raise LocalDamageError("db", -1, f"revision {revision.hex()} is in the index but not in the key bucket")
        return []  # a compaction at this very revision keeps only the last change of each key

    def upcoming(self) -> list[tuple[bytes, bytes]]:
        """Return the revisions and keys that `read` will look up next."""
        heap = sorted(self._heap[: thresholds().watch_prefetch_records])
        found: list[tuple[bytes, bytes]] = []
        while heap and len(found) < thresholds().watch_prefetch_records:
            revision, key = heappop(heap)
            found.append((revision, key))
            following = self._history.index.first_from(key, main_of(revision), sub_of(revision) + 1)
            if following:
                heappush(heap, (following, key))
        return found

    def _push(self, key: bytes, main: int, sub: int) -> None:
        self.cost += _KEY_COST
        revision = self._history.index.first_from(key, main, sub)
        if revision and main_of(revision) <= self.last:
            heappush(self._heap, (revision, key))

    def _scan(self) -> list[tuple[bytes, bytes, bytes]]:
        end = revision_key(self.last + 1, 0)
        rows, self._position = self._history.backend.part(KEY, self._position, end, self._rows)
        found: list[tuple[bytes, bytes, bytes]] = []
        for revision, record in rows:
            key = key_of(record)
            if self._key <= key and (not self._end or key < self._end):
                found.append((revision, key, record))
            else:
                self._skips_left -= 1
                self.cost += _SKIP_COST + len(record) // _BYTES_PER_COST
        self._found += len(found)
        self._skipped += len(rows) - len(found)
        if self._skips_left <= 0 and self._position and self._found < self._enough:
            self.last, self.cut = self._current, False
        return found


class Batch:
    """The events of the revisions from `first` to before `next`; `next` is 0 until the batch is complete."""

    def __init__(
        self, history: StoreReader, identity: _Identity, step_cost: int, part_bytes: int, skipped: int
    ) -> None:
        self._key, self._end, self.first, self._prev_kv, self._no_put, self._no_delete, _ = identity
        self.next = 0
        self.full = False  # it has ended at a limit, so a new batch from `first` would not be longer
        self.large = False
        self.skipped = skipped  # see `_Changes`; once the batch is complete, this is for the next one
        self.delayed = False  # it has waited for the budget
        self.allocation = Allocation(0)
        self._history = history
        self._step_cost = step_cost
        self._part_bytes = part_bytes
        self.prefetcher = Prefetcher(history)
        self._prefetching = False
        self._restart()

    def _restart(self) -> None:
        self.allocation.grow(-self.allocation.size)
        self.parts = EventJoiner(self._part_bytes, self.allocation)
        self.events = 0
        self._changes = _Changes(self._history, self._key, self._end, self.first, self._step_cost, self.skipped)
        self._rows: list[tuple[bytes, bytes, bytes]] = []  # fetched and not yet encoded, the next one last
        self._revisions = 0  # that have events
        self._rev = 0  # the last of them,
        self._before = 0  # and the number of events before it

    def waits_for_disk(self) -> bool:
        return not self.next and (self._prefetching or not self._changes.ready())

    def read(self) -> int:
        """Do one step and return its cost. A batch that turns out to be large starts again, empty."""
        history, changes, size = self._history, self._changes, self.parts.size
        start = changes.cost
        if self._prefetching:
            return 0
        self.prefetcher.attempt(lambda: self._read_rows(changes), self._upcoming)
        if self.prefetcher.stalls:
            self._prefetching = True
            self.prefetcher.prefetch(self._prefetched)
        if self.parts.size // thresholds().watch_evict_bytes > size // thresholds().watch_evict_bytes:
            history.backend.evict_map()
        return changes.cost - start

    def _read_rows(self, changes: _Changes) -> None:
        start, was_large = changes.cost, self.large
        while not self.next and changes.cost - start < self._step_cost and self.large == was_large:
            if self._rows:
                left = self._rows
                revision, key, record = left[-1]
                self._add(main_of(revision), key, None if is_tombstone(revision) else record)
                left.pop()  # only now, because `_add` is repeated after NotResidentError
                self.prefetcher.stalls = 0
                continue
            if not changes.ready():
                break
            rows = changes.read()
            if rows is None:
                self._finish(changes.last + 1, changes.cut)
            else:
                self._rows = rows[::-1]

    def _upcoming(self) -> list[bytes]:
        """Return the revisions of the next records, and of their previous values."""
        revisions: list[bytes] = []
        for revision, key in [(row[0], row[1]) for row in reversed(self._rows)] + self._changes.upcoming():
            revisions.append(revision)
            main, sub = self._history.index.at(key, main_of(revision) - 1) if self._prev_kv else (0, 0)
            if main:
                revisions.append(revision_key(main, sub))
        return revisions

    def _prefetched(self) -> None:
        self._prefetching = False

    def _add(self, main: int, key: bytes, record: bytes | None) -> None:
        self._changes.cost += _RECORD_COST + len(record or key) // _BYTES_PER_COST
        if self._no_delete if record is None else self._no_put:
            return
        merged_bytes = min(thresholds().watch_batch_bytes, self._part_bytes)
        if main != self._rev:
            if self._revisions == thresholds().watch_batch_revisions or self.parts.size > merged_bytes // 2:
                self._finish(main, True)
                return
            self._revisions += 1
            self._rev, self._before = main, self.events
        prev: bytes | None = None
        if self._prev_kv and (record is None or record_fields(record)[1] != main):
            prev = self._history.record_at(key, main - 1)
            self._changes.cost += len(prev or b"") // _BYTES_PER_COST
        event = encode_event(key, record, main, prev)
        if self._before and self.parts.size + len(event) >= merged_bytes:  # this revision starts the next batch
            del self.parts.events[self._before :]
            self.events = self._before
            self._finish(main, True)
            return
        self.parts.add(event)
        self.events += 1
        if self.parts.size > 2 * self._part_bytes and not self.large:
            self._restart()
            if main == self.first:
                self.large = True
            else:  # a large revision starts a batch, so that all watchers of the range share it
                self._finish(main, True)

    def _finish(self, after: int, full: bool) -> None:
        self.next, self.full = after, full or self.large
        self.skipped = self._changes.skipped()
        self._rows = []
        self.parts.join()


class Batches:
    """The batches of all streams: those in use, and a cache of recent small ones."""

    def __init__(self, history: StoreReader, budgets: Budgets, step_cost: int, part_bytes: int) -> None:
        self._history = history
        self._budgets = budgets
        self._step_cost = step_cost
        self._part_bytes = part_bytes
        self._batches: dict[_Identity, Batch] = {}
        self._cached: OrderedDict[_Identity, int] = OrderedDict()  # the sizes of the unused ones, oldest first
        self._cached_bytes = 0
        self._large: Batch | None = None  # the large batch that is being read
        self._window = UNLIMITED  # of the latest batch's prefetcher, because one batch is too short to find it

    def open(self, watcher: Watcher) -> Batch:
        """Return a watcher's next batch, perhaps incomplete. The caller must let go of its allocation."""
        first, no_prev = watcher.min_rev, watcher.min_rev <= self._history.pins.deleted_rev
        identity = (watcher.key, watcher.end, first, watcher.prev_kv, watcher.no_put, watcher.no_delete, no_prev)
        batch = self._batches.get(identity)
        self._cached_bytes -= self._cached.pop(identity, 0)
        # A complete batch must cover half of the lag, or a watcher could follow another one's short batches forever.
        middle = (first + self._history.current_rev) // 2
        if batch is None or (0 < batch.next <= middle and not batch.full):
            batch = Batch(self._history, identity, self._step_cost, self._part_bytes, watcher.skipped)
            self._batches[identity] = batch
            batch.prefetcher.window = self._window
        batch.allocation.on_release = partial(self._released, identity, batch)
        batch.allocation.keep(self._budgets.unsent)
        return batch

    def read(self, batch: Batch) -> int:
        """Continue an incomplete batch and return the cost; -1 if it must wait. Raises CorruptError."""
        if batch.large and self._large is not batch:
            budget = self._budgets.watch_revisions
            if budget.exhausted() and not batch.delayed:
                batch.delayed = True
                budget.rejections += 1
            if budget.exhausted() or (self._large is not None and not self._large.next):
                return -1
            self._large, batch.allocation.budget = batch, budget
        try:
            cost = batch.read()
        except ValueError as error:
            raise LocalDamageError("db", -1, f"a record at or after revision {batch.first}: {error}") from error
        self._window = batch.prefetcher.window
        return cost

    def _released(self, identity: _Identity, batch: Batch) -> None:
        """Cache or forget a batch that no stream or connection holds any longer."""
        # A large batch that has not started is empty. It is cached so that its watchers need not find out again.
        reusable = (not batch.next and self._large is not batch) if batch.large else batch.next > 0
        if self._large is batch:
            self._large = None
        if self._batches.get(identity) is not batch:
            return
        if not reusable:
            del self._batches[identity]
            return
        self._cached[identity] = size = _ENTRY_BYTES + len(identity[0]) + len(identity[1]) + batch.allocation.size
        self._cached_bytes += size
        limit = min(thresholds().watch_cache_bytes, self._budgets.unsent.limit // 2)
        while self._cached:
            oldest = next(iter(self._cached))
            if self._cached_bytes <= limit and self._batches[oldest].first >= self._history.pins.deleted_rev:
                break  # it fits, and a watcher can still ask for it
            self._cached_bytes -= self._cached.pop(oldest)
            del self._batches[oldest]
