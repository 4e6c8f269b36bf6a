"""A disk whose files skip fsync, for --unsafe-no-fsync and for the copy made by defragmentation.

The files forward every call except `sync` while `no_sync` is set. The next real fdatasync makes all earlier writes
durable. A large copy is still written out in parts, because one long fsync would delay other writes to the disk.
"""

from quorate.interfaces import Disk, File


class NoSyncFile(File):
    """A file whose `sync` can be disabled. It is then written out after every `part` bytes instead (0: never)."""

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

    def written_size(self) -> int:
        return self._file.written_size()

    def read_at(self, length: int, offset: int) -> bytes:
        return self._file.read_at(length, offset)

    def write_at(self, data: bytes, offset: int) -> None:
        self._file.write_at(data, offset)
        self._count(len(data))

    def write_parts(self, parts: list[bytes | memoryview], size: int, offset: int) -> None:
        self._file.write_parts(parts, size, offset)
        self._count(size)

    def _count(self, written: int) -> None:
        self._unsynced += written
        if self.no_sync and 0 < self._part <= self._unsynced:
            self._file.write_behind()
            self._unsynced = 0

    def sync(self) -> None:
        if not self.no_sync:
            self._file.sync()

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

    def cached(self, offset: int, length: int) -> bytes:
        return self._file.cached(offset, length)

    def prefetch(self, extents: list[tuple[int, int]]) -> None:
        self._file.prefetch(extents)

    def advise_random(self) -> None:
        self._file.advise_random()

    def evict_map(self) -> None:
        self._file.evict_map()

    def close(self) -> None:
        self._file.close()


class NoSyncDisk(Disk):
    """Opens NoSyncFiles; `last` is the most recent one. Only `open` is implemented, because its users need no more."""

    def __init__(self, disk: Disk, part: int = 0) -> None:
        self.last: NoSyncFile | None = None
        self._disk: Disk = disk
        self._part: int = part

    def open(self, path: str, create: bool = False, read_only: bool = False, mode: int = 0o600) -> File:
        self.last = NoSyncFile(self._disk.open(path, create, read_only, mode), self._part)
        return self.last
