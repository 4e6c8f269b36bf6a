"""A five-member cluster that loses members accepts writes again within two election timeouts of virtual time.

Raft does not guarantee this. Members whose timeouts expire within a round trip of each other split the vote and wait
for another timeout. That is rare, because each member's ticks begin at a random moment.
"""

from __future__ import annotations

import pytest

from quorate.base.units import MILLISECOND, SECOND
from quorate.errors import RpcError
from quorate.interfaces import Completion
from quorate.proto.rpc_pb2 import PutRequest
from quorate.server.shared.entry import PUT
from quorate.sim.node import Node
from quorate.sim.plan import Plan
from quorate.sim.world import World
from tests.sim.fault_free import leader_of, start_without_faults

ELECTION_NS = SECOND


class Outcome(Completion):
    """Records when a put was acknowledged."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.done_ns = 0

    def complete(self, response: bytes) -> None:
        self.done_ns = self.world.clock.now_ns

    def fail(self, error: RpcError) -> None:
        """Ignore the failure, because the test keeps sending new puts."""


def five_members(seed: int) -> World:
    """Start a five-member cluster with default settings, and return it once it has a leader."""
    plan = Plan(seed, 5)
    plan.links.delay_ns, plan.links.jitter_ns = MILLISECOND, 0
    plan.pre_vote = True
    plan.sync_ns = MILLISECOND // 2
    world = start_without_faults(plan)
    world.clock.run_until(world.clock.now_ns + seed * 7 * MILLISECOND)
    return world


def write_outage_ns(world: World, lost: list[Node], fault: str) -> int:
    """Fail some members, and return the time until the cluster acknowledges a write again.

    A put is sent to a surviving member every 10 ms.
    """
    for node in lost:
        if fault == "kill":
            node.kill()
        elif fault == "pause":
            node.pause()
        else:
            world.network.isolate(node.name, list(world.nodes))
    survivors = [node for node in world.nodes.values() if node not in lost]
    started_ns = world.clock.now_ns
    outcomes = []
    for number in range(1000):
        server = survivors[number % len(survivors)].server
        assert server is not None
        put = PutRequest(key=b"k", value=b"%d" % number)
        outcomes.append(Outcome(world))
        server.proposer.submit(PUT, put, put.SerializeToString(), outcomes[-1])
        world.clock.run_until(started_ns + (number + 1) * 10 * MILLISECOND)
        done = [outcome.done_ns for outcome in outcomes if outcome.done_ns]
        if done:
            return min(done) - started_ns
    raise AssertionError("no writes for 10 s")


@pytest.mark.parametrize("fault", ["kill", "pause", "cut"])
@pytest.mark.parametrize("seed", range(1, 7))
def test_writes_resume_within_two_election_timeouts(seed: int, fault: str) -> None:
    world = five_members(seed)
    leader = leader_of(world)
    follower = next(node for node in world.nodes.values() if node is not leader)
    lost = [leader, follower]
    assert write_outage_ns(world, lost, fault) < 2 * ELECTION_NS


@pytest.mark.parametrize("fault", ["kill", "pause", "cut"])
def test_losing_two_of_four_followers_does_not_delay_writes(fault: str) -> None:
    world = five_members(6)
    leader = leader_of(world)
    lost = [node for node in world.nodes.values() if node is not leader][:2]
    assert write_outage_ns(world, lost, fault) < 20 * MILLISECOND
