"""Final checks: every member's state equals the model's, and every data directory can be opened again."""

from functools import partial

from quorate.base.units import SECOND
from quorate.interfaces import NullLog
from quorate.server.core import Server
from quorate.sim.disk import SimDisk
from quorate.sim.node import Node
from quorate.sim.state import difference
from quorate.sim.world import World
from quorate.storage.bolt.db import Db


def check_end(world: World) -> list[str]:
    """Return the problems found. Stops all members."""
    problems = []
    members = [node for node in world.members() if node.server is not None]
    for node in members:
        problems += _check_state(world, node)
    indexes = _stop(world, members)
    for node in members:
        if node.gone:
            continue  # removed by an operator's request that was still in flight
        if node.name in indexes:
            problems += _check_disk(world, node, indexes[node.name])
        else:
            problems.append(f"{node.name} did not stop")
    for name, database in world.history.snapshots:
        disk = SimDisk()
        disk.write("db", database)
        problems += [f"snapshot of {name}: {fault}" for fault in _faults(disk, "db")]
    return problems


def _check_state(world: World, node: Node) -> list[str]:
    server, components = node.member()
    problem = difference(world.model, server)
    problems = [f"{node.name}: {problem}"] if problem else []
    counted = components.node.raft.tracker.config.voters
    voters = [member.id for member in components.cluster.voters()]
    if counted != voters:
        problems.append(f"{node.name}: Raft's voters are {counted}, but the member list has {voters}")
    return problems


def _stop(world: World, members: list[Node]) -> dict[str, int]:
    """Stop all members; return the applied index of each that did."""
    indexes: dict[str, int] = {}

    def stopped(name: str, server: Server) -> None:
        indexes[name] = server.applier.applied_index

    for node in members:
        assert node.assembly is not None
        node.assembly.stop(partial(stopped, node.name, node.member()[0]))
    world.wait(30 * SECOND, lambda: len(indexes) == len(members))
    return indexes


def _check_disk(world: World, node: Node, index: int) -> list[str]:
    """Restart a stopped member, and check its database and that its Raft log reaches the applied index."""
    node.kill()
    problems = [f"{node.name}: {fault}" for fault in _faults(node.disk, "d/member/snap/db")]
    node.start()
    world.clock.run_until(world.clock.now_ns + SECOND // 100)
    if node.components is None:
        return [*problems, f"{node.name} failed to restart"]
    if node.components.raft_storage.last_index() < index:
        problems.append(f"{node.name} stopped at index {index} but restarted with a shorter Raft log")
    node.kill()
    return problems


def _faults(disk: SimDisk, path: str) -> list[str]:
    database = Db.open(disk, path, NullLog())
    try:
        return list(database.check())
    finally:
        database.close()
