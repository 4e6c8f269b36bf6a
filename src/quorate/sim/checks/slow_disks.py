"""Check that a healthy, idle cluster elects the right number of leaders when its disks become slow or pause.

Three seeds in four run one of these checks after the faults, if the cluster has three voters and uses pre-vote:

    all disks pause for 2.5 election timeouts during a write      the write succeeds, and the term stays
    the leader's disk stalls                                      another member leads within 30 election timeouts
    every fsync takes 1.1 election timeouts, and the leader dies  the same

The faults before it make fsyncs slow, pause disks, and cut off a leader whose fsyncs take two or four heartbeat
intervals while a client renews a lease there.
"""

from typing import Final

from quorate.base.units import SECOND
from quorate.proto.rpc_pb2 import PutRequest
from quorate.sim.clients import Client
from quorate.sim.environment import Violation
from quorate.sim.history import Op
from quorate.sim.node import Node
from quorate.sim.world import World

_ELECTIONS: Final = 30  # timeouts within which a leader must be replaced
_PUT_NS: Final = 60 * SECOND


def check_slow_disks(world: World) -> None:
    """Run the check that the plan names, if the cluster can replace its leader. Raises Violation."""
    plan = world.plan
    if not plan.disk_check or len(world.voters()) < 3 or not plan.pre_vote:
        return
    world.say(f"disk check: {plan.disk_check}")
    world.wait(_ELECTIONS * plan.election_ns, lambda: _is_idle(world))
    leader = _leader(world)
    if leader is None:
        raise Violation("a healthy cluster has no leader")
    {"all-pause": _all_pause, "leader-stalls": _leader_stalls, "all-slow": _all_slow}[plan.disk_check](world, leader)
    world.heal()


def _all_pause(world: World, leader: Node) -> None:
    """All disks pause for longer than any election timeout. The write is late, and the leader stays."""
    term = _term(leader)
    pause_ns = 5 * world.plan.election_ns // 2
    for node in world.members():
        node.disk.paused_until_ns = world.clock.now_ns + pause_ns
    put = _put(world, leader)
    world.clock.run_until(world.clock.now_ns + pause_ns + world.plan.election_ns)
    world.wait(_PUT_NS, lambda: put.done)
    if put.response is None or any(_term(node) != term for node in world.voters()):
        raise Violation(f"a pause of all disks caused an election, or failed a write: {put!r}")


def _leader_stalls(world: World, leader: Node) -> None:
    """Only the leader's disk stalls, so the others replace it."""
    leader.disk.slow_ns = 2 * _ELECTIONS * world.plan.election_ns
    _put(world, leader)
    _require_successor(world, _term(leader), "the leader's disk stalled")
    leader.kill()


def _all_slow(world: World, leader: Node) -> None:
    """Every fsync takes longer than the shortest election timeout, and the leader dies."""
    for node in world.members():
        node.disk.slow_ns = 11 * world.plan.election_ns // 10
    term = _term(leader)
    leader.kill()
    _require_successor(world, term, "the leader died on slow disks")


def _require_successor(world: World, term: int, event: str) -> None:
    """Require a leader of a later term. It may be the old leader, if that has been restarted."""

    def elected() -> bool:
        leader = _leader(world)
        return leader is not None and _term(leader) > term

    world.wait(_ELECTIONS * world.plan.election_ns, elected)
    if not elected():
        raise Violation(f"no new leader within {_ELECTIONS} election timeouts after {event}")


def _leader(world: World) -> Node | None:
    """Return the latest leader that has applied an entry of its term."""
    leaders = [node for node in world.voters() if node.server is not None and node.server.raft.term_begun]
    return max(leaders, key=_term, default=None)


def _term(node: Node) -> int:
    return node.member()[0].raft.term


def _is_idle(world: World) -> bool:
    """Return whether there is a leader, and no member has an fsync ahead that the others do not have."""
    servers = [node.member()[0] for node in world.members()]
    return _leader(world) is not None and all(each.raft.idle() and not each.snapshots.busy for each in servers)


def _put(world: World, node: Node) -> Op:
    client = Client(world, "disk-probe", node)
    return client.call(PutRequest(key=b"k-probe", value=client.value()), node, _PUT_NS)
