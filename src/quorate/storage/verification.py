"""Verifies all reachable pages of a pinned state in the order of the file, in a thread that may wait for the disk.

In that order it can follow the sending of a snapshot, while those pages are cached. It first finds the leaves from the
branch pages: if one child of a branch is a leaf, so are the others. A wrong guess changes only the order.

A page fault would hold the GIL, and so stop the event loop. Pages are therefore prefetched before they are touched.
"""

from collections.abc import Iterator
from typing import Final

from quorate.base.gil import let_threads_run
from quorate.sched.thresholds import thresholds
from quorate.storage.bolt.page import PAGE_HEADER_SIZE, overflow_of
from quorate.storage.bolt.reach import Reach
from quorate.storage.bolt.tx import ReadTx

_SEARCH_SHARE: Final = 8  # the search for leaves reads at random, so its steps are this much shorter


class Verification:
    """The verification of one state. The constructor and `step` block, and raise CorruptError."""

    def __init__(self, tx: ReadTx) -> None:
        self._file = tx.file
        self._pages = tx.pages
        self._reach = Reach(tx.pages, tx.meta, verifies=True)
        self._siblings: list[list[int]] = [[tx.meta.root]]  # pages of unknown kind
        self._leaves = bytearray(tx.meta.high_water)  # 1 for each leaf that waits for its turn
        self._next = 0  # the first page whose turn has not come
        self._evicted = 0  # the verified bytes when the mapping was last evicted

    def step(self, size: int, end: int) -> bool:
        """Verify about `size` bytes, but no leaf that waits at or after the offset `end`. Return False when done."""
        page_size = self._pages.page_size
        if self._siblings:
            self._search(size // _SEARCH_SHARE)
        else:
            self._verify_leaves(min(self._next + max(1, size // page_size), end // page_size, len(self._leaves)))
        if self._reach.size - self._evicted >= thresholds().db_verify_evict_bytes:
            self._evicted = self._reach.size
            self._file.evict_map()
        return bool(self._siblings) or self._next < len(self._leaves)

    def _search(self, size: int) -> None:
        end = self._reach.size + size
        while self._siblings and self._reach.size <= end:
            siblings = self._siblings.pop()
            pgid = siblings.pop()
            self._fetch(pgid, pgid)
            if not self._visit(pgid):
                siblings = [each for each in siblings if not self._postpone(each)]
            if siblings:
                self._siblings.append(siblings)

    def _postpone(self, pgid: int) -> bool:
        """Let a leaf wait for its turn, unless that has passed, or the reference is invalid."""
        if not self._next <= pgid < len(self._leaves) or self._leaves[pgid]:
            return False
        self._leaves[pgid] = 1
        return True

    def _verify_leaves(self, stop: int) -> None:
        pgid = self._leaves.find(1, self._next, stop)
        if pgid >= 0:
            self._fetch(pgid, self._leaves.rfind(1, pgid, stop))
        while pgid >= 0:
            self._visit(pgid)
            pgid = self._leaves.find(1, pgid + 1, stop)
        self._next = max(self._next, stop)

    def _visit(self, pgid: int) -> bool:
        """Verify a page, and return whether it is a branch."""
        found: list[int] = []
        if self._reach.visit(pgid, found):
            self._siblings.append(found)
            return True
        for root in found:
            self._siblings.append([root])
        return False

    def _fetch(self, first: int, last: int) -> None:
        """Read the pages from `first` to `last` into the page cache, with the overflow of the last one."""
        pages, size = self._pages, self._pages.page_size
        if last < pages.high_water:
            at = last * size
            self._prefetch(first * size, at + size)
            if overflow := overflow_of(pages.read(at, at + PAGE_HEADER_SIZE)):
                self._prefetch(at + size, min(last + 1 + overflow, pages.high_water) * size)

    def _prefetch(self, start: int, end: int) -> None:
        if 0 in self._file.cached(start, end - start):
            self._file.prefetch([(start, end - start)])


def verified_chunks(tx: ReadTx, size: int) -> Iterator[bytes]:
    """Yield the chunks of `ReadTx.stream`, the last one only if all reachable pages verify. Raises CorruptError."""
    verification, end = Verification(tx), 0
    for chunk in tx.stream(size):
        end += len(chunk)
        while verification.step(2 * size, end) and end == tx.size:  # twice the size, to catch up after the search
            let_threads_run()
        yield chunk
