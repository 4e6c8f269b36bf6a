"""Drives the real agent through the simulated year, with a copy of its main loop that can skip idle seconds."""

from contextlib import aclosing, closing, suppress

from quorate.client.errors import EtcdError
from quorate.interfaces import NullLog
from quorate.ops.backup.agent.agent import Agent
from quorate.ops.backup.agent.observer import Observer
from quorate.ops.backup.agent.rivals import Rivals
from quorate.ops.backup.agent.settings import START
from quorate.ops.backup.agent.start import prune_full_store
from quorate.ops.backup.agent.upkeep import Upkeep
from quorate.ops.backup.errors import ArchiveError, RefusedError
from tests.sim.archive.client import FakeClient
from tests.sim.archive.loop import VirtualLoop


class Process:
    """An agent process on a machine. It acts only in `tick` and `stop`."""

    def __init__(self, world, cluster, machine, settings, member):
        self.world = world
        self.cluster = cluster
        self.machine = machine
        self.client = FakeClient(world, cluster, member)
        self.agent = Agent(self.client, settings, NullLog(), machine.store)
        self.writer = self.upkeep = self._feed = self._observer = self._rivals = None
        self.is_admitted = False  # to `world.store`, and not to one in its place
        self.refusal = ""

    def tick(self, verify=False):
        """Do what the agent does in one second."""
        self._run(self._tick(verify))

    def stop(self, crash):
        if self.writer is not None and not crash:
            self.writer.head.stopped = True
            self._run(self._attempt("upload", self.writer.upload()))

    def _run(self, coroutine):
        with closing(VirtualLoop(self.world)) as loop:
            task = loop.create_task(coroutine)
            loop.run_until_idle()
        assert task.done(), "the agent waits for something that the model does not provide"
        task.result()

    async def _tick(self, verify):
        if self.writer is None:
            await self._attempt(START, self._start())
        if self.writer is not None:
            await self._poll()
            await self._take_snapshot()
            if verify:
                await self._verify()
            await self._upload()
            if verify or len(self.world.processes) > 1:
                await self._check_rivals()

    async def _check_rivals(self):
        now_us = self.world.now_us
        is_chosen = await self._rivals.check()
        self.world.now_us = now_us  # see `_poll`
        if is_chosen:
            await self.agent._stop(self.writer)
            self.world.ledgers[self.writer.history].is_watched = False
            self.writer = self.agent._writer = None

    async def _attempt(self, activity, work, reports_success=True):
        try:
            await work
        except RefusedError as error:
            self.refusal = str(error)
        except (ArchiveError, EtcdError) as error:
            self.agent._report(activity, error)
        else:
            if reports_success:
                self.agent._report(activity, None)

    async def _upload(self):
        async def upload():
            if successor := await self.agent._upload_once(self.writer):
                self.agent._failing.clear()
                await self._use(successor)

        await self._attempt(START, upload(), reports_success=False)

    async def _start(self):
        await self._use(await self.agent._start_writer())

    async def _use(self, writer):
        self.writer = self.agent._writer = writer
        self.is_admitted = writer.store.anchor in self.world.store.objects
        self.world.admitted(self, writer.history)
        self.upkeep = Upkeep(self.client, writer, NullLog(), self.agent._report)
        self._rivals = Rivals(self.client, writer, NullLog())
        self._feed = await self.agent._resume(self.client, writer)
        assert self._feed, "an admitted cluster cannot resume"
        self._observer = Observer(self.client, self.client, writer)

    async def _poll(self):
        writer, world = self.writer, self.world
        if writer.revision < self.cluster.revision:
            async with aclosing(self._feed.revisions()) as stream:
                await writer.add_revisions(await anext(stream))
        # The recorded seeds depend on every microsecond and on the number of segments. So a poll takes 1 us, however
        # often it reads the clock, and the observer's frames are not released.
        end_us = world.now_us + 1
        await self._observer.poll()
        world.now_us = end_us
        if writer.revision != writer.head.revision or writer.is_failing:
            await self._upload()
        if self.writer is not writer:
            await self._poll()

    async def _take_snapshot(self):
        if reason := self.upkeep.next_snapshot(self._observer.auth):
            await self._attempt("take a snapshot", self.upkeep._take_snapshot(self._observer, reason))

    async def _verify(self):
        await self.upkeep._check_snapshot()
        with suppress(ArchiveError):
            await self.writer.tidy()
        await self.upkeep.check_findings()
        if self.agent._is_full.is_set():
            self.agent._is_full.clear()
            await prune_full_store(self.writer)
        await self._take_snapshot()
        if self.upkeep._should_verify():
            await self.upkeep._verify()
