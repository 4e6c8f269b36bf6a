"""Chooses which of several separate agents uploads. As in `standby`, there is no lock.

Each agent starts as a writer, so it passes admission, and shows that its settings work. It stands by once another
writer is backing up its cluster, and takes over when that ends. The leader plays no role, because an agent can be
connected to any member. Agents that do not share an archive never see each other, so each keeps a complete one.

A changing head is not enough to stand by, because it may be a copy's. The agent's own cluster must have that head's
changes, and the head must keep up with the cluster, and report no failure.
"""

import asyncio
from collections import Counter
from dataclasses import replace
from typing import Final

from quorate.client.errors import EtcdError
from quorate.interfaces import Log
from quorate.ops.backup.agent import continuity
from quorate.ops.backup.agent.rivals import ALONE_S
from quorate.ops.backup.agent.settings import CALLER, STALE_S, TICK_S
from quorate.ops.backup.agent.standby import ARCHIVE_POLL_S, CALM_POLL_S, READ, Standby, changes_to_yield
from quorate.ops.backup.agent.waiting import Report, reporting_delay
from quorate.ops.backup.agent.writer import Writer
from quorate.ops.backup.errors import ArchiveError
from quorate.ops.backup.objects import history_cluster
from quorate.ops.backup.records import Head, RaftMark
from quorate.ops.backup.store import Store
from quorate.ops.probe.access import Access

SENIORITY: Final = 6  # a writer that has been alone waits for this many more changes, so that a newcomer yields first


class SeparateStandby(Standby):
    """The view of one agent that belongs to no member."""

    def __init__(self, access: Access, store: Store, log: Log) -> None:
        super().__init__(access, store, log)
        self._is_relieved = False
        self._revision = 0  # the cluster's, at the last comparison

    async def wait_for_turn(self, report: Report) -> None:
        """Return when this agent should upload."""
        changed_s, pause_s = self._host.monotonic(), ARCHIVE_POLL_S
        patience_s = STALE_S + self._host.uniform(0, 2 * TICK_S)
        while self._is_relieved:
            await asyncio.sleep(pause_s)
            before, pause_s = self.tip, ARCHIVE_POLL_S
            try:
                with reporting_delay(report, READ, self._store.url):
                    await self._host.in_thread(self._read_tip, history_cluster(self.history), "")
            except ArchiveError as error:
                report(READ, error)
                changed_s = self._host.monotonic()  # after an outage, the others need time too
                continue
            report(READ, None)
            if await self._is_backing_up(self.history, self.tip, before):
                changed_s, pause_s = self._host.monotonic(), CALM_POLL_S
            elif (
                self.tip.stopped and self.tip.writer != self._tried
            ) or self._host.monotonic() >= changed_s + patience_s:
                self._log.info(CALLER, "no other agent is uploading; taking over")
                self._is_relieved = False

    async def wait_for_relief(self, writer: Writer) -> None:
        """Return when another agent is backing up the cluster. Of two that have started together, one goes on."""
        self.history, self.tip = "", Head()
        own, seniority = writer.head.writer, 0
        seen: dict[str, Head] = {}
        changes: Counter[str] = Counter()
        while True:
            await asyncio.sleep(TICK_S * self._host.uniform(1, 1.5))
            if not writer.written.snapshot or writer.is_split:
                continue
            try:
                others = await self._other_heads(writer)
            except ArchiveError:
                continue  # the uploads report it
            for head in others.values():
                if not await self._is_backing_up(writer.history, head, seen.get(head.writer, head)):
                    continue
                changes[head.writer] += 1
                if changes[head.writer] >= changes_to_yield(own, head) + seniority:
                    self._is_relieved = True
                    self._stand_by(writer, head)
                    return
            if others == seen:
                seniority = SENIORITY
            if not others:
                await asyncio.sleep(ALONE_S)
            seen = others

    async def _is_backing_up(self, history: str, head: Head, before: Head) -> bool:
        """Return whether a head has advanced with this agent's cluster. Without an answer, that is not known."""
        is_working = head.snapshot and not (head.stopped or head.failing() or head.verify_error)
        if not is_working or (head.revision, head.seen_us) == (before.revision, before.seen_us):
            return False
        keeps_up = head.revision > before.revision or head.revision >= self._revision
        try:
            async with self._access.client() as client:
                position = await continuity.position_of(client)
                self._revision = position.revision
                # Members can be in different terms.
                return keeps_up and not await continuity.divergence(
                    client, position, history, replace(head, raft=RaftMark())
                )
        except EtcdError, TimeoutError:
            return False
