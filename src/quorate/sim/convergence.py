"""Convergence checks: with all faults healed and the clients paused, all members must reach the same state.

    heal -> wait until all members are running, have the same applied index, and have finished all long reads
         -> compare their hashes and versions, and their state with the model

A run checks this between faults and at its end. `observer` compares members with the model while they run; this module
compares what requires reading their whole history.
"""

from collections.abc import Generator
from functools import partial
from typing import Final

from quorate.base.units import MILLISECOND, SECOND
from quorate.sim.environment import Violation
from quorate.sim.node import Node
from quorate.sim.world import World

_CONVERGE_NS: Final = 60 * SECOND
_POLL_INTERVAL_NS: Final = 100 * MILLISECOND

State = tuple[object, ...]
Wait = Generator[int]


def become_equal(world: World) -> Wait:
    """Wait until all members have applied the same, and then compare their data. Raises Violation."""
    deadline_ns = world.clock.now_ns + _CONVERGE_NS
    # With small thresholds, each record of a compaction, defragmentation or hash can take a step and a disk read.
    reads_deadline_ns = deadline_ns + (_CONVERGE_NS if world.plan.small_share else 0)
    while True:
        yield _POLL_INTERVAL_NS
        members = world.members()
        indexes = {node.server.applier.applied_index if node.server else -1 for node in members}
        reading = {node.name: node.server.long_reads() if node.server else 0 for node in members}
        if indexes == {world.model.index} and not any(reading.values()):
            hashes: dict[str, State] = {}
            yield from _ask(world, members, hashes, reads_deadline_ns)
            if len(hashes) == len(members):
                _compare(hashes)
                return
        if world.clock.now_ns > (reads_deadline_ns if indexes == {world.model.index} else deadline_ns):
            names = {node.name: node.server.applier.applied_index if node.server else "down" for node in members}
            raise Violation(f"members did not converge: applied {names} of {world.model.index}, long reads {reading}")


def _ask(world: World, members: list[Node], states: dict[str, State], deadline_ns: int) -> Wait:
    """Collect the state of all members. The result is incomplete if a member exits or an entry is applied meanwhile."""
    index = world.model.index

    def answered(node: Node, found: int, rev: int, compact_rev: int) -> None:
        """Take a member's hash, and with it the rest of its state."""
        if (components := node.components) is not None:
            world.observer.look(node)  # it may have applied entries earlier in this event
            world.observer.compare_state(node)
            states[node.name] = (f"{found:08x}", rev, compact_rev, str(components.cluster.version))

    for node in members:
        assert node.components is not None
        node.components.store.hash_by_rev(0, partial(answered, node))
    asked = [(node, node.components) for node in members]
    while len(states) < len(members) and world.clock.now_ns < deadline_ns:
        if any(node.components is not components for node, components in asked):
            break
        yield _POLL_INTERVAL_NS
    if world.model.index != index:
        states.clear()


def _compare(states: dict[str, State]) -> None:
    if len(set(states.values())) > 1:
        shown = {name: str(state)[:300] for name, state in states.items()}
        raise Violation(f"members hold different data (hash, revision, compaction, ...): {shown}")
