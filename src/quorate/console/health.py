"""Data for the Overview and Members pages: the last hour of member metrics, and the findings of `doctor`."""

import asyncio
import math
import time
from dataclasses import asdict
from typing import Any

from quorate.base import child_bugs
from quorate.client import Client
from quorate.console import autopilot, members
from quorate.console.fallback import Fallback
from quorate.console.pool import Pool
from quorate.ops.doctor.checks import CHECKS, run_checks
from quorate.ops.doctor.features import feature_lines, features, recent_restore
from quorate.ops.doctor.limit_notes import limit_notes
from quorate.ops.probe.access import Access
from quorate.ops.probe.cluster import fetch_state
from quorate.ops.probe.recorder import Recorder
from quorate.ops.probe.state import ClusterState

FRESH_S = 60.0  # how long findings are cached, unless the user rechecks or a member's state changes
IDLE_TIMEOUT_S = 300.0  # after this long without a request, recording stops or, if it is lasting, polls less


class Health:
    """Monitors a cluster for all sessions that share its credentials.

    If `lasting` is set, it records until it is closed. Otherwise it records only while requests keep arriving.
    While the user's endpoints do not respond, `access` and `client` also get those that `fallback` chooses.
    """

    def __init__(
        self, access: Access, client: Client | None = None, fallback: Fallback | None = None, *, lasting: bool = False
    ) -> None:
        self.access = access
        self._client = client
        self._fallback = fallback or Fallback()
        self._lasting = lasting
        self._pool = Pool(access)
        self._recorder: Recorder
        self._recording: asyncio.Task[None] | None = None
        self._last_request_s = -math.inf
        self._check_task: asyncio.Task[ClusterState] | None = None
        self._checked_s = 0.0
        self._checked_outline: object = None

    def wake(self) -> None:
        """Start recording if it has stopped, and reset the idle timeout."""
        self._last_request_s = time.monotonic()
        self.start()
        self._recorder.unwatched = False

    def _is_idle(self) -> bool:
        return time.monotonic() >= self._last_request_s + IDLE_TIMEOUT_S

    def start(self) -> None:
        """Start recording, unless it is running."""
        if self._recording is None or self._recording.done():
            self._recorder = Recorder(self.access)
            self._recording = asyncio.get_running_loop().create_task(self._record())
            self._recording.add_done_callback(child_bugs.check_task)

    async def _record(self) -> None:
        async with self._recorder:
            moment = await self._recorder.next()  # a request may be waiting for the first sample
            await self._follow()
            while self._lasting or not self._is_idle():
                self._recorder.unwatched = self._is_idle()
                moment = await self._recorder.next(moment)
                await self._follow()
                await self._pool.close(keep=[*self.access.endpoints, *[each.endpoint for each in moment.members]])
        self._use([])  # nobody checks the other members any more
        await self._pool.close()

    async def _follow(self) -> None:
        chosen = await self._fallback.choose(self.access, self._recorder.clusters())
        if chosen is not None:
            self._recorder.include(self.access.with_members(self._fallback.members).endpoints)
        self._use(chosen or [])

    def _use(self, others: list[str]) -> None:
        """Use the user's endpoints and these, and no other."""
        self.access = self.access.with_members(others)
        self._pool = Pool(self.access, self._pool)
        if self._client is not None:
            channel = self._client.channel
            channel.set_endpoints(self.access.endpoints)
            if (link := channel.present()) and link.target.name not in [each.name for each in channel.targets]:
                channel.leave(link)

    async def close(self) -> None:
        tasks = {task for task in (self._check_task, self._recording) if task is not None}
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)
        await self._pool.close()

    async def state(self, again: bool = False, fresh_s: float | None = None) -> ClusterState:
        """Return the cluster's state, which is cached for `fresh_s` or FRESH_S. Raises EtcdError.

        `again` bypasses the cache and also runs the expensive probes, such as comparing the members' hashes.
        """
        self.wake()
        task, seen = self._check_task, self._outline()
        expired = time.monotonic() - self._checked_s > (FRESH_S if fresh_s is None else fresh_s)
        stale = again or expired or seen != self._checked_outline
        if task is None or (task.done() and (stale or task.cancelled() or task.exception() is not None)):
            task = self._check_task = asyncio.get_running_loop().create_task(fetch_state(self.access, compare=again))
            self._checked_s, self._checked_outline = time.monotonic(), seen
        return await asyncio.shield(task)

    async def findings(self, again: bool) -> dict[str, Any]:
        """Return the findings for JSON. Raises EtcdError."""
        state = await self.state(again)
        for member in state.members:
            member.growth = self._recorder.growth(member.endpoint)
        found = [asdict(finding) for finding in run_checks(state)]
        unknown = state.not_checked()
        notes = [
            {"severity": "note", "texts": [f"The limit `{note.limit}` has acted.", *note.texts], "advice": note.remedy}
            for note in limit_notes(state)
        ]
        notes += [{"severity": "note", "text": f"Not checked: {text}"} for text in unknown]
        if restore := recent_restore(state):
            text = f"The cluster was restored automatically {restore.text()}."
            notes.insert(
                0, {"severity": "note", "text": text, "advice": "Writes between then and the restore are lost."}
            )
        return {
            "findings": found,
            "checks": len(CHECKS),
            "notes": notes,
            "unknown": unknown,
            "leases": state.leases,
            "features": feature_lines(features(state, "see Backups for a separate agent")),
        }

    def _outline(self) -> object:
        """Return the members, their reachability and state, and the leader. A change invalidates the findings."""
        moment = self._recorder.moments[-1] if self._recorder.moments else None
        return moment and [
            self.access.endpoints,
            *[(each.endpoint, bool(each.error), each.state, each is moment.leader) for each in moment.members],
        ]

    def pool(self) -> Pool:
        """Return the clients for single members. They are closed when their member leaves or the recording stops."""
        self.wake()
        return self._pool

    async def autopilot(self) -> dict[str, Any]:
        """Return the actions and warnings of autopilot, for JSON. Wait for members that are still loading."""
        pool = self.pool()
        moment = await self._recorder.next()
        while moment.loading:
            moment = await self._recorder.next(moment)
        return await autopilot.status(pool, moment)

    async def outage(self) -> dict[str, Any]:
        """Return the members that are down and whether quorum is lost, for JSON."""
        self.wake()
        return {"outage": members.outage(await self._recorder.next())}

    async def member_metrics(self) -> dict[str, Any]:
        """Return each member's status and its metrics for the last hour, for JSON."""
        self.wake()
        await self._recorder.next()
        return members.all_members(self._recorder)

    async def member(self, member_id: str) -> dict[str, Any]:
        """Return the data for the page of the member with this hexadecimal ID, for JSON."""
        self.wake()
        await self._recorder.next()
        return members.one_member(self._recorder, member_id)
