"""Log outputs: file descriptors, files, rotated files and the systemd journal.

--log-outputs accepts "default" (stderr), "stderr", "stdout", file paths to append to, and "systemd/journal", which
cannot be combined with others. "/dev/null" discards everything. Files are rotated as by lumberjack. Their names sort by
time, such as etcd-2026-11-21T00-21-09.666.log, and end in .gz if they are compressed.

Source: etcd's server/embed/config_logging.go, client/pkg/logutil/zap_journal.go; natefinch/lumberjack.
"""

import calendar
import errno
import json
import os
import re
import socket
import stat
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

JOURNAL: Final = "systemd/journal"
JOURNAL_SOCKET: Final = "/run/systemd/journal/socket"

_PRIORITIES: Final = {"debug": 7, "info": 6, "warn": 4, "error": 3, "dpanic": 2, "panic": 2, "fatal": 2}
_STAMP: Final = "%Y-%m-%dT%H-%M-%S"
_DAY_S: Final = 86400
_FULL_PAUSE_S: Final = 0.01  # for an inherited descriptor that is non-blocking


class Output:
    """Writes lines to an inherited file descriptor, which it never closes."""

    takes_batches = True
    """Whether `write` may be given several lines."""

    def __init__(self, descriptor: int) -> None:
        self.descriptor = descriptor
        self._torn = False  # the last write ended within a line

    def may_block(self) -> bool:
        """Return whether a write can block until another process reads."""
        try:
            mode = os.fstat(self.descriptor).st_mode
        except OSError:
            return False
        return stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode) or os.isatty(self.descriptor)

    def write(self, line: bytes) -> bool:
        """Write all of the line; return False if that fails. Never raises: the log must not stop the member."""
        if self._torn:
            line = b"\n" + line
        while line:
            try:
                written = os.write(self.descriptor, line)
            except BlockingIOError:
                time.sleep(_FULL_PAUSE_S)
            except OSError:
                return False
            else:
                self._torn = not line.endswith(b"\n", 0, written) and written < len(line)
                line = line[written:]
        return True

    def close(self) -> None:
        """Release what the output holds."""


class FileOutput(Output):
    """Appends to a file or FIFO, and opens the path again when it has been removed or replaced."""

    MODE = 0o644  # of a new file

    def __init__(self, path: str) -> None:
        """Open the path. Raises OSError, but not for a FIFO whose reader has yet to start."""
        super().__init__(-1)
        self.path = os.path.abspath(path)
        self._fifo = False
        try:
            self._open(path)
        except OSError as error:
            if error.errno != errno.ENXIO or not stat.S_ISFIFO(os.stat(path).st_mode):
                raise
            self._fifo = True

    def may_block(self) -> bool:
        return self._fifo or super().may_block()

    def write(self, line: bytes) -> bool:
        self._follow()
        return super().write(line)

    def close(self) -> None:
        descriptor, self.descriptor = self.descriptor, -1
        if descriptor >= 0:
            os.close(descriptor)

    def _open(self, path: str) -> None:
        # A regular file must not take the place of a FIFO that its reader is about to create again.
        create = 0 if self._fifo else os.O_CREAT
        fresh = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_NONBLOCK | create, self.MODE)
        os.set_blocking(fresh, True)
        self.close()
        self.descriptor = fresh
        self._fifo = stat.S_ISFIFO(os.fstat(fresh).st_mode)

    def _follow(self) -> None:
        """Reopen the path if it now names a different file. If that fails, keep the old file."""
        with suppress(OSError):
            if os.path.samestat(os.stat(self.path), os.fstat(self.descriptor)):
                return
        with suppress(OSError):
            self._open(self.path)


@dataclass
class Rotation:
    """`max_size` in MiB (0 or less means 100), `max_age` in days, and `max_backups` (0 means no limit)."""

    max_size: int = 100
    max_age: int = 0
    max_backups: int = 0
    local_time: bool = False
    compress: bool = False

    def __post_init__(self) -> None:
        self.max_bytes = (self.max_size if self.max_size > 0 else 100) << 20


class RotatingOutput(FileOutput):
    """A file that is renamed to `name-<time>.ext` when the next line would make it too large.

    A separate thread compresses and removes the rotated files, so that logging does not wait for it.
    """

    MODE = 0o600  # as in etcd's lumberjack; later files inherit the mode and owner of the previous one

    def __init__(self, path: str, rotation: Rotation) -> None:
        """As in lumberjack, a file that cannot be opened is no error: each write tries again."""
        self.size = 0
        self.open_error: OSError | None = None  # of the first attempt
        try:
            super().__init__(path)
        except OSError as error:
            self.open_error = error
        self.rotation = rotation
        self._tidying = threading.Lock()
        self._start_tidying(time.time())

    def _open(self, path: str) -> None:
        if not self._fifo:
            with suppress(FileExistsError):  # a file is in the way, which `open` reports more clearly
                os.makedirs(os.path.dirname(path) or ".", 0o755, exist_ok=True)
        super()._open(path)
        self.size = os.fstat(self.descriptor).st_size

    def write(self, line: bytes) -> bool:
        """Write the line. Rotate first if it does not fit in the current file."""
        self._follow()
        if self.descriptor < 0:
            return False
        if not self._fifo and self.size and self.size + len(line) > self.rotation.max_bytes:
            try:
                self._rotate()
            except OSError:
                self.size = 0  # keep using the current file, and retry after another max_bytes
        self.size += len(line)
        return Output.write(self, line)

    def _rotate(self) -> None:
        root, extension = os.path.splitext(self.path)
        now = time.time()
        parts = time.localtime(now) if self.rotation.local_time else time.gmtime(now)
        stamp = time.strftime(_STAMP, parts) + f".{int(now * 1000) % 1000:03d}"
        aside = f"{root}-{stamp}{extension}"
        os.rename(self.path, aside)
        try:
            fresh = create_like(self.path, self.descriptor, os.O_APPEND)
        except OSError:
            os.rename(aside, self.path)
            raise
        # Close the old descriptor last. A write to a closed one could reach a file or socket that reuses its number.
        os.close(self.descriptor)
        self.descriptor = fresh
        self.size = 0
        self._start_tidying(now)

    def _start_tidying(self, now: float) -> None:
        try:
            threading.Thread(target=self.tidy, args=(now,), name="log", daemon=True).start()
        except RuntimeError:
            return  # no thread could be started; the next rotation tries again

    def tidy(self, now: float) -> None:
        """Remove rotated files beyond the count or age limit, and compress the others if configured."""
        with self._tidying:
            try:
                self._tidy(now)
            except OSError:
                return  # the next rotation tries again

    def _tidy(self, now: float) -> None:
        rotation = self.rotation
        folder = os.path.dirname(self.path) or "."
        kept = []
        for number, (name, written) in enumerate(reversed(self.backups())):
            too_many = rotation.max_backups > 0 and number >= rotation.max_backups
            too_old = rotation.max_age > 0 and written < now - _DAY_S * rotation.max_age
            if too_many or too_old:
                os.remove(os.path.join(folder, name))
            else:
                kept.append(os.path.join(folder, name))
        for path in kept if rotation.compress else []:
            if not path.endswith(".gz"):
                _compress(path)

    def backups(self) -> list[tuple[str, float]]:
        """Return the rotated files, oldest first, each with the time in its name."""
        root, extension = os.path.splitext(os.path.basename(self.path))
        pattern = re.compile(
            re.escape(root) + r"-(\d{4}-\d\d-\d\dT\d\d-\d\d-\d\d)(\.\d{3})" + re.escape(extension) + r"(?:\.gz)?\Z"
        )
        found = []
        for name in sorted(os.listdir(os.path.dirname(self.path) or ".")):
            match = pattern.match(name)
            if match is not None:
                with suppress(ValueError):  # no date, so it is not a rotated file
                    parts = time.strptime(match[1], _STAMP)
                    seconds = time.mktime(parts) if self.rotation.local_time else calendar.timegm(parts)
                    found.append((name, seconds + float(match[2])))
        return found


def create_like(path: str, original: int, flags: int) -> int:
    """Create a file for writing, with the mode and, if permitted, the owner of the open file `original`."""
    status = os.fstat(original)
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | flags, 0o600)
    with suppress(OSError):
        os.fchown(descriptor, status.st_uid, status.st_gid)
    with suppress(OSError):
        os.fchmod(descriptor, stat.S_IMODE(status.st_mode))
    return descriptor


def _compress(path: str) -> None:
    import gzip
    import shutil

    with (
        open(path, "rb") as source,
        open(create_like(f"{path}.gz.part", source.fileno(), os.O_TRUNC), "wb") as file,
        gzip.open(file, "wb") as target,
    ):
        shutil.copyfileobj(source, target)
    os.replace(f"{path}.gz.part", f"{path}.gz")
    os.remove(path)


class JournalOutput(Output):
    """Writes to the systemd journal with its native protocol. A line that cannot be sent goes to stderr."""

    takes_batches = False

    def __init__(self, path: str = JOURNAL_SOCKET) -> None:
        """Connect to the journal. Raises OSError if it is not running."""
        super().__init__(2)
        self._path = path
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        try:
            self._socket.connect(path)
        except OSError:
            self._socket.close()
            raise

    def may_block(self) -> bool:
        return True

    def write(self, line: bytes) -> bool:
        """Send one line, with its priority, the caller's package and the program name as journal fields."""
        try:
            record = json.loads(line)
            level, caller = record.get("level", ""), str(record.get("caller", ""))
        except ValueError:
            level, caller = "", ""
        fields = {
            "MESSAGE": line,
            "PRIORITY": str(_PRIORITIES.get(level, 6)).encode(),
            "PACKAGE": os.path.dirname(caller).encode() or b".",
            "SYSLOG_IDENTIFIER": os.path.basename(sys.argv[0]).encode(),
        }
        data = b"".join([_journal_field(name, value) for name, value in fields.items()])
        try:
            self._socket.sendto(data, self._path)  # by name, because a restarted journal has a new socket
        except OSError:
            return super().write(line)
        return True

    def close(self) -> None:
        self._socket.close()


def _journal_field(name: str, value: bytes) -> bytes:
    """Encode a field. A value with newlines is prefixed by its length instead of an equals sign."""
    if b"\n" in value:
        return name.encode() + b"\n" + len(value).to_bytes(8, "little") + value + b"\n"
    return name.encode() + b"=" + value + b"\n"


def open_outputs(names: Sequence[str], rotation: Rotation | None = None) -> list[Output]:
    """Open the outputs of --log-outputs. Raises OSError if one cannot be opened, unless it is a rotated file."""
    if "/dev/null" in names:
        return [FileOutput("/dev/null")]
    outputs: list[Output] = []
    for name in sorted({"stderr" if name == "default" else name for name in names}):
        if name == "stderr":
            outputs.append(Output(2))
        elif name == "stdout":
            outputs.append(Output(1))
        elif name == JOURNAL:
            outputs.append(JournalOutput())
        else:
            path = name.removeprefix("file://")
            outputs.append(RotatingOutput(path, rotation) if rotation else FileOutput(path))
    return outputs
