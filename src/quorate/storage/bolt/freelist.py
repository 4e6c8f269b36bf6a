"""Tracks which pages are in use, free, or waiting for their last reader to close.

Pages that write transaction T passes to `free` can be allocated again only after `release` finds no open read
transaction older than T. `release` runs when a write transaction begins, so no commit is in flight.

The state is one byte per page: 0 in use, 1 free, 2 waiting. Two million pages (8 GiB) cost 2 MB. Finding a run of free
pages is a byte-string search at the speed of memchr. The lowest run is used first, which keeps the file short and
related writes adjacent. A stretch of pages where a search failed is skipped until one of its pages is freed, so that
many multi-page values do not search the same holes. bbolt's `array` and `hashmap` freelists differ from this only in
memory.

A reader that stays open for minutes, such as a snapshot, must not make the file grow. A page that was both allocated
and freed after the newest older reader began is therefore free immediately (bbolt: internal/freelist/shared.go,
releaseRange). For this, `born` records which transaction allocated a page while an older reader is open. The decision
is made once per transaction. Pages left in `waiting` cost no time until the readers close.
"""

from collections import deque
from typing import Final

from quorate.sched.thresholds import thresholds

USED: Final = 0
FREE: Final = 1
WAITING: Final = 2


_FREE_BYTE: Final = b"\x01"


def all_free(pages: int) -> bytearray:
    """Return the states with which a search for the pages in use begins."""
    return bytearray(_FREE_BYTE) * pages


class Freelist:
    """The state of every page below the high-water mark."""

    def __init__(self, state: bytearray, stretch: int = 0) -> None:
        stretch = stretch or thresholds().db_stretch_pages
        self.state = state
        self.stretch = stretch
        # For each stretch, an upper bound on the length of free runs that start in it. Used for runs up to `stretch`.
        self.longest = [stretch] * (len(state) // stretch + 1)
        self.free_count = state.count(_FREE_BYTE)
        self.waiting_count = 0
        # What the last transaction freed: page, count, transaction that allocated it (0: long ago), page, count, ...
        self.freed: dict[int, list[int]] = {}
        # What waits for readers, ascending by transaction: page, count, page, count, ...
        self.waiting: deque[tuple[int, list[int]]] = deque()
        self.born: dict[int, int] = {}
        self.lowest = 0  # no page below it is free
        self._search_from: dict[int, int] = {}  # by run length: no such run starts below it; reset when pages are freed

    def allocate(self, count: int) -> int:
        """Take a run of free pages and return its first, or 0 when there is none."""
        if self.free_count < count:
            return 0
        if count == 1:
            page = self.state.find(_FREE_BYTE, self.lowest)
            self.lowest = page + 1
            self.state[page] = USED
        else:
            page = self._find_run(count)
            if page < 0:
                return 0
            self._mark(page, count, USED)
        self.free_count -= count
        return page

    def _mark(self, page: int, count: int, value: int) -> None:
        state = self.state
        for each in range(page, page + count):
            state[each] = value

    def _find_run(self, count: int) -> int:
        """Return the first page of the lowest run of `count` free pages, -1 when there is none."""
        run = _FREE_BYTE * count
        if count > self.stretch:
            return self.state.find(run, self.lowest)
        longest = self.longest
        lowest = max(self.lowest, self._search_from.get(count, 0))
        for number in range(lowest // self.stretch, len(longest)):
            if longest[number] >= count:
                begin = number * self.stretch
                page = self.state.find(run, max(begin, lowest), begin + self.stretch + count - 1)
                if page >= 0:
                    self._search_from[count] = page + count
                    return page
                longest[number] = count - 1
        return -1

    def grow(self, count: int) -> int:
        """Move the high-water mark up by `count` pages in use, and return the first of them."""
        page = len(self.state)
        self.state += bytes(count)
        while len(self.longest) * self.stretch < len(self.state):
            self.longest.append(0)
        return page

    def free(self, txid: int, page: int, count: int) -> bool:
        """Let a run of pages wait for the readers older than `txid`; False when they were not all in use."""
        state = self.state
        for each in range(page, page + count):
            if each >= len(state) or state[each] != USED:
                return False
        self._mark(page, count, WAITING)
        self.waiting_count += count
        entry = self.freed.get(txid)
        if entry is None:
            entry = self.freed[txid] = []
        entry.append(page)
        entry.append(count)
        entry.append(self.born.pop(page, 0))
        return True

    def release(self, readers: list[int]) -> None:
        """Free the pages that no reader can see. `readers` are the transaction IDs of the open read transactions.

        After a long-lived reader closes, its pages are freed in parts, one part per call.
        """
        oldest = min(readers) if readers else -1
        self._forget_born(oldest)
        for txid, entry in self.freed.items():
            self._settle(txid, entry, max([reader for reader in readers if reader < txid], default=-1))
        self.freed = {}
        released = 0
        while (
            self.waiting and released < thresholds().db_release_runs and (not readers or self.waiting[0][0] <= oldest)
        ):
            runs = self.waiting.popleft()[1]
            for at in range(0, len(runs), 2):
                self._make_free(runs[at], runs[at + 1])
            released += len(runs) // 2

    def _forget_born(self, oldest: int) -> None:
        """Drop the `born` entries of pages that all current and future readers see. `oldest` is -1 without readers."""
        seen: list[int] = []
        for page, txid in self.born.items():  # ascending by transaction
            if txid > oldest >= 0:
                break
            seen.append(page)
        for page in seen:
            del self.born[page]

    def _settle(self, txid: int, entry: list[int], youngest: int) -> None:
        """Free what was allocated after the youngest reader older than `txid` (-1: none); the rest waits."""
        rest: list[int] = []
        for at in range(0, len(entry), 3):
            if entry[at + 2] > youngest:
                self._make_free(entry[at], entry[at + 1])
            else:
                rest += [entry[at], entry[at + 1]]
        if rest:
            self.waiting.append((txid, rest))

    def _make_free(self, page: int, count: int) -> None:
        self._mark(page, count, FREE)
        if self._search_from:
            self._search_from.clear()
        self.waiting_count -= count
        self.free_count += count
        self.lowest = min(self.lowest, page)
        first = page // self.stretch
        last = (page + count - 1) // self.stretch
        if first and self.state[first * self.stretch - 1] == FREE:
            first -= 1  # a run that starts in the previous stretch may continue into this one
        for number in range(first, last + 1):
            self.longest[number] = self.stretch

    def undo(self, txid: int, taken: list[int], high_water: int) -> None:
        """Undo a failed transaction: restore the pages it freed, and free the runs in `taken` (page, count, ...)."""
        entry = self.freed.pop(txid, [])
        for at in range(0, len(entry), 3):
            page, count = entry[at], entry[at + 1]
            self._mark(page, count, USED)
            self.waiting_count -= count
            if entry[at + 2]:
                self.born[page] = entry[at + 2]
        for at in range(0, len(taken), 2):
            page, count = taken[at], taken[at + 1]
            self.born.pop(page, None)
            if page < high_water:
                self.waiting_count += count
                self._make_free(page, count)
        del self.state[high_water:]
