"""A simulated cluster without random faults or clients, for tests that script every event."""

from quorate.base.units import MILLISECOND
from quorate.sim.node import Node
from quorate.sim.plan import Plan
from quorate.sim.run import Run
from quorate.sim.world import World


def start_without_faults(plan: Plan, raft_over_connections: bool = False, tick_ms: int = 100) -> World:
    """Disable all faults of a plan, start its members, and return the cluster once it has a leader."""
    plan.faults = []
    plan.raft_over_connections = raft_over_connections
    plan.links.loss = plan.links.repeat = plan.links.reorder = plan.links.slow = 0.0
    plan.links.buffer_bytes = 0
    plan.tick_ns, plan.election_ticks = tick_ms * MILLISECOND, 10
    plan.stall = plan.cache_misses = 0.0
    plan.segment_bytes = 16 << 10
    plan.snapshot_count = 10_000
    world = Run(plan)
    world.start_members()
    world.clock.run_until(world.clock.now_ns + 50 * plan.tick_ns)
    return world


def leader_of(world: World) -> Node:
    return next(node for node in world.nodes.values() if node.server is not None and node.server.raft.leading)
