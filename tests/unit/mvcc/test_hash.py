"""Tests that HashKV matches a naive computation, and the hash that upstream etcd returns for the same history."""

from typing import Any

import pytest
from google_crc32c import value as crc32c
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from quorate.errors import COMPACTED, FUTURE_REV, RpcError
from quorate.mvcc.record import encode_key_value, encode_tombstone
from quorate.mvcc.revision import revision_key, tombstone_key
from quorate.mvcc.store import StoreOptions
from tests.unit.mvcc.fakes import Member
from tests.unit.mvcc.model import Event, Model


def hash_of(member: Member, rev: int) -> tuple[int, int, int]:
    results: list[tuple[int, int, int]] = []
    member.store.hash_by_rev(rev, lambda *result: results.append(result))
    for _ in range(1000):
        if results:
            return results[0]
        member.loop.turn()
    raise AssertionError("no hash")


def kept_at(model: Model, rev: int) -> set[tuple[int, int]]:
    latest: dict[bytes, Event] = {}
    for event in model.log:
        if event.main <= rev:
            latest[event.key] = event
    return {(event.main, event.sub) for event in latest.values() if event.fields is not None}


def reference_hash(model: Model, rev: int) -> int:
    """Compute the expected HashKV from the model's complete history."""
    deleted = {event.key for event in model.log if event.main == rev and event.fields is None}
    keep = kept_at(model, rev if model.state(rev).keys() - deleted else model.compact_rev)
    data = b"key"
    for event in model.log:
        if event.main > rev:
            continue
        if event.main <= model.compact_rev and (event.main, event.sub) not in keep:
            continue
        if event.main == model.compact_rev and event.fields is None:
            continue
        if event.fields is None:
            data += tombstone_key(event.main, event.sub) + encode_tombstone(event.key)
        else:
            data += revision_key(event.main, event.sub) + encode_key_value(*event.fields)
    return crc32c(data)


KEYS = st.sampled_from([b"a", b"b", b"c"])
STEP = st.one_of(
    st.tuples(st.just("put"), KEYS, st.binary(max_size=2)),
    st.tuples(st.just("put"), KEYS, st.binary(max_size=2)),
    st.tuples(st.just("delete"), KEYS, st.sampled_from([b"", b"\x00"])),
    st.tuples(st.just("replace"), KEYS, st.lists(KEYS, min_size=1, unique=True)),
)


def apply_steps(member: Member, model: Model, steps: list[Any]) -> None:
    for step in steps:
        txn = member.store.begin()
        if step[0] == "put":
            txn.put(step[1], step[2], 0, False)
            model.put(step[1], step[2], 0)
        elif step[0] == "replace":
            txn.delete_range(step[1], b"\x00", False)
            model.delete_range(step[1], b"\x00")
            for key in step[2]:
                txn.put(key, b"new", 0, False)
                model.put(key, b"new", 0)
        else:
            txn.delete_range(step[1], step[2], False)
            model.delete_range(step[1], step[2])
        txn.end()
        model.end()


@pytest.mark.tier("ci")
@settings(derandomize=True, max_examples=80, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(STEP, max_size=20), st.integers(0, 20), st.lists(STEP, max_size=6), st.integers(0, 12), st.booleans())
def test_hash_matches_reference_before_during_and_after_compaction(
    steps: list[Any], compact_at: int, more: list[Any], turns: int, restart: bool
) -> None:
    member = Member(StoreOptions(compaction_batch_limit=2, hash_batch=3))
    model = Model()
    apply_steps(member, model, steps)
    for rev in range(1, model.rev + 1):
        assert hash_of(member, rev) == (reference_hash(model, rev), model.rev, -1)
    compact_rev = min(compact_at, model.rev)
    member.store.compact(compact_rev, None)
    model.compact(compact_rev)
    apply_steps(member, model, more)
    for _ in range(turns):
        member.loop.turn()
    assert hash_of(member, 0) == (reference_hash(model, model.rev), model.rev, member.store.compact_rev)
    if restart:
        member = member.restart()
    member.loop.run()
    kept_hashes = {known.rev: known.compact_rev for known in member.store.hashes}
    for rev in range(max(compact_rev, 1), model.rev + 1):
        if rev in kept_hashes:
            continue
        assert hash_of(member, rev) == (reference_hash(model, rev), model.rev, member.store.compact_rev)


def test_hash_is_independent_of_compaction_progress_when_all_keys_are_deleted() -> None:
    # Members compact at different speeds. If the hash depended on the progress of a compaction, the corruption check
    # would report a false mismatch between members.
    member = Member(StoreOptions(compaction_batch_limit=2))
    for n in range(9):
        member.store.put(b"a", b"%d" % n, 0, False)
    txn = member.store.begin()
    txn.delete_range(b"a", b"", False)
    txn.end()
    member.store.compact(9, None)
    before = hash_of(member, 0)
    assert member.store.compactor.busy()
    member.loop.run()
    assert hash_of(member, 0) == before


def test_hash_handles_negative_zero_future_and_compacted_revisions() -> None:
    member = Member()
    for n in range(9):
        member.store.put(b"a", b"%d" % n, 0, False)
    assert hash_of(member, -1)[0] == hash_of(Member(), 0)[0] == 1084519789
    assert hash_of(member, 0) == hash_of(member, 10)
    member.store.compact(5, None)
    for rev, error in ((11, FUTURE_REV), (4, COMPACTED), (1, COMPACTED)):
        with pytest.raises(RpcError) as raised:
            hash_of(member, rev)
        assert raised.value is error
    assert hash_of(member, 6)[2] == 5


def test_compaction_caches_its_hash_with_the_previous_compact_revision() -> None:
    member = Member(StoreOptions(compaction_batch_limit=2))
    model = Model()
    apply_steps(member, model, [("put", b"abc"[n % 3 : n % 3 + 1], b"%d" % n) for n in range(40)])
    for rev in (5, 9):
        before = reference_hash(model, rev), 41, model.compact_rev
        member.store.compact(rev, None)
        model.compact(rev)
        member.loop.run()
        assert hash_of(member, rev) == before
    for rev in range(10, 25):
        member.store.compact(rev, None)
        member.loop.run()
    assert [known.rev for known in member.store.hashes] == list(range(15, 25))


def test_compacting_at_revision_zero_does_not_make_the_current_hash_stale() -> None:
    member = Member()
    member.store.compact(0, None)
    member.loop.run()
    model = Model()
    apply_steps(member, model, [("put", b"a", b"1")])
    assert hash_of(member, 0) == hash_of(member, 2) == (reference_hash(model, 2), 2, 0)


def test_hash_of_interrupted_compaction_is_not_cached() -> None:
    member = Member(StoreOptions(compaction_batch_limit=2))
    apply_steps(member, Model(), [("put", b"a", b"%d" % n) for n in range(20)])
    member.store.compact(15, None)
    for _ in range(3):
        member.loop.turn()
    member = member.restart()
    member.loop.run()
    assert member.store.compact_rev == 15
    assert member.store.hashes == []


def test_compaction_waits_for_running_hash() -> None:
    member = Member(StoreOptions(compaction_batch_limit=100, hash_batch=1))
    model = Model()
    apply_steps(member, model, [("put", b"ab"[n % 2 : n % 2 + 1], b"%d" % n) for n in range(20)])
    results: list[tuple[int, int, int]] = []
    member.store.hash_by_rev(10, lambda *result: results.append(result))
    member.loop.turn()
    finished: list[int] = []
    member.store.compact(20, lambda: finished.append(len(results)))
    member.loop.run()
    assert results == [(reference_hash(model, 10), 21, -1)]
    assert finished == [1]


def test_continuous_hash_requests_do_not_starve_compaction() -> None:
    member = Member(StoreOptions(compaction_batch_limit=2, hash_batch=1))
    model = Model()
    apply_steps(member, model, [("put", b"ab"[n % 2 : n % 2 + 1], b"%d" % n) for n in range(20)])
    results: list[tuple[int, int, int]] = []

    def again(*result: int) -> None:
        results.append((result[0], result[1], result[2]))
        member.store.hash_by_rev(0, again)

    for _ in range(2):
        member.store.hash_by_rev(0, again)
        for _ in range(5):
            member.loop.turn()
    finished: list[int] = []
    member.store.compact(15, lambda: finished.append(len(results)))
    before = reference_hash(model, 21), 21, -1
    model.compact(15)
    for _ in range(500):
        member.loop.turn()
        # Fire the timers by hand. The fake loop fires them only when it is idle, and the hash requests keep it busy.
        due, member.loop.timers = member.loop.timers, []
        member.loop.ready += [timer.call for timer in due if timer.call is not None]
    assert finished
    assert set(results) == {before, (reference_hash(model, 21), 21, 15)}


def test_member_is_not_reported_corrupt_after_missing_a_compaction_that_left_no_keys() -> None:
    lagging, compacted = Member(), Member()
    for member in (lagging, compacted):
        member.store.put(b"a", b"1", 0, False)
        member.store.compact(2, None)
        member.loop.run()
        txn = member.store.begin()
        txn.delete_range(b"a", b"", False)
        txn.end()
    compacted.store.compact(3, None)
    compacted.loop.run()
    local, remote = hash_of(lagging, 0), hash_of(compacted, 3)
    # The hashes may differ if the compact revisions (item 2) differ, because the corruption check then ignores them.
    assert local == remote or local[2] != remote[2]


def test_hash_is_unchanged_by_compacting_at_the_revision_that_deleted_the_only_key() -> None:
    member = Member()
    for deleted in (3, 5, 7):
        member.store.put(b"a", b"1", 0, False)
        txn = member.store.begin()
        txn.delete_range(b"a", b"", False)
        txn.end()
        before = hash_of(member, deleted)
        member.store.compact(deleted, None)
        member.loop.run()
        assert hash_of(member, deleted) == before
