"""Implements the `Disk` and `File` interfaces on the operating system's file system.

- A write either completes or raises.
- `sync` is fdatasync. It is never retried after an error, because the kernel may have dropped the dirty pages.
- A view from `map` keeps its mapping, so it stays valid after the file grows or is closed.
- Locks are the same as etcd's, so Quorate and etcd exclude each other: flock on the database, and OFD record locks on
  WAL segments. Without OFD locks, flock is used for both (etcd's client/pkg/fileutil/lock_linux.go).
- Directories are created with mode 0700, and files with the requested mode. The umask applies.

The methods block. They are called from the loop's thread and from worker threads. Only locking, `map`,
`advise_random`, `prefetch`, `write_behind` and `close` change the state of an `OsFile`.
"""

import errno
import fcntl
import os
import re
import struct
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from functools import wraps
from typing import Final

from quorate.base.fsync import UNSUPPORTED, drop_cache, full_sync, sync_dir
from quorate.base.writeback import write_behind
from quorate.errors import storage_error
from quorate.interfaces import LOCK_FLOCK, LOCK_FLOCK_SHARED, LOCK_OFD, Disk, File
from quorate.runtime.mapping import Mapping
from quorate.sched.memory_limit import CACHED_FILE, share

INHERIT_S: Final = 10.0
MOUNT_TABLE: Final = "/proc/self/mountinfo"
_RETRY_S: Final = 0.01
_WOULD_BLOCK: Final = (errno.EAGAIN, errno.EACCES, errno.EWOULDBLOCK)
# struct flock of 64-bit Linux: l_type, l_whence, l_start, l_len, l_pid; length 0 is the whole file.
_FLOCK: Final = struct.Struct("hhqqi4x")
_HAS_OFD: Final = sys.platform == "linux" and hasattr(fcntl, "F_OFD_SETLK") and struct.calcsize("P") == 8
_MAX_IO: Final = 0x7FFFF000  # the most bytes that one read or write transfers on Linux
# IOV_MAX. A part may be a view of the file that is written, which only Linux is known to support: elsewhere, parts are
# joined first.
_MAX_PARTS: Final = 1024 if sys.platform == "linux" else -1
_WRITEBACKS_PER_SYNC: Final = 16  # some file systems ignore sync_file_range, and it does not empty the disk's cache
_SHORT_EXTENT: Final = 256 << 10
_READ_AHEAD_BYTES: Final = 32 << 10  # the shortest extent of a file that stays cached: a list needs the rest soon
_QUEUE_DEPTH: Final = 32  # extents that a prefetch requests at once; a page fault may have to wait behind them
_FUTILE_READS: Final = 4  # consecutive reads that cache nothing, after which prefetching pauses
_PAUSE_S: Final = 60.0


def _mark(error: OSError, owner: object) -> None:
    """Mark a storage error, and name its file. An unhandled OSError stops the member only if it is marked."""
    if isinstance(owner, OsFile):
        error.filename = owner.path
    storage_error(error)


def _storage[**P, R](method: Callable[P, R]) -> Callable[P, R]:
    """Pass a method's OSErrors to `_mark`. Writes and fsyncs do that themselves, which saves them a call."""

    @wraps(method)
    def marking(*args: P.args, **kwargs: P.kwargs) -> R:
        try:
            return method(*args, **kwargs)
        except OSError as error:
            _mark(error, args[0])
            raise

    return marking


class OsFile(File):
    """An open file descriptor. Every OSError of its methods names the file."""

    def __init__(self, path: str, fd: int, lock_timeout_s: float = 0.0, cacheable_bytes: int = 0) -> None:
        self.path = path
        self._fd = fd
        self._lock_timeout_s = lock_timeout_s
        self._has_fdatasync = hasattr(os, "fdatasync") and not hasattr(fcntl, "F_FULLFSYNC")
        self._locked = 0
        self._writebacks = 0
        self._mapping: Mapping | None = None
        self._cacheable_bytes = cacheable_bytes
        self._random = False
        self._futile_reads = 0
        self._paused_until_s = 0.0

    @_storage
    def named(self) -> bool:
        try:
            current = os.stat(self.path)
        except FileNotFoundError:
            return False
        return os.path.samestat(current, os.fstat(self._fd))

    @_storage
    def unshared(self) -> bool:
        """Return whether the file is unlinked and open nowhere else. The kernel grants a write lease only then."""
        if os.fstat(self._fd).st_nlink or not hasattr(fcntl, "F_SETLEASE"):
            return False
        try:
            fcntl.fcntl(self._fd, fcntl.F_SETLEASE, fcntl.F_WRLCK)
            fcntl.fcntl(self._fd, fcntl.F_SETLEASE, fcntl.F_UNLCK)
        except OSError:
            return False
        return True

    @_storage
    def size(self) -> int:
        return os.fstat(self._fd).st_size

    def written_size(self) -> int:
        end, size = 0, self.size()
        try:
            while end < size:
                hole = os.lseek(self._fd, os.lseek(self._fd, end, os.SEEK_DATA), os.SEEK_HOLE)
                end = hole if hole > end else size
        except OSError as error:
            if error.errno == errno.ENXIO:  # no more data; after any other error, the holes are unknown
                return end
        return size

    def read_at(self, length: int, offset: int) -> bytes:
        data = self._read(length, offset)
        if len(data) == length or not data:
            return data
        parts = [data]
        got = len(data)
        while got < length:
            data = self._read(length - got, offset + got)
            if not data:
                break
            parts.append(data)
            got += len(data)
        return b"".join(parts)

    @_storage
    def _read(self, length: int, offset: int) -> bytes:
        return os.pread(self._fd, min(length, _MAX_IO), offset)

    def write_at(self, data: bytes, offset: int) -> None:
        try:
            done = os.pwrite(self._fd, data, offset)
            if done == len(data):
                return
            view = memoryview(data)
            while done < len(data):
                written = os.pwrite(self._fd, view[done : done + _MAX_IO], offset + done)
                if written == 0:
                    raise OSError(errno.EIO, "write made no progress")
                done += written
        except OSError as error:
            _mark(error, self)
            raise

    def write_parts(self, parts: list[bytes | memoryview], size: int, offset: int) -> None:
        """Write the parts without joining them, if one system call can write them all."""
        try:
            done = os.pwritev(self._fd, parts, offset) if len(parts) <= _MAX_PARTS and size <= _MAX_IO else 0
        except OSError as error:
            _mark(error, self)
            raise
        if done < size:
            self.write_at(b"".join(parts)[done:], offset + done)

    def sync(self) -> None:
        try:
            if self._has_fdatasync:
                os.fdatasync(self._fd)
            else:
                full_sync(self._fd)
        except OSError as error:
            _mark(error, self)
            raise

    @_storage
    def write_behind(self) -> None:
        """Wait for the previous writeback, and start the next."""
        self._writebacks += 1
        if self._writebacks % _WRITEBACKS_PER_SYNC == 0:
            self.sync()
        else:
            write_behind(self._fd)

    @_storage
    def allocate(self, length: int) -> None:
        """Reserve space up to `length`. If the file system cannot reserve space, only extend the file."""
        if hasattr(os, "posix_fallocate"):
            try:
                os.posix_fallocate(self._fd, 0, length)
            except OSError as error:
                if error.errno not in UNSUPPORTED:
                    raise
            else:
                return
        if self.size() < length:
            self.truncate(length)

    @_storage
    def truncate(self, length: int) -> None:
        os.ftruncate(self._fd, length)

    @_storage
    def lock(self, kind: int, wait: bool) -> bool:
        """Take the lock, or return False if it is held elsewhere. With `wait`, first wait up to the lock timeout."""
        if wait and self._lock_timeout_s > 0:
            return self._lock_within(kind, self._lock_timeout_s)
        try:
            self._lock(kind, wait)
        except OSError as error:
            if error.errno in _WOULD_BLOCK:
                return False
            raise
        return True

    @_storage
    def inherit(self, kind: int) -> bool:
        """Take the lock, or return False if it is still held elsewhere after INHERIT_S."""
        return self._lock_within(kind, INHERIT_S)

    def _lock_within(self, kind: int, seconds: float) -> bool:
        limit = time.monotonic() + seconds
        while not self.lock(kind, wait=False):
            if time.monotonic() >= limit:
                return False
            time.sleep(_RETRY_S)
        return True

    def _lock(self, kind: int, wait: bool) -> None:
        if kind == LOCK_OFD and _HAS_OFD:
            command = fcntl.F_OFD_SETLKW if wait else fcntl.F_OFD_SETLK
            try:
                fcntl.fcntl(self._fd, command, _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0))
            except OSError as error:
                if error.errno != errno.EINVAL:  # a kernel without OFD locks
                    raise
            else:
                self._locked = LOCK_OFD
                return
        flag = fcntl.LOCK_SH if kind == LOCK_FLOCK_SHARED else fcntl.LOCK_EX
        fcntl.flock(self._fd, flag if wait else flag | fcntl.LOCK_NB)
        self._locked = LOCK_FLOCK

    @_storage
    def map(self) -> memoryview:
        """Return a read-only view of the whole file. The file is mapped again only if it has outgrown its mapping."""
        size = self.size()
        if size == 0:
            return memoryview(b"")
        if self._mapping is None or self._mapping.length < size:
            writable = fcntl.fcntl(self._fd, fcntl.F_GETFL) & os.O_ACCMODE != os.O_RDONLY
            self._mapping = Mapping(self._fd, size, may_grow=writable)
        view = self._mapping.view(size)
        if self._random:
            self._mapping.advise_random(self._cacheable_bytes)
        return view

    def advise_random(self) -> None:
        """Keep the kernel's read-ahead until the file has outgrown the page cache.

        What it reads of a small file stays cached, and saves later reads. Of a large one, it evicts pages in use.
        """
        self._random = True
        if self._mapping is not None:
            self._mapping.advise_random(self._cacheable_bytes)

    def cached(self, offset: int, length: int) -> bytes:
        """Report no misses while prefetching is paused, so that nobody asks for it."""
        mapping = self._mapping
        return b"" if mapping is None or time.monotonic() < self._paused_until_s else mapping.cached(offset, length)

    def prefetch(self, extents: list[tuple[int, int]]) -> None:
        """Request short extents ahead, so that the disk reads them in parallel. Then read what has not arrived."""
        mapping = self._mapping
        if mapping is not None and not mapping.random:
            extents = [(offset, max(length, _READ_AHEAD_BYTES)) for offset, length in extents]
        for extent in extents[:_QUEUE_DEPTH]:
            self._request(*extent)
        for ahead, extent in enumerate(extents, _QUEUE_DEPTH):
            self._complete(*extent)
            if ahead < len(extents):
                self._request(*extents[ahead])

    def _request(self, offset: int, length: int) -> None:
        if length < _SHORT_EXTENT and hasattr(os, "posix_fadvise"):
            with suppress(OSError):
                os.posix_fadvise(self._fd, offset, length, os.POSIX_FADV_WILLNEED)

    def _complete(self, offset: int, length: int) -> None:
        """Read an extent unless it is cached. Pause prefetching if reads fail, or bypass the page cache as on ZFS."""
        missing = self.cached(offset, length).count(0)
        if not missing:
            return
        with suppress(OSError):
            self._read_and_discard(offset, length)
        self._futile_reads = self._futile_reads + 1 if self.cached(offset, length).count(0) >= missing else 0
        if self._futile_reads >= _FUTILE_READS:
            self._paused_until_s = time.monotonic() + _PAUSE_S

    def _read_and_discard(self, offset: int, length: int) -> None:
        if length >= _SHORT_EXTENT:
            # Linux does this without a copy.
            with suppress(OSError), open(os.devnull, "wb", buffering=0) as null:
                os.sendfile(null.fileno(), self._fd, offset, length)
                return
        for at in range(offset, offset + length, _SHORT_EXTENT):
            os.pread(self._fd, min(_SHORT_EXTENT, offset + length - at), at)

    def drop_cache(self) -> None:
        drop_cache(self._fd)

    def evict_map(self) -> None:
        mapping = self._mapping
        if mapping is not None:
            mapping.evict()

    @_storage
    def close(self) -> None:
        """Close and unlock. A second call does nothing."""
        fd, self._fd = self._fd, -1
        if fd < 0:
            return
        self._mapping = None
        try:
            # A mapping keeps the file open, and with it the lock, so unlock explicitly.
            if self._locked == LOCK_OFD:
                fcntl.fcntl(fd, fcntl.F_OFD_SETLK, _FLOCK.pack(fcntl.F_UNLCK, os.SEEK_SET, 0, 0, 0))
            elif self._locked:
                fcntl.flock(fd, fcntl.LOCK_UN)
        finally:
            os.close(fd)


def machine_memory() -> int:
    """Return the bytes of memory that the machine reports. The firmware's and the kernel's part is not included."""
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


def _mount_points() -> list[bytes]:
    """Return Linux's mount points. `os.path.ismount` misses a bind mount from the same file system."""
    try:
        with open(MOUNT_TABLE, "rb") as file:
            escaped = [line.split(b" ")[4] for line in file]
    except OSError:
        return []
    return [re.sub(rb"\\([0-3][0-7]{2})", lambda found: bytes([int(found[1], 8)]), path) for path in escaped]


class OsDisk(Disk):
    """The operating system's file system. `lock_timeout_s` limits the wait for a file lock; 0 means no limit."""

    def __init__(self, lock_timeout_s: float = 0.0, memory_bytes: int = 0) -> None:
        """`memory_bytes` is the member's memory limit; 0 if it has none."""
        self._lock_timeout_s = lock_timeout_s
        self._cacheable_bytes = share(memory_bytes, CACHED_FILE, machine_memory() // CACHED_FILE)

    @_storage
    def open(self, path: str, create: bool = False, read_only: bool = False, mode: int = 0o600) -> File:
        flags = os.O_RDONLY if read_only else os.O_RDWR
        if create:
            flags |= os.O_CREAT
        fd = os.open(path, flags | getattr(os, "O_CLOEXEC", 0), mode)
        return OsFile(path, fd, self._lock_timeout_s, self._cacheable_bytes)

    @_storage
    def make_dirs(self, path: str, mode: int = 0o700) -> None:
        if os.path.isdir(path):
            return
        parent = os.path.dirname(path.rstrip("/"))
        if parent and parent != path:
            self.make_dirs(parent, mode)
        try:
            os.mkdir(path, mode)
        except FileExistsError:
            if not os.path.isdir(path):
                raise

    @_storage
    def list_dir(self, path: str) -> list[str]:
        return sorted(os.listdir(path))

    @_storage
    def exists(self, path: str) -> bool:
        return os.path.lexists(path)

    def is_mount_or_link(self, path: str) -> bool:
        return os.path.islink(path) or os.path.ismount(path) or os.fsencode(os.path.realpath(path)) in _mount_points()

    @_storage
    def mode(self, path: str) -> int:
        return os.stat(path).st_mode & 0o777

    @_storage
    def free_space(self, path: str) -> int:
        """Return the free space in bytes. A file system that reports no size counts as unlimited."""
        found = os.statvfs(path)
        return found.f_bavail * found.f_frsize if found.f_blocks else sys.maxsize

    @_storage
    def rename(self, old: str, new: str) -> None:
        os.replace(old, new)

    @_storage
    def remove(self, path: str) -> None:
        os.unlink(path)

    @_storage
    def remove_tree(self, path: str) -> None:
        import shutil  # with its compression libraries, 0.4 MB that a member rarely needs

        try:
            shutil.rmtree(path)
        except FileNotFoundError:
            return

    @_storage
    def sync_dir(self, path: str) -> None:
        sync_dir(path)
