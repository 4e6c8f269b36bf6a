"""Supervises a child process of the member. Whatever the child does, the member never waits for it.

The child's stdin is a socket. The child reads its configuration from it as one line of JSON. The socket stays open
while the member runs, so the child can exit when the member does, even after a crash.

The member polls the child when it has written something or exited, but at most once in POLL_INTERVAL_NS.

A bug in the supervising code kills the child. A new one starts after the backoff of `sched.supervisor`.
"""

import json
import os
import socket
import subprocess
import sys
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from typing import IO, TYPE_CHECKING, Any, Final

from quorate.base.bugs import HEADLINE
from quorate.base.units import SECOND
from quorate.interfaces import Log, Timer

if TYPE_CHECKING:
    from quorate.runtime.loop import UvLoop

POLL_INTERVAL_NS: Final = SECOND // 10
SILENT_POLL_NS: Final = 3 * SECOND // 2  # for a child that writes nothing
RESTART_MIN_NS: Final = SECOND // 4
RESTART_MAX_NS: Final = 30 * SECOND
STABLE_NS: Final = 10 * SECOND  # a child that ran this long is restarted without backoff
CALLER: Final = "etcdmain/etcd.go"
LINE_BYTES: Final = 16 << 10  # a longer line is split
LINES_PER_POLL: Final = 20
READS_AFTER_EXIT: Final = 10  # enough for a traceback
MALFORMED: Final = (ValueError, LookupError, TypeError, OverflowError, RecursionError)  # from parsing a child's line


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


def relay(log: Log, caller: str, part: str, line: bytes) -> int:
    """Copy a line of a child's output to the member's log. Return how many bugs the line reports."""
    try:
        message = json.loads(line)
        write = {"debug": log.debug, "info": log.info, "warn": log.warn, "error": log.error}[message["level"]]
        text, fields = str(message["msg"]), message["fields"]
        write(caller, text, **fields)
        return 1 + int(fields.get("suppressed", 0)) if text.startswith(HEADLINE) else 0
    except MALFORMED:
        if text := line.decode(errors="replace").rstrip():
            log.warn(caller, f"output of the {part} process", text=text)
        return 0


class Child:
    """Starts a process, and restarts it with backoff. Subclasses implement `spawn`."""

    def __init__(self, name: str, part: str, log: Log, loop: UvLoop) -> None:
        self.name = name
        self.log = log
        self.loop = loop
        self.process: subprocess.Popen[bytes] | None = None
        self.stdin: socket.socket | None = None
        self.wanted = False  # from `start` until the member stops
        self.bugs = 0  # that the latest process has reported
        self.part = loop.supervisor.part(part, self.reset, self.launch)
        self._part_name = part
        self._output = b""
        self._timer: Timer | None = None
        self._watched: list[int] = []  # the descriptors whose input causes a poll
        self._started_ns = self._polled_ns = 0
        self._delay_ns = RESTART_MIN_NS

    def spawn(self) -> tuple[subprocess.Popen[bytes], socket.socket]:
        """Start the process. Raises OSError."""
        raise NotImplementedError

    def poll(self, waited_ns: int) -> None:
        """Handle the output of the process. This is also called once after it has exited.

        `waited_ns` is the time since the last poll, without a long pause of the member itself.
        """

    def poll_soon(self) -> None:
        """Poll after POLL_INTERVAL_NS, and not earlier."""
        self._unwatch()
        self._poll_after(POLL_INTERVAL_NS)

    def exited(self, status: int) -> bool:
        """Handle the exit of the process, and return whether to restart it."""
        raise NotImplementedError

    def start(self) -> None:
        """Start the process, and monitor it until `stop_monitoring`."""
        self.wanted = True
        self.part.run(self.launch)

    def launch(self) -> None:
        """Start a process now, if one is wanted."""
        self._cancel_timer()
        if not self.wanted:
            return
        self._started_ns, self._output, self.bugs = self.loop.monotonic_ns(), b"", 0
        try:
            self.process, self.stdin = self.spawn()
        except OSError as error:
            self.log.warn(CALLER, f"failed to start the {self.name}", error=str(error))
            self._restart()
        else:
            self._polled_ns = self._started_ns
            self.poll_soon()

    def stop_monitoring(self) -> None:
        """Stop polling and restarting the process. It exits when the member does."""
        self.wanted = False
        self._unwatch()
        self._cancel_timer()

    def reset(self) -> None:
        """Kill the process after a bug, because nothing monitors it any longer."""
        if self.process is not None:
            self.process.kill()
        self.release()

    def read_lines(self, pipe: IO[bytes]) -> list[bytes]:
        """Return a limited number of the lines that the process has written to a pipe that never blocks."""
        found: list[bytes] = []
        for _ in range(1 if self.process and self.process.returncode is None else READS_AFTER_EXIT):
            with suppress(OSError):
                self._output += os.read(pipe.fileno(), LINE_BYTES - len(self._output))
            *lines, self._output = self._output.split(b"\n", LINES_PER_POLL)
            if len(self._output) == LINE_BYTES:
                lines, self._output = [self._output], b""
            found += lines
        if b"\n" in self._output:
            self.poll_soon()
        return found

    def log_line(self, caller: str, line: bytes) -> None:
        """Log a line of the process, and count the bugs that it reports."""
        if bugs := relay(self.log, caller, self._part_name, line):
            self.bugs += bugs
            self.loop.supervisor.counts[self._part_name] += bugs

    def release(self) -> None:
        """Close the connections to the process, which tells it to exit."""
        self._unwatch()
        for each in self._connections():
            each.close()
        self.process = self.stdin = None

    def _connections(self) -> list[socket.socket | IO[bytes]]:
        pipes = [self.process.stdout, self.process.stderr] if self.process else []
        return [each for each in (self.stdin, *pipes) if each]

    def _watch(self) -> None:
        if not self._watched:
            self._watched = [each.fileno() for each in self._connections()]
            for descriptor in self._watched:
                self.loop.aio.add_reader(descriptor, self.part.guard(self._on_readable))

    def _unwatch(self) -> None:
        while self._watched:
            self.loop.aio.remove_reader(self._watched.pop())

    def _on_readable(self) -> None:
        if self.loop.monotonic_ns() < self._polled_ns + POLL_INTERVAL_NS:
            self.poll_soon()
        else:
            self._check()

    def _poll_after(self, delay_ns: int) -> None:
        self._cancel_timer()
        self._timer = self.loop.later(delay_ns, self.part.guard(self._check))

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _check(self) -> None:
        assert self.process is not None, "the timer runs only while there is a process"
        status = self.process.poll()
        before_ns, self._polled_ns = self._polled_ns, self.loop.monotonic_ns()
        self._watch()
        self._poll_after(SILENT_POLL_NS)
        self.poll(min(self._polled_ns - before_ns, SILENT_POLL_NS))
        if status is not None:
            self._cancel_timer()
            self.release()
            if self.exited(status):
                self._restart()

    def _restart(self) -> None:
        if self.loop.monotonic_ns() >= self._started_ns + STABLE_NS:
            self._delay_ns = RESTART_MIN_NS
        self._timer = self.loop.later(self._delay_ns, self.part.guard(self.launch))
        self._delay_ns = min(2 * self._delay_ns, RESTART_MAX_NS)
