"""Reads scattered records without waiting for the disk. Scans in revision order use `storage.read_ahead` instead.

A read that finds a page missing *stalls*. A thread then reads the pages of the next records, and the read is repeated.
If those pages are evicted before they are used, fewer records are read at a time. If even a few do not stay cached, the
read waits for its page faults.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.mvcc.reader import StoreReader
from quorate.sched.scheduler import CLIENT
from quorate.sched.thresholds import thresholds
from quorate.storage.bolt.residency import NotResidentError

UNLIMITED: Final = 1 << 30


class Prefetcher:
    """Serves one reader. If writes wait for that reader (`for_apply`), it does not queue behind the others."""

    def __init__(self, store: StoreReader, for_apply: bool = False) -> None:
        self.stalls = 0  # consecutive reads that found a page missing
        self.window = UNLIMITED  # the most records that the next read should ask for
        self._store = store
        self._for_apply = for_apply
        self._revisions: list[bytes] = []  # of the latest prefetch

    def cached_only[T](self, read: Callable[[], T]) -> T:
        """Call `read`. Its lookups in the store raise NotResidentError instead of waiting for the disk."""
        store = self._store
        store.residency = store.backend.residency()
        try:
            return read()
        finally:
            store.residency = None

    def attempt[T](self, read: Callable[[], T], upcoming: Callable[[], list[bytes]]) -> T | None:
        """Return the result of `read`, or None if it stalls. `upcoming` then returns the revisions to prefetch."""
        try:
            result = self.cached_only(read)
            self.window = min(self.window + self.window // 4 + 1, UNLIMITED)
        except NotResidentError as miss:
            evicted = self.stalls > 0 or miss.args[0] in self._revisions
            fewest = thresholds().range_faulting_records
            if not evicted or self.window > fewest:
                if evicted:
                    self.window = max(min(self.window, len(self._revisions)) // 4, fewest)
                self.stalls += 1
                self._revisions = upcoming()[: self.window]
                return None
            self.stalls = 0
            return read()
        self.stalls = 0
        return result

    def prefetch(self, then: Callable[[], None]) -> None:
        """After a stall, read the missing pages in a thread, and call `then` in a later event-loop iteration."""
        self._schedule_round({}, then)

    def _schedule_round(self, requested: dict[int, int], then: Callable[[], None]) -> None:
        """Finding the pages takes about as long as a step of the read, so clients' rounds take turns."""
        if self._for_apply:
            self._round(requested, then)
        else:
            self._store.loop.scheduler.submit(CLIENT, partial(self._round, requested, then))

    def _round(self, requested: dict[int, int], then: Callable[[], None]) -> None:
        loop = self._store.loop
        misses, count = self._store.backend.misses(self._revisions, requested)
        if count < len(self._revisions):
            self.window = count
            del self._revisions[count:]

        def loaded(_result: object, _error: BaseException | None) -> None:
            if misses.guessed:
                self._schedule_round(requested, then)
            else:
                then()

        if not misses.extents:
            loop.soon(then)
        elif self._for_apply:
            loop.read_for_apply(misses.load, loaded)
        else:
            loop.read(misses.load, loaded)
