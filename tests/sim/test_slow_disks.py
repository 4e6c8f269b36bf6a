"""Elections and leases while fsyncs pause Raft's timers, in virtual time."""

import pytest

from quorate.base.units import MILLISECOND, SECOND
from quorate.errors import TIMEOUT
from quorate.proto.rpc_pb2 import LeaseGrantRequest, PutRequest
from quorate.server.shared.entry import PUT
from quorate.sim.checks.slow_disks import check_slow_disks
from quorate.sim.plan import DISK_CHECKS, Plan
from quorate.sim.wires import refuse_connections
from tests.sim.fault_free import leader_of, start_without_faults
from tests.support.node import Answer

LEASE, TTL_S = 7, 5
STEP_NS = 20 * MILLISECOND


def cluster():
    """Return three members that hold a lease."""
    plan = Plan(1, 3)
    plan.links.delay_ns, plan.links.jitter_ns = MILLISECOND, 0
    plan.pre_vote, plan.sync_ns, plan.job_ns, plan.lease_checkpoint = True, MILLISECOND, MILLISECOND, False
    world = start_without_faults(plan, raft_over_connections=True)
    grant = LeaseGrantRequest(ID=LEASE, TTL=TTL_S)
    leader_of(world).server.leasing.grant(grant, grant.SerializeToString(), Answer())
    pass_time(world, 200 * MILLISECOND)
    return world


def pass_time(world, time_ns):
    world.clock.run_until(world.clock.now_ns + time_ns)


def put(node):
    request, answer = PutRequest(key=b"k", value=b"v"), Answer()
    node.server.proposer.submit(PUT, request, request.SerializeToString(), answer)
    return answer


def renew(world, node, promises):
    """Renew the lease. On success, add the time until which it must last to `promises`."""
    node.server.leasing.renew(LEASE, lambda ttl_s, _: ttl_s and promises.append(world.clock.now_ns + ttl_s * SECOND))


def successor_of(world, old):
    return next((node for node in world.nodes.values() if node is not old and node.server.raft.term_begun), None)


@pytest.mark.tier("ci")
@pytest.mark.parametrize("check", DISK_CHECKS)
def test_slow_disks_cause_an_election_only_if_the_leader_has_failed(check):
    world = cluster()
    world.plan.disk_check = check
    check_slow_disks(world)
    assert len(world.observer.leaders) == (1 if check == "all-pause" else 2)


def test_a_write_times_out_while_an_fsync_pauses_the_timers():
    world = cluster()
    leader = leader_of(world)
    for node in world.nodes.values():
        node.disk.slow_ns = 3600 * SECOND
    answer = put(leader)
    pass_time(world, leader.server.config.request_timeout_ns + 200 * MILLISECOND)
    assert answer.error is TIMEOUT


@pytest.mark.parametrize("successor", ["after the timeout", "after fast failover", "by transfer", "upstream"])
def test_a_lease_lasts_as_long_as_a_cut_off_leader_with_slow_fsyncs_has_promised(successor):
    world = cluster()
    old = leader_of(world)
    if successor in ("by transfer", "upstream"):
        target = next(node for node in world.nodes.values() if node is not old)
        old.server.raft.transfer_leader(target.member_id)
        while target.server.node.raft.term == old.server.raft.term:
            world.clock.step()
    if successor == "after fast failover":
        refuse_connections(world, old, list(world.nodes))
    else:
        world.network.isolate(old.name, list(world.nodes))
    if successor == "upstream":
        old.components.transport.peers[target.member_id].history_header = b""
    old.disk.slow_ns = 200 * MILLISECOND
    promises, new = [], None
    for _ in range(3 * SECOND // STEP_NS):
        put(old)
        renew(world, old, promises)
        pass_time(world, STEP_NS)
        if new is None and (new := successor_of(world, old)):
            if successor == "upstream":  # etcd extends leases by one election timeout
                new.server.lessor.promote(SECOND, world.clock.now_ns)
                new.server.lessor.settle(10)
            renew(world, new, promises)  # must not undo the extension
    assert len(promises) > 20
    world.clock.run_until(max(promises))
    assert new.server.lessor.exists(LEASE)
    pass_time(world, 3 * SECOND)
    assert not new.server.lessor.exists(LEASE)


@pytest.mark.tier("ci")
@pytest.mark.parametrize("fsync_ms", [200, 1100, 2500])
def test_leases_are_renewed_and_expire_during_continuous_slow_fsyncs(fsync_ms):
    world = cluster()
    leader = leader_of(world)
    for node in world.nodes.values():
        node.disk.slow_ns = fsync_ms * MILLISECOND
    promises = []
    for step in range(300):
        put(leader)
        if step < 100 and step % 10 == 0:
            renew(world, leader, promises)
        pass_time(world, 100 * MILLISECOND)
    assert len(promises) == 10
    assert not leader.server.lessor.exists(LEASE)


def test_a_renewal_that_arrives_during_a_pause_of_all_disks_keeps_its_lease():
    world = cluster()
    leader = leader_of(world)
    for node in world.nodes.values():
        node.disk.paused_until_ns = world.clock.now_ns + (TTL_S + 1) * SECOND
    put(leader)
    pass_time(world, 3 * SECOND)
    promises = []
    renew(world, leader, promises)
    pass_time(world, 2 * SECOND)
    assert not promises
    pass_time(world, 2 * SECOND)
    assert promises
