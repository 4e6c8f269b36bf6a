"""A member keeps responding when a WAL fsync stalls on a disk that has been fast."""

import pytest

from quorate.base.units import MILLISECOND, SECOND
from quorate.proto.rpc_pb2 import LeaseGrantRequest
from quorate.raft.types import REMOVE_NODE, ConfChange
from quorate.sim.node import Node
from quorate.sim.world import World
from tests.sim.writes import WriteCounter, put, three_members

LEASE, TTL_S = 7, 5


def wait(world: World, duration_ns: int) -> None:
    world.clock.run_until(world.clock.now_ns + duration_ns)


def cluster_with_lease() -> tuple[World, Node, Node]:
    world, leader, follower = three_members(
        sync_ns=MILLISECOND // 10, sync_inline_ns=MILLISECOND, snapshot_count=10_000, segment_bytes=1 << 20
    )
    request = LeaseGrantRequest(ID=LEASE, TTL=TTL_S)
    leader.server.leasing.grant(request, request.SerializeToString(), WriteCounter())
    wait(world, SECOND)
    return world, leader, follower


def stall(node: Node) -> None:
    node.disk.sync_ns = 3600 * SECOND


def renews(world: World, node: Node) -> bool:
    """Return whether a renewal through this member succeeds within a second."""
    ttls: list[int] = []
    node.loop.call(lambda: node.server.leasing.renew(LEASE, lambda ttl_s, _error: ttls.append(ttl_s)))
    wait(world, SECOND)
    return ttls == [TTL_S]


@pytest.mark.parametrize("record", ["entry", "configuration change", "snapshot"])
def test_follower_with_stalled_wal_forwards_renewals(record: str) -> None:
    world, leader, follower = cluster_with_lease()
    server = follower.server
    applied = server.applier.applied_index
    if record == "configuration change":  # stall the fsync that records it as committed
        leader.server.raft.propose_conf_change(ConfChange(type=REMOVE_NODE, node_id=99))
        while server.raft._durable_log.durable_index == applied:
            world.clock.step()
    elif record == "snapshot":
        server.snapshots.wanted = True
        server.snapshots.applied()
        while server.raft._snapshot_record is None:
            world.clock.step()
    else:
        put(leader, WriteCounter())
    stall(follower)
    assert all(renews(world, follower) for _ in range(2 * TTL_S))
    assert follower.loop.scheduler.syncing()
    assert server.applier.applied_index == applied


def test_leader_with_stalled_wal_is_replaced_and_forwards_renewals() -> None:
    world, old, follower = cluster_with_lease()
    stall(old)
    put(old, WriteCounter())
    deadline_ns = world.clock.now_ns + 4 * SECOND
    while follower.server.raft.leader in (0, old.member_id):
        assert world.clock.now_ns < deadline_ns
        wait(world, 10 * MILLISECOND)
    answers = WriteCounter()
    put(follower, answers)
    stale = old.server.lessor.lookup(LEASE)
    assert stale is not None
    expiry_ns = stale.expiry_ns
    assert renews(world, old)
    assert stale.expiry_ns == expiry_ns
    assert renews(world, follower)
    assert answers.done == 1
