"""Finds out which pages are not in the page cache, without touching them.

A thread that touches such a page of the mapping waits for the disk while it holds the GIL, which stops the event loop.
"""

from __future__ import annotations

import mmap
from typing import Final

from quorate.interfaces import File
from quorate.storage.bolt.page import PAGE_HEADER_SIZE, Pages, is_branch, overflow_of

BLOCK_BYTES: Final = 2 << 20  # checked together, so that a cached file needs few system calls
GUESSED_BYTES: Final = 32 << 10  # read for a page of unknown length: a leaf with two large pods

_MEMORY_PAGE: Final[int] = mmap.PAGESIZE


class NotResidentError(Exception):
    """A read needs a page that is not in the page cache."""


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
                return self._reused and 0 not in self.file.cached(offset, length)
        return True

    def require(self, offset: int, length: int) -> None:
        """Raise NotResidentError unless a part of the file is cached."""
        if not self.has(offset, length):
            raise NotResidentError


class Misses:
    """Collects the extents (offset, length) that must be read before some pages can be used.

    Only a page's header tells its length and its children, so reading the extents may reveal further misses.
    """

    def __init__(self, pages: Pages, residency: Residency) -> None:
        self.extents: list[tuple[int, int]] = []
        self.size = 0  # of the visited pages, as far as it is known
        self.loaded = False
        self._pages = pages
        self._residency = residency

    def visit(self, pgid: int) -> bytes | None:
        """Record a miss unless a whole page is cached. Return the page if it is a cached branch."""
        pages = self._pages
        at, length = pgid * pages.page_size, pages.page_size
        if pgid in pages.branches or pgid >= pages.high_water:
            return pages.cached_head(pgid)
        if not self._residency.has(at, length):
            self.size += length
            self.extents.append((at, max(length, GUESSED_BYTES)))
            return None
        header = pages.read(at, at + PAGE_HEADER_SIZE)
        length *= min(overflow_of(header) + 1, pages.high_water - pgid)
        self.size += length
        if not self._residency.has(at, length):
            self.extents.append((at, length))
            return None
        return pages.head(pgid) if is_branch(header) else None

    def load(self) -> None:
        """Read the extents into the page cache, adjacent ones together. This blocks, and may run in any thread."""
        if self.loaded:
            return  # a starting member did not wait for the thread
        merged: list[tuple[int, int]] = []
        for offset, length in sorted(self.extents):
            if merged and offset <= merged[-1][0] + merged[-1][1]:
                first, before = merged[-1]
                merged[-1] = (first, max(before, offset + length - first))
            else:
                merged.append((offset, length))
        self._residency.file.prefetch(merged)
        self.loaded = True
