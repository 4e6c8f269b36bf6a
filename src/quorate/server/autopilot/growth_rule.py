"""Decides under which prefixes no keys may be created, as a pure state machine.

    live data, of the quota    a prefix that holds most of the newest keys' bytes
    -------------------------  ------------------------------------------------------------------------------
    WARN_PERCENT               is reported if it is growing, and from LIFT_PERCENT on in any case
    LIFT_PERCENT               is also reported if it holds most of only the newest FURTHER_PERCENT
    LIMIT_PERCENT              is limited if it grows; from EARLY_PERCENT on if LAST_PERCENT is less than LEAD_S away
    LAST_PERCENT               takes the place of LIMIT_PERCENT while another prefix is limited
    below LIFT_PERCENT         is no longer limited; nor is a prefix that has lost half of its data

The newest keys are those with the highest create_revision, so a leader that has just started finds the same prefix.
In a stable database they are merely the keys that are replaced most often. A limit therefore begins only if the prefix
has more keys than ever since its baseline, and both it and the database have grown by a third of the room left then.
For example, if the members start at 91%, a leak is limited at 94%. The growth must also be at least GROWN_PERCENT.

The suspect is the deepest prefix with MOST of the bytes of the newest NEWEST_PERCENT. The newest LATEST_PERCENT refine
that choice: the prefix is skipped if they are mostly elsewhere, and narrowed to a child that has NEARLY_ALL of them.
A prefix gets its baseline when it is first seen to have most of the newest keys, from WARN_PERCENT on.

Sizes come from a sample, and drift by several percent while keys are replaced. Numbers of keys are exact, so they bound
the growth. A baseline follows the data down only below LIFT_PERCENT, so recreating deleted keys is not growth.
"""

from collections import Counter, deque
from collections.abc import Callable
from copy import copy
from dataclasses import dataclass
from functools import cached_property
from typing import Final

from quorate.base.units import SECOND
from quorate.mvcc.record_sample import Pick, size_under
from quorate.proto.autopilot_peer_pb2 import GrowingPrefix, GrowthBaseline
from quorate.server.autopilot.create_gate import is_kubernetes_lease

# Percentages of the quota.
WARN_PERCENT: Final = 70
LIFT_PERCENT: Final = 80
EARLY_PERCENT: Final = 82
LIMIT_PERCENT: Final = 90
LAST_PERCENT: Final = 95
NEWEST_PERCENT: Final = 20  # the newest keys that are examined,
FURTHER_PERCENT: Final = 4  # or these, once a prefix is limited
LATEST_PERCENT: Final = 2  # a prefix that has few of these keys has stopped growing
GROWN_PERCENT: Final = 1  # less growth does not count

MOST: Final = 2 / 3
NEARLY_ALL: Final = 0.9
STRAY_KEYS: Final = 10  # fewer keys outside a root, such as Kubernetes' compact_rev_key, do not make it less of one
CHILD_KEYS_MIN: Final = 10  # a child with fewer keys is not limited in place of its parent
LEAD_S: Final = 10  # enough for an election and the new leader's scan
FURTHER_LEAD_S: Final = 2
RATE_NS: Final = 5 * SECOND  # the growth rate is averaged over this time
LIFT_NS: Final = 5 * SECOND  # until autopilot may compact what a clean-up has deleted
PREFIX_BYTES_MAX: Final = 200
LIMITS_MAX: Final = 8


@dataclass
class Usage:
    """The live data at one time."""

    now_ns: int
    quota: int
    picks: list[Pick]
    overhead: float  # bytes of the database for each byte of a record
    count: Callable[[bytes], int]  # returns the number of keys under a prefix
    defragmenting: bool = False  # `overhead` is about to fall

    @cached_property
    def size(self) -> int:
        return size_under(self.picks, b"")

    @property
    def live_bytes(self) -> int:
        return int(self.size * self.overhead)

    @cached_property
    def newest_first(self) -> list[Pick]:
        return sorted(self.picks, key=lambda pick: -pick.created)

    def percent(self, size: int) -> float:
        """Return how much of the quota records of this size take."""
        return 100 * size * self.overhead / self.quota


class GrowthRule:
    """One leader's decisions. `inherited` are those of its predecessor."""

    def __init__(self, inherited: list[GrowingPrefix]) -> None:
        self._limits = {each.prefix: each for each in inherited if each.limited}  # as they were when they began
        self._unneeded_ns: dict[bytes, int] = {}  # since when each limit could be lifted
        self._sizes: deque[tuple[int, int]] = deque()  # times and sizes of the live data
        self._baselines = {each.prefix: copy(each.baseline) for each in inherited if each.HasField("baseline")}

    def update(self, usage: Usage) -> list[GrowingPrefix]:
        """Return the prefixes that are limited, and then the one that will be if it keeps growing."""
        peaking = self._update_baselines(usage)
        live, rate = usage.percent(usage.size), self._rate(usage)
        self._lift(usage)
        if live < WARN_PERCENT:
            self._baselines.clear()
            return list(self._limits.values())
        self._observe(usage, _deepest(_newest(usage, LATEST_PERCENT), b"", MOST))  # it may be the next suspect
        suspect = self._suspect(usage, FURTHER_PERCENT if self._limits else NEWEST_PERCENT)
        if suspect is not None and suspect.prefix in peaking and _fills(suspect, usage) and self._is_due(usage, rate):
            self._limit(suspect)
        elif suspect is not None and (usage.percent(suspect.grown) >= GROWN_PERCENT or live >= LIFT_PERCENT):
            return [*self._limits.values(), suspect]
        elif not self._limits and LIFT_PERCENT <= live < LAST_PERCENT:
            # A leak that began late would otherwise be reported only when it is limited.
            suspect = self._suspect(usage, FURTHER_PERCENT)
            return [] if suspect is None else [suspect]
        return list(self._limits.values())

    def _observe(self, usage: Usage, prefix: bytes) -> None:
        """Give a prefix and its parents a baseline, unless they have one."""
        while prefix:
            if prefix not in self._baselines:
                keys, size = usage.count(prefix), size_under(usage.picks, prefix)
                self._baselines[prefix] = GrowthBaseline(
                    keys=keys, peak_keys=keys, size=size, total_size=usage.size, live_bytes=usage.live_bytes
                )
            prefix = _parent(prefix)

    def _update_baselines(self, usage: Usage) -> list[bytes]:
        """Drop the outdated baselines. Return the prefixes that have more keys than ever since their baselines."""
        newest, peaking = _newest(usage, NEWEST_PERCENT), []
        for prefix, baseline in list(self._baselines.items()):
            baseline.age_ns += usage.now_ns - self._sizes[-1][0] if self._sizes else 0
            shrunk = usage.live_bytes < baseline.live_bytes and usage.percent(usage.size) < LIFT_PERCENT
            if shrunk or not size_under(newest, prefix):
                del self._baselines[prefix]
            elif (keys := usage.count(prefix)) > baseline.peak_keys:
                baseline.peak_keys = keys
                peaking.append(prefix)
        return peaking

    def _rate(self, usage: Usage) -> float:
        """Return the growth of the live data, in percent of the quota per second."""
        self._sizes.append((usage.now_ns, usage.size))
        while len(self._sizes) > 1 and usage.now_ns - self._sizes[1][0] >= RATE_NS:
            self._sizes.popleft()
        then_ns, size = self._sizes[0]
        return usage.percent(max(0, usage.size - size)) * SECOND / max(SECOND, usage.now_ns - then_ns)

    def _limit(self, suspect: GrowingPrefix) -> None:
        suspect.limited = True
        self._limits = {name: each for name, each in self._limits.items() if not name.startswith(suspect.prefix)}
        self._limits[suspect.prefix] = suspect
        suspect.ClearField("baseline")
        self._baselines.clear()  # another limit needs further growth

    def _lift(self, usage: Usage) -> None:
        self._unneeded_ns = {
            prefix: self._unneeded_ns.get(prefix, usage.now_ns)
            for prefix, limit in self._limits.items()
            if usage.percent(usage.size) < LIFT_PERCENT or 2 * size_under(usage.picks, prefix) < limit.size
        }
        for prefix, since_ns in self._unneeded_ns.items():
            if usage.now_ns - since_ns >= LIFT_NS:
                del self._limits[prefix]
                self._baselines.clear()

    def _is_due(self, usage: Usage, rate: float) -> bool:
        live = usage.percent(usage.size)
        if live < EARLY_PERCENT or len(self._limits) >= LIMITS_MAX:
            return False
        if self._limits:
            return live + rate * FURTHER_LEAD_S >= LAST_PERCENT
        return live + rate * LEAD_S >= LAST_PERCENT or (live >= LIMIT_PERCENT and not usage.defragmenting)

    def _suspect(self, usage: Usage, percent: int) -> GrowingPrefix | None:
        """Return the prefix that causes most of the growth, if it may be limited and is not yet."""
        newest = _newest(usage, percent)
        prefix = _deepest(newest, b"", MOST)
        if prefix.startswith(tuple(self._limits)) or _is_protected(prefix, newest, usage.count):
            return None
        latest = _newest(usage, LATEST_PERCENT)
        if size_under(latest, prefix) < (1 - MOST) * size_under(latest, b""):
            return None  # it has filled the database, but another prefix is growing now
        for limited in self._limits:  # a leak that has moved to a sibling would move again
            parent = prefix
            while not limited.startswith(parent):
                parent = _parent(parent)
            if not _is_protected(parent, newest, usage.count):
                prefix = parent
        child = _deepest(latest, prefix, NEARLY_ALL)  # its siblings may have stopped growing
        if not (self._limits or usage.count(child) < CHILD_KEYS_MIN or _is_protected(child, newest, usage.count)):
            prefix = child
        self._observe(usage, prefix)
        growing = _growth(prefix, usage, self._baselines[prefix], latest)
        all_grown = usage.size - growing.baseline.total_size
        if usage.percent(all_grown) >= FURTHER_PERCENT and growing.grown < (1 - MOST) * all_grown:
            return None  # the values of older keys are growing
        return growing


def _growth(prefix: bytes, usage: Usage, baseline: GrowthBaseline, latest: list[Pick]) -> GrowingPrefix:
    """Return a prefix with the part of its growth that additional keys, as large as its latest ones, explain."""
    size, own = size_under(usage.picks, prefix), [pick for pick in latest if pick.key.startswith(prefix)]
    length = sum(pick.length * pick.size for pick in own) // size_under(own, b"")
    grown = max(0, min(size - baseline.size, (usage.count(prefix) - baseline.keys) * length))
    seconds = baseline.age_ns // SECOND
    return GrowingPrefix(prefix=prefix, size=size, grown=grown, grown_seconds=seconds, baseline=baseline)


def _fills(growing: GrowingPrefix, usage: Usage) -> bool:
    """Return whether both a prefix and the database have grown by half of the room that is still left.

    The database is measured twice: its records' size drifts with the sample, and its pages' size with fragmentation.
    """
    before = max(growing.baseline.total_size, int(growing.baseline.live_bytes / usage.overhead))
    room = 100 - usage.percent(usage.size)
    return usage.percent(min(growing.grown, usage.size - before)) >= max(GROWN_PERCENT, room / 2)


def _parent(prefix: bytes) -> bytes:
    return prefix[: prefix.rfind(b"/", 0, -1) + 1]


def _newest(usage: Usage, percent: int) -> list[Pick]:
    """Return the most recently created keys that take this much of the quota."""
    picks, size = usage.newest_first, 0
    for place, pick in enumerate(picks):
        if usage.percent(size) >= percent:
            return picks[:place]
        size += pick.size
    return picks


def _children(picks: list[Pick], prefix: bytes) -> Counter[bytes]:
    """Return the bytes under each prefix that is one level deeper."""
    sizes: Counter[bytes] = Counter()
    for pick in picks:
        end = pick.key.find(b"/", len(prefix), PREFIX_BYTES_MAX) + 1
        if end and pick.key.startswith(prefix):
            sizes[pick.key[:end]] += pick.size
    return sizes


def _deepest(picks: list[Pick], prefix: bytes, share: float) -> bytes:
    """Return the deepest prefix that has this share of the bytes under `prefix`. It may be `prefix` itself."""
    needed = share * size_under(picks, prefix)
    while (largest := _children(picks, prefix).most_common(1)) and largest[0][1] >= needed:
        prefix = largest[0][0]
    return prefix


def _is_protected(prefix: bytes, newest: list[Pick], count: Callable[[bytes], int]) -> bool:
    """Return whether a prefix holds Kubernetes' leases, or is a root.

    A leak can have nearly all keys too. But its keys are directly in the prefix, or it is one branch of a larger tree.
    """
    if prefix in (b"", b"/", b"/registry/") or is_kubernetes_lease(prefix) or count(prefix + b"masterleases/"):
        return True
    inside, total = count(prefix), count(b"")
    branches = 2 * _children(newest, prefix).total() > size_under(newest, prefix)
    outermost = b"/" not in prefix.strip(b"/") or total - inside < STRAY_KEYS
    return inside == total or (inside >= NEARLY_ALL * total and branches and outermost)
