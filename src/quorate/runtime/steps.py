"""Measures how long each callback (a "step") blocks the event loop, for metrics, /debug/vars and a warning."""

from __future__ import annotations

import re
import time
from functools import partial
from typing import Final

from quorate.base.gotext import format_duration
from quorate.base.histogram import Histogram
from quorate.interfaces import Log

NOTABLE_NS: Final = 1_000_000
LONG_NS: Final = 50_000_000
LONGEST_KEPT: Final = 10


def step_name(step: object) -> str:
    """Return a readable name for a callback or a description. It never includes an address or an argument."""
    while isinstance(step, partial):
        step = step.func
    if isinstance(step, str):
        return step
    name = getattr(step, "__qualname__", None)
    if name is not None:
        return str(name)
    # mypyc compiles a closure to an instance of a class such as "done_start_Server_obj".
    kind = type(step)
    name = re.sub(r"^_*mypyc_lambda_+\d+", "lambda", kind.__name__).removesuffix("_obj")
    return f"{kind.__module__.removeprefix('quorate.')}.{name}"


class Steps:
    """The step durations of one loop. Most steps take less than NOTABLE_NS, and are only counted."""

    def __init__(self) -> None:
        self.quick = 0
        self.seconds = Histogram((0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0))
        self.longest: list[tuple[int, str, int]] = []  # duration, name, Unix time (all in ns), the longest first
        self.log: Log | None = None  # set when the member is ready, because slow steps are normal during startup

    def took(self, step: object, duration_ns: int) -> None:
        """Record a step that took longer than NOTABLE_NS. `step` is the callback, or a description."""
        self.seconds.observe(duration_ns / 1e9)
        if self.log is None:
            return
        name = step_name(step)
        longest = self.longest
        if len(longest) < LONGEST_KEPT or duration_ns > longest[-1][0]:
            longest.append((duration_ns, name, time.time_ns()))
            longest.sort(reverse=True)
            del longest[LONGEST_KEPT:]
        if duration_ns > LONG_NS:
            took = format_duration(duration_ns)
            self.log.warn("runtime/steps.py", "event loop blocked", step=name, took=took)

    def histogram(self) -> Histogram:
        """Return the histogram of all steps. Its sum omits the steps below NOTABLE_NS."""
        seconds = self.seconds
        seconds.counts[0] += self.quick
        self.quick = 0
        return seconds

    def summary(self) -> list[dict[str, object]]:
        """Return the longest steps since the member became ready, formatted for /debug/vars."""
        return [
            {"step": name, "took": format_duration(took_ns), "at": time.strftime("%FT%TZ", time.gmtime(at_ns // 10**9))}
            for took_ns, name, at_ns in self.longest
        ]
