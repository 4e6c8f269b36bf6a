"""Applies the rule of `sched.pacing` to snapshots and test restores, beside any etcd.

The agent is a client, so it knows only what a client sees. Clients count as active while the revision rises. Their
delay is that of a linearizable read, which waits for the member's event loop and for a WAL fsync in progress.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from itertools import count
from typing import Final

from quorate.client.errors import EtcdError
from quorate.ops.backup.agent.paced_scratch import PacedScratch
from quorate.ops.backup.agent.writer import Writer
from quorate.ops.probe.access import Access
from quorate.sched.pacing import Pace, Pacer
from quorate.server.shared.config import DEFAULT_QUOTA_BYTES

PROBE_S: Final = 0.1
PROBES_PER_STATUS: Final = 10


class Pacing:
    """Follows the cluster for one writer."""

    def __init__(self, access: Access, writer: Writer) -> None:
        self._access = access
        self._writer = writer
        self._host = writer.host
        self._pacer = Pacer()
        self._revision = 0  # of the latest probe, which is often ahead of the watch

    def note_activity(self) -> None:
        """Call this once a second, so that new work starts at the right pace."""
        self._pacer.note_requests(self._host.monotonic_ns(), max(self._revision, self._writer.revision))

    @asynccontextmanager
    async def paced(
        self, period_ns: int, holds_space: bool, is_awaited: Callable[[], bool]
    ) -> AsyncIterator[tuple[PacedScratch, Pace]]:
        """Yield a work directory whose share of the time follows a new pace."""
        if holds_space:
            self._pacer.note_size(0, 0, 0)  # the sizes of the previous snapshot are outdated
        scratch = PacedScratch(self._writer.settings.work_dir, self._host)
        pace = Pace(self._pacer, self._host.monotonic_ns(), period_ns, holds_space)

        async def follow() -> None:  # apart from the probes: a member that does not respond may wait for the snapshot
            while True:
                self.note_activity()
                pace.awaited = is_awaited()
                scratch.share = pace.share(self._host.monotonic_ns())
                await asyncio.sleep(PROBE_S)

        tasks = [asyncio.create_task(follow()), asyncio.create_task(self._probe(pace))]
        try:
            yield scratch, pace
        finally:
            scratch.share = 1.0  # for a thread that outlives its canceled task
            for task in tasks:
                task.cancel()

    async def _probe(self, pace: Pace) -> None:
        """Measure on another connection, because the snapshot fills one, and the watch pauses the other."""
        async with self._access.client() as client:
            for number in count():
                begun_ns = self._host.monotonic_ns()
                if self._pacer.is_active():
                    with suppress(EtcdError):  # the agent's polls report it
                        self._revision = (await client.range(b"\0", count_only=True)).header.revision
                    now_ns = self._host.monotonic_ns()
                    self._pacer.note_delay(now_ns, now_ns - begun_ns)
                if pace.holds_space and number % PROBES_PER_STATUS == 0:
                    with suppress(EtcdError):
                        status = await client.status()
                        quota_bytes = status.dbSizeQuota or DEFAULT_QUOTA_BYTES  # etcd reports it since 3.6
                        self._pacer.note_size(status.dbSizeInUse, status.dbSize, quota_bytes)
                await asyncio.sleep(PROBE_S)
