"""An event loop with virtual time that runs only when the test advances it."""

from __future__ import annotations

import heapq
import random
from collections import deque
from collections.abc import Callable

from quorate.interfaces import Log, Loop, Timer
from tests.support.fakes.disk import PowerCut


class FakeTimer(Timer):
    def __init__(self) -> None:
        self.cancelled = False

    def cancel(self) -> None:
        self.cancelled = True


class FakeLoop(Loop):
    """An event loop that the test drives by calling methods such as `step`, `run` and `advance`."""

    def __init__(self, seed: int = 0) -> None:
        super().__init__()
        self.now_ns = 1_000_000_000
        self.fatal_error: BaseException | None = None
        self.rng = random.Random(seed)
        self._soon: deque[Callable[[], None]] = deque()
        self._timers: list[tuple[int, int, FakeTimer, Callable[[], None]]] = []
        self.jobs: deque[tuple[Callable[[], object], Callable[[object, BaseException | None], None]]] = deque()
        self._count = 0

    def monotonic_ns(self) -> int:
        return self.now_ns

    def time_ns(self) -> int:
        return self.now_ns

    def soon(self, call: Callable[[], None]) -> None:
        self._soon.append(call)

    def later(self, delay_ns: int, call: Callable[[], None]) -> Timer:
        timer = FakeTimer()
        self._count += 1
        heapq.heappush(self._timers, (self.now_ns + delay_ns, self._count, timer, call))
        return timer

    def work(self, job: Callable[[], object], done: Callable[[object, BaseException | None], None]) -> None:
        self.jobs.append((job, done))

    def random_bits(self, bits: int) -> int:
        return self.rng.getrandbits(bits)

    def fatal(self, error: BaseException) -> None:
        assert self.fatal_error is None
        self.fatal_error = error

    def turn(self) -> bool:
        """Run the pending callbacks without running storage jobs. Return False if no callback was pending."""
        calls, self._soon = self._soon, deque()
        for call in calls:
            call()
        return bool(calls)

    def job(self) -> bool:
        """Run the next storage-thread job and its completion callback. Return False if there is no job."""
        if not self.jobs:
            return False
        job, done = self.jobs.popleft()
        try:
            result, error = job(), None
        except PowerCut:
            raise
        except BaseException as raised:
            result, error = None, raised
        done(result, error)
        return True

    def next_job(self) -> str:
        """Return the name of the function that the storage thread will run next."""
        return getattr(self.jobs[0][0], "__name__", "") if self.jobs else ""

    def step(self) -> bool:
        """Run the pending callbacks, a storage job or the next timer, chosen at random. Return False if idle."""
        choices = [self.turn] * bool(self._soon) + [self.job] * bool(self.jobs) + [self.wait] * bool(self._timers)
        return bool(choices) and bool(self.rng.choice(choices)())

    def wait(self) -> bool:
        """Advance the clock to the next timer and fire it."""
        when, _, timer, call = heapq.heappop(self._timers)
        self.now_ns = max(self.now_ns, when)
        if not timer.cancelled:
            call()
        return True

    def run(self) -> None:
        """Run callbacks and storage jobs until only timers remain."""
        while self.turn() or self.job():
            pass

    def advance(self, delay_ns: int) -> None:
        """Advance the clock by `delay_ns`, and run everything that becomes due."""
        until = self.now_ns + delay_ns
        self.run()
        while self._timers and self._timers[0][0] <= until:
            self.wait()
            self.run()
        self.now_ns = until

    def run_until(self, ready: Callable[[], object]) -> None:
        """Run the loop and advance the clock until `ready()` is true."""
        for _ in range(100_000):
            if ready():
                return
            if not self.turn() and not self.job():
                self.wait()
        raise AssertionError("the condition never became true")


class Lines(Log):
    """A logger that records its messages."""

    def __init__(self) -> None:
        self.lines: list[tuple[str, dict[str, object]]] = []

    def debug(self, caller: str, msg: str, **fields: object) -> None:
        self.lines.append((msg, fields))

    info = warn = error = debug

    def texts(self) -> list[str]:
        return [text for text, _ in self.lines]
