"""Removes old WAL and snapshot files without delaying other disk work (etcd: client/pkg/fileutil/purge.go).

This runs at least every 30 seconds. File names of one kind sort by age. A locked file is in use, and so are all
newer files.

Freeing a large file can take a millisecond per megabyte (ext4 with discard), which would delay fsyncs in the storage
thread. A file is therefore unlinked first, then truncated in steps with pauses, and finally closed. If the member exits
meanwhile, the operating system frees the rest. A file that has another hard link, as in a backup, or that is still
being read, is closed without truncating it.
"""

from collections.abc import Callable
from typing import Final

from quorate.interfaces import LOCK_OFD, Disk, File, Log, Loop
from quorate.sched.thresholds import thresholds
from quorate.storage.wal_record import parse_wal_name

PAUSE_NS: Final = 10_000_000

_CALLER: Final = "fileutil/purge.go"


class Eraser:
    """Frees the space of an unlinked file in steps, closes the file, and calls `then`."""

    def __init__(self, loop: Loop, file: File, then: Callable[[], None] | None = None) -> None:
        self._loop: Loop = loop
        self._file: File = file
        self._then: Callable[[], None] | None = then

    def start(self) -> None:
        """Begin, or take the next step."""
        self._loop.work(self._step, self._stepped)

    def _step(self) -> bool:
        more = False
        try:
            size = self._file.size()
            if size > thresholds().erase_step_bytes and self._file.unshared():
                self._file.truncate(size - thresholds().erase_step_bytes)
                more = True
        finally:
            if not more:
                self._file.close()
        return more

    def _stepped(self, more: bool | None, _error: BaseException | None) -> None:
        if more:
            self._loop.later(PAUSE_NS, self.start)
        elif self._then is not None:
            self._then()


def unlink_and_keep_open(disk: Disk, path: str) -> File | None:
    """Unlink a file, if it exists, and return it open, for an `Eraser`. Raises OSError."""
    if not disk.exists(path):
        return None
    file = disk.open(path)
    try:
        disk.remove(path)
    except OSError:
        file.close()
        raise
    return file


class Purge:
    """Removes all but the newest `keep` files whose names end with `suffix`. A `keep` of 0 keeps all."""

    def __init__(self, loop: Loop, disk: Disk, directory: str, suffix: str, keep: int, log: Log) -> None:
        self.removed: list[str] = []
        self._loop: Loop = loop
        self._disk: Disk = disk
        self._directory: str = directory
        self._suffix: str = suffix
        self._keep: int = keep
        self._log: Log = log
        self._done: Callable[[], None] | None = None
        self._unlinked: list[File] = []

    def start(self, done: Callable[[], None] | None = None) -> None:
        """Begin; `done` is called when all is removed. An error is logged, and ends the purge."""
        self._done = done
        self._loop.work(self._remove_durably, self._removed)

    def purge_now(self) -> None:
        """Remove the files synchronously, at startup: they may fill the disk, and the first write needs space."""
        try:
            self._remove()
        except OSError as error:
            self._log_result(error)
        else:
            self._log_result(None)
        self._close_unlinked()

    def _close_unlinked(self) -> None:
        while self._unlinked:
            self._unlinked.pop().close()

    def _remove_durably(self) -> None:
        # Otherwise a power cut could bring back a segment after its truncation, and the WAL would be corrupt.
        try:
            self._remove()
            if any(file.size() > thresholds().erase_step_bytes for file in self._unlinked):
                self._disk.sync_dir(self._directory)
        except OSError:
            self._close_unlinked()
            raise

    def _remove(self) -> None:
        # Runs in the storage thread or at startup. Nothing else uses this object meanwhile.
        names = [name for name in self._disk.list_dir(self._directory) if name.endswith(self._suffix)]
        if self._suffix == ".wal":  # --wal-dir may hold files of other programs
            names = [name for name in names if parse_wal_name(name) is not None]
        for name in names[: max(0, len(names) - self._keep)] if self._keep > 0 else []:
            file = self._disk.open(f"{self._directory}/{name}")
            removed = False
            try:
                if not file.lock(LOCK_OFD, wait=False):
                    break
                self._disk.remove(file.path)
                removed = True
            finally:
                if not removed:
                    file.close()
            self.removed.append(file.path)
            self._unlinked.append(file)

    def _removed(self, _result: object, error: BaseException | None) -> None:
        self._log_result(error)
        self._erase()

    def _log_result(self, error: BaseException | None) -> None:
        if error is not None:
            self._log.error(_CALLER, "failed to remove file", path=self._directory, error=str(error))
        for path in self.removed:
            self._log.info(_CALLER, "purged", path=path)

    def _erase(self) -> None:
        if self._unlinked:
            Eraser(self._loop, self._unlinked.pop(0), self._erase).start()
        elif self._done is not None:
            self._done()
