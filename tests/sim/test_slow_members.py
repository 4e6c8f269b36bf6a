"""Slow members stop when asked to, and keep responding while they catch up."""

from __future__ import annotations

from quorate.base.units import MILLISECOND, SECOND
from quorate.errors import RpcError
from quorate.interfaces import Completion
from quorate.proto.rpc_pb2 import PutRequest
from quorate.server.shared.entry import PUT
from quorate.sim.network import LinkFaults
from quorate.sim.node import Node
from quorate.sim.plan import WRITE_PART_KEYS, Plan
from quorate.sim.run import Run
from quorate.sim.world import World


class WriteCounter(Completion):
    """Counts acknowledged writes."""

    def __init__(self) -> None:
        self.done = 0

    def complete(self, response: bytes) -> None:
        self.done += 1

    def fail(self, error: RpcError) -> None:
        raise AssertionError(error)


def three_members(**settings: object) -> tuple[World, Node, Node]:
    """Return a simulated cluster without faults, its leader and a follower."""
    plan = Plan(1, members=3)
    plan.faults, plan.links, plan.stall, plan.raft_over_connections = [], LinkFaults(), 0.0, False
    plan.tick_ns, plan.election_ticks, plan.snapshot_counts_vary = 100 * MILLISECOND, 10, False
    for name, value in settings.items():
        assert hasattr(plan, name)
        setattr(plan, name, value)
    world = Run(plan)
    world.start_members()
    world.clock.run_until(world.clock.now_ns + 5 * SECOND)
    leader = next(node for node in world.nodes.values() if node.server.raft.leading)
    return world, leader, next(node for node in world.nodes.values() if node is not leader)


def put(leader: Node, answers: WriteCounter) -> None:
    request = PutRequest(key=b"key", value=b"x")
    leader.loop.call(lambda: leader.server.proposer.submit(PUT, request, request.SerializeToString(), answers))


def test_follower_shuts_down_under_continuous_write_load() -> None:
    world, leader, follower = three_members(
        sync_ns=MILLISECOND // 10, sync_inline_ns=MILLISECOND, snapshot_count=10_000
    )
    clock, answers, stopped = world.clock, WriteCounter(), list[bool]()
    # Each fsync takes longer than the 2 ms between puts, so the follower always has an fsync in flight.
    follower.disk.sync_ns = 5 * MILLISECOND
    for number in range(2_000):
        put(leader, answers)
        clock.run_until(clock.now_ns + 2 * MILLISECOND)
        if number == 500:
            follower.loop.call(lambda: follower.server.stop(lambda: stopped.append(True)))
        if stopped:
            break
    assert stopped
    assert answers.done > 500


def test_restarted_follower_applies_its_backlog_in_small_batches() -> None:
    world, leader, lagging = three_members(snapshot_count=100_000, catchup_entries=100_000)
    clock, answers, applied = world.clock, WriteCounter(), list[int]()
    lagging.kill()
    for _ in range(20 * WRITE_PART_KEYS):
        put(leader, answers)
    clock.run_until(clock.now_ns + 5 * SECOND)
    assert answers.done == 20 * WRITE_PART_KEYS
    lagging.start()
    before, end_ns = lagging.server.applier.applied_index, clock.now_ns + 5 * SECOND
    while clock.now_ns < end_ns:
        clock.step()
        applied.append(lagging.server.applier.applied_index - before)
        before += applied[-1]
    assert lagging.server.applier.applied_index == leader.server.applier.applied_index
    assert 0 < max(applied) <= 2 * WRITE_PART_KEYS
