"""Crosses the thresholds that the simulator's workload does not reach, and compares the results with the plain path."""

from collections.abc import Iterator
from contextlib import contextmanager

from quorate.sched.thresholds import Thresholds, use_thresholds
from quorate.sim.disk import SimDisk
from tests.support.backend import rev, start
from tests.support.bolt import assert_clean, commit, copy_of, new_db, plain_db
from tests.support.fakes.loop import FakeLoop
from tests.unit.mvcc.fakes import Member


@contextmanager
def smallest(*names: str) -> Iterator[None]:
    values = Thresholds()
    for name in names:
        setattr(values, name, 1)
    previous = use_thresholds(values)
    try:
        yield
    finally:
        use_thresholds(previous)


def test_range_that_is_too_long_to_cache_returns_the_same_records() -> None:
    member = Member()
    for key in (b"a", b"b", b"c"):
        member.store.put(key, key, 0, False)
    with smallest("cached_range_keys"):
        uncached = member.store.range(b"a", b"z", 0, 0, False).kvs
    assert member.store.cache.size() == 0
    assert member.store.range(b"a", b"z", 0, 0, False).kvs == uncached
    assert member.store.cache.size() == 3


def test_database_hash_is_the_same_in_steps_of_one_page() -> None:
    loop, hashes = FakeLoop(), []
    backend = start(SimDisk(), loop)
    for main in range(2, 500):
        backend.append_revision(rev(main), b"%d" % main)
    backend.hash(hashes.append)
    loop.settle()
    with smallest("db_hash_pages"):
        backend.hash(hashes.append)
        loop.settle()
    assert hashes[0] == hashes[1]


def test_copy_that_cuts_branch_pages_early_has_the_same_pairs() -> None:
    _, db = new_db(1024)
    tx = db.begin_write()
    bucket = tx.create_bucket(b"key")
    for number in range(2_000):
        bucket.put(b"%06d" % number, bytes(60))
    commit(db, tx)
    with smallest("copy_leaf_bytes", "copy_branch_entries"):
        clone = copy_of(db, 100)
    assert plain_db(clone) == plain_db(db)
    assert_clean(clone)
