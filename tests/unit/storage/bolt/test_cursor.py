"""Tests for lookups, cursors and bulk changes that work directly on page bytes.

The results must match a reference model, and the results of decoding whole pages.
"""

import random
from collections.abc import Callable
from functools import partial

import pytest

from quorate.errors import CorruptError
from quorate.sched.thresholds import thresholds
from quorate.sim.disk import SimDisk
from quorate.storage.bolt import Tree
from quorate.storage.bolt.cursor import Cursor, TreeCursor
from quorate.storage.schema import KEY
from tests.support.backend import committed, start
from tests.support.bolt import assert_clean, commit, fill_revisions, new_db, plain_db, revision, sample_db
from tests.support.fakes.loop import FakeLoop
from tests.support.tiers import quick_first

Part = tuple[list[tuple[bytes, bytes]], bytes]


def drain(cursor: Cursor) -> Part:
    rows = []
    while cursor.next():
        rows.append((cursor.key(), cursor.value()))
    return rows, cursor.rest


def random_key(rng: random.Random) -> bytes:
    """Return a random key of 3 to 19 bytes.

    Lengths around 8 and 16 matter, because a lookup compares eight bytes at a time.
    """
    prefix = rng.choice([b"", b"\x00" * 7, b"\xff" * 6, b"\x80common_", b"\x00" * 5, b"\x00" * 14, b"\x00" * 16])
    return prefix + bytes(rng.choices(b"\x00ab\x7f\x80\xff", k=3))


@pytest.mark.tier("ci")
@pytest.mark.parametrize("seed", range(4))
def test_lookups_and_cursors_match_a_model_while_pages_are_reused(seed: int) -> None:
    rng = random.Random(seed)
    _, db = new_db()
    model: dict[bytes, bytes] = {}
    for _ in range(15):
        tx = db.begin_write()
        bucket = tx.create_bucket(b"b")
        bucket.create_bucket(b"a nested bucket")
        for key in rng.sample(sorted(model), len(model) // 3):
            bucket.delete(key)
            del model[key]
        for _ in range(150):
            key = random_key(rng)
            model[key] = rng.randbytes(rng.choice([[0, 3], [0, 40, 300, 2500]][seed % 2]))
            bucket.put(key, model[key])
        commit(db, tx)
        read = db.begin_read()
        tree = read.bucket(b"b")
        assert tree is not None
        keys = sorted({*model, b"a nested bucket", *(random_key(rng) for _ in range(50))})
        assert tree.get_many(keys) == [tree.get(key) for key in keys] == [model.get(key) for key in keys]
        scattered = sorted(rng.choices(keys, k=40))
        assert tree.get_many(scattered) == [model.get(key) for key in scattered]
        for _ in range(10):
            low, high, limit = rng.choice([b"", *keys]), rng.choice([b"", *keys]), rng.choice([1, 7, 1000])
            rows, rest = drain(TreeCursor(tree, low, high, limit))
            assert (rows, rest) == tree.part(low, high or None, limit)
            assert rows == [row for row in sorted(model.items()) if low <= row[0] < (high or b"\xff" * 20)][:limit]
        read.close()
    assert db.pages.branches


def test_a_cursor_stops_at_the_byte_limit() -> None:
    _, db = new_db()
    tx = db.begin_write()
    fill_revisions(tx.create_bucket(KEY), 2, 20, thresholds().db_part_bytes // 8)
    commit(db, tx)
    tree = db.begin_read().bucket(KEY)
    assert tree is not None
    rows, rest = drain(TreeCursor(tree, b"", b"", 1000))
    assert (len(rows), rest) == (8, revision(9) + b"\x00")


def test_the_cache_of_branch_pages_is_bounded() -> None:
    _, db = sample_db()
    db.pages.branches.update({-number: b"" for number in range(thresholds().db_branch_cache_bytes // 1024)})
    tree = db.begin_read().bucket(KEY)
    assert tree is not None
    assert tree.get(revision(150)) is not None
    assert len(db.pages.branches) == 2, "only the path of this lookup is left"


@pytest.mark.parametrize("seed", quick_first(range(6)))
def test_changes_in_bulk_match_a_model(seed: int) -> None:
    """Delete keys in ascending and in random order, and append up to thousands of keys to one leaf page at once."""
    rng = random.Random(seed)
    _, db = new_db()
    model: dict[bytes, bytes] = {}
    top = 0
    for count in rng.sample([3, 40, 300, 4200], 4):
        tx = db.begin_write()
        bucket = tx.create_bucket(KEY)
        deleted = [revision(number) for number in range(top + 3) if rng.random() < (0.1, 0.5, 0.99)[seed % 3]]
        if seed > 2:
            rng.shuffle(deleted)
        bucket.delete_all(deleted)
        for key in deleted:
            model.pop(key, None)
        added = {revision(top + n): rng.randbytes(rng.choice([1, 9, 9, 2000])) for n in range(count)}
        bucket.append(list(added), list(added.values()))
        model |= added
        top += count
        commit(db, tx)
        assert_clean(db)
        assert plain_db(db) == (0, [(KEY, (0, sorted(model.items())))])


def outcome(read: Callable[[], Part]) -> Part | str:
    try:
        return read()
    except CorruptError as error:
        return str(error)


def read_all(tree: Tree) -> Part:
    return drain(TreeCursor(tree, b"", b"", 1000))


@pytest.mark.tier("ci")
def test_cursor_and_range_read_give_the_same_result_on_corrupt_pages() -> None:
    disk, db = sample_db()
    rng, buffer = random.Random(1), disk.files["db"].buffer
    tree = db.begin_read().bucket(KEY)
    assert tree is not None
    errors = 0
    for _ in range(300):
        at, bit = rng.randrange(2, db.meta.high_water) * 1024 + rng.randrange(64), 1 << rng.randrange(8)
        buffer[at] ^= bit
        expected, found = outcome(partial(tree.part, b"", None, 1000)), outcome(partial(read_all, tree))
        assert found == expected
        errors += isinstance(found, str)
        buffer[at] ^= bit
    assert errors > 20


@pytest.mark.parametrize("seed", range(3))
def test_cursors_of_a_backend_include_uncommitted_changes(seed: int) -> None:
    rng, loop = random.Random(seed), FakeLoop()
    backend = start(SimDisk(), loop)
    for turn in range(30):
        for _ in range(rng.choice([1, 30])):
            backend.put(KEY, revision(rng.randrange(200)), rng.randbytes(300))
            backend.delete(KEY, revision(rng.randrange(200)))
        if turn % 3 == 1:
            committed(backend, loop)
        low, high = revision(rng.randrange(100)), rng.choice([b"", revision(rng.randrange(100, 200))])
        found, rest = [], low
        while rest:
            rows, rest = drain(backend.cursor(KEY, rest, high, 9))
            assert len(rows) <= 9
            found += rows
        assert found == backend.range(KEY, low, high)
