"""Tests for the bolt database and its transactions.

They cover size limits, API misuse, the order of writes in a commit, page allocation, and streaming or copying a file.
"""

import random
from collections.abc import Iterator

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.errors import CorruptError
from quorate.interfaces import NullLog
from quorate.runtime.disk import OsDisk
from quorate.storage.bolt import Db, DenseCopy, Scan
from quorate.storage.bolt.freelist import FREE, USED, WAITING, Freelist
from tests.support.bolt import (
    MemoryDisk,
    assert_clean,
    commit,
    copy_of,
    fill_revisions,
    new_db,
    open_bytes,
    plain,
    plain_db,
    revision,
    sample_db,
    value_of,
)
from tests.unit.storage.bolt.model import Run


def test_file_lock_is_exclusive_for_writers_and_shared_for_readers(tmp_path: object) -> None:
    disk = OsDisk()
    path = f"{tmp_path}/db"
    db = Db.open(disk, path, NullLog())
    with pytest.raises(BlockingIOError, match="locked by another process"):
        Db.open(disk, path, NullLog(), wait=False)
    with pytest.raises(BlockingIOError):
        Db.open(disk, path, NullLog(), read_only=True, wait=False)
    db.close()
    one = Db.open(disk, path, NullLog(), read_only=True, wait=False)
    two = Db.open(disk, path, NullLog(), read_only=True, wait=False)
    with pytest.raises(BlockingIOError):
        Db.open(disk, path, NullLog(), wait=False)
    one.close()
    two.close()
    Db.open(disk, path, NullLog(), wait=False).close()


def test_read_transactions_stay_valid_while_the_file_grows_on_disk(tmp_path: object) -> None:
    disk = OsDisk()
    path = f"{tmp_path}/db"
    db = Db.open(disk, path, NullLog())
    assert disk.mode(path) == 0o600
    reads = []
    for round_number in range(3):
        tx = db.begin_write()
        bucket = tx.create_bucket(b"key")
        for number in range(6):
            bucket.put(b"%d-%d" % (round_number, number), value_of(number, 1 << 20))
        commit(db, tx)
        read = db.begin_read()
        reads.append((read, plain(read.root)))
    for read, expected in reads:
        assert plain(read.root) == expected
        read.close()
    assert_clean(db)
    state = plain_db(db)
    db.close()
    db = Db.open(disk, path, NullLog(), read_only=True)
    assert plain_db(db) == state
    db.close()


def test_read_only_open_does_not_create_a_missing_file() -> None:
    with pytest.raises(FileNotFoundError):
        Db.open(MemoryDisk(), "db", NullLog(), read_only=True)


def test_read_only_database_rejects_write_transactions() -> None:
    disk, db = sample_db()
    content, clone_disk = disk.files["db"].content(), MemoryDisk()
    clone_disk.put("db", content)
    clone = Db.open(clone_disk, "db", NullLog(), read_only=True)
    assert plain_db(clone) == plain_db(db)
    assert_clean(clone)
    with pytest.raises(AssertionError, match="reading only"):
        clone.begin_write()
    clone.close()
    assert clone_disk.files["db"].content() == content


def test_only_one_write_transaction_can_be_open() -> None:
    _, db = new_db()
    tx = db.begin_write()
    with pytest.raises(AssertionError, match="is open"):
        db.begin_write()
    tx.rollback()
    tx = db.begin_write()
    done = tx.prepare()
    with pytest.raises(AssertionError, match="in flight"):
        db.begin_write()
    with pytest.raises(AssertionError, match="ended"):
        tx.prepare()
    with pytest.raises(AssertionError, match="not written"):
        db.finish(done)
    done.write()
    db.finish(done)
    with pytest.raises(AssertionError, match="not the commit"):
        db.finish(done)
    db.begin_write().rollback()


def test_empty_and_oversized_keys_are_rejected_and_large_values_accepted() -> None:
    _, db = new_db()
    tx = db.begin_write()
    bucket = tx.create_bucket(b"a")
    with pytest.raises(ValueError, match="key required"):
        bucket.put(b"", b"v")
    with pytest.raises(ValueError, match="too large"):
        bucket.put(bytes(32769), b"v")
    with pytest.raises(ValueError, match="key required"):
        bucket.append([b""], [b"v"])
    with pytest.raises(ValueError, match="too large"):
        bucket.append([b"a", b"b" * 32769], [b"v", b"v"])
    with pytest.raises(ValueError, match="name required"):
        tx.create_bucket(b"")
    bucket.put(b"k" * 32768, b"v")
    bucket.put(b"big", value_of(1, 1 << 20))
    commit(db, tx)
    read = db.begin_read()
    tree = read.bucket(b"a")
    assert tree is not None
    assert tree.get(b"k" * 32768) == b"v"
    assert tree.get(b"big") == value_of(1, 1 << 20)
    assert_clean(db)


def test_buckets_and_values_do_not_replace_each_other() -> None:
    _, db = new_db()
    tx = db.begin_write()
    parent = tx.create_bucket(b"a")
    parent.put(b"plain", b"v")
    parent.create_bucket(b"child").put(b"k", b"v")
    commit(db, tx)
    state = plain_db(db)
    assert db.freelist is not None
    free = db.freelist.free_count

    def refused(change: str, key: bytes, opened: bool) -> None:
        tx = db.begin_write()
        parent = tx.create_bucket(b"a")
        fill_revisions(tx.create_bucket(b"other"), 1, 50)
        if opened:
            assert parent.bucket(key) is not None
        if change == "put":
            parent.put(key, b"v")
        else:
            parent.delete(key)
        with pytest.raises(ValueError, match="incompatible value"):
            tx.prepare()
        assert plain_db(db) == state
        assert_clean(db)
        assert db.freelist is not None
        assert (db.freelist.free_count, db.freelist.waiting_count) == (free, waiting)

    db.begin_write().rollback()
    free, waiting = db.freelist.free_count, db.freelist.waiting_count
    for change in ("put", "delete"):
        for opened in (False, True):
            refused(change, b"child", opened)
    tx = db.begin_write()
    with pytest.raises(ValueError, match="is not a bucket"):
        tx.create_bucket(b"a").create_bucket(b"plain")
    parent = tx.create_bucket(b"a")
    parent.delete(b"plain")
    parent.create_bucket(b"plain").put(b"x", b"y")
    assert parent.delete_bucket(b"child")
    parent.put(b"child", b"now a value")
    commit(db, tx)
    assert plain_db(db) == (0, [(b"a", (0, [(b"child", b"now a value"), (b"plain", (0, [(b"x", b"y")]))]))])
    assert_clean(db)


def test_deleting_a_bucket_frees_all_its_pages() -> None:
    _, db = sample_db()
    assert db.freelist is not None
    tx = db.begin_write()
    for name in (b"key", b"nested", b"big", b"empty", b"meta"):
        assert tx.delete_bucket(name)
        assert not tx.delete_bucket(name)
        assert tx.bucket(name) is None
    commit(db, tx)
    assert_clean(db)
    db.begin_write().rollback()
    assert db.size_in_use == 3 * 1024
    assert plain_db(db) == (0, [])


def test_commit_writes_and_fsyncs_data_pages_before_the_meta_page() -> None:
    """A commit grows the file, writes sorted pages in chunks of 128 KiB, fsyncs, writes the meta page, and fsyncs."""
    disk, db = new_db()
    file = disk.files["db"]
    file.operations.clear()
    tx = db.begin_write()
    fill_revisions(tx.create_bucket(b"key"), 2, 500)
    done = tx.prepare()
    assert file.operations == []
    done.write()
    kinds = [(kind, number) for kind, number, _ in file.operations]
    pages = [("write", 4 * 1024), ("write", 132 * 1024), ("write", 260 * 1024)]
    assert kinds == [("truncate", done.grow_to), *pages, ("sync", 0), ("write", 0), ("sync", 0)]
    assert len(file.operations[5][2]) == 1024
    db.finish(done)
    assert db.meta.txid == 2
    tx = db.begin_write()
    bucket = tx.create_bucket(b"key")
    bucket.delete(revision(5))
    bucket.delete(revision(400))
    file.operations.clear()
    done = commit(db, tx)
    offsets = [number for kind, number, _ in file.operations if kind == "write"]
    assert offsets[:-1] == sorted(offsets[:-1])
    assert offsets[-1] == 1024


def test_write_transaction_reads_its_own_writes() -> None:
    _, db = sample_db()
    tx = db.begin_write()
    key = tx.bucket(b"key")
    assert key is not None
    assert key.get(revision(151)) is not None
    key.delete(revision(151))
    fill_revisions(key, 200, 5, 10)
    assert key.get(revision(151)) is None
    assert key.get(revision(203)) == value_of(203, 10)
    assert key.get(revision(205)) is None
    key.put(revision(203), b"again")
    assert key.get(revision(203)) == b"again"
    assert key.get(revision(202)) == value_of(202, 10)
    assert tx.create_bucket(b"new").get(b"k") is None
    tx.rollback()


def test_streaming_a_read_transaction_produces_a_valid_database_file() -> None:
    _, db = sample_db()
    read = db.begin_read()
    state = plain(read.root)
    tx = db.begin_write()
    tx.create_bucket(b"later").put(b"k", bytes(3000))
    commit(db, tx)
    for chunk_size in (1024, 1000, 1 << 20):
        content = b"".join(read.stream(chunk_size))
        assert len(content) == read.size
        clone = open_bytes(content)
        assert plain_db(clone) == state
        assert_clean(clone)
        assert clone.meta.txid == read.txid
    # Zero the first meta page. The database must then use the second meta page, and have the same content.
    clone = open_bytes(bytes(1024) + content[1024:])
    assert plain_db(clone) == state
    assert clone.meta.txid == read.txid - 1
    read.close()
    read.close()
    assert db.open_read_txs == 0


def test_a_read_transaction_pins_its_pages() -> None:
    _, db = sample_db()
    read = db.begin_read()
    state = plain(read.root)
    tree = read.bucket(b"key")
    assert tree is not None
    scan = Scan(tree, b"", None)
    assert scan.next_leaf()
    seen = list(scan.keys)
    for number in range(30):
        tx = db.begin_write()
        key = tx.bucket(b"key")
        assert key is not None
        for n in range(number * 5, number * 5 + 5):
            key.delete(revision(n))
        fill_revisions(key, 1000 + 10 * number, 10)
        commit(db, tx)
        assert scan.next_leaf()
        seen += scan.keys
    while scan.next_leaf():
        seen += scan.keys
    assert seen == [k for k, _ in tree.range(b"", None)]
    assert plain(read.root) == state
    read.close()


def test_compacted_copy_has_all_data_and_no_free_pages() -> None:
    _, db = sample_db()
    for step in (1, 7, 100000):
        clone = copy_of(db, step)
        assert plain_db(clone) == plain_db(db)
        assert_clean(clone)
        assert clone.freelist is not None
        assert clone.freelist.free_count == 0
        assert clone.size < db.size
        tx = clone.begin_write()
        fill_revisions(tx.create_bucket(b"key"), 5000, 100)
        commit(clone, tx)
        assert_clean(clone)


@pytest.mark.tier("ci")
@settings(max_examples=20, deadline=None)
@given(st.integers(0, 1 << 30))
def test_compacted_copy_of_random_database_matches_model(seed: int) -> None:
    run = Run(seed, 1024)
    for _ in range(6):
        run.transaction()
    clone = copy_of(run.db, 50)
    assert plain_db(clone) == run.model.plain()
    assert_clean(clone)


def test_database_copy_with_four_pages_is_not_mistaken_for_a_new_empty_file() -> None:
    _, db = new_db()
    tx = db.begin_write()
    tx.create_bucket(b"key").put(b"a", b"1" * 500)
    commit(db, tx)
    clone = copy_of(db, 50)
    assert clone.meta.high_water == 4
    assert plain_db(clone) == plain_db(db)


@pytest.mark.tier("ci")
def test_compacted_copy_of_large_database_packs_pages_densely() -> None:
    _, db = new_db(1024)
    tx = db.begin_write()
    bucket = tx.create_bucket(b"key")
    rng = random.Random(1)
    for number in rng.sample(range(20000), 12000):
        bucket.put(b"%06d" % number, value_of(number, 60))
    commit(db, tx)
    clone = copy_of(db, 1000)
    assert plain_db(clone) == plain_db(db)
    assert_clean(clone)
    per_page = (1024 * 9 // 10 - 16) // 82
    assert clone.size < 1024 * 1.06 * (12000 / per_page)
    assert clone.size < 0.7 * db.size


def test_copy_of_empty_database_is_valid_and_aborted_copy_is_not() -> None:
    _, db = new_db()
    clone = copy_of(db, 10)
    assert plain_db(clone) == (0, [])
    assert_clean(clone)
    disk = MemoryDisk()
    read = db.begin_read()
    copy = DenseCopy(read, disk, "db")
    with pytest.raises(AssertionError, match="not complete"):
        copy.finish()
    copy.abort()
    read.close()
    with pytest.raises(CorruptError):
        Db.open(disk, "db", NullLog(), read_only=True)


class ReferenceFreelist:
    """A reference model that tracks which freed pages are safe to reuse, because no reader can see them.

    The real Freelist may release a page later than this model, but never earlier.
    """

    def __init__(self, states: bytearray) -> None:
        self.unseen = {page for page, state in enumerate(states) if state == FREE}
        # Maps a transaction ID to the pages that it freed, each as (page ID, ID of the transaction that allocated it).
        self.waiting: dict[int, list[tuple[int, int]]] = {}

    def release(self, readers: list[int]) -> None:
        for txid in list(self.waiting):
            kept = []
            for page, born in self.waiting.pop(txid):
                if any(born <= reader < txid for reader in readers):
                    kept.append((page, born))
                else:
                    self.unseen.add(page)
            if kept:
                self.waiting[txid] = kept


class CountingList(list[int]):
    """A list that counts how often it is iterated."""

    times = 0

    def __iter__(self) -> Iterator[int]:
        self.times += 1
        return super().__iter__()


def test_long_running_reader_does_not_make_commits_slower() -> None:
    freelist = Freelist(bytearray(2000))
    for txid in range(5, 1000):
        readers = CountingList([3])
        freelist.release(readers)
        assert readers.times < 5
        assert freelist.free(txid, txid, 1)
    assert freelist.free_count == 0
    freelist.release([])
    assert (freelist.free_count, freelist.waiting_count) == (995, 0)


def lowest_run(states: bytearray, count: int) -> int:
    for page in range(len(states) - count + 1):
        if all(state == FREE for state in states[page : page + count]):
            return page
    return 0


@pytest.mark.tier("ci")
@settings(max_examples=60, deadline=None)
@given(st.integers(0, 1 << 30))
def test_freelist_matches_reference_model(seed: int) -> None:
    rng = random.Random(seed)
    states = bytearray(rng.choice([FREE, USED]) for _ in range(60))
    states[0] = states[1] = USED
    actual, reference = Freelist(bytearray(states), rng.choice([4, 7, 4096])), ReferenceFreelist(states)
    # Maps the first page of each allocation to (page count, ID of the transaction that allocated the pages).
    used: dict[int, tuple[int, int]] = {}
    readers: list[int] = []
    for txid in range(1, 40):
        if rng.random() < 0.3:
            readers.append(txid - 1)
        if readers and rng.random() < 0.3:
            readers.pop(rng.randrange(len(readers)))
        actual.release(list(readers))
        reference.release(readers)
        waiting = {page for entry in reference.waiting.values() for page, _ in entry}
        for page, state in enumerate(actual.state):
            assert state != FREE or page in reference.unseen
            assert state != WAITING or (page in waiting or (readers and page in reference.unseen))
        assert actual.free_count == actual.state.count(FREE)
        assert actual.waiting_count == actual.state.count(WAITING)
        for _ in range(rng.randrange(4)):
            count = rng.choice([1, 1, 1, 2, 3, 5])
            want = lowest_run(actual.state, count)
            page = actual.allocate(count)
            assert page == want
            if not page:
                page = actual.grow(count)
            if readers:
                actual.born[page] = txid
            reference.unseen -= set(range(page, page + count))
            used[page] = (count, txid)
        for page in [page for page in used if rng.random() < 0.3 and used[page][1] < txid]:
            count, born = used.pop(page)
            assert actual.free(txid, page, count)
            assert not actual.free(txid, page, count)
            reference.waiting.setdefault(txid, []).extend((page + n, born) for n in range(count))


class CountingStates(bytearray):
    """An array of page states that counts how many pages `find` scans."""

    searched = 0

    def find(self, run: bytes, start: int = 0, end: int | None = None) -> int:  # type: ignore[override]
        found = super().find(run, start, len(self) if end is None else end)
        self.searched += (found if found >= 0 else min(end or len(self), len(self))) - start
        return found


def test_allocation_does_not_rescan_regions_without_contiguous_free_pages() -> None:
    state = CountingStates(bytes([USED, FREE]) * 50_000 + bytes([FREE]) * 1000)
    freelist = Freelist(state)
    for number in range(200):
        assert freelist.allocate(2) == 99_999 + 2 * number
    assert state.searched < 10 * len(state)


def test_freelist_forgets_which_txn_allocated_a_page_once_all_readers_see_the_page() -> None:
    _, db = new_db()
    read = db.begin_read()
    for number in range(20):
        tx = db.begin_write()
        fill_revisions(tx.create_bucket(b"key"), 100 * number, 100)
        commit(db, tx)
        read.close()
        read = db.begin_read()
    assert db.freelist is not None
    assert len(db.freelist.born) < 60
