"""The hosts on which the backup code runs. Their clocks derive from the world's true time."""

import asyncio
import json
import threading
from concurrent.futures import Executor, Future
from dataclasses import asdict
from functools import partial

from quorate.ops.backup.agent.maintenance import Job, run_job
from quorate.ops.backup.errors import ArchiveError
from quorate.ops.backup.host import Host
from quorate.ops.backup.scratch import Scratch
from tests.sim.archive.ledger import NEVER
from tests.sim.archive.loop import VirtualLoop, Worker
from tests.sim.archive.mount import View

THREAD_DELAY_S = 0.002  # at most; the order of the threads depends on the seed


class Machine(Host):
    """Runs blocking work at once, in the caller's thread."""

    def __init__(self, world, booted_us):
        self.world = world
        self.booted_us = booted_us
        self.error_us = 0  # how far the wall clock is ahead
        self.corrected_us = NEVER  # when it will be set right
        self.store = View(world, self)

    def now_us(self):
        self.world.now_us += 1
        return self.world.now_us + self.error_us

    def monotonic_ns(self):
        return (self.world.now_us - self.booted_us) * 1000

    def sleep(self, seconds):
        self.world.sleep(seconds)

    def random_id(self):
        return self.world.noise.randbytes(6).hex()

    def uniform(self, low, high):
        return self.world.noise.uniform(low, high)

    async def in_thread(self, function, *args):
        return function(*args)

    def executor(self, threads):
        return _InlineExecutor()

    async def run_child(self, module, line, update):
        return self._maintain(line)

    def _maintain(self, line):
        job = Job(**json.loads(line))
        return 0, json.dumps(asdict(run_job(job, Scratch(job.work_dir), self.store))).encode()


class ThreadedMachine(Machine):
    """Has an event loop for one process, which goes on while blocking work sleeps or hangs."""

    def __init__(self, world, booted_us):
        super().__init__(world, booted_us)
        self.loop = None
        self._workers = []
        self._is_off = False

    def boot(self):
        self.loop = VirtualLoop(self.world)

    @property
    def is_busy(self):
        return any(each.is_alive() for each in self._workers)

    def power_off(self):
        """End all threads and tasks. None of them reaches the store again."""
        self._is_off = True
        for each in self._workers:
            each.kill()
        while tasks := asyncio.all_tasks(self.loop):
            for each in tasks:
                each.cancel()
            self.loop.run_until_idle()
        self.loop.close()

    def sleep(self, seconds):
        thread = threading.current_thread()
        (thread if isinstance(thread, Worker) else self.world).sleep(seconds)

    def in_thread(self, function, *args):
        return self._start(partial(function, *args)).result

    async def run_child(self, module, line, update):
        child = self._start(partial(self._maintain, line))
        try:
            return await child.result
        finally:
            child.kill()

    def _start(self, function):
        if self._is_off:
            raise asyncio.CancelledError
        worker = Worker(self.loop, function, self.uniform(0, THREAD_DELAY_S))
        self._workers = [*filter(Worker.is_alive, self._workers), worker]
        return worker


class _InlineExecutor(Executor):
    def map(self, work, *items):
        return map(work, *items, strict=True)

    def submit(self, work, *args):
        future = Future()
        try:
            future.set_result(work(*args))
        except ArchiveError as error:
            future.set_exception(error)
        return future
