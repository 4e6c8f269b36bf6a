"""The rule by which a slow leader hands over, on a model of the members' counters."""

import random
from dataclasses import dataclass, replace
from itertools import pairwise
from types import SimpleNamespace

import pytest

from quorate.base.histogram import DISK_SECONDS, Histogram
from quorate.base.units import MILLISECOND, SECOND
from quorate.proto.autopilot_peer_pb2 import Effort
from quorate.server.autopilot.fitness import SLOW_CPU, SLOW_DISK, Fitness, MoveLimit
from quorate.server.autopilot.meter import Meter
from tests.support.tiers import quick_first


@dataclass(frozen=True)
class Load:
    """What a member does in one second."""

    cpu: float = 0.05
    stalled: float = 0
    fsyncs: int = 5
    fsync_ms: float = 1
    maintenance: bool = False
    quota: float = 0


FAST = Load()
STARVED = Load(stalled=0.6)
BAD_DISK = Load(fsync_ms=200)


class Model:
    """Members 0 to n-1, of which 0 leads at first. A step is one second, with one round of polls."""

    def __init__(self, members: int = 3, loss: float = 0, seed: int = 0) -> None:
        self.rng, self.loss = random.Random(seed), loss
        self.efforts = [Effort(started_ns=1, now_ns=self.rng.randrange(1 << 50)) for _ in range(members)]
        self.limits = [MoveLimit() for _ in range(members)]
        self.ready = set(range(members))
        self.seconds = self.leader = 0
        self.fitness = Fitness(0, self.limits[0])
        self.moves: list[tuple[int, int, str]] = []  # second, target, reason

    def step(self, loads: list[Load]) -> None:
        self.seconds += 1
        now_ns, own = self.seconds * SECOND, self.limits[self.leader]
        for member, load in enumerate(loads):
            old = self.efforts[member]
            effort = self.efforts[member] = Effort(
                started_ns=old.started_ns,
                now_ns=old.now_ns + SECOND,
                cpu_ns=old.cpu_ns + int(load.cpu * SECOND),
                stalled_ns=old.stalled_ns + int(load.stalled * SECOND),
                fsyncs=old.fsyncs + load.fsyncs,
                fsync_ns=old.fsync_ns + int(load.fsyncs * load.fsync_ms * MILLISECOND),
                maintenance_ticks=old.maintenance_ticks + load.maintenance,
                cpu_quota=load.quota,
            )
            if member == self.leader or self.rng.random() >= self.loss:
                self.fitness.note(now_ns, member, effort)
                for sender, receiver in ((own, self.limits[member]), (self.limits[member], own)):
                    if move := sender.latest(now_ns):
                        receiver.learn(now_ns, move)
        if verdict := self.fitness.decide(now_ns, range(len(self.efforts)), self.ready):
            self.leader = verdict.target_id
            self.fitness = Fitness(self.leader, self.limits[self.leader])
            self.moves.append((self.seconds, self.leader, verdict.reason))

    def run(self, seconds: int, *loads: Load) -> list[tuple[int, str]]:
        for _ in range(seconds):
            self.step(list(loads))
        return [(target, reason) for _, target, reason in self.moves]


@pytest.mark.parametrize(
    ("loads", "target", "reason"),
    [
        ([STARVED, FAST, FAST], 1, SLOW_CPU),
        ([BAD_DISK, Load(fsync_ms=2), FAST], 2, SLOW_DISK),
        ([replace(STARVED, fsync_ms=200), FAST, FAST], 1, SLOW_CPU),
        ([BAD_DISK, BAD_DISK, FAST, FAST, FAST], 2, SLOW_DISK),
        ([STARVED, BAD_DISK, FAST], 2, SLOW_CPU),
        ([BAD_DISK, STARVED, FAST], 2, SLOW_DISK),
        ([replace(STARVED, quota=2), Load(quota=2), Load(quota=2)], 1, SLOW_CPU),
        ([replace(STARVED, quota=0.05), Load(quota=0.05), Load(quota=1)], 2, SLOW_CPU),
        ([STARVED, Load(quota=0.05), FAST], 2, SLOW_CPU),
    ],
)
def test_slow_leader_hands_over_to_the_fittest_follower(loads: list[Load], target: int, reason: str) -> None:
    model = Model(len(loads))
    assert model.run(10, *loads) == []
    assert model.run(4, *loads) == [(target, reason)]


@pytest.mark.parametrize(
    "leader", [Load(cpu=0.5, stalled=0.4), Load(cpu=0.25, stalled=0.6), Load(cpu=1, fsyncs=10, fsync_ms=90)]
)
def test_busy_leader_stays(leader: Load) -> None:
    assert Model().run(30, leader, FAST, FAST) == []


@pytest.mark.parametrize(
    "loads",
    [
        [STARVED] * 3,
        [BAD_DISK] * 3,
        [BAD_DISK, Load(fsync_ms=60), Load(fsync_ms=60)],
        [BAD_DISK, BAD_DISK, FAST],
        [BAD_DISK, *[Load(fsyncs=50, fsync_ms=20)] * 2],
        [BAD_DISK, *[Load(fsyncs=0)] * 2],
        [replace(STARVED, cpu=0.1, fsync_ms=100, quota=0.1), *[Load(quota=0.1)] * 2],
    ],
)
def test_leader_stays_if_all_or_most_are_slow(loads: list[Load]) -> None:
    assert Model().run(30, *loads) == []


@pytest.mark.parametrize(
    "leader",
    [Load(stalled=0.3), Load(fsync_ms=40), Load(fsyncs=0, cpu=0), Load(stalled=0.6, fsync_ms=200, maintenance=True)],
)
def test_leader_stays_below_the_floors_and_during_maintenance(leader: Load) -> None:
    assert Model().run(30, leader, FAST, FAST) == []


def test_single_long_pause_causes_no_move() -> None:
    model = Model()
    model.run(20, FAST, FAST, FAST)
    model.efforts[0] = Effort.FromString(model.efforts[0].SerializeToString())
    model.efforts[0].now_ns += 60 * SECOND
    model.run(1, Load(stalled=60, fsyncs=1, fsync_ms=60_000), FAST, FAST)
    assert model.run(20, FAST, FAST, FAST) == []


def test_target_must_be_ready_and_measured_since_its_restart() -> None:
    model = Model(2)
    model.ready = set()
    assert model.run(20, STARVED, FAST) == []
    model.ready, model.efforts[1] = {1}, Effort(started_ns=2)
    assert model.run(5, STARVED, FAST) == []
    assert model.run(3, STARVED, FAST) == [(1, SLOW_CPU)]


def test_old_reports_cause_no_move() -> None:
    model = Model()
    model.run(20, FAST, FAST, FAST)
    model.loss = 1
    assert model.run(30, STARVED, FAST, FAST) == []


def test_moves_are_rate_limited_if_the_slowness_follows_leadership() -> None:
    model = Model(loss=0.3)
    for _ in range(1400):
        model.step([STARVED if member == model.leader else FAST for member in range(3)])
    assert [later[0] - earlier[0] for earlier, later in pairwise(model.moves)] == [60, 240, 960]


def test_pause_between_moves_has_a_maximum_and_shrinks_after_a_quiet_hour() -> None:
    limit, now_ns = MoveLimit(), 0
    for _ in range(10):
        limit.count(now_ns)
        now_ns += limit.latest(now_ns).pause_ns
    assert limit.latest(now_ns).pause_ns == 6 * 3600 * SECOND
    limit.count(now_ns + 3600 * SECOND)
    assert limit.latest(now_ns).pause_ns == 60 * SECOND


def test_delayed_message_does_not_prolong_the_pause() -> None:
    limit = MoveLimit()
    limit.count(0)
    limit.learn(30 * SECOND, limit.latest(SECOND))
    assert limit.allows(60 * SECOND)


@pytest.mark.parametrize("seed", quick_first(range(20)))
def test_only_sustained_slowness_of_the_leader_alone_causes_a_move(seed: int) -> None:
    rng = random.Random(seed)
    members = rng.choice((3, 5))
    model = Model(members, rng.choice((0, 0.2, 0.4)), seed)

    def noisy(load: Load) -> Load:
        return replace(load, stalled=load.stalled * rng.uniform(0.8, 1.2), fsync_ms=load.fsync_ms * rng.uniform(0.5, 2))

    for _ in range(10):
        slow = rng.choice((STARVED, BAD_DISK))
        busy = replace(slow, cpu=rng.uniform(0.7, 1))
        leader, follower, seconds = rng.choice(((slow, slow, 20), (busy, FAST, 20), (slow, FAST, rng.randrange(7))))
        for _ in range(seconds):
            model.step([noisy(leader), *(noisy(follower) for _ in range(members - 1))])
        model.run(6, *[FAST] * members)
    assert model.moves == []
    model.run(10, *[FAST] * members)
    for _ in range(15):
        model.step([noisy(slow), *(noisy(FAST) for _ in range(members - 1))])
    assert len(model.moves) == 1


@pytest.mark.parametrize(("took_ms", "cpu_ms", "stalled_ms"), [(100, 0, 0), (500, 500, 0), (320, 20, 200), (5, 0, 0)])
def test_late_tick_is_a_stall_unless_the_member_was_busy(took_ms: int, cpu_ms: int, stalled_ms: int) -> None:
    loop = SimpleNamespace(monotonic_ns=lambda: 0, cpu_ns=lambda: 0, cpu_quota=lambda: 0.5)
    components = SimpleNamespace(
        loop=loop,
        config=SimpleNamespace(autopilot=True, tick_ns=100 * MILLISECOND),
        backend=SimpleNamespace(defragmenting=True),
        wal=SimpleNamespace(fsync_seconds=Histogram(DISK_SECONDS)),
    )
    meter = Meter(components)
    loop.monotonic_ns, loop.cpu_ns = lambda: took_ms * MILLISECOND, lambda: cpu_ms * MILLISECOND
    meter.tick()
    effort = meter.effort()
    assert (effort.stalled_ns, effort.maintenance_ticks, effort.cpu_quota) == (stalled_ms * MILLISECOND, 1, 0.5)
