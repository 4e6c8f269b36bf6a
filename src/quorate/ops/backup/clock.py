"""The two clocks of an archive.

People ask for wall-clock times, but a wall clock can be wrong. So an archive also has a steady time. It starts at the
first agent's wall-clock time, each agent continues it with its monotonic clock, and it stands still while no agent
runs. It therefore orders all writers and histories, and never overstates an age.
"""

from typing import Final, NamedTuple

from quorate.ops.backup.host import Host
from quorate.ops.backup.objects import SECOND_US, show_duration, show_time
from quorate.ops.backup.times import SteadyUs, WallUs

TOLERANCE_US: Final = 2 * SECOND_US  # times that differ by less count as the same
DOWNTIME_US: Final = 60 * SECOND_US  # a shorter pause between two agents is not recorded
JUMPS_MAX: Final = 64


class Instant(NamedTuple):
    """A moment by both clocks."""

    wall_us: WallUs
    steady_us: SteadyUs


class Jump(NamedTuple):
    """A discontinuity of the wall clock. Changes after `revision` have times from `after_us` on."""

    revision: int
    before_us: WallUs
    after_us: WallUs
    steady_us: SteadyUs
    is_step: bool  # false for a jump forward between two agents, which is usually downtime

    @property
    def is_backward(self) -> bool:
        """Whether some times occur twice because of it."""
        return self.after_us < self.before_us

    def __str__(self) -> str:
        size = show_duration(abs(self.after_us - self.before_us))
        return (
            f"the backup agent's clock went {'back' if self.is_backward else 'forward'} by {size} after revision "
            f"{self.revision}, from {show_time(self.before_us)} to {show_time(self.after_us)}"
        )


class Clock:
    """One writer's clock, which records the jumps of the wall clock."""

    def __init__(self, host: Host, last: Instant, jumps: list[Jump], revision: int) -> None:
        """Continue after `last`, the previous writer's last reading. Its fields are 0 if they are unknown."""
        self._host = host
        self._offset_us = SteadyUs((last.steady_us or self._host.now_us()) + 1 - self._monotonic_us())
        self._last = self._sample()
        self.jumps = [each._replace(revision=min(each.revision, revision)) for each in jumps]
        passed_us = self._last.wall_us - last.wall_us
        if last.wall_us and not -TOLERANCE_US <= passed_us <= DOWNTIME_US:
            self._add(Jump(revision, last.wall_us, *self._last, is_step=passed_us < 0))

    def read(self, revision: int) -> Instant:
        """Return the current time. `revision` is the last one that has a time from an earlier reading."""
        last, now = self._last, self._sample()
        expected_us = last.wall_us + now.steady_us - last.steady_us
        if abs(now.wall_us - expected_us) > TOLERANCE_US:
            self._add(Jump(revision, expected_us, *now, is_step=True))
        self._last = now
        return now

    def steady_at(self, wall_us: WallUs) -> SteadyUs:
        """Convert a time of the previous writer. If its clock had been set back, the time before that jump counts."""
        now = self._last
        passed = [each.before_us for each in self.jumps if each.after_us <= wall_us < each.before_us <= now.wall_us]
        return now.steady_us - max(now.wall_us - max([wall_us, *passed]), 0)

    def advance_to(self, steady_us: SteadyUs) -> int:
        """Catch up with a writer that was running during a part of this archive's downtime. Return the difference."""
        ahead_us = max(steady_us - self._sample().steady_us, 0)
        self._offset_us += ahead_us
        self._last = self._last._replace(steady_us=self._last.steady_us + ahead_us)
        return ahead_us

    def _monotonic_us(self) -> int:
        return self._host.monotonic_ns() // 1000

    def _sample(self) -> Instant:
        while True:  # a pause of the process between the two readings would look like a jump
            before_us, wall_us = self._monotonic_us(), self._host.now_us()
            if self._monotonic_us() - before_us < TOLERANCE_US // 4:
                return Instant(wall_us, self._offset_us + before_us)

    def _add(self, jump: Jump) -> None:
        jumps = [*self.jumps, jump]
        if len(jumps) > JUMPS_MAX:  # a jump back goes together with the jump forward that it may have corrected
            del jumps[: next((at for at in range(1, JUMPS_MAX // 2) if not jumps[at].is_backward), 1)]
        self.jumps = jumps
