"""Space usage by prefix level equals a full scan after any operation on the store."""

from __future__ import annotations

from typing import Any

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from quorate.errors import RpcError
from quorate.mvcc.prefix_usage import BUSY, EVICT_BYTES, POLL_INTERVAL_NS, QUERY_IDLE_NS, Level, PrefixUsage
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
Told = dict[bytes, tuple[int, int, int, int]]


def scanned(member: Member, prefix: bytes) -> Told:
    """Return keys, size, history and the largest value of each level, from all that is stored."""
    store = member.store
    found: Told = {prefix: (0, 0, 0, 0)}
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


def asked(usage: PrefixUsage, limit: int) -> PrefixUsage:
    usage.ask()
    while usage.step(limit):
        pass
    return usage


def by_name(told: list[Level] | None) -> Told:
    assert told is not None
    assert len({each.name for each in told}) == len(told)
    return {each.name: (each.keys, each.size, each.history, each.largest) for each in told}


@settings(derandomize=True, max_examples=300, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(STEP, min_size=3, max_size=40))
def test_it_equals_a_full_scan(steps: list[Any]) -> None:
    member = Member(StoreOptions(compaction_batch_limit=3, bulk_keys=2))
    usage = PrefixUsage(member.store)
    for kind, *given_ in [*steps, ("ask", 3)]:
        store = member.store
        if kind == "put":
            store.put(given_[0], given_[1], 0, False)
        elif kind == "delete":
            txn = store.begin()
            txn.delete_range(given_[0], given_[1], False)
            txn.end()
        elif kind == "txn":
            txn = store.begin()
            for operation, key, value in given_[0]:
                if operation == "put":
                    txn.put(key, value, 0, False)
                else:
                    txn.delete_range(key, value, False)
            txn.end()
        elif kind == "compact":
            try:
                store.compact(store.current_rev + given_[0], None)
            except RpcError:
                continue
        elif kind == "turns":
            for _ in range(given_[0]):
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
            for _ in range(given_[0]):
                usage.step(given_[1])
        else:
            asked(usage, given_[0])
            for prefix in (b"", b"a/", b"/", b"b/a/"):
                assert by_name(usage.levels(prefix, 99)) == scanned(member, prefix)


def test_a_compaction_waits_for_what_was_not_seen() -> None:
    member = Member()
    store = member.store
    for number in range(50):
        store.put(b"a/%d" % (number % 5), b"x" * number, 0, False)
    usage = asked(PrefixUsage(store), 1000)
    assert len(store.pins) == 1
    for number in range(50):
        store.put(b"a/%d" % (number % 7), b"x" * (99 - number), 0, False)
    done: list[int] = []
    store.compact(store.current_rev, lambda: done.append(1))
    member.loop.run()
    assert done
    assert store.compactor.keys_deleted == 93
    assert by_name(asked(usage, 1000).levels(b"", 9)) == scanned(member, b"")


def test_it_lets_go_when_much_has_happened() -> None:
    member = Member()
    store = member.store
    store.put(b"a/b", b"1", 0, False)
    usage = asked(PrefixUsage(store, followed_max=3), 1000)
    for _ in range(9):
        store.put(b"a/b", b"22", 0, False)
    store.compact(store.current_rev, None)
    member.loop.run()
    assert len(store.pins) == 0
    assert by_name(asked(usage, 1000).levels(b"", 1)) == {b"": (1, 5, 0, 2), b"a/": (1, 5, 0, 2)}


def test_it_keeps_count_while_little_is_written() -> None:
    member = Member()
    store, loop = member.store, member.loop
    usage = PrefixUsage(store)
    usage.start_background_refresh()

    def write(count: int) -> None:
        for number in range(count):
            store.put(b"a/%d" % (number % 500), b"x" * (number % 9), 0, False)

    def turns(until_ns: int) -> None:
        while loop.now_ns < until_ns:
            loop.turn()

    write(BUSY // 2)
    turns(loop.now_ns + 3 * POLL_INTERVAL_NS)
    assert by_name(usage.levels(b"", 9)) == scanned(member, b"")
    turns(loop.now_ns + QUERY_IDLE_NS)
    while loop.calls:
        loop.turn()

    write(2 * BUSY)
    turns(loop.now_ns + 1)
    store.compact(store.current_rev, None)
    loop.turn()
    assert len(store.pins) == 0  # so much is not looked at for nobody
    turns(loop.now_ns + 3 * POLL_INTERVAL_NS)
    assert by_name(usage.levels(b"", 9)) == scanned(member, b"")


def test_a_short_burst_before_a_compaction_is_counted_without_a_rebuild() -> None:
    member = Member()
    store, loop = member.store, member.loop
    for number in range(10 * BUSY):
        store.put(b"a/%d" % number, b"x", 0, False)
    usage = asked(PrefixUsage(store), 1000)
    loop.now_ns += 2 * QUERY_IDLE_NS
    usage._poll()
    for number in range(2 * BUSY):
        store.put(b"a/%d" % number, b"xx", 0, False)
    usage._poll()
    assert usage._busy
    store.compact(store.current_rev, None)
    while store.compactor.busy():
        loop.turn()
        assert len(store.pins) == 1
    assert by_name(usage.levels(b"", 9)) == scanned(member, b"")


def test_a_compaction_after_a_received_snapshot_does_not_use_the_old_index() -> None:
    member = Member()
    store = member.store
    store.put(b"a/1", b"x", 0, False)
    usage = asked(PrefixUsage(store), 1000)
    store.put(b"a/1", b"xx", 0, False)
    old = store.index
    member.receive(store.backend.copy())
    while old.shrink(10):
        pass
    store.compact(store.current_rev, None)
    member.loop.run()
    assert by_name(asked(usage, 1000).levels(b"", 9)) == scanned(member, b"")


def test_a_long_scan_releases_the_mapped_pages(monkeypatch) -> None:
    member = Member()
    evictions = []
    monkeypatch.setattr(type(member.store.backend), "evict_map", lambda _: evictions.append(1))
    for number in range(20):
        member.store.put(b"a/%d" % number, bytes(EVICT_BYTES // 8), 0, False)
    asked(PrefixUsage(member.store), 1)
    assert len(evictions) == 2


def test_the_deepest_levels_are_given_up_when_there_are_many() -> None:
    member = Member()
    for number in range(40):
        member.store.put(b"%d/%d/x" % (number % 4, number), b"1" * number, 0, False)
    usage = asked(PrefixUsage(member.store, levels_max=9), 7)
    whole = scanned(member, b"")
    assert by_name(usage.levels(b"", 9)) == {name: whole[name] for name in (b"", b"0/", b"1/", b"2/", b"3/")}
    assert by_name(usage.levels(b"3/", 0)) == {b"3/": whole[b"3/"]}
    assert usage.levels(b"3/", 1) is None
    assert usage.levels(b"3/7/", 0) is None
    txn = member.store.begin()
    txn.delete_range(b"3/39/", b"zz", False)
    txn.end()
    assert by_name(asked(usage, 7).levels(b"", 9))[b"3/"] == scanned(member, b"")[b"3/"]


def test_no_level_has_a_long_name() -> None:
    member = Member()
    store = member.store
    deep = b"a/" + b"b" * 1021 + b"/" + b"c/" * 40
    for number in range(4):
        store.put(deep + b"%d" % number, b"x" * number, 0, False)
    store.put(b"a/b/c", b"", 0, False)
    txn = store.begin()
    txn.delete_range(deep + b"3", b"", False)
    txn.end()
    usage = asked(PrefixUsage(store), 3)
    usual = (b"", b"a/", b"a/b/", deep[:1024])
    assert by_name(usage.levels(b"", 99)) == {name: scanned(member, b"")[name] for name in usual}
    assert usage.levels(deep[:1026], 0) is None
    store.compact(store.current_rev, None)
    member.loop.run()
    assert by_name(asked(usage, 3).levels(b"", 99)) == {name: scanned(member, b"")[name] for name in usual}


def test_following_a_deletion_reads_large_values_one_at_a_time() -> None:
    member = Member()
    for number in range(20):
        member.store.put(b"k/%d" % number, bytes(300_000), 0, False)
    usage = asked(PrefixUsage(member.store), 100)
    txn = member.store.begin()
    txn.delete_range(b"k", b"l", False)
    txn.end()
    usage.ask()
    steps = 1
    while usage.step(100):
        steps += 1
    assert steps >= 20
    assert by_name(usage.levels(b"", 9)) == scanned(member, b"")
