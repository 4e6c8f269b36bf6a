"""The files of an audit log: PATH, which is appended to, and the older PATH.000001, PATH.000002, ...

A file keeps its number when it is rotated, so (number, offset) names a place in the log for as long as it exists.
Everything here blocks, and raises OSError. One thread writes, and another may read.
"""

import errno
import fcntl
import os
import re
import stat
import threading
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from quorate.runtime.log.outputs import create_like

FILES: Final = 8  # the total size is divided among this many files
BLOCK_BYTES: Final = 128 << 10

_BEGINNING: Final = b'{"v":'


class AuditFiles:
    """The files of one log. `max_bytes` bounds their total size."""

    def __init__(self, path: str, max_bytes: int) -> None:
        self.path = os.path.abspath(path)
        self._max_bytes = max_bytes
        self._fd = -1
        self._number = 1  # of the file at `path`
        self._names = threading.Lock()  # held while `path` and `_number` change

    def open(self) -> None:
        """Open or create the current file, and remove a torn last line."""
        with suppress(FileExistsError):  # a file is in the way, which `os.open` reports as "not a directory"
            os.makedirs(os.path.dirname(self.path), 0o700, exist_ok=True)
        if os.path.exists(self.path) and not stat.S_ISREG(os.stat(self.path).st_mode):
            raise OSError(errno.EINVAL, "not a regular file")
        fd = os.open(self.path, os.O_RDWR | os.O_APPEND | os.O_CREAT, 0o600)
        try:
            try:
                fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise OSError(errno.EBUSY, "another member writes to this file; give each member its own") from None
            # After a power loss, a file may contain zeros.
            if not _BEGINNING.startswith(os.pread(fd, 4096, 0).strip(b"\0")[: len(_BEGINNING)]):
                raise OSError(errno.EEXIST, "the file exists and is not an audit log; choose another path")
            size = os.fstat(fd).st_size
            complete = next((offset + len(block) for offset, block in blocks_before(fd, size)), 0)
            if complete < size:
                os.ftruncate(fd, complete)
            with self._names:
                self._number = max([self._number, *[number + 1 for number in self._rotated()]])
            self._prune()
        except OSError:
            os.close(fd)
            raise
        self._fd = fd

    def append(self, data: bytes) -> None:
        """Append lines. If this fails, the file contains none of them."""
        if self._fd >= 0 and not self._is_named():
            self.close()
        if self._fd < 0:
            self.open()
        size = os.fstat(self._fd).st_size
        if size and size + len(data) > self._max_bytes // FILES:
            self._rotate()
            size = 0
        try:
            rest = memoryview(data)
            while rest:
                rest = rest[os.write(self._fd, rest) :]
        except OSError:
            with suppress(OSError):
                os.ftruncate(self._fd, size)
            self.close()  # if the truncation has failed too, `open` removes the torn line
            raise

    def _is_named(self) -> bool:
        """Return False if the file has been moved or deleted."""
        try:
            return os.path.samestat(os.stat(self.path), os.fstat(self._fd))
        except FileNotFoundError:
            return False

    def _rotate(self) -> None:
        with self._names:
            os.rename(self.path, self._name(self._number))
            self._number += 1
        os.close(create_like(self.path, self._fd, 0))  # a log shipper keeps its access
        self.close()
        self.open()

    def _prune(self) -> None:
        """Delete the oldest files, until the current one can grow to its full size."""
        total = self._max_bytes // FILES
        for number in self._rotated():
            with suppress(FileNotFoundError):
                total += os.stat(self._name(number)).st_size
                if total > self._max_bytes:
                    os.remove(self._name(number))

    def _name(self, number: int) -> str:
        return f"{self.path}.{number:06}"

    def _rotated(self) -> list[int]:
        """Return the numbers of the rotated files, newest first."""
        folder, name = os.path.split(self.path)
        pattern = re.compile(re.escape(name) + r"\.([0-9]{6}|[1-9][0-9]{6})")  # not a date, such as .20260101
        return sorted([int(match[1]) for match in map(pattern.fullmatch, os.listdir(folder)) if match], reverse=True)

    def close(self, sync: bool = False) -> None:
        fd, self._fd = self._fd, -1
        if fd >= 0:
            with suppress(OSError):
                try:
                    if sync:
                        fcntl.flock(fd, fcntl.LOCK_UN)  # a slow fsync must not keep the next start out
                        os.fsync(fd)
                finally:
                    os.close(fd)

    def blocks(self, before: tuple[int, int] | None = None) -> Iterator[tuple[int, int, bytes]]:
        """Yield (file number, offset, complete lines), from the end of the log or from `before` to its beginning."""
        with self._names:
            numbers = [self._number, *[number for number in self._rotated() if number < self._number]]
        for number in numbers:
            if before is not None and number > before[0]:
                continue
            try:
                with self._names:
                    fd = os.open(self.path if number == self._number else self._name(number), os.O_RDONLY)
            except FileNotFoundError:
                continue
            try:
                end = os.fstat(fd).st_size
                if before is not None and number == before[0]:
                    end = min(end, before[1])
                for offset, block in blocks_before(fd, end):
                    yield number, offset, block
            finally:
                os.close(fd)


def blocks_before(fd: int, end: int) -> Iterator[tuple[int, bytes]]:
    """Yield (offset, complete lines) from `end` backward. Bytes after the last line break are left out."""
    length = BLOCK_BYTES
    while end > 0:
        start = max(0, end - length)
        data = os.pread(fd, end - start, start)
        first, last = data.find(b"\n") + 1 if start else 0, data.rfind(b"\n") + 1
        if first < last:
            yield start + first, data[first:last]
            end, length = start + first, BLOCK_BYTES
        elif last == 0:
            end = start
        else:
            length *= 2  # a line that is longer than the block
