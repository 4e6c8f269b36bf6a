"""Chooses which of the members' agents uploads. No lock is needed, because two agents at once only duplicate objects.

The leader's agent always uploads. Another one does so only while no head in the archive is changing, for example
because the leader cannot reach the store. Agents compare no clocks: each measures for itself how long a head has stayed
the same.
"""

import asyncio
from collections import Counter
from typing import Final

from quorate.client.aio import Client
from quorate.client.errors import EtcdError
from quorate.interfaces import Log
from quorate.ops.backup.agent.continuity import addresses_of
from quorate.ops.backup.agent.settings import CALLER, STALE_S, START, TICK_S
from quorate.ops.backup.agent.waiting import Report, reporting_delay, wait_at_most
from quorate.ops.backup.agent.writer import Writer
from quorate.ops.backup.catalog import history_names, read_tip
from quorate.ops.backup.errors import ArchiveError
from quorate.ops.backup.journal import OVERLAP_US, newest_head, read_heads_after
from quorate.ops.backup.objects import history_cluster
from quorate.ops.backup.records import Head
from quorate.ops.backup.store import Store
from quorate.ops.probe.access import Access

READ: Final = "read the archive"
RETRY_S: Final = 0.25  # while the member does not answer
ARCHIVE_POLL_S: Final = 2 * TICK_S
CALM_POLL_S: Final = 5 * TICK_S  # while another agent is uploading; stores charge as much for a listing as for a write
CHANGES_TO_YIELD: Final = 3  # see `wait_for_relief`


class Standby:
    """The view of one member's agent. `access` must lead to that member only."""

    def __init__(self, access: Access, store: Store, log: Log) -> None:
        self._access = access
        self._store = store
        self._host = store.host
        self._log = log
        self.leader_changed = asyncio.Event()
        self.history = ""
        self._tried = ""  # the last stopped writer that this agent has tried to take over from, or its own
        self.tip = Head()  # of the agent that is uploading

    async def wait_for_turn(self, report: Report) -> None:
        """Return when this agent should upload."""
        changed_s = read_at_s = self._host.monotonic()
        patience_s = STALE_S + self._host.uniform(0, 2 * TICK_S)
        async with self._access.client() as client:
            while True:
                is_leader, can_serve, cluster_id = await _role(client)
                if is_leader:
                    return
                if cluster_id and self._host.monotonic() >= read_at_s:
                    read_at_s, before = self._host.monotonic() + ARCHIVE_POLL_S, self.tip
                    try:
                        with reporting_delay(report, READ, self._store.url):
                            await self.read_tip(client, cluster_id)
                    except ArchiveError as error:
                        report(READ, error)
                        changed_s = self._host.monotonic()  # after an outage, the others need time too
                        continue
                    report(READ, None)
                    if self.tip.stopped and self.tip.writer != self._tried and can_serve:
                        self._tried = self.tip.writer
                        self._log.info(CALLER, "the uploading agent has stopped; taking over")
                        return
                    if self.tip != before or not can_serve:
                        changed_s = self._host.monotonic()
                        if before.writer and can_serve:
                            read_at_s = changed_s + CALM_POLL_S
                            report(START, None)
                    elif self._host.monotonic() >= changed_s + patience_s:
                        self._log.info(CALLER, "no other agent is uploading; taking over")
                        return
                await self._wait_for_leader_change(read_at_s - self._host.monotonic() if cluster_id else RETRY_S)

    async def _wait_for_leader_change(self, timeout_s: float) -> None:
        await wait_at_most(timeout_s, self.leader_changed)
        self.leader_changed.clear()

    async def read_tip(self, client: Client, cluster_id: int) -> None:
        """Update `tip`. While an agent is writing, that takes one short listing and one download."""
        await self._host.in_thread(self._read_tip, cluster_id, await _address(client))

    def _read_tip(self, cluster_id: int, address: str) -> None:
        later = read_heads_after(self._store, self.history, self.tip.steady_us) if self.tip.writer else []
        if running := [each for each in later if not each.stopped and each.is_at(address)]:
            self.tip = newest_head(running)
        elif names := [each for each in history_names(self._store) if history_cluster(each) == cluster_id]:
            tips = [(name, read_tip(self._store, name)) for name in names]
            tips = [each for each in tips if each[1].is_at(address)] or tips  # a copy has the same cluster ID
            history, tip = max(tips, key=lambda each: max(each[1].seen_us, each[1].begun_us))
            if history != self.history or tip.revision >= self.tip.revision:  # otherwise this is an older store
                self.history, self.tip = history, tip

    async def wait_for_relief(self, writer: Writer) -> None:
        """Return when this member is not the leader, and another agent is uploading.

        Two followers that took over together must not both stand by. The one with the higher writer ID does so at the
        first change of the other's head, and the other one only after several changes.
        """
        own = writer.head.writer
        seen: dict[str, Head] = {}
        changes: Counter[str] = Counter()
        async with self._access.client() as client:
            while True:
                await asyncio.sleep(TICK_S * self._host.uniform(1, 1.5))
                if (await _role(client))[0]:
                    seen, changes = {}, Counter()
                    await self._wait_for_leader_change(CALM_POLL_S)
                    continue
                try:
                    others = await self._other_heads(writer)
                except ArchiveError:
                    continue  # the uploads report it
                for head in others.values():
                    changes[head.writer] += seen.get(head.writer, head) != head and head.snapshot != ""
                    if changes[head.writer] >= changes_to_yield(own, head):
                        self._stand_by(writer, head)
                        return
                seen = others

    async def _other_heads(self, writer: Writer) -> dict[str, Head]:
        """Return the recent heads of the other writers, by their IDs."""
        since_us, own = writer.now().steady_us - OVERLAP_US, writer.head.writer
        heads = await self._host.in_thread(read_heads_after, self._store, writer.history, since_us, own)
        return {head.writer: head for head in heads}

    def _stand_by(self, writer: Writer, other: Head) -> None:
        self.history, self.tip, self._tried = writer.history, other, writer.head.writer
        self._log.info(CALLER, "another agent is uploading; standing by", agent=other.agent)


def changes_to_yield(own: str, other: Head) -> int:
    """Return how often another writer's head must change before the writer with the ID `own` stands by."""
    return 1 if other.writer < own else CHANGES_TO_YIELD


async def _address(client: Client) -> str:
    """Return the member's address, or "" if it does not answer."""
    try:
        return (await addresses_of(client))[0]
    except EtcdError:
        return ""


async def _role(client: Client) -> tuple[bool, bool, int]:
    """Return whether the member is the leader, whether it could serve an agent, and its cluster's ID or 0."""
    try:
        status = await client.status(timeout_s=TICK_S)
    except EtcdError:
        return False, False, 0
    header = status.header
    return status.leader == header.member_id, status.leader != 0 and not status.isLearner, header.cluster_id
