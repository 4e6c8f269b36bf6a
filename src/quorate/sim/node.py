"""A member as a process: it starts from its disk, runs, is paused, killed or cut off from power, and starts again.

The server, raft, write-ahead log, database, MVCC, lessor and services are the real ones. What is ours here: the disk
that charges time. How a process becomes a member is in `boot`. Between members is the real peer room (`wires`), with or
without a network that loses single messages of raft's (`messages`).
"""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Final

from quorate.base.units import MICROSECOND, MILLISECOND
from quorate.interfaces import Log
from quorate.server.core import Server
from quorate.server.shared.parts import ServerParts
from quorate.sim.clock import NodeLoop
from quorate.sim.disk import PowerCut, SimDisk
from quorate.sim.environment import Environment, Violation
from quorate.wire.rpc import Router

_STOP_NS: Final = 20_000 * MILLISECOND  # a stop that takes longer has failed


class ChargedDisk(SimDisk):
    """A disk that takes time, and stalls now and then."""

    def __init__(self, rng: random.Random) -> None:
        super().__init__(0)
        self.rng = rng
        self.loop: NodeLoop | None = None
        self.sync_ns = 500 * MICROSECOND
        self.stall = 0.0
        self.stall_ns = 0
        self.failed = False  # an error was planned: the process may end of it
        self.erred = False  # it has come, and may still be on its way from the worker to the loop

    def step(self, kind: str, path: str) -> float:
        loop = self.loop
        if loop is not None and kind == "sync":
            cost_ns = self.sync_ns + int(self.rng.random() * self.sync_ns)
            if self.stall and self.rng.random() < self.stall:
                cost_ns += int(self.rng.random() * self.stall_ns)
            loop.spend(cost_ns)
        try:
            return super().step(kind, path)
        except OSError:
            self.erred = True
            raise


class Lines(Log):
    """The member's log goes to the world's record of the last events."""

    def __init__(self, environment: Environment, name: str) -> None:
        self._environment = environment
        self._name = name

    def debug(self, caller: str, msg: str, **fields: object) -> None:
        """Drop the line."""

    def info(self, caller: str, msg: str, **fields: object) -> None:  # noqa: ARG002
        self._environment.log_line(self._name, "info", msg, fields)

    def warn(self, caller: str, msg: str, **fields: object) -> None:  # noqa: ARG002
        self._environment.log_line(self._name, "warn", msg, fields)

    def error(self, caller: str, msg: str, **fields: object) -> None:  # noqa: ARG002
        self._environment.log_line(self._name, "error", msg, fields)


class Node:
    """One member, over all its processes."""

    def __init__(
        self, environment: Environment, name: str, url: str, boot: Callable[[], None], look: Callable[[], None]
    ) -> None:
        """`boot` makes a member of a process that has started; `look` is called after each event there."""
        self.name = name
        self.url = url or f"http://{name}:2380"  # a successor has its predecessor's
        self.rng = environment.stream(f"node {name}")
        self.disk = ChargedDisk(environment.stream(f"disk {name}"))
        self.calls: dict[object, Callable[[], None]] = {}  # under way, and what breaks them off
        self.on_end: Callable[[bool], None] | None = None  # closes the sockets; `silently` when the power has gone
        self.member_id = 0
        self.starts = 0
        self.alive = False
        self.gone = False  # removed from the cluster, or given up: never started again
        self.joining = False  # not one of the initial members
        self.booted_ns = 0
        self.loop = NodeLoop(environment.clock, self.rng, self._stopped)
        self.loop.dead = True
        self.parts: ServerParts | None = None
        self.server: Server | None = None
        self.router = Router()
        self.lines = Lines(environment, name)
        self._environment = environment
        self._boot = boot
        self._look = look

    # -- Life

    def start(self) -> None:
        """Start the process. It may die at once."""
        environment = self._environment
        if self.alive or self.gone or self.url in environment.listening:
            return
        if self.joining and self.member_id == 0 and not environment.membership.has(self.url):
            return  # nobody knows yet whether it will ever be a member
        self.starts += 1
        self.alive = True
        environment.listening[self.url] = self.name
        self.booted_ns = environment.clock.now_ns
        self.loop = NodeLoop(environment.clock, self.rng, self._stopped)
        self.loop.event_ns = environment.plan.event_ns
        self.loop.job_wait_ns = self._job_wait_ns
        self.loop.after_event = self._look
        self.disk.loop = self.loop
        environment.say(f"{self.name} starts")
        self.loop.call(self._boot)

    def _job_wait_ns(self) -> int:
        return int(self.rng.random() * self._environment.plan.job_ns)

    def member(self) -> tuple[Server, ServerParts]:
        """Return what the process has become, while it is a member."""
        assert self.server is not None
        assert self.parts is not None
        return self.server, self.parts

    def removed(self) -> None:
        """The member has heard that it was removed, and stops."""
        if self.gone:
            return
        self._environment.say(f"{self.name} is removed")
        self.gone = True
        loop = self.loop
        self._environment.clock.later(500 * MILLISECOND, lambda: self._leave(loop))

    def _leave(self, loop: NodeLoop) -> None:
        if self.member_id not in self._environment.membership.removed:
            raise Violation(f"{self.name} leaves the cluster, and nobody has removed it")
        if self.alive and self.loop is loop:
            self.kill()

    def _stopped(self, error: BaseException) -> None:
        """The process ended by itself."""
        self._look()  # what it did in its last turn may have been told to clients
        if isinstance(error, PowerCut):
            self._environment.say(f"{self.name} loses power in the midst of {error}")
            self._power_cut()
            return
        if self.disk.failed:
            self._environment.say(f"{self.name} stops: {error}")
            if self._environment.plan.cut_after_failure:
                self._power_cut()
            else:
                # What could not be synced looks clean now, and the next process sees it until the power goes.
                self._end()
                self.disk.kill()
                self.disk.failed = self.disk.erred = False
            return
        raise Violation(f"{self.name} stopped: {error!r}") from error

    def crash(self) -> None:
        """Cut the power: what was not synced is lost, or torn. A worker's job may be done by half."""
        if not self.alive:
            return
        jobs = [worker.job for worker in self.loop.workers if worker.job is not None]
        if jobs and self.rng.random() < 0.7:
            self.disk.stop_at(self.disk.operations + 1 + self.rng.randrange(12))
            try:
                for job in self.rng.sample(jobs, len(jobs)):
                    self.loop.run_worker(job)
            except PowerCut:
                pass
        self._environment.say(f"{self.name} loses power")
        self._power_cut()

    def crash_soon(self, operations: int) -> None:
        """Cut the power in the midst of one of the next operations of the disk."""
        if self.alive:
            self.disk.stop_at(self.disk.operations + operations)

    def stop(self, then: Callable[[], None]) -> None:
        """End the process as SIGTERM does: it hands over, finishes, and closes its files."""
        server, loop = self.server, self.loop
        if server is None or server.raft.stopping:
            return
        self._environment.say(f"{self.name} is told to stop")

        def stopped() -> None:
            self._environment.clock.later(0, over)

        def over() -> None:
            if self.alive and self.loop is loop:
                self.kill()
                then()

        def late() -> None:
            if self.alive and self.loop is loop and not loop.paused and not self.disk.stall:
                raise Violation(f"{self.name} does not stop")
            over()

        loop.call(lambda: server.stop(stopped))
        self._environment.clock.later(_STOP_NS, late)

    def _power_cut(self) -> None:
        self._end(silently=self.rng.random() < 0.5)
        self.disk.crash(self.rng)
        self.disk.failed = self.disk.erred = False

    def kill(self) -> None:
        """End the process alone, as SIGKILL does; the page cache stays."""
        if self.alive:
            self._environment.say(f"{self.name} is killed")
            self._end()
            self.disk.kill()

    def _end(self, silently: bool = False) -> None:
        self.alive = False
        del self._environment.listening[self.url]
        self.loop.die()
        if self.on_end is not None:
            self.on_end(silently)
            self.on_end = None
        self.server = None
        self.parts = None
        for break_off in list(self.calls.values()):
            break_off()
        self.calls.clear()

    def repair(self) -> None:
        """Let the machine be well from now on, and the process run."""
        self.disk.stall = 0.0
        if self.disk.erred:
            self.crash()
        self.disk.failed = False
        self.disk.no_faults()
        self.resume()
        self.start()

    def pause(self) -> None:
        if self.alive:
            self._environment.say(f"{self.name} is paused")
            self.loop.pause()

    def resume(self) -> None:
        if self.loop.paused:
            self._environment.say(f"{self.name} goes on")
            self.loop.resume()
