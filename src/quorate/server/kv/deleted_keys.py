"""Tracks the keys that a transaction's operations have deleted so far, for the checks before its execution."""

from bisect import bisect_left, bisect_right

from quorate.mvcc.sorted_keys import SortedKeys


class KeyRanges:
    """Ranges of keys: disjoint, sorted and half-open."""

    def __init__(self) -> None:
        self.starts: list[bytes] = []
        self.ends: list[bytes] = []

    def add(self, start: bytes, end: bytes) -> None:
        """Add a non-empty range, merging it with those that it overlaps or touches."""
        low, high = bisect_left(self.ends, start), bisect_right(self.starts, end)
        if low < high:
            start, end = min(start, self.starts[low]), max(end, self.ends[high - 1])
        self.starts[low:high] = [start]
        self.ends[low:high] = [end]

    def __contains__(self, key: bytes) -> bool:
        """Return whether a key is in one of the ranges."""
        place = bisect_right(self.starts, key)
        return place > 0 and key < self.ends[place - 1]


class DeletedKeys:
    """The keys that were deleted and not put again. Each operation costs O(log n) for n earlier operations."""

    def __init__(self) -> None:
        self._keys: set[bytes] = set()  # deleted individually
        self._ranges = KeyRanges()
        self._tail: bytes | None = None  # all keys from this one on were deleted
        self._again: set[bytes] = set()  # put again after a range deletion
        self._sorted = SortedKeys()  # the keys of `_again`, sorted

    def delete(self, start: bytes, end: bytes) -> None:
        """Record the deletion of a key or a range, given as in a DeleteRangeRequest."""
        if not end:
            self._keys.add(start)
            return
        endless = end == b"\x00"
        if end <= start and not endless:
            return
        gone = self._sorted.page(start, b"" if endless else end, 0)
        if gone:
            self._sorted.remove_all(gone)
            self._again.difference_update(gone)
        if endless:
            self._tail = start if self._tail is None else min(self._tail, start)
        else:
            self._ranges.add(start, end)

    def put(self, key: bytes) -> None:
        self._keys.discard(key)
        if key not in self._again and self._in_range(key):
            self._again.add(key)
            self._sorted.add(key)

    def __contains__(self, key: bytes) -> bool:
        """Return whether a key is deleted."""
        return key in self._keys or (key not in self._again and self._in_range(key))

    def _in_range(self, key: bytes) -> bool:
        return (self._tail is not None and key >= self._tail) or key in self._ranges
