"""Reads a bucket whose leaves are damaged, for `quorate recover`. A member never reads like this.

Each element of a leaf has its own sum, so an element that matches it is right, whatever happened to the rest of the
page. If the header, the table or the sums are damaged, a single flipped bit is found by trying each bit against the
head sum. After larger damage the table is used as it is, and the leaf may have had more elements than were found.
"""

from collections.abc import Iterator
from typing import Final

from quorate.errors import CorruptError
from quorate.storage.bolt.page import (
    BRANCH,
    ELEMENT_SIZE,
    HEADER,
    LEAF,
    MAX_KEY_SIZE,
    PAGE_HEADER_SIZE,
    Leaf,
    Pages,
    count_of,
    has_sums,
    is_branch,
    table_of,
)
from quorate.storage.bolt.sums import SUM_SIZE, TAIL_SIZE, checksum, element_sum
from quorate.storage.bolt.tree import NO_PAGE, Tree

_MAX_DAMAGED_BYTES: Final = 64 << 20  # read for one element, whose size may be wrong


class Element:
    """A key and its value. Unless it `is_intact`, any of their bytes may be wrong."""

    def __init__(self, key: bytes, value: bytes, is_intact: bool = True, stored_sum: int = 0) -> None:
        self.key = key
        self.value = value
        self.is_intact = is_intact
        self._sum = stored_sum

    def original(self, value_bytes: int) -> Element | None:
        """Return what was written, if one bit has flipped in the key or in the first `value_bytes` of the value."""
        for key in _flips(self.key, len(self.key)):
            if element_sum(bytes(key), self.value) == self._sum:
                return Element(bytes(key), self.value)
        for value in _flips(self.value, value_bytes):
            if element_sum(self.key, value) == self._sum:
                return Element(self.key, bytes(value))
        return None


class SiftedLeaf:
    """What a leaf still holds. Its keys were at least `low`, and below `high` (b"": no bound)."""

    def __init__(self, low: bytes, high: bytes) -> None:
        self.low = low
        self.high = high
        self.elements: list[Element] = []
        self.is_damaged = False
        self.is_complete = True  # `elements` has one item for each that was written
        self.is_protected = True  # otherwise it has no sums, and its elements only count as intact

    def covers(self, key: bytes) -> bool:
        """Return whether a key is within the leaf's bounds."""
        return self.low <= key and (not self.high or key < self.high)


def sift(tree: Tree) -> Iterator[SiftedLeaf]:
    """Yield the leaves in order. Raises CorruptError for a damaged branch, possibly only after the last leaf."""
    pages = tree.pages
    if tree.root == NO_PAGE:  # it was verified as a value of its parent
        inline = SiftedLeaf(b"", b"")
        _read_intact(tree.inline_leaf(), inline)
        yield inline
        return
    seen: set[int] = set()
    leaf_depths: set[int] = set()
    unknown: dict[int, CorruptError] = {}  # by depth: pages that are too damaged to show whether they are leaves
    todo = [(tree.root, 0, b"", b"")]
    while todo:
        pgid, depth, low, high = todo.pop()
        base = pgid * pages.page_size
        if pgid in seen or not 2 <= pgid < pages.high_water:
            raise pages.fault(-1, f"page {pgid}: out of bounds, or multiple references")
        seen.add(pgid)
        found = SiftedLeaf(low, high)
        page = b""
        try:
            page = pages.head(pgid)
            if not is_branch(page):
                found.is_protected = has_sums(page)
                leaf = pages.leaf(page, pgid)
                _read_intact(leaf, found)
                if not found.is_protected:
                    _check_layout(leaf, found)
                leaf_depths.add(depth)
        except CorruptError as error:
            found = SiftedLeaf(low, high)
            _read_damaged(pages, pgid, found)
            if page or found.is_complete or any(each.is_intact for each in found.elements):
                leaf_depths.add(depth)
            elif pages.view[base + 8] == BRANCH:
                raise
            else:
                unknown[depth] = error
        if page and is_branch(page):
            children, bounds = pages.children(page, base), [low, *pages.branch_keys(page, base)[1:], high]
            for index in range(len(children) - 1, -1, -1):
                todo.append((children[index], depth + 1, bounds[index], bounds[index + 1]))
        else:
            yield found
    for depth in unknown.keys() - leaf_depths:
        raise unknown[depth]


def _read_intact(leaf: Leaf, found: SiftedLeaf) -> None:
    leaf.prefetch()
    found.elements = [Element(leaf.key(index), leaf.value(index)) for index in range(leaf.count)]


def _check_layout(leaf: Leaf, found: SiftedLeaf) -> None:
    """Find a wrong size or flag in a page without sums. Raises CorruptError if no element can be trusted."""
    leaf.check_contiguous()
    end, index = max(((leaf.span(each)[2], each) for each in range(leaf.count)), default=(PAGE_HEADER_SIZE, 0))
    found.is_damaged = leaf.has_flags() or leaf.size - end >= leaf.pages.page_size
    if end < leaf.size and leaf.read(end, end + 1) != b"\x00":
        found.is_damaged, found.elements[index].is_intact = True, False


def _read_damaged(pages: Pages, pgid: int, found: SiftedLeaf) -> None:
    base = pgid * pages.page_size
    page = pages.read(base, base + pages.page_size)
    first_position: int = table_of(1).unpack_from(page, PAGE_HEADER_SIZE)[1]
    implied = (first_position - TAIL_SIZE) // (ELEMENT_SIZE + SUM_SIZE)
    counts = [each for each in sorted({count_of(page), implied}) if each >= 0 and _head_size(each) <= len(page)]
    found.is_damaged, found.is_complete = True, False
    for count in counts:
        if head := _verified_head(page[: _head_size(count)]):
            # A page with valid sums and another ID was written to the wrong place, and none of it belongs here.
            if HEADER.unpack_from(head)[:3] == (pgid, LEAF, count):
                found.elements, found.is_complete = _elements(pages, base, head, count), True
            return
    for count in counts:
        elements = _elements(pages, base, page, count)
        if _intact_count(elements) > _intact_count(found.elements):
            found.elements = elements
            found.is_complete = counts == [count] and count == implied and _intact_count(elements) == count


def _intact_count(elements: list[Element]) -> int:
    return sum(each.is_intact for each in elements)


def _head_size(count: int) -> int:
    return PAGE_HEADER_SIZE + (ELEMENT_SIZE + SUM_SIZE) * count + TAIL_SIZE


def _verified_head(head: bytes) -> bytes:
    """Return a page up to its first key as it was written, or b"" if more than one bit has flipped."""
    if _is_sealed(memoryview(head)):
        return head
    for flipped in _flips(head, len(head)):
        if _is_sealed(flipped):
            return bytes(flipped)
    return b""


def _is_sealed(head: memoryview) -> bool:
    return checksum(head[:-SUM_SIZE], 0) == int.from_bytes(head[-SUM_SIZE:], "little")


def _flips(data: bytes, length: int) -> Iterator[memoryview]:
    """Yield the data with each bit of its first `length` bytes flipped. Each result is valid until the next one."""
    copy = bytearray(data)
    view = memoryview(copy)
    for at in range(min(length, len(data))):
        for bit in range(8):
            copy[at] = data[at] ^ (1 << bit)
            yield view
        copy[at] = data[at]


def _elements(pages: Pages, base: int, head: bytes, count: int) -> list[Element]:
    """Read the elements that a table describes. The size of the page is not used, because it may be wrong too."""
    table: tuple[int, ...] = table_of(count).unpack_from(head, PAGE_HEADER_SIZE)
    found = []
    for index in range(count):
        _, position, key_size, value_size = table[4 * index : 4 * index + 4]
        start = base + PAGE_HEADER_SIZE + ELEMENT_SIZE * index + position
        middle = start + key_size
        if key_size > MAX_KEY_SIZE or value_size > _MAX_DAMAGED_BYTES or middle + value_size > len(pages.view):
            found.append(Element(b"", b"", False))
            continue
        key, value = pages.read(start, middle), pages.read(middle, middle + value_size)
        at = PAGE_HEADER_SIZE + ELEMENT_SIZE * count + SUM_SIZE * index
        stored = int.from_bytes(head[at : at + SUM_SIZE], "little")
        found.append(Element(key, value, element_sum(key, value) == stored, stored))
    return found
