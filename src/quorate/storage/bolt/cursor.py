"""Reads the first pairs of a range one at a time, without creating an object for each key and value.

    cursor = backend.cursor(bucket, start, end, limit)
    while cursor.next():
        ...                        parse cursor.data from cursor.key_at, cursor.value_at and up to cursor.end_at
    start = cursor.rest            b"" at the end of the range

The pairs of a few leaf pages are copied out of the map together, and share one `data`. A cursor does not pin its state,
so it must be used up before the next commit finishes.
"""

from typing import Final

from mypy_extensions import mypyc_attr

from quorate.sched.thresholds import thresholds
from quorate.storage.bolt.page import BUCKET_FLAG, Leaf
from quorate.storage.bolt.tree import Leaves, Tree

TAIL_BYTES: Final = 16  # that are kept of an abridged value
_HEAD_BYTES: Final = 400


class Cursor:
    """The current pair has the key `data[key_at:value_at]` and the value `data[value_at:end_at]`."""

    def __init__(self) -> None:
        self.data = b""
        self.key_at = 0
        self.value_at = 0
        self.end_at = 0
        self.abridges = False  # set by a caller that needs only the beginning and the end of long values
        self.skipped = 0  # bytes that the current value then lacks, before its last TAIL_BYTES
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


@mypyc_attr(acyclic=True)
class _Run:
    """The elements index..stop-1 of a leaf page. Byte 0 of the page would be at `offset` in the cursor's `data`."""

    def __init__(self, leaf: Leaf, index: int, stop: int) -> None:
        self.leaf = leaf
        self.index = index
        self.stop = stop
        self.offset = 0
        self.skipped = 0  # of the value of its only element


class TreeCursor(Cursor):
    """A cursor over the pairs that `Tree.part` returns (`end` b"": no end). `rest` is `then` at the end."""

    def __init__(self, tree: Tree, start: bytes, end: bytes, limit: int, then: bytes = b"") -> None:
        super().__init__()
        self.rest = then
        self._leaves = Leaves(tree, start)
        self._start = start
        self._end = end
        self._pairs_left = limit
        self._bytes_left = thresholds().db_part_bytes
        self._runs: list[_Run] = []  # the unread part of `data`, last run first

    def next(self) -> bool:
        """Step to the next pair; False if there is none. Raises CorruptError."""
        while True:
            if self._pairs_left <= 0 or (not self._runs and self._bytes_left <= 0):
                self.rest = self.key() + b"\x00"
                return False
            if not self._runs and not self._fill():
                return False
            run = self._runs[-1]
            index = run.index
            run.index = index + 1
            if run.index == run.stop:
                self._runs.pop()
            if not run.leaf.flags(index) & BUCKET_FLAG:
                start, middle, end = run.leaf.span(index)
                self.key_at = start + run.offset
                self.value_at = middle + run.offset
                self.end_at = end + run.offset - run.skipped
                self.skipped = run.skipped
                self._pairs_left -= 1
                self._bytes_left -= end - middle
                return True

    def _fill(self) -> bool:
        """Copy the pairs of the next pages into `data`, but of no page beyond the limits. Return False at the end."""
        parts: list[bytes | memoryview] = []
        size = pairs = skipped = 0
        while pairs < self._pairs_left and size < min(thresholds().db_cursor_bytes, self._bytes_left - skipped):
            leaf = self._leaves.next()
            if leaf is None:
                break
            run = self._run_of(leaf)
            if run.index >= run.stop:
                continue
            leaf.verify(run.index, run.stop)
            pairs += run.stop - run.index
            if self.abridges and leaf.size > thresholds().db_abridged_bytes * leaf.count:
                for index in range(run.index, run.stop):
                    size += self._add_abridged(_Run(leaf, index, index + 1), parts, size)
                    skipped += self._runs[-1].skipped
                continue
            low, high = leaf.size, 0
            for index in range(run.index, run.stop):
                start, _, end = leaf.span(index)
                low, high = min(low, start), max(high, end)
            parts.append(leaf.share(low, high))
            run.offset = size - low
            self._runs.append(run)
            size += high - low
        self._runs.reverse()
        self.data = b"".join(parts)
        return bool(parts)

    def _add_abridged(self, run: _Run, parts: list[bytes | memoryview], at: int) -> int:
        """Add a run of one pair to `parts`, which have `at` bytes so far. Return how many bytes that adds."""
        start, middle, end = run.leaf.span(run.index)
        cut = min(middle + _HEAD_BYTES, end)
        run.offset, run.skipped = at - start, max(0, end - TAIL_BYTES - cut)
        parts.append(run.leaf.share(start, cut))
        parts.append(run.leaf.share(cut + run.skipped, end))
        self._runs.append(run)
        return end - start - run.skipped

    def _run_of(self, leaf: Leaf) -> _Run:
        """Return the elements of the next page that are in the range."""
        run = _Run(leaf, leaf.search(self._start)[0] if self._start else 0, leaf.count)
        self._start = b""
        if self._end and self._leaves.last >= self._end:
            run.stop = leaf.search(self._end)[0]
            self._leaves.stop()
        return run
