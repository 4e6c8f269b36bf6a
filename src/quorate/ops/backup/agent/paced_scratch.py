"""Temporary files for work that must not delay a member on the same machine.

The kernel would write a large file to the disk in one burst, and free it in another, and an fsync of the WAL can wait a
second for either. So these files are written back and freed in small parts, with the pauses of `sched.pacing` between.
"""

import io
import os
from collections.abc import Buffer
from types import TracebackType
from typing import IO, Final

from quorate.base.units import SECOND
from quorate.base.writeback import write_behind
from quorate.ops.backup.host import Host
from quorate.ops.backup.scratch import IN_MEMORY_BYTES, Scratch
from quorate.ops.backup.store import CHUNK_BYTES
from quorate.sched.limits import STEP_NS
from quorate.sched.pacing import Steps
from quorate.sched.thresholds import thresholds

_STEP_NS: Final = 2 * STEP_NS  # at least, because each pause costs a wakeup


class PacedScratch(Scratch):
    """Gives its user `share` of the time. Another thread may set that."""

    def __init__(self, path: str, host: Host) -> None:
        super().__init__(path)
        self.share = 1.0
        self.paused_s = 0.0
        self._host = host
        self._steps = Steps(host.monotonic_ns())

    def pause(self) -> None:
        """Sleep if the step has been long enough."""
        now_ns = self._host.monotonic_ns()
        if self._steps.length_ns(now_ns) >= _STEP_NS and (pause_ns := self._steps.pause_ns(now_ns, self.share)):
            self.paused_s += pause_ns / SECOND
            self._host.sleep(pause_ns / SECOND)

    def file(self) -> IO[bytes]:
        """Return a new file. Raises ArchiveError."""
        with super().file() as file:
            return _PacedFile(os.dup(file.fileno()), self)

    def buffer(self, expected: int = 0) -> IO[bytes]:
        """Return a new file, which is in memory only if it is known to be small."""
        return super().buffer(expected) if 0 < expected <= IN_MEMORY_BYTES else self.file()


class _PacedFile(io.BufferedRandom):
    """Reading, writing and closing block for the pauses."""

    def __init__(self, descriptor: int, scratch: Scratch) -> None:
        super().__init__(io.FileIO(descriptor, "r+"))
        self._scratch = scratch
        self._dirty_bytes = 0

    def read(self, size: int | None = -1, /) -> bytes:
        self._scratch.pause()
        return super().read(size)

    def write(self, data: Buffer, /) -> int:
        written = super().write(data)
        self._dirty_bytes += written
        if self._dirty_bytes >= CHUNK_BYTES:
            self._dirty_bytes = 0
            write_behind(self.fileno())
        self._scratch.pause()
        return written

    def close(self) -> None:
        try:
            step_bytes = thresholds().erase_step_bytes
            for size in range(0 if self.closed else self.seek(0, os.SEEK_END) - step_bytes, 0, -step_bytes):
                self.truncate(size)
                self._scratch.pause()
        finally:
            super().close()

    def __exit__(self, kind: type[BaseException] | None, _error: object, _traceback: TracebackType | None) -> None:
        """After an error, close at once: the thread of a canceled task may still read a mapping of the file."""
        if kind is None:
            self.close()
        else:
            super().close()
