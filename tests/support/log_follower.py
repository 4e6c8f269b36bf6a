"""Checks the logs that another program creates and deletes, such as those of containers. It needs Linux."""

import os
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from tests.support.internal_errors import LogCheck

POLL_INTERVAL_S = 0.3  # a log that exists for a shorter time can be missed


class LogFollower:
    """Holds each matching file open, so that it can still be read after its deletion."""

    def __init__(self, folder: Path, pattern: str) -> None:
        self._folder = folder
        self._pattern = pattern
        self._logs: dict[int, tuple[int, LogCheck]] = {}  # the descriptor and the check, by inode

    def poll(self) -> None:
        """Open the new files, and finish the deleted ones."""
        with suppress(FileNotFoundError):  # the next poll finds the remaining files
            for path in self._folder.glob(self._pattern):
                if (inode := path.stat().st_ino) not in self._logs:
                    descriptor = os.open(path, os.O_RDONLY)
                    self._logs[inode] = descriptor, LogCheck(f"the process of {path}", f"/proc/self/fd/{descriptor}")
        for inode, (descriptor, _) in list(self._logs.items()):
            if not os.fstat(descriptor).st_nlink:
                self._finish(inode)

    def close(self) -> None:
        self.poll()
        for inode in list(self._logs):
            self._finish(inode)

    def _finish(self, inode: int) -> None:
        descriptor, log = self._logs.pop(inode)
        log.close()
        os.close(descriptor)


@contextmanager
def following(folder: Path, pattern: str) -> Iterator[None]:
    """Check the files that match a glob pattern during a `with` block of a test."""
    stopped = threading.Event()

    def follow() -> None:
        with closing(LogFollower(folder, pattern)) as follower:
            while not stopped.wait(POLL_INTERVAL_S):
                follower.poll()

    thread = threading.Thread(target=follow, daemon=True)
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()
