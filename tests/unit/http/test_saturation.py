"""A member's averages of its CPU use, and what doctor concludes from them."""

import re
from collections.abc import Callable

import pytest

from quorate.base.units import SECOND
from quorate.http.saturation import CpuLimits, Saturation
from quorate.ops.doctor.checks import run_checks, saturation
from quorate.ops.doctor.thresholds import CPU_SHARE, TURN_CPU_S
from quorate.ops.probe.metrics import Metrics
from quorate.ops.probe.state import ClusterState, MemberState
from tests.support.fakes.loop import FakeLoop
from tests.support.oracle import ROOT

LOOP, LIMIT = "close to saturation", "of its CPU limit"


class LoadedLoop(FakeLoop):
    """A loop whose CPU clocks and limit the test sets."""

    def __init__(self, limit: float = 0.0) -> None:
        super().__init__()
        self.limit = limit
        self.thread_ns = self.process_ns = 900 * SECOND  # a slow start
        self.turns = 0
        self.parents: CpuLimits = {}
        self.saturation = Saturation(self, lambda: self.thread_ns, lambda: self.turns, self.limits)
        self.saturation.start()

    def cpu_ns(self) -> int:
        return self.process_ns

    def limits(self) -> CpuLimits:
        return {"own": (self.limit, 0), **self.parents} if self.limit else {}

    def work(self, job: Callable[[], object], done: Callable[[object, BaseException | None], None]) -> None:
        done(job(), None)

    def load(self, seconds: int, cores: float, turns: int = 200, other_threads: float = 0.0) -> None:
        """Run for some seconds, with this many iterations in each."""
        for _ in range(seconds):
            self.thread_ns += int(cores * SECOND)
            self.process_ns += int((cores + other_threads) * SECOND)
            self.turns += turns
            self.now_ns += SECOND
            while any(timer.at_ns <= self.now_ns for timer in self.timers):
                self.turn()

    def findings(self) -> list[str]:
        text = "".join(f"{name} {value}\n" for name, value in self.saturation.values().items())
        state = ClusterState([MemberState("http://m1:2379", metrics=Metrics(text))])
        return [each.text for each in run_checks(state, [saturation])]


def test_sustained_load_in_large_batches_is_reported_until_it_ends() -> None:
    loop = LoadedLoop()
    loop.load(3600, 0.1, turns=5000)
    loop.load(300, 0.9)
    assert loop.saturation.values() == pytest.approx(
        {
            "quorate_loop_cpu_seconds_total": 900 + 360 + 270,
            "quorate_loop_cpu_ratio": 0.9,
            "quorate_loop_turn_cpu_seconds": 0.0045,
            "quorate_cpu_limit_ratio": 0,
        }
    )
    (finding,) = loop.findings()
    assert LOOP in finding
    assert "90% of a core" in finding
    loop.load(60, 0.1)
    assert loop.findings() == []


def test_busy_loop_with_small_batches_is_not_saturated() -> None:
    loop = LoadedLoop()
    loop.load(600, 0.98, turns=4000)
    assert loop.findings() == []


@pytest.mark.parametrize("uptime_s", [0, 3600])
@pytest.mark.parametrize("limit", [0.0, 1.0])
def test_burst_or_long_compaction_is_not_reported(uptime_s: int, limit: float) -> None:
    loop = LoadedLoop(limit)
    loop.load(uptime_s, 0.3)
    assert loop.findings() == []
    loop.load(120, 1.0, turns=10)
    assert loop.findings() == []


def test_other_threads_do_not_count_as_the_loop() -> None:
    loop = LoadedLoop()
    loop.load(600, 0.3, other_threads=1.0)
    assert loop.findings() == []


def test_cpu_limit_counts_all_threads_and_follows_a_resize() -> None:
    loop = LoadedLoop(0.5)
    loop.load(600, 0.3, turns=4000, other_threads=0.15)
    (finding,) = loop.findings()
    assert f"90% {LIMIT}" in finding
    loop.limit = 2.0
    loop.load(31, 0.3, turns=4000, other_threads=0.15)
    assert loop.findings() == []


def test_cpu_limit_counts_the_other_processes_of_the_fullest_cgroup() -> None:
    loop = LoadedLoop(1.0)
    for second in range(600):
        loop.parents = {"pod": (2.0, int((5000 + 1.8 * second) * SECOND))}
        loop.load(1, 0.1)
        assert second > 200 or loop.findings() == []
    (finding,) = loop.findings()
    assert f"90% {LIMIT}" in finding
    loop.load(60, 0.1)
    assert loop.findings() == []


def test_member_without_these_metrics_is_not_judged_by_its_process_cpu_time() -> None:
    member = MemberState("http://m1:2379", before=Metrics(""), metrics=Metrics("process_cpu_seconds_total 1e9\n"))
    assert run_checks(ClusterState([member]), [saturation]) == []


def test_alerts_have_the_thresholds_of_doctor() -> None:
    rules = (ROOT / "deploy/prometheus/etcd-alerts.yaml").read_text()
    found = re.findall(r"(quorate_(?:loop|cpu)_\w+)\{.*\} > (\S+)", rules)
    assert {name: float(bound) for name, bound in found} == {
        "quorate_loop_cpu_ratio": CPU_SHARE,
        "quorate_loop_turn_cpu_seconds": TURN_CPU_S,
        "quorate_cpu_limit_ratio": CPU_SHARE,
    }
