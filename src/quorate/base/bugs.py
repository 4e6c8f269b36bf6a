"""Writes the log record of a bug in Quorate: an exception that no code expected.

The record has the exception's type, message and stack, but no local variables. A message can quote a key or a value, so
it is shortened, and its byte strings are left out.
"""

import re
import time
import traceback
from collections.abc import Callable
from typing import Final

from quorate.base.units import MINUTE

HEADLINE: Final = "internal error"  # how the message of each record begins
PERIOD_NS: Final = MINUTE
RECORDS_MAX: Final = 10  # in a period, in which each bug is logged only once
MESSAGE_MAX: Final = 300  # characters
FRAMES_MAX: Final = 50  # the innermost ones of each exception
CAUSES_MAX: Final = 3

_BYTES: Final = r"""\bb(['"])(?:\\.|(?!\1).)*\1?"""


class BugLog:
    """Logs bugs at a bounded rate. A record's field `suppressed` counts those that were left out before it."""

    def __init__(self, write: Callable[..., None], clock: Callable[[], int] = time.monotonic_ns) -> None:
        """`write` is a method of a log, such as `error`."""
        self._write = write
        self._clock = clock
        self._period_ns = 0  # when it began
        self._logged: set[object] = set()
        self._suppressed = 0

    def report(self, part: str, effect: str, error: BaseException, **fields: object) -> None:
        """Log that a part of the process has raised an exception, and what follows from that."""
        now_ns = self._clock()
        if not self._logged or now_ns - self._period_ns >= PERIOD_NS:
            self._period_ns, self._logged = now_ns, set()
        places = [(frame.f_code.co_filename, line) for frame, line in traceback.walk_tb(error.__traceback__)]
        bug = part, type(error), *places[-1:]
        if bug in self._logged or len(self._logged) >= RECORDS_MAX:
            self._suppressed += 1
            return
        self._logged.add(bug)
        if self._suppressed:
            fields["suppressed"], self._suppressed = self._suppressed, 0
        text = f"{HEADLINE}; {effect}"
        self._write("base/bugs.py", text, part=part, error=_summary(error), **fields, stacktrace=stack_of(error))


def stack_of(error: BaseException) -> str:
    """Return the tracebacks of an error's causes and of the error itself, as the text of a stacktrace field."""
    chain = [error]
    while len(chain) <= CAUSES_MAX and (cause := _cause_of(chain[0])) is not None:
        chain.insert(0, cause)
    stacks = ["".join(traceback.format_tb(each.__traceback__, -FRAMES_MAX)) + _summary(each) for each in chain]
    return "\n\n".join(f"Traceback (most recent call last):\n{each}" for each in stacks)


def _cause_of(error: BaseException) -> BaseException | None:
    return error.__cause__ if error.__suppress_context__ else error.__context__


def _summary(error: BaseException) -> str:
    message = re.sub(_BYTES, "b'...'", str(error)[:MESSAGE_MAX])
    return f"{type(error).__name__}: {message}" if message else type(error).__name__
