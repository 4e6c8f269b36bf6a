"""Tests of the statistics for `quorate clients` and `quorate slow`, and of the doctor checks that use them."""

import pytest

from quorate.api.slow_calls import KEPT, KEPT_PER_SECOND, SlowCalls, key_range
from quorate.base.units import MILLISECOND as MS
from quorate.base.units import SECOND
from quorate.errors import DEADLINE_EXCEEDED
from quorate.ops.doctor.clients import heavy_listers
from quorate.ops.probe.client_load import ClientLoad
from quorate.ops.probe.clients import phases
from quorate.ops.probe.state import ClusterState, MemberState
from quorate.proto import rpc_pb2 as pb
from quorate.proto.clients_pb2 import ClientActivity, ListedRange, SlowCall
from quorate.server.consensus import periods
from quorate.server.consensus.periods import Periods
from quorate.server.logs.slow_log import TRACES_PER_SECOND, SlowLog
from quorate.server.shared.entry import PUT
from quorate.wire.client_table import CLOSED_MAX, ClientTable
from quorate.wire.endpoint import Endpoint
from quorate.wire.rpc import NEVER_NS, Method, ServerCall
from quorate.wire.traffic import RANGES_MAX, Traffic
from tests.unit.api.fakes import FakeServer

MB = 10**6
START = 1000 * SECOND


class Call(ServerCall):
    def __init__(self, arrived_ns: int = START) -> None:
        self.arrived_ns = arrived_ns

    def peer(self) -> str:
        return "client:1"


class SlowCallRecorder:
    def __init__(self) -> None:
        self.server = FakeServer()
        self.fsyncs = self.server.fsyncs = Periods()
        self.backlogs = self.server.apply_backlogs = Periods()
        self.slow = SlowCalls(self.server)

    def end(self, call: Call, took_ns: int, path: str = "KV/Put", code: int = 0) -> list[int]:
        """End a call, and return the milliseconds that the most recently recorded slow call spent in each phase."""
        self.slow.notable(call, Method(f"/etcdserverpb.{path}".encode(), "unary", None, None), code, b"", took_ns)
        last = SlowCall.FromString(self.slow.kept[-1])
        return [getattr(last, f"{name}_nanos") // MS for name in ("queue", "consensus", "fsync", "apply", "send")]


def test_slow_write_latency_is_split_into_queue_consensus_fsync_apply_and_send() -> None:
    recorder, call = SlowCallRecorder(), Call()
    recorder.fsyncs.add(START - 50 * MS, START + 30 * MS)
    recorder.fsyncs.add(START + 40 * MS, START + 140 * MS)
    # This fsync is for later Raft entries, so it must not count toward the fsync time of this call.
    recorder.fsyncs.started_ns = START + 200 * MS
    recorder.backlogs.add(START + 150 * MS, START + 210 * MS)
    call.waits(START + 10 * MS)
    call.runs(START + 210 * MS)
    call.sends(START + 215 * MS)
    assert recorder.end(call, 217 * MS) == [10 + 60, 20, 20 + 100, 5, 2]


def test_latency_of_timed_out_call_is_attributed_to_where_it_waited() -> None:
    recorder, stuck, queued = SlowCallRecorder(), Call(), Call()
    recorder.fsyncs.started_ns = START + 100 * MS
    stuck.waits(START)
    assert recorder.end(stuck, 5 * SECOND, code=DEADLINE_EXCEEDED) == [0, 100, 4900, 0, 0]
    queued.queue_ns = NEVER_NS
    assert recorder.end(queued, SECOND, code=DEADLINE_EXCEEDED) == [1000, 0, 0, 0, 0]


@pytest.mark.parametrize(
    ("admitted_ns", "shown"),
    [(START + 610 * MS, [10, 600, 300, 90, 0, 0]), (NEVER_NS, [10, 990, 0, 0, 0, 0]), (0, [10, 0, 300, 690, 0, 0])],
)
def test_wait_for_admission_is_its_own_phase_and_part_of_queue_for_older_tools(
    admitted_ns: int, shown: list[int]
) -> None:
    recorder, call = SlowCallRecorder(), Call()
    recorder.fsyncs.add(START, START + 700 * MS)
    call.waits(START + 10 * MS)
    call.admitted_ns = admitted_ns
    assert recorder.end(call, SECOND, code=DEADLINE_EXCEEDED) == [shown[0] + shown[1], *shown[2:]]
    assert [each // MS for each in phases(SlowCall.FromString(recorder.slow.kept[-1])).values()] == shown


def test_connection_counts_its_waiting_writes_and_its_recent_waits() -> None:
    traffic, closed, calls = Traffic(), Traffic(), [Call() for _ in range(3)]
    traffic.open(START)
    closed.open(START)
    for call in calls:
        call.traffic = traffic
        call.waits(START)
        call.admitted(NEVER_NS)
    calls[0].admitted(START + 100 * MS)
    calls[1].admitted(START + 300 * MS)
    assert traffic.waiting == 1
    closed.add_closed(traffic, START + SECOND)
    for each in (traffic, closed):
        assert each.recent_waits(START + 4 * SECOND) == (0.5, 200 * MS)
        each.tick(START + 30 * SECOND)
        assert each.recent_waits(START + 30 * SECOND) == (0, 0)


def test_range_stream_latency_sums_alternating_read_and_send_phases() -> None:
    call = Call()
    for mark, at_ms in ((call.runs, 0), (call.sends, 10), (call.sends, 50), (call.runs, 110), (call.sends, 130)):
        mark(START + at_ms * MS)
    assert SlowCallRecorder().end(call, 200 * MS, "KV/RangeStream") == [0, 0, 0, 30, 170]


def test_latency_without_phase_timestamps_is_attributed_by_rpc_type() -> None:
    assert SlowCallRecorder().end(Call(), SECOND, "Maintenance/Defragment") == [0, 0, 0, 1000, 0]
    assert SlowCallRecorder().end(Call(), SECOND, "Cluster/MemberAdd") == [0, 1000, 0, 0, 0]


def test_slow_calls_are_sampled_under_overload_but_outliers_are_kept() -> None:
    recorder = SlowCallRecorder()
    for _ in range(1000):
        recorder.end(Call(), 200 * MS)
    assert (len(recorder.slow.kept), recorder.slow.total) == (KEPT_PER_SECOND, 1000)
    assert recorder.end(Call(), 900 * MS) == [0, 0, 0, 900, 0]
    for second in range(2, 2 * KEPT):
        recorder.end(Call(START + second * SECOND), 200 * MS)
    assert len(recorder.slow.kept) == KEPT


def test_only_sampled_traces_are_built(monkeypatch: pytest.MonkeyPatch) -> None:
    server, drawn = FakeServer(), []
    monkeypatch.setattr(server.loop, "random_bits", lambda bits: drawn.append(bits) or 1)
    slow = SlowLog(server.loop, server.log, 100 * MS, server.stats)
    for second in (0, 1):
        for _ in range(1000):
            slow.write(PUT, pb.PutRequest(key=b"k"), b"", second * SECOND, second * SECOND, (second + 1) * SECOND)
    # Building a trace draws one random trace ID, so `drawn` counts the traces that were built.
    assert len(drawn) == 2 * TRACES_PER_SECOND


def test_time_interval_totals_stay_correct_after_ring_buffer_wraps() -> None:
    ring, spans = Periods(), [(10 * number, 10 * number + number % 7) for number in range(periods.KEPT + 100)]
    for span in spans:
        ring.add(*span)
    for start, end in ((0, 10**6), (1003, 1004), (1013, 5052), (82_000, 82_913), (5, 900)):
        expected = sum(max(0, min(end, last) - max(start, first)) for first, last in spans[-periods.KEPT :])
        assert ring.within(start, end, False) == expected


def test_key_range_reported_for_a_txn_is_its_first_range_or_key() -> None:
    put = pb.RequestOp(request_put=pb.PutRequest(key=b"p", value=b"v"))
    inner = pb.TxnRequest(failure=[pb.RequestOp(request_range=pb.RangeRequest(key=b"a", range_end=b"b"))])
    nested = pb.TxnRequest(success=[put, pb.RequestOp(request_txn=inner)])
    raws = [nested.SerializeToString(), pb.TxnRequest(success=[put]).SerializeToString(), b"\xff"]
    assert [key_range(b"/etcdserverpb.KV/Txn", raw) for raw in raws] == [(b"a", b"b"), (b"p", b""), (b"", b"")]


def test_client_request_rates_cover_only_recent_requests() -> None:
    traffic, rates = Traffic(), {}
    traffic.open(0)
    for second in range(1, 100):
        traffic.requests += 7 if second <= 50 else 0
        traffic.tick(second * SECOND)
        rates[second] = traffic.rates(second * SECOND)[0]
    assert (rates[3], rates[45], rates[60]) == (7, 7, 0)


def test_paginated_list_counts_once_and_list_statistics_are_bounded_and_expire() -> None:
    traffic = Traffic()
    for key in (b"/a/", b"/a/5", b"/a/9") * 2:
        traffic.note_list(key, b"/a0", MB, START)
    for number in range(100):
        traffic.note_list(b"/b", b"/c%d" % number, MB, START + 30 * SECOND)
    listed = traffic.lists[b"/a0"]
    assert (listed.key, listed.count(), listed.size(), len(traffic.lists)) == (b"/a/", 2, 6 * MB, RANGES_MAX)
    traffic.forget_lists(START + 61 * SECOND)
    assert (b"/a0" in traffic.lists, len(traffic.lists)) == (False, RANGES_MAX - 1)


def test_keys_only_range_with_limit_is_not_counted_as_a_list_request() -> None:
    call, method = Call(), Method(b"/etcdserverpb.KV/Range", "unary", None, None)
    call.traffic, call.sent_bytes = Traffic(), MB
    for end, keys_only, limit in ((b"names", True, 500), (b"all names", True, 0), (b"page", False, 500)):
        request = pb.RangeRequest(key=b"a", range_end=end, keys_only=keys_only, limit=limit)
        SlowCallRecorder().slow.notable(call, method, 0, request.SerializeToString(), MS)
    assert list(call.traffic.lists) == [b"all names", b"page"]


def connect_once(table: ClientTable, peer: str, at_ns: int, requests: int = 1) -> None:
    endpoint = Endpoint()
    endpoint.peer = peer
    table.opened(endpoint, at_ns)
    endpoint.traffic.requests = requests
    table.lost(endpoint, at_ns)


def test_client_table_groups_closed_connections_by_host_and_limits_the_number_of_hosts() -> None:
    table = ClientTable()
    for number in range(200):
        connect_once(table, f"[::1]:{number}", START + number * SECOND // 2)
    connect_once(table, "scraper:1", START + 100 * SECOND, requests=0)
    [closed] = table.recently_closed(START + 100 * SECOND)
    assert (closed.host, closed.connections, table.open) == ("[::1]", 200, {})
    assert closed.traffic.rates(START + 100 * SECOND)[0] == pytest.approx(2)
    assert table.recently_closed(START + 161 * SECOND) == []
    for number in range(2 * CLOSED_MAX):
        connect_once(table, f"host{number}:1", START)
    assert len(table.recently_closed(START)) == CLOSED_MAX


def listers(*loads: ClientLoad) -> list[str]:
    status = pb.StatusResponse(dbSizeInUse=50 * MB)
    members = [MemberState(f"m{number}", status=status, clients=load) for number, load in enumerate(loads)]
    return [text for _, text, _ in heavy_listers(ClusterState(members))]


def listing(address: str, key: bytes, count: int, size: int) -> ClientActivity:
    listed = ListedRange(key=key, range_end=key[:-1] + b"0", count=count, size=size)
    return ClientActivity(address=address, common_name="api\nserver", lists=[listed])


def test_doctor_does_not_flag_list_requests_of_a_starting_kube_apiserver() -> None:
    startup = [listing(f"10.0.0.1:{port}", b"/registry/%d/" % port, 2, 400 * MB) for port in range(80)]
    assert listers(ClientLoad(listing=[*startup, listing("10.0.0.1:99", b"/small/", 60, 6 * MB)])) == []


def test_list_requests_are_summed_across_members_and_can_be_anonymized() -> None:
    loads = [ClientLoad(listing=[listing(f"10.0.0.1:{port}", b"/pods/", 4, 20 * MB)]) for port in range(3)]
    assert listers(*loads) == [
        'client 10.0.0.1 (user api\\nserver) listed prefix "/pods/" 12 times in the last minute (60 MB in total)'
    ]
    [anonymous] = listers(*[each.anonymous() for each in loads])
    assert "pods" not in anonymous
    assert "server" not in anonymous


@pytest.mark.parametrize(
    ("ranges", "sent_mb", "others", "heavy"),
    [(20, 200, 0, True), (20, 50, 0, False), (100_000, 200, 0, False), (2, 200, 6000, False)],
    ids=["repeated lists", "one paged list", "small reads", "a snapshot or watches"],
)
def test_doctor_detects_heavy_list_load_from_upstream_etcd_metrics(
    ranges: int, sent_mb: int, others: int, heavy: bool
) -> None:
    assert bool(listers(ClientLoad(seconds=3, ranges=ranges, sent_bytes=sent_mb * MB, other_messages=others))) == heavy
