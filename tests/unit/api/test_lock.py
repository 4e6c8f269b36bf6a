"""The Lock and Election services: acquisition order, and cleanup after a client disconnects."""

import random
import sys
from itertools import pairwise

import pytest

from quorate import errors
from quorate.api.lock_queue import CLEANING_MAX
from quorate.api.procedures import prefix_end
from quorate.api.services import Services
from quorate.errors import RpcError
from quorate.proto import rpc_pb2 as pb
from quorate.proto.v3election_pb2 import (
    CampaignRequest,
    CampaignResponse,
    LeaderKey,
    LeaderRequest,
    LeaderResponse,
    ProclaimRequest,
    ProclaimResponse,
    ResignRequest,
    ResignResponse,
)
from quorate.proto.v3lock_pb2 import LockRequest, LockResponse, UnlockRequest, UnlockResponse
from quorate.sched.limits import UNTIMED_STEPS
from quorate.wire.rpc import Router
from tests.unit.api.fakes import CONNECTION_BYTES, Bench

LOCK, UNLOCK = "/v3lockpb.Lock/Lock", "/v3lockpb.Lock/Unlock"
ELECTION = "/v3electionpb.Election/"


@pytest.fixture
def bench():
    bench = Bench()
    for lease in (1, 2, 3, 255):
        bench.call("/etcdserverpb.Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=60))
    bench.server.logged.clear()
    return bench


def lock(bench, lease, name=b"name"):
    return bench.call(LOCK, LockRequest(name=name, lease=lease))


def unlock(bench, key):
    return bench.answer(UNLOCK, UnlockRequest(key=key), UnlockResponse)


def acquired(call):
    assert call.error is None
    (response,) = call.take(LockResponse)
    return response


def keys(bench, prefix=b"name/"):
    request = pb.RangeRequest(key=prefix, range_end=prefix_end(prefix))
    return [kv.key for kv in bench.answer("/etcdserverpb.KV/Range", request, pb.RangeResponse).kvs]


def test_prefix_end_increments_the_last_byte_below_0xff():
    assert prefix_end(b"a/") == b"a0"
    assert prefix_end(b"a\xff\xff") == b"b"
    assert prefix_end(b"\xff") == b"\0"


# Lock


def test_free_lock_is_acquired_immediately_and_is_reentrant(bench):
    response = acquired(lock(bench, 255))
    assert (response.key, response.header.revision) == (b"name/ff", 2)
    assert bench.get(b"name/ff").lease == 255
    assert acquired(lock(bench, 255)).key == b"name/ff", "the same lease can acquire the lock again"
    assert unlock(bench, b"name/ff").header.revision == 4
    assert unlock(bench, b"name/ff").header.revision == 4


def test_lock_without_a_lease_is_granted_a_60_second_lease(bench):
    key = acquired(lock(bench, 0)).key
    lease = bench.get(key).lease
    assert key == b"name/%x" % lease
    assert bench.server.lessor.lookup(lease).ttl_s == 60


def test_waiters_acquire_the_lock_in_order(bench):
    first, second, third = acquired(lock(bench, 1)), lock(bench, 2), lock(bench, 3)
    assert not second.ended
    unlock(bench, first.key)
    bench.turns()
    assert acquired(second).key == b"name/2"
    assert not third.ended
    unlock(bench, b"name/2")
    bench.turns()
    assert acquired(third).header.revision == 6
    assert (bench.server.watch_hub.watchers(), len(bench.server.watch_hub.streams)) == (0, 0)


def test_canceled_waiter_leaves_the_queue_without_unblocking_the_next(bench):
    acquired(lock(bench, 1))
    second, third = lock(bench, 2), lock(bench, 3)
    second.reset()
    bench.turns()
    assert keys(bench) == [b"name/1", b"name/3"]
    assert not third.ended
    unlock(bench, b"name/1")
    bench.turns()
    assert acquired(third).key == b"name/3"
    assert len(bench.server.watch_hub.streams) == 0


def test_waiter_with_revoked_lease_fails_with_session_expired(bench):
    acquired(lock(bench, 1))
    second = lock(bench, 2)
    bench.call("/etcdserverpb.Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=2))
    bench.turns()
    assert not second.ended
    unlock(bench, b"name/1")
    bench.turns()
    assert (second.error.code, second.error.text) == (errors.UNKNOWN, "mutex: session is expired")


def test_lock_call_canceled_before_response_leaves_no_key(bench):
    bench.server.hold = True
    call = lock(bench, 1)
    call.reset()
    bench.server.hold = False
    bench.server.release()
    assert keys(bench) == []


def test_canceled_lock_call_does_not_release_lock_already_held_by_its_lease(bench):
    acquired(lock(bench, 1))
    bench.server.hold = True
    lock(bench, 1).reset()
    bench.server.hold = False
    bench.server.release()
    assert keys(bench) == [b"name/1"]


def test_lock_service_reports_unknown_lease_empty_key_and_nospace(bench):
    call = lock(bench, 12345)
    assert (call.error.code, call.error.text) == (errors.UNKNOWN, "etcdserver: requested lease not found")
    text = "etcdserver: key is not provided"
    assert bench.error(UNLOCK, UnlockRequest()) == (errors.UNKNOWN, text)
    bench.server.has_space = False
    assert lock(bench, 0).error.text == "etcdserver: mvcc: database space exceeded"
    assert lock(bench, 1).error.text == "etcdserver: mvcc: database space exceeded"


def test_lock_waiter_survives_compaction(bench):
    acquired(lock(bench, 1))
    second = lock(bench, 2)
    for _ in range(3):
        bench.put(b"else")
    bench.call("/etcdserverpb.KV/Compact", pb.CompactionRequest(revision=6))
    unlock(bench, b"name/1")
    bench.turns()
    assert acquired(second).key == b"name/2"


# Canceled calls that share a lease with other calls


class OtherMember:
    """Another member of the same cluster, which does not know this member's in-flight calls."""

    def __init__(self, bench):
        self.server = bench.server
        self.router = Router()
        Services(self.server).register(self.router)

    call = Bench.call


def cancel_while_acquiring(bench):
    """Cancel a waiting Lock call just as it acquires the lock, before its final read completes. Return the call."""
    acquired(lock(bench, 1))
    waiting = lock(bench, 2)
    unlock(bench, b"name/1")
    bench.server.hold = True
    bench.turns()
    waiting.reset()
    return waiting


def resume(bench):
    while bench.server.held or bench.server.loop.calls:
        bench.server.release()
        bench.turns()
    bench.server.hold = False


@pytest.mark.parametrize("on_other_member", [False, True])
def test_cleanup_of_canceled_lock_call_does_not_release_lock_acquired_by_retry(bench, on_other_member):
    cancel_while_acquiring(bench)
    again = lock(OtherMember(bench) if on_other_member else bench, 2)
    resume(bench)
    assert acquired(again).key == b"name/2"
    assert keys(bench) == [b"name/2"]


def test_canceling_a_lock_call_and_all_its_retries_leaves_no_key(bench):
    cancel_while_acquiring(bench)
    for _ in range(3):
        lock(bench, 2).reset()
    resume(bench)
    assert keys(bench) == []


def test_canceling_waiter_and_retry_right_after_unlock_leaves_no_key(bench):
    acquired(lock(bench, 1))
    waiting = lock(bench, 2)
    unlock(bench, b"name/1")
    bench.server.hold = True
    for call in (waiting, lock(bench, 2)):
        call.reset()
    resume(bench)
    assert keys(bench) == []


def test_canceling_one_of_two_calls_with_the_same_lease_keeps_the_lock(bench):
    acquired(lock(bench, 1))
    first, second = lock(bench, 2), lock(bench, 2)
    unlock(bench, b"name/1")
    bench.server.hold = True
    bench.turns()
    second.reset()
    resume(bench)
    assert acquired(first).key == b"name/2"
    assert keys(bench) == [b"name/2"]


@pytest.mark.parametrize("seed", range(40))
def test_lock_and_election_stay_exclusive_under_random_cancellations(bench, seed):
    """Sessions lock, cancel, retry on any member and unlock at random, interleaved with the server's work."""
    rng = random.Random(seed)
    send = lock if seed % 2 else campaign
    members = [bench, OtherMember(bench)][: rng.choice([1, 2])]
    calls = {1: [], 2: [], 3: []}
    notified = set()
    bench.server.hold = True
    for _ in range(400):
        lease = rng.choice([1, 2, 3])
        live = [call for call in calls[lease] if not call.ended]
        match rng.choice(["lock", "cancel", "unlock", "apply", "apply", "apply", "run loop"]):
            case "lock" if len(live) < 2:
                calls[lease].append(send(rng.choice(members), lease))
            case "cancel" if live:
                rng.choice(live).reset()
            case "unlock" if lease in notified and not live:
                notified.remove(lease)
                calls[lease].clear()
                bench.server.machine.delete_range(pb.DeleteRangeRequest(key=b"name/%d" % lease))
            case "apply" if bench.server.held:
                bench.server.held.pop(0)()
            case "run loop":
                bench.turns(1)
        notified |= {lease for lease in calls if any(call.finished for call in calls[lease])}
        assert len(notified) <= 1
        assert all(bench.server.store.index.current(b"name/%d" % lease)[0] for lease in notified)
    for call in [call for lease_calls in calls.values() for call in lease_calls]:
        call.reset()
    resume(bench)
    if len(members) == 1:
        assert set(keys(bench)) == {b"name/%d" % lease for lease in notified}


def test_automatically_granted_lease_is_revoked_if_the_lock_call_fails(bench):
    acquired(lock(bench, 1))
    lock(bench, 0).reset()
    bench.turns()
    bench.server.submit = lambda kind, request, raw, done: done.fail(errors.TIMEOUT)
    assert lock(bench, 0).error.text == errors.TIMEOUT.text
    assert [lease.id for lease in bench.server.lessor.leases()] == [1, 2, 3, 255]


@pytest.mark.parametrize("lease", [0, 255])
@pytest.mark.parametrize("outcome", [None, errors.STOPPED])
def test_cleanup_after_mass_cancellation_has_bounded_concurrency(bench, lease, outcome):
    """Other requests must not wait for the whole cleanup, even if each cleanup request fails immediately."""
    names = [b"%d" % number for number in range(200)]
    for name in names:
        acquired(lock(bench, 1, name))
    waiting = [lock(bench, lease, name) for name in names]
    bench.server.hold = True
    for call in waiting:
        call.reset()
    bench.turns(1)
    assert len(bench.server.watch_hub.streams) == len(names) - UNTIMED_STEPS
    bench.turns()
    assert len(bench.server.held) == CLEANING_MAX
    if outcome is not None:
        bench.server.submit = bench.server.revoke = lambda *request: request[-1].fail(outcome)
    while bench.server.held or bench.server.loop.calls:
        assert len(bench.server.held) <= CLEANING_MAX
        bench.server.release()
        bench.turns()
    bench.server.hold = False
    left = [key for name in names for key in keys(bench, name + b"/")]
    assert (left == [name + b"/1" for name in names]) == (outcome is None)
    assert bench.server.loop.scheduler.waiting() == 0


# Election


def campaign(bench, lease, value=b"v"):
    return bench.call(ELECTION + "Campaign", CampaignRequest(name=b"name", lease=lease, value=value))


def leader_of(call):
    assert call.error is None
    (response,) = call.take(CampaignResponse)
    return response


def leader(bench):
    return bench.answer(ELECTION + "Leader", LeaderRequest(name=b"name"), LeaderResponse).kv.value


def test_next_candidate_becomes_leader_when_the_leader_resigns(bench):
    assert bench.error(ELECTION + "Leader", LeaderRequest(name=b"name")) == (errors.UNKNOWN, "election: no leader")
    first = leader_of(campaign(bench, 1, b"a"))
    assert first.leader == LeaderKey(name=b"name", key=b"name/1", rev=2, lease=1)
    assert first.header.revision == 2
    second = campaign(bench, 2, b"b")
    assert leader(bench) == b"a"
    resigned = bench.answer(ELECTION + "Resign", ResignRequest(leader=first.leader), ResignResponse)
    assert resigned.header.revision == 4
    bench.turns()
    response = leader_of(second)
    assert (response.leader.rev, response.header.revision) == (3, 3)
    assert leader(bench) == b"b"
    assert bench.call(ELECTION + "Resign", ResignRequest(leader=first.leader)).error is None


def test_repeated_campaign_updates_the_leader_value(bench):
    leader_of(campaign(bench, 1, b"a"))
    response = leader_of(campaign(bench, 1, b"b"))
    assert response.leader.rev == 2
    assert leader(bench) == b"b"


def test_campaign_without_a_lease_is_granted_a_60_second_lease(bench):
    lease = leader_of(campaign(bench, 0)).leader.lease
    assert bench.server.lessor.lookup(lease).ttl_s == 60


def test_canceled_campaign_removes_its_key(bench):
    leader_of(campaign(bench, 1))
    campaign(bench, 2).reset()
    bench.turns()
    assert keys(bench) == [b"name/1"]
    bench.server.hold = True
    campaign(bench, 3).reset()
    bench.server.hold = False
    bench.server.release()
    assert keys(bench) == [b"name/1"]


def test_only_the_election_leader_can_proclaim(bench):
    won = leader_of(campaign(bench, 1, b"a")).leader
    response = bench.answer(ELECTION + "Proclaim", ProclaimRequest(leader=won, value=b"b"), ProclaimResponse)
    assert response.header.revision == 3
    assert leader(bench) == b"b"
    won.rev = 99
    not_leader = (errors.UNKNOWN, "election: not leader")
    assert bench.error(ELECTION + "Proclaim", ProclaimRequest(leader=won, value=b"c")) == not_leader


@pytest.mark.parametrize("name", ["Proclaim", "Resign"])
def test_proclaim_and_resign_require_a_leader_key(bench, name):
    assert bench.error(ELECTION + name, b"") == (errors.UNKNOWN, '"leader" field must be provided')
    code, text = bench.error(ELECTION + name, ResignRequest(leader=LeaderKey(lease=1)))
    assert (code, text) == (errors.UNKNOWN, "etcdserver: key is not provided")


def observe(bench):
    return bench.stream(ELECTION + "Observe", LeaderRequest(name=b"name"))


def seen(bench, call):
    bench.turns()
    return [(response.header.revision, response.kv.value) for response in call.take(LeaderResponse)]


def test_observe_reports_every_leader_and_value_change(bench):
    call = observe(bench)
    assert seen(bench, call) == []
    first = leader_of(campaign(bench, 1, b"a")).leader
    assert seen(bench, call) == [(2, b"a")]
    for value in (b"b", b"c"):
        bench.call(ELECTION + "Proclaim", ProclaimRequest(leader=first, value=value))
    assert seen(bench, call) == [(3, b"b"), (4, b"c")]
    campaign(bench, 2, b"d")
    assert seen(bench, call) == []
    bench.call(ELECTION + "Resign", ResignRequest(leader=first))
    assert seen(bench, call) == [(6, b"d")]
    late = observe(bench)
    assert seen(bench, late) == [(6, b"d")]
    call.reset()
    late.reset()
    bench.turns()
    assert (len(bench.server.watch_hub.streams), bench.server.watch_hub.watchers()) == (0, 0)


def test_slow_observe_client_receives_every_value(bench):
    won = leader_of(campaign(bench, 1, b"0")).leader
    call = observe(bench)
    bench.turns()
    call.waiting = 2 << 20
    for number in range(1, 300):
        bench.call(ELECTION + "Proclaim", ProclaimRequest(leader=won, value=b"%d" % number))
    bench.turns()
    assert len(call.messages) < 150
    for _ in range(50):
        call.drain()
        bench.server.loop.turn()
    assert [value for _, value in seen(bench, call)] == [b"%d" % number for number in range(300)]


def test_unread_observe_streams_stay_within_connection_buffer_limit(bench):
    value = b"v" * 100_000
    calls = [observe(bench) for _ in range(60)]
    for call in calls:
        call.connection = calls
        call.slow = True
    bench.turns()
    campaign(bench, 1, value)
    bench.turns(100)
    assert CONNECTION_BYTES < sum(call.waiting for call in calls) < CONNECTION_BYTES + 2 * len(value)
    for _ in range(60):  # These observers start after a leader has been elected.
        calls.append(observe(bench))
        calls[-1].connection = calls
        calls[-1].slow = True
    bench.turns(100)
    assert sum(call.waiting for call in calls) < CONNECTION_BYTES + 2 * len(value)
    while any(not call.messages for call in calls):
        for call in calls:
            call.drain()
        bench.server.loop.turn()
    assert {len(call.messages) for call in calls} == {1}
    assert {response.kv.value for call in calls for response in call.take(LeaderResponse)} == {value}


def test_many_observers_are_notified_over_several_loop_iterations(bench):
    calls = [observe(bench) for _ in range(60)]
    bench.turns()
    campaign(bench, 1)
    notified = [0]
    while notified[-1] < len(calls):
        bench.server.loop.turn()
        notified.append(sum(len(call.messages) for call in calls))
    assert max(after - before for before, after in pairwise(notified)) <= UNTIMED_STEPS


@pytest.mark.parametrize(
    ("path", "request_"),
    [
        (ELECTION + "Observe", LeaderRequest(name=b"n" * 9000)),
        (ELECTION + "Campaign", CampaignRequest(name=b"n" * 9000, lease=2)),
        (LOCK, LockRequest(name=b"n" * 9000, lease=2)),
    ],
)
def test_waiters_with_long_lock_names_use_bounded_memory(bench, path, request_):
    memory = bench.server.budgets.long_keys
    memory.limit = 4 * 30_000  # One client may use a quarter of the budget.
    lock(bench, 1, b"n" * 9000)
    send = bench.stream if path.endswith("Observe") else bench.call
    calls = [send(path, request_) for _ in range(4)]
    bench.turns()
    assert [call.error for call in calls[:3]] == [None] * 3
    assert 'memory budget "long_keys"' in calls[3].error.text
    assert memory.rejections == 1
    for call in calls:
        call.reset()
    bench.turns()
    assert memory.used == 0


def test_observe_ends_without_error_if_its_read_fails(bench):
    bench.server.range = lambda request, done: done.fail(errors.TIMEOUT)
    call = observe(bench)
    bench.turns()
    assert call.finished
    assert call.error is None


# Errors


def frames_held():
    """Return the number of traceback frames that the shared error constants keep alive."""
    modules = [module for name, module in sys.modules.items() if name.startswith("quorate.")]
    held = 0
    for error in {value for module in modules for value in vars(module).values() if isinstance(value, RpcError)}:
        trace = error.__traceback__
        while trace is not None:
            held += 1
            trace = trace.tb_next
    return held


@pytest.mark.parametrize(
    ("path", "request_"),
    [
        (LOCK, LockRequest(name=b"name", lease=999)),
        (ELECTION + "Leader", LeaderRequest(name=b"nobody")),
        (ELECTION + "Campaign", CampaignRequest(name=b"name", lease=999)),
        (ELECTION + "Proclaim", ProclaimRequest()),
        (ELECTION + "Proclaim", ProclaimRequest(leader=LeaderKey(key=b"name/1", rev=9, lease=1))),
    ],
)
def test_failed_calls_do_not_leak_traceback_frames(bench, path, request_):
    bench.error(path, request_)
    held = frames_held()
    for _ in range(3):
        bench.error(path, request_)
    assert frames_held() == held
