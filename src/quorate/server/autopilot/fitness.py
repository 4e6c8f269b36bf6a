"""Decides when a slow leader hands over, and to which member. A pure state machine: counters and the time go in.

Each member's cumulative `Effort` is cut into windows by that member's own clock. A missing report therefore only makes
a window longer. The leader must be slow in each of its last WINDOWS windows, which no single pause can cause. Its best
window is then compared with each follower's worst window.

A leader does more work than its followers, and that alone makes it look slower in three ways:

- Its ticks are late while it computes, or shares the CPUs with other busy processes.
- Its fsyncs seem long, because the WAL thread needs the GIL before it can read the clock.
- A CPU quota throttles it first.

BUSY_RATIO excludes the first two, and `_has_more_cpu` the third. If the slowness follows leadership for any other
reason, `MoveLimit` makes the moves rare.
"""

from collections import deque
from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

from quorate.base.units import MILLISECOND, MINUTE
from quorate.proto.autopilot_peer_pb2 import Effort, LeaderMove

WINDOW_NS: Final = 2500 * MILLISECOND  # at least
WINDOWS: Final = 4
SPAN_NS: Final = WINDOWS * WINDOW_NS

STALLED_SHARE: Final = 1 / 3  # of a window; a leader that was stalled for less is not starved
FSYNC_NS: Final = 50 * MILLISECOND  # the mean of a window; a faster disk is not slow
SLOWER_RATIO: Final = 5  # how many times slower than a follower the leader must be
BUSY_RATIO: Final = 3  # a slow leader waits this many times as long as it computes
THROTTLED_SHARE: Final = 0.5  # of its CPU quota; a leader that uses this much may be throttled
QUOTA_RATIO: Final = 2  # a throttled leader needs a target with this many times its quota

PAUSE_NS: Final = 1 * MINUTE  # between two moves
PAUSE_FACTOR: Final = 4  # each further move multiplies the pause
PAUSE_MAX_NS: Final = 360 * MINUTE
QUIET_NS: Final = 60 * MINUTE  # if no move follows a pause for this long, the next pause is PAUSE_NS again

SLOW_CPU: Final = "slow-cpu"
SLOW_DISK: Final = "slow-disk"


@dataclass(frozen=True)
class Window:
    """The difference between two values of a member's `Effort`."""

    ended_ns: int  # by the leader's clock
    length_ns: int
    cpu_ns: int
    stalled_ns: int
    fsyncs: int
    fsync_ns: int
    maintained: bool  # the member defragmented or compacted

    def slowness(self, reason: str) -> float:
        """Return the share of time that the member was stalled, or its mean fsync time; infinity without an fsync."""
        if reason == SLOW_CPU:
            return self.stalled_ns / self.length_ns
        return self.fsync_ns / self.fsyncs if self.fsyncs else float("inf")

    def is_slow(self, reason: str) -> bool:
        """Return whether the member was slow, and its own work does not explain that."""
        waited_ns = self.stalled_ns if reason == SLOW_CPU else self.fsync_ns
        if self.maintained or not waited_ns or waited_ns < BUSY_RATIO * self.cpu_ns:
            return False
        if reason == SLOW_CPU:
            return self.slowness(reason) >= STALLED_SHARE
        return self.fsyncs > 0 and self.slowness(reason) >= FSYNC_NS


class Trend:
    """The latest windows of one process."""

    def __init__(self, first: Effort) -> None:
        self.last = first  # where the next window begins
        self.windows: deque[Window] = deque(maxlen=WINDOWS)

    def note(self, now_ns: int, effort: Effort) -> None:
        last = self.last
        if effort.now_ns - last.now_ns < WINDOW_NS:
            return
        self.last = effort
        self.windows.append(
            Window(
                ended_ns=now_ns,
                length_ns=effort.now_ns - last.now_ns,
                cpu_ns=effort.cpu_ns - last.cpu_ns,
                stalled_ns=effort.stalled_ns - last.stalled_ns,
                fsyncs=effort.fsyncs - last.fsyncs,
                fsync_ns=effort.fsync_ns - last.fsync_ns,
                maintained=effort.maintenance_ticks != last.maintenance_ticks,
            )
        )

    def recent(self, now_ns: int) -> list[Window]:
        """Return the windows that ended within SPAN_NS, or none if they cover less than half of that time."""
        windows = [each for each in self.windows if now_ns - each.ended_ns < SPAN_NS]
        return windows if 2 * sum(each.length_ns for each in windows) >= SPAN_NS else []


@dataclass(frozen=True)
class Verdict:
    """A decision to move leadership. The figures are values of `Window.slowness`."""

    target_id: int
    reason: str
    leader: float  # in its best window
    target: float  # in its worst window


class MoveLimit:
    """The rate limit of the whole cluster. Polls and reports carry the latest move, so that later leaders know it."""

    def __init__(self) -> None:
        self._number = 0
        self._moved_ns = 0
        self._pause_ns = 0

    def allows(self, now_ns: int) -> bool:
        return not self._number or now_ns - self._moved_ns >= self._pause_ns

    def count(self, now_ns: int) -> None:
        """Count an attempt. One that fails counts too, because it also delays writes."""
        again = self._number > 0 and now_ns - self._moved_ns < self._pause_ns + QUIET_NS
        self._pause_ns = min(PAUSE_MAX_NS, PAUSE_FACTOR * self._pause_ns) if again else PAUSE_NS
        self._number += 1
        self._moved_ns = now_ns

    def latest(self, now_ns: int) -> LeaderMove | None:
        if not self._number:
            return None
        return LeaderMove(number=self._number, age_ns=now_ns - self._moved_ns, pause_ns=self._pause_ns)

    def learn(self, now_ns: int, move: LeaderMove) -> None:
        """Adopt a move from another member. A known move is ignored, or message delays would prolong its pause."""
        if move.number > self._number:
            self._number, self._moved_ns, self._pause_ns = move.number, now_ns - move.age_ns, move.pause_ns


class Fitness:
    """The measurements of one leader in one term."""

    def __init__(self, leader_id: int, limit: MoveLimit) -> None:
        self._leader_id = leader_id
        self._limit = limit
        self._trends: dict[int, Trend] = {}

    def note(self, now_ns: int, member_id: int, effort: Effort) -> None:
        """Take the counters of the leader or of a follower."""
        trend = self._trends.get(member_id)
        if trend is None or trend.last.started_ns != effort.started_ns:
            self._trends[member_id] = Trend(effort)
        else:
            trend.note(now_ns, effort)

    def reasons(self) -> list[str]:
        """Return in which ways the leader has been slow. CPU comes first, because stalls also prolong fsyncs."""
        own = self._trends.get(self._leader_id)
        if own is None or len(own.windows) < WINDOWS:
            return []
        return [reason for reason in (SLOW_CPU, SLOW_DISK) if all(each.is_slow(reason) for each in own.windows)]

    def decide(self, now_ns: int, voters: Collection[int], ready: Collection[int]) -> Verdict | None:
        """Return the move to make now, if any, and count it. `ready` are the voters that could take over."""
        if not self._limit.allows(now_ns):
            return None
        recent = {each: self._trends[each].recent(now_ns) for each in voters if each in self._trends}
        followers = {each: windows for each, windows in recent.items() if windows and each != self._leader_id}
        for reason in self.reasons():
            own = self._trends[self._leader_id].windows
            faster = [each for each, windows in followers.items() if _is_faster(windows, own, reason)]
            targets = [each for each in faster if each in ready and self._is_fit(each, followers[each])]
            if targets and 2 * len(faster) > len(followers):
                worst, target_id = min((_worst(followers[each], reason), each) for each in targets)
                self._limit.count(now_ns)
                return Verdict(target_id, reason, _best(own, reason), worst)
        return None

    def _is_fit(self, member_id: int, windows: list[Window]) -> bool:
        """Return whether a faster follower would not be a slow leader in another way."""
        own = self._trends[self._leader_id]
        fsync_ns = _mean_fsync_ns(windows)
        slow_disk = fsync_ns >= FSYNC_NS and fsync_ns > 2 * _mean_fsync_ns(own.windows)
        starved = _worst(windows, SLOW_CPU) >= STALLED_SHARE
        return not slow_disk and not starved and _has_more_cpu(self._trends[member_id].last.cpu_quota, own)


def _best(windows: Collection[Window], reason: str) -> float:
    return min(each.slowness(reason) for each in windows)


def _worst(windows: Collection[Window], reason: str) -> float:
    return max(each.slowness(reason) for each in windows)


def _mean_fsync_ns(windows: Collection[Window]) -> float:
    return sum(each.fsync_ns for each in windows) / max(1, sum(each.fsyncs for each in windows))


def _fsync_share(windows: Collection[Window]) -> float:
    return sum(each.fsync_ns for each in windows) / sum(each.length_ns for each in windows)


def _is_faster(follower: Collection[Window], leader: Collection[Window], reason: str) -> bool:
    # On equal disks, a follower may write the same entries with more and shorter fsyncs.
    if reason == SLOW_DISK and 2 * _fsync_share(follower) > _fsync_share(leader):
        return False
    return SLOWER_RATIO * _worst(follower, reason) <= _best(leader, reason)


def _has_more_cpu(quota: float, leader: Trend) -> bool:
    """Return whether a member with this CPU quota would be throttled less than the leader, or not at all."""
    used = max(each.cpu_ns / each.length_ns for each in leader.windows)
    own = leader.last.cpu_quota
    if own and used >= THROTTLED_SHARE * own:
        return not quota or quota >= QUOTA_RATIO * own
    return not quota or used < THROTTLED_SHARE * quota
