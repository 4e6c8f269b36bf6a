"""Virtual time: one event heap for the whole simulation, and one event loop for each simulated process.

    Clock:     (time, number) -> call; nothing happens between two events
    NodeLoop:  a busy-until time, a backlog while paused or busy, `soon` calls after each event, and two workers

A process uses time only for disk waits (`spend`) and a small amount per event. While it is busy or paused, its events
queue in order. When it dies, its events are dropped, and a restart creates a new loop.

A worker runs a job in one piece after a random delay, so whatever the loop does during the delay happens before the
job. Disk time used by the job delays its `done` callback. A crash during the delay may run part of the job first (see
Node.crash).
"""

import random
import zlib
from collections import deque
from collections.abc import Callable
from heapq import heappop, heappush
from typing import Any, Final

from quorate.base.units import MICROSECOND, SECOND
from quorate.errors import LocalDamageError
from quorate.interfaces import Done, Loop, Timer
from quorate.sched.thresholds import Thresholds, use_thresholds
from quorate.sim.disk import PowerCut

EPOCH_NS: Final = 1_700_000_000 * SECOND

Job = Callable[[], object]


class Clock:
    """The virtual time, the pending events, and the rolling trace hash."""

    def __init__(self) -> None:
        self.now_ns = 1_000 * SECOND
        self.events = 0
        self.trace = 0
        self._heap: list[tuple[int, int, Event]] = []
        self._number = 0

    def at(self, when_ns: int, call: Callable[[], None]) -> Event:
        """Call at a time, but not before now."""
        event = Event(call)
        self._number += 1
        heappush(self._heap, (when_ns if when_ns > self.now_ns else self.now_ns, self._number, event))
        return event

    def later(self, delay_ns: int, call: Callable[[], None]) -> Event:
        return self.at(self.now_ns + delay_ns, call)

    def step(self) -> bool:
        """Run the next event. Return False if there is none."""
        while self._heap:
            when_ns, _, event = heappop(self._heap)
            call = event.call
            if call is None:
                continue
            self.now_ns = when_ns
            self.events += 1
            call()
            return True
        return False

    def run_until(self, when_ns: int) -> None:
        """Run all events that are due by `when_ns`."""
        while self._heap and self._heap[0][0] <= when_ns:
            self.step()
        self.now_ns = max(self.now_ns, when_ns)

    def note(self, data: bytes) -> None:
        """Add data to the trace hash."""
        self.trace = zlib.crc32(data, self.trace ^ (self.now_ns & 0xFFFFFFFF))


class Event(Timer):
    """A call to be made."""

    def __init__(self, call: Callable[[], None]) -> None:
        self.call: Callable[[], None] | None = call

    def cancel(self) -> None:
        self.call = None


class PlantedBugError(Exception):
    """The only internal error that does not fail a run, if the member survives it."""


class NodeLoop(Loop):
    """The loop of one process, from its start to its death."""

    def __init__(self, clock: Clock, rng: random.Random, on_stop: Callable[[BaseException], None]) -> None:
        """`on_stop` receives what ended the process: a PowerCut during a disk operation, or a fatal error."""
        super().__init__()
        self.clock = clock
        self.rng = rng
        self.wall_offset_ns = 0
        self.event_ns = 20 * MICROSECOND
        self.job_wait_ns: Callable[[], int] = int  # nothing
        self.thresholds = Thresholds()
        self.dead = False
        self.paused = False
        self.after_event: Callable[[], None] | None = None
        self.workers = (Worker(self), Worker(self))  # one for WAL fsyncs, one for all other jobs
        self._on_stop = on_stop
        self._busy_until_ns = 0
        self._backlog: deque[Callable[[], None]] = deque()
        self._wake_at_ns = 0  # when the backlog is processed next; 0 if not scheduled
        self._soon: deque[Callable[[], None]] = deque()
        self._in_worker = False
        self._worker_ns = 0

    # -- The Loop interface

    def monotonic_ns(self) -> int:
        """Return the virtual time plus the time that this process has spent in the current event."""
        if self._in_worker:
            return self.clock.now_ns + self._worker_ns
        now_ns, busy_ns = self.clock.now_ns, self._busy_until_ns
        return now_ns if now_ns > busy_ns else busy_ns

    def time_ns(self) -> int:
        """Return the wall clock, which may jump."""
        return EPOCH_NS + self.monotonic_ns() + self.wall_offset_ns

    def soon(self, call: Callable[[], None]) -> None:
        """Call after the events of this event-loop iteration."""
        self._soon.append(call)
        if len(self._soon) == 1:
            self.clock.at(self.monotonic_ns() + self.event_ns, lambda: self.call(self._run_soon))

    def later(self, delay_ns: int, call: Callable[[], None]) -> Timer:
        timer = _LoopTimer(self, call)
        self.clock.at(self.monotonic_ns() + delay_ns, timer.deliver)
        return timer

    def work[T](self, job: Callable[[], T], done: Done[T]) -> None:
        self.workers[1].add(job, done)

    def sync[T](self, job: Callable[[], T], done: Done[T]) -> None:
        self.workers[0].add(job, done)

    def sync_within[T](self, wait_ns: int, job: Callable[[], T], done: Done[T]) -> bool:
        result, error = self.run_worker(job)
        self.spend(min(wait_ns, self._worker_ns))
        if self._worker_ns > wait_ns:
            self.deliver_later(lambda: done(result, error))
            return False
        if error is not None:
            raise error
        return True

    def random_bits(self, bits: int) -> int:
        return self.rng.getrandbits(bits)

    def fatal(self, error: BaseException) -> None:
        self.die()
        self._on_stop(error)

    def report_bug(self, part: str, _effect: str, error: BaseException, _fields: dict[str, object]) -> None:
        """Fail the run in an event of its own, so that no handler of the member can hide the bug."""

        def fail() -> None:
            raise AssertionError(f"a member has survived a bug in {part}: {error!r}") from error

        if not isinstance(error, PlantedBugError):
            self.clock.later(0, fail)

    # -- Control by the simulator

    def spend(self, duration_ns: int) -> None:
        """Charge time to the running thread."""
        if self._in_worker:
            self._worker_ns += duration_ns
        else:
            self._busy_until_ns = self.monotonic_ns() + duration_ns

    def die(self) -> None:
        """Drop all pending and future events."""
        self.dead = True
        self._backlog.clear()
        self._soon.clear()
        for worker in self.workers:
            worker.jobs.clear()

    def pause(self) -> None:
        """Stop the process, as SIGSTOP does; its workers stop too."""
        self.paused = True

    def resume(self) -> None:
        """Resume a paused process and run its backlog."""
        self.paused = False
        self._plan_wake()

    def call(self, call: Callable[[], None]) -> None:
        """Deliver an event: now, or when the process is free."""
        if self.dead:
            return
        if self.paused or self._backlog or self._busy_until_ns > self.clock.now_ns:
            self._backlog.append(call)
            self._plan_wake()
            return
        self._run(call)

    def _plan_wake(self) -> None:
        if self._backlog and not self.paused and self._wake_at_ns == 0:
            self._wake_at_ns = max(self.clock.now_ns, self._busy_until_ns)
            self.clock.at(self._wake_at_ns, self._wake)

    def _wake(self) -> None:
        self._wake_at_ns = 0
        while self._backlog and not self.paused and not self.dead and self._busy_until_ns <= self.clock.now_ns:
            self._run(self._backlog.popleft())
        self._plan_wake()

    def _run(self, call: Callable[[], None]) -> None:
        outer = use_thresholds(self.thresholds)
        try:
            call()
            if self.after_event is not None and not self.dead:
                self.after_event()
        except (PowerCut, OSError, LocalDamageError) as error:
            # As in the production runtime, an unhandled exception ends the process.
            self.die()
            self._on_stop(error)
        finally:
            use_thresholds(outer)

    def _run_soon(self) -> None:
        calls = self._soon
        self._soon = deque()
        while calls and not self.dead:
            calls.popleft()()

    def run_due(self, call: Callable[[], None]) -> None:
        """Run a worker's call, even if the loop is busy."""
        if self.dead:
            return
        if self.paused:
            self._backlog.append(call)
        else:
            self._run(call)

    def deliver_later(self, call: Callable[[], None]) -> None:
        """Deliver a call after the time that the worker's last job used."""
        self.clock.later(self._worker_ns + self.event_ns, lambda: self.call(call))

    def run_worker[T](self, job: Callable[[], T]) -> tuple[T | None, BaseException | None]:
        """Run a job as a worker does."""
        self._in_worker = True
        self._worker_ns = 0
        outer = use_thresholds(self.thresholds)
        try:
            return job(), None
        except Exception as error:
            return None, error
        finally:
            self._in_worker = False
            use_thresholds(outer)


class Worker:
    """A simulated thread that runs one job at a time."""

    def __init__(self, loop: NodeLoop) -> None:
        self.jobs: deque[tuple[Job, Done[Any]]] = deque()
        self.job: Job | None = None  # the job that is scheduled but has not run yet
        self._loop = loop

    def add[T](self, job: Callable[[], T], done: Done[T]) -> None:
        self.jobs.append((job, done))
        if len(self.jobs) == 1:
            self._begin()

    def _begin(self) -> None:
        loop = self._loop
        self.job = self.jobs[0][0]
        loop.clock.at(loop.monotonic_ns() + loop.job_wait_ns(), lambda: loop.run_due(self._run))

    def _run(self) -> None:
        job, done = self.jobs[0]
        result, error = self._loop.run_worker(job)
        self.job = None
        self._loop.deliver_later(lambda: self._done(done, result, error))

    def _done[T](self, done: Done[T], result: T | None, error: BaseException | None) -> None:
        self.jobs.popleft()
        if self.jobs:
            self._begin()
        done(result, error)


class _LoopTimer(Timer):
    """A timer that can still be canceled while its call waits in the loop's backlog."""

    def __init__(self, loop: NodeLoop, call: Callable[[], None]) -> None:
        self._loop = loop
        self._call: Callable[[], None] | None = call

    def cancel(self) -> None:
        self._call = None

    def deliver(self) -> None:
        if self._call is not None:
            self._loop.call(self._run)

    def _run(self) -> None:
        if self._call is not None:
            self._call()
