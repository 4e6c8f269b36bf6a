"""The last line of a member that stops at once: why, and where."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from typing import Final

from quorate.errors import CorruptError, reason_of
from quorate.runtime.log.zap import ZapLog, stack_of
from quorate.runtime.loop import UvLoop

_FULL: Final = (errno.ENOSPC, errno.EDQUOT)


class MemberLoop(UvLoop):
    """The loop of a member: says in one line why it ends."""

    def __init__(self, log: ZapLog, exit_hook: Callable[[int], None] = os._exit) -> None:
        super().__init__(log, exit_hook)
        self.zap = log

    def explain(self, error: BaseException) -> None:
        """Log one fatal line, naming file and offset when the error does."""
        log_fatal(self.zap, error)


def log_fatal(log: ZapLog, error: BaseException) -> None:
    """Write the line that says why a member stops at once."""
    if isinstance(error, CorruptError):
        fields: dict[str, object] = {"error": str(error), "path": error.path}
        if error.offset >= 0:
            fields["offset"] = error.offset
        log.fatal("etcdserver/server.go", "the data of this member cannot be trusted; the member stops", **fields)
    elif isinstance(error, OSError):
        full = error.errno in _FULL
        what = "the disk is full; the member stops" if full else "a file operation has failed; the member stops"
        fields = {"error": reason_of(error)}
        if error.filename:
            fields["path"] = error.filename
        log.fatal("etcdserver/server.go", what, **fields, stacktrace=stack_of(error))
    else:
        what = f"{type(error).__name__}: {error}"
        log.fatal("etcdserver/server.go", "unexpected error; the member stops", error=what, stacktrace=stack_of(error))
