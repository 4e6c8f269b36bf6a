"""Finds a wall-clock time in a history, although the agents' clocks may have jumped.

The jumps divide a history into epochs, in each of which the clock was continuous. A time that lies in two epochs is
ambiguous. A time in no epoch fell into downtime, or the clock skipped it.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final, NamedTuple

from quorate.ops.backup.catalog import ArchiveHistory, Window
from quorate.ops.backup.clock import TOLERANCE_US, Jump
from quorate.ops.backup.objects import DAY_US, FOREVER, Segment
from quorate.ops.backup.times import NO_STEADY, SteadyUs, WallUs

SUSPECT_US: Final = 7 * DAY_US  # a clock that is not set again for this long is taken to be right
_BEGINNING: Final = Jump(0, WallUs(-FOREVER), WallUs(-FOREVER), NO_STEADY, is_step=False)
_END: Final = Jump(FOREVER, WallUs(FOREVER), WallUs(FOREVER), SteadyUs(FOREVER), is_step=False)


class Epoch(NamedTuple):
    """The period between two jumps."""

    start: Jump
    end: Jump


@dataclass(frozen=True)
class Match:
    """The last revision that the names show to be from a time or earlier. `straddling` may have later ones."""

    epoch: Epoch
    revision: int
    straddling: list[Segment] = field(default_factory=list)


def _epochs(history: ArchiveHistory) -> list[Epoch]:
    return [Epoch(*each) for each in pairwise([_BEGINNING, *history.head.jumps, _END])]


def _last_time(history: ArchiveHistory, epoch: Epoch) -> int:
    """Return the time up to which a head shows that an epoch has lasted."""
    if epoch.end is not _END:
        return epoch.end.before_us
    return history.head.time_us if history.head.seen_us >= epoch.start.steady_us else epoch.start.after_us


def histories_at(histories: Sequence[ArchiveHistory], time_us: int) -> list[ArchiveHistory]:
    """Return the histories that were being written at a time, or else the one that was last written before it."""

    def distance(history: ArchiveHistory) -> int:
        starts = {
            e: history.snapshots[0].time_us if e.start is _BEGINNING else e.start.after_us for e in _epochs(history)
        }
        ends = [_last_time(history, epoch) for epoch, start_us in starts.items() if start_us <= time_us]
        return max(time_us - max(ends, default=-FOREVER), 0)

    return [each for each in histories if not distance(each)] or [min(histories, key=distance)]


def matches(history: ArchiveHistory, time_us: int) -> list[Match]:
    """Return each place in a history at which the agent's clock passed a time."""
    found: list[Match] = []
    for epoch in _epochs(history):
        is_reached = not found or time_us <= _last_time(history, epoch) + TOLERANCE_US
        if epoch.start.after_us <= time_us <= epoch.end.before_us and is_reached:
            found += _search(history, epoch, time_us)
    jumps = history.head.jumps
    if found or any(each.after_us <= time_us <= each.before_us for each in jumps):
        return found
    return [Match(Epoch(each, each), each.revision) for each in jumps if each.before_us < time_us < each.after_us]


def _search(history: ArchiveHistory, epoch: Epoch, time_us: int) -> list[Match]:
    start, end = epoch
    snapshots = [each for each in history.snapshots if start.steady_us <= each.steady_us < end.steady_us]
    revision = max([start.revision, *[each.revision for each in snapshots if each.time_us <= time_us]])
    reached, held_back = (
        start.revision,
        0,
    )  # the last revision that segments have by that time, and the next that is not
    earlier: list[Match] = []
    for segment in history.segments(start.revision + 1, end.revision):
        if segment.last <= reached or segment.last < segment.first:
            continue
        if segment.start_us > time_us:
            if segment.start_us > time_us + TOLERANCE_US:
                held_back = held_back or max(segment.first, reached + 1)
            continue
        if 0 < held_back < segment.first and not earlier:  # a jump back that no head records, as in format 1
            earlier = [Match(epoch, held_back - 1)]
        reached, held_back = segment.last, 0
        revision = max(revision, segment.last if segment.end_us <= time_us else segment.first - 1)
    # Every writer counts, because one that was paused has seen a revision later than the others.
    later = history.segments(revision + 1, min(reached, end.revision)) if revision < reached else ()
    straddling = [each for each in later if each.start_us <= time_us and each.first <= each.last]
    return [*earlier, Match(epoch, revision, straddling)] if revision else []


def was_current(history: ArchiveHistory, windows: list[Window], epoch: Epoch, revision: int, time_us: int) -> bool:
    """Return whether a revision can be restored, and the archive shows that no later one existed at a time."""
    window = next((each for each in windows if each.first <= revision <= each.last), None)
    if window is None:
        return False
    if revision < window.last or (revision >= epoch.end.revision and epoch.start is not epoch.end):
        return True
    earlier = [each.time_us for each in history.snapshots if each.steady_us < epoch.start.steady_us]
    if revision <= epoch.start.revision:
        earlier += [each.end_us for each in history.segments(revision, revision)]
    if epoch.start.is_backward and window.end_us in earlier and revision < history.revision:
        return False  # the window's end is a time from before the clock went back
    return time_us <= window.end_us + (TOLERANCE_US if revision == history.revision else 0)


def steps_near(history: ArchiveHistory, epoch: Epoch, time_us: int) -> list[Jump]:
    """Return the steps that suggest that the clock was wrong at a time, nearest first."""
    start, end = epoch
    if start is _BEGINNING:
        steady_us = end.steady_us - (end.before_us - time_us)
    else:
        steady_us = min(start.steady_us + max(time_us - start.after_us, 0), history.steady_us)
    distances = [(abs(each.steady_us - steady_us), each) for each in history.head.jumps if each.is_step]
    return [jump for distance_us, jump in sorted(distances) if distance_us < SUSPECT_US]
