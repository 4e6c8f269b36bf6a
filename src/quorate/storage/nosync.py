"""A disk whose files are not synced while they need not be: for --unsafe-no-fsync, and while a copy is being made.

`NoSyncDisk` hands out files that pass everything on, except `sync` while `no_sync` is set. What was written then
becomes durable with the first real sync, as fdatasync covers all that the file has received. A large copy is synced a
part at a time all the same: the disk makes others wait behind a long sync.
"""

from __future__ import annotations

from quorate.interfaces import Disk, File


class NoSyncFile(File):
    """A file whose `sync` can be turned off. While it is, each `part` bytes that are written are synced (0: none)."""

    def __init__(self, file: File, part: int) -> None:
        self.path = file.path
        self.no_sync: bool = True
        self._part: int = part
        self._unsynced: int = 0  # bytes
        self._file: File = file

    def renamed(self, path: str) -> None:
        self.path = path
        self._file.renamed(path)

    def named(self) -> bool:
        return self._file.named()

    def unshared(self) -> bool:
        return self._file.unshared()

    def size(self) -> int:
        return self._file.size()

    def read_at(self, length: int, offset: int) -> bytes:
        return self._file.read_at(length, offset)

    def write_at(self, data: bytes, offset: int) -> None:
        self._file.write_at(data, offset)
        self._unsynced += len(data)
        if self.no_sync and 0 < self._part <= self._unsynced:
            self._sync()

    def sync(self) -> None:
        if not self.no_sync:
            self._sync()

    def _sync(self) -> None:
        self._file.sync()
        self._unsynced = 0

    def allocate(self, length: int) -> None:
        self._file.allocate(length)

    def truncate(self, length: int) -> None:
        self._file.truncate(length)

    def lock(self, kind: int, wait: bool) -> bool:
        return self._file.lock(kind, wait)

    def inherit(self, kind: int) -> bool:
        return self._file.inherit(kind)

    def map(self) -> memoryview:
        return self._file.map()

    def close(self) -> None:
        self._file.close()


class NoSyncDisk(Disk):
    """Opens files that are not synced; `last` is the latest one. Nothing else of a disk is needed by who gets one."""

    def __init__(self, disk: Disk, part: int = 0) -> None:
        self.last: NoSyncFile | None = None
        self._disk: Disk = disk
        self._part: int = part

    def open(self, path: str, create: bool = False, read_only: bool = False, mode: int = 0o600) -> File:
        self.last = NoSyncFile(self._disk.open(path, create, read_only, mode), self._part)
        return self.last
