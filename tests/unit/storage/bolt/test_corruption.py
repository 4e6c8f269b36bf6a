"""Flipped bits and other corruption cause CorruptError or a finding of `check`, never another exception.

The files have no checksums, as if bbolt had written them; `test_sums` covers those that do. So the tests allow
undetectable corruption to change what is read in these places:

- bytes of values, and of keys that stay in order;
- the sizes of a page's last entry, which may grow into the zeros after it;
- the current meta page, in which case the previous state is used.
"""

import contextlib
import random
import struct

import pytest

from quorate.errors import CorruptError
from quorate.interfaces import NullLog
from quorate.storage.bolt import Db, DenseCopy, Scan, Tree
from tests.support.bolt import (
    MemoryDisk,
    assert_clean,
    open_bytes,
    pages_in_use,
    plain,
    plain_db,
    sample_db,
    without_sums,
)

PAGE = 1024


def sample() -> bytes:
    _, db = sample_db(PAGE)
    return without_sums(bytes(db.pages.view[: db.size]))


def lookups(tree: Tree, found: list[object]) -> None:
    """Scan the tree, look up each key individually, and append the results to `found`."""
    scan = Scan(tree, b"", None)
    while scan.next_leaf():
        for index, key in enumerate(scan.keys):
            if scan.flags and scan.flags[index] & 1:
                child = tree.bucket(key)
                found.append(key if child is not None else None)
                if child is not None:
                    lookups(child, found)
            else:
                found.append(tree.get(key))


def dump_db(db: Db) -> object:
    read = db.begin_read()
    found: list[object] = []
    lookups(read.root, found)
    state = plain(read.root)
    read.close()
    return state, found


def read_all(content: bytes, read_only: bool) -> tuple[object, list[str]]:
    db = open_bytes(content, read_only)
    problems = list(db.check())
    return dump_db(db), problems


def rewrite(content: bytes) -> None:
    """Change every entry of every bucket, in one transaction per bucket, and copy the file."""
    db = open_bytes(content)
    read = db.begin_read()
    try:
        buckets = list(read.buckets())
    finally:
        read.close()
    for name, tree in buckets:
        tx = db.begin_write()
        bucket = tx.bucket(name)
        if bucket is None:
            tx.rollback()
            continue
        for key, value in tree.range(b"", None):
            if len(value) % 2 or not key:
                bucket.delete(key)
            else:
                bucket.put(key, value)
        done = tx.prepare()
        done.write()
        db.finish(done)
    read = db.begin_read()
    copy = DenseCopy(read, MemoryDisk(), "copy")
    while copy.step(100):
        pass
    copy.finish()


def pages_by_type(content: bytes) -> dict[str, list[int]]:
    """Return the IDs of the branch pages and of the leaf pages that are in use."""
    used = pages_in_use(content)
    return {kind: [p for p in used if content[p * PAGE + 8] == flags] for kind, flags in (("branch", 1), ("leaf", 2))}


def structure_size(content: bytes, pgid: int) -> int:
    """Return the combined size in bytes of a page's header and element table."""
    return 16 + 16 * int(struct.unpack_from("<H", content, pgid * PAGE + 10)[0])


def flip(content: bytes, byte: int, bit: int) -> bytes:
    corrupt = bytearray(content)
    corrupt[byte] ^= 1 << bit
    return bytes(corrupt)


@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", ["branch", "leaf"])
def test_flipped_bits_in_page_headers_and_element_tables_are_detected(kind: str) -> None:
    content = sample()
    want = dump_db(open_bytes(content))
    rng = random.Random(3)
    # Test every page that contains buckets or has overflow pages, and only a sample of the other pages.
    pages = pages_by_type(content)[kind]
    special = [p for p in pages if content[p * PAGE + 16] == 1 or content[p * PAGE + 12]]
    pages = special + rng.sample(pages, min(8, len(pages)))
    assert len(special) >= (3 if kind == "leaf" else 0)
    found = 0
    for pgid in pages:
        # Flip every bit of the page header, and a sample of the bits in the element table.
        end = structure_size(content, pgid)
        table = range(16, end)
        places = [*range(16), *sorted(rng.sample(table, min(12, len(table))))]
        for place in places:
            for bit in range(8) if place < 16 else [rng.randrange(8)]:
                corrupt = flip(content, pgid * PAGE + place, bit)
                for read_only in (False, True):
                    try:
                        got, problems = read_all(corrupt, read_only)
                    except CorruptError:
                        continue
                    is_last_size = kind == "leaf" and place >= max(end - 8, 16)
                    assert problems or got == want or is_last_size, f"page {pgid} byte {place} bit {bit}"
                    found += bool(problems)
    assert found > 20


@pytest.mark.tier("ci")
def test_flipped_bits_in_page_data_raise_only_corrupt_error() -> None:
    content = sample()
    rng = random.Random(4)
    for pages in pages_by_type(content).values():
        for pgid in pages:
            for _ in range(6):
                place = pgid * PAGE + rng.randrange(structure_size(content, pgid), PAGE)
                corrupt = flip(content, place, rng.randrange(8))
                with contextlib.suppress(CorruptError):
                    read_all(corrupt, False)
                    rewrite(corrupt)


@pytest.mark.tier("ci")
def test_corrupt_meta_page_falls_back_to_the_other_and_open_fails_if_both_are_corrupt() -> None:
    content = sample()
    db = open_bytes(content)
    current = plain_db(db)
    current_page = db.meta.txid % 2
    # Cache the database content for each meta page. This is safe because the test never changes the data pages.
    state_by_meta: dict[bytes, object] = {}
    for number in (0, 1):
        states = []
        for place in range(80):
            for bit in range(8):
                db = open_bytes(flip(content, number * PAGE + place, bit), read_only=True)
                meta = db.meta.page(0, db.meta.txid)
                if meta not in state_by_meta:
                    state_by_meta[meta] = plain_db(db)
                states.append(state_by_meta[meta])
                assert_clean(db)
        # A flipped bit in the 64 bytes of the current meta record makes the database fall back to the previous commit.
        # A flipped bit in the 16-byte page header, or in the other meta page, has no effect.
        older = [state for state in states if state != current]
        assert len(older) == (64 * 8 if number == current_page else 0)
        assert all(state == older[0] for state in older)
    both = flip(flip(content, 40, 1), PAGE + 40, 1)
    with pytest.raises(CorruptError, match="both meta pages are invalid"):
        open_bytes(both)


@pytest.mark.tier("ci")
def test_random_corruption_raises_no_unexpected_exception() -> None:
    content = sample()
    rng = random.Random(9)
    outcomes = {"error": 0, "found": 0, "silent": 0}
    for _ in range(400):
        corrupt = bytearray(content)
        for _ in range(rng.choice([1, 2, 10])):
            at = rng.randrange(2 * PAGE, len(corrupt))
            size = rng.choice([1, 2, 4, 8, 100])
            corrupt[at : at + size] = bytes(rng.choices(range(256), k=size))[: len(corrupt) - at]
        try:
            _, problems = read_all(bytes(corrupt), rng.random() < 0.5)
            outcomes["found" if problems else "silent"] += 1
        except CorruptError:
            outcomes["error"] += 1
        # ValueError is raised if the corruption has flagged an ordinary entry as a bucket.
        with contextlib.suppress(CorruptError, ValueError):
            rewrite(bytes(corrupt))
    assert outcomes["error"] > 50


@pytest.mark.parametrize("length", [0, 1, 79, 80, 1023, 1024, 1103, 1104, 2048, 2049, 5000])
def test_truncated_file_is_rejected_or_reinitialized_if_it_has_no_meta_page(length: int) -> None:
    content = sample()[:length]
    if length < 80:
        # A file without a complete meta page looks as if its creation was interrupted. A read-only open fails, and a
        # writable open reinitializes the file.
        with pytest.raises(CorruptError):
            open_bytes(content, read_only=True)
        assert plain_db(open_bytes(content)) == (0, [])
        return
    for read_only in (False, True):
        with pytest.raises(CorruptError):
            open_bytes(content, read_only)


def test_swapped_pages_are_detected() -> None:
    """Each page header stores the page's own ID, so a page that was written at the wrong offset can be detected."""
    content = bytearray(sample())
    leaves = pages_by_type(bytes(content))["leaf"]
    one, two = leaves[0] * PAGE, leaves[-1] * PAGE
    content[one : one + PAGE], content[two : two + PAGE] = content[two : two + PAGE], content[one : one + PAGE]
    with pytest.raises(CorruptError, match="has the wrong ID"):
        open_bytes(bytes(content))
    assert any("has the wrong ID" in line for line in open_bytes(bytes(content), read_only=True).check())


def test_cycle_in_the_tree_is_detected() -> None:
    """The test creates the cycle by making a branch page point to itself as a child."""
    content = bytearray(sample())
    pgid = pages_by_type(bytes(content))["branch"][0]
    struct.pack_into("<Q", content, pgid * PAGE + 16 + 8, pgid)
    with pytest.raises(CorruptError, match="multiple references"):
        open_bytes(bytes(content))
    disk = MemoryDisk()
    disk.put("db", bytes(content))
    db = Db.open(disk, "db", NullLog(), read_only=True)
    with pytest.raises(CorruptError):
        dump_db(db)
    assert any("multiple references" in line for line in db.check())
