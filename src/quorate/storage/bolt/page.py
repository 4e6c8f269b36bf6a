"""The page formats of a bbolt file, and verified access to pages through the memory map.

`Pages` shows one committed state of a file. Everything that it reads is bounds-checked, and compared with the page's
checksums (see `sums`). A violation raises LocalDamageError with the file and offset. A `Leaf` is read in place: only
its header, its element table and the requested keys and values are copied out of the map, and verified each time.
Lookups cache the verified branch pages, and search them without allocating.

Source of the format: bbolt internal/common/{page,meta,inode,bucket}.go. Everything is little-endian. The page size is
that of the machine that created the file (4096 on amd64) and is stored in the meta pages. A page that needs more space
is followed by `overflow` more pages without headers.

    page header, 16 bytes
    | u64 page id | u16 flags | u16 count | u32 overflow |
      flags: 1 branch, 2 leaf, 4 meta, 0x10 freelist; exactly one

    branch page: `count` elements, then the keys; pos is relative to the start of its element
    | u32 pos | u32 key size | u64 child page id |

    leaf page: `count` elements, then each key followed by its value; flags: 1 = the value is a bucket
    | u32 flags | u32 pos | u32 key size | u32 value size |

    bucket (the value of a flagged leaf element); root 0: an inline leaf page with id 0 follows
    | u64 root page id | u64 sequence |

    meta page (pages 0 and 1; transaction T writes page T % 2), after the page header; the checksum is FNV-1a 64 over
    the 56 bytes before it
    | u32 magic ED0CDAED | u32 version 2 | u32 page size | u32 flags 0 | u64 root | u64 sequence | u64 freelist
    | u64 high water | u64 txid | u64 checksum |
      high water: the first page id that was never used; freelist: 2^64-1 when it is not kept in the file

    freelist page: u64 ids, ascending; count 0xFFFF: the first u64 is the count and the ids follow it

Example, the meta that transaction 1 leaves in a fresh file (root page 3, freelist in page 2, high water 4):

    edda0ced 02000000 00100000 00000000 0300000000000000 0000000000000000
    0200000000000000 0400000000000000 0100000000000000 0f4879511a354c26

Pages that bbolt has written have no checksums. There, a flipped bit in a key or value goes undetected unless it breaks
the key order, and `check` detects flipped bits in headers, element tables and page references.
"""

import struct
from typing import Final

from librt.strings import read_u32_le, read_u64_be, read_u64_le
from mypy_extensions import mypyc_attr

from quorate.errors import LocalDamageError
from quorate.sched.thresholds import thresholds
from quorate.storage.bolt.naming import describe_entry
from quorate.storage.bolt.sums import SUM_SIZE, TAIL_SIZE, checksum, element_sum

PAGE_SIZE: Final = 4096
PAGE_HEADER_SIZE: Final = 16
ELEMENT_SIZE: Final = 16
BUCKET_HEADER_SIZE: Final = 16
META_SIZE: Final = 64

BRANCH: Final = 0x01
LEAF: Final = 0x02
META: Final = 0x04
FREELIST: Final = 0x10

BUCKET_FLAG: Final = 1
NO_FREELIST: Final = 0xFFFFFFFFFFFFFFFF
MAGIC: Final = 0xED0CDAED
VERSION: Final = 2

MAX_KEY_SIZE: Final = 32768
MAX_VALUE_SIZE: Final = (1 << 31) - 2
MAX_DEPTH: Final = 64
MIN_PAGE_SIZE: Final = 1024
MAX_PAGE_SIZE: Final = 1 << 16

HEAD_SIZE: Final = 352  # read first from a page: the header and 16 elements with sums, enough for values of 256 bytes

HEADER: Final = struct.Struct("<QHHI")
BUCKET: Final = struct.Struct("<QQ")
_META: Final = struct.Struct("<IIIIQQQQQ")
_U64: Final = struct.Struct("<Q")

# For a header, a revision, a tombstone and a head. A slice of the view costs more than copying so few bytes.
_COPIERS: Final = {size: struct.Struct(f"{size}s").unpack_from for size in (PAGE_HEADER_SIZE, 17, 18, HEAD_SIZE)}

_tables: Final[dict[int, struct.Struct]] = {}


def table_of(count: int) -> struct.Struct:
    """Return the packer of an element table of `count` elements, four u32 each (a child id counts as two)."""
    table = _tables.get(count)
    if table is None:
        table = _tables[count] = struct.Struct(f"<{4 * count}I")
    return table


def fnv1a(data: bytes) -> int:
    """Return the 64-bit FNV-1a hash."""
    value = 0xCBF29CE484222325
    for byte in data:
        value = ((value ^ byte) * 0x100000001B3) & 0xFFFFFFFFFFFFFFFF
    return value


class Meta:
    """The root of one committed state. Immutable."""

    def __init__(self, page_size: int, root: int, sequence: int, freelist: int, high_water: int, txid: int) -> None:
        self.page_size = page_size
        self.root = root  # page of the root bucket
        self.sequence = sequence
        self.freelist = freelist  # its page, or NO_FREELIST
        self.high_water = high_water  # pages at or above it were never used
        self.txid = txid

    def page(self, number: int, txid: int) -> bytes:
        """Return the image of meta page `number` (0 or 1) for this root and `txid`."""
        body = _META.pack(
            MAGIC, VERSION, self.page_size, 0, self.root, self.sequence, self.freelist, self.high_water, txid
        )
        page = HEADER.pack(number, META, 0, 0) + body + _U64.pack(fnv1a(body))
        return page + bytes(self.page_size - len(page))


def parse_meta(data: bytes) -> Meta | str:
    """Parse the start of a meta page. Return the Meta, or a description of why it is invalid."""
    if len(data) < PAGE_HEADER_SIZE + META_SIZE:
        return "the file ends inside a meta page"
    body = data[PAGE_HEADER_SIZE : PAGE_HEADER_SIZE + META_SIZE - 8]
    magic, version, page_size, _, root, sequence, freelist, high_water, txid = _META.unpack(body)
    if magic != MAGIC:
        return "not a bbolt file: bad magic"
    if version != VERSION:
        return f"unsupported bbolt format version {version}"
    if _U64.unpack_from(data, PAGE_HEADER_SIZE + META_SIZE - 8)[0] != fnv1a(body):
        return "meta page checksum mismatch"
    if not MIN_PAGE_SIZE <= page_size <= MAX_PAGE_SIZE or page_size & (page_size - 1):
        return f"invalid page size {page_size}"
    return Meta(page_size, root, sequence, freelist, high_water, txid)


class Pages:
    """Checked access to the pages of one committed state; may be used from any thread, since the state never changes.

    Invariant: `view` covers every page below `high_water`. All states of a file share `branches`, because a page is
    not reused while any reader can reach it. `Db.finish` removes the pages that a commit has reused.
    """

    def __init__(self, path: str, view: memoryview, page_size: int, high_water: int) -> None:
        self.path = path
        self.view = view
        self.page_size = page_size
        self.high_water = high_water
        self.branches: dict[int, bytes] = {}  # cached branch pages by id
        self.leaf_bytes = page_size  # the moving average of the leaves that `Misses` has seen

    def fault(self, offset: int, why: str) -> LocalDamageError:
        """Return the error for corruption at an offset in the file."""
        return LocalDamageError(self.path, offset, why)

    def read(self, start: int, end: int) -> bytes:
        """Return a copy of a part of the file."""
        copier = _COPIERS.get(end - start)
        if copier is None:
            return self.view[start:end].tobytes()
        data: bytes = copier(self.view, start)[0]
        return data

    def head(self, pgid: int) -> bytes:
        """Return a whole branch page, or the start of a leaf page that includes at least its table and its sums.

        A branch is verified completely, and a leaf up to its first key.
        """
        size = self.page_size
        at = pgid * size
        if pgid < 2 or pgid >= self.high_water:
            raise self.fault(-1, f"page {pgid} is out of bounds: 2 to {self.high_water - 1}")
        page = self.read(at, at + HEAD_SIZE)
        if int(read_u64_le(page, 0)) != pgid:
            raise self.fault(at, f"page {pgid} has the wrong ID in its header: {HEADER.unpack_from(page)[0]}")
        flags = page[8] | page[9] << 8
        if flags != LEAF and flags != BRANCH:
            raise self.fault(at + 8, f"page {pgid} is neither branch nor leaf: flags {flags:#x}")
        overflow = overflow_of(page)
        if pgid + overflow >= self.high_water:
            raise self.fault(at + 12, f"page {pgid} has {overflow} overflow pages, which exceed the file")
        size += overflow * size
        table_end = PAGE_HEADER_SIZE + ELEMENT_SIZE * count_of(page)
        if table_end > size:
            raise self.fault(at + 10, f"page {pgid} has too many elements: {count_of(page)}")
        first = table_end + gap_of(page)
        if flags == BRANCH or not count_of(page):
            page = self.read(at, at + size)
        elif first > HEAD_SIZE:
            page = self.read(at, at + min(size, max(first, self.page_size)))
        if has_sums(page):
            self._verify_head(page, pgid, first)
        return page

    def _verify_head(self, page: bytes, pgid: int, first: int) -> None:
        """Verify a page up to the byte `first`, where its first key must begin, and the keys of a branch."""
        at = pgid * self.page_size
        if first > len(page) or checksum(page[: first - SUM_SIZE], 0) != int(read_u32_le(page, first - SUM_SIZE)):
            raise self.fault(at, f"page {pgid}: checksum mismatch in its header or element table")
        if is_branch(page) and count_of(page):
            end = self._branch_key(page, at, count_of(page) - 1)[1]
            if checksum(page[first:end], 0) != int(read_u32_le(page, first - TAIL_SIZE)):
                raise self.fault(at + first, f"page {pgid}: checksum mismatch in the keys of a branch")

    def cached_head(self, pgid: int) -> bytes:
        """Like `head`, through the cache of branch pages. The cache is emptied when it is full."""
        branches = self.branches
        page = branches.get(pgid)
        if page is None or pgid >= self.high_water:
            page = self.head(pgid)
            if page[8] == BRANCH and len(page) == self.page_size:
                if len(branches) * self.page_size >= thresholds().db_branch_cache_bytes:
                    branches.clear()
                branches[pgid] = page
        return page

    def load(self, pgid: int) -> bytes:
        """Return a branch or leaf page with its overflow pages, verified as by `head`."""
        page = self.head(pgid)
        at, size = pgid * self.page_size, (overflow_of(page) + 1) * self.page_size
        return page if len(page) == size else self.read(at, at + size)

    def leaf(self, head: bytes, pgid: int) -> Leaf:
        """Return the leaf page whose `head` has been read."""
        return Leaf(
            self,
            head,
            pgid * self.page_size,
            (overflow_of(head) + 1) * self.page_size,
            count_of(head) > 0 and gap_of(head) > 0,
        )

    def check_inline(self, page: bytes, base: int) -> None:
        """Check the header of an inline page, which lies at byte `base` of the file."""
        if len(page) < PAGE_HEADER_SIZE:
            raise self.fault(base, "an inline bucket is truncated")
        _, flags, count, _ = HEADER.unpack_from(page)
        if flags != LEAF:
            raise self.fault(base + 8, f"an inline bucket is not a leaf: flags {flags:#x}")
        if PAGE_HEADER_SIZE + ELEMENT_SIZE * count > len(page):
            raise self.fault(base + 10, f"an inline bucket has too many elements: {count}")

    def children(self, page: bytes, base: int) -> list[int]:
        """Return the child ids of a branch page, which is at byte `base`; there is at least one."""
        count = count_of(page)
        table: tuple[int, ...] = table_of(count).unpack_from(page, PAGE_HEADER_SIZE)
        if any(table[3::4]):
            raise self.fault(base + PAGE_HEADER_SIZE, "a child of a branch page is out of bounds")
        if count == 0:
            raise self.fault(base + 10, "a branch page has no children")
        return list(table[2::4])

    def branch_keys(self, page: bytes, base: int) -> list[bytes]:
        """Return the keys of a branch page, which is at byte `base`."""
        keys: list[bytes] = []
        for index in range(count_of(page)):
            start, end = self._branch_key(page, base, index)
            keys.append(page[start:end])
        return keys

    def _branch_key(self, page: bytes, base: int, index: int) -> tuple[int, int]:
        at = PAGE_HEADER_SIZE + ELEMENT_SIZE * index
        start = at + int(read_u32_le(page, at))
        end = start + int(read_u32_le(page, at + 4))
        if end > len(page):
            raise self.fault(base + at, "an element points outside its page")
        return start, end

    def child_index(self, page: bytes, base: int, key: bytes) -> int:
        """Return which child of a branch page covers the key: the last one whose key is not above it, or the first."""
        low = 0
        high = count_of(page)
        while low < high:
            middle = (low + high) >> 1
            start, end = self._branch_key(page, base, middle)
            # The first eight bytes nearly always decide between revisions, and comparing them here saves a call.
            if end - start >= 8 and len(key) >= 8 and read_u64_be(page, start) != read_u64_be(key, 0):
                covered = read_u64_be(page, start) < read_u64_be(key, 0)
            else:
                covered = _compare(page, start, end, key) <= 0
            if covered:
                low = middle + 1
            else:
                high = middle
        return low - 1 if low else 0

    def child(self, page: bytes, base: int, index: int) -> int:
        """Return one child id of a branch page."""
        if index >= count_of(page):
            raise self.fault(base + 10, "a branch page has no children")
        at = PAGE_HEADER_SIZE + ELEMENT_SIZE * index + 8
        if read_u32_le(page, at + 4):
            raise self.fault(base + at, "a child of a branch page is out of bounds")
        return int(read_u32_le(page, at))

    def pair(self, page: bytes, base: int, index: int) -> tuple[int, int, int, int]:
        """Return flags, start of the key, start of the value and its end, within a whole leaf page."""
        leaf = Leaf(self, page, base, len(page), False)
        start, middle, end = leaf.span(index)
        return leaf.flags(index), start, middle, end


@mypyc_attr(acyclic=True)
class Leaf:
    """A leaf page of `size` bytes at byte `base` of the file. `head` is a verified copy of its start.

    `key`, `value`, `search` and the methods named `verify` check the sums. `read`, `share` and `compare` do not, so
    their callers must.
    """

    def __init__(self, pages: Pages, head: bytes, base: int, size: int, is_protected: bool) -> None:
        self.pages = pages
        self.head = head
        self.base = base
        self.size = size
        self.count = count_of(head)
        self.is_protected = is_protected
        self._keys: list[bytes] | None = None  # all of them, if `verify_keys` has read them
        self._keys_verified = self._verified = not is_protected  # or there is nothing to verify

    def flags(self, index: int) -> int:
        """Return the flags of an element."""
        return int(read_u32_le(self.head, PAGE_HEADER_SIZE + ELEMENT_SIZE * index))

    def has_flags(self) -> bool:
        """Return whether any element has flags."""
        flags = 0
        for index in range(self.count):
            flags |= self.flags(index)
        return flags != 0

    def span(self, index: int) -> tuple[int, int, int]:
        """Return the start of an element's key, the start of its value, and its end, within the page."""
        head = self.head
        at = PAGE_HEADER_SIZE + ELEMENT_SIZE * index
        start = at + int(read_u32_le(head, at + 4))
        middle = start + int(read_u32_le(head, at + 8))
        end = middle + int(read_u32_le(head, at + 12))
        if end > self.size:
            raise self.pages.fault(self.base + at, "an element points outside its page")
        return start, middle, end

    def read(self, start: int, end: int) -> bytes:
        """Return a copy of a part of the page."""
        if end <= len(self.head):
            return self.head[start:end]
        return self.pages.read(self.base + start, self.base + end)

    def key(self, index: int) -> bytes:
        """Return the key of an element."""
        self.verify_keys()
        return self._raw_key(index)

    def _raw_key(self, index: int) -> bytes:
        if self._keys is not None:
            return self._keys[index]
        start, middle, _ = self.span(index)
        return self.read(start, middle)

    def value(self, index: int) -> bytes:
        """Return the value of an element."""
        _, middle, end = self.span(index)
        value = self.read(middle, end)
        if not self._verified:
            self._check(index, self._raw_key(index), value)
        return value

    def shared_value(self, index: int) -> bytes | memoryview:
        """Like `value`, without copying it; see `share`."""
        _, middle, end = self.span(index)
        value = self.share(middle, end)
        if not self._verified:
            self._check(index, self._raw_key(index), value)
        return value

    def verify(self, first: int, stop: int) -> None:
        """Verify the keys and values of the elements first..stop-1."""
        if self.size == self.pages.page_size:
            self.verify_keys()
        if not self._verified:
            for index in range(first, stop):
                self.shared_value(index)

    def verify_keys(self) -> None:
        """Verify all keys, once. In a page without overflow, that includes the values."""
        if self._keys_verified:
            return
        first = PAGE_HEADER_SIZE + (ELEMENT_SIZE + SUM_SIZE) * self.count + TAIL_SIZE
        is_single = self.size == self.pages.page_size
        found = 0
        if is_single:
            found = checksum(self.share(first, self.span(self.count - 1)[2]), 0)
        else:
            self._keys = [self._raw_key(index) for index in range(self.count)]
            for key in self._keys:
                found = checksum(key, found)
        if found != int(read_u32_le(self.head, first - TAIL_SIZE)):
            for index in range(self.count):
                self.shared_value(index)  # names the element
            raise self.pages.fault(self.base + first, f"page {self._pgid()}: checksum mismatch in its keys or values")
        self._keys_verified, self._verified = True, is_single

    def check_contiguous(self) -> None:
        """In a page without checksums, check that the elements' data follows the table without gaps, in any order."""
        if self.is_protected:
            return
        expected = PAGE_HEADER_SIZE + ELEMENT_SIZE * self.count
        for start, _, end in sorted([self.span(index) for index in range(self.count)]):
            if start != expected:
                what = "overlaps" if start < expected else "leaves a gap"
                raise self.pages.fault(self.base + min(start, expected), f"page {self._pgid()}: element data {what}")
            expected = end

    def _check(self, index: int, key: bytes, value: bytes | memoryview) -> None:
        at = PAGE_HEADER_SIZE + ELEMENT_SIZE * self.count + SUM_SIZE * index
        if element_sum(key, value) != int(read_u32_le(self.head, at)):
            text = f"page {self._pgid()}: checksum mismatch in {describe_entry(key, value)}"
            raise self.pages.fault(self.base + self.span(index)[0], text)

    def _pgid(self) -> int:
        return self.base // self.pages.page_size

    def share(self, start: int, end: int) -> bytes | memoryview:
        """Like `read`, without copying from the map. The result is valid until the page is reused."""
        if end <= len(self.head):
            return self.head[start:end]
        return self.pages.view[self.base + start : self.base + end]

    def compare(self, index: int, key: bytes) -> int:
        """Return a negative number if an element's key is below `key`, 0 if they are equal, or a positive number."""
        start, middle, _ = self.span(index)
        if len(self.head) == self.size:
            return _compare(self.head, start, middle, key)
        found = self.read(start, middle)
        return 0 if found == key else -1 if found < key else 1

    def copy_reaches(self, key: bytes) -> bool:
        """Return whether `head` is a copy of the whole page, and its last key is not below `key`."""
        return len(self.head) == self.size and self.count > 0 and self.compare(self.count - 1, key) >= 0

    def search(self, key: bytes) -> tuple[int, bool]:
        """Return the position of the first element whose key is not below `key`, and whether it has that key.

        If it has, the caller must verify that element. Otherwise all keys are verified, because one may hide the key.
        """
        low = 0
        high = self.count
        while low < high:
            middle = (low + high - 1) >> 1  # rounded down, because the first key is usually in `head`
            order = self.compare(middle, key)
            if order == 0:
                return middle, True
            if order < 0:
                low = middle + 1
            else:
                high = middle
        self.verify_keys()
        return low, False

    def prefetch(self) -> None:
        """Prepare to read most elements. If they are small, one copy of the page costs less than a slice for each."""
        if len(self.head) < self.size <= self.count << 10:
            self.head = self.pages.read(self.base, self.base + self.size)


def _compare(page: bytes, start: int, end: int, key: bytes) -> int:
    """Return -1, 0 or 1 if `page[start:end]` is below, equal to or above `key`.

    Compiled, this allocates nothing for keys of at least eight bytes, such as revisions.
    """
    size = len(key)
    last = min(size, end - start) - 8  # where the last word that both have begins
    if last < 0:
        found = page[start:end]
        return 0 if found == key else -1 if found < key else 1
    at = 0
    while True:
        left, right = read_u64_be(page, start + at), read_u64_be(key, at)
        if left != right:
            return -1 if left < right else 1
        if at == last:
            return 0 if end - start == size else -1 if end - start < size else 1
        at = min(at + 8, last)


def is_branch(page: bytes) -> bool:
    """Return whether a checked page is a branch (it is a leaf otherwise)."""
    return page[8] == BRANCH


def count_of(page: bytes) -> int:
    """Return the number of elements of a page."""
    return int(read_u32_le(page, 8)) >> 16


def gap_of(page: bytes) -> int:
    """Return the length of the sums after a page's table, or 0 if its first key begins there.

    An empty page has no first key, so its zeros tell whether it has these sums.
    """
    count = count_of(page)
    is_leaf = page[8] == LEAF
    if count and int(read_u32_le(page, PAGE_HEADER_SIZE + 4 * is_leaf)) == ELEMENT_SIZE * count:
        return 0
    return SUM_SIZE * count + TAIL_SIZE if is_leaf else TAIL_SIZE


def has_sums(page: bytes) -> bool:
    """Return whether a page from `Pages.head` has checksums."""
    return gap_of(page) > 0 if count_of(page) else page.count(0, PAGE_HEADER_SIZE) < len(page) - PAGE_HEADER_SIZE


def overflow_of(page: bytes) -> int:
    """Return the number of overflow pages that follow a page."""
    return int(read_u32_le(page, 12))


def read_freelist(pages: Pages, pgid: int) -> tuple[list[int], int]:
    """Return the ids in the persisted freelist at page `pgid`, and how many pages the list itself takes."""
    size = pages.page_size
    at = pgid * size
    if pgid < 2 or pgid >= pages.high_water:
        raise pages.fault(-1, f"freelist page {pgid} is out of bounds: 2 to {pages.high_water - 1}")
    ident, flags, count, overflow = HEADER.unpack_from(pages.view, at)
    if ident != pgid or flags != FREELIST:
        raise pages.fault(at, f"page {pgid} is not the freelist: id {ident}, flags {flags:#x}")
    if pgid + overflow >= pages.high_water:
        raise pages.fault(at + 12, f"the freelist has {overflow} overflow pages, which exceed the file")
    capacity = size * (overflow + 1) - PAGE_HEADER_SIZE
    first = at + PAGE_HEADER_SIZE
    if count == 0xFFFF:
        count = _U64.unpack_from(pages.view, first)[0]
        first += 8
        capacity -= 8
    if count > capacity // 8:
        raise pages.fault(at + 10, f"the freelist has {count} IDs, more than fit in its pages")
    ids = sorted(struct.unpack_from(f"<{count}Q", pages.view, first))
    if ids and (ids[0] < 2 or ids[-1] >= pages.high_water):
        raise pages.fault(first, f"the freelist has an id out of bounds: {ids[0]} or {ids[-1]}")
    if len(set(ids)) != len(ids):
        raise pages.fault(first, "the freelist contains a page twice")
    return ids, overflow + 1
