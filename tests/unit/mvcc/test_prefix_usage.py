"""Tests that the tracked space usage of each key prefix matches a full scan after any operation on the store."""

from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from quorate.errors import RpcError
from quorate.mvcc.prefix_usage import EVICT_BYTES, QUERY_IDLE_NS, Level, PrefixUsage
from quorate.mvcc.record import key_and_value_length
from quorate.mvcc.revision import is_tombstone, main_of, revision_key, sub_of
from quorate.mvcc.store import StoreOptions
from tests.unit.mvcc.fakes import Member

KEYS = st.text("ab/", min_size=1, max_size=6).map(str.encode)
PUT = st.tuples(st.just("put"), KEYS, st.binary(max_size=4))
DELETE = st.tuples(st.just("delete"), KEYS, st.one_of(st.just(b""), KEYS))
STEP = st.one_of(
    PUT,
    PUT,
    DELETE,
    st.tuples(st.just("txn"), st.lists(st.one_of(PUT, DELETE), max_size=6)),
    st.tuples(st.just("compact"), st.integers(-3, 0)),
    st.tuples(st.just("turns"), st.integers(1, 4)),
    st.tuples(st.just("restart")),
    st.tuples(st.just("receive")),
    st.tuples(st.just("steps"), st.integers(1, 4), st.integers(1, 5)),
    st.tuples(st.just("ask"), st.integers(1, 5)),
)
UsageByPrefix = dict[bytes, tuple[int, int, int, int]]


def full_scan(member: Member, prefix: bytes) -> UsageByPrefix:
    """Return the key count, size, history size and largest value of each prefix, computed by a full scan."""
    store = member.store
    found: UsageByPrefix = {prefix: (0, 0, 0, 0)}
    for revision, record in store.backend.range(b"key", revision_key(0, 0), revision_key(store.current_rev + 1, 0)):
        key, value = key_and_value_length(record)
        if not key.startswith(prefix):
            continue
        current = store.index.current(key) == (main_of(revision), sub_of(revision)) and not is_tombstone(revision)
        names = [key[: at + 1] for at in range(len(prefix), len(key)) if key[at : at + 1] == b"/"]
        for name in [prefix, *names]:
            keys, size, history, largest = found.get(name, (0, 0, 0, 0))
            if current:
                found[name] = keys + 1, size + len(key) + value, history, max(largest, value)
            else:
                found[name] = keys, size, history + len(key) + value, largest
    return found


def refreshed(usage: PrefixUsage, limit: int) -> PrefixUsage:
    usage.ask()
    while usage.step(limit):
        pass
    return usage


def by_name(reported: list[Level] | None) -> UsageByPrefix:
    assert reported is not None
    assert len({each.name for each in reported}) == len(reported)
    return {each.name: (each.keys, each.size, each.history, each.largest) for each in reported}


@pytest.mark.tier("ci")
@settings(derandomize=True, max_examples=300, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(STEP, min_size=3, max_size=40))
def test_prefix_usage_matches_full_scan_after_random_operations(steps: list[Any]) -> None:
    member = Member(StoreOptions(compaction_batch_limit=3, bulk_keys=2))
    usage = PrefixUsage(member.store)
    for kind, *args in [*steps, ("ask", 3)]:
        store = member.store
        if kind == "put":
            store.put(args[0], args[1], 0, False)
        elif kind == "delete":
            txn = store.begin()
            txn.delete_range(args[0], args[1], False)
            txn.end()
        elif kind == "txn":
            txn = store.begin()
            for operation, key, value in args[0]:
                if operation == "put":
                    txn.put(key, value, 0, False)
                else:
                    txn.delete_range(key, value, False)
            txn.end()
        elif kind == "compact":
            try:
                store.compact(store.current_rev + args[0], None)
            except RpcError:
                continue
        elif kind == "turns":
            for _ in range(args[0]):
                member.loop.turn()
        elif kind == "restart":
            member = member.restart()
            usage = PrefixUsage(member.store)
        elif kind == "receive":
            donor = Member()
            for number in range(store.current_rev + 5):
                donor.store.put(b"ab/"[number % 3 : number % 3 + 1] * 2, b"x" * (number % 7), 0, False)
            member.receive(donor.backend.copy())
        elif kind == "steps":
            usage.ask()
            for _ in range(args[0]):
                usage.step(args[1])
        else:
            refreshed(usage, args[0])
            for prefix in (b"", b"a/", b"/", b"b/a/"):
                assert by_name(usage.levels(prefix, 99)) == full_scan(member, prefix)


def test_compaction_waits_until_prefix_usage_has_counted_recent_writes() -> None:
    member = Member()
    store = member.store
    for number in range(50):
        store.put(b"a/%d" % (number % 5), b"x" * number, 0, False)
    usage = refreshed(PrefixUsage(store), 1000)
    assert len(store.pins) == 1
    for number in range(50):
        store.put(b"a/%d" % (number % 7), b"x" * (99 - number), 0, False)
    done: list[int] = []
    store.compact(store.current_rev, lambda: done.append(1))
    member.loop.run()
    assert done
    assert store.compactor.keys_deleted == 93
    assert by_name(refreshed(usage, 1000).levels(b"", 9)) == full_scan(member, b"")


def test_prefix_usage_stops_delaying_compaction_when_too_far_behind() -> None:
    member = Member()
    store = member.store
    store.put(b"a/b", b"1", 0, False)
    usage = refreshed(PrefixUsage(store, followed_max=3), 1000)
    for _ in range(9):
        store.put(b"a/b", b"22", 0, False)
    store.compact(store.current_rev, None)
    member.loop.run()
    assert len(store.pins) == 0
    assert by_name(refreshed(usage, 1000).levels(b"", 1)) == {b"": (1, 5, 0, 2), b"a/": (1, 5, 0, 2)}


@pytest.mark.parametrize("later_puts", [0, 5])
@pytest.mark.parametrize("idle", [False, True])
def test_compaction_maintains_prefix_usage_only_after_a_recent_query(idle: bool, later_puts: int) -> None:
    member = Member()
    store = member.store
    for number in range(50):
        store.put(b"a/%d" % (number % 5), b"x" * number, 0, False)
    usage = refreshed(PrefixUsage(store), 1000)
    for number in range(later_puts):
        store.put(b"a/%d" % number, b"x", 0, False)
    member.loop.now_ns += 2 * QUERY_IDLE_NS if idle else 0
    store.compact(store.current_rev, None)
    member.loop.run()
    assert store.compactor.keys_deleted == 45 + later_puts
    assert len(store.pins) == (0 if idle else 1)
    assert by_name(refreshed(usage, 1000).levels(b"", 9)) == full_scan(member, b"")


def test_a_compaction_after_a_received_snapshot_does_not_use_the_old_index() -> None:
    member = Member()
    store = member.store
    store.put(b"a/1", b"x", 0, False)
    usage = refreshed(PrefixUsage(store), 1000)
    store.put(b"a/1", b"xx", 0, False)
    old = store.index
    member.receive(store.backend.copy())
    while old.shrink(10):
        pass
    store.compact(store.current_rev, None)
    member.loop.run()
    assert by_name(refreshed(usage, 1000).levels(b"", 9)) == full_scan(member, b"")


def test_a_long_scan_releases_the_mapped_pages(monkeypatch) -> None:
    member = Member()
    evictions = []
    monkeypatch.setattr(type(member.store.backend), "evict_map", lambda _: evictions.append(1))
    for number in range(20):
        member.store.put(b"a/%d" % number, bytes(EVICT_BYTES // 8), 0, False)
    refreshed(PrefixUsage(member.store), 1)
    assert len(evictions) == 2


def test_deepest_prefixes_are_dropped_when_there_are_too_many() -> None:
    member = Member()
    for number in range(40):
        member.store.put(b"%d/%d/x" % (number % 4, number), b"1" * number, 0, False)
    usage = refreshed(PrefixUsage(member.store, levels_max=9), 7)
    whole = full_scan(member, b"")
    assert by_name(usage.levels(b"", 9)) == {name: whole[name] for name in (b"", b"0/", b"1/", b"2/", b"3/")}
    assert by_name(usage.levels(b"3/", 0)) == {b"3/": whole[b"3/"]}
    assert usage.levels(b"3/", 1) is None
    assert usage.levels(b"3/7/", 0) is None
    txn = member.store.begin()
    txn.delete_range(b"3/39/", b"zz", False)
    txn.end()
    assert by_name(refreshed(usage, 7).levels(b"", 9))[b"3/"] == full_scan(member, b"")[b"3/"]


def test_prefixes_longer_than_1024_bytes_are_not_tracked() -> None:
    member = Member()
    store = member.store
    deep = b"a/" + b"b" * 1021 + b"/" + b"c/" * 40
    for number in range(4):
        store.put(deep + b"%d" % number, b"x" * number, 0, False)
    store.put(b"a/b/c", b"", 0, False)
    txn = store.begin()
    txn.delete_range(deep + b"3", b"", False)
    txn.end()
    usage = refreshed(PrefixUsage(store), 3)
    tracked = (b"", b"a/", b"a/b/", deep[:1024])
    assert by_name(usage.levels(b"", 99)) == {name: full_scan(member, b"")[name] for name in tracked}
    assert usage.levels(deep[:1026], 0) is None
    store.compact(store.current_rev, None)
    member.loop.run()
    assert by_name(refreshed(usage, 3).levels(b"", 99)) == {name: full_scan(member, b"")[name] for name in tracked}


def test_counting_a_range_deletion_reads_large_values_one_at_a_time() -> None:
    member = Member()
    for number in range(20):
        member.store.put(b"k/%d" % number, bytes(300_000), 0, False)
    usage = refreshed(PrefixUsage(member.store), 100)
    txn = member.store.begin()
    txn.delete_range(b"k", b"l", False)
    txn.end()
    usage.ask()
    steps = 1
    while usage.step(100):
        steps += 1
    assert steps >= 20
    assert by_name(usage.levels(b"", 9)) == full_scan(member, b"")
