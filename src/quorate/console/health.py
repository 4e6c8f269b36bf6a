"""A cluster's last hour, and what is wrong with it."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable
from dataclasses import asdict
from typing import Any

from quorate.ops.doctor.checks import CHECKS, run_checks
from quorate.ops.probe.access import Access
from quorate.ops.probe.cluster import ClusterState, fetch_state
from quorate.ops.probe.recorder import Moment, Recorder
from quorate.ops.probe.sampler import Reading

FRESH_S = 60.0  # how long findings hold, unless they are asked for again or the members change
UNASKED_S = 300.0  # after so long without a question, nobody looks any more
POINTS = 180  # of each graph; of the moments between two of them the highest number is shown
SERIES = ("requests_s", "request_p99_s", "sync_p99_s", "commit_p99_s", "in_use", "memory")


class Health:
    """Watches over a cluster; all who ask get the same. `lasting`: until it is closed, else while somebody asks."""

    def __init__(self, access: Access, *, lasting: bool = False) -> None:
        self._access = access
        self._lasting = lasting
        self._recorder: Recorder
        self._recording: asyncio.Task[None] | None = None
        self._asked_s = 0.0
        self._looking: asyncio.Task[ClusterState] | None = None
        self._looked_s = 0.0
        self._looked_at: object = None

    def wake(self) -> None:
        """Record, for a while at least."""
        self._asked_s = time.monotonic()
        if self._recording is None or self._recording.done():
            self._recorder = Recorder(self._access)
            self._recording = asyncio.get_running_loop().create_task(self._record())

    async def _record(self) -> None:
        async with self._recorder:
            moment = await self._recorder.next()  # somebody may wait for it
            while self._lasting or time.monotonic() < self._asked_s + UNASKED_S:
                moment = await self._recorder.next(moment)

    async def close(self) -> None:
        tasks = {task for task in (self._looking, self._recording) if task is not None}
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)

    async def findings(self, again: bool) -> dict[str, Any]:
        """Return what the checks find, for JSON. `again`: now, and let the members compare all that they hold.

        Raises EtcdError.
        """
        self.wake()
        task, seen = self._looking, self._outline()
        stale = again or seen != self._looked_at or time.monotonic() - self._looked_s > FRESH_S
        if task is None or (task.done() and (stale or task.cancelled() or task.exception() is not None)):
            task = self._looking = asyncio.get_running_loop().create_task(fetch_state(self._access, compare=again))
            self._looked_s, self._looked_at = time.monotonic(), seen
        state = await asyncio.shield(task)
        for member in state.members:
            member.growth = self._recorder.growth(member.endpoint)
        found = [asdict(finding) for finding in run_checks(state)]
        return {"findings": found, "checks": len(CHECKS), "unknown": state.unknown, "leases": state.leases}

    def _outline(self) -> object:
        """Return which members there are, which of them answer, and which one leads: when that changes, so may all."""
        moment = self._recorder.moments[-1] if self._recorder.moments else None
        return moment and [(each.endpoint, bool(each.error), each is moment.leader) for each in moment.members]

    async def pulse(self) -> dict[str, Any]:
        """Return the members as they are now, and their last hour, for JSON."""
        self.wake()
        moment = await self._recorder.next()
        groups = _groups(self._recorder.moments, self._recorder.interval_s)
        return {
            "leader": moment.leader_name,
            "margin": moment.margin,
            "members": [_as_json(moment, each) for each in moment.members],
            "at": [round(group[-1].at) for group in groups],
            "series": {
                name: [[_highest(group, each.endpoint, name) for group in groups] for each in moment.members]
                for name in SERIES
            },
            "elections": [{"at": round(each.at), "leader": each.leader} for each in self._recorder.elections],
        }


def _groups(moments: Iterable[Moment], interval_s: float) -> list[list[Moment]]:
    """Put neighbours together until there are at most POINTS groups; the same ones as before, when there are more."""
    known = list(moments)
    step_s = interval_s
    while known and (known[-1].at - known[0].at) / step_s > POINTS:
        step_s *= 2
    groups: dict[int, list[Moment]] = {}
    for moment in known:
        groups.setdefault(int(moment.at / step_s), []).append(moment)
    return list(groups.values())


def _highest(moments: list[Moment], endpoint: str, name: str) -> float | None:
    """Return the highest number that a member told; None when it told none."""
    readings = [each for moment in moments for each in moment.members if each.endpoint == endpoint and not each.error]
    numbers = [number for each in readings if (number := getattr(each, name)) is not None]
    return float(f"{max(numbers):.3g}") if numbers else None


def _as_json(moment: Moment, member: Reading) -> dict[str, Any]:
    return {
        **asdict(member),
        "id": f"{member.id:x}",
        "leads": member is moment.leader,
        "lag": 0 if member.error else moment.lag(member),
    }
