"""The latest births and deaths of keys: by how much the number of keys in a range has changed since a revision.

They are logged as they happen, in blocks. When a block is full, its keys are sorted, too:

    as it happened   [ m+ a+ x+ a- ]  [ b+ x- c+ a+ ]  [ k+ d+        the last one is not full yet
    born             [ a m x       ]  [ a b c       ]
    died             [ a           ]  [ x           ]

A full block is counted by bisection. Every key is looked at only in the last one, and in that where the revision is.
Long keys fill a block sooner, and the oldest blocks go when all have BYTES_MAX: the log may be all that still has them.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from typing import Final

BYTES_MAX: Final = 32 << 20
BLOCK_BYTES: Final = 1 << 20


class _Block:
    """Some births and deaths."""

    def __init__(self) -> None:
        self.key_count_log = array("q")  # main * 2 + 1 where a key was born, main * 2 where one died; mains ascend
        self.keys: list[bytes] = []
        self.size = 0  # bytes of the keys
        self._born: list[bytes] = []
        self._died: list[bytes] = []

    def close(self) -> None:
        """Sort the keys: the block is full."""
        for place, key in enumerate(self.keys):
            if self.key_count_log[place] & 1:
                self._born.append(key)
            else:
                self._died.append(key)
        self._born.sort()
        self._died.sort()

    def net_births(self, start: bytes, end: bytes) -> int:
        """Return births less deaths in the range, of a full block."""
        return _count(self._born, start, end) - _count(self._died, start, end)

    def net_births_from(self, place: int, start: bytes, end: bytes) -> int:
        """Return the same of any block, from a place on."""
        net = 0
        for at in range(place, len(self.keys)):
            key = self.keys[at]
            if key >= start and (not end or key < end):
                net += 1 if self.key_count_log[at] & 1 else -1
        return net


def _count(keys: list[bytes], start: bytes, end: bytes) -> int:
    if not keys:
        return 0
    high = bisect_left(keys, end) if end else len(keys)
    return max(0, high - bisect_left(keys, start))


class KeyCountLog:
    """The log. It has the last `blocks` blocks of `size` births and deaths each, or fewer when the keys are long."""

    def __init__(self, blocks: int, size: int) -> None:
        self.since = 0  # it is complete for what happened after this main revision
        self._kept = blocks
        self._size = size
        self._bytes = 0  # of the keys in full blocks
        self._blocks = [_Block()]
        self._firsts = [0]  # of each block the first flip; 0 when there is none yet

    def add(self, key: bytes, flip: int) -> None:
        """Add main * 2 + 1 for a birth, main * 2 for a death."""
        block = self._blocks[-1]
        if len(block.keys) == self._size or block.size >= BLOCK_BYTES:
            block.close()
            self._bytes += block.size
            block = _Block()
            self._blocks.append(block)
            self._firsts.append(flip)
            while len(self._blocks) > self._kept or self._bytes > BYTES_MAX:
                self.since = self._blocks[0].key_count_log[-1] >> 1
                self._bytes -= self._blocks[0].size
                del self._blocks[0]
                del self._firsts[0]
        block.key_count_log.append(flip)
        block.keys.append(key)
        block.size += len(key)

    def looks(self, rev: int) -> int:
        """Return at how many keys and full blocks `net_births` looks."""
        at, place = self._find(rev)
        last = len(self._blocks) - 1
        looks = len(self._blocks[at].keys) - place
        return looks if at == last else looks + last - 1 - at + len(self._blocks[last].keys)

    def net_births(self, start: bytes, end: bytes, rev: int) -> int:
        """Return births less deaths in [start, end) after `rev`, which is `since` or later; b"": no end."""
        at, place = self._find(rev)
        blocks = self._blocks
        last = len(blocks) - 1
        net = blocks[at].net_births_from(place, start, end)
        if at < last:
            for full in range(at + 1, last):
                net += blocks[full].net_births(start, end)
            net += blocks[last].net_births_from(0, start, end)
        return net

    def _find(self, rev: int) -> tuple[int, int]:
        """Return the block, and the place in it, where what happened after `rev` begins."""
        after = (rev + 1) * 2
        at = max(0, bisect_left(self._firsts, after) - 1)
        return at, bisect_left(self._blocks[at].key_count_log, after)
