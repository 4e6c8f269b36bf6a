"""Writes log lines to an output, and counts the lines that are dropped.

A write to a pipe, socket or terminal blocks if the other side does not read, and O_NONBLOCK cannot be set on a
descriptor that other processes share. So `QueuedWriter` writes from a thread. While the reader keeps up, the caller
waits until its line is written, so that the line survives if the process is killed. Otherwise lines are queued, and a
full queue drops its oldest lines.
"""

import threading
import time
from collections import deque
from collections.abc import Callable
from typing import Final

from quorate.runtime.log.outputs import Output

QUEUE_BYTES: Final = 1 << 20
BATCH_BYTES: Final = 16 << 10
WAIT_S: Final = 0.02  # how long callers wait for an output, in total per second
RETRY_S: Final = 0.1
FLUSH_ALL_S: Final = 1.0  # at exit, for the whole queue
FLUSH_LAST_S: Final = 2.0  # and then for its last BATCH_BYTES

Notice = Callable[[int], bytes]
"""Returns the line that reports a number of dropped lines."""


class Writer:
    """Writes in the caller's thread. A line that the output refuses is dropped."""

    def __init__(self, output: Output, notice: Notice) -> None:
        self.output = output
        self.dropped = 0
        self._reported = 0
        self._notice = notice

    def write(self, line: bytes) -> None:
        """Write a line, after a notice if earlier lines were dropped."""
        if not (self._report() and self.output.write(line)):
            self.dropped += 1

    def flush(self) -> None:
        """Wait, for a limited time, until the lines are written."""

    def close(self) -> None:
        self.output.close()

    def _report(self) -> bool:
        dropped = self.dropped
        if dropped > self._reported and not self.output.write(self._notice(dropped - self._reported)):
            return False
        self._reported = dropped
        return True


class QueuedWriter(Writer):
    """Writes from its own thread, and retries while the output has no reader."""

    def __init__(self, output: Output, notice: Notice) -> None:
        super().__init__(output, notice)
        self._changed = threading.Condition()  # reentrant: a signal handler may flush
        self._lines: deque[bytes] = deque()
        self._bytes = 0
        self._writing_since: float | None = None
        self._failing = False
        self._closed = False
        self._second = 0
        self._waited_s = 0.0  # in that second

    def start(self) -> None:
        threading.Thread(target=self._run, name="log output", daemon=True).start()

    def write(self, line: bytes) -> None:
        """Queue a line. If the output is idle, wait briefly until the line is written."""
        with self._changed:
            idle = self._idle()
            self._lines.append(line)
            self._bytes += len(line)
            self._trim(QUEUE_BYTES)
            self._changed.notify_all()
            now = time.monotonic()
            if int(now) != self._second:
                self._second, self._waited_s = int(now), 0.0
            if idle and self._waited_s < WAIT_S:
                self._changed.wait_for(self._idle, WAIT_S - self._waited_s)
                self._waited_s += time.monotonic() - now

    def flush(self) -> None:
        """Wait until the lines are written. A slow reader gets at least the last lines; a stalled one gets none."""
        with self._changed:
            since = self._writing_since
            if since is not None and time.monotonic() - since > FLUSH_ALL_S + FLUSH_LAST_S:
                grace_s = 2 * RETRY_S  # the reader may have just come back
                if not self._changed.wait_for(lambda: self._writing_since != since, grace_s):
                    return
            if not self._changed.wait_for(self._idle, FLUSH_ALL_S):
                self._trim(BATCH_BYTES)
                self._changed.wait_for(lambda: self._idle() or self._failing, FLUSH_LAST_S)

    def close(self) -> None:
        """Flush. The thread closes the output, because it may still be blocked in a write."""
        self.flush()
        with self._changed:
            self._closed = True
            self._changed.notify_all()

    def _idle(self) -> bool:
        return not self._lines and self._writing_since is None

    def _trim(self, limit: int) -> None:
        while self._bytes > limit and len(self._lines) > 1:
            self._bytes -= len(self._lines.popleft())
            self.dropped += 1

    def _run(self) -> None:
        while batch := self._take():
            while not self._closed and not (self._report() and self.output.write(batch)):
                self._failing = True
                time.sleep(RETRY_S)
            self._failing = False
        self.output.close()

    def _take(self) -> bytes:
        """Wait for lines and return the next batch; empty after `close`."""
        with self._changed:
            self._writing_since = None
            self._changed.notify_all()
            self._changed.wait_for(lambda: self._lines or self._closed)
            if self._closed:
                return b""
            self._writing_since = time.monotonic()
            # Several lines per write: after each write this thread may wait milliseconds for the GIL.
            batch = bytearray(self._lines.popleft())
            while self.output.takes_batches and self._lines and len(batch) + len(self._lines[0]) <= BATCH_BYTES:
                batch += self._lines.popleft()
            self._bytes -= len(batch)
            return bytes(batch)
