"""Exits immediately on SIGTERM and SIGINT, even as PID 1 of a container.

The kernel delivers a signal to PID 1 only if it has a handler, so the default action is not enough there.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable


def exit_on_signals(before_exit: Callable[[], None] = lambda: None) -> None:
    """Make SIGTERM and SIGINT exit the process immediately. PID 1 calls `before_exit`, then exits with status 0."""

    def leave(*_: object) -> None:
        try:
            before_exit()
        finally:
            os._exit(0)

    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, leave if os.getpid() == 1 else signal.SIG_DFL)
