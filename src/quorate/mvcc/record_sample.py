"""A random sample of the stored records, weighted by size: one pick in every `stride` bytes of the history.

It estimates how much of the database is live, and under which keys. Each record is passed once, and only the picked
ones are parsed. The key index then tells whether a pick has been replaced, deleted or compacted. Unlike `prefix_usage`,
it knows when keys were created, pins nothing, and notices the deletion of a million keys without reading their values.
"""

from collections.abc import Callable
from typing import Final

from quorate.mvcc.prefix_usage import EVICT_BYTES
from quorate.mvcc.record import record_fields_in
from quorate.mvcc.revision import main_of, revision_key, sub_of
from quorate.mvcc.store import Store
from quorate.storage.read_ahead import ReadAhead
from quorate.storage.schema import KEY

STEP: Final = 1000  # records
RECORD_OVERHEAD: Final = 33  # bytes of a record's revision, and of its entry in the page


class Pick:
    """A record of `length` bytes that stands for `size` bytes of records. `created` is its key's create_revision."""

    def __init__(self, key: bytes, created: int, size: int, length: int, revision: bytes = b"") -> None:
        self.key = key
        self.created = created
        self.size = size
        self.length = length
        self.revision = revision


class RecordSample:
    """Call `step` until it returns False; `measure` is then up to date."""

    def __init__(self, store: Store, stride: int) -> None:
        self._store = store
        self._stride = stride
        self._picks: list[Pick] = []
        self._next = revision_key(1, 0)
        self._ahead = ReadAhead(store.loop)
        self._passed = 0  # bytes of all records so far
        self._pick_at = 0  # the next byte to pick
        self._evicted_at = 0

    def ready(self, then: Callable[[], None]) -> bool:
        """Return whether the pages of the next step are cached: see `ReadAhead.ready`."""
        return self._ahead.ready(self._store.backend.tx, self._next, then)

    def step(self) -> bool:
        """Pass some more records. Return whether there are more."""
        store, stride = self._store, self._stride
        end = revision_key(store.current_rev + 1, 0)
        if self._next >= end:
            return False
        cursor = store.backend.cursor(KEY, self._next, end, STEP)
        while cursor.next():
            length = RECORD_OVERHEAD + cursor.end_at - cursor.value_at
            self._passed += length
            size = 0
            while self._pick_at < self._passed:
                size += stride
                # A fixed distance could lock onto one of several writers that take turns.
                self._pick_at = (self._pick_at // stride + 1) * stride + store.loop.random_bits(32) % stride
            if size:
                key, created, _, _, _ = record_fields_in(cursor.data, cursor.value_at, cursor.end_at)
                self._picks.append(Pick(key, created, size, length, cursor.key()))
        self._next = cursor.rest or end
        more = self._next < end
        if more and self._passed - self._evicted_at > EVICT_BYTES:
            self._evicted_at = self._passed
            store.backend.evict_map()
        return more

    def measure(self) -> tuple[list[Pick], int]:
        """Return the picks that are the current versions of their keys, and the bytes of all records."""
        index, rev = self._store.index, self._store.current_rev
        live: list[Pick] = []
        history: list[Pick] = []
        for pick in self._picks:
            main, sub = main_of(pick.revision), sub_of(pick.revision)
            if index.at(pick.key, rev) == (main, sub):
                live.append(pick)
            elif index.first_from(pick.key, main, sub) == pick.revision:
                history.append(pick)
        self._picks = live + history
        return live, size_under(self._picks, b"")


def size_under(picks: list[Pick], prefix: bytes) -> int:
    """Return the bytes that the picks under a prefix stand for."""
    return sum([pick.size for pick in picks if pick.key.startswith(prefix)])
