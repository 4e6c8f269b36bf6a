"""Confines a bug to the request, connection or optional part in which it occurs, and counts it.

Code that catches an unexpected exception passes it here. If `is_fatal` holds, the member still stops.
`member.assembly` says which parts are optional.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from quorate.base.units import MINUTE, SECOND
from quorate.errors import LocalDamageError, is_fatal

REQUEST: Final = "request"
CONNECTION: Final = "connection"

RESTART_MIN_NS: Final = SECOND
RESTART_MAX_NS: Final = 5 * MINUTE
STABLE_NS: Final = 10 * MINUTE  # after a part has run for this long, its backoff begins again


def _nothing() -> None:
    return


class Supervisor:
    """The supervisor of one loop. The arguments are that loop's methods."""

    def __init__(
        self,
        clock: Callable[[], int],
        later: Callable[[int, Callable[[], None]], object],
        fatal: Callable[[BaseException], None],
        report_bug: Callable[[str, str, BaseException, dict[str, object]], None],
    ) -> None:
        self.counts = {REQUEST: 0, CONNECTION: 0}  # of bugs, for everything that may fail
        self.clock = clock
        self.later = later
        self._fatal = fatal
        self._report_bug = report_bug
        self._report_damage: Callable[[LocalDamageError], None] | None = None

    def survive_damage(self, report: Callable[[LocalDamageError], None]) -> None:
        """From now on, a read of damage fails only the reader, because the open files may be the only copy."""
        self._report_damage = report

    def is_fatal(self, error: BaseException) -> bool:
        """Like `errors.is_fatal`, except for damage after `survive_damage`."""
        return is_fatal(error) and (self._report_damage is None or not isinstance(error, LocalDamageError))

    def allow_failures(self, parts: list[str]) -> None:
        """Make parts optional. A bug in any other part is fatal."""
        for name in parts:
            self.counts.setdefault(name, 0)

    def part(self, name: str, reset: Callable[[], None] = _nothing, resume: Callable[[], None] = _nothing) -> Part:
        """Return a new running part. Parts of the same name share only their counter.

        After a bug, `reset` must release what the part holds, and give it fresh state. `resume` follows after the
        backoff, for a part that has its own timers.
        """
        return Part(self, name, reset, resume)

    def request_failed(self, target: bytes, error: Exception) -> None:
        """Report a bug in a handler. The caller fails the request."""
        path = target.partition(b"?")[0][:200].decode("utf-8", "replace")
        self.failed(REQUEST, "failing the request", error, path=path)

    def failed(self, name: str, effect: str, error: BaseException, **fields: object) -> bool:
        """Report a bug, or stop the member. Return whether the member continues."""
        if self.is_fatal(error) or name not in self.counts:
            self._fatal(error)
            return False
        if self._report_damage is not None and isinstance(error, LocalDamageError):
            self._report_damage(error)
            return True
        self.counts[name] += 1
        self._report_bug(name, effect, error, fields)
        return True


class Part:
    """Code that the member can serve without. Every call into it must pass through `run` or `guard`."""

    def __init__(
        self, supervisor: Supervisor, name: str, reset: Callable[[], None], resume: Callable[[], None]
    ) -> None:
        self.running = True  # False from a bug until the end of the backoff
        self._supervisor = supervisor
        self._name = name
        self._reset = reset
        self._resume = resume
        self._restarts = 0
        self._depth = 0  # of nested calls; the reset waits for the outermost, which would continue on the fresh state
        self._is_reset = False
        self._backoff_ns = 0
        self._started_ns = 0

    def run[**P, T](self, call: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T | None:
        """Return the result of a call into the part, or None if the part is down or fails."""
        if not self.running:
            return None
        result: T | None = None
        self._depth += 1
        try:
            result = call(*args, **kwargs)
        except Exception as error:
            self.fail(error)
        self._depth -= 1
        return result if self._survived() else None

    def guard[**P](self, call: Callable[P, object]) -> Callable[P, None]:
        """Wrap a callback of the part. It is dropped if the part fails before the callback is due."""
        return partial(self._call_back, self._restarts, call)

    def _call_back(self, restarts: int, call: Callable[..., object], *args: Any, **kwargs: Any) -> None:
        if restarts == self._restarts:
            self.run(call, *args, **kwargs)

    def fail(self, error: BaseException) -> None:
        """Take the part down. Code on the hot path checks `running`, and catches the exception itself."""
        was_running, self.running = self.running, False
        supervisor = self._supervisor
        if was_running:
            stable = supervisor.clock() - self._started_ns >= STABLE_NS
            self._backoff_ns = min(max(0 if stable else 2 * self._backoff_ns, RESTART_MIN_NS), RESTART_MAX_NS)
            self._is_reset = False
        effect, backoff = "restarting this part of the member", f"{self._backoff_ns // SECOND}s"
        if supervisor.failed(self._name, effect, error, backoff=backoff) and was_running:
            supervisor.later(self._backoff_ns, self._restart)
            self._survived()

    def _survived(self) -> bool:
        """Return whether the part runs. If not, reset it, unless a call into it is in progress."""
        if not (self.running or self._depth or self._is_reset):
            try:
                self._reset()
                self._is_reset = True
            except Exception as error:
                self.fail(error)
        return self.running

    def _restart(self) -> None:
        self._restarts += 1
        self.running, self._started_ns = True, self._supervisor.clock()
        if not self._is_reset:
            self.run(self._reset)
        self.run(self._resume)
