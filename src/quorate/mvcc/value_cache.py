"""A cache of recently read records, by user key, with a size limit in bytes.

A write replaces a cached record but adds none, so keys that nobody reads take no memory here and evict nothing.

It has two generations instead of a linked list. New entries go into `young`. When `young` holds half of the budget it
becomes `old`, and the previous `old` is dropped. A hit in `old` moves the entry to `young`. This approximates LRU with
one dictionary lookup per hit, and holds only bytes, which the garbage collector need not traverse.

Dropped entries are freed a few per insertion, because freeing 100,000 objects at once would block the event loop.

Invariant: a key is in at most one generation, with its current record.
"""

from typing import Final

ENTRY_OVERHEAD: Final = 120
"""Bytes that an entry costs beside its record: two object headers, allocator slack, the dictionary's slots."""

_DROPS_PER_INSERT: Final = 4


class ValueCache:
    """Current records by user key, at most about `limit` bytes of them (0 keeps hardly anything)."""

    def __init__(self, limit: int) -> None:
        self._half = limit // 2
        self._young: dict[bytes, bytes] = {}
        self._old: dict[bytes, bytes] = {}
        self._dying: dict[bytes, bytes] = {}
        self._young_bytes = 0

    def get(self, key: bytes) -> bytes | None:
        """Return the key's current record if it is cached."""
        record = self._young.get(key)
        if record is None:
            record = self._old.pop(key, None)
            if record is not None:
                self.add(key, record)
        return record

    def put(self, key: bytes, record: bytes) -> None:
        """Replace the key's record after a write, if the key is cached."""
        if key in self._young or self._old.pop(key, None) is not None:
            self.add(key, record)

    def add(self, key: bytes, record: bytes) -> None:
        """Keep the current record of a key, after `get` has not found it."""
        before = self._young.get(key)
        self._young[key] = record
        if before is not None:
            self._young_bytes += len(record) - len(before)
        else:
            self._young_bytes += len(record) + len(key) + ENTRY_OVERHEAD
        if self._dying:
            self._drop_some()
        if self._young_bytes > self._half:
            self._age()

    def drop(self, key: bytes) -> None:
        """Forget a key that was deleted."""
        record = self._young.pop(key, None)
        if record is not None:
            self._young_bytes -= len(record) + len(key) + ENTRY_OVERHEAD
        self._old.pop(key, None)

    def size(self) -> int:
        """Return about how many entries there are."""
        return len(self._young) + len(self._old)

    def _age(self) -> None:
        self._dying = self._old
        self._old = self._young
        self._young = {}
        self._young_bytes = 0

    def _drop_some(self) -> None:
        for _ in range(min(_DROPS_PER_INSERT, len(self._dying))):
            self._dying.popitem()
