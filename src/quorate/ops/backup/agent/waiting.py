"""How the agent's loops wait, and how they report what does not return."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from quorate.ops.backup.errors import OverdueError

OVERDUE_S: Final = 30

Report = Callable[[str, Exception | None], None]
"""Called with an activity, and its error or None if it succeeded."""


async def wait_at_most(timeout_s: float, event: asyncio.Event) -> None:
    """Return when the event is set or the time has passed."""
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()


@contextmanager
def reporting_delay(report: Report, activity: str, url: str) -> Iterator[None]:
    """Report an activity for as long as it is overdue. It goes on, because a call to a hung mount cannot be ended."""
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def overdue(waited_s: int) -> None:
        nonlocal timer
        timer = loop.call_later(OVERDUE_S, overdue, waited_s + OVERDUE_S)
        report(activity, OverdueError(f"it has taken {waited_s} s so far; check that {url} responds"))

    timer = loop.call_later(OVERDUE_S, overdue, OVERDUE_S)
    try:
        yield
    finally:
        timer.cancel()
