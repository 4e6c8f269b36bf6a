"""Reads one bucket: a B+tree of pages, or a single leaf page stored inline in the parent's value.

A `Tree` shows one committed state and never changes. Any thread may read it while a read transaction pins that state.
Keys are compared as bytes.

`get` does a binary search in each page without decoding it. `Scan` is for bulk reads: it decodes one leaf page at a
time into two lists. Both read only the pages they need, so corruption elsewhere in the file goes unnoticed until
`check`.
"""

from bisect import bisect_left
from collections.abc import Iterator
from typing import Final

from quorate.interfaces import File
from quorate.sched.thresholds import thresholds
from quorate.storage.bolt.page import (
    BUCKET,
    BUCKET_FLAG,
    BUCKET_HEADER_SIZE,
    MAX_DEPTH,
    Leaf,
    Pages,
    count_of,
    is_branch,
)
from quorate.storage.bolt.residency import Misses, NotResidentError, Residency

NO_PAGE: Final = 0


class Tree:
    """One bucket: `root` is its root page, or NO_PAGE with the `inline` page, which lies at byte `base` of the file."""

    def __init__(self, pages: Pages, root: int, sequence: int, inline: bytes, base: int) -> None:
        self.pages = pages
        self.root = root
        self.sequence = sequence
        self.inline = inline
        self.base = base

    def get(self, key: bytes, file: File | None = None) -> bytes | None:
        """Return the value of a key; None when there is none, or when it names a bucket.

        With `file`, a long value that is not cached is read with one request, instead of a page fault for each page.
        """
        leaf = self._leaf_of(key)
        index, found = leaf.search(key)
        if not found:
            return None
        _, start, end = leaf.span(index)
        if file is not None and end - start >= thresholds().db_long_value_bytes:
            offset, length = leaf.base + start, end - start
            if 0 in file.cached(offset, length):
                file.prefetch([(offset, length)])
        return _plain_value(leaf, index)

    def get_many(self, keys: list[bytes], residency: Residency | None = None) -> list[bytes | None]:
        """Return the values of ascending keys, as `get` does. A key that follows the previous one needs no search.

        With `residency`, it raises NotResidentError instead of waiting for the disk.
        """
        values: list[bytes | None] = []
        leaf: Leaf | None = None
        index = 0
        for key in keys:
            index += 1
            if leaf is not None and index < leaf.count and leaf.compare(index, key) == 0:
                leaf.prefetch()
                found = True
            else:
                if leaf is None or not leaf.copy_reaches(key):
                    leaf = self._leaf_of(key, residency)
                index, found = leaf.search(key)
            values.append(_plain_value(leaf, index) if found else None)
        return values

    def bucket(self, name: bytes) -> Tree | None:
        """Return the bucket of that name within this one."""
        leaf = self._leaf_of(name)
        index, found = leaf.search(name)
        leaf.verify_keys()
        return bucket_at(leaf, index) if found and leaf.flags(index) & BUCKET_FLAG else None

    def buckets(self) -> Iterator[tuple[bytes, Tree]]:
        """Yield the buckets in this one, by name."""
        scan = Scan(self, b"", None)
        while scan.next_leaf():
            for index, flags in enumerate(scan.flags):
                if flags & BUCKET_FLAG:
                    yield scan.keys[index], open_bucket(self.pages, scan.values[index], scan.base)

    def check_top_level(self) -> None:
        """Raise CorruptError for a plain value in the root bucket. bbolt stores none, so a bucket has lost its flag."""
        for name, _ in self.range(b"", None, 1):
            raise self.pages.fault(self.root * self.pages.page_size, f"{name!r} at the top level is not a bucket")

    def range(self, start: bytes, end: bytes | None, limit: int = 0) -> list[tuple[bytes, bytes]]:
        """Return the pairs with start <= key < end in order, at most `limit` (0: all); buckets are left out."""
        found: list[tuple[bytes, bytes]] = []
        scan = Scan(self, start, end)
        while scan.next_leaf():
            scan.add_pairs(found)
            if limit and len(found) >= limit:
                return found[:limit]
        return found

    def part(self, start: bytes, end: bytes | None, limit: int) -> tuple[list[tuple[bytes, bytes]], bytes]:
        """Return the first pairs of a range, like `range`, and the key to resume at (b"" at the end).

        It returns at most `limit` pairs, and stops after the leaf page at which the values reach `db_part_bytes`. This
        bounds the time and memory of each call, whatever the size of the values.
        """
        found: list[tuple[bytes, bytes]] = []
        size = 0
        scan = Scan(self, start, end)
        while scan.next_leaf():
            scan.add_pairs(found)
            size += sum(map(len, scan.values))
            if found and (len(found) >= limit or size >= thresholds().db_part_bytes):
                del found[limit:]
                return found, found[-1][0] + b"\x00"
        return found, b""

    def last(self) -> tuple[bytes, bytes] | None:
        """Return the entry with the highest key, bucket or not."""
        leaf = self._leaf_of(None)
        return (leaf.key(leaf.count - 1), leaf.value(leaf.count - 1)) if leaf.count else None

    def visit(self, misses: Misses, start: bytes, end: bytes, size: int) -> bytes:
        """Pass the pages of [start, end) (b"": no end) to `misses` until it has seen `size` bytes.

        Return the key at which the other pages begin, or b"" if there are none.
        """
        return b"" if self.root == NO_PAGE else self._visit(misses, self.root, start, end, size, 0)

    def _visit(self, misses: Misses, pgid: int, start: bytes, end: bytes, size: int, depth: int) -> bytes:
        pages = self.pages
        page, base = misses.visit(pgid, depth), pgid * pages.page_size
        if page is None:
            return b""
        if depth == MAX_DEPTH:
            raise pages.fault(base, f"the tree is deeper than {MAX_DEPTH} pages")
        first = pages.child_index(page, base, start)
        last = count_of(page) - 1 if not end else first if end == start else pages.child_index(page, base, end)
        for index in range(first, last + 1):
            if index > first and misses.size >= size:
                return pages.branch_keys(page, base)[index]
            rest = self._visit(misses, pages.child(page, base, index), start, end, size, depth + 1)
            if rest:
                return rest
        return b""

    def inline_leaf(self) -> Leaf:
        """Return the only page of an inline bucket."""
        return Leaf(self.pages, self.inline, self.base, len(self.inline), False)

    def _leaf_of(self, key: bytes | None, residency: Residency | None = None) -> Leaf:
        """Return the leaf page that covers the key (the last leaf for None)."""
        pgid = self.root
        if pgid == NO_PAGE:
            return self.inline_leaf()
        pages = self.pages
        base = 0
        for _ in range(MAX_DEPTH):
            size = pages.page_size
            page = pages.branches.get(pgid)
            if page is None and residency is not None and not residency.has(pgid * size, size):
                raise NotResidentError(key)
            if page is None or pgid >= pages.high_water:
                page = pages.cached_head(pgid)
            if not is_branch(page):
                leaf = pages.leaf(page, pgid)
                if residency is not None and leaf.size > size and not residency.has(leaf.base, leaf.size):
                    raise NotResidentError(key)
                return leaf
            base = pgid * size
            index = max(count_of(page) - 1, 0) if key is None else pages.child_index(page, base, key)
            pgid = pages.child(page, base, index)
        raise pages.fault(base, f"the tree is deeper than {MAX_DEPTH} pages")


def _plain_value(leaf: Leaf, index: int) -> bytes | None:
    value = leaf.value(index)  # also of a bucket, because this verifies the key
    return None if leaf.flags(index) & BUCKET_FLAG else value


def bucket_at(leaf: Leaf, index: int) -> Tree:
    """Return the bucket that is the value of an element."""
    return open_bucket(leaf.pages, leaf.value(index), leaf.base + leaf.span(index)[1])


def open_bucket(pages: Pages, value: bytes, base: int) -> Tree:
    """Return the bucket whose header (and inline page) is `value`, read at byte `base` of the file."""
    if len(value) < BUCKET_HEADER_SIZE:
        raise pages.fault(base, "a bucket's value is shorter than its header")
    root, sequence = BUCKET.unpack_from(value)
    inline = b""
    if root == NO_PAGE:
        inline = value[BUCKET_HEADER_SIZE:]
        pages.check_inline(inline, base + BUCKET_HEADER_SIZE)
    return Tree(pages, root, sequence, inline, base + BUCKET_HEADER_SIZE)


class Leaves:
    """Iterates over a bucket's leaf pages in key order, from the one that covers `start`. Empty pages are skipped."""

    def __init__(self, tree: Tree, start: bytes) -> None:
        self.last = b""  # the highest key so far
        self._tree = tree
        self._pages = tree.pages
        self._start = start
        self._started = False
        # The path from the root: the branch pages, their offsets in the file, and the next child of each.
        self._branches: list[bytes] = []
        self._bases: list[int] = []
        self._next: list[int] = []

    def next(self) -> Leaf | None:
        """Return the next page, or None at the end."""
        while True:
            if not self._started:
                self._started = True
                leaf = self._descend(self._tree.root) if self._tree.root else self._tree.inline_leaf()
                self._start = b""
            else:
                pgid = self._next_child()
                if pgid < 0:
                    return None
                leaf = self._descend(pgid)
            if leaf.count:
                first = leaf.key(0)
                if first <= self.last:
                    text = f"keys are out of order: {first.hex()} follows {self.last.hex()}"
                    raise self._pages.fault(leaf.base, text)
                self.last = leaf.key(leaf.count - 1)
                return leaf

    def stop(self) -> None:
        """End the iteration without reading more pages."""
        while self._branches:
            self._pop()

    def _next_child(self) -> int:
        """Return the page to the right of the subtree that was walked last, or -1 at the end."""
        while self._branches:
            page = self._branches[-1]
            index = self._next[-1]
            if index < count_of(page):
                self._next[-1] = index + 1
                return self._pages.child(page, self._bases[-1], index)
            self._pop()
        return -1

    def _pop(self) -> None:
        self._branches.pop()
        self._bases.pop()
        self._next.pop()

    def _descend(self, pgid: int) -> Leaf:
        """Return the first leaf of the range under `pgid`, and record the path to it for finding the next leaves."""
        pages = self._pages
        base = 0
        for _ in range(MAX_DEPTH - len(self._next)):
            page = pages.head(pgid)
            if not is_branch(page):
                return pages.leaf(page, pgid)
            base = pgid * pages.page_size
            index = pages.child_index(page, base, self._start) if self._start else 0
            self._branches.append(page)
            self._bases.append(base)
            self._next.append(index + 1)
            pgid = pages.child(page, base, index)
        raise pages.fault(base or self._bases[-1], f"the tree is deeper than {MAX_DEPTH} pages")


class Scan:
    """Iterates over the leaf pages of a bucket in key order, for the range [start, end) (`end` None: no limit).

        scan = Scan(tree, b"", None)
        while scan.next_leaf():
            for key, value in zip(scan.keys, scan.values): ...

    After `next_leaf` returns True, `keys` and `values` are new lists with at least one pair. `flags` is empty if the
    page has no buckets, and otherwise has one item per pair. `base` is the page's offset in the file.
    """

    def __init__(self, tree: Tree, start: bytes, end: bytes | None) -> None:
        self.keys: list[bytes] = []
        self.values: list[bytes] = []
        self.flags: list[int] = []
        self.base = tree.base
        self.checks_layout = False  # see `Leaf.check_contiguous`
        self._leaves = Leaves(tree, start)
        self._start = start
        self._end = end

    def next_leaf(self) -> bool:
        """Step to the next leaf page that has pairs of the range; False at the end."""
        while True:
            leaf = self._leaves.next()
            if leaf is None:
                return False
            if self._decode(leaf):
                return True

    def add_pairs(self, found: list[tuple[bytes, bytes]]) -> None:
        """Add the leaf's plain pairs to a list."""
        if self.flags:
            for index, flags in enumerate(self.flags):
                if not flags & BUCKET_FLAG:
                    found.append((self.keys[index], self.values[index]))
        else:
            found.extend(zip(self.keys, self.values, strict=True))

    def _decode(self, leaf: Leaf) -> bool:
        keys: list[bytes] = []
        values: list[bytes] = []
        leaf.prefetch()
        if self.checks_layout:
            leaf.check_contiguous()
        for index in range(leaf.count):
            keys.append(leaf.key(index))
            values.append(leaf.value(index))
        flags = [leaf.flags(each) for each in range(leaf.count)] if leaf.has_flags() else []
        self.base = leaf.base
        if self._start:
            # Only the first leaf with pairs can hold keys below the start.
            first = bisect_left(keys, self._start)
            keys, values, flags = keys[first:], values[first:], flags[first:]
            if keys:
                self._start = b""
        if self._end is not None and keys and keys[-1] >= self._end:
            last = bisect_left(keys, self._end)
            keys, values, flags = keys[:last], values[:last], flags[:last]
            self._leaves.stop()
        self.keys = keys
        self.values = values
        self.flags = flags
        return bool(keys)
