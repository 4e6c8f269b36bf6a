"""Faults and operations applied to a running cluster.

Each function leaves all members of the cluster started, but does not wait until they are ready. Timing, target members
and settings come from `fleet.rng`, so a step's seed reproduces them.
"""

import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from tests.e2e.crash.fleet import Fleet
from tests.e2e.crash.writers import Load
from tests.support.oracle import Member

STOPPED = (0, -signal.SIGTERM, 128 + signal.SIGTERM)


def follower_and_others(fleet: Fleet) -> tuple[Member, list[Member]]:
    """Return a random follower, and the list of all other members."""
    leader = fleet.leader()
    chosen = fleet.rng.choice([member for member in fleet.members if member is not leader])
    return chosen, [member for member in fleet.members if member is not chosen]


@contextmanager
def frozen(member: Member) -> Iterator[None]:
    """Pause a member with SIGSTOP for the duration of a `with` block."""
    process = member.process
    assert process is not None
    process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


def kill_one(fleet: Fleet) -> None:
    """Kill a random member, and restart it."""
    member = fleet.rng.choice(fleet.members)
    member.kill()
    fleet.pause(1)
    fleet.start_members([member])


def kill_the_leader(fleet: Fleet) -> None:
    """Kill the leader, and restart it either before or after a new leader is elected."""
    leader = fleet.leader()
    leader.kill()
    fleet.pause(3)
    fleet.start_members([leader])


def kill_all(fleet: Fleet) -> None:
    """Kill every member, as in a power failure, and restart them in random order."""
    for member in fleet.members:
        member.kill()
    fleet.start_members(fleet.rng.sample(fleet.members, len(fleet.members)))


def kill_while_starting(fleet: Fleet) -> None:
    """Kill a member, and kill it again while it restarts."""
    member = fleet.rng.choice(fleet.members)
    for _ in range(3):
        member.kill()
        fleet.start_members([member])
        fleet.pause(1)


def stop_the_leader(fleet: Fleet) -> None:
    """Stop the leader with SIGTERM, which makes it transfer leadership, and restart it."""
    leader = fleet.leader()
    status = leader.stop()
    assert status in STOPPED, f"{leader.name} exited with {status}: {leader.log_tail()}"
    fleet.pause(1)
    fleet.start_members([leader])


def lag_one_follower(fleet: Fleet) -> None:
    """Keep a follower down until it needs a snapshot. Restart it, and kill it again while it catches up."""
    lagging, others = follower_and_others(fleet)
    lagging.kill()
    fleet.write(others, 100)
    fleet.start_members([lagging])
    fleet.pause(2)
    lagging.kill()
    fleet.start_members([lagging])


def freeze_one(fleet: Fleet) -> None:
    """Pause a random member, as swapping or a VM migration would."""
    with frozen(fleet.rng.choice(fleet.members)):
        fleet.pause(4)


def partition_one(fleet: Fleet) -> None:
    """Partition a random member from its peers. Clients can still reach it."""
    fleet.network.cut_off([fleet.rng.choice(fleet.members)])
    fleet.pause(4)
    fleet.network.heal()


def block_inbound_of_one(fleet: Fleet) -> None:
    """Block Raft messages to a follower, kill the other members, and restart just enough of them for quorum."""
    blocked, others = follower_and_others(fleet)
    fleet.network.block_inbound([blocked])
    fleet.write(others, 20)
    with Load([fleet.writer([blocked]) for _ in range(3)]):
        fleet.pause(0.5)
        for member in others:
            member.kill()
        fleet.network.heal_and_discard()
        quorum = len(fleet.members) // 2
        fleet.start_members(others[:quorum])
        fleet.pause(4)
    fleet.start_members(others[quorum:])


def add_one(fleet: Fleet) -> None:
    """Add a voter."""
    fleet.start_members([fleet.add()])


def promote_a_learner(fleet: Fleet) -> None:
    """Add a learner, and promote it."""
    member = fleet.add(learner=True)
    fleet.start_members([member])
    fleet.promote(member)


def remove_one(fleet: Fleet) -> None:
    """Remove a random member, which may be the leader."""
    member = fleet.rng.choice(fleet.members)
    fleet.remove(member)
    fleet.wait_for_exit(member)


def replace_at_once(fleet: Fleet) -> None:
    """Remove a healthy member, and add a new member with the same peer URL while the old process still runs."""
    old = fleet.rng.choice(fleet.members)
    fleet.remove(old)
    new = fleet.add(old)
    fleet.wait_for_exit(old)
    fleet.start_members([new])


def replace_dead_member(fleet: Fleet) -> None:
    """Replace a member that has lost its disk by a new member with the same peer URL."""
    old = fleet.rng.choice(fleet.members)
    old.kill()
    fleet.remove(old)
    fleet.wait_for_exit(old)
    fleet.start_members([fleet.add(old)])


def shrink_to_one(fleet: Fleet) -> None:
    """Remove all members but one, kill and restart that member, and grow the cluster to its former size."""
    count = len(fleet.members)
    while len(fleet.members) > 1:
        remove_one(fleet)
    fleet.pause(2)
    kill_all(fleet)
    for _ in range(count - 1):
        fleet.leader()
        add_one(fleet)


@dataclass(frozen=True)
class Disturbance:
    """A fault or an operation that a crash test can apply to the cluster.

    `growth` is the change in the number of members. `quiet` is the probability that the disturbance runs without client
    writes. Idle clusters need their own coverage, because their latest commit index may not be on disk yet.
    """

    act: Callable[[Fleet], None]
    min_members: int = 1
    growth: int = 0
    quiet: float = 0.25

    @property
    def name(self) -> str:
        return self.act.__name__


DISTURBANCES = (
    Disturbance(kill_one),
    Disturbance(kill_the_leader),
    Disturbance(kill_all),
    Disturbance(kill_while_starting),
    Disturbance(stop_the_leader),
    Disturbance(lag_one_follower, min_members=3),
    Disturbance(freeze_one),
    Disturbance(partition_one, min_members=3),
    Disturbance(block_inbound_of_one, min_members=3, quiet=1),
    Disturbance(add_one, growth=1),
    Disturbance(promote_a_learner, growth=1),
    Disturbance(remove_one, min_members=2, growth=-1),
    Disturbance(replace_at_once, min_members=3),
    Disturbance(replace_dead_member, min_members=3),
    Disturbance(shrink_to_one, min_members=2, quiet=0.75),
)
