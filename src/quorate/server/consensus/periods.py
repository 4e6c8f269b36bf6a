"""Remembers when the member was busy with one kind of work, so that a slow request's wait can be explained later.

Recording costs two stores per period, and nothing per request.
"""

from array import array
from typing import Final

KEPT: Final = 8192  # at 1,000 fsyncs per second, these cover more than the request timeout


class Periods:
    """The latest KEPT periods. They do not overlap."""

    def __init__(self) -> None:
        self._ends = array("q", bytes(8 * KEPT))
        self._sums = array("q", bytes(8 * KEPT))  # the total length of all periods up to and including each
        self._count = 0
        self._sum_ns = 0
        self._forgotten_ns = 0  # the total length of those that are no longer kept
        self.started_ns = -1  # the start of the current period; negative if there is none

    def add(self, from_ns: int, to_ns: int) -> None:
        """Record a period, which ends the current one."""
        place = self._count % KEPT
        if self._count >= KEPT:
            self._forgotten_ns = self._sums[place]
        self._sum_ns += to_ns - from_ns
        self._ends[place] = to_ns
        self._sums[place] = self._sum_ns
        self._count += 1
        self.started_ns = -1

    def within(self, from_ns: int, to_ns: int, current: bool) -> int:
        """Return how much of a time span the periods cover. With `current`, the unfinished period counts too."""
        covered = self._until(to_ns) - self._until(from_ns)
        if current and self.started_ns >= 0:
            covered += max(0, to_ns - max(from_ns, self.started_ns))
        return covered

    def _until(self, at_ns: int) -> int:
        """Return the total length of the periods before a time."""
        first = low = max(0, self._count - KEPT)
        high = self._count
        while low < high:  # find the first period that ends after that time
            middle = (low + high) // 2
            if self._ends[middle % KEPT] > at_ns:
                high = middle
            else:
                low = middle + 1
        if low == self._count:
            return self._sum_ns
        before: int = self._sums[(low - 1) % KEPT] if low > first else self._forgotten_ns
        partly: int = self._sums[low % KEPT] - (self._ends[low % KEPT] - at_ns)
        return max(before, partly)
