"""Drives the real agent. Only its endless loops are replaced, so that idle seconds can be skipped."""

from __future__ import annotations

import sys
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import cache

import pytest

from quorate.interfaces import NullLog
from quorate.ops.backup import database, host, objects, records, store
from quorate.ops.backup.agent import continuity, maintenance, snapshots, upkeep
from quorate.ops.backup.agent.agent import Agent
from quorate.ops.backup.agent.feed import Revisions
from quorate.ops.backup.agent.start import prune_full_store
from quorate.ops.backup.errors import ArchiveError, RefusedError
from tests.sim.archive.cluster import Cluster


class Process:
    """An agent process on a machine."""

    def __init__(self, world, cluster, machine, settings):
        self.world = world
        self.cluster = cluster
        self.machine = machine
        self.agent = Agent(cluster, settings, NullLog())
        self.writer = self.upkeep = None
        self.is_admitted = False  # to `world.store`, and not to one in its place
        self.refusal = ""

    def tick(self, verify=False):
        """Do what the agent does in one second."""
        with self.world.running_on(self.machine):
            if self.writer is None:
                self._attempt("start backing up", self._start())
            if self.writer is not None:
                self._poll()
                self._take_snapshot()
                if verify:
                    self._verify()
                self._upload()

    def stop(self):
        if self.writer is not None:
            with self.world.running_on(self.machine):
                self.writer.head.stopped = True
                self._attempt("upload", self.writer.upload())

    def _attempt(self, activity, work, reports_success=True):
        try:
            run(work)
        except RefusedError as error:
            self.refusal = str(error)
        except ArchiveError as error:
            self.agent._report(activity, error)
        else:
            if reports_success:
                self.agent._report(activity, None)

    def _upload(self):
        async def upload():
            if successor := await self.agent._upload_once(self.writer):
                self.agent._failing.clear()
                await self._use(successor)

        self._attempt("start backing up", upload(), reports_success=False)

    async def _start(self):
        await self._use(await self.agent._start_writer())

    async def _use(self, writer):
        self.writer = self.agent._writer = writer
        self.is_admitted = writer.store.anchor in self.world.store.objects
        self.world.admitted(self)
        self.upkeep = upkeep.Upkeep(self.cluster, self.writer, NullLog(), self.agent._report)
        assert await self.agent._resume(self.cluster, self.writer), "an admitted cluster cannot resume"

    def _poll(self):
        writer, cluster = self.writer, self.cluster
        if events := [cluster.events[each] for each in range(writer.revision + 1, cluster.revision + 1)]:
            data = b"".join(events)
            run(writer.add_revisions(Revisions(cluster.revision, data, len(data) - len(events[-1]), {})))
        writer.head.addresses, writer.auth = [cluster.address], cluster.auth
        writer.mark(writer.now(), records.RaftMark(cluster.term, cluster.index, cluster.revision))
        if writer.revision != writer.head.revision or writer.is_failing:
            self._upload()
        if self.writer is not writer:
            self._poll()

    def _take_snapshot(self):
        if reason := self.upkeep.next_snapshot(self.cluster.auth):
            self._attempt("take a snapshot", self.upkeep._take_snapshot(self.cluster, reason))

    def _verify(self):
        run(self.upkeep._check_snapshot())
        with suppress(ArchiveError):
            run(self.writer.tidy())
        run(self.upkeep.check_findings())
        if self.agent._is_full.is_set():
            self.agent._is_full.clear()
            run(prune_full_store(self.writer))
        self._take_snapshot()
        if self.upkeep._should_verify():
            run(self.upkeep._verify())


def run(coroutine):
    """Run a coroutine that never has to wait."""
    with suppress(StopIteration):
        coroutine.send(None)
        raise AssertionError("the agent waits for something that the model does not provide")


class _InlineExecutor(Executor):
    def __init__(self, *args, **kwargs):
        pass

    def map(self, work, *items):
        return map(work, *items)

    def submit(self, work, *args):
        future = Future()
        try:
            future.set_result(work(*args))
        except ArchiveError as error:
            future.set_exception(error)
        return future


async def _inline(work, *args, **kwargs):
    return work(*args, **kwargs)


@contextmanager
def virtualized(world):
    """Give the backup modules the world's clocks, store and random numbers, and run their threads inline."""

    async def take_snapshot(cluster, writer, reason):
        if world.snapshots_fail:
            raise ArchiveError("the work directory is full")
        with writer.scratch.file() as file:
            cluster.save(file)
            return await snapshots.upload_snapshot(writer, file, writer.now(), reason, writer.revision)

    substitutes = {
        id(sys.modules["time"]): world,
        id(sys.modules["secrets"]): world,
        id(ThreadPoolExecutor): _InlineExecutor,
        id(host.in_thread): _inline,
        id(store.open_store): lambda *args, **kwargs: world.mount,
        id(upkeep._run_child): lambda _, job: _inline(maintenance.run_job, job),
        id(snapshots.take_snapshot): take_snapshot,
        id(continuity.position_of): Cluster.position_of,
        id(continuity.is_compacted): Cluster.is_compacted,
        id(continuity.read_change_hash): Cluster.read_change_hash,
        # These depend only on their arguments, and would take most of the time.
        **{id(each): cache(each) for each in (objects.parse_name, objects.json_time, records.decode_record)},
    }
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(database, "PARTITIONS", 1)
        for module in [each for name, each in sys.modules.items() if name.startswith("quorate.ops.backup.")]:
            for name, value in vars(module).items():
                if id(value) in substitutes:
                    patch.setattr(module, name, substitutes[id(value)])
        yield
