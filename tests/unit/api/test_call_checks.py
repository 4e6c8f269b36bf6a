"""Tests of the checks that the server applies to every gRPC call.

They cover the calls that a learner refuses, the client version, calls that require a leader, malformed requests, and
the canonical encoding of requests in the Raft log.
"""

import pytest

from quorate import errors
from quorate.api.callstats import count
from quorate.base.protowire import message_field
from quorate.proto import rpc_pb2 as pb
from tests.unit.api.fakes import NO_LEADER, ApiHarness, text_of

RANGE, PUT, TXN = "/etcdserverpb.KV/Range", "/etcdserverpb.KV/Put", "/etcdserverpb.KV/Txn"
STATUS, LIST = "/etcdserverpb.Maintenance/Status", "/etcdserverpb.Cluster/MemberList"
WATCH, SNAPSHOT = "/etcdserverpb.Watch/Watch", "/etcdserverpb.Maintenance/Snapshot"
LEASE = "/etcdserverpb.Lease/LeaseKeepAlive"
NEEDS_LEADER = {b"hasleader": b"true"}


def test_learner_serves_only_serializable_reads_status_and_snapshot():
    api = ApiHarness()
    api.server.cluster.members[7].is_learner = True
    refused = text_of(errors.NOT_SUPPORTED_FOR_LEARNER)
    assert api.error(RANGE, pb.RangeRequest(key=b"k")) == refused
    assert api.error(PUT, pb.PutRequest(key=b"k")) == refused
    assert api.error(LIST, pb.MemberListRequest()) == refused
    assert api.error("/grpc.health.v1.Health/Check", b"") == refused
    assert api.stream(WATCH).error is errors.NOT_SUPPORTED_FOR_LEARNER
    assert api.call(RANGE, pb.RangeRequest(key=b"k", serializable=True)).error is None
    assert api.call(STATUS, pb.StatusRequest()).error is None
    assert api.stream(SNAPSHOT, pb.SnapshotRequest()).error is None
    assert api.error(RANGE, b"\xff")[0] == errors.INTERNAL


def test_client_versions_are_checked_and_counted():
    api = ApiHarness()
    for version in (b"3.5", b"3.5", b"3.6"):
        api.call(STATUS, b"", {b"client-api-version": version})
    api.call(STATUS, b"")
    api.stream(WATCH, metadata={b"client-api-version": b"3.4"})
    refused = text_of(errors.INVALID_CLIENT_API_VERSION)
    assert api.error(STATUS, b"", {b"client-api-version": b"\xff"}) == refused
    assert api.stream(WATCH, metadata={b"client-api-version": b"\xff"}).error is errors.INVALID_CLIENT_API_VERSION
    guard = api.services.guard
    assert guard.unary_calls == {b"3.5": 2, b"3.6": 1, b"unknown": 1}
    assert guard.stream_calls == {b"3.4": 1}


def test_number_of_tracked_client_versions_is_bounded():
    api = ApiHarness()
    for number in range(1000):
        api.call(STATUS, b"", {b"client-api-version": b"%d" % number})
    counts = api.services.guard.unary_calls
    assert len(counts) == 65
    assert sum(counts.values()) == 1000


def test_require_leader_calls_fail_without_a_leader():
    api = ApiHarness()
    assert api.call(STATUS, b"", NEEDS_LEADER).error is None
    api.server.lead = 0
    assert api.error(STATUS, b"", NEEDS_LEADER) == NO_LEADER
    assert api.call(STATUS, b"", {b"hasleader": b"yes"}).error is None
    assert api.call(STATUS, b"").error is None
    assert api.stream(WATCH, metadata=NEEDS_LEADER).error is errors.NO_LEADER


@pytest.mark.parametrize("path", [WATCH, LEASE])
def test_require_leader_streams_fail_when_the_leader_is_lost(path):
    api = ApiHarness()
    needing = api.stream(path, metadata=NEEDS_LEADER)
    other = api.stream(path)
    over = api.stream(path, metadata=NEEDS_LEADER)
    over.reset()
    api.turns()
    watchers = len(api.server.watch_hub.streams)
    api.server.contact.on_lost()
    assert needing.error is errors.NO_LEADER
    assert other.error is None
    assert over.error is None
    api.turns()
    if path == WATCH:
        assert len(api.server.watch_hub.streams) == watchers - 1


def test_closed_require_leader_streams_are_not_leaked():
    api = ApiHarness()
    for _ in range(1000):
        api.stream(WATCH, metadata=NEEDS_LEADER).reset()
    assert len(api.services.guard._needing_leader) <= 64


def test_malformed_requests_fail_with_etcd_unmarshal_errors():
    api = ApiHarness()
    text = "grpc: error unmarshalling request: unexpected EOF"
    for path, method in api.router.methods.items():
        if method.unary is not None:
            assert api.error(path.decode(), b"\xff") == (errors.INTERNAL, text)
    wrong = "grpc: error unmarshalling request: proto: wrong wireType = 0 for field Key"
    assert api.error(PUT, b"\x08\x01") == (errors.INTERNAL, wrong)
    assert api.error(RANGE, b"\x08\x01") == (errors.INTERNAL, wrong)
    wrong = "grpc: error unmarshalling request: proto: wrong wireType = 3 for field Linearizable"
    assert api.error("/etcdserverpb.Cluster/MemberList", b"\x0b\x0c") == (errors.INTERNAL, wrong)


def test_txn_with_a_million_compares_is_rejected_before_parsing():
    api = ApiHarness()
    raw = b"\x0a\x00" * 1_000_000 + b"\xff"
    assert api.error(TXN, raw) == text_of(errors.TOO_MANY_OPS)
    numbers = count(TXN.encode(), raw, None)
    assert (numbers["request count"], numbers["request size"], numbers["request content"]) == (0, 0, "")


def test_requests_are_canonically_encoded_in_the_raft_log():
    api = ApiHarness()
    request = pb.PutRequest(key=b"k", value=b"v", lease=0).SerializeToString()
    for raw in (
        request,
        b"\x12\x01v\x0a\x01k",
        request + b"\xd2\x7f\x01a",
        b"\x0a\x01j" + request,
        request + b"\x18\x00",
    ):
        api.call(PUT, raw)
    assert api.server.logged == [request] * 5
    assert api.get(b"k").version == 5


@pytest.mark.parametrize("levels", [1, 16, 17, 31, 32, 33, 49])
def test_unknown_fields_of_a_deeply_nested_transaction_stay_out_of_the_raft_log(levels):
    def nested(extra):
        raw = message_field(2, message_field(2, b"\x0a\x01k" + extra))
        for _ in range(levels - 1):
            raw = message_field(2, message_field(4, raw))
        return raw

    api = ApiHarness()
    # Both would crash upstream members: 3.7 cannot decode a varint beyond 64 bits, and 3.6 a wrong wire type.
    api.call(TXN, nested(b"\xf8\x01" + b"\xff" * 9 + b"\x7f"))
    refused = api.call(TXN, nested(b"\x08\x01"))
    assert api.server.logged == [nested(b"")]
    assert refused.error.text.endswith("wrong wireType = 0 for field Key")


def test_streams_fail_on_malformed_messages():
    api = ApiHarness()
    for path in (WATCH, LEASE):
        call = api.stream(path, b"\xff")
        assert call.error.text == "grpc: failed to unmarshal the received message: unexpected EOF"
    assert api.stream(SNAPSHOT, b"\xff").error.code == errors.INTERNAL
