"""Reads the first pairs of a range one at a time, without creating an object for each key and value.

    cursor = backend.cursor(bucket, start, end, limit)
    while cursor.next():
        ...                        parse cursor.data from cursor.key_at, cursor.value_at and up to cursor.end_at
    start = cursor.rest            b"" at the end of the range

The pairs of a leaf page are copied out of the map together, and share one `data`. A cursor does not pin its state, so
it must be used up before the next commit finishes.
"""

from __future__ import annotations

from quorate.storage.bolt.page import BUCKET_FLAG, Leaf
from quorate.storage.bolt.tree import PART_BYTES, Leaves, Tree


class Cursor:
    """The current pair has the key `data[key_at:value_at]` and the value `data[value_at:end_at]`."""

    def __init__(self) -> None:
        self.data = b""
        self.key_at = 0
        self.value_at = 0
        self.end_at = 0
        self.rest = b""  # the key to resume at, once `next` has returned False

    def next(self) -> bool:
        """Step to the next pair; False if there is none. Raises CorruptError."""
        raise NotImplementedError

    def key(self) -> bytes:
        """Return the current key."""
        return self.data[self.key_at : self.value_at]

    def value(self) -> bytes:
        """Return the current value."""
        return self.data[self.value_at : self.end_at]


class ListCursor(Cursor):
    """A cursor over the result of a `part` method."""

    def __init__(self, rows: list[tuple[bytes, bytes]], rest: bytes) -> None:
        super().__init__()
        self.rest = rest
        self._rows = rows
        self._index = 0

    def next(self) -> bool:
        """Step to the next pair; False if there is none."""
        if self._index == len(self._rows):
            return False
        key, value = self._rows[self._index]
        self._index += 1
        self.data = key + value
        self.value_at = len(key)
        self.end_at = len(self.data)
        return True


class TreeCursor(Cursor):
    """A cursor over the pairs that `Tree.part` returns (`end` b"": no end). `rest` is `then` at the end."""

    def __init__(self, tree: Tree, start: bytes, end: bytes, limit: int, then: bytes = b"") -> None:
        super().__init__()
        self.rest = then
        self._leaves = Leaves(tree, start)
        self._start = start
        self._end = end
        self._pairs_left = limit
        self._bytes_left = PART_BYTES
        self._leaf: Leaf | None = None
        self._index = 0  # the next element of the leaf
        self._stop = 0  # the element after the last one to read
        self._offset = 0  # of `data` in the leaf

    def next(self) -> bool:
        """Step to the next pair; False if there is none. Raises CorruptError."""
        while True:
            leaf, index = self._leaf, self._index
            if self._pairs_left <= 0 or (index == self._stop and self._bytes_left <= 0):
                self.rest = self.key() + b"\x00"
                return False
            if leaf is None or index == self._stop:
                if not self._next_leaf():
                    return False
                continue
            self._index = index + 1
            if not leaf.flags(index) & BUCKET_FLAG:
                start, middle, end = leaf.span(index)
                self.key_at = start - self._offset
                self.value_at = middle - self._offset
                self.end_at = end - self._offset
                self._pairs_left -= 1
                self._bytes_left -= end - middle
                return True

    def _next_leaf(self) -> bool:
        leaf = self._leaves.next()
        if leaf is None:
            return False
        first = leaf.search(self._start)[0] if self._start else 0
        self._start = b""
        stop = leaf.count
        if self._end and self._leaves.last >= self._end:
            stop = max(first, leaf.search(self._end)[0])
            self._leaves.stop()
        low, high = leaf.size, 0
        for index in range(first, stop):
            start, _, end = leaf.span(index)
            low, high = min(low, start), max(high, end)
        self.data = leaf.read(min(low, high), high)
        self._leaf, self._index, self._stop, self._offset = leaf, first, stop, low
        return True
