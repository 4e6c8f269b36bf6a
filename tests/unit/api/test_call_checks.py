"""Checks that apply to every call: learner, client version, leader, parsing, and canonical bytes for the Raft log."""

import pytest

from quorate import errors
from quorate.api.callstats import count
from quorate.proto import rpc_pb2 as pb
from tests.unit.api.fakes import NO_LEADER, Bench, text_of

RANGE, PUT, TXN = "/etcdserverpb.KV/Range", "/etcdserverpb.KV/Put", "/etcdserverpb.KV/Txn"
STATUS, LIST = "/etcdserverpb.Maintenance/Status", "/etcdserverpb.Cluster/MemberList"
WATCH, SNAPSHOT = "/etcdserverpb.Watch/Watch", "/etcdserverpb.Maintenance/Snapshot"
LEASE = "/etcdserverpb.Lease/LeaseKeepAlive"
NEEDS_LEADER = {b"hasleader": b"true"}


def test_learner_serves_only_serializable_reads_status_and_snapshot():
    bench = Bench()
    bench.server.cluster.members[7].is_learner = True
    refused = text_of(errors.NOT_SUPPORTED_FOR_LEARNER)
    assert bench.error(RANGE, pb.RangeRequest(key=b"k")) == refused
    assert bench.error(PUT, pb.PutRequest(key=b"k")) == refused
    assert bench.error(LIST, pb.MemberListRequest()) == refused
    assert bench.error("/grpc.health.v1.Health/Check", b"") == refused
    assert bench.stream(WATCH).error is errors.NOT_SUPPORTED_FOR_LEARNER
    assert bench.call(RANGE, pb.RangeRequest(key=b"k", serializable=True)).error is None
    assert bench.call(STATUS, pb.StatusRequest()).error is None
    assert bench.stream(SNAPSHOT, pb.SnapshotRequest()).error is None
    assert bench.error(RANGE, b"\xff")[0] == errors.INTERNAL


def test_client_versions_are_checked_and_counted():
    bench = Bench()
    for version in (b"3.5", b"3.5", b"3.6"):
        bench.call(STATUS, b"", {b"client-api-version": version})
    bench.call(STATUS, b"")
    bench.stream(WATCH, metadata={b"client-api-version": b"3.4"})
    refused = text_of(errors.INVALID_CLIENT_API_VERSION)
    assert bench.error(STATUS, b"", {b"client-api-version": b"\xff"}) == refused
    assert bench.stream(WATCH, metadata={b"client-api-version": b"\xff"}).error is errors.INVALID_CLIENT_API_VERSION
    guard = bench.services.guard
    assert guard.unary_calls == {b"3.5": 2, b"3.6": 1, b"unknown": 1}
    assert guard.stream_calls == {b"3.4": 1}


def test_number_of_tracked_client_versions_is_bounded():
    bench = Bench()
    for number in range(1000):
        bench.call(STATUS, b"", {b"client-api-version": b"%d" % number})
    counts = bench.services.guard.unary_calls
    assert len(counts) == 65
    assert sum(counts.values()) == 1000


def test_require_leader_calls_fail_without_a_leader():
    bench = Bench()
    assert bench.call(STATUS, b"", NEEDS_LEADER).error is None
    bench.server.lead = 0
    assert bench.error(STATUS, b"", NEEDS_LEADER) == NO_LEADER
    assert bench.call(STATUS, b"", {b"hasleader": b"yes"}).error is None
    assert bench.call(STATUS, b"").error is None
    assert bench.stream(WATCH, metadata=NEEDS_LEADER).error is errors.NO_LEADER


@pytest.mark.parametrize("path", [WATCH, LEASE])
def test_require_leader_streams_fail_when_the_leader_is_lost(path):
    bench = Bench()
    needing = bench.stream(path, metadata=NEEDS_LEADER)
    other = bench.stream(path)
    over = bench.stream(path, metadata=NEEDS_LEADER)
    over.reset()
    bench.turns()
    watchers = len(bench.server.watch_hub.streams)
    for call in bench.server.no_leader_calls:
        call()
    assert needing.error is errors.NO_LEADER
    assert other.error is None
    assert over.error is None
    bench.turns()
    if path == WATCH:
        assert len(bench.server.watch_hub.streams) == watchers - 1


def test_closed_require_leader_streams_are_not_leaked():
    bench = Bench()
    for _ in range(1000):
        bench.stream(WATCH, metadata=NEEDS_LEADER).reset()
    assert len(bench.services.guard._needing_leader) <= 64


def test_malformed_requests_fail_with_etcd_unmarshal_errors():
    bench = Bench()
    text = "grpc: error unmarshalling request: unexpected EOF"
    for path, method in bench.router.methods.items():
        if method.unary is not None:
            assert bench.error(path.decode(), b"\xff") == (errors.INTERNAL, text)
    wrong = "grpc: error unmarshalling request: proto: wrong wireType = 0 for field Key"
    assert bench.error(PUT, b"\x08\x01") == (errors.INTERNAL, wrong)
    assert bench.error(RANGE, b"\x08\x01") == (errors.INTERNAL, wrong)
    wrong = "grpc: error unmarshalling request: proto: wrong wireType = 3 for field Linearizable"
    assert bench.error("/etcdserverpb.Cluster/MemberList", b"\x0b\x0c") == (errors.INTERNAL, wrong)


def test_txn_with_a_million_compares_is_rejected_before_parsing():
    bench = Bench()
    raw = b"\x0a\x00" * 1_000_000 + b"\xff"
    assert bench.error(TXN, raw) == text_of(errors.TOO_MANY_OPS)
    numbers = count(TXN.encode(), raw, None)
    assert (numbers["request count"], numbers["request size"], numbers["request content"]) == (0, 0, "")


def test_requests_are_canonically_encoded_in_the_raft_log():
    bench = Bench()
    request = pb.PutRequest(key=b"k", value=b"v", lease=0).SerializeToString()
    for raw in (
        request,
        b"\x12\x01v\x0a\x01k",
        request + b"\xd2\x7f\x01a",
        b"\x0a\x01j" + request,
        request + b"\x18\x00",
    ):
        bench.call(PUT, raw)
    assert bench.server.logged == [request] * 5
    assert bench.get(b"k").version == 5


def test_streams_fail_on_malformed_messages():
    bench = Bench()
    for path in (WATCH, LEASE):
        call = bench.stream(path, b"\xff")
        assert call.error.text == "grpc: failed to unmarshal the received message: unexpected EOF"
    assert bench.stream(SNAPSHOT, b"\xff").error.code == errors.INTERNAL
