"""Sorts into exactly the order that Go's `sort.Sort` produces.

Go's sort is not stable for more than 12 items, but it is deterministic. Where etcd stores its result, the order of
equal items is replicated state, so Quorate must move every item as Go does. Everywhere else, use `sorted`.

The algorithm is pattern-defeating quicksort (Orson Peters, arXiv:2106.05123) with the parameters of Go 1.19 and later.
Every constant and every tie-break below affects the result. `tests/compat/auth/test_go_sort.py` compares it with Go's.
"""

from collections.abc import Callable, Iterable
from typing import Final

# These are part of the result, not tuning parameters.
STABLE_MAX: Final = 12  # a span of at most this length is sorted by insertion, which is stable
_LONG: Final = 50  # from this length on, a pivot is chosen from nine samples, and nearly sorted spans are repaired
_REPAIRS: Final = 5
_MASK64: Final = (1 << 64) - 1


def go_sorted[T](items: Iterable[T], less: Callable[[T, T], bool]) -> list[T]:
    """Return the items in ascending order, with equal items arranged as by Go's `sort.Sort`."""
    result = list(items)
    _Sorter(result, less).sort(0, len(result), len(result).bit_length())
    return result


class _Sorter[T]:
    """Sorts a list in place. Methods take positions, and a span is the half-open range from `start` to `end`."""

    def __init__(self, items: list[T], less: Callable[[T, T], bool]) -> None:
        self._items = items
        self._less = less
        self._inversions = 0  # among the samples for the current pivot

    def _below(self, one: int, other: int) -> bool:
        return self._less(self._items[one], self._items[other])

    def _swap(self, one: int, other: int) -> None:
        items = self._items
        items[one], items[other] = items[other], items[one]

    def sort(self, start: int, end: int, attempts: int) -> None:
        """Sort a span. After `attempts` lopsided splits, heapsort takes over, which bounds the time."""
        lopsided = moved = False  # describe the previous split
        while end - start > STABLE_MAX:
            if attempts == 0:
                self._heapsort(start, end)
                return
            if lopsided:
                self._scatter(start, end)
                attempts -= 1
            pivot, ascending = self._choose_pivot(start, end)
            if ascending and not lopsided and not moved and self._repair(start, end):
                return
            self._swap(start, pivot)
            if start > 0 and not self._below(start - 1, start):
                # No item of the span is below its predecessor, so the items that equal the pivot are the smallest.
                start, _ = self._split(start, end, self._is_at_most)
                continue
            upper, moved = self._split(start, end, self._below)
            middle = upper - 1
            self._swap(start, middle)
            lopsided = min(middle - start, end - middle) < (end - start) // 8
            if middle - start < end - middle:
                self.sort(start, middle, attempts)
                start = upper
            else:
                self.sort(upper, end, attempts)
                end = middle
        for position in range(start + 1, end):
            self._move_left(position, start)

    def _is_at_most(self, one: int, other: int) -> bool:
        return not self._below(other, one)

    def _move_left(self, position: int, start: int) -> None:
        """Move an item to the left, past all greater items next to it."""
        while position > start and self._below(position, position - 1):
            self._swap(position, position - 1)
            position -= 1

    def _split(self, start: int, end: int, goes_left: Callable[[int, int], bool]) -> tuple[int, bool]:
        """Divide the items after the pivot at `start`. Return where the right part begins, and whether any moved."""
        left, right, moved = start + 1, end - 1, False
        while left <= right:
            if goes_left(left, start):
                left += 1
                continue
            while left <= right and not goes_left(right, start):
                right -= 1
            if left < right:
                self._swap(left, right)
                left, right, moved = left + 1, right - 1, True
        return left, moved

    def _choose_pivot(self, start: int, end: int) -> tuple[int, bool]:
        """Return the pivot's position, and whether the samples ascend. Reverse a span if nine samples descend."""
        self._inversions = 0
        samples = [start + (end - start) // 4 * quarter for quarter in (1, 2, 3)]
        if end - start >= _LONG:
            samples = [self._median([each - 1, each, each + 1]) for each in samples]
        pivot = self._median(samples)
        if self._inversions == 4 * 3:  # all three comparisons of all four medians
            self._items[start:end] = self._items[start:end][::-1]
            return start + end - 1 - pivot, True
        return pivot, self._inversions == 0

    def _median(self, positions: list[int]) -> int:
        """Return which of three positions holds the middle item, and count the inversions among them."""
        for first in (0, 1, 0):
            if self._below(positions[first + 1], positions[first]):
                positions[first], positions[first + 1] = positions[first + 1], positions[first]
                self._inversions += 1
        return positions[1]

    def _repair(self, start: int, end: int) -> bool:
        """Put a few misplaced items of a long span in their places. Return True if it is known to be sorted."""
        position = start + 1
        for _ in range(_REPAIRS):
            while position < end and not self._below(position, position - 1):
                position += 1
            if position == end or end - start < _LONG:
                return position == end
            self._swap(position, position - 1)
            self._move_left(position - 1, start)
            following = position + 1
            while following < end and self._below(following, following - 1):
                self._swap(following, following - 1)
                following += 1
        return False

    def _scatter(self, start: int, end: int) -> None:
        """Exchange three items in the middle for others, chosen by an xorshift generator seeded with the length."""
        length = end - start
        state = length
        for offset in (-1, 0, 1):
            state ^= (state << 13) & _MASK64
            state ^= state >> 7
            state ^= (state << 17) & _MASK64
            chosen = state % (1 << length.bit_length()) % length
            self._swap(start + length // 4 * 2 + offset, start + chosen)

    def _heapsort(self, start: int, end: int) -> None:
        for node in range((end - start) // 2, -1, -1):
            self._sink(start, node, end - start)
        for size in range(end - start - 1, 0, -1):
            self._swap(start, start + size)
            self._sink(start, 0, size)

    def _sink(self, start: int, node: int, size: int) -> None:
        """Move a node down in the max-heap of `size` items at `start`. Of two equal children, the left one rises."""
        while 2 * node + 1 < size:
            child = 2 * node + 1
            if child + 1 < size and self._below(start + child, start + child + 1):
                child += 1
            if not self._below(start + node, start + child):
                return
            self._swap(start + node, start + child)
            node = child
