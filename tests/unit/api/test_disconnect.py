"""Calls of a disconnected client are freed without the garbage collector."""

import gc

import pytest

from quorate.api.procedures import NextEvent, Task
from quorate.api.watch import _WatchCall
from quorate.mvcc.watch.watcher import Watcher
from quorate.proto import rpc_pb2 as pb
from quorate.proto import v3election_pb2, v3lock_pb2
from quorate.sched.limits import Limits
from quorate.wire import frames
from quorate.wire.endpoint import TransportStats
from quorate.wire.headers import encode_fields
from quorate.wire.rpc import ServerCall
from quorate.wire.server import ServerConnection
from tests.support.wire import Clock, grpc_message, request_fields
from tests.unit.api.fakes import ApiHarness

KINDS = (ServerConnection, ServerCall, _WatchCall, Watcher, NextEvent, Task)


def alive():
    return len([one for one in gc.get_objects() if isinstance(one, KINDS)])


def create(**fields):
    return pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k", **fields))


CALLS = {
    "/etcdserverpb.Watch/Watch": create(start_revision=1, progress_notify=True),
    "/etcdserverpb.Lease/LeaseKeepAlive": pb.LeaseKeepAliveRequest(ID=7),
    "/v3lockpb.Lock/Lock": v3lock_pb2.LockRequest(name=b"n", lease=8),
    "/v3electionpb.Election/Campaign": v3election_pb2.CampaignRequest(name=b"n", lease=8),
    "/v3electionpb.Election/Observe": v3election_pb2.LeaderRequest(name=b"n"),
    "/grpc.health.v1.Health/Watch": pb.RangeRequest(),
}


STREAMS_OF_REQUESTS = ("/etcdserverpb.Watch/Watch", "/etcdserverpb.Lease/LeaseKeepAlive")


@pytest.mark.parametrize("path", CALLS)
def test_calls_of_disconnected_client_are_freed_without_garbage_collection(path):
    api = ApiHarness()
    for lease in (7, 8):
        api.call("/etcdserverpb.Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=600))
    lock = api.call("/v3lockpb.Lock/Lock", v3lock_pb2.LockRequest(name=b"n", lease=7))
    api.turns()
    assert lock.finished
    del lock
    fields = request_fields(path)
    block = encode_fields([(name.encode(), value.encode()) for name, value in fields])
    request = frames.frame(frames.HEADERS, 4, 1, block)
    flags = 0 if path in STREAMS_OF_REQUESTS else frames.FLAG_END_STREAM
    request += frames.frame(frames.DATA, flags, 1, grpc_message(CALLS[path].SerializeToString()))
    gc.collect()
    gc.disable()
    try:
        before = alive()
        for _ in range(70):
            conn = ServerConnection(api.router, Limits(), Clock(), "10.0.0.1:5", TransportStats())
            conn.receive(frames.PREFACE + frames.settings_frame([]) + request)
            api.turns()
            conn.take_output()
            assert conn.streams
            conn.lost()
            del conn
            api.turns()
        assert alive() == before
    finally:
        gc.enable()


def test_canceled_require_leader_watches_are_released_promptly():
    api = ApiHarness()
    for _ in range(100):
        api.stream("/etcdserverpb.Watch/Watch", create(), metadata={b"hasleader": b"true"}).reset()
    assert len(api.services.guard._needing_leader) <= 8
