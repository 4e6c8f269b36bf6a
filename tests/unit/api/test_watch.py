"""Tests of the Watch service: its stream protocol, its memory use for slow clients, and progress notifications."""

from itertools import pairwise

import pytest

from quorate import errors
from quorate.proto import rpc_pb2 as pb
from quorate.sched.limits import BACKLOG_BYTES, Limits
from quorate.server.shared.config import ServerConfig
from quorate.wire import frames
from quorate.wire.endpoint import TransportStats
from quorate.wire.headers import encode_fields
from quorate.wire.server import ServerConnection
from tests.support.wire import Clock, grpc_message, request_fields
from tests.unit.api.fakes import ApiHarness

PATH = "/etcdserverpb.Watch/Watch"
SECOND = 1_000_000_000


def create(key=b"k", **fields):
    return pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key, **fields))


def cancel(watch_id):
    return pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=watch_id))


PROGRESS = pb.WatchRequest(progress_request=pb.WatchProgressRequest())


@pytest.fixture
def api():
    return ApiHarness()


def take(call):
    return call.take(pb.WatchResponse)


def actions(api):
    """Return the counts of what the limits have done, by limit, action and latest client."""
    return {(*names, each.client): each.count for names, each in api.server.budgets.actions.all.items()}


def pass_time(api, time_ns):
    loop = api.server.loop
    end_ns = loop.now_ns + time_ns
    loop.later(time_ns, lambda: None)
    while loop.now_ns < end_ns:
        loop.turn()


def test_watch_delivers_events_from_create_until_cancel(api):
    call = api.stream(PATH, create(prev_kv=True), create(b"other"))
    first, second = take(call)
    assert (first.watch_id, first.created, first.header.revision) == (0, True, 1)
    assert second.watch_id == 1
    api.put(b"k", b"1")
    api.put(b"k", b"2")
    api.delete(b"k")
    one, two, three = take(call)
    assert one.watch_id == two.watch_id == three.watch_id == 0
    assert [response.header.revision for response in (one, two, three)] == [2, 3, 4]
    assert one.events[0].kv.value == b"1"
    assert not one.events[0].HasField("prev_kv")
    assert two.events[0].prev_kv.value == b"1"
    assert (three.events[0].type, three.events[0].kv.mod_revision) == (1, 4)
    call.receive(cancel(0))
    canceled = take(call)
    assert [(response.watch_id, response.canceled, response.cancel_reason) for response in canceled] == [(0, True, "")]
    call.receive(cancel(0))
    api.put(b"k")
    assert take(call) == []


def test_watch_continues_after_client_half_closes(api):
    call = api.stream(PATH, create())
    call.half_close()
    api.put(b"k")
    assert len(take(call)) == 2
    assert not call.ended


@pytest.mark.parametrize("requests", [[], [create(), cancel(0)], [create(start_revision=-1)]])
def test_half_closed_stream_without_a_watch_ends(api, requests):
    call = api.stream(PATH, *requests)
    call.half_close()
    assert (call.finished, len(take(call))) == (True, len(requests))
    assert (len(api.server.watch_hub.streams), api.services.watch.calls) == (0, {})


@pytest.mark.parametrize("early", [True, False])
@pytest.mark.parametrize("others", [0, 1])
def test_half_closed_stream_ends_if_its_last_watch_is_compacted(api, early, others):
    for _ in range(4):
        api.put(b"k")
    api.call("/etcdserverpb.KV/Compact", pb.CompactionRequest(revision=4))
    call = api.stream(PATH, create(start_revision=3, watch_id=5))
    api.turns()
    for request in (cancel(5), create(start_revision=3), *[create(watch_id=5)] * others):
        call.receive(request)
    if not early:
        api.turns()
    call.half_close()
    api.turns()
    assert take(call)[-1].compact_revision == 4
    assert (call.finished, len(api.server.watch_hub.streams)) == (not others, others)


def test_empty_and_unknown_watch_requests_are_ignored(api):
    call = api.stream(PATH, pb.WatchRequest(), b"\xd2\x7f\x01a")
    assert (take(call), call.ended) == ([], False)


def test_watch_ids_are_assigned_and_duplicates_are_rejected(api):
    call = api.stream(PATH, create(watch_id=1), create(), create(), create(watch_id=-5), create(watch_id=1))
    responses = take(call)
    assert [response.watch_id for response in responses] == [1, 0, 2, -5, -1]
    refused = responses[-1]
    assert refused.created
    assert refused.canceled
    assert refused.cancel_reason == "mvcc: duplicate watch ID provided on the WatchStream"
    call.receive(cancel(1))
    call.receive(create(watch_id=1))
    assert [(response.watch_id, response.created) for response in take(call)] == [(1, False), (1, True)]


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"start_revision": -1}, errors.COMPACTED.text),
        ({"range_end": b"k"}, "mvcc: watcher range is empty"),
        ({"range_end": b"a"}, "mvcc: watcher range is empty"),
    ],
)
def test_watch_with_negative_revision_or_empty_range_is_canceled(api, fields, reason):
    call = api.stream(PATH, create(watch_id=7, **fields))
    (response,) = take(call)
    assert (response.watch_id, response.created, response.canceled, response.cancel_reason) == (-1, True, True, reason)
    assert response.header.revision == 1
    assert not call.ended


def test_watch_supports_open_ended_ranges_and_the_empty_key(api):
    call = api.stream(PATH, create(b"m", range_end=b"\0"), create(b"", range_end=b"\0"), create(b""))
    take(call)
    api.put(b"a")
    api.put(b"z")
    assert sorted((response.watch_id, response.header.revision) for response in take(call)) == [(0, 3), (1, 2), (1, 3)]


def test_only_the_first_16_watch_filters_are_applied(api):
    call = api.stream(PATH, create(filters=[5] * 15 + [0]), create(filters=[5] * 16 + [0]))
    take(call)
    api.put(b"k", b"1")
    assert [response.watch_id for response in take(call)] == [1]


def test_noput_and_nodelete_filters_drop_matching_events(api):
    call = api.stream(PATH, create(filters=[0]), create(filters=[1]), create(filters=[9]))
    take(call)
    api.put(b"k")
    assert sorted(response.watch_id for response in take(call)) == [1, 2]
    api.delete(b"k")
    assert sorted(response.watch_id for response in take(call)) == [0, 2]


def test_historical_events_follow_the_created_response(api):
    for _ in range(3):
        api.put(b"k")
    call = api.stream(PATH, create(start_revision=2))
    api.turns()
    created, past = take(call)
    assert created.created
    assert [event.kv.mod_revision for event in past.events] == [2, 3, 4]
    assert past.header.revision == 4


def test_watch_from_compacted_revision_is_canceled(api):
    for _ in range(4):
        api.put(b"k")
    api.call("/etcdserverpb.KV/Compact", pb.CompactionRequest(revision=4))
    call = api.stream(PATH, create(start_revision=3), create(b"x"), create(start_revision=4))
    api.turns()
    by_id = {}
    for response in take(call):
        by_id.setdefault(response.watch_id, []).append(response)
    created, ended = by_id[0]
    assert created.created
    assert (ended.canceled, ended.compact_revision, ended.cancel_reason) == (True, 4, "")
    assert (ended.header.revision, ended.header.member_id) == (0, 7)
    assert [event.kv.mod_revision for event in by_id[2][1].events] == [4, 5]
    call.receive(PROGRESS)
    assert take(call) == [], "the compacted watcher keeps its ID and suppresses progress notifications"
    call.receive(cancel(0))
    assert [response.canceled for response in take(call)] == [True]
    call.receive(PROGRESS)
    assert [(response.watch_id, response.header.revision) for response in take(call)] == [(-1, 5)]


def test_progress_request_is_answered_only_when_all_watchers_are_synced(api):
    call = api.stream(PATH, PROGRESS)
    assert take(call) == [], "a stream without watchers gets no progress notification"
    api.put(b"k")
    call.receive(create())
    call.receive(create(start_revision=1))
    call.receive(PROGRESS)
    assert [response.watch_id for response in take(call)] == [0, 1], "no progress while a watcher is unsynced"
    api.turns()
    call.receive(PROGRESS)
    responses = take(call)
    assert [response.watch_id for response in responses] == [1, -1]
    assert (responses[1].header.revision, len(responses[1].events)) == (2, 0)
    call.receive(create(start_revision=100))
    call.receive(PROGRESS)
    assert [response.created for response in take(call)] == [True], (
        "no progress while a start revision is in the future"
    )


def tick(api):
    loop = api.server.loop
    api.turns()
    assert loop.timers
    loop.turn()


def test_periodic_progress_notifications_go_only_to_idle_watchers(api):
    call = api.stream(PATH, create(progress_notify=True), create(b"quiet", progress_notify=True), create(b"none"))
    take(call)
    started = api.server.loop.now_ns
    tick(api)
    assert api.server.loop.now_ns - started == SECOND + SECOND // 20, "the interval plus up to 10% of jitter"
    assert [(response.watch_id, response.header.revision) for response in take(call)] == [(0, 1), (1, 1)]
    api.put(b"k")
    take(call)
    tick(api)
    assert [(response.watch_id, len(response.events)) for response in take(call)] == [(1, 0)]
    tick(api)
    assert [response.watch_id for response in take(call)] == [0, 1]
    call.receive(cancel(0))
    call.receive(cancel(1))
    take(call)
    tick(api)
    assert (take(call), [timer for timer in api.server.loop.timers if timer.call]) == ([], [])


def test_progress_interval_counts_from_stream_creation(api):
    call = api.stream(PATH)
    started = api.server.loop.now_ns
    api.server.loop.now_ns += SECOND // 2
    call.receive(create(progress_notify=True))
    tick(api)
    assert api.server.loop.now_ns - started == SECOND + SECOND // 20
    call.reset()
    assert [timer for timer in api.server.loop.timers if timer.call] == []


def test_timer_that_fires_early_does_not_repeat_a_progress_notification(api):
    api.stream(PATH, create(progress_notify=True))
    loop = api.server.loop
    started = loop.now_ns
    api.turns()
    (timer,) = [timer for timer in loop.timers if timer.call]
    timer.at_ns -= SECOND // 2000
    tick(api)
    tick(api)
    assert loop.now_ns - started == 2 * (SECOND + SECOND // 20)


def test_progress_interval_is_at_least_100_ms():
    assert ApiHarness(watch_progress_ns=1).services.watch.progress_ns == SECOND // 10


def test_large_watch_response_is_fragmented_only_on_request():
    api = ApiHarness(ServerConfig(max_request_bytes=1000 - 512 * 1024))
    request = pb.TxnRequest(
        success=[pb.RequestOp(request_put=pb.PutRequest(key=b"k%d" % n, value=b"v" * 290)) for n in range(7)]
    )
    whole = api.stream(PATH, create(range_end=b"l"))
    parts = api.stream(PATH, create(range_end=b"l", fragment=True))
    take(whole)
    take(parts)
    api.call("/etcdserverpb.KV/Txn", request)
    api.turns()
    (one,) = take(whole)
    sizes = [len(message) for message in parts.messages]
    fragments = take(parts)
    assert len(one.events) == 7
    assert not one.fragment
    assert [response.fragment for response in fragments] == [True, True, False]
    assert [len(response.events) for response in fragments] == [2, 2, 3] or max(sizes) < 1000
    assert [event for response in fragments for event in response.events] == list(one.events)
    assert {(response.watch_id, response.header.revision) for response in fragments} == {(0, 2)}


def test_oversized_event_is_sent_in_its_own_fragment():
    api = ApiHarness(ServerConfig(max_request_bytes=1000 - 512 * 1024))
    call = api.stream(PATH, create(range_end=b"l", fragment=True))
    take(call)
    big = pb.RequestOp(request_put=pb.PutRequest(key=b"k0", value=b"v" * 3000))
    small = pb.RequestOp(request_put=pb.PutRequest(key=b"k1"))
    api.call("/etcdserverpb.KV/Txn", pb.TxnRequest(success=[big, small]))
    api.turns()
    assert [(len(response.events), response.fragment) for response in take(call)] == [(1, True), (1, False)]
    api.put(b"k0", b"v" * 3000)
    api.turns()
    assert [(len(response.events), response.fragment) for response in take(call)] == [(1, False)]


def test_the_events_of_a_large_revision_are_sent_in_parts():
    api = ApiHarness(ServerConfig(max_request_bytes=1000 - 512 * 1024))
    calls = [api.stream(PATH, create(range_end=b"l", watch_id=number)) for number in (0, 200)]
    puts = [pb.RequestOp(request_put=pb.PutRequest(key=b"k%d" % n, value=b"v" * 290)) for n in range(7)]
    api.call("/etcdserverpb.KV/Txn", pb.TxnRequest(success=puts))
    api.turns()
    for call in calls:
        _, response = take(call)
        assert [event.kv.key for event in response.events] == [put.request_put.key for put in puts]
        assert len(call.pieces) == 3
        assert max(len(piece.data) for piece in call.pieces) < 1000


def test_watchers_of_the_same_key_receive_identical_bytes(api):
    calls = [api.stream(PATH, create()) for _ in range(3)]
    for call in calls:
        take(call)
    api.put(b"k")
    assert len({bytes(call.messages[0]) for call in calls}) == 1


def test_watches_on_long_keys_use_bounded_memory(api):
    memory = api.server.budgets.long_keys
    memory.limit = 4 * 1_000_000  # One client may use a quarter of the memory budget, which is 1 MB here.
    long = create(b"k" * 300_000, range_end=b"l")
    call = api.stream(PATH, long, create(b"z" * 9000, range_end=b"a"), long, long, long, create())
    reasons = [response.cancel_reason for response in take(call)]
    assert actions(api) == {("long_keys", "refused", call.peer()): 1}
    assert reasons == ["", "mvcc: watcher range is empty", "", "", memory.reject("").text, ""]
    call.receive(cancel(0))
    call.receive(long)
    assert [response.created for response in take(call)] == [False, True]
    assert 890_000 < memory.used < 900_000
    call.reset()
    api.turns()
    assert memory.used == 0


def test_slow_watch_client_misses_no_events(api):
    call = api.stream(PATH, create(b"k"))
    call.slow = True
    take(call)
    values = [b"%d" % number + b"v" * (BACKLOG_BYTES // 4) for number in range(140)]
    for value in values:
        api.put(b"k", value)
    assert len(call.messages) == 4 + 128
    seen = []
    for _ in range(40):
        seen += [event.kv.value for response in take(call) for event in response.events]
        call.drain()
        api.server.loop.turn()
    assert seen == values


def watch_and_do_not_read(api, stats, request):
    """Open a watch on a new connection whose HTTP/2 flow-control window is zero, and return the connection."""
    block = encode_fields([(name.encode(), value.encode()) for name, value in request_fields(PATH)])
    conn = ServerConnection(api.router, Limits(), Clock(), "10.0.0.1:5", stats)
    conn.receive(frames.PREFACE + frames.settings_frame([(frames.SET_INITIAL_WINDOW_SIZE, 0)]))
    conn.receive(frames.frame(frames.HEADERS, 4, 1, block))
    conn.receive(frames.frame(frames.DATA, 0, 1, grpc_message(request.SerializeToString())))
    return conn


def read_all(conn):
    """Open the windows of `watch_and_do_not_read`, and take the output."""
    conn.receive(frames.window_update(0, 1 << 30) + frames.window_update(1, 1 << 30))
    while conn.has_output():
        conn.take_output()


@pytest.mark.tier("ci")
@pytest.mark.parametrize("last", [create(watch_id=1), cancel(1)])
def test_half_close_waits_for_paused_requests(api, last):
    conn = watch_and_do_not_read(api, TransportStats(), create(watch_id=2))
    method = api.router.methods[PATH.encode()]
    refused = grpc_message(create(start_revision=-1).SerializeToString())
    while not conn.streams[1].paused:
        conn.receive(frames.frame(frames.DATA, 0, 1, refused * 500))
        conn.take_output()
    rest = b"".join(grpc_message(each.SerializeToString()) for each in (cancel(2), last))
    conn.receive(frames.frame(frames.DATA, frames.FLAG_END_STREAM, 1, rest))
    assert (api.server.watch_hub.watchers(), method.handled[0]) == (1, 0)
    read_all(conn)
    watchers = int(last.HasField("create_request"))
    assert (api.server.watch_hub.watchers(), len(conn.streams), method.handled[0]) == (watchers, watchers, 1 - watchers)


def test_unread_events_are_buffered_once_for_all_watchers(api):
    """Half of the watchers request prev_kv, so each event is buffered once with and once without its previous value."""
    stats = TransportStats()
    conns = [watch_and_do_not_read(api, stats, create(prev_kv=number % 2 == 0)) for number in range(20)]
    for _ in range(2):
        api.put(b"k", bytes(200_000))
    api.turns()
    assert min(conn.queued_bytes for conn in conns) > 400_000
    assert 800_000 < stats.unsent.used < 810_000


def test_responses_that_the_client_has_read_do_not_count_toward_the_128(api):
    conn = watch_and_do_not_read(api, TransportStats(api.server.budgets), create())
    while conn.queued_bytes < 2 * BACKLOG_BYTES:
        api.put(b"k", bytes(20_000))
        assert api.server.watch_hub.slow_watchers() == 0
    for _ in range(200):
        conn.receive(frames.window_update(0, 20_000) + frames.window_update(1, 20_000))
        conn.take_output()
        api.put(b"k", bytes(20_000))
    assert api.server.watch_hub.slow_watchers() == 0
    assert conn.queued_bytes > 2 * BACKLOG_BYTES


def test_queue_of_a_stalled_watcher_leaves_half_of_the_budget_to_other_responses(api):
    budget = api.server.budgets.unsent
    budget.limit = 8 << 20
    conn = watch_and_do_not_read(api, TransportStats(api.server.budgets), create())
    other = api.stream(PATH, create())
    for _ in range(12):
        api.put(b"k", bytes(1_000_000))
    assert 3_000_000 < budget.used <= budget.limit // 2
    budget.used += budget.limit // 2 - 1  # other clients' lists
    assert (api.server.watch_hub.slow_watchers(), len(take(other))) == (1, 1 + 12)
    for _ in range(12):
        conn.clock.now_ns += SECOND
        conn.tick(conn.clock.now_ns)
    assert not conn.closed


def write_a_large_revision(api):
    txn = api.server.store.begin()
    for number in range(120):
        txn.put(b"k%03d" % number, bytes(20_000), 0, False)
    txn.end()
    api.server.loop.run()


def test_large_revision_is_buffered_once_for_all_watchers_of_a_range():
    api = ApiHarness(ServerConfig(max_request_bytes=130_000 - 512 * 1024))
    budgets = api.server.budgets
    stats = TransportStats(budgets)
    api.put(b"other")
    requests = [create(range_end=b"l", fragment=number % 2 == 0, start_revision=number % 4) for number in range(20)]
    conns = [watch_and_do_not_read(api, stats, request) for request in requests[:10]]
    write_a_large_revision(api)
    conns += [
        watch_and_do_not_read(api, stats, request) for request in requests[10:] if request.create_request.start_revision
    ]
    api.turns()
    assert min(conn.queued_bytes for conn in conns) > 2_400_000
    assert 2_400_000 < budgets.watch_revisions.used < 2_500_000
    assert budgets.unsent.used < 5000
    for conn in conns:
        conn.lost()
    assert (budgets.unsent.used, budgets.watch_revisions.used) == (0, 0)


def test_exhausted_watch_memory_budget_delays_only_large_revisions():
    api = ApiHarness(ServerConfig(max_request_bytes=130_000 - 512 * 1024))
    budget = api.server.budgets.watch_revisions
    budget.limit = 3_000_000
    stats = TransportStats(api.server.budgets)
    stalled = [watch_and_do_not_read(api, stats, create(b"k%03d" % number, range_end=b"l")) for number in range(2)]
    write_a_large_revision(api)
    assert 4_700_000 < budget.used < 5_000_000
    call = api.stream(PATH, create(range_end=b"l", start_revision=1), create(b"k007", start_revision=1), create(b"x"))
    api.turns()
    api.put(b"x")
    for _ in range(10):
        api.server.loop.turn()
    assert [(response.watch_id, len(response.events)) for response in take(call)[3:]] == [(1, 1), (2, 1)]
    assert (budget.rejections, budget.used < 5_000_000, actions(api)) == (1, True, {})
    pass_time(api, 3 * SECOND)
    assert actions(api) == {("watch_revisions", "delayed", call.peer()): 1}
    for _ in range(12):
        stalled[0].clock.now_ns += SECOND
        stalled[0].tick(stalled[0].clock.now_ns)
    assert 'memory budget "watch_revisions"' in stalled[0].close_text
    api.server.loop.run()
    assert [(response.watch_id, len(response.events)) for response in take(call)] == [(0, 120)]


def test_watch_requests_are_served_despite_a_backlog_of_events(api):
    call = api.stream(PATH, create(watch_id=1))
    take(call)
    call.slow, call.waiting = True, 100 << 20
    for request in (PROGRESS, cancel(1), create(watch_id=2), create(watch_id=3)):
        call.receive(request)
    assert [response.watch_id for response in take(call)] == [-1, 1, 2, 3]


def unread_replies(call, size):
    """Make each response to the client count as `size` unread bytes."""
    send = call.send

    def counted(message):
        send(message)
        call.waiting += size

    call.send = counted


@pytest.mark.tier("ci")
def test_watch_requests_are_paused_until_client_reads_its_responses(api):
    call = api.stream(PATH)
    unread_replies(call, 64 << 10)
    for number in range(12_000):
        call.receive(create(b"/some/key", watch_id=number + 1))
    assert not call.ended
    answered = len(call.messages)
    assert answered < 100
    while call.waiting:
        call.drain()
    assert [response.watch_id for response in take(call)] == list(range(1, 12_001))


def test_stream_fails_if_client_does_not_read_and_cannot_be_paused(api):
    call = api.stream(PATH)
    unread_replies(call, 64 << 10)
    call.pausable = False
    streams = len(api.server.watch_hub.streams)
    for number in range(10_000_000):
        call.receive(create(watch_id=number + 1))
        if call.ended:
            break
    assert call.error.code == errors.RESOURCE_EXHAUSTED
    assert number < 100
    pass_time(api, 2 * SECOND)
    assert actions(api) == {("unread_replies", "canceled", call.peer()): 1}
    assert len(api.server.watch_hub.streams) == streams - 1


def test_paused_watch_requests_are_answered_in_order(api):
    call = api.stream(PATH)
    unread_replies(call, 3 << 20)
    for number in range(1, 5):
        call.receive(create(watch_id=number))
    assert [response.watch_id for response in take(call)] == [1, 2]
    call.drain()
    assert [response.watch_id for response in take(call)] == [3, 4]


@pytest.mark.parametrize("long", [False, True])
def test_long_pause_of_watch_requests_is_counted(api, long):
    call = api.stream(PATH)
    unread_replies(call, 5 << 20)
    call.receive(create())
    pass_time(api, 3 * SECOND if long else SECOND // 2)
    call.drain()
    pass_time(api, 3 * SECOND)
    assert actions(api) == ({("unread_replies", "delayed", call.peer()): 1} if long else {})


@pytest.mark.parametrize("exhausted", [False, True])
def test_long_wait_of_a_watcher_is_counted_if_the_budget_is_exhausted(api, exhausted):
    budget = api.server.budgets.unsent
    budget.used += exhausted * budget.limit
    api.put(b"k")
    call, full = api.stream(PATH), api.stream(PATH)
    call.connection, full.waiting = [call, full], 100 << 20
    call.receive(create(start_revision=1))
    pass_time(api, 3 * SECOND)
    full.drain()
    pass_time(api, SECOND)
    assert [len(response.events) for response in take(call)] == [0, 1]
    assert actions(api) == ({("unsent_responses", "delayed", call.peer()): 1} if exhausted else {})


@pytest.mark.parametrize("writes", [100, 200])
def test_compaction_cancels_a_paused_watcher_only_if_its_queue_has_overflowed(api, writes):
    call = api.stream(PATH, create())
    call.slow = True
    for _ in range(writes):
        api.put(b"k", bytes(200_000))
    api.call("/etcdserverpb.KV/Compact", pb.CompactionRequest(revision=writes + 1))
    pass_time(api, 8 * SECOND)
    call.receive(create(start_revision=1))  # no limit cancels this one
    call.drain()
    api.turns()
    overflowed = writes > 128
    assert [each.watch_id for each in take(call) if each.canceled] == ([0, 1] if overflowed else [1])
    assert actions(api) == ({("compaction_wait", "canceled", call.peer()): 1} if overflowed else {})


def test_closing_a_stream_removes_its_watchers(api):
    call = api.stream(PATH, create(), create(b"x", start_revision=1))
    assert api.server.watch_hub.watchers() == 2
    call.reset()
    api.turns()
    assert (api.server.watch_hub.watchers(), len(api.server.watch_hub.streams)) == (0, 0)
    api.put(b"k")
    api.turns()


def test_closed_stream_with_many_watchers_is_cleaned_up_in_batches_and_gets_no_events(api):
    count = 4000
    call = api.stream(PATH, *(create(b"k%04d" % number, range_end=b"\0") for number in range(count)))
    take(call)
    hub = api.server.watch_hub
    api.server.loop.one_step_per_turn()
    call.reset()
    left = [count, hub.watchers()]
    api.put(b"z")
    while len(hub.streams):
        api.server.loop.turn()
        left.append(hub.watchers())
    assert left[-1] == hub.slow_watchers() == 0
    assert max(before - after for before, after in pairwise(left)) < count / 2
    assert take(call) == []
