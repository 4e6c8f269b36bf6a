"""Finds the names and values in an intact database file, and the bytes in which corruption cannot be detected."""

from collections.abc import Iterator
from typing import NamedTuple

from quorate.interfaces import NullLog
from quorate.mvcc.revision import is_tombstone, main_of
from quorate.ops.offline.records import RecordCheck
from quorate.storage import schema
from quorate.storage.bolt.db import Db
from quorate.storage.bolt.page import (
    BUCKET,
    BUCKET_FLAG,
    BUCKET_HEADER_SIZE,
    ELEMENT_SIZE,
    PAGE_HEADER_SIZE,
    Pages,
    count_of,
    has_sums,
    is_branch,
)
from tests.support.fakes.memory import MemoryDisk

TOP = b""  # stands for the root bucket, whose names are those of the buckets


class Element(NamedTuple):
    """An element of a leaf page, with the file offsets of its page, itself, its key, its value and the value's end."""

    bucket: bytes
    page: int
    at: int
    key: int
    value: int
    end: int
    is_bucket: bool
    is_protected: bool


def open_database(content: bytes) -> Db:
    return Db.open(MemoryDisk({"db": content}), "db", NullLog(), read_only=True)


def elements(content: bytes) -> list[Element]:
    """Return the elements of the leaf pages in use, including those of inline buckets, in key order."""
    db = open_database(content)
    return list(_tree(db.pages, db.meta.root, TOP))


def _tree(pages: Pages, pgid: int, bucket: bytes) -> Iterator[Element]:
    page, at = pages.load(pgid), pgid * pages.page_size
    if is_branch(page):
        for child in pages.children(page, at):
            yield from _tree(pages, child, bucket)
    else:
        yield from _leaf(pages, page, at, bucket, has_sums(page))


def _leaf(pages: Pages, page: bytes, at: int, bucket: bytes, is_protected: bool) -> Iterator[Element]:
    for index in range(count_of(page)):
        flags, key, value, end = pages.pair(page, at, index)
        element, is_bucket = at + PAGE_HEADER_SIZE + ELEMENT_SIZE * index, bool(flags & BUCKET_FLAG)
        yield Element(bucket, at, element, at + key, at + value, at + end, is_bucket, is_protected)
        if is_bucket and (root := BUCKET.unpack_from(page, value)[0]):
            yield from _tree(pages, root, page[key:value])
        elif is_bucket:
            inline = value + BUCKET_HEADER_SIZE
            yield from _leaf(pages, page[inline:end], at + inline, page[key:value], is_protected)


def unprotected(content: bytes) -> set[int]:
    """Return the offsets in a database file at which corruption cannot be detected. Pages with checksums have none.

    In other pages, these are the values, and the keys that are not revisions. Up to the compaction revision, they also
    include the sub revision of each key, and the whole key of a tombstone.
    """
    compacted = RecordCheck.of(open_database(content).begin_read()).compacted
    found: set[int] = set()
    for each in elements(content):
        first = each.key
        if each.bucket == schema.KEY:
            key = content[each.key : each.value]
            first = each.value if main_of(key) > compacted else each.key if is_tombstone(key) else each.key + 9
        if not each.is_protected:
            found.update(range(first, each.value if each.is_bucket else each.end))
    return found


def element_tables(content: bytes) -> set[int]:
    """Return the offsets of the positions and sizes in pages without checksums. A member checks only their bounds."""
    bare = [each for each in elements(content) if not each.is_protected]
    return {at for each in bare for at in range(each.at + 4, each.at + ELEMENT_SIZE)}
