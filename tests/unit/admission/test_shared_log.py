"""The admission of several members that share one log, which has a fixed delay and a limited rate."""

import random
from itertools import cycle

import pytest

from quorate.auth.store import NOBODY
from quorate.base.units import MILLISECOND, SECOND
from quorate.interfaces import Completion
from quorate.sched.budget import Budgets
from quorate.server.apply.admission import Admission
from quorate.server.apply.pending import Pending
from quorate.server.shared.entry import PUT
from quorate.sim.clock import Clock, NodeLoop

BYTES_PER_S = 30_000_000


class Flood:
    """One client keeps `depth_s` of writes in flight, on the members in turn. The second member is the leader."""

    def __init__(self, members, size, depth_s):
        self.clock, self.rng, self.data = Clock(), random.Random(1), bytes(size)
        budget = Budgets(16 << 40).proposals
        budget.used = 1 << 30  # stands for the admitted writes
        self.members = [Admission(NodeLoop(self.clock, self.rng, None), budget, True) for _ in range(members)]
        self.turns = cycle(self.members)
        self.delay_ms, self.free_ns, self.applied_ns, self.latencies = 3, 0, 0, []
        for member in self.members:
            member.overdue.on_due = lambda member=member: self.admit(member)
            self.write(b"first")
        self.clock.run_until(self.clock.now_ns + SECOND)
        for _ in range(int(depth_s * BYTES_PER_S / size)):
            self.write(self.data)

    def write(self, data):
        member, pending = next(self.turns), Pending(PUT, "request", Completion(), data, 0, NOBODY, self.clock.now_ns)
        if member.enter(pending):
            self.propose(member, pending)

    def admit(self, member):
        while pending := member.admit_next():
            assert self.clock.now_ns - pending.arrived_ns <= 2 * SECOND
            self.propose(member, pending)

    def propose(self, member, pending):
        now_ns, delay_ns = self.clock.now_ns, int(self.delay_ms * MILLISECOND * self.rng.uniform(0.8, 1.2))
        member.window.proposed(pending.position, now_ns, self.members.index(member) != 1)
        member.window.note_other_client()
        self.free_ns = max(self.free_ns, now_ns) + len(pending.data) * SECOND // BYTES_PER_S
        self.applied_ns = max(self.applied_ns, self.free_ns + delay_ns)
        self.latencies.append((self.applied_ns - now_ns) // MILLISECOND)
        self.clock.at(self.applied_ns, lambda: self.apply(member, pending))

    def apply(self, member, pending):
        for other in self.members:
            if other is not member:
                other.window.note_foreign(len(pending.data))
        if member.window.acknowledge(pending.position):
            member.window.end_round(self.clock.now_ns)
        self.admit(member)
        if pending.data is self.data:
            self.write(self.data)

    def run(self, seconds, delay_ms=3):
        """Return the share of the possible rate, and the highest latency of the log in ms."""
        self.delay_ms, self.latencies = delay_ms, []
        self.clock.run_until(self.clock.now_ns + seconds * SECOND)
        return len(self.latencies) * len(self.data) / (seconds * BYTES_PER_S), max(self.latencies)


@pytest.mark.parametrize("members", [3, 5])
@pytest.mark.parametrize("size", [100_000, 1_000_000])
def test_flood_through_all_members_is_kept_out_of_the_log_like_one_through_one(members, size):
    one, several = Flood(1, size, 1.5), Flood(members, size, 1.5)
    one.run(5)
    several.run(40)
    rate, latency_ms = several.run(10)
    assert rate > 0.97
    assert latency_ms < 2 * one.run(10)[1]


@pytest.mark.parametrize("members", [1, 3])
@pytest.mark.parametrize("delay_ms", [50, 400, 800])
def test_flood_regains_the_full_rate_after_the_delay_has_risen(members, delay_ms):
    flood = Flood(members, 100_000, 1.5)
    flood.run(5)
    flood.run(30, delay_ms)
    assert flood.run(10, delay_ms)[0] > 0.9
