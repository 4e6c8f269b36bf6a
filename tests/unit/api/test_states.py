"""What a member serves in each state."""

import pytest

from quorate import errors
from quorate.proto import rpc_pb2 as pb
from quorate.server.shared.state import (
    DIVERGED,
    DRAINING,
    ENABLING_AUTH,
    NO_QUORUM,
    NOT_COMPARED,
    OTHER_HISTORY,
    PAUSED,
    SERVING,
    STARTING,
)
from tests.unit.api.fakes import ApiHarness

PUT, WATCH = "/etcdserverpb.KV/Put", "/etcdserverpb.Watch/Watch"
CALLS = {
    "status": ("/etcdserverpb.Maintenance/Status", pb.StatusRequest()),
    "serializable": ("/etcdserverpb.KV/Range", pb.RangeRequest(key=b"k", serializable=True)),
    "snapshot": ("/etcdserverpb.Maintenance/Snapshot", pb.SnapshotRequest()),
    "linearizable": ("/etcdserverpb.KV/Range", pb.RangeRequest(key=b"k")),
    "put": (PUT, pb.PutRequest(key=b"k")),
    "watch": (WATCH, pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k"))),
    "health": ("/grpc.health.v1.Health/Check", b""),
}


def member(phase, *faults):
    api = ApiHarness()
    api.server.state.enter(STARTING)
    api.server.state.enter(phase)
    for fault in faults:
        api.server.state.set_fault(fault, "a reason")
    return api


@pytest.mark.parametrize(
    ("state", "served"),
    [
        ((SERVING,), list(CALLS)),
        ((STARTING,), list(CALLS)),
        ((NO_QUORUM,), ["status", "serializable"]),
        ((ENABLING_AUTH,), ["status"]),
        ((SERVING, NOT_COMPARED), ["status"]),
        ((SERVING, PAUSED), ["status", "snapshot"]),
        ((SERVING, DIVERGED), ["status", "snapshot"]),
        ((SERVING, DIVERGED, OTHER_HISTORY), []),
        ((ENABLING_AUTH, DIVERGED), ["status"]),
    ],
)
def test_other_calls_are_refused_as_unavailable(state, served):
    api = member(*state)
    for name, (path, request) in CALLS.items():
        error = (api.stream if name in ("snapshot", "watch") else api.call)(path, request).error
        assert (error and error.code) == (None if name in served else errors.UNAVAILABLE), name


@pytest.mark.parametrize("state", [(NO_QUORUM,), (SERVING, DIVERGED)])
def test_go_client_gets_the_error_after_which_it_fails_over(state):
    call = member(*state).call(PUT, pb.PutRequest(key=b"k"), {b"client-api-version": b"3.7", b"hasleader": b"true"})
    assert call.error is errors.NOT_READY_GO


def test_member_that_stops_before_authentication_is_enabled_serves_no_keys():
    api = member(ENABLING_AUTH)
    api.server.state.enter(DRAINING)
    assert api.call(*CALLS["serializable"]).error is errors.NOT_READY


def test_fault_ends_open_watches_but_a_lost_leader_does_not():
    api = member(STARTING)
    watch = api.stream(*CALLS["watch"])
    api.server.state.enter(NO_QUORUM)
    assert not watch.ended
    api.server.state.set_fault(DIVERGED, "a reason")
    assert watch.error.text == errors.WAITING + "a reason"
