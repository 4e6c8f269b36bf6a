"""Reports the bugs of a process that a member may have started: the console, or one that works on the archive.

Each record is one line of JSON on stderr. The member copies it to its log (`runtime.child.relay`).
"""

import json
import logging
import os
import sys
import threading
from contextlib import suppress
from typing import Final
lazy from asyncio import Task

from quorate.base.bugs import BugLog

STACK_MAX: Final = 12_000  # characters, so that the record fits the longest line that a member reads


def _write(_caller: str, text: str, stacktrace: str, **fields: object) -> None:
    record = {"level": "error", "msg": text, "fields": {**fields, "stacktrace": stacktrace[-STACK_MAX:]}}
    with suppress(OSError):
        os.write(2, json.dumps(record).encode() + b"\n")


report: Final = BugLog(_write).report


def check_task(task: Task[None]) -> None:
    """A done callback for a task that nothing awaits. Without it, asyncio logs an exception only when it is freed."""
    if not task.cancelled():
        task.result()


def install(part: str, *expected: type[Exception]) -> None:
    """Report uncaught exceptions, and those that asyncio or uvicorn log, unless they are an OSError or `expected`."""

    def in_thread(args: threading.ExceptHookArgs) -> None:
        if args.exc_value is not None:
            report(part, "a thread has ended", args.exc_value)

    def uncaught(_kind: object, error: BaseException, _trace: object) -> None:
        if not isinstance(error, KeyboardInterrupt):
            report(part, "this process exits", error)

    def divert_bugs(record: logging.LogRecord) -> bool:
        error = record.exc_info[1] if record.exc_info else None
        if not isinstance(error, Exception) or isinstance(error, (OSError, *expected)):
            return True
        report(part, "a request or task has failed", error)
        return False

    sys.excepthook, threading.excepthook = uncaught, in_thread
    for name in ("asyncio", "uvicorn.error"):
        logging.getLogger(name).addFilter(divert_bugs)
