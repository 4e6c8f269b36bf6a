"""Measure how close a member is to the end of its core or its CPU limit, for doctor and the alerts.

A busy loop need not be saturated. It takes whatever has arrived, so at a moderate rate it spends its time on the fixed
cost of many small batches, and more load only makes the batches larger. That reserve is gone once the batches are
large, which shows as much CPU time for each iteration.

The member computes the averages, because doctor cannot watch for minutes. The window is Kubernetes' compaction
interval. A burst, or a compaction or hash that fills the idle time for a while, thus counts only at its average cost.
"""

from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

from quorate.base.units import SECOND
from quorate.interfaces import Loop

WINDOW_NS: Final = 300 * SECOND
SAMPLE_NS: Final = 30 * SECOND

CpuLimits = dict[str, tuple[float, int]]  # by cgroup: its limit in cores, and its CPU time in ns (0 if unknown)


class _Sample(NamedTuple):
    at_ns: int
    loop_cpu_ns: int
    process_cpu_ns: int
    turns: int


class Saturation:
    """The recent CPU use of one member. Create and call it on the loop's thread."""

    def __init__(
        self,
        loop: Loop,
        thread_cpu_ns: Callable[[], int],
        turns: Callable[[], int],
        limits: Callable[[], CpuLimits],
    ) -> None:
        """`thread_cpu_ns` is the calling thread's CPU clock. `turns` counts the iterations that did Raft work."""
        self._loop = loop
        self._thread_cpu_ns = thread_cpu_ns
        self._turns = turns
        self._read_limits = limits
        self._part = loop.supervisor.part("metrics", self._reset, self.start)
        self._reset()

    def _reset(self) -> None:
        self._limits: deque[tuple[int, CpuLimits]] = deque([(0, {})], maxlen=WINDOW_NS // SAMPLE_NS + 1)
        self._samples = deque([self._sample()], maxlen=WINDOW_NS // SAMPLE_NS + 1)

    def start(self) -> None:
        self._loop.later(SAMPLE_NS, self._part.guard(self._record))

    def values(self) -> dict[str, float]:
        """Return the value of each family by its name. The time before the member's start counts as idle."""
        return self._part.run(self._values) or {}

    def _values(self) -> dict[str, float]:
        first, now = self._samples[0], self._sample()
        window_ns = max(now.at_ns - first.at_ns, WINDOW_NS)
        loop_ns = now.loop_cpu_ns - first.loop_cpu_ns
        cores = (now.process_cpu_ns - first.process_cpu_ns) / window_ns
        return {
            "quorate_loop_cpu_seconds_total": now.loop_cpu_ns / SECOND,
            "quorate_loop_cpu_ratio": loop_ns / window_ns,
            "quorate_loop_turn_cpu_seconds": loop_ns / max(now.turns - first.turns, 1) / SECOND,
            "quorate_cpu_limit_ratio": self._limit_ratio(cores),
        }

    def _limit_ratio(self, own_cores: float) -> float:
        """Return the highest share of any limit. All processes under a limit count, such as the backup agent."""
        now_ns, limits = self._limits[-1]
        ratio = 0.0
        for name, (limit, used_ns) in limits.items():
            known = ((at_ns, each[name][1]) for at_ns, each in self._limits if name in each and each[name][1])
            then_ns, before_ns = next(known, (now_ns, used_ns))
            cores = (used_ns - before_ns) / max(now_ns - then_ns, WINDOW_NS)
            ratio = max(ratio, max(cores, own_cores) / limit)
        return ratio

    def _sample(self) -> _Sample:
        return _Sample(self._loop.monotonic_ns(), self._thread_cpu_ns(), self._loop.cpu_ns(), self._turns())

    def _record(self) -> None:
        self._samples.append(self._sample())
        self._loop.read(self._read_limits, self._part.guard(self._limits_read))  # a container's limit can change
        self.start()

    def _limits_read(self, limits: CpuLimits | None, error: BaseException | None) -> None:
        if error is not None and not isinstance(error, OSError):
            raise error
        if limits is not None:
            self._limits.append((self._loop.monotonic_ns(), limits))
