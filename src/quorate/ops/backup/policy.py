"""Retention policies, such as `all:2d,hourly:7d,daily:30d,monthly:1y`, and the snapshots that a policy keeps."""

import re
from collections.abc import Iterator, Sequence
from itertools import accumulate, pairwise
from typing import Final

from quorate.ops.backup.clock import Instant, Jump
from quorate.ops.backup.errors import ArchiveError
from quorate.ops.backup.objects import FOREVER, SECOND_US, Snapshot, to_datetime

DEFAULT_POLICY: Final = "all:2d,hourly:7d,daily:30d,monthly:1y"
ALL: Final = "all"
_PERIODS: Final = {"hourly": "%Y%m%d%H", "daily": "%Y%m%d", "weekly": "%G%V", "monthly": "%Y%m", "yearly": "%Y"}
_DAY_S: Final = 86400
_UNITS_S: Final = {"s": 1, "m": 60, "h": 3600, "d": _DAY_S, "w": 7 * _DAY_S, "mo": 31 * _DAY_S, "y": 366 * _DAY_S}
_RULE: Final = re.compile(r"([a-z]+) ?: ?(?:forever|off|(\d{1,9}) ?(mo|[smhdwy]))", re.ASCII)

Policy = dict[str, int]
"""How long each rule keeps its objects, in microseconds."""


def parse_policy(text: str) -> Policy:
    """Parse a policy. A rule that is off has the age 0. Raises ArchiveError."""
    policy: Policy = {}
    for part in text.strip().removesuffix(",").split(","):
        found = _RULE.fullmatch(" ".join(part.lower().split()))
        problem = ""
        if found is None or (found[1] != ALL and found[1] not in _PERIODS):
            problem = (
                f"expected RULE:AGE, where RULE is {', '.join([ALL, *_PERIODS])}, "
                f"and AGE is forever, off, or a number with one of the units {', '.join(_UNITS_S)}"
            )
        elif found[1] in policy:
            problem = f"{found[1]} is given twice"
        elif found[0].endswith("off"):
            policy[found[1]] = 0
        else:
            policy[found[1]] = int(found[2]) * _UNITS_S[found[3]] * SECOND_US if found[2] else FOREVER
            if found[1] != ALL and (found[3] in ("s", "m") or not policy[found[1]]):
                problem = "the age must be at least 1h; m means minutes, and mo months"
            elif re.search(r"\d ?M\s*$", part):
                problem = "write m for minutes, or mo for months"
        if problem:
            raise ArchiveError(f"invalid retention rule {part.strip()[:80]!r}: {problem}")
    return policy


def is_shorter(policy: Policy, other: Policy) -> bool:
    """Return whether a policy drops or shortens a rule of another one."""
    return any(max(policy.get(rule, 0), policy.get(ALL, 0)) < age_us for rule, age_us in other.items())


def changed_policy(recorded: str, changes: str) -> str:
    """Return the recorded policy, or else the default, with some rules changed. Raises ArchiveError.

    The result has no rule that is off, because earlier versions must be able to parse it.
    """
    rules: dict[str, str] = {}
    for part in filter(str.strip, f"{recorded or DEFAULT_POLICY},{changes}".split(",")):
        (rule,) = parse_policy(part)
        rules[rule] = part.strip()
    return ",".join(part for part in rules.values() if not part.lower().endswith("off")) or f"{ALL}:0s"


def combine_policies(*texts: str) -> str:
    """Return a policy with the longest age of each rule."""
    longest: dict[str, tuple[int, str]] = {}
    for part in filter(str.strip, ",".join(texts).split(",")):
        for rule, age_us in parse_policy(part).items():
            longest[rule] = max(longest.get(rule, (0, "")), (age_us, part.strip()))
    return ",".join(part for _, part in longest.values())


def ages_of(snapshots: Sequence[Snapshot], now: Instant) -> list[int]:
    """Return the age of each sorted snapshot by the clock that makes it younger, so that one wrong clock expires none.

    A snapshot is at least as old as the later ones, even if it is dated in the future.
    """
    times_us = list(accumulate((each.time_us for each in reversed(snapshots)), min))[::-1]
    return [
        min(now.wall_us - time_us, now.steady_us - each.steady_us)
        for each, time_us in zip(snapshots, times_us, strict=True)
    ]


def base_for(snapshots: Sequence[Snapshot], policy: Policy, now: Instant) -> Snapshot | None:
    """Return the last snapshot that is older than the age of `all`. Every later point depends on it."""
    old = [s for s, age_us in zip(snapshots, ages_of(snapshots, now), strict=True) if age_us >= policy.get(ALL, 0)]
    return old[-1] if old else None


def periodic(snapshots: Sequence[Snapshot], jumps: Sequence[Jump], policy: Policy, now: Instant) -> Iterator[Snapshot]:
    """Yield the snapshots that were the newest at the start of a period that a rule covers. Periods are in UTC.

    What counts is the age of the following snapshot, because a quiet cluster keeps one state for a long time.
    """
    for (snapshot, following), age_us in zip(pairwise(snapshots), ages_of(snapshots, now)[1:], strict=True):
        # Either time may be from a wrong clock, so each is also derived from the other.
        between_us = following.steady_us - snapshot.steady_us
        times_us = [snapshot.time_us, snapshot.time_us + between_us, following.time_us - between_us, following.time_us]
        for jump in jumps:  # the steady time lacks downtime, so only these show all times that the clock has passed
            if snapshot.steady_us < jump.steady_us <= following.steady_us:
                times_us += jump.before_us, jump.after_us
        start, end = to_datetime(min(times_us)), to_datetime(max(times_us))
        rules = [rule for rule in _PERIODS if rule in policy and age_us < policy[rule]]
        if any(start.strftime(_PERIODS[rule]) != end.strftime(_PERIODS[rule]) for rule in rules):
            yield snapshot
