r"""The union of a set of granted key ranges.

Grants and queries have etcd's form: (key, b"") is one key, (key, b"\0") is every key from `key` on, and (key, end) is a
half-open range. Adjacent grants are merged: [a, c) and [c, e) cover [a, e).

    grants        (b"a", b"c") (b"c", b"e") (b"x", b"")
    covers        b"b" yes   b"a".."e" yes   b"d".."f" no   b"x" yes   b"x" from on: no

A RangeSet is immutable, and `covers` is O(log n). A query whose end is not greater than its key is empty. It gets the
same result as in etcd (see `interval_tree`), and is never allowed if its key is not covered. An empty grant, which etcd
accepted before 3.5.8, covers nothing. Neither does a grant with an empty key.
Source: etcd's server/auth/range_perm_cache.go and pkg/adt/interval_tree.go.
"""

from bisect import bisect_right
from collections.abc import Collection, Iterable
from typing import Final

from quorate.auth.interval_tree import IntervalTree

FROM_KEY: Final = b"\0"
_NO_END: Final = b""

KeyRange = tuple[bytes, bytes]


class RangeSet:
    """The union of some ranges, as sorted intervals that do not touch."""

    def __init__(self, grants: Iterable[KeyRange]) -> None:
        self._starts: list[bytes] = []
        self._ends: list[bytes] = []
        self._grants = list(grants)
        self._tree: IntervalTree | None = None  # built on first use
        for start, end in sorted(self._grants):
            if end == FROM_KEY:
                end = _NO_END
            elif not end:
                end = start + b"\0"
            elif end <= start:
                continue
            if start:
                self._add(start, end)

    def _add(self, start: bytes, end: bytes) -> None:
        """Add the next interval, in order of start. An empty end means no upper bound."""
        ends = self._ends
        if not ends or (ends[-1] != _NO_END and ends[-1] < start):
            self._starts.append(start)
            ends.append(end)
        elif ends[-1] != _NO_END and (end == _NO_END or end > ends[-1]):
            ends[-1] = end

    def covers(self, key: bytes, end: bytes) -> bool:
        """Return whether every key of the range is granted."""
        if end and end != FROM_KEY and end <= key:
            return self._covers_empty(key, end)
        place = bisect_right(self._starts, key) - 1
        if place < 0:
            return False
        limit = self._ends[place]
        if limit == _NO_END:
            return True
        if end == FROM_KEY:
            return False
        return key < limit and end <= limit

    def find_denied(self, keys: Collection[bytes]) -> bytes:
        """Return one of the keys that is not granted, or b"" if all are."""
        if not keys or self._has_within(min(keys), max(keys)):
            return b""
        return next((key for key in keys if not self._has_within(key, key)), b"")

    def _has_within(self, first: bytes, last: bytes) -> bool:
        """Return whether one of the intervals has both keys, and so all between them."""
        place = bisect_right(self._starts, first) - 1
        return place >= 0 and (self._ends[place] == _NO_END or last < self._ends[place])

    def _covers_empty(self, key: bytes, end: bytes) -> bool:
        if self._tree is None:
            self._tree = IntervalTree(
                (start, _NO_END if last == FROM_KEY else last or start + b"\0") for start, last in self._grants
            )
        return self._tree.finds(key, end)


def valid_grant(key: bytes, end: bytes) -> bool:
    """Return whether a range may be granted: one key, a range that is not empty, or all from a key on."""
    return bool(key) and (not end or end > key or end == FROM_KEY)
