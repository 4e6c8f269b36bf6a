"""The watch hub against a replay of the history: the rules of etcd's robustness suite (tests/robustness/validate).

Ordered, Unique, Atomic, Reliable, Resumable and PrevKV are checked on random histories with slow readers and
compactions; the bugs of etcd's past have a test each.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from quorate.mvcc.record import encode_key_value
from quorate.mvcc.store import StoreOptions
from quorate.mvcc.watch.group import prefix_end
from quorate.mvcc.watch.hub import WatchError, WatchHub, WatchStream
from quorate.mvcc.watch.watcher import encode_event
from quorate.proto.kv_pb2 import Event, KeyValue
from quorate.proto.rpc_pb2 import WatchResponse
from quorate.sched.budget import Budgets
from quorate.sched.limits import COMPACTION_WAIT_NS, STALLED_WATCH_NS, WATCH_BATCH_BYTES, WATCH_BATCH_REVISIONS
from tests.unit.mvcc.fakes import Buckets, FakeBackend, Member, Seen, Sink, see
from tests.unit.mvcc.model import Model

KEYS = st.sampled_from([b"a", b"aa", b"ab", b"b", b"b\xff", b"c"])
RANGE = st.one_of(
    st.tuples(KEYS, st.just(b"")),
    st.tuples(KEYS, st.just(b"\x00")),
    KEYS.map(lambda key: (key, prefix_end(key))),
    st.tuples(KEYS, KEYS).filter(lambda bounds: bounds[0] < bounds[1]),
)
CHANGE = st.one_of(
    st.tuples(st.just("put"), KEYS, st.binary(max_size=1)),
    st.tuples(st.just("delete"), KEYS, st.sampled_from([b"", b"\x00"])),
)
STEP = st.one_of(
    st.tuples(st.just("txn"), st.lists(CHANGE, min_size=1, max_size=4)),
    CHANGE,
    CHANGE,
    st.tuples(st.just("watch"), RANGE, st.integers(-6, 3), st.booleans(), st.sets(st.integers(0, 2), max_size=1)),
    st.tuples(st.just("cancel"), st.integers(0, 5)),
    st.tuples(st.just("room"), st.integers(-1, 2)),
    st.tuples(st.just("turns"), st.integers(1, 3)),
    st.tuples(st.just("compact"), st.integers(-4, 0)),
    st.tuples(st.just("restore")),
)


class Watched:
    """What one watcher was promised."""

    def __init__(self, key: bytes, end: bytes, first: int, prev_kv: bool, filters: set[int]) -> None:
        self.key = key
        self.end = end
        self.first = first
        self.prev_kv = prev_kv
        self.filters = filters

    def expected(self, model: Model) -> list[Seen]:
        hidden = {0: "put", 1: "delete"}
        kinds = {hidden[number] for number in self.filters if number in hidden}
        return [
            (kind, kv, prev if self.prev_kv else None)
            for kind, kv, prev in model.events(self.key, self.end, self.first)
            if kind not in kinds
        ]


def compact(member: Member, model: Model, rev: int) -> None:
    """Compact both, where the model can tell what is left.

    Of a key's several changes in the transaction at the compact revision only the last survives, as in etcd.
    """
    changed = [event.key for event in model.log if event.main == rev]
    if rev > member.store.compact_rev and len(set(changed)) == len(changed):
        member.store.compact(rev, None)
        model.compact(rev)


def content(member: Member) -> Buckets:
    """Return a copy of what the member stores, as a snapshot has it."""
    backend = member.store.backend
    assert isinstance(backend, FakeBackend)
    return backend.copy()


class Watching:
    """A store under watch beside the model that knows what should be seen."""

    def __init__(self, window: int, part_bytes: int) -> None:
        self.member = Member(
            StoreOptions(compaction_batch_limit=3, cache_bytes=500), hub=WatchHub(Budgets(), window, part_bytes)
        )
        self.model = Model()
        self.sink = Sink()
        self.stream = WatchStream(self.member.hub, self.sink, "client")
        self.watched: dict[int, Watched] = {}
        self.next_id = 1

    def do(self, step: Any) -> None:
        store = self.member.store
        if step[0] in ("put", "delete", "txn"):
            txn = store.begin()
            for change in step[1] if step[0] == "txn" else [step]:
                if change[0] == "put":
                    txn.put(change[1], change[2], 0, False)
                    self.model.put(change[1], change[2], 0)
                else:
                    txn.delete_range(change[1], change[2], False)
                    self.model.delete_range(change[1], change[2])
            txn.end()
            self.model.end()
        elif step[0] == "watch":
            (key, end), start, prev_kv, filters = step[1:]
            start = 0 if start == 3 else max(1, store.current_rev + start)
            self.stream.watch(key, end, start, self.next_id, sorted(filters), prev_kv)
            self.watched[self.next_id] = Watched(key, end, start or store.current_rev + 1, prev_kv, filters)
            self.next_id += 1
        elif step[0] == "cancel":
            assert self.stream.cancel(step[1]) == (step[1] in self.watched)
            self.watched.pop(step[1], None)
        elif step[0] == "room":
            self.sink.room = step[1]
        elif step[0] == "turns":
            for _ in range(step[1]):
                self.member.loop.turn()
        elif step[0] == "compact":
            compact(self.member, self.model, store.current_rev + step[1])
        else:
            self.member.receive(content(self.member))
        self.check(complete=False)

    def check(self, complete: bool) -> None:
        ended = dict(self.sink.ended)
        assert len(ended) == len(self.sink.ended), "compacted is told once"
        for watch_id, watched in self.watched.items():
            calls = [call for call in self.sink.calls if call[0] == watch_id]
            want = watched.expected(self.model)
            got = [see(event) for call in calls for event in call[2]]
            assert len(got) <= len(want)
            for (kind, kv, prev), (want_kind, want_kv, want_prev) in zip(got, want, strict=False):
                assert (kind, kv) == (want_kind, want_kv)
                # PrevKV: nil is tolerated once the revision before is compacted.
                assert prev == want_prev or (prev is None and kv[2] - 1 < self.model.compact_rev)
            last = 0
            for _, rev, events in calls:
                mods = [see(event)[1][2] for event in events]
                assert last < mods[0], "a revision is never split over two responses"
                last = mods[-1]
                assert last <= rev <= self.model.rev
                assert not [kv for _, kv, _ in want if last < kv[2] <= rev], "the header does not overtake events"
            if watch_id in ended:
                missed = [kv[2] for _, kv, _ in want[len(got) :]]
                assert not missed or missed[0] >= watched.first
                assert last < ended[watch_id]
                assert watched.first < ended[watch_id]
            elif complete:
                assert len(got) == len(want), "every event, to the last"
                assert self.stream.in_sync(watch_id) == (self.stream.watchers[watch_id].start_rev <= self.model.rev)


@settings(derandomize=True, max_examples=150, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(STEP, min_size=5, max_size=40), st.sampled_from([2, 5, 30, 5000]), st.sampled_from([10, 60, 1 << 20]))
def test_what_watchers_see_is_the_history(steps: list[Any], window: int, part_bytes: int) -> None:
    watching = Watching(window, part_bytes)
    for step in steps:
        watching.do(step)
    watching.sink.room = -1
    watching.member.loop.run()
    watching.check(complete=True)


def start(member: Member) -> tuple[Sink, WatchStream]:
    sink = Sink()
    return sink, WatchStream(member.hub, sink, "client")


def watch(
    stream: WatchStream, key: bytes, end: bytes = b"", rev: int = 0, watch_id: int = 0, prev_kv: bool = False
) -> int:
    return stream.watch(key, end, rev, watch_id, [], prev_kv)


def delete(member: Member, key: bytes, end: bytes = b"") -> None:
    txn = member.store.begin()
    txn.delete_range(key, end, False)
    txn.end()


def test_ids_are_the_lowest_free_at_a_counter_and_any_other_is_taken_as_is() -> None:
    _, stream = start(Member())
    assert [watch(stream, b"a", watch_id=n) for n in (0, 1, 2, 0, -7)] == [0, 1, 2, 3, -7]
    with pytest.raises(WatchError, match="mvcc: duplicate watch ID provided on the WatchStream"):
        watch(stream, b"a", watch_id=-7)
    assert stream.cancel(-7)
    assert not stream.cancel(-7)
    assert watch(stream, b"a", watch_id=-7) == -7
    assert stream.cancel(1)
    assert watch(stream, b"a") == 4
    for key, end in ((b"b", b"a"), (b"b", b"b")):
        with pytest.raises(WatchError, match="mvcc: watcher range is empty"):
            watch(stream, key, end)


def test_a_live_response_carries_its_own_revision_and_a_late_one_the_current() -> None:
    member = Member()
    sink, stream = start(member)
    watch(stream, b"a", prev_kv=True)
    for value in (b"1", b"2"):
        member.store.put(b"a", value, 0, False)
    assert [(call[0], call[1], len(call[2])) for call in sink.calls] == [(0, 2, 1), (0, 3, 1)]
    assert sink.seen(0)[1] == ("put", (b"a", 2, 3, 2, b"2", 0), (b"a", 2, 2, 1, b"1", 0))
    watch(stream, b"a", rev=2)
    assert len(sink.calls) == 2, "nothing is delivered before the caller has answered `created`"
    member.loop.run()
    assert [(call[0], call[1], len(call[2])) for call in sink.calls[2:]] == [(1, 3, 2)]


def test_several_changes_of_a_key_in_one_transaction_are_all_seen_and_have_the_value_before_it() -> None:
    member = Member()
    sink, stream = start(member)
    member.store.put(b"a", b"0", 0, False)
    watch(stream, b"a", prev_kv=True)
    txn = member.store.begin()
    txn.put(b"a", b"1", 0, False)
    txn.put(b"b", b"1", 0, False)
    txn.delete_range(b"a", b"", False)
    txn.put(b"a", b"2", 0, False)
    txn.delete_range(b"a", b"", False)
    txn.end()
    before = (b"a", 2, 2, 1, b"0", 0)
    gone = ("delete", (b"a", 0, 3, 0, b"", 0), before)
    live = [("put", (b"a", 2, 3, 2, b"1", 0), before), gone, ("put", (b"a", 3, 3, 1, b"2", 0), None), gone]
    assert sink.seen(0) == live
    watch(stream, b"a", rev=3, prev_kv=True)
    member.loop.run()
    assert sink.seen(1) == live
    assert len(sink.calls) == 2


def test_an_event_is_encoded_once_for_all_who_share_its_shape() -> None:
    member = Member()
    sink, stream = start(member)
    for key, end in ((b"a", b""), (b"a", b"b"), (b"\x00", b"\x00"), (b"A", b"aa")):
        watch(stream, key, end)
    member.store.put(b"a", b"1", 0, False)
    first = sink.parts[0][0]
    assert len(sink.calls) == 4
    assert all(parts[0] is first for parts in sink.parts)


def test_revisions_of_one_applied_batch_are_merged_and_shared() -> None:
    member = Member()
    sink, stream = start(member)
    for key, end in ((b"a", b"c"), (b"a", b"c"), (b"a", b"")):
        watch(stream, key, end)
    member.hub.hold()
    for key in (b"a", b"b", b"b", b"other"):
        member.store.put(key, b"1", 0, False)
    assert sink.calls == []
    member.hub.flush()
    assert sorted((call[0], call[1], len(call[2])) for call in sink.calls) == [(0, 4, 3), (1, 4, 3), (2, 2, 1)]
    assert len({id(parts[0]) for parts in sink.parts}) == 2
    assert member.hub.slow_watchers() == 0


@pytest.mark.parametrize(
    "sizes", [[100_000] * 30, [10, WATCH_BATCH_BYTES - 20, 10], [200_000, 900_000, 1_500_000], [1] * 1100]
)
def test_merged_revisions_stay_within_the_limits_of_a_batch(sizes: list[int]) -> None:
    member = Member()
    sink, stream = start(member)
    watch(stream, b"a")
    member.hub.hold()
    for size in sizes:
        member.store.put(b"a", bytes(size), 0, False)
    member.hub.flush()
    member.loop.run()
    assert [len(fields[4]) for _, fields, _ in sink.seen(0)] == sizes
    for call, parts in zip(sink.calls, sink.parts, strict=True):
        assert len(call[2]) <= WATCH_BATCH_REVISIONS
        assert len(call[2]) == 1 or sum(len(part.data) for part in parts) <= WATCH_BATCH_BYTES


@pytest.mark.parametrize("keys", [1, 2000])
def test_long_batch_of_small_writes_keeps_watchers_synced(keys: int) -> None:
    member = Member()
    sink, stream = start(member)
    for n in range(max(keys, 100)):
        watch(stream, b"%d" % (n % keys))
    member.hub.hold()
    for n in range(max(keys, 200)):
        member.store.put(b"%d" % (n % keys), b"1", 0, False)
    member.hub.flush()
    assert member.hub.slow_watchers() == 0
    assert sum(len(call[2]) for call in sink.calls) == (20_000 if keys == 1 else keys)


@pytest.mark.parametrize("size", [0, 100, 120, 2040, 16_370, 20_000])
def test_encoded_event_equals_protobufs(size: int) -> None:
    record = encode_key_value(b"k", 2, 3, 2, bytes(size), 0)
    for prev in (None, encode_key_value(b"k", 2, 2, 1, bytes(size // 2), 7)):
        event = Event(kv=KeyValue.FromString(record), prev_kv=KeyValue.FromString(prev) if prev else None)
        assert encode_event(b"k", record, 3, prev) == WatchResponse(events=[event]).SerializeToString()


def test_a_watch_from_the_compacted_past_is_ended_and_keeps_its_id() -> None:
    member = Member()
    sink, stream = start(member)
    for n in range(5):
        member.store.put(b"a", b"%d" % n, 0, False)
    member.store.compact(4, None)
    watch(stream, b"a", rev=3)
    watch(stream, b"a", rev=4)
    member.loop.run()
    assert sink.ended == [(0, 4)]
    assert [fields[2] for _, fields, _ in sink.seen(1)] == [4, 5, 6]
    assert not stream.progress_all()
    assert watch(stream, b"a") == 2
    assert stream.cancel(0)
    assert stream.progress_all()
    assert member.hub.watchers() == 2


def test_a_watch_from_the_compact_revision_sees_the_deletion_there() -> None:
    """etcd issues 18089, 19179: the tombstone at the compact revision was purged."""
    member = Member()
    sink, stream = start(member)
    member.store.put(b"a", b"1", 0, False)
    delete(member, b"a")
    member.store.put(b"b", b"1", 0, False)
    member.store.compact(3, None)
    member.loop.run()
    member = member.restart()
    sink, stream = start(member)
    watch(stream, b"a", b"z", rev=3, prev_kv=True)
    member.loop.run()
    assert [(kind, fields[0], fields[2]) for kind, fields, _ in sink.seen(0)] == [("delete", b"a", 3), ("put", b"b", 4)]


def test_a_starved_watcher_loses_nothing_when_a_compaction_is_not_past_it() -> None:
    """etcd issues 17529, 17612: victims lost events when a compaction came while they waited."""
    member = Member()
    sink, stream = start(member)
    watch(stream, b"a")
    sink.room = 1
    for n in range(6):
        member.store.put(b"a", b"%d" % n, 0, False)
        member.loop.turn()
    member.store.compact(3, None)
    for _ in range(20):
        member.loop.turn()
    assert member.hub.slow_watchers() == 1
    assert len(sink.calls) == 1
    sink.room = -1
    member.loop.run()
    assert [fields[2] for _, fields, _ in sink.seen(0)] == [2, 3, 4, 5, 6, 7]
    assert sink.ended == []


def test_a_starved_watcher_that_a_compaction_overtook_is_told_when_it_can_hear() -> None:
    member = Member()
    sink, stream = start(member)
    watch(stream, b"a")
    sink.room = 0
    for n in range(6):
        member.store.put(b"a", b"%d" % n, 0, False)
    member.store.compact(6, None)
    begun_ns = member.loop.monotonic_ns()
    while member.store.compactor.busy():
        member.loop.turn()
    assert STALLED_WATCH_NS <= member.loop.monotonic_ns() - begun_ns < 2 * STALLED_WATCH_NS
    assert sink.ended == []
    sink.room = -1
    member.loop.run()
    assert sink.ended == [(0, 6)]
    assert sink.calls == []


def test_a_compaction_waits_for_a_watcher_that_is_only_late() -> None:
    member = Member()
    sink, stream = start(member)
    watch(stream, b"a", prev_kv=True)
    sink.room = 1
    for n in range(6):
        member.store.put(b"a", b"%d" % n, 0, False)
    member.store.compact(7, None)
    watch(stream, b"a", rev=6)  # which begins too late
    for _ in range(20):
        member.loop.turn()
    assert member.store.compactor.busy()
    sink.room = -1
    member.loop.run()
    assert sink.ended == [(1, 7)]
    assert [(fields[2], prev and prev[2]) for _, fields, prev in sink.seen(0)] == [
        (rev, rev - 1 if rev > 2 else None) for rev in range(2, 8)
    ]
    assert not member.store.compactor.busy()
    assert not len(member.store.pins)


def test_who_takes_something_does_not_speak_for_who_takes_nothing() -> None:
    member = Member()
    asleep, awake = Sink(), Sink()
    streams = [WatchStream(member.hub, asleep, "client"), WatchStream(member.hub, awake, "client")]
    for stream in streams:
        watch(stream, b"a")
    asleep.room = 0
    for n in range(6):
        member.store.put(b"a", b"%d" % n, 0, False)
    member.store.compact(6, None)
    begun_ns = member.loop.monotonic_ns()
    while member.store.compactor.busy():
        member.store.put(b"a", b"", 0, False)
        member.loop.turn()
    assert member.loop.monotonic_ns() - begun_ns < 2 * STALLED_WATCH_NS
    member.store.compact(8, None)
    late = watch(streams[0], b"a", rev=8)
    for _ in range(5):
        member.loop.turn()
    asleep.room = -1
    member.loop.run()
    assert asleep.ended == [(0, 8)]
    assert asleep.calls
    assert {call[0] for call in asleep.calls} == {late}
    assert awake.ended == []


def test_a_compaction_waits_for_who_reads_slowly() -> None:
    member = Member()
    sink, stream = start(member)
    watch(stream, b"a")
    sink.room = 0
    sink.waiting = 10
    for n in range(6):
        member.store.put(b"a", b"%d" % n, 0, False)
    member.store.compact(6, None)
    until_ns = member.loop.monotonic_ns() + 3 * STALLED_WATCH_NS
    while member.loop.monotonic_ns() < until_ns:
        sink.waiting = 10 - (member.loop.monotonic_ns() // (STALLED_WATCH_NS // 2)) % 10
        member.loop.turn()
    assert member.store.compactor.busy()
    sink.room = -1
    stream.wake()
    member.loop.run()
    assert len(sink.seen(0)) == 6


def test_compactions_wait_for_readers_together() -> None:
    member = Member()
    done: list[int] = []
    for n in range(6):
        member.store.put(b"a", b"%d" % n, 0, False)
    begun_ns = member.loop.monotonic_ns()
    for rev in (3, 5, 7):
        member.store.pins.add(rev - 1)
        member.store.compact(rev, lambda: done.append(member.loop.monotonic_ns() - begun_ns))
    member.loop.run(100_000)
    assert len(done) == 3
    assert COMPACTION_WAIT_NS <= done[0] <= done[-1] < COMPACTION_WAIT_NS * 1.1


def test_watches_that_a_client_creates_one_by_one_read_the_history_together() -> None:
    member = Member()
    for n in range(500):
        member.store.put(b"a", b"%d" % n, 0, False)
    sink, stream = start(member)
    before = member.backend.rows_read
    for _ in range(100):
        watch(stream, b"a", rev=2)
        member.loop.now_ns += 200_000
        while member.loop.calls:
            member.loop.turn()
    member.loop.run()
    assert [len(sink.seen(number)) for number in range(100)] == [500] * 100
    assert member.backend.rows_read - before < 5 * 500


@pytest.mark.parametrize("step", [-1, 0, 1])
def test_many_who_come_late_wait_for_no_one_else(step: int) -> None:
    """Whether each needs an older revision than the one before it, the same, or a newer one."""
    member = Member()
    for n in range(600):
        member.store.put(b"%d" % (n % 300), b"", 0, False)
    sink, stream = start(member)
    before, begun_ns = member.backend.rows_read, member.loop.now_ns
    for number in range(300):
        watch(stream, b"quiet", rev=300 + step * number // 2)
        if number % 50 == 0:
            member.loop.turn()
    member.loop.run()
    assert member.hub.slow_watchers() == 0
    assert member.loop.now_ns - begun_ns < 200_000_000
    assert member.backend.rows_read - before < 6 * 600
    member.store.put(b"quiet", b"", 0, False)
    member.loop.run()
    assert len(sink.calls) == 300


def test_who_does_not_read_makes_nobody_else_read_the_history() -> None:
    member = Member()
    blocked, stream = start(member)
    watch(stream, b"a")
    blocked.room = 0
    for _ in range(1000):
        member.store.put(b"a", b"", 0, False)
    sink, other = start(member)
    for _ in range(5):
        before = member.backend.rows_read
        watch(other, b"a", rev=1000)
        member.loop.now_ns += 100_000_000
        for _ in range(10):
            member.loop.turn()
        assert member.backend.rows_read - before <= 5
    assert len(sink.calls) == 5


def test_late_watches_that_are_cancelled_at_once_leave_nothing_behind() -> None:
    member = Member()
    for _ in range(500):
        member.store.put(b"a", b"", 0, False)
    _, stream = start(member)
    for _ in range(100):
        stream.cancel(watch(stream, b"a", rev=2))
    assert len(member.loop.calls) + len(member.loop.timers) <= 2


def test_nothing_is_kept_for_a_late_watcher_that_is_gone() -> None:
    member = Member()
    sink, stream = start(member)
    watch(stream, b"a")
    sink.room = 0
    member.store.put(b"a", b"", 0, False)
    member.loop.turn()
    assert len(member.store.pins) == 1
    stream.close()
    assert not len(member.store.pins)


def test_progress_is_announced_only_when_every_watcher_has_seen_everything() -> None:
    """etcd issue 15220: progress ahead of events."""
    member = Member()
    sink, stream = start(member)
    assert not stream.progress_all()
    watch(stream, b"a")
    assert stream.progress_all()
    watch(stream, b"a", rev=4)
    assert not stream.progress_all()
    for n in range(3):
        member.store.put(b"a", b"%d" % n, 0, False)
    assert stream.progress_all()
    watch(stream, b"b", rev=2)
    assert not stream.progress_all()
    assert not stream.in_sync(2)
    member.loop.run()
    assert stream.progress_all()
    sink.room = 0
    member.store.put(b"a", b"", 0, False)
    assert not stream.progress_all()


def test_a_snapshot_under_watch_brings_no_event_twice_nor_an_old_one_to_a_watch_of_the_future() -> None:
    """etcd issues 15271, 20221: restoring the store made watchers travel in time."""
    donor = Member()
    member = Member()
    sink, stream = start(member)
    for n in range(4):
        donor.store.put(b"a", b"%d" % n, 0, False)
    for n in range(2):
        member.store.put(b"a", b"%d" % n, 0, False)
    watch(stream, b"a", b"b")
    watch(stream, b"a", rev=7)
    member.receive(donor.backend.copy())
    assert not stream.progress_all()
    member.loop.run()
    for n in range(3):
        member.store.put(b"a", b"%d" % n, 0, False)
    assert [fields[2] for _, fields, _ in sink.seen(0)] == [4, 5, 6, 7, 8]
    assert [fields[2] for _, fields, _ in sink.seen(1)] == [7, 8]


def test_an_idle_watcher_survives_a_snapshot_that_is_compacted_below_what_it_has_seen() -> None:
    member = Member()
    sink, stream = start(member)
    watch(stream, b"idle")
    for n in range(5):
        member.store.put(b"a", b"%d" % n, 0, False)
    member.store.compact(5, None)
    member.loop.run()
    member.receive(member.backend.copy())
    member.loop.run()
    member.store.put(b"idle", b"", 0, False)
    assert sink.ended == []
    assert len(sink.seen(0)) == 1


def test_a_transaction_larger_than_a_batch_is_not_split() -> None:
    member = Member(hub=WatchHub(Budgets(), part_bytes=30_000))
    txn = member.store.begin()
    for n in range(2500):
        txn.put(b"%05d" % n, b"", 0, False)
    txn.end()
    member.store.put(b"x", b"", 0, False)
    delete(member, b"0", b"1")
    sink, stream = start(member)
    watch(stream, b"0", b"\x00", rev=1)
    member.loop.run()
    assert [len(call[2]) for call in sink.calls] == [2500, 1, 2500]


def test_reading_a_large_revision_releases_the_mapped_pages(monkeypatch) -> None:
    member = Member()
    evictions = []
    monkeypatch.setattr(type(member.store.backend), "evict_map", lambda _: evictions.append(1))
    for n in range(40):
        member.store.put(b"%05d" % n, bytes(1 << 20), 0, False)
    delete(member, b"0", b"1")
    sink, stream = start(member)
    watch(stream, b"0", b"\x00", rev=member.store.current_rev, prev_kv=True)
    member.loop.run()
    assert (len(sink.seen(0)), len(evictions)) == (40, 2)


def test_a_large_transaction_is_read_in_several_turns() -> None:
    member = Member()
    member.loop.one_step_per_turn()
    txn = member.store.begin()
    for n in range(9000):
        txn.put(b"%05d" % n, b"", 0, False)
    txn.end()
    delete(member, b"0", b"1")
    sink, stream = start(member)
    watch(stream, b"0", b"\x00", rev=3, prev_kv=True)
    gone = watch(stream, b"0", b"\x00", rev=3)
    turns = []
    while not sink.calls:
        before = member.backend.rows_read
        assert member.loop.turn()
        turns.append(member.backend.rows_read - before)
        if len(turns) == 3:
            assert stream.cancel(gone)
    assert max(turns) <= 1100
    assert [(call[0], len(call[2])) for call in sink.calls] == [(0, 9000)]
    assert all(prev is not None for _, _, prev in sink.seen(0))
    assert stream.in_sync(0)


def test_a_large_transaction_that_is_compacted_while_it_is_read_is_not_sent_in_part() -> None:
    member = Member()
    member.loop.one_step_per_turn()
    txn = member.store.begin()
    for n in range(5000):
        txn.put(b"%05d" % n, b"", 0, False)
    txn.end()
    delete(member, b"0", b"1")
    sink, stream = start(member)
    watch(stream, b"0", b"\x00", rev=2)
    member.loop.turn()
    member.store.compact(3, None)
    member.loop.now_ns += COMPACTION_WAIT_NS
    member.loop.run()
    assert (sink.calls, sink.ended) == ([], [(0, 3)])


def test_a_paused_transaction_is_read_once_and_only_by_the_watchers_of_its_keys() -> None:
    member = Member()
    sink, stream = start(member)
    early = watch(stream, b"0", b"\x00")
    other = watch(stream, b"!")
    txn = member.store.begin()
    txn.put(b"1", b"", 0, False)
    txn.pause()
    late = watch(stream, b"0", b"\x00")
    gone = watch(stream, b"0", b"\x00")
    txn.put(b"2", b"", 0, False)
    txn.pause()
    stream.cancel(gone)
    member.loop.turn()
    assert stream.progress_all()
    txn.put(b"3", b"", 0, False)
    txn.end()
    assert [stream.in_sync(each) for each in (early, late, other)] == [False, False, True]
    member.loop.run()
    assert member.backend.rows_read == 3
    assert [(call[0], len(call[2])) for call in sink.calls] == [(early, 3), (late, 3)]
    member.store.put(b"4", b"", 0, False)
    assert [call[0] for call in sink.calls[2:]] == [early, late]


def test_who_comes_while_much_is_paused_for_many_hears_of_it_once() -> None:
    member = Member()
    sink, stream = start(member)
    watchers = [watch(stream, b"0", b"\x00") for _ in range(4)]
    txn = member.store.begin()
    for n in range(2000):
        txn.put(b"%05d" % n, b"", 0, False)
    txn.pause()
    watchers += [watch(stream, b"0", b"\x00") for _ in range(3)]
    for n in range(2000, 4000):
        txn.put(b"%05d" % n, b"", 0, False)
    txn.end()
    member.loop.run()
    for watch_id in watchers:
        assert [fields[0] for _, fields, _ in sink.seen(watch_id)] == [b"%05d" % n for n in range(4000)]


def test_much_for_many_is_sent_in_steps_and_a_compaction_takes_none_of_it() -> None:
    member = Member()
    member.loop.one_step_per_turn()
    sink, stream = start(member)
    for _ in range(9):
        watch(stream, b"0", b"\x00")
    txn = member.store.begin()
    for n in range(3000):
        txn.put(b"%05d" % n, b"", 0, False)
    txn.end()
    assert len(sink.calls) <= 2
    member.store.put(b"x", b"", 0, False)
    member.store.put(b"x", b"", 0, False)
    member.store.compact(4, None)
    sent = [member.hub.events]
    while member.hub.slow_watchers():
        assert member.loop.turn()
        sent.append(member.hub.events)
    assert max(after - before for before, after in pairwise(sent)) < 7000
    for watch_id in range(9):
        assert len(next(call[2] for call in sink.calls if call[0] == watch_id)) >= 3000
        assert [fields[2] for _, fields, _ in sink.seen(watch_id)[:3000]] == [2] * 3000
        assert [fields[2] for _, fields, _ in sink.seen(watch_id)[3000:]] == [3, 4]
    assert sink.ended == []


@pytest.mark.parametrize(("size", "most"), [(1, 500), (1_000_000, 6)])
def test_many_hear_of_one_write_in_steps(size: int, most: int) -> None:
    member = Member()
    member.loop.one_step_per_turn()
    sink, stream = start(member)
    watchers = [watch(stream, b"a") for _ in range(4 * most)]
    told = [0]
    for _ in range(2):
        member.store.put(b"a", bytes(size), 0, False)
        told.append(len(sink.calls))
        assert stream.cancel(watchers.pop())
    while member.hub.slow_watchers():
        assert member.loop.turn()
        told.append(len(sink.calls))
    assert max(after - before for before, after in pairwise(told)) <= most
    for watch_id in watchers:
        assert [fields[2] for _, fields, _ in sink.seen(watch_id)] == [2, 3]


class CountingSink(Sink):
    """Counts how often it is asked for room."""

    asked = 0

    def ready(self) -> bool:
        self.asked += 1
        return super().ready()


def test_many_whose_client_does_not_read_cost_nothing_while_they_wait() -> None:
    member = Member(hub=WatchHub(Budgets(), 100))
    member.loop.one_step_per_turn()
    sink = CountingSink()
    stream = WatchStream(member.hub, sink, "client")
    watchers = [watch(stream, b"a") for _ in range(1000)]
    sink.room = 0
    asked = [0]
    for turn in range(500):
        if turn % 5:
            assert member.loop.turn()
        else:
            member.store.put(b"a", b"", 0, False)
            assert stream.cancel(watchers.pop(turn))
            assert stream.cancel(watchers.pop())
        asked.append(sink.asked)
    assert max(after - before for before, after in pairwise(asked)) <= 30
    assert member.hub.synced.size == 0
    assert member.hub.slow_watchers() == member.hub.watchers() == len(watchers) == 800
    sink.room = -1
    member.loop.run()
    assert {call[0] for call in sink.calls} == set(watchers)
    for watch_id in watchers:
        assert [fields[2] for _, fields, _ in sink.seen(watch_id)] == list(range(2, 102))
    assert (member.hub.slow_watchers(), member.hub.synced.size) == (0, 800)


def test_deleting_keys_that_many_watch_buffers_nothing_for_them() -> None:
    member = Member()
    sink, stream = start(member)
    txn = member.store.begin()
    for n in range(300):
        txn.put(b"%05d" % n, b"", 0, False)
    txn.end()
    for _ in range(500):
        watch(stream, b"0", b"\x00")
    txn = member.store.begin()
    txn.delete_range(b"0", b"\x00", False)
    assert (member.hub.events, member.hub.synced.size) == (0, 0)
    assert not any(watcher.pending for watcher in stream.watchers.values())
    txn.end()
    member.loop.run()
    assert [len(call[2]) for call in sink.calls] == [300] * 500


def test_a_compaction_that_spares_a_large_transaction_does_not_interrupt_who_reads_it() -> None:
    member = Member()
    txn = member.store.begin()
    for n in range(9000):
        txn.put(b"%05d" % n, b"", 0, False)
    txn.end()
    sink, stream = start(member)
    watch(stream, b"0", b"\x00", rev=2)
    for rev in (1, 2):
        assert member.loop.turn()
        member.store.compact(rev, None)
    turns = 0
    while not sink.calls:
        assert member.loop.turn()
        turns += 1
    assert turns <= 9
    assert len(sink.calls[0][2]) == 9000


@pytest.mark.parametrize("sizes", [[1 << 18], [10, 1_500_000], [400_000, 1_500_000, 1_500_000, 10]])
def test_revisions_are_never_merged_beyond_the_batch_limit(sizes: list[int]) -> None:
    member = Member()
    for n in range(40):
        member.store.put(b"a", bytes(sizes[n % len(sizes)]), 0, False)
    sink, stream = start(member)
    watch(stream, b"a", b"b", rev=1, prev_kv=True)
    member.loop.run()
    assert [fields[2] for _, fields, _ in sink.seen(0)] == list(range(2, 42))
    assert all(len(events) == 1 or sum(map(len, events)) <= WATCH_BATCH_BYTES for _, _, events in sink.calls)


def test_a_response_has_at_most_1000_revisions_and_names_the_last_one_that_it_covers() -> None:
    member = Member()
    for _ in range(1500):
        member.store.put(b"a", b"", 0, False)
        member.store.put(b"b", b"", 0, False)
    sink, stream = start(member)
    watch(stream, b"a", rev=1)
    member.loop.run()
    assert [(rev, len(events)) for _, rev, events in sink.calls] == [(2001, 1000), (3001, 500)]


@pytest.mark.parametrize("watched", [b"unrelated", b"k007"])
def test_a_deletion_reads_only_the_previous_values_that_a_watcher_wants(watched: bytes) -> None:
    member = Member(StoreOptions(cache_bytes=0))
    for n in range(100):
        member.store.put(b"k%03d" % n, b"v", 0, False)
    sink, stream = start(member)
    watch(stream, watched, prev_kv=True)
    before = member.backend.rows_read
    delete(member, b"k", b"l")
    assert member.backend.rows_read - before == len(sink.seen(0)) == (watched == b"k007")


def test_a_deletion_does_not_hold_the_previous_values_of_a_large_range() -> None:
    member = Member(StoreOptions(cache_bytes=0))
    for n in range(100):
        member.store.put(b"k%03d" % n, bytes(500_000), 0, False)
    sink, stream = start(member)
    watch(stream, b"k", b"l", prev_kv=True)
    before = member.backend.rows_read
    delete(member, b"k", b"l")
    assert member.backend.rows_read - before < 10
    member.loop.run()
    assert [len(call[2]) for call in sink.calls] == [100]


def test_a_quiet_watcher_does_not_wait_for_a_lagging_crowd() -> None:
    member = Member()
    member.loop.one_step_per_turn()
    crowd = WatchStream(member.hub, Sink(), "crowd")
    for _ in range(3000):
        watch(crowd, b"busy")
    for _ in range(100):
        member.store.put(b"busy", b"", 0, False)
    sink, stream = start(member)
    watch(stream, b"quiet", rev=50)
    member.store.put(b"quiet", b"", 0, False)
    for _ in range(2):
        member.loop.turn()
    assert (len(sink.calls), stream.progress_all()) == (1, True)
    assert member.hub.slow_watchers() > 2000


def test_long_scans_do_not_starve_an_older_watcher() -> None:
    member = Member(hub=WatchHub(Budgets(), 100))
    member.loop.one_step_per_turn()
    member.store.put(b"old", b"", 0, False)
    for n in range(2000):
        member.store.put(b"k%04d" % n, b"", 0, False)
    for n in range(20):
        watch(WatchStream(member.hub, Sink(), "scanner"), b"k%04d" % n, b"l", rev=100 * n + 3)
    sink, stream = start(member)
    watch(stream, b"old", rev=1)
    for _ in range(2):
        member.loop.turn()
    assert (len(sink.calls), stream.progress_all(), member.hub.slow_watchers()) == (1, True, 20)


@pytest.mark.parametrize("keys", [1, 400, 3000])
def test_a_watcher_gets_in_sync_while_writes_continue(keys: int) -> None:
    member = Member()
    member.loop.one_step_per_turn()
    for n in range(keys):
        member.store.put(b"k%04d" % n, b"", 0, False)
    sink, stream = start(member)
    watch(stream, b"k", b"l", rev=1)
    for _ in range(30):
        for _ in range(500):
            member.store.put(b"other", b"", 0, False)
        member.loop.turn()
    assert (len(sink.seen(0)), member.hub.slow_watchers()) == (keys, 0)


@pytest.mark.parametrize("step_cost", [3, 5000])
def test_no_event_is_repeated_when_a_scan_continues_by_the_index(step_cost: int) -> None:
    member = Member(hub=WatchHub(Budgets(), step_cost))
    for n in range(1500):
        member.store.put(b"k%03d" % (n % 600), b"", 0, False)
        member.store.put(b"other", b"", 0, False)
    sink, stream = start(member)
    for first in range(1400, 1410):
        watch(stream, b"k", b"l", rev=first, watch_id=first)
    member.loop.run(100_000)
    for first in range(1400, 1410):
        assert [fields[2] for _, fields, _ in sink.seen(first)] == list(range(first + first % 2, 3001, 2))


def test_a_long_batch_is_finished_although_other_events_keep_filling_the_stream() -> None:
    member = Member()
    member.loop.one_step_per_turn()
    txn = member.store.begin()
    for n in range(5000):
        txn.put(b"k%04d" % n, b"", 0, False)
    txn.end()
    sink, stream = start(member)
    watch(stream, b"k", b"l", rev=2)
    for turn in range(100):
        sink.room = 0 if turn % 3 == 2 else -1
        member.loop.turn()
    assert len(sink.seen(0)) == 5000


def test_watchers_of_small_ranges_do_not_each_scan_a_large_revision() -> None:
    member = Member()
    txn = member.store.begin()
    for n in range(5000):
        txn.put(b"%04d" % n, b"", 0, False)
    txn.end()
    sink, stream = start(member)
    for n in range(50):
        watch(stream, b"%02d" % n, b"%02d~" % n, rev=2)
    member.loop.run()
    assert [len(call[2]) for call in sink.calls] == [100] * 50
    assert member.backend.rows_read < 3 * 5000


def test_one_pass_stops_at_a_sink_that_fills_up() -> None:
    member = Member()
    for n in range(10):
        member.store.put(b"a", b"%d" % n, 0, False)
    sink, stream = start(member)
    for _ in range(5):
        watch(stream, b"a", rev=2)
    sink.room = 2
    member.loop.turn()
    assert not member.loop.calls, "there is nothing more that could be done now"
    assert len(sink.calls) == 2
    assert member.hub.slow_watchers() == 3
    sink.room = -1
    member.loop.run()
    assert sorted(call[0] for call in sink.calls) == [0, 1, 2, 3, 4]


def test_closing_a_stream_ends_its_watchers_wherever_they_are() -> None:
    member = Member()
    member.store.put(b"a", b"", 0, False)
    sink, stream = start(member)
    watch(stream, b"a")
    watch(stream, b"a", rev=1)
    watch(stream, b"a", b"b", rev=9)
    assert (len(member.hub.streams), member.hub.watchers()) == (1, 3)
    stream.close()
    stream.close()
    assert (len(member.hub.streams), member.hub.watchers(), member.hub.slow_watchers(), member.hub.synced.size) == (
        0,
        0,
        0,
        0,
    )
    member.store.put(b"a", b"", 0, False)
    member.loop.run()
    assert sink.calls == []


class ClosingSink(Sink):
    """Closes its stream at the first event, as one whose connection breaks does."""

    stream: WatchStream

    def events(self, watch_id: int, rev: int, parts: list[Any]) -> None:
        super().events(watch_id, rev, parts)
        self.stream.close()


@pytest.mark.parametrize("late", [False, True])
@pytest.mark.parametrize("room", [-1, 1])
def test_a_sink_may_close_its_stream_when_it_is_told(late: bool, room: int) -> None:
    member = Member()
    sink = ClosingSink()
    sink.stream = WatchStream(member.hub, sink, "client")
    member.store.put(b"a", b"", 0, False)
    for _ in range(3):
        watch(sink.stream, b"a", rev=1 if late else 0)
    other, stream = start(member)
    watch(stream, b"a", rev=1 if late else 0)
    sink.room = room
    member.store.put(b"a", b"", 0, False)
    member.loop.run()
    assert len(sink.calls) == 1
    assert [fields[2] for _, fields, _ in other.seen(0)] == ([2, 3] if late else [3])
    assert (member.hub.watchers(), member.hub.slow_watchers(), member.hub.synced.size) == (1, 0, 1)


def test_nobody_watching_costs_no_event() -> None:
    member = Member()
    member.store.put(b"a", b"", 0, False)
    assert member.hub.events == 0
    assert isinstance(member.hub, WatchHub)
    assert member.store.range(b"a", b"", 0, 0, False).kvs == [encode_key_value(b"a", 2, 2, 1, b"", 0)]
