"""Tests that watchers receive the events that a model of the store's history predicts.

The watch guarantees of etcd's robustness suite (tests/robustness/validate) are checked on random histories with slow
readers and compactions. Those guarantees are Ordered, Unique, Atomic, Reliable, Resumable and PrevKV. The module also
has regression tests for past etcd bugs.
"""

from itertools import pairwise
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from quorate.mvcc.pins import Pin
from quorate.mvcc.record import encode_key_value
from quorate.mvcc.store import StoreOptions
from quorate.mvcc.watch.group import prefix_end
from quorate.mvcc.watch.hub import WatchError, WatchHub, WatchStream
from quorate.mvcc.watch.watcher import encode_event
from quorate.proto.kv_pb2 import Event, KeyValue
from quorate.proto.rpc_pb2 import WatchResponse
from quorate.sched.budget import Budgets
from quorate.sched.limits import COMPACTION_WAIT_NS, STALLED_WATCH_NS
from quorate.sched.thresholds import thresholds
from tests.unit.mvcc.fakes import Member, Sink, parse_event
from tests.unit.mvcc.model import Model
from tests.unit.mvcc.watches import WatchSpec, compact, content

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
    st.tuples(st.just("capacity"), st.integers(-1, 2)),
    st.tuples(st.just("turns"), st.integers(1, 3)),
    st.tuples(st.just("compact"), st.integers(-4, 0)),
    st.tuples(st.just("restore")),
)


class WatchScenario:
    """A store with watchers, and a model that predicts their events."""

    def __init__(self, window: int, part_bytes: int) -> None:
        self.member = Member(
            StoreOptions(compaction_batch_limit=3, cache_bytes=500), hub=WatchHub(Budgets(), window, part_bytes)
        )
        self.model = Model()
        self.sink = Sink()
        self.stream = self.member.hub.open_stream(self.sink, "client")
        self.watched: dict[int, WatchSpec] = {}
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
            self.watched[self.next_id] = WatchSpec(key, end, start or store.current_rev + 1, prev_kv, filters)
            self.next_id += 1
        elif step[0] == "cancel":
            assert self.stream.cancel(step[1]) == (step[1] in self.watched)
            self.watched.pop(step[1], None)
        elif step[0] == "capacity":
            self.sink.capacity = step[1]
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
        assert len(ended) == len(self.sink.ended), "a watch must be canceled as compacted only once"
        for watch_id, watched in self.watched.items():
            calls = [call for call in self.sink.calls if call[0] == watch_id]
            want = watched.expected(self.model)
            got = [parse_event(event) for call in calls for event in call[2]]
            assert len(got) <= len(want)
            for (kind, kv, prev), (want_kind, want_kv, want_prev) in zip(got, want, strict=False):
                assert (kind, kv) == (want_kind, want_kv)
                # prev_kv may be missing if the previous revision was compacted.
                assert prev == want_prev or (prev is None and kv[2] - 1 < self.model.compact_rev)
            last = 0
            for _, rev, events in calls:
                mods = [parse_event(event)[1][2] for event in events]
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
                assert len(got) == len(want), "all events must be delivered"
                assert self.stream.in_sync(watch_id) == (self.stream.watchers[watch_id].start_rev <= self.model.rev)


@pytest.mark.tier("ci")
@settings(derandomize=True, max_examples=150, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(STEP, min_size=5, max_size=40), st.sampled_from([2, 5, 30, 5000]), st.sampled_from([10, 60, 1 << 20]))
def test_watch_events_match_model_for_random_histories(steps: list[Any], window: int, part_bytes: int) -> None:
    scenario = WatchScenario(window, part_bytes)
    for step in steps:
        scenario.do(step)
    scenario.sink.capacity = -1
    scenario.member.loop.run()
    scenario.check(complete=True)


def start(member: Member) -> tuple[Sink, WatchStream]:
    sink = Sink()
    return sink, member.hub.open_stream(sink, "client")


def watch(
    stream: WatchStream, key: bytes, end: bytes = b"", rev: int = 0, watch_id: int = 0, prev_kv: bool = False
) -> int:
    return stream.watch(key, end, rev, watch_id, [], prev_kv)


def delete(member: Member, key: bytes, end: bytes = b"") -> None:
    txn = member.store.begin()
    txn.delete_range(key, end, False)
    txn.end()


def test_watch_ids_are_assigned_in_order_and_duplicate_ids_or_empty_ranges_are_rejected() -> None:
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


def test_watch_header_has_event_revision_if_watcher_is_synced_and_current_revision_otherwise() -> None:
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


def test_each_change_of_a_key_in_one_txn_is_sent_with_prev_kv_from_before_the_txn() -> None:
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
    removed = ("delete", (b"a", 0, 3, 0, b"", 0), before)
    live = [("put", (b"a", 2, 3, 2, b"1", 0), before), removed, ("put", (b"a", 3, 3, 1, b"2", 0), None), removed]
    assert sink.seen(0) == live
    watch(stream, b"a", rev=3, prev_kv=True)
    member.loop.run()
    assert sink.seen(1) == live
    assert len(sink.calls) == 2


def test_event_is_encoded_once_for_all_watchers_with_the_same_options() -> None:
    member = Member()
    sink, stream = start(member)
    for key, end in ((b"a", b""), (b"a", b"b"), (b"\x00", b"\x00"), (b"A", b"aa")):
        watch(stream, key, end)
    member.store.put(b"a", b"1", 0, False)
    first = sink.parts[0][0]
    assert len(sink.calls) == 4
    assert all(parts[0] is first for parts in sink.parts)


def test_revisions_applied_together_are_sent_in_one_response_and_encoded_once() -> None:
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
    "sizes", [[100_000] * 30, [10, thresholds().watch_batch_bytes - 20, 10], [200_000, 900_000, 1_500_000], [1] * 1100]
)
def test_merged_watch_responses_respect_size_and_revision_limits(sizes: list[int]) -> None:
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
        assert len(call[2]) <= thresholds().watch_batch_revisions
        assert len(call[2]) == 1 or sum(len(part.data) for part in parts) <= thresholds().watch_batch_bytes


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
def test_encoded_event_matches_protobuf_library(size: int) -> None:
    record = encode_key_value(b"k", 2, 3, 2, bytes(size), 0)
    for prev in (None, encode_key_value(b"k", 2, 2, 1, bytes(size // 2), 7)):
        event = Event(kv=KeyValue.FromString(record), prev_kv=KeyValue.FromString(prev) if prev else None)
        assert encode_event(b"k", record, 3, prev) == WatchResponse(events=[event]).SerializeToString()


def test_watch_from_compacted_revision_is_canceled_and_keeps_its_id() -> None:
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
    """Regression test for etcd issues 18089 and 19179: compaction removed the delete event at the compact revision."""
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


def test_blocked_watcher_loses_no_events_when_only_delivered_revisions_are_compacted() -> None:
    """Regression test for etcd issues 17529 and 17612: blocked watchers lost events during a compaction."""
    member = Member()
    sink, stream = start(member)
    watch(stream, b"a")
    sink.capacity = 1
    for n in range(6):
        member.store.put(b"a", b"%d" % n, 0, False)
        member.loop.turn()
    member.store.compact(3, None)
    for _ in range(20):
        member.loop.turn()
    assert member.hub.slow_watchers() == 1
    assert len(sink.calls) == 1
    sink.capacity = -1
    member.loop.run()
    assert [fields[2] for _, fields, _ in sink.seen(0)] == [2, 3, 4, 5, 6, 7]
    assert sink.ended == []


def test_blocked_watcher_is_canceled_on_resume_if_its_events_were_compacted() -> None:
    member = Member()
    sink, stream = start(member)
    watch(stream, b"a")
    sink.capacity = 0
    for n in range(6):
        member.store.put(b"a", b"%d" % n, 0, False)
    member.store.compact(6, None)
    started_ns = member.loop.monotonic_ns()
    while member.store.compactor.busy():
        member.loop.turn()
    assert STALLED_WATCH_NS <= member.loop.monotonic_ns() - started_ns < 2 * STALLED_WATCH_NS
    assert sink.ended == []
    sink.capacity = -1
    member.loop.run()
    assert sink.ended == [(0, 6)]
    assert sink.calls == []


def test_compaction_waits_for_lagging_watcher() -> None:
    member = Member()
    sink, stream = start(member)
    watch(stream, b"a", prev_kv=True)
    sink.capacity = 1
    for n in range(6):
        member.store.put(b"a", b"%d" % n, 0, False)
    member.store.compact(7, None)
    watch(stream, b"a", rev=6)  # this watch is created after its start revision was compacted
    for _ in range(20):
        member.loop.turn()
    assert member.store.compactor.busy()
    sink.capacity = -1
    member.loop.run()
    assert sink.ended == [(1, 7)]
    assert [(fields[2], prev and prev[2]) for _, fields, prev in sink.seen(0)] == [
        (rev, rev - 1 if rev > 2 else None) for rev in range(2, 8)
    ]
    assert not member.store.compactor.busy()
    assert not len(member.store.pins)


def test_compaction_stops_waiting_for_stalled_watch_stream_even_if_another_is_active() -> None:
    member = Member()
    stalled, active = Sink(), Sink()
    streams = [member.hub.open_stream(stalled, "client"), member.hub.open_stream(active, "client")]
    for stream in streams:
        watch(stream, b"a")
    stalled.capacity = 0
    for n in range(6):
        member.store.put(b"a", b"%d" % n, 0, False)
    member.store.compact(6, None)
    started_ns = member.loop.monotonic_ns()
    while member.store.compactor.busy():
        member.store.put(b"a", b"", 0, False)
        member.loop.turn()
    assert member.loop.monotonic_ns() - started_ns < 2 * STALLED_WATCH_NS
    member.store.compact(8, None)
    late = watch(streams[0], b"a", rev=8)
    for _ in range(5):
        member.loop.turn()
    stalled.capacity = -1
    member.loop.run()
    assert stalled.ended == [(0, 8)]
    assert stalled.calls
    assert {call[0] for call in stalled.calls} == {late}
    assert active.ended == []


def test_compaction_waits_for_watcher_whose_client_reads_slowly() -> None:
    member = Member()
    sink, stream = start(member)
    watch(stream, b"a")
    sink.capacity = 0
    sink.waiting = 10
    for n in range(6):
        member.store.put(b"a", b"%d" % n, 0, False)
    member.store.compact(6, None)
    until_ns = member.loop.monotonic_ns() + 3 * STALLED_WATCH_NS
    while member.loop.monotonic_ns() < until_ns:
        sink.waiting = 10 - (member.loop.monotonic_ns() // (STALLED_WATCH_NS // 2)) % 10
        member.loop.turn()
    assert member.store.compactor.busy()
    sink.capacity = -1
    stream.wake()
    member.loop.run()
    assert len(sink.seen(0)) == 6


def test_queued_compactions_share_one_timeout_when_waiting_for_readers() -> None:
    member = Member()
    done: list[int] = []
    for n in range(6):
        member.store.put(b"a", b"%d" % n, 0, False)
    started_ns = member.loop.monotonic_ns()
    for rev in (3, 5, 7):
        member.store.pins.put(Pin(rev - 1))
        member.store.compact(rev, lambda: done.append(member.loop.monotonic_ns() - started_ns))
    member.loop.run(100_000)
    assert len(done) == 3
    assert COMPACTION_WAIT_NS <= done[0] <= done[-1] < COMPACTION_WAIT_NS * 1.1


@pytest.mark.tier("ci")
def test_watches_created_in_quick_succession_share_history_scans() -> None:
    member = Member()
    for n in range(500):
        member.store.put(b"a", b"%d" % n, 0, False)
    sink, stream = start(member)
    before = member.backend.rows_read
    for _ in range(100):
        watch(stream, b"a", rev=2)
        member.loop.now_ns += 200_000
        while member.loop.ready:
            member.loop.turn()
    member.loop.run()
    assert [len(sink.seen(number)) for number in range(100)] == [500] * 100
    assert member.backend.rows_read - before < 5 * 500


def test_cached_batches_of_compacted_revisions_are_dropped() -> None:
    member = Member()
    sink, stream = start(member)
    for number in range(20):
        member.store.put(b"%d" % number, b"", 0, False)
        if number == 19:
            member.store.compact(19, None)
            member.loop.run()
        watch(stream, b"%d" % number, rev=number + 2)
        member.loop.run()
        assert len(sink.seen(number)) == 1
    assert [batch.first for batch in member.hub.batches._batches.values()] == [19, 20, 21]


@pytest.mark.parametrize("step", [-1, 0, 1])
def test_many_unsynced_watchers_catch_up_quickly_with_few_scans(step: int) -> None:
    """The watchers' start revisions are descending, equal or ascending, depending on the sign of `step`."""
    member = Member()
    for n in range(600):
        member.store.put(b"%d" % (n % 300), b"", 0, False)
    sink, stream = start(member)
    before, started_ns = member.backend.rows_read, member.loop.now_ns
    for number in range(300):
        watch(stream, b"quiet", rev=300 + step * number // 2)
        if number % 50 == 0:
            member.loop.turn()
    member.loop.run()
    assert member.hub.slow_watchers() == 0
    assert member.loop.now_ns - started_ns < 200_000_000
    assert member.backend.rows_read - before < 6 * 600
    member.store.put(b"quiet", b"", 0, False)
    member.loop.run()
    assert len(sink.calls) == 300


def test_blocked_watcher_does_not_lengthen_history_scans_of_other_watchers() -> None:
    member = Member()
    blocked, stream = start(member)
    watch(stream, b"a")
    blocked.capacity = 0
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


def test_canceled_unsynced_watches_do_not_leak_callbacks_or_timers() -> None:
    member = Member()
    for _ in range(500):
        member.store.put(b"a", b"", 0, False)
    _, stream = start(member)
    for _ in range(100):
        stream.cancel(watch(stream, b"a", rev=2))
    assert len(member.loop.ready) + len(member.loop.timers) <= 2


def test_closing_a_stream_releases_history_retained_for_its_lagging_watcher() -> None:
    member = Member()
    sink, stream = start(member)
    watch(stream, b"a")
    sink.capacity = 0
    member.store.put(b"a", b"", 0, False)
    member.loop.turn()
    assert len(member.store.pins) == 1
    stream.close()
    assert not len(member.store.pins)


def test_progress_is_announced_only_when_every_watcher_has_seen_everything() -> None:
    """etcd issue 15220: a progress notification was sent before the events that it covered."""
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
    sink.capacity = 0
    member.store.put(b"a", b"", 0, False)
    assert not stream.progress_all()


def test_snapshot_install_sends_no_duplicate_events_and_none_before_start_revision() -> None:
    """etcd issues 15271, 20221: after a store restore, watchers received events of old revisions."""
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


def test_idle_synced_watcher_survives_install_of_compacted_snapshot() -> None:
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


def test_txn_larger_than_response_size_limit_is_sent_in_one_response() -> None:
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


@pytest.mark.tier("ci")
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


@pytest.mark.tier("ci")
def test_large_txn_is_read_over_several_loop_iterations() -> None:
    member = Member()
    member.loop.one_step_per_turn()
    txn = member.store.begin()
    for n in range(9000):
        txn.put(b"%05d" % n, b"", 0, False)
    txn.end()
    delete(member, b"0", b"1")
    sink, stream = start(member)
    watch(stream, b"0", b"\x00", rev=3, prev_kv=True)
    removed = watch(stream, b"0", b"\x00", rev=3)
    turns = []
    while not sink.calls:
        before = member.backend.rows_read
        assert member.loop.turn()
        turns.append(member.backend.rows_read - before)
        if len(turns) == 3:
            assert stream.cancel(removed)
    assert max(turns) <= 1100
    assert [(call[0], len(call[2])) for call in sink.calls] == [(0, 9000)]
    assert all(prev is not None for _, _, prev in sink.seen(0))
    assert stream.in_sync(0)


def test_watcher_gets_no_partial_txn_when_compaction_interrupts_reading_it() -> None:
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


def test_paused_txn_is_read_once_and_leaves_unrelated_watchers_synced() -> None:
    member = Member()
    sink, stream = start(member)
    early = watch(stream, b"0", b"\x00")
    other = watch(stream, b"!")
    txn = member.store.begin()
    txn.put(b"1", b"", 0, False)
    txn.pause()
    late = watch(stream, b"0", b"\x00")
    removed = watch(stream, b"0", b"\x00")
    txn.put(b"2", b"", 0, False)
    txn.pause()
    stream.cancel(removed)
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


def test_watch_created_during_paused_txn_gets_each_event_once() -> None:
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


@pytest.mark.tier("ci")
def test_large_txn_reaches_many_watchers_incrementally_despite_compaction() -> None:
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


@pytest.mark.parametrize(("size", "max_per_iteration"), [(1, 500), (1_000_000, 6)])
def test_write_is_sent_to_many_watchers_over_several_loop_iterations(size: int, max_per_iteration: int) -> None:
    member = Member()
    member.loop.one_step_per_turn()
    sink, stream = start(member)
    watchers = [watch(stream, b"a") for _ in range(4 * max_per_iteration)]
    delivered = [0]
    for _ in range(2):
        member.store.put(b"a", bytes(size), 0, False)
        delivered.append(len(sink.calls))
        assert stream.cancel(watchers.pop())
    while member.hub.slow_watchers():
        assert member.loop.turn()
        delivered.append(len(sink.calls))
    assert max(after - before for before, after in pairwise(delivered)) <= max_per_iteration
    for watch_id in watchers:
        assert [fields[2] for _, fields, _ in sink.seen(watch_id)] == [2, 3]


class CountingSink(Sink):
    """A watch response sink that counts how often its `ready` method is called."""

    ready_calls = 0

    def ready(self) -> bool:
        self.ready_calls += 1
        return super().ready()


@pytest.mark.tier("ci")
def test_watchers_of_a_blocked_stream_are_not_polled_individually() -> None:
    member = Member(hub=WatchHub(Budgets(), 100))
    member.loop.one_step_per_turn()
    sink = CountingSink()
    stream = member.hub.open_stream(sink, "client")
    watchers = [watch(stream, b"a") for _ in range(1000)]
    sink.capacity = 0
    ready_calls = [0]
    for turn in range(500):
        if turn % 5:
            assert member.loop.turn()
        else:
            member.store.put(b"a", b"", 0, False)
            assert stream.cancel(watchers.pop(turn))
            assert stream.cancel(watchers.pop())
        ready_calls.append(sink.ready_calls)
    assert max(after - before for before, after in pairwise(ready_calls)) <= 30
    assert member.hub.synced.size == 0
    assert member.hub.slow_watchers() == member.hub.watchers() == len(watchers) == 800
    sink.capacity = -1
    member.loop.run()
    assert {call[0] for call in sink.calls} == set(watchers)
    for watch_id in watchers:
        assert [fields[2] for _, fields, _ in sink.seen(watch_id)] == list(range(2, 102))
    assert (member.hub.slow_watchers(), member.hub.synced.size) == (0, 800)


def test_range_deletion_with_many_watchers_buffers_no_events() -> None:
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


def test_compaction_up_to_a_large_txn_does_not_interrupt_watcher_reading_it() -> None:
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
def test_catch_up_response_with_several_revisions_respects_size_limit(sizes: list[int]) -> None:
    member = Member()
    for n in range(40):
        member.store.put(b"a", bytes(sizes[n % len(sizes)]), 0, False)
    sink, stream = start(member)
    watch(stream, b"a", b"b", rev=1, prev_kv=True)
    member.loop.run()
    assert [fields[2] for _, fields, _ in sink.seen(0)] == list(range(2, 42))
    assert all(
        len(events) == 1 or sum(map(len, events)) <= thresholds().watch_batch_bytes for _, _, events in sink.calls
    )


def test_watch_response_covers_at_most_1000_revisions_and_reports_the_last_in_its_header() -> None:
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


def test_large_range_deletion_does_not_load_all_previous_values_at_once() -> None:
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


def test_watcher_of_rarely_written_key_is_not_delayed_by_many_lagging_watchers() -> None:
    member = Member()
    member.loop.one_step_per_turn()
    busy_stream = member.hub.open_stream(Sink(), "crowd")
    for _ in range(3000):
        watch(busy_stream, b"busy")
    for _ in range(100):
        member.store.put(b"busy", b"", 0, False)
    sink, stream = start(member)
    watch(stream, b"quiet", rev=50)
    member.store.put(b"quiet", b"", 0, False)
    for _ in range(2):
        member.loop.turn()
    assert (len(sink.calls), stream.progress_all()) == (1, True)
    assert member.hub.slow_watchers() > 2000


def test_watcher_of_old_revision_is_not_starved_by_long_scans_of_other_watchers() -> None:
    member = Member(hub=WatchHub(Budgets(), 100))
    member.loop.one_step_per_turn()
    member.store.put(b"old", b"", 0, False)
    for n in range(2000):
        member.store.put(b"k%04d" % n, b"", 0, False)
    for n in range(20):
        watch(member.hub.open_stream(Sink(), "scanner"), b"k%04d" % n, b"l", rev=100 * n + 3)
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
def test_no_event_is_repeated_when_catch_up_switches_from_scan_to_key_index(step_cost: int) -> None:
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


def test_large_response_is_delivered_although_stream_is_repeatedly_blocked() -> None:
    member = Member()
    member.loop.one_step_per_turn()
    txn = member.store.begin()
    for n in range(5000):
        txn.put(b"k%04d" % n, b"", 0, False)
    txn.end()
    sink, stream = start(member)
    watch(stream, b"k", b"l", rev=2)
    for turn in range(100):
        sink.capacity = 0 if turn % 3 == 2 else -1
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


def test_catch_up_pauses_when_the_stream_is_full() -> None:
    member = Member()
    for n in range(10):
        member.store.put(b"a", b"%d" % n, 0, False)
    sink, stream = start(member)
    for _ in range(5):
        watch(stream, b"a", rev=2)
    sink.capacity = 2
    member.loop.turn()
    assert not member.loop.ready, "no work may be scheduled while the stream is full"
    assert len(sink.calls) == 2
    assert member.hub.slow_watchers() == 3
    sink.capacity = -1
    member.loop.run()
    assert sorted(call[0] for call in sink.calls) == [0, 1, 2, 3, 4]


def test_closing_a_stream_removes_synced_unsynced_and_future_watchers() -> None:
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
    """A sink that closes its watch stream when the first event arrives, to simulate a broken connection."""

    stream: WatchStream

    def events(self, watch_id: int, rev: int, parts: list[Any]) -> None:
        super().events(watch_id, rev, parts)
        self.stream.close()


@pytest.mark.parametrize("late", [False, True])
@pytest.mark.parametrize("capacity", [-1, 1])
def test_stream_can_be_closed_during_event_delivery(late: bool, capacity: int) -> None:
    member = Member()
    sink = ClosingSink()
    sink.stream = member.hub.open_stream(sink, "client")
    member.store.put(b"a", b"", 0, False)
    for _ in range(3):
        watch(sink.stream, b"a", rev=1 if late else 0)
    other, stream = start(member)
    watch(stream, b"a", rev=1 if late else 0)
    sink.capacity = capacity
    member.store.put(b"a", b"", 0, False)
    member.loop.run()
    assert len(sink.calls) == 1
    assert [fields[2] for _, fields, _ in other.seen(0)] == ([2, 3] if late else [3])
    assert (member.hub.watchers(), member.hub.slow_watchers(), member.hub.synced.size) == (1, 0, 1)


def test_put_without_watchers_creates_no_event() -> None:
    member = Member()
    member.store.put(b"a", b"", 0, False)
    assert member.hub.events == 0
    assert isinstance(member.hub, WatchHub)
    assert member.store.range(b"a", b"", 0, 0, False).kvs == [encode_key_value(b"a", 2, 2, 1, b"", 0)]
