"""Exits immediately on SIGTERM and SIGINT, even as PID 1 of a container.

The kernel delivers a signal to PID 1 only if it has a handler, so the default action is not enough there.
"""

import os
import signal
from collections.abc import Callable
from typing import Final
lazy from asyncio import AbstractEventLoop

_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)


def exit_on_signals(before_exit: Callable[[], None] = lambda: None) -> None:
    """Make SIGTERM and SIGINT exit the process immediately. PID 1 calls `before_exit`, then exits with status 0."""

    def leave(*_: object) -> None:
        try:
            before_exit()
        finally:
            os._exit(0)

    for number in _SIGNALS:
        signal.signal(number, leave if os.getpid() == 1 else signal.SIG_DFL)


def wake_on_signals(loop: AbstractEventLoop) -> None:
    """Move PID 1's handlers to one of asyncio's own event loops. uvloop wakes up for any signal without this.

    Python runs a handler only when the main thread is awake. A signal that arrives just before the loop sleeps, or in
    another thread, would wait for the loop's next event.
    """
    for number in _SIGNALS:
        if os.getpid() == 1 and callable(handler := signal.getsignal(number)):
            loop.add_signal_handler(number, handler, number, None)
