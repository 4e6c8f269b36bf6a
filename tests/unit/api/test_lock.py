"""The Lock and Election services: acquisition order, and cleanup after a client disconnects."""

import random
import sys
from itertools import pairwise

import pytest

from quorate import errors
from quorate.api.lock_queue import CLEANING_MAX
from quorate.api.services import Services
from quorate.errors import RpcError
from quorate.mvcc.watch.group import prefix_end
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
from tests.support.tiers import quick_first
from tests.unit.api.fakes import CONNECTION_BYTES, ApiHarness

LOCK, UNLOCK = "/v3lockpb.Lock/Lock", "/v3lockpb.Lock/Unlock"
ELECTION = "/v3electionpb.Election/"


@pytest.fixture
def api():
    api = ApiHarness()
    for lease in (1, 2, 3, 255):
        api.call("/etcdserverpb.Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=60))
    api.server.logged.clear()
    return api


def lock(api, lease, name=b"name"):
    return api.call(LOCK, LockRequest(name=name, lease=lease))


def unlock(api, key):
    return api.answer(UNLOCK, UnlockRequest(key=key), UnlockResponse)


def acquired(call):
    assert call.error is None
    (response,) = call.take(LockResponse)
    return response


def keys(api, prefix=b"name/"):
    request = pb.RangeRequest(key=prefix, range_end=prefix_end(prefix))
    return [kv.key for kv in api.answer("/etcdserverpb.KV/Range", request, pb.RangeResponse).kvs]


def test_prefix_end_increments_the_last_byte_below_0xff():
    assert prefix_end(b"a/") == b"a0"
    assert prefix_end(b"a\xff\xff") == b"b"
    assert prefix_end(b"\xff") == b"\0"


# Tests of the Lock service


def test_free_lock_is_acquired_immediately_and_is_reentrant(api):
    response = acquired(lock(api, 255))
    assert (response.key, response.header.revision) == (b"name/ff", 2)
    assert api.get(b"name/ff").lease == 255
    assert acquired(lock(api, 255)).key == b"name/ff", "the same lease can acquire the lock again"
    assert unlock(api, b"name/ff").header.revision == 4
    assert unlock(api, b"name/ff").header.revision == 4


def test_lock_without_a_lease_is_granted_a_60_second_lease(api):
    key = acquired(lock(api, 0)).key
    lease = api.get(key).lease
    assert key == b"name/%x" % lease
    assert api.server.lessor.lookup(lease).ttl_s == 60


def test_waiters_acquire_the_lock_in_order(api):
    first, second, third = acquired(lock(api, 1)), lock(api, 2), lock(api, 3)
    assert not second.ended
    unlock(api, first.key)
    api.turns()
    assert acquired(second).key == b"name/2"
    assert not third.ended
    unlock(api, b"name/2")
    api.turns()
    assert acquired(third).header.revision == 6
    assert (api.server.watch_hub.watchers(), len(api.server.watch_hub.streams)) == (0, 0)


def test_canceled_waiter_leaves_the_queue_without_unblocking_the_next(api):
    acquired(lock(api, 1))
    second, third = lock(api, 2), lock(api, 3)
    second.reset()
    api.turns()
    assert keys(api) == [b"name/1", b"name/3"]
    assert not third.ended
    unlock(api, b"name/1")
    api.turns()
    assert acquired(third).key == b"name/3"
    assert len(api.server.watch_hub.streams) == 0


def test_waiter_with_revoked_lease_fails_with_session_expired(api):
    acquired(lock(api, 1))
    second = lock(api, 2)
    api.call("/etcdserverpb.Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=2))
    api.turns()
    assert not second.ended
    unlock(api, b"name/1")
    api.turns()
    assert (second.error.code, second.error.text) == (errors.UNKNOWN, "mutex: session is expired")


def test_lock_call_canceled_before_response_leaves_no_key(api):
    api.server.hold = True
    call = lock(api, 1)
    call.reset()
    api.server.hold = False
    api.server.release()
    assert keys(api) == []


def test_canceled_lock_call_does_not_release_lock_already_held_by_its_lease(api):
    acquired(lock(api, 1))
    api.server.hold = True
    lock(api, 1).reset()
    api.server.hold = False
    api.server.release()
    assert keys(api) == [b"name/1"]


def test_lock_service_reports_unknown_lease_empty_key_and_nospace(api):
    call = lock(api, 12345)
    assert (call.error.code, call.error.text) == (errors.UNKNOWN, "etcdserver: requested lease not found")
    text = "etcdserver: key is not provided"
    assert api.error(UNLOCK, UnlockRequest()) == (errors.UNKNOWN, text)
    api.server.has_space = False
    assert lock(api, 0).error.text == "etcdserver: mvcc: database space exceeded"
    assert lock(api, 1).error.text == "etcdserver: mvcc: database space exceeded"


def test_lock_waiter_survives_compaction(api):
    acquired(lock(api, 1))
    second = lock(api, 2)
    for _ in range(3):
        api.put(b"else")
    api.call("/etcdserverpb.KV/Compact", pb.CompactionRequest(revision=6))
    unlock(api, b"name/1")
    api.turns()
    assert acquired(second).key == b"name/2"


# Canceled calls that share a lease with other calls


class OtherMember:
    """Another member of the same cluster, which does not know this member's in-flight calls."""

    def __init__(self, api):
        self.server = api.server
        self.router = Router()
        Services(self.server).register(self.router)

    call = ApiHarness.call


def cancel_while_acquiring(api):
    """Cancel a waiting Lock call just as it acquires the lock, before its final read completes. Return the call."""
    acquired(lock(api, 1))
    waiting = lock(api, 2)
    unlock(api, b"name/1")
    api.server.hold = True
    api.turns()
    waiting.reset()
    return waiting


def resume(api):
    while api.server.held or api.server.loop.ready:
        api.server.release()
        api.turns()
    api.server.hold = False


@pytest.mark.parametrize("on_other_member", [False, True])
def test_cleanup_of_canceled_lock_call_does_not_release_lock_acquired_by_retry(api, on_other_member):
    cancel_while_acquiring(api)
    again = lock(OtherMember(api) if on_other_member else api, 2)
    resume(api)
    assert acquired(again).key == b"name/2"
    assert keys(api) == [b"name/2"]


def test_canceling_a_lock_call_and_all_its_retries_leaves_no_key(api):
    cancel_while_acquiring(api)
    for _ in range(3):
        lock(api, 2).reset()
    resume(api)
    assert keys(api) == []


def test_canceling_waiter_and_retry_right_after_unlock_leaves_no_key(api):
    acquired(lock(api, 1))
    waiting = lock(api, 2)
    unlock(api, b"name/1")
    api.server.hold = True
    for call in (waiting, lock(api, 2)):
        call.reset()
    resume(api)
    assert keys(api) == []


def test_canceling_one_of_two_calls_with_the_same_lease_keeps_the_lock(api):
    acquired(lock(api, 1))
    first, second = lock(api, 2), lock(api, 2)
    unlock(api, b"name/1")
    api.server.hold = True
    api.turns()
    second.reset()
    resume(api)
    assert acquired(first).key == b"name/2"
    assert keys(api) == [b"name/2"]


@pytest.mark.parametrize("canceled", [0, 1])
def test_key_of_two_calls_with_the_same_lease_stays_until_both_have_ended(api, canceled):
    acquired(lock(api, 1))
    calls = [lock(api, 2), lock(api, 2)]
    calls.pop(canceled).reset()
    api.turns()
    assert keys(api) == [b"name/1", b"name/2"]
    calls.pop().reset()
    api.turns()
    assert keys(api) == [b"name/1"]


def test_canceled_call_does_not_delete_a_key_that_was_created_again(api):
    acquired(lock(api, 1))
    waiting = lock(api, 2)
    api.delete(b"name/2")
    api.put(b"name/2", lease=2)
    waiting.reset()
    api.turns()
    assert keys(api) == [b"name/1", b"name/2"]


@pytest.mark.parametrize("seed", quick_first(range(40)))
def test_lock_and_election_stay_exclusive_under_random_cancellations(api, seed):
    """Sessions lock, cancel, retry on any member and unlock at random, interleaved with the server's work."""
    rng = random.Random(seed)
    send = lock if seed % 2 else campaign
    members = [api, OtherMember(api)][: rng.choice([1, 2])]
    calls = {1: [], 2: [], 3: []}
    notified = set()
    api.server.hold = True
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
                api.server.machine.delete_range(pb.DeleteRangeRequest(key=b"name/%d" % lease))
            case "apply" if api.server.held:
                api.server.held.pop(0)()
            case "run loop":
                api.turns(1)
        notified |= {lease for lease in calls if any(call.finished for call in calls[lease])}
        assert len(notified) <= 1
        assert all(api.server.store.index.current(b"name/%d" % lease)[0] for lease in notified)
    for call in [call for lease_calls in calls.values() for call in lease_calls]:
        call.reset()
    resume(api)
    if len(members) == 1:
        assert set(keys(api)) == {b"name/%d" % lease for lease in notified}


def test_automatically_granted_lease_is_revoked_if_the_lock_call_fails(api):
    acquired(lock(api, 1))
    lock(api, 0).reset()
    api.turns()
    api.server.submit = lambda kind, request, raw, done: done.fail(errors.TIMEOUT)
    assert lock(api, 0).error.text == errors.TIMEOUT.text
    assert [lease.id for lease in api.server.lessor.leases()] == [1, 2, 3, 255]


@pytest.mark.parametrize("lease", [0, 255])
@pytest.mark.parametrize("outcome", [None, errors.STOPPED])
def test_cleanup_after_mass_cancellation_has_bounded_concurrency(api, lease, outcome):
    """Other requests must not wait for the whole cleanup, even if each cleanup request fails immediately."""
    names = [b"%d" % number for number in range(200)]
    for name in names:
        acquired(lock(api, 1, name))
    waiting = [lock(api, lease, name) for name in names]
    api.server.hold = True
    for call in waiting:
        call.reset()
    api.turns(1)
    assert len(api.server.watch_hub.streams) == len(names) - UNTIMED_STEPS
    api.turns()
    assert len(api.server.held) == CLEANING_MAX
    if outcome is not None:
        api.server.submit = api.server.revoke = lambda *request: request[-1].fail(outcome)
    while api.server.held or api.server.loop.ready:
        assert len(api.server.held) <= CLEANING_MAX
        api.server.release()
        api.turns()
    api.server.hold = False
    left = [key for name in names for key in keys(api, name + b"/")]
    assert (left == [name + b"/1" for name in names]) == (outcome is None)
    assert api.server.loop.scheduler.waiting() == 0


# Tests of the Election service


def campaign(api, lease, value=b"v"):
    return api.call(ELECTION + "Campaign", CampaignRequest(name=b"name", lease=lease, value=value))


def leader_of(call):
    assert call.error is None
    (response,) = call.take(CampaignResponse)
    return response


def leader(api):
    return api.answer(ELECTION + "Leader", LeaderRequest(name=b"name"), LeaderResponse).kv.value


def test_next_candidate_becomes_leader_when_the_leader_resigns(api):
    assert api.error(ELECTION + "Leader", LeaderRequest(name=b"name")) == (errors.UNKNOWN, "election: no leader")
    first = leader_of(campaign(api, 1, b"a"))
    assert first.leader == LeaderKey(name=b"name", key=b"name/1", rev=2, lease=1)
    assert first.header.revision == 2
    second = campaign(api, 2, b"b")
    assert leader(api) == b"a"
    resigned = api.answer(ELECTION + "Resign", ResignRequest(leader=first.leader), ResignResponse)
    assert resigned.header.revision == 4
    api.turns()
    response = leader_of(second)
    assert (response.leader.rev, response.header.revision) == (3, 3)
    assert leader(api) == b"b"
    assert api.call(ELECTION + "Resign", ResignRequest(leader=first.leader)).error is None


def test_repeated_campaign_updates_the_leader_value(api):
    leader_of(campaign(api, 1, b"a"))
    response = leader_of(campaign(api, 1, b"b"))
    assert response.leader.rev == 2
    assert leader(api) == b"b"


def test_campaign_without_a_lease_is_granted_a_60_second_lease(api):
    lease = leader_of(campaign(api, 0)).leader.lease
    assert api.server.lessor.lookup(lease).ttl_s == 60


def test_canceled_campaign_removes_its_key(api):
    leader_of(campaign(api, 1))
    campaign(api, 2).reset()
    api.turns()
    assert keys(api) == [b"name/1"]
    api.server.hold = True
    campaign(api, 3).reset()
    api.server.hold = False
    api.server.release()
    assert keys(api) == [b"name/1"]


def test_only_the_election_leader_can_proclaim(api):
    won = leader_of(campaign(api, 1, b"a")).leader
    response = api.answer(ELECTION + "Proclaim", ProclaimRequest(leader=won, value=b"b"), ProclaimResponse)
    assert response.header.revision == 3
    assert leader(api) == b"b"
    won.rev = 99
    not_leader = (errors.UNKNOWN, "election: not leader")
    assert api.error(ELECTION + "Proclaim", ProclaimRequest(leader=won, value=b"c")) == not_leader


@pytest.mark.parametrize("name", ["Proclaim", "Resign"])
def test_proclaim_and_resign_require_a_leader_key(api, name):
    assert api.error(ELECTION + name, b"") == (errors.UNKNOWN, '"leader" field must be provided')
    code, text = api.error(ELECTION + name, ResignRequest(leader=LeaderKey(lease=1)))
    assert (code, text) == (errors.UNKNOWN, "etcdserver: key is not provided")


def observe(api):
    return api.stream(ELECTION + "Observe", LeaderRequest(name=b"name"))


def seen(api, call):
    api.turns()
    return [(response.header.revision, response.kv.value) for response in call.take(LeaderResponse)]


def test_observe_reports_every_leader_and_value_change(api):
    call = observe(api)
    assert seen(api, call) == []
    first = leader_of(campaign(api, 1, b"a")).leader
    assert seen(api, call) == [(2, b"a")]
    for value in (b"b", b"c"):
        api.call(ELECTION + "Proclaim", ProclaimRequest(leader=first, value=value))
    assert seen(api, call) == [(3, b"b"), (4, b"c")]
    campaign(api, 2, b"d")
    assert seen(api, call) == []
    api.call(ELECTION + "Resign", ResignRequest(leader=first))
    assert seen(api, call) == [(6, b"d")]
    late = observe(api)
    assert seen(api, late) == [(6, b"d")]
    call.reset()
    late.reset()
    api.turns()
    assert (len(api.server.watch_hub.streams), api.server.watch_hub.watchers()) == (0, 0)


def test_slow_observe_client_receives_every_value(api):
    won = leader_of(campaign(api, 1, b"0")).leader
    call = observe(api)
    api.turns()
    call.waiting = 2 << 20
    for number in range(1, 300):
        api.call(ELECTION + "Proclaim", ProclaimRequest(leader=won, value=b"%d" % number))
    api.turns()
    assert len(call.messages) < 150
    for _ in range(50):
        call.drain()
        api.server.loop.turn()
    assert [value for _, value in seen(api, call)] == [b"%d" % number for number in range(300)]


def test_unread_observe_streams_stay_within_connection_buffer_limit(api):
    value = b"v" * 100_000
    calls = [observe(api) for _ in range(60)]
    for call in calls:
        call.connection = calls
        call.slow = True
    api.turns()
    campaign(api, 1, value)
    api.turns(100)
    assert CONNECTION_BYTES < sum(call.waiting for call in calls) < CONNECTION_BYTES + 2 * len(value)
    for _ in range(60):  # Add 60 slow observers that, unlike the first group, start after the election has a leader.
        calls.append(observe(api))
        calls[-1].connection = calls
        calls[-1].slow = True
    api.turns(100)
    assert sum(call.waiting for call in calls) < CONNECTION_BYTES + 2 * len(value)
    while any(not call.messages for call in calls):
        for call in calls:
            call.drain()
        api.server.loop.turn()
    assert {len(call.messages) for call in calls} == {1}
    assert {response.kv.value for call in calls for response in call.take(LeaderResponse)} == {value}


def test_many_observers_are_notified_over_several_loop_iterations(api):
    calls = [observe(api) for _ in range(60)]
    api.turns()
    campaign(api, 1)
    notified = [0]
    while notified[-1] < len(calls):
        api.server.loop.turn()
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
def test_waiters_with_long_lock_names_use_bounded_memory(api, path, request_):
    memory = api.server.budgets.long_keys
    memory.limit = 4 * 30_000  # One client may use a quarter of the memory budget, which is 30,000 bytes here.
    lock(api, 1, b"n" * 9000)
    send = api.stream if path.endswith("Observe") else api.call
    calls = [send(path, request_) for _ in range(4)]
    api.turns()
    assert [call.error for call in calls[:3]] == [None] * 3
    assert 'memory budget "long_keys"' in calls[3].error.text
    assert memory.rejections == 1
    for call in calls:
        call.reset()
    api.turns()
    assert memory.used == 0


def test_observe_ends_without_error_if_its_read_fails(api):
    api.server.range = lambda request, done: done.fail(errors.TIMEOUT)
    call = observe(api)
    api.turns()
    assert call.finished
    assert call.error is None


# Tests of error handling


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
def test_failed_calls_do_not_leak_traceback_frames(api, path, request_):
    api.error(path, request_)
    held = frames_held()
    for _ in range(3):
        api.error(path, request_)
    assert frames_held() == held
