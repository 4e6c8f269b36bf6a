"""Helpers that wait for a condition, with a timeout."""

import asyncio
import inspect
import os
import signal
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

PAUSE_S = 0.05
ASYNC_PAUSE_S = 0.01


def until[Found](condition: Callable[[], Found], limit_s: float = 30, why: object = "timed out") -> Found:
    """Poll a condition until its result is truthy, and return that result.

    On a timeout, fail with the message `why`. If `why` is a function, it is called to get the message.
    """
    deadline_s = time.monotonic() + limit_s
    while not (found := condition()):
        assert time.monotonic() < deadline_s, why() if callable(why) else why
        time.sleep(PAUSE_S)
    return found


async def async_until[Found](
    condition: Callable[[], Found | Awaitable[Found]], limit_s: float = 30, why: object = "timed out"
) -> Found:
    """Like `until`, but let the event loop run meanwhile. The condition may return an awaitable."""
    deadline_s = time.monotonic() + limit_s
    while True:
        found = condition()
        if found := (await found if inspect.isawaitable(found) else found):
            return found
        assert time.monotonic() < deadline_s, why() if callable(why) else why
        await asyncio.sleep(ASYNC_PAUSE_S)


def pause(pid: int) -> None:
    """Send SIGSTOP to a process, and wait until all its threads have stopped. The signal is asynchronous."""
    os.kill(pid, signal.SIGSTOP)
    until(lambda: all(map(_is_stopped, Path(f"/proc/{pid}/task").iterdir())), why=f"process {pid} did not stop")


def _is_stopped(thread: Path) -> bool:
    try:
        return (thread / "stat").read_text().rpartition(")")[2].split()[0] == "T"
    except FileNotFoundError, ProcessLookupError:
        return True  # the thread has exited
