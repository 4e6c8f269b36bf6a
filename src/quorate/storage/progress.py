"""Logs the progress of work on a whole database, which can take minutes."""

from typing import Final

from quorate.base.gotext import format_duration
from quorate.base.throttle import Throttle
from quorate.base.units import SECOND, human_bytes
from quorate.interfaces import Log, Loop

INTERVAL_NS: Final = 10 * SECOND


class Progress:
    """Logs "still <activity>" every INTERVAL_NS. `total` is an upper bound on the bytes to process; 0 if unknown."""

    def __init__(self, loop: Loop, log: Log, activity: str, total: int = 0) -> None:
        self._loop = loop
        self._log = log
        self._activity = activity
        self._total = total
        self._started_ns = loop.monotonic_ns()
        self._throttle = Throttle(INTERVAL_NS, since_ns=self._started_ns)

    def report(self, done: int) -> None:
        """Note that `done` bytes have been processed since the start."""
        now_ns = self._loop.monotonic_ns()
        if not self._throttle.allows(now_ns):
            return
        fields = {"done": human_bytes(done)}
        if self._total:
            fields["total"] = human_bytes(max(done, self._total))
        elapsed = format_duration((now_ns - self._started_ns) // SECOND * SECOND)
        self._log.info("storage/progress.py", f"still {self._activity}", **fields, elapsed=elapsed)
