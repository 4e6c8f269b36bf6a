"""Identifies the caller: the current task, or the thread on whose behalf the blocking client's loop runs the call."""

import asyncio
import threading
from contextvars import ContextVar
from typing import Any, Final

Caller = asyncio.Task[Any] | threading.Thread

WAITING: Final[ContextVar[threading.Thread | None]] = ContextVar("quorate-caller", default=None)


def current_caller() -> Caller:
    """Return the task or thread that made the current call."""
    waiting = WAITING.get()
    if waiting is not None:
        return waiting
    task = asyncio.current_task()
    assert task is not None
    return task
