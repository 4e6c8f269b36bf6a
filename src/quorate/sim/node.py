"""A member as a simulated process, which can be started, paused, stopped, killed or powered off.

The server, Raft, WAL, database, MVCC store, lessor and services are the production code. This module adds a disk that
uses virtual time. `boot` starts the member in the process. Members communicate through the production peer transport
(`wires`), optionally with lossy delivery of single Raft messages (`messages`).
"""

import random
from collections.abc import Callable
from typing import Final

from quorate.base.units import MICROSECOND, SECOND
from quorate.interfaces import Log
from quorate.member.assembly import Assembly
from quorate.server.core import Server
from quorate.server.shared.components import ServerComponents
from quorate.sim.clock import NodeLoop
from quorate.sim.disk import PowerCut, SimDisk
from quorate.sim.environment import Environment, Violation
from quorate.sim.tuning import draw_thresholds
from quorate.wire.rpc import Router
from quorate.wire.web import HttpHandler

_STOP_NS: Final = 20 * SECOND  # a stop that takes longer has failed


class ChargedDisk(SimDisk):
    """A disk that takes time, and stalls now and then."""

    def __init__(self, rng: random.Random) -> None:
        super().__init__(0)
        self.rng = rng
        self.loop: NodeLoop | None = None
        self.sync_ns = 500 * MICROSECOND
        self.stall = 0.0
        self.stall_ns = 0
        self.slow_ns = 0  # added to every fsync
        self.paused_until_ns = 0  # no fsync ends before this time
        self.failed = False  # an error was injected, so the process is allowed to exit
        self.erred = False  # the error was raised, but may not have reached the loop from the worker yet
        self.bytes_per_s = 0  # shared by the fsyncs of all files; 0: unlimited
        self._free_ns = 0

    def write_back(self, size: int) -> None:
        if self.loop is not None and self.bytes_per_s:
            now_ns = self.loop.monotonic_ns()
            self._free_ns = max(self._free_ns, now_ns) + size * SECOND // self.bytes_per_s
            self.loop.spend(self._free_ns - now_ns)

    def step(self, kind: str, path: str) -> float:
        loop = self.loop
        if loop is not None and kind == "sync":
            cost_ns = self.sync_ns + int(self.rng.random() * self.sync_ns)
            if self.stall and self.rng.random() < self.stall:
                cost_ns += int(self.rng.random() * self.stall_ns)
            loop.spend(cost_ns + self.slow_ns + max(0, self.paused_until_ns - loop.monotonic_ns()))
        try:
            return super().step(kind, path)
        except OSError:
            self.erred = True
            raise


class Lines(Log):
    """Sends a member's server log to the simulator's log of recent events."""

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
    """One member, across restarts."""

    def __init__(
        self, environment: Environment, name: str, url: str, boot: Callable[[], None], look: Callable[[], None]
    ) -> None:
        """`boot` starts the member in a new process. `look` is called after each of the process's events."""
        self.name = name
        self.url = url or f"http://{name}:2380"  # a successor has its predecessor's
        self.rng = environment.stream(f"node {name}")
        self.disk = ChargedDisk(environment.stream(f"disk {name}"))
        self.calls: dict[object, Callable[[], None]] = {}  # calls in flight, with the function that aborts each
        self.on_end: Callable[[bool], None] | None = None  # closes the sockets; the argument is `silently`
        self.member_id = 0
        self.starts = 0
        self.alive = False
        self.gone = False  # removed or abandoned; never started again
        self.joining = False  # not one of the initial members
        self.loop = NodeLoop(environment.clock, self.rng, self._stopped)
        self.loop.dead = True
        self.assembly: Assembly | None = None
        self.components: ServerComponents | None = None
        self.server: Server | None = None
        self.peer_handler: HttpHandler | None = None  # of a running server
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
            return  # the member has not been added yet, and may never be
        self.starts += 1
        self.alive = True
        environment.listening[self.url] = self.name
        self.loop = NodeLoop(environment.clock, self.rng, self._stopped)
        self.loop.event_ns = environment.plan.event_ns
        if environment.plan.small_share:
            self.loop.thresholds = draw_thresholds(self.rng, environment.plan.small_share)
        if environment.plan.admission_bytes:
            self.loop.thresholds.admission_bytes = environment.plan.admission_bytes
        self.loop.job_wait_ns = self._job_wait_ns
        self.loop.after_event = self._look
        self.disk.loop = self.loop
        environment.say(f"{self.name} starts")
        self.loop.call(self._boot)

    def _job_wait_ns(self) -> int:
        return int(self.rng.random() * self._environment.plan.job_ns)

    def member(self) -> tuple[Server, ServerComponents]:
        """Return the running server and its components."""
        assert self.server is not None
        assert self.components is not None
        return self.server, self.components

    @property
    def stopping(self) -> bool:
        return self.assembly is not None and self.assembly.stopping

    def removed(self) -> None:
        """Handle the member's notice that it was removed."""
        self._environment.say(f"{self.name} is removed")
        self.gone = True

    def leave(self) -> None:
        """Stop a member that has left its cluster."""
        if self.member_id not in self._environment.membership.removed:
            raise Violation(f"{self.name} left the cluster although it was not removed")
        self.stop(lambda: None)

    def _stopped(self, error: BaseException) -> None:
        """The process exited on its own."""
        self._look()  # clients may have seen the results of its last event-loop iteration
        if isinstance(error, PowerCut):
            self._environment.say(f"{self.name} loses power in the midst of {error}")
            self._power_cut()
            return
        if self.disk.moved and isinstance(error, FileNotFoundError):
            self.kill()
            return
        if self.disk.failed and isinstance(error, OSError):
            self._environment.say(f"{self.name} stops: {error}")
            if self._environment.plan.cut_after_failure:
                self._power_cut()
            else:
                # The unsynced pages are now marked clean. The next process sees them until a power cut.
                self._end()
                self.disk.kill()
                self.disk.failed = self.disk.erred = False
            return
        raise Violation(f"{self.name} stopped: {error!r}") from error

    def crash(self) -> None:
        """Cut the power. Unsynced data is lost or torn, and a worker's job may be partly done."""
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
        """Cut the power during one of the next disk operations."""
        if self.alive:
            self.disk.stop_at(self.disk.operations + operations)

    def stop(self, then: Callable[[], None]) -> None:
        """Stop the process as SIGTERM does: it transfers leadership, finishes its work and closes its files."""
        assembly, loop = self.assembly, self.loop
        if assembly is None or self.server is None or self.stopping:
            return
        self._environment.say(f"{self.name} is told to stop")

        def stopped() -> None:
            self._environment.clock.later(0, over)

        def over() -> None:
            if self.alive and self.loop is loop:
                self.kill()
                then()

        def late() -> None:
            if self.alive and self.loop is loop and not loop.paused and not self.disk.stall and not self.disk.slow_ns:
                raise Violation(f"{self.name} did not stop")
            over()

        self._environment.clock.later(0, lambda: loop.call(lambda: assembly.stop(stopped)))
        self._environment.clock.later(_STOP_NS, late)

    def _power_cut(self) -> None:
        self._end(silently=self.rng.random() < 0.5)
        self.disk.crash(self.rng)
        self.disk.failed = self.disk.erred = False

    def kill(self) -> None:
        """Kill the process as SIGKILL does. The page cache survives."""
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
        self.disk.moved = False
        self.server = None
        self.components = None
        self.peer_handler = None
        for break_off in list(self.calls.values()):
            break_off()
        self.calls.clear()

    def repair(self) -> None:
        """Clear the machine's faults and make sure that the process is running."""
        self.disk.stall = 0.0
        self.disk.slow_ns = self.disk.paused_until_ns = 0
        if self.disk.erred or self.disk.moved:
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
