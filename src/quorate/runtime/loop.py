"""The `Loop` port on uvloop: one thread that owns all state, and others for what blocks (see `ports.Loop`).

A turn: uvloop reads every socket that has something, then one `_turn` makes all `soon` calls in order, then the calls
given to `at_turn_end` (the listeners' writes), so that whatever a turn produced leaves in one write a connection. What
is asked for during `_turn` belongs to the next one.

An exception that escapes a `soon` call, a timer or a completion is a bug in code that owns the member's state; the
member stops (`fatal`) rather than go on with half a change. Listeners guard their own calls. An OSError that is not
from storage is only logged: the system has refused something to a side job. Raft and apply call `fatal` themselves.
"""

from __future__ import annotations

import asyncio
import os
import queue
import random
import threading
import time
from collections.abc import Callable

import uvloop

from quorate.errors import is_fatal
from quorate.interfaces import Log, Loop, NullLog, Timer
from quorate.runtime.log.zap import stack_of
from quorate.runtime.steps import NOTABLE_NS, Steps
from quorate.sched.scheduler import CLIENT

Job = tuple[Callable[[], object], Callable[[object, BaseException | None], None]]
Outcome = tuple[Callable[[object, BaseException | None], None], object, BaseException | None]


class UvTimer(Timer):
    """A timer of the loop."""

    def __init__(self) -> None:
        self.handle: asyncio.TimerHandle | None = None

    def cancel(self) -> None:
        if self.handle is not None:
            self.handle.cancel()
            self.handle = None


class UvLoop(Loop):
    """The loop of a real member. `aio` is the asyncio loop underneath, for the runtime's own use."""

    def __init__(self, log: Log | None = None, exit_hook: Callable[[int], None] = os._exit) -> None:
        """`exit_hook` ends the process without unwinding: a member that cannot trust its state does nothing more."""
        super().__init__()
        self.aio: asyncio.AbstractEventLoop = uvloop.new_event_loop()
        self.log = log if log is not None else NullLog()
        self.exit_hook = exit_hook
        self.steps = Steps()
        self._random = random.SystemRandom()
        self._soon: list[Callable[[], None]] = []
        self._ends: list[Callable[[], None]] = []
        self._armed = False
        self._threads: dict[str, tuple[threading.Thread, queue.SimpleQueue[Job | None]]] = {}  # by name
        self._outcomes: list[Outcome] = []
        self._outcomes_lock = threading.Lock()

    # Asked several times a request: the built-in itself, without a frame of Python's around it.
    monotonic_ns = staticmethod(time.monotonic_ns)

    def time_ns(self) -> int:
        return time.time_ns()

    def random_bits(self, bits: int) -> int:
        return self._random.getrandbits(bits)

    def soon(self, call: Callable[[], None]) -> None:
        """Call in this turn's `_turn`, or in the next one's when that is under way."""
        self._soon.append(call)
        if not self._armed:
            self._arm()

    def at_turn_end(self, call: Callable[[], None]) -> None:
        """Call after the `soon` calls of the turn."""
        self._ends.append(call)
        if not self._armed:
            self._arm()

    def _arm(self) -> None:
        self._armed = True
        self.aio.call_soon(self._turn)

    def _turn(self) -> None:
        self._armed = False
        calls = self._soon
        self._soon = []
        steps = self.steps
        began_ns = time.monotonic_ns()
        for call in calls:
            try:
                call()
            except Exception as error:
                if not self._survives(error):
                    break
            now_ns = time.monotonic_ns()
            if now_ns - began_ns > NOTABLE_NS:
                steps.took(call, now_ns - began_ns)
                self.scheduler.charge(CLIENT, now_ns - began_ns)
            else:
                steps.quick += 1
            began_ns = now_ns
        ends = self._ends
        self._ends = []
        for call in ends:
            call()
        self.scheduler.next_iteration()
        took_ns = time.monotonic_ns() - began_ns
        if took_ns > NOTABLE_NS:
            steps.took("writing to connections", took_ns)

    def later(self, delay_ns: int, call: Callable[[], None]) -> Timer:
        timer = UvTimer()
        timer.handle = self.aio.call_later(delay_ns / 1e9, self._run_timer, timer, call)
        return timer

    def _run_timer(self, timer: UvTimer, call: Callable[[], None]) -> None:
        timer.handle = None
        began_ns = time.monotonic_ns()
        try:
            call()
        except Exception as error:
            self._survives(error)
        took_ns = time.monotonic_ns() - began_ns
        if took_ns > NOTABLE_NS:
            self.steps.took(call, took_ns)

    # The other threads. Completions arrive in the order of each one's jobs.

    def work(self, job: Callable[[], object], done: Callable[[object, BaseException | None], None]) -> None:
        """Run a job in the storage thread."""
        self._give("storage", job, done)

    def sync(self, job: Callable[[], object], done: Callable[[object, BaseException | None], None]) -> None:
        """Run a sync in the log's thread."""
        self._give("log", job, done)

    def compute(self, job: Callable[[], object], done: Callable[[object, BaseException | None], None]) -> None:
        """Run a long computation in a thread for these; it must release the GIL."""
        self._give("compute", job, done)

    def _give(self, name: str, job: Callable[[], object], done: Callable[[object, BaseException | None], None]) -> None:
        known = self._threads.get(name)
        if known is None:
            jobs: queue.SimpleQueue[Job | None] = queue.SimpleQueue()
            thread = threading.Thread(target=self._work, args=(jobs,), name=name, daemon=True)
            self._threads[name] = known = (thread, jobs)
            thread.start()
        known[1].put((job, done))

    def _work(self, jobs: queue.SimpleQueue[Job | None]) -> None:
        while True:
            item = jobs.get()
            if item is None:
                return
            job, done = item
            outcome: Outcome
            try:
                outcome = (done, job(), None)
            except BaseException as error:
                outcome = (done, None, error)
            with self._outcomes_lock:
                self._outcomes.append(outcome)
                first = len(self._outcomes) == 1
            if first:
                # One wake-up serves all outcomes that gather before the loop gets to them.
                try:
                    self.aio.call_soon_threadsafe(self._deliver)
                except RuntimeError:
                    return  # the loop has closed: nobody waits any more

    def _deliver(self) -> None:
        with self._outcomes_lock:
            outcomes = self._outcomes
            self._outcomes = []
        began_ns = time.monotonic_ns()
        for done, result, failure in outcomes:
            try:
                done(result, failure)
            except Exception as error:
                if not self._survives(error):
                    break
        took_ns = time.monotonic_ns() - began_ns
        if took_ns > NOTABLE_NS:
            self.steps.took(outcomes[0][0], took_ns)

    # Life and death

    def _survives(self, error: Exception) -> bool:
        """Handle an exception that escaped a callback; return False if it was fatal."""
        if is_fatal(error) or not isinstance(error, OSError):
            self.fatal(error)
            return False
        text = "a background task failed; the member continues"
        self.log.error("runtime/loop.go", text, error=str(error), stacktrace=stack_of(error))
        return True

    def fatal(self, error: BaseException) -> None:
        """Say why and end the process; it ends even when that cannot be said.

        The exit status is etcd's: 1 when a file cannot be read or written, that of a panic for everything else.
        """
        try:
            self.explain(error)
            self.log.flush()
        finally:
            self.exit_hook(1 if isinstance(error, OSError) else 2)

    def explain(self, error: BaseException) -> None:
        self.log.error("runtime/loop.go", "the member stops at once", error=str(error) or type(error).__name__)

    def run(self) -> None:
        """Run until `stop`."""
        asyncio.set_event_loop(self.aio)
        self.aio.run_forever()

    def stop(self) -> None:
        self.aio.stop()

    def close(self) -> None:
        """Finish all threads' jobs and release the loop; not while it runs."""
        for thread, jobs in self._threads.values():
            jobs.put(None)
            thread.join()
        self._threads.clear()
        left = asyncio.all_tasks(self.aio)
        for task in left:
            task.cancel()
        if left:
            self.aio.run_until_complete(asyncio.gather(*left, return_exceptions=True))
        self.aio.close()
