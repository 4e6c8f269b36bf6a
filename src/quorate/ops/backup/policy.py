"""Retention policies, such as `all:2d,hourly:7d,daily:30d,monthly:1y`, and the snapshots that a policy keeps."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from quorate.ops.backup.errors import ArchiveError
from quorate.ops.backup.objects import SECOND_US, Snapshot, to_datetime
from quorate.ops.backup.records import Horizon

DEFAULT_POLICY: Final = "all:2d,hourly:7d,daily:30d,monthly:1y"
ALL: Final = "all"
_PERIODS: Final = {"hourly": "%Y%m%d%H", "daily": "%Y%m%d", "weekly": "%G%V", "monthly": "%Y%m", "yearly": "%Y"}
_DAY_S: Final = 86400
_UNITS_S: Final = {"s": 1, "m": 60, "h": 3600, "d": _DAY_S, "w": 7 * _DAY_S, "mo": 31 * _DAY_S, "y": 366 * _DAY_S}
_RULE: Final = re.compile(r"([a-z]+) ?: ?(?:forever|(\d{1,9}) ?(mo|[smhdwy]))", re.ASCII)
_FOREVER_US: Final = 1 << 62

Policy = dict[str, int]
"""How long each rule keeps its objects, in microseconds."""


def parse_policy(text: str) -> Policy:
    """Parse a policy. Raises ArchiveError."""
    policy: Policy = {}
    for part in text.strip().removesuffix(",").split(","):
        found = _RULE.fullmatch(" ".join(part.lower().split()))
        problem = ""
        if found is None or (found[1] != ALL and found[1] not in _PERIODS):
            problem = (
                f"expected RULE:AGE, where RULE is {', '.join([ALL, *_PERIODS])}, "
                f"and AGE is forever or a number with one of the units {', '.join(_UNITS_S)}"
            )
        elif found[1] in policy:
            problem = f"{found[1]} is given twice"
        else:
            policy[found[1]] = int(found[2]) * _UNITS_S[found[3]] * SECOND_US if found[2] else _FOREVER_US
            if found[1] != ALL and (found[3] in ("s", "m") or not policy[found[1]]):
                problem = "the age must be at least 1h; m means minutes, and mo months"
            elif re.search(r"\d ?M\s*$", part):
                problem = "write m for minutes, or mo for months"
        if problem:
            raise ArchiveError(f"invalid retention rule {part.strip()[:80]!r}: {problem}")
    return policy


def horizon_for(snapshots: Sequence[Snapshot], policy: Policy, now_us: int) -> Horizon:
    """Return what to keep of sorted snapshots, of which the last is always kept.

    `all` keeps everything from the last snapshot that is older than its age, so that every point within the age stays
    restorable. For each of its periods that began within its age, each other rule keeps the last snapshot before that
    period. That snapshot may be much older than the age, because a quiet cluster gets no new ones. Periods are in UTC.
    """
    base = 0
    while base + 1 < len(snapshots) and snapshots[base + 1].time_us <= now_us - policy.get(ALL, 0):
        base += 1
    kept = set()
    for rule, pattern in _PERIODS.items():
        if rule in policy:
            oldest = to_datetime(max(0, now_us - policy[rule])).strftime(pattern)
            periods = [to_datetime(each.time_us).strftime(pattern) for each in snapshots[: base + 1]]
            for index, (own, following) in enumerate(pairwise(periods)):
                if own != following and max(own, following) > oldest:
                    kept.add(snapshots[index].name)
    return Horizon(snapshots[base].name, sorted(kept))
