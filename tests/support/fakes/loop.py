"""An event loop with virtual time that runs only when the test drives it."""

import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from heapq import heapify, heappop, heappush
from typing import Literal

from quorate.interfaces import Loop, Timer

MS = 1_000_000
SECOND = 1_000_000_000
MAX_STEPS = 100_000  # after this many steps, the loop counts as spinning


@dataclass(order=True)
class FakeTimer(Timer):
    at_ns: int
    number: int  # timers that are due at the same time fire in the order of their creation
    call: Callable[[], None] | None

    def cancel(self) -> None:
        self.call = None


class UnexpectedBug(BaseException):
    """Not an `Exception`, so that the member cannot survive it."""


class FakeLoop(Loop):
    """Queues callbacks, timers and storage-thread jobs until the test calls a method such as `step` or `advance`.

    If `work_ns` is set, each job ends after that much virtual time. Otherwise jobs take no time, and wait for `job`.
    `on_fatal` says whether a fatal error is raised, stops the loop, or is only recorded in `fatal_error`.
    """

    def __init__(
        self, seed: int = 0, work_ns: int = 0, on_fatal: Literal["raise", "stop", "continue"] = "raise"
    ) -> None:
        super().__init__()
        self.now_ns = 1_000 * SECOND
        self.epoch_ns = 1_700_000_000 * SECOND  # the Unix time at which `now_ns` is 0
        self.tick_ns = 0  # each read of the clock advances it by this many nanoseconds
        self.work_ns = work_ns
        self.on_fatal = on_fatal
        self.fatal_error: BaseException | None = None
        self.bugs: list[tuple[str, BaseException]] | None = None  # a test that expects some sets this to a list
        self.rng = random.Random(seed)
        self.ready: deque[Callable[[], None]] = deque()
        self.timers: list[FakeTimer] = []  # a heap
        self.timers_created = 0
        self.jobs: deque[tuple[Callable[[], object], Callable[[object, BaseException | None], None]]] = deque()

    def monotonic_ns(self) -> int:
        self.now_ns += self.tick_ns
        return self.now_ns

    def time_ns(self) -> int:
        return self.epoch_ns + self.now_ns

    def soon(self, call: Callable[[], None]) -> None:
        self.ready.append(call)

    def later(self, delay_ns: int, call: Callable[[], None]) -> Timer:
        self.timers_created += 1
        timer = FakeTimer(self.now_ns + delay_ns, self.timers_created, call)
        heappush(self.timers, timer)
        return timer

    def work(self, job: Callable[[], object], done: Callable[[object, BaseException | None], None]) -> None:
        self.jobs.append((job, done))
        if self.work_ns and len(self.jobs) == 1:
            self.later(self.work_ns, self.job)

    def random_bits(self, bits: int) -> int:
        return self.rng.getrandbits(bits)

    def fatal(self, error: BaseException) -> None:
        assert self.on_fatal != "continue" or self.fatal_error is None, "a second fatal error"
        self.fatal_error = error
        if self.on_fatal == "raise":
            raise error

    def report_bug(self, part: str, effect: str, error: BaseException, fields: dict[str, object]) -> None:
        if self.bugs is None:
            raise UnexpectedBug(part) from error
        self.bugs.append((part, error))

    # -- methods with which tests run the loop

    @property
    def _stopped(self) -> bool:
        return self.on_fatal == "stop" and self.fatal_error is not None

    @property
    def _busy(self) -> bool:
        """Whether anything can run without advancing the clock."""
        return bool(self.ready or (self.jobs and not self.work_ns))

    def one_step_per_turn(self) -> None:
        """Make the clock so fast that each event-loop iteration has time for only one step of a background job."""
        self.tick_ns = 2 * MS

    def run_ready(self) -> bool:
        """Run the callbacks that are ready, but not those that they add. Return False if there are none."""
        calls, self.ready = self.ready, deque()
        for call in calls:
            call()
        return bool(calls)

    def job(self) -> bool:
        """Run the next job and its completion callback. Return False if there is no job."""
        if not self.jobs:
            return False
        job, done = self.jobs.popleft()
        try:
            result, error = job(), None
        except Exception as raised:
            result, error = None, raised
        if self.work_ns and self.jobs:
            self.later(self.work_ns, self.job)
        done(result, error)
        return True

    def next_job(self) -> str:
        """Return the name of the function that the storage thread will run next."""
        return getattr(self.jobs[0][0], "__name__", "") if self.jobs else ""

    def wait(self) -> bool:
        """Advance the clock to the next timer and fire it. Return False if there is no timer."""
        if not self.timers:
            return False
        timer = heappop(self.timers)
        self.now_ns = max(self.now_ns, timer.at_ns)
        if timer.call is not None:
            timer.call()
        return True

    def step(self) -> bool:
        """Run one callback, or else a job, or else the next timer. Return False if there is nothing to run."""
        if self._stopped:
            return False
        if self.ready:
            self.ready.popleft()()
            return True
        return self.job() if self._busy else self.wait()

    def random_step(self) -> bool:
        """Run the ready callbacks, a job or the next timer, chosen at random. Return False if idle."""
        queues = ((self.run_ready, self.ready), (self.job, self.jobs), (self.wait, self.timers))
        choices = [run for run, queue in queues if queue]
        return bool(choices) and self.rng.choice(choices)()

    def turn(self) -> bool:
        """Run one iteration: the ready callbacks, or else the next timer that is not canceled. Return False if idle."""
        if self.run_ready():
            return True
        self.timers = [timer for timer in self.timers if timer.call is not None]
        heapify(self.timers)
        return self.wait()

    def run(self, turns: int = 10_000) -> None:
        """Run iterations until no callbacks or timers are left."""
        for _ in range(turns):
            if not self.turn():
                return
        raise AssertionError("the loop never becomes idle")

    def settle(self) -> None:
        """Run everything that can run without advancing the clock."""
        for _ in range(MAX_STEPS):
            if not (self._busy and self.step()):
                return
        raise AssertionError("the loop never becomes idle")

    def advance(self, duration_ns: int) -> None:
        """Advance the clock, and run everything that becomes due."""
        end = self.now_ns + duration_ns
        while not self._stopped and (self._busy or (self.timers and self.timers[0].at_ns <= end)):
            self.step()
        self.now_ns = max(self.now_ns, end)

    def run_until(self, condition: Callable[[], object], limit_ns: int = 60 * SECOND) -> None:
        """Run the loop and advance the clock until the condition is true."""
        end, steps = self.now_ns + limit_ns, 0
        while not condition():
            assert not self._stopped, self.fatal_error
            assert self.now_ns < end, "timed out waiting for the condition"
            before_ns = self.now_ns
            assert self.step(), "the condition is false, and no callbacks or timers are left"
            steps = steps + 1 if self.now_ns == before_ns else 0
            assert steps < MAX_STEPS, "the condition is false, and the loop never becomes idle"


def member_loop(seed: int = 0) -> FakeLoop:
    """Return a loop for a whole member: each job takes 1 ms, and a fatal error stops the loop."""
    return FakeLoop(seed, MS, "stop")


class WorkLoop(FakeLoop):
    """A fake event loop that runs worker-thread jobs in its next iteration.

    Its random numbers are always in the middle of the requested range.
    """

    def work(self, job, done):
        super().work(job, done)
        self.soon(self.job)

    def random_bits(self, bits):
        return 1 << (bits - 1)
