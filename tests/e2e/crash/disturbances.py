"""Faults and operations applied to a running cluster.

Each function leaves all members of the cluster started, but does not wait until they are ready. Timing, target members
and settings come from `fleet.rng`, so a step's seed reproduces them.
"""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from tests.e2e.crash.fleet import Fleet
from tests.e2e.crash.writers import Load
from tests.support.oracle import Member

STOPPED = (0, -signal.SIGTERM, 128 + signal.SIGTERM)


def follower_and_others(fleet: Fleet) -> tuple[Member, list[Member]]:
    """Return any member that does not lead, and all but that."""
    leader = fleet.leader()
    chosen = fleet.rng.choice([member for member in fleet.members if member is not leader])
    return chosen, [member for member in fleet.members if member is not chosen]


@contextmanager
def frozen(member: Member) -> Iterator[None]:
    """Hold a member's process for the length of a with block."""
    process = member.process
    assert process is not None
    process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


def kill_one(fleet: Fleet) -> None:
    """SIGKILL any member."""
    member = fleet.rng.choice(fleet.members)
    member.kill()
    fleet.pause(1)
    fleet.revive([member])


def kill_the_leader(fleet: Fleet) -> None:
    """SIGKILL who leads, and start it again before or after the others have elected another one."""
    leader = fleet.leader()
    leader.kill()
    fleet.pause(3)
    fleet.revive([leader])


def kill_all(fleet: Fleet) -> None:
    """SIGKILL every member, as when the power fails, and start them in another order."""
    for member in fleet.members:
        member.kill()
    fleet.revive(fleet.rng.sample(fleet.members, len(fleet.members)))


def kill_while_starting(fleet: Fleet) -> None:
    """SIGKILL a member, and again while it starts."""
    member = fleet.rng.choice(fleet.members)
    for _ in range(3):
        member.kill()
        fleet.revive([member])
        fleet.pause(1)


def stop_the_leader(fleet: Fleet) -> None:
    """SIGTERM who leads: it hands over before it ends."""
    leader = fleet.leader()
    status = leader.stop()
    assert status in STOPPED, f"{leader.name} ended with {status}: {leader.log_tail()}"
    fleet.pause(1)
    fleet.revive([leader])


def leave_one_behind(fleet: Fleet) -> None:
    """Keep a member down until the others' logs have been cut, so that it needs a snapshot; kill it once more."""
    behind, others = follower_and_others(fleet)
    behind.kill()
    fleet.write(others, 100)
    fleet.revive([behind])
    fleet.pause(2)
    behind.kill()
    fleet.revive([behind])


def freeze_one(fleet: Fleet) -> None:
    """Let a member stand still, as on a machine that swaps or moves, perhaps the leader."""
    with frozen(fleet.rng.choice(fleet.members)):
        fleet.pause(4)


def cut_one_off(fleet: Fleet) -> None:
    """Let nothing through between a member and the others, perhaps the leader; clients still reach it."""
    fleet.network.cut_off([fleet.rng.choice(fleet.members)])
    fleet.pause(4)
    fleet.network.heal()


def deafen_one(fleet: Fleet) -> None:
    """Let a follower hear nothing while its requests still arrive, kill the others, and let one bring it up to date."""
    deaf, others = follower_and_others(fleet)
    fleet.network.deafen([deaf])
    fleet.write(others, 20)
    with Load([fleet.writer([deaf]) for _ in range(3)]):
        fleet.pause(0.5)
        for member in others:
            member.kill()
        fleet.network.lose()
        quorum = len(fleet.members) // 2
        fleet.revive(others[:quorum])
        fleet.pause(4)
    fleet.revive(others[quorum:])


def add_one(fleet: Fleet) -> None:
    """Add a voter."""
    fleet.revive([fleet.add()])


def promote_a_learner(fleet: Fleet) -> None:
    """Add a learner and make a voter of it."""
    member = fleet.add(learner=True)
    fleet.revive([member])
    fleet.promote(member)


def remove_one(fleet: Fleet) -> None:
    """Remove any member, perhaps the leader."""
    member = fleet.rng.choice(fleet.members)
    fleet.remove(member)
    fleet.see_off(member)


def replace_at_once(fleet: Fleet) -> None:
    """Remove a healthy member and at once add a new one at its peer URL, where the old one still answers."""
    old = fleet.rng.choice(fleet.members)
    fleet.remove(old)
    new = fleet.add(old)
    fleet.see_off(old)
    fleet.revive([new])


def replace_the_dead(fleet: Fleet) -> None:
    """Replace a member that has lost its disk, at its peer URL."""
    old = fleet.rng.choice(fleet.members)
    old.kill()
    fleet.remove(old)
    fleet.see_off(old)
    fleet.revive([fleet.add(old)])


def shrink_to_one(fleet: Fleet) -> None:
    """Remove all members but one, kill that one, and add as many again."""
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
    """`least`: the members that it needs; `growth`: how many more there are then; `quiet`: how often nobody writes.

    A cluster at rest is another case than a busy one: what was committed last is known to few files yet.
    """

    act: Callable[[Fleet], None]
    least: int = 1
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
    Disturbance(leave_one_behind, least=3),
    Disturbance(freeze_one),
    Disturbance(cut_one_off, least=3),
    Disturbance(deafen_one, least=3, quiet=1),
    Disturbance(add_one, growth=1),
    Disturbance(promote_a_learner, growth=1),
    Disturbance(remove_one, least=2, growth=-1),
    Disturbance(replace_at_once, least=3),
    Disturbance(replace_the_dead, least=3),
    Disturbance(shrink_to_one, least=2, quiet=0.75),
)
