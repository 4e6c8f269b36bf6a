"""Starts three simulated members, and counts the writes that they complete."""

from quorate.base.units import MILLISECOND, SECOND
from quorate.errors import RpcError
from quorate.interfaces import Completion
from quorate.proto.rpc_pb2 import PutRequest
from quorate.server.shared.entry import PUT
from quorate.sim.network import LinkFaults
from quorate.sim.node import Node
from quorate.sim.plan import Plan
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
