"""The rule that paces background work, alone and in a seeded model of a machine that such work can overload."""

import random

import pytest

from quorate.sched.pacing import PAUSE_MAX_NS, SHARE_MAX, SHARE_MIN, Pace, Pacer
from tests.support.fakes.loop import MS, SECOND

HOUR = 3600 * SECOND


class Machine:
    """Clients are delayed `penalty` times as long while background work gets more than `capacity` of the time."""

    def __init__(self, seed=0, per_s=1000, usual_ns=MS, capacity=1.0, penalty=20):
        self.pacer, self.rng = Pacer(), random.Random(seed)
        self.per_s, self.usual_ns, self.capacity, self.penalty = per_s, usual_ns, capacity, penalty
        self.now_ns = self.requests = self.samples = self.delayed = 0
        self.idle(20 * SECOND)

    def tick(self, length_ns, share):
        self.now_ns += length_ns
        self.requests += self.per_s * length_ns / SECOND
        self.pacer.note_requests(self.now_ns, int(self.requests))
        overloaded = share > self.capacity
        self.samples, self.delayed = self.samples + length_ns, self.delayed + overloaded * length_ns
        delay_ns = self.usual_ns * self.rng.uniform(0.7, 1.3) * (self.penalty if overloaded else 1)
        self.pacer.note_delay(self.now_ns, int(delay_ns))

    def idle(self, length_ns):
        for _ in range(length_ns // (100 * MS)):
            self.tick(100 * MS, 0)

    def pace(self, period_ns=HOUR, holds_space=True):
        return Pace(self.pacer, self.now_ns, period_ns, holds_space)

    def work(self, pace, work_ns, step_ns=2 * MS):
        """Return the share of the time that the work has had."""
        begun_ns, self.samples, self.delayed = self.now_ns, 0, 0
        for _ in range(work_ns // step_ns):
            pause_ns = pace.pause_ns(self.now_ns + step_ns)
            assert 0 <= pause_ns <= PAUSE_MAX_NS
            self.tick(step_ns + pause_ns, step_ns / (step_ns + pause_ns))
        return work_ns / (self.now_ns - begun_ns)


@pytest.mark.parametrize("per_s", [0, 5])
def test_work_runs_at_full_speed_beside_health_checks(per_s):
    machine = Machine(per_s=per_s)
    assert machine.work(machine.pace(), SECOND) == 1


@pytest.mark.parametrize("usual_ns", [MS // 10, 50 * MS])
def test_work_that_delays_nobody_gets_the_largest_share_on_any_disk(usual_ns):
    machine = Machine(usual_ns=usual_ns)
    assert machine.work(machine.pace(), SECOND) == pytest.approx(SHARE_MAX, rel=0.01)


def test_full_speed_returns_soon_after_the_clients_have_stopped():
    machine = Machine(per_s=100_000)
    machine.per_s = 0
    machine.idle(1100 * MS)
    assert machine.pacer.share() == 1


@pytest.mark.parametrize("seed", range(20))
def test_share_settles_below_what_the_machine_can_bear(seed):
    rng = random.Random(seed)
    machine = Machine(seed, usual_ns=rng.choice([1, 10, 50]) * MS, capacity=rng.uniform(2 * SHARE_MIN, SHARE_MAX))
    pace = machine.pace()
    machine.work(pace, SECOND)
    assert machine.capacity * 0.6 < machine.work(pace, 2 * SECOND) < machine.capacity
    assert machine.delayed < 0.15 * machine.samples


@pytest.mark.parametrize("seed", range(20))
def test_work_ends_before_it_is_due_again_however_much_it_delays_clients(seed):
    rng = random.Random(seed)
    machine, period_ns = Machine(seed, capacity=0), rng.randrange(2, 30) * SECOND
    begun_ns = machine.now_ns
    machine.work(machine.pace(period_ns), int(period_ns * rng.uniform(0.1, 0.5)), rng.choice([1, 5, 20]) * MS)
    assert machine.now_ns - begun_ns < period_ns


def test_share_rises_although_clients_only_read():
    pacer = Pacer()
    for tick in range(200):
        pacer.note_requests(tick * 100 * MS, tick * 100)
    assert pacer.share() == SHARE_MAX


def test_awaited_work_does_not_pause():
    machine = Machine()
    pace = machine.pace()
    pace.awaited = True
    assert machine.work(pace, SECOND) == 1


@pytest.mark.parametrize(
    ("used", "file", "quota", "hurries"),
    [(1020, 1020, 2000, False), (1050, 1050, 2000, True), (1000, 1600, 2000, True), (1000, 1600, -1, False)],
)
def test_only_work_that_holds_space_hurries_for_growth_or_the_quota(used, file, quota, hurries):
    machine = Machine()
    machine.pacer.note_size(1000, 1000, quota)
    holding, other = machine.pace(), machine.pace(holds_space=False)
    machine.pacer.note_size(used, file, quota)
    assert holding.share(machine.now_ns) == (1 if hurries else SHARE_MAX)
    assert other.share(machine.now_ns) == SHARE_MAX


def test_first_known_size_is_no_growth():
    machine = Machine()
    pace = machine.pace()
    machine.pacer.note_size(1000, 1000, 0)
    assert pace.share(machine.now_ns) == SHARE_MAX
