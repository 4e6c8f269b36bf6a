"""Tests that compare the database with a dict model after random transactions.

They also check the file's consistency, long-running read transactions, and the content after reopening.
"""

import random
import struct

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.sched.thresholds import thresholds
from quorate.storage.bolt import Db, ReadTx
from quorate.storage.bolt.page import BRANCH
from tests.support.bolt import assert_clean, commit, copy_of, new_db, open_bytes, plain, plain_db
from tests.unit.storage.bolt.model import DeepTree, Run, assert_balanced, random_key, random_value


@pytest.mark.tier("ci")
@settings(max_examples=60, deadline=None)
@given(st.integers(0, 1 << 30), st.sampled_from([1024, 1024, 4096]), st.integers(1, 12))
def test_random_transactions_match_model(seed: int, page_size: int, count: int) -> None:
    run = Run(seed, page_size)
    for _ in range(count):
        run.transaction()
        run.verify()
    for read, _ in run.readers:
        read.close()
    assert run.db.open_read_txs == 0
    run.reopen()


@pytest.mark.parametrize("seed", range(5))
def test_commits_to_a_deep_tree_leave_every_branch_two_children(seed: int) -> None:
    tree = DeepTree(seed)
    tree.commit(tree.next_changes())
    assert shape(tree.db, b"key")[0] >= 4
    for _ in range(15):
        tree.commit(tree.next_changes())
        tree.verify()
        assert_balanced(tree.db)


def test_copies_of_any_size_leave_every_branch_two_children(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(thresholds(), "copy_leaf_bytes", 1)
    monkeypatch.setattr(thresholds(), "copy_branch_entries", 1)
    tree = DeepTree(1)
    for key in tree.keys[:80]:
        tree.pairs[key] = bytes(300)
        restored = tree.restored()
        assert_balanced(restored)
        assert_balanced(copy_of(restored, 7))


@pytest.mark.parametrize("seed", range(3))
def test_old_file_with_one_child_branches_stays_usable_and_defragmentation_repairs_it(seed: int) -> None:
    tree = DeepTree(seed)
    tree.commit(tree.next_changes())
    content = bytearray(tree.db._file.read_at(tree.db.size, 0))
    pages = tree.db.begin_read().pages
    branches = [pgid for pgid in range(4, tree.db.meta.high_water) if content[pgid * 1024 + 8] == BRANCH]
    for pgid in branches[:-1:3]:
        page = pages.load(pgid)
        key, child = pages.branch_keys(page, 0)[0], pages.children(page, 0)[0]
        struct.pack_into("<QHHIIIQ992s", content, pgid * 1024, pgid, BRANCH, 1, 0, 16, len(key), child, key)
    tree.db = open_bytes(bytes(content))
    tree.pairs = dict(tree.db.begin_read().bucket(b"key").range(b"", None))
    with pytest.raises(AssertionError, match="has one child"):
        assert_balanced(tree.db)
    assert_balanced(copy_of(tree.db, 100))
    for _ in range(5):
        tree.verify()
        tree.commit(tree.next_changes())


@pytest.mark.tier("ci")
@settings(max_examples=15, deadline=None)
@given(st.integers(0, 1 << 30))
def test_range_reads_match_a_sorted_list(seed: int) -> None:
    rng = random.Random(seed)
    _, db = new_db()
    tx = db.begin_write()
    bucket = tx.create_bucket(b"a")
    model: dict[bytes, bytes] = {}
    for _ in range(400):
        key = random_key(rng)
        model[key] = random_value(rng)[:100]
        bucket.put(key, model[key])
    bucket.create_bucket(b"k100x")
    commit(db, tx)
    read = db.begin_read()
    tree = read.bucket(b"a")
    assert tree is not None
    for _ in range(60):
        start, end = random_key(rng), rng.choice([random_key(rng), None])
        limit = rng.choice([0, 1, 5])
        want = [(k, v) for k, v in sorted(model.items()) if k >= start and (end is None or k < end)]
        assert tree.range(start, end, limit) == (want[:limit] if limit else want)
        assert tree.get(start) == model.get(start)
    assert tree.last() == max(model.items())
    assert tree.get(b"k100x") is None


def space_use(keep_reader: bool) -> int:
    """Rewrite the same few keys many times, and return the resulting database size in pages."""
    _, db = new_db()
    for number in range(4):
        tx = db.begin_write()
        tx.create_bucket(b"a").put(b"k%d" % number, b"first")
        commit(db, tx)
    read: ReadTx | None = db.begin_read() if keep_reader else None
    expected = plain_db(db)
    for number in range(300):
        tx = db.begin_write()
        bucket = tx.create_bucket(b"a")
        for key in range(30):
            bucket.put(b"k%03d" % key, b"%d" % number * 20)
        commit(db, tx)
    if read is not None:
        assert plain(read.root) == expected
        read.close()
    assert_clean(db)
    return db.meta.high_water


def test_freed_pages_are_reused() -> None:
    assert space_use(keep_reader=False) < 30


def test_freed_pages_are_reused_despite_a_long_running_reader() -> None:
    assert space_use(keep_reader=True) < 40


def shape(db: Db, name: bytes) -> tuple[int, int]:
    """Return the depth of a bucket's tree, measured along its leftmost path, and the number of its leaf pages."""
    read = db.begin_read()
    tree = read.bucket(name)
    assert tree is not None
    leaves = 0
    depth = 0
    stack = [(tree.root, 1)]
    while stack:
        pgid, level = stack.pop()
        depth = max(depth, level)
        page = read.pages.load(pgid)
        if page[8] == 1:
            stack += [(child, level + 1) for child in read.pages.children(page, 0)]
        else:
            leaves += 1
    read.close()
    return depth, leaves


@pytest.mark.parametrize(("size", "merged"), [(2100, True), (3000, False), (4200, True), (7000, False)])
def test_single_entry_leaf_is_merged_unless_the_entry_fills_most_of_its_pages(size, merged) -> None:
    _, db = new_db(4096)
    tx = db.begin_write()
    tx.create_bucket(b"key").append([b"%02d" % n for n in range(20)], [bytes(size)] * 20)
    commit(db, tx)
    before = shape(db, b"key")[1]
    tx = db.begin_write()
    tx.bucket(b"key").delete(b"06")
    commit(db, tx)
    assert_clean(db)
    assert shape(db, b"key")[1] == before - merged


def test_appending_keys_fills_pages_and_deleting_keys_merges_pages() -> None:
    _, db = new_db(4096)
    number = 0
    for count in [1, 3, 10, 100, 1000, 886]:
        tx = db.begin_write()
        bucket = tx.create_bucket(b"key")
        bucket.fill = 0.9
        keys = [b"%017d" % n for n in range(number, number + count)]
        bucket.append(keys, [bytes(300)] * count)
        number += count
        commit(db, tx)
        assert_clean(db)
    # Each entry takes 333 bytes, so 11 entries fill a 4096-byte page to 90%.
    depth, leaves = shape(db, b"key")
    assert (depth, leaves) == (3, -(-2000 // 11))
    tx = db.begin_write()
    bucket2 = tx.bucket(b"key")
    assert bucket2 is not None
    for n in range(2000):
        if n % 20:
            bucket2.delete(b"%017d" % n)
    commit(db, tx)
    assert_clean(db)
    depth, leaves = shape(db, b"key")
    assert depth == 2
    assert 10 <= leaves <= 40
    tx = db.begin_write()
    bucket3 = tx.bucket(b"key")
    assert bucket3 is not None
    for n in range(2000):
        bucket3.delete(b"%017d" % n)
    commit(db, tx)
    assert_clean(db)
    assert plain_db(db) == (0, [(b"key", (0, []))])
