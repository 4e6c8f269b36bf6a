"""Reads scattered records without waiting for the disk. Scans in revision order use `storage.read_ahead` instead."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from quorate.mvcc.reader import StoreReader
from quorate.storage.bolt.residency import NotResidentError
from quorate.storage.read_ahead import ROUNDS_MAX
from quorate.storage.schema import KEY

T = TypeVar("T")


class Prefetcher:
    """Serves one reader, which repeats a stalled read after `prefetch`. After ROUNDS_MAX stalls, the read blocks."""

    def __init__(self, store: StoreReader) -> None:
        self.stalls = 0  # consecutive reads that found a page missing
        self._store = store
        self._revisions: list[bytes] = []

    def attempt(self, read: Callable[[], T], upcoming: Callable[[], list[bytes]]) -> T | None:
        """Return the result of `read`, or None if it stalls. `upcoming` then returns the revisions to prefetch."""
        store = self._store
        store.residency = store.backend.residency() if self.stalls < ROUNDS_MAX else None
        try:
            result = read()
        except NotResidentError:
            self.stalls += 1
            self._revisions = upcoming()
            return None
        finally:
            store.residency = None
        self.stalls = 0
        return result

    def prefetch(self, then: Callable[[], None]) -> None:
        """After a stall, read the missing pages in the reader thread, and call `then`."""
        revisions, self._revisions = self._revisions, []
        self._store.backend.prefetch(KEY, revisions, then)
