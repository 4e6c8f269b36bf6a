"""Which revision was current at a time, and when a revision was written. etcd keeps no times; two others know them:

    our members     take notes while they run, a second apart
    Kubernetes      renews leases every few seconds, with the time in the value: who reads such a key as of a revision
                    reads a clock, that of the machine that renews. While nobody renews it, it stands.

Where there is neither, or the history does not reach back as far, nobody can tell.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import TypeVar

from quorate.client.aio import Client
from quorate.client.errors import CompactedError, EtcdError, PermissionDeniedError
from quorate.client.target import parse_target
from quorate.ops.keys.kubernetes import UnreadableError, read_value
from quorate.ops.probe.access import FOUND_S, keeps_secrets
from quorate.proto import TIMES_OF_MAX
from quorate.proto.insight_pb2 import RevisionAtResponse, TimesOfResponse
from quorate.proto.kv_pb2 import KeyValue

Answer = TypeVar("Answer", RevisionAtResponse, TimesOfResponse)

_LEASES = (b"/registry/leases/", b"/kubernetes.io/leases/")  # of Kubernetes and of OpenShift
_CANDIDATES = 50  # of the leases that were written last
SOON_S = 40.0
"""After which a lease of Kubernetes that is in use has been renewed."""


class UnknownTimeError(Exception):
    """Nobody can tell; the text says why."""


@dataclass(frozen=True)
class TimedRevision:
    """The last revision that was written by a time, as far as is known."""

    revision: int
    at: float  # seconds since 1970: when that was
    by: str  # who knows it


async def revision_at(client: Client, time_s: float) -> TimedRevision:
    """Return the last revision by a time, in seconds since 1970. Raises UnknownTimeError, EtcdError."""
    noted = await _noted_revision(client, time_s)
    if noted is not None:
        return noted
    clock = await _Clock.find(client)
    if clock is None:
        raise UnknownTimeError("etcd keeps no times, and nobody here has noted which revision that was; give --rev")
    return await clock.revision_at(time_s)


async def times_of(client: Client, revisions: Sequence[int]) -> list[float | None]:
    """Return when revisions were written, in seconds since 1970; None for those of which nobody knows."""
    times: list[float | None] = []
    for start in range(0, len(revisions), TIMES_OF_MAX):
        times += await _noted_times(client, revisions[start : start + TIMES_OF_MAX])
    missing = [place for place, each in enumerate(times) if each is None]
    clock = await _Clock.find(client) if missing else None
    if clock is not None:
        told = await asyncio.gather(*[clock.time_of(revisions[place]) for place in missing])
        for place, time_s in zip(missing, told, strict=True):
            times[place] = time_s
    return times


async def _noted_times(client: Client, revisions: Sequence[int]) -> list[float | None]:
    """Ask our members, first the one at hand; others may have been there when it was away."""
    try:
        own = await client.times_of(revisions)
        times = list(own.unix_nanos)
        if not all(times):
            others = await _ask_others(client, own, lambda url: client.times_of(revisions, url, timeout_s=FOUND_S))
            told = [each.unix_nanos for each in others]
            times = [min(filter(None, each), default=0) for each in zip(times, *told, strict=True)]
    except EtcdError:
        return [None] * len(revisions)
    return [each / 1e9 if each else None for each in times]


async def _ask_others(client: Client, own: Answer, question: Callable[[str], Awaitable[Answer]]) -> list[Answer]:
    """Return what is answered at the client URLs of the members beside the one that has given its `own` answer.

    Some may be out of reach from here, and at others there may be another cluster.
    """
    named, is_open = client.channel.targets, not client.channel.has_credentials
    others = [each for each in await client.members(linearizable=False) if own.header.member_id != each.ID]
    listed = {url for member in others for url in member.clientURLs}
    urls = [url for url in listed if is_open or keeps_secrets(named, parse_target(url, named[0].tls))]
    told = await asyncio.gather(*[question(url) for url in urls], return_exceptions=True)
    answers = [each for each in told if not isinstance(each, BaseException)]
    return [each for each in answers if each.header.cluster_id == own.header.cluster_id]


async def _noted_revision(client: Client, time_s: float) -> TimedRevision | None:
    """Ask our members, first the one at hand."""
    try:
        found = await client.revision_at(time_s)
    except EtcdError:
        return None
    if not found.revision:
        answers = await _ask_others(client, found, lambda url: client.revision_at(time_s, url, timeout_s=FOUND_S))
        found = max(answers, key=lambda each: each.noted_nanos, default=found)
    return TimedRevision(found.revision, found.noted_nanos / 1e9, "a member") if found.revision else None


class _Clock:
    """A Kubernetes lease, whose value says when it was written."""

    def __init__(self, client: Client, pair: KeyValue, revision: int, time_s: float) -> None:
        self._client = client
        self._pair = pair
        self._revision = revision  # the present
        self._time_s = time_s  # of the last renewal

    @staticmethod
    async def find(client: Client) -> _Clock | None:
        """Return the lease that was renewed most often of those that are in use; None if no user may read any.

        Some machine's clock may be wrong: its leases are left out, as their times are far from most others'.
        """
        for prefix in _LEASES:
            try:
                latest = await client.range(prefix, prefix=True, order="descend", sort_by="mod", limit=_CANDIDATES)
            except PermissionDeniedError:
                continue
            revision = latest.header.revision
            clocks = [
                _Clock(client, pair, revision, time_s) for pair in latest.kvs if (time_s := _renewed(pair)) is not None
            ]
            if clocks:
                used = await _Clock._used(clocks)
                middle_s = sorted([each._time_s for each in used])[len(used) // 2]
                right = [each for each in used if abs(each._time_s - middle_s) <= SOON_S]
                return max(right, key=lambda each: each._pair.version)
        return None

    @staticmethod
    async def _used(clocks: list[_Clock]) -> list[_Clock]:
        """Return the leases that are in use, of some in the order of their renewal, the latest first.

        How long ago each was renewed tells one of them, whose clock need not be right for that.
        """
        gauge = next((each for each in clocks if each._pair.version > SOON_S), clocks[0])  # not one that is new
        ticks = await asyncio.gather(*[gauge._last_renewal(each._pair.mod_revision) for each in clocks])
        used = [
            each
            for each, tick in zip(clocks, ticks, strict=True)
            if tick is not None and gauge._time_s - tick.at <= SOON_S
        ]
        return used or [gauge]

    async def time_of(self, revision: int) -> float | None:
        """Return when a revision was written, unless the next renewal came so late that nobody can tell."""
        last = await self._last_renewal(revision)
        if last is None:
            return None
        low, high = revision, self._revision  # up to `low` there is no other renewal; those after `high` are too late
        share = 0.5 * SOON_S / max(self._time_s - last.at, SOON_S)  # of what was written since
        while low < high:
            middle = low + max(1, int((high - low) * share))
            share = min(2 * share, 0.5)
            tick = await self._last_renewal(middle)
            if tick is None:
                return None
            if tick.revision == last.revision:
                low = middle
            elif tick.at - last.at <= SOON_S:
                return last.at
            else:
                high = tick.revision - 1
        is_present = high == self._revision
        return last.at if is_present and time.time() - last.at <= SOON_S else None

    async def _last_renewal(self, revision: int) -> TimedRevision | None:
        """Return the last renewal by a revision; None when there was none, or when it is compacted."""
        try:
            pair = await self._client.get(self._pair.key, revision=revision)
        except CompactedError:
            return None
        time_s = _renewed(pair) if pair is not None else None
        if pair is None or time_s is None:
            return None
        return TimedRevision(pair.mod_revision, time_s, self._pair.key.decode())

    async def revision_at(self, time_s: float) -> TimedRevision:
        """Return the last revision that `time_of` dates by a time, which is that of a renewal."""
        low, high = 0, self._revision  # the renewal is not after `high`; up to `low` all are early enough or unknown
        found: TimedRevision | None = None
        next_s = time.time()  # of the renewal behind `high`
        while low < high:
            middle = (low + high + 1) // 2
            tick = await self._last_renewal(middle)
            if tick is not None and tick.at > time_s:
                high, next_s = tick.revision - 1, tick.at
            else:
                low, found = middle, tick or found
        if found is None:
            raise UnknownTimeError("the history does not reach back as far: it is compacted, or nobody has noted times")
        if time_s - found.at > SOON_S:
            raise UnknownTimeError("nobody has noted times then, and no lease of Kubernetes was renewed")
        return replace(found, revision=low) if next_s - found.at <= SOON_S else found


def _renewed(pair: KeyValue) -> float | None:
    """Return the time that a stored Lease object has, in seconds since 1970."""
    try:
        when = read_value(pair.value)["spec"]["renewTime"]
        return datetime.fromisoformat(when).timestamp()
    except (UnreadableError, KeyError, TypeError, ValueError):
        return None
