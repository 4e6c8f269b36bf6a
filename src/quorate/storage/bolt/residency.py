"""Finds out which pages are not in the page cache, without touching them.

A thread that touches such a page of the mapping waits for the disk while it holds the GIL, which stops the event loop.
"""

import mmap
from typing import Final

from quorate.interfaces import File
from quorate.storage.bolt.page import PAGE_HEADER_SIZE, Pages, is_branch, overflow_of

BLOCK_BYTES: Final = 2 << 20  # checked together, so that a cached file needs few system calls

_GUESSED_BYTES_MAX: Final = 64 << 10  # a longer leaf counts as this in the average
_GAP_BYTES: Final = 8 << 10  # reading this much between two extents costs less than another request
_MEMORY_PAGE: Final[int] = mmap.PAGESIZE


class NotResidentError(Exception):
    """The lookup of a key, which is the argument, needs a page that is not in the page cache."""


class Residency:
    """What is known about one file. It becomes outdated as the kernel evicts pages, so it must not be kept for long."""

    def __init__(self, file: File, reused: bool) -> None:
        """If it is `reused` after pages have been read or written, each miss is checked again."""
        self.file = file
        self._reused = reused
        self._blocks: dict[int, bytes] = {}  # by number: the result of `File.cached`; empty if all of it is cached

    def has(self, offset: int, length: int) -> bool:
        """Return whether a part of the file is cached."""
        last = offset + length - 1
        for number in range(offset // BLOCK_BYTES, last // BLOCK_BYTES + 1):
            block, start = self._blocks.get(number), number * BLOCK_BYTES
            if block is None:
                found = self.file.cached(start, BLOCK_BYTES)
                block = self._blocks[number] = found if 0 in found else b""
            if block and 0 in block[max(offset - start, 0) // _MEMORY_PAGE : (last - start) // _MEMORY_PAGE + 1]:
                if not self._reused or 0 in self.file.cached(offset, length):
                    return False
                del self._blocks[number]  # it is outdated, probably for other pages too
                return True
        return True


class Misses:
    """Collects the extents (offset, length) that must be read before some pages can be used.

    Only a page's header tells its length and its children, so reading the extents may reveal further misses. These
    rounds share `requested`, the lengths by offset. No extent is requested twice, so the rounds end even if pages are
    evicted as fast as they are read.
    """

    def __init__(self, pages: Pages, residency: Residency, requested: dict[int, int], guess_min: int = 0) -> None:
        """A page of unknown length is guessed to be a little longer than the average leaf, and at least `guess_min`."""
        self.extents: list[tuple[int, int]] = []
        self.size = 0  # of the visited leaves, as far as it is known
        self.loaded = False
        self.guessed = False  # the length of some extent is a guess, so another round may find more
        self._pages = pages
        self._residency = residency
        self._requested = requested
        self._guess_min = guess_min
        self._counted: set[int] = set()  # the pages in `size`
        self._leaf_depth = -1  # of all leaves, once one has been seen

    def visit(self, pgid: int, depth: int) -> bytes | None:
        """Record a miss unless a whole page is cached. Return the page if it is a cached branch."""
        pages, page_size = self._pages, self._pages.page_size
        at = pgid * page_size
        if pgid in pages.branches or pgid >= pages.high_water:
            return pages.cached_head(pgid)
        if pgid in self._counted:
            return None
        # A branch that was evicted again is read by a page fault, because it would hide all pages below it.
        if not self._residency.has(at, page_size) and (at not in self._requested or depth == self._leaf_depth):
            length = max(1, pages.leaf_bytes * 5 // 4 // page_size) * page_size
            if at not in self._requested:
                self.guessed = True
                self._request(at, max(length, self._guess_min))
        else:
            header = pages.read(at, at + PAGE_HEADER_SIZE)
            if is_branch(header):
                return pages.head(pgid)
            length = page_size * min(overflow_of(header) + 1, pages.high_water - pgid)
            pages.leaf_bytes += (min(length, _GUESSED_BYTES_MAX) - pages.leaf_bytes) // 8
            self._leaf_depth = depth
            if length > self._requested.get(at, page_size) and not self._residency.has(at, length):
                self._request(at, length)
        self._counted.add(pgid)
        self.size += length
        return None

    def _request(self, offset: int, length: int) -> None:
        self._requested[offset] = length
        self.extents.append((offset, length))

    def load(self) -> None:
        """Read the extents into the page cache, nearby ones together. This blocks, and may run in any thread."""
        if self.loaded:
            return  # a starting member did not wait for the thread
        merged: list[tuple[int, int]] = []
        for offset, length in sorted(self.extents):
            if merged and offset <= merged[-1][0] + merged[-1][1] + _GAP_BYTES:
                first, before = merged[-1]
                merged[-1] = (first, max(before, offset + length - first))
            else:
                merged.append((offset, length))
        self._residency.file.prefetch(merged)
        self.loaded = True
