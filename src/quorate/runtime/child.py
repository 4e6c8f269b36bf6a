"""Supervises a child process of the member. Whatever the child does, the member never waits for it.

The child's stdin is a socket. The child reads its configuration from it as one line of JSON. The socket stays open
while the member runs, so the child can exit when the member does, even after a crash.
"""

from __future__ import annotations

import json
import socket
import subprocess
import sys
from collections.abc import Mapping
from contextlib import ExitStack
from typing import Any, Final

from quorate.base.python_variables import crash_advice
from quorate.base.units import SECOND
from quorate.interfaces import Log, Loop, Timer

POLL_INTERVAL_NS: Final = SECOND // 10
RESTART_MIN_NS: Final = SECOND // 4
RESTART_MAX_NS: Final = 30 * SECOND
STABLE_NS: Final = 10 * SECOND  # a child that ran this long is restarted without backoff
CALLER: Final = "etcdmain/etcd.go"


def spawn(module: str, config: Mapping[str, object], **options: Any) -> tuple[subprocess.Popen[bytes], socket.socket]:
    """Run a module with `options` for Popen. Return the process and its stdin, which never blocks. Raises OSError."""
    stdin, child_end = socket.socketpair()
    with child_end, ExitStack() as failed:
        failed.enter_context(stdin)
        stdin.setblocking(False)
        stdin.sendall(json.dumps(config).encode() + b"\n")
        # -P keeps the working directory out of sys.path, so that files in it cannot shadow modules.
        process = subprocess.Popen([sys.executable, "-P", "-m", module], stdin=child_end.fileno(), **options)
        failed.pop_all()
    return process, stdin


class Child:
    """Starts a process, and restarts it with backoff. Subclasses implement `spawn`."""

    def __init__(self, name: str, log: Log, loop: Loop) -> None:
        self.name = name
        self.log = log
        self.loop = loop
        self.process: subprocess.Popen[bytes] | None = None
        self.stdin: socket.socket | None = None
        self._timer: Timer | None = None
        self._started_ns = 0
        self._delay_ns = RESTART_MIN_NS

    def spawn(self) -> tuple[subprocess.Popen[bytes], socket.socket]:
        """Start the process. Raises OSError."""
        raise NotImplementedError

    def poll(self) -> None:
        """Do the periodic work for the process. This is also called once after it has exited."""

    def exited(self, status: int) -> bool:
        """Handle the exit of the process, and return whether to restart it."""
        raise NotImplementedError

    def start(self) -> None:
        """Start the process, and monitor it until `stop_monitoring`."""
        self._started_ns = self.loop.monotonic_ns()
        try:
            self.process, self.stdin = self.spawn()
        except OSError as error:
            self.log.warn(CALLER, f"failed to start the {self.name}", error=str(error))
            self._restart()
        else:
            self._timer = self.loop.later(POLL_INTERVAL_NS, self._check)

    def stop_monitoring(self) -> None:
        """Stop polling and restarting the process. It exits when the member does."""
        if self._timer is not None:
            self._timer.cancel()

    def release(self) -> None:
        """Close the connections to the process, which tells it to exit."""
        for each in (self.stdin, self.process and self.process.stdout):
            if each:
                each.close()
        self.process = self.stdin = None

    def _check(self) -> None:
        assert self.process is not None, "the timer runs only while there is a process"
        status = self.process.poll()
        self._timer = self.loop.later(POLL_INTERVAL_NS, self._check)
        self.poll()
        if status is not None:
            self.stop_monitoring()
            self.release()
            if status == 1 and (advice := crash_advice()):  # Python's status after an uncaught exception
                self.log.warn(CALLER, f"the {self.name} failed", advice=advice)
            if self.exited(status):
                self._restart()

    def _restart(self) -> None:
        if self.loop.monotonic_ns() >= self._started_ns + STABLE_NS:
            self._delay_ns = RESTART_MIN_NS
        self._timer = self.loop.later(self._delay_ns, self.start)
        self._delay_ns = min(2 * self._delay_ns, RESTART_MAX_NS)
