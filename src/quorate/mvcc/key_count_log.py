"""A log of recent key creates and deletes, used to compute how a range's key count has changed since a revision.

Events are appended in blocks. When a block is full, its keys are also sorted:

    in order         [ m+ a+ x+ a- ]  [ b+ x- c+ a+ ]  [ k+ d+        the last block is not full yet
    created          [ a m x       ]  [ a b c       ]
    deleted          [ a           ]  [ x           ]

A full block is counted by binary search. Only the last block and the block that contains the revision are scanned key
by key. The log may hold the last reference to a key. So long keys fill a block sooner, and the oldest blocks are
dropped when they are compacted, or when the keys exceed `count_log_bytes`.
"""

from array import array
from bisect import bisect_left

from quorate.mvcc.untracked import untracked
from quorate.sched.thresholds import thresholds


class _Block:
    """A block of creates and deletes."""

    def __init__(self) -> None:
        self.events = array("q")  # main * 2 + 1 for a create, main * 2 for a delete; mains ascend
        self.keys: list[bytes] = untracked([])
        self.size = 0  # bytes of the keys
        self._created: list[bytes] = untracked([])
        self._deleted: list[bytes] = untracked([])

    def close(self) -> None:
        """Sort the keys: the block is full."""
        for place, key in enumerate(self.keys):
            if self.events[place] & 1:
                self._created.append(key)
            else:
                self._deleted.append(key)
        self._created.sort()
        self._deleted.sort()

    def net_creates(self, start: bytes, end: bytes) -> int:
        """Return creates minus deletes in the range. The block must be full."""
        return _count(self._created, start, end) - _count(self._deleted, start, end)

    def net_creates_from(self, place: int, start: bytes, end: bytes) -> int:
        """Return creates minus deletes in the range, from position `place` on, in any block."""
        net = 0
        for at in range(place, len(self.keys)):
            key = self.keys[at]
            if key >= start and (not end or key < end):
                net += 1 if self.events[at] & 1 else -1
        return net


def _count(keys: list[bytes], start: bytes, end: bytes) -> int:
    if not keys:
        return 0
    high = bisect_left(keys, end) if end else len(keys)
    return max(0, high - bisect_left(keys, start))


class KeyCountLog:
    """Keeps the last `blocks` blocks of `size` events each, or fewer events if the keys are long."""

    def __init__(self, blocks: int, size: int) -> None:
        self.since = 0  # the log has every event after this main revision
        self._kept = blocks
        self._size = size
        self._bytes = 0  # of the keys in full blocks
        self._blocks = [_Block()]
        self._firsts = [0]  # the first event of each block; 0 for the initial block

    def add(self, key: bytes, event: int) -> None:
        """Add an event: main * 2 + 1 for a create, main * 2 for a delete."""
        block = self._blocks[-1]
        if len(block.keys) == self._size or block.size >= thresholds().count_log_block_bytes:
            block.close()
            self._bytes += block.size
            block = _Block()
            self._blocks.append(block)
            self._firsts.append(event)
            while len(self._blocks) > self._kept or self._bytes > thresholds().count_log_bytes:
                self._drop_oldest()
        block.events.append(event)
        block.keys.append(key)
        block.size += len(key)

    def compact(self, rev: int) -> None:
        """Drop the oldest block if it has no event after `rev`. One block per call keeps a compaction's steps short."""
        if len(self._firsts) > 1 and self._firsts[1] >> 1 <= rev:
            self._drop_oldest()

    def _drop_oldest(self) -> None:
        self.since = self._blocks[0].events[-1] >> 1
        self._bytes -= self._blocks[0].size
        del self._blocks[0]
        del self._firsts[0]

    def looks(self, rev: int) -> int:
        """Return how many keys and full blocks `net_creates` has to examine."""
        at, place = self._find(rev)
        last = len(self._blocks) - 1
        looks = len(self._blocks[at].keys) - place
        return looks if at == last else looks + last - 1 - at + len(self._blocks[last].keys)

    def net_creates(self, start: bytes, end: bytes, rev: int) -> int:
        """Return creates minus deletes in [start, end) after `rev`, which must not precede `since`; b"": no end."""
        at, place = self._find(rev)
        blocks = self._blocks
        last = len(blocks) - 1
        net = blocks[at].net_creates_from(place, start, end)
        if at < last:
            for full in range(at + 1, last):
                net += blocks[full].net_creates(start, end)
            net += blocks[last].net_creates_from(0, start, end)
        return net

    def _find(self, rev: int) -> tuple[int, int]:
        """Return the block and position of the first event after `rev`."""
        after = (rev + 1) * 2
        at = max(0, bisect_left(self._firsts, after) - 1)
        return at, bisect_left(self._blocks[at].events, after)
