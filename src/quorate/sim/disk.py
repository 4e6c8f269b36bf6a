"""An in-memory file system that loses unsynced data in a crash and supports fault injection.

Every file has two images: the page cache and the durable image. A write goes to the cache and to the file's list of
unsynced operations, and `sync` applies that list to the durable image. Likewise, creating, renaming and removing change
a directory immediately, and become durable, in order, with `sync_dir`.

`crash(rng)` simulates a power cut. Some of the unsynced writes become durable (see `durable_image`), and so does a
prefix of each directory's changes. The cache is then reset to the durable image, all handles become invalid, and all
locks are released.

Faults:

- `fail(kind, error, after, path)`: an OSError at the n-th operation of a kind. As on Linux, a failed fsync leaves the
  cached data in place and marks it clean.
- `stop_at(n)`: PowerCut during the n-th modifying operation, which may take effect in part, fully or not at all
- `capacity`: ENOSPC
- `flip`: bit rot
- `lose_writes`: the drive acknowledges writes and drops them

Directories can be renamed. Permissions and concurrent access are not simulated.
"""

import errno
import os
import random
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from quorate.errors import storage_error
from quorate.interfaces import LOCK_FLOCK_SHARED, Disk, File
from quorate.sim.durable_image import SECTOR, FileImage


class PowerCut(BaseException):
    """The power failed during an operation. It is a BaseException so that the code under test cannot swallow it."""


class _Inode(FileImage):
    """A file: its images, locks and open handles."""

    def __init__(self, mode: int) -> None:
        super().__init__()
        self.mode = mode
        self.dirty_bytes = 0  # written since the last fsync
        self.locks: dict[int, tuple[int, OpenFile]] = {}
        self.handles: list[OpenFile] = []

    def power_cut(self, rng: random.Random) -> None:
        super().power_cut(rng)
        self.locks = {}


class _Dir:
    """A directory: the visible names, the durable names, and the unsynced changes."""

    def __init__(self) -> None:
        self.names: dict[str, _Inode | _Dir] = {}
        self.durable: dict[str, _Inode | _Dir] = {}
        self.unsynced: list[list[tuple[str, _Inode | _Dir | None]]] = []

    def change(self, *changes: tuple[str, _Inode | _Dir | None]) -> None:
        """Set (or, with None, drop) names, as one atomic step."""
        self.unsynced.append(list(changes))
        _apply(self.names, list(changes))

    def flush(self) -> None:
        for changes in self.unsynced:
            _apply(self.durable, changes)
        self.unsynced = []

    def power_cut(self, rng: random.Random) -> None:
        for changes in self.unsynced[: rng.randrange(len(self.unsynced) + 1)]:
            _apply(self.durable, changes)
        self.unsynced = []
        self.names = dict(self.durable)
        for node in self.names.values():
            node.power_cut(rng)


def _apply(names: dict[str, _Inode | _Dir], changes: list[tuple[str, _Inode | _Dir | None]]) -> None:
    for name, node in changes:
        if node is None:
            names.pop(name, None)
        else:
            names[name] = node


class OpenFile(File):
    """A handle. Dead after a crash of the disk."""

    def __init__(self, disk: SimDisk, path: str, inode: _Inode, read_only: bool) -> None:
        self.path = path
        self._disk = disk
        self._inode = inode
        self._predates_move = not disk.moved
        self._read_only = read_only
        self._epoch = disk.epoch
        self._open = True
        inode.handles = [handle for handle in inode.handles if handle.alive()] + [self]

    def alive(self) -> bool:
        """Return whether the handle is open and its process lives."""
        return self._open and self._epoch == self._disk.epoch

    def _check(self, write: bool = False) -> None:
        if not self.alive() or (write and self._read_only):
            raise _error(errno.EBADF, self.path)

    def named(self) -> bool:
        """Return whether the path leads to this file."""
        self._check()
        return self._disk.node(self.path) is self._inode and not (self._disk.moved and self._predates_move)

    def unshared(self) -> bool:
        """Return whether the file has no name and no other living handle."""
        self._check()
        others = [handle for handle in self._inode.handles if handle is not self and handle.alive()]
        return not others and not self._disk.has_name(self._inode)

    def size(self) -> int:
        self._check()
        return self._inode.size

    def read_at(self, length: int, offset: int) -> bytes:
        self._check()
        self._disk.step("read", self.path)
        return self._inode.read(length, offset)

    def write_at(self, data: bytes, offset: int) -> None:
        """Write to the cache. A power cut may leave a partial write."""
        self._check(write=True)
        data = bytes(data)
        part = self._disk.step("write", self.path)
        self._disk.need(max(0, offset + len(data) - self._inode.size), self.path)
        if part < 1.0:
            stop = int(offset + part * len(data)) // SECTOR * SECTOR
            data = data[: max(0, stop - offset)]
        if data:
            self._inode.put(data, offset)
            self._inode.dirty_bytes += len(data)
            if self._disk.lose_writes:
                self._disk.lose_writes -= 1
            elif self._disk.may_lose_power:
                self._inode.unsynced.append(("write", offset, data))
        self._disk.finish(part)

    def sync(self) -> None:
        self._check(write=True)
        self._disk.write_back(self._inode.dirty_bytes)
        self._inode.dirty_bytes = 0
        try:
            part = self._disk.step("sync", self.path)
        except OSError:
            self._inode.unsynced = []  # the pages are marked clean although they were never written
            raise
        if part >= 0.5:
            self._inode.flush()
        self._disk.finish(part)

    def allocate(self, length: int) -> None:
        self._check(write=True)
        with self._disk.changes("allocate", self.path) as happens:
            if happens and length > self._inode.size:
                self._resize("allocate", length)

    def truncate(self, length: int) -> None:
        self._check(write=True)
        with self._disk.changes("truncate", self.path) as happens:
            if happens:
                self._resize("resize", length)

    def _resize(self, how: str, length: int) -> None:
        self._disk.need(length - self._inode.size, self.path)
        self._inode.unsynced.append((how, length, b""))
        self._inode.resize(length)

    def lock(self, kind: int, wait: bool) -> bool:
        """Take a lock, if no living handle has one that conflicts."""
        self._check()
        shared = kind == LOCK_FLOCK_SHARED
        space = 1 if shared else kind
        for holder, (held, handle) in self._inode.locks.items():
            if holder == id(self) or not handle.alive():
                continue
            if (1 if held == LOCK_FLOCK_SHARED else held) == space and not (shared and held == LOCK_FLOCK_SHARED):
                if wait:
                    raise AssertionError(f"{self.path}: deadlock on a file lock")
                return False
        self._inode.locks[id(self)] = (kind, self)
        return True

    def map(self) -> memoryview:
        self._check()
        if self._inode.size == 0:
            return memoryview(b"")
        self._inode.reserve(self._inode.size)
        return memoryview(self._inode.images[-1])[: self._inode.size].toreadonly()

    def cached(self, offset: int, length: int) -> bytes:  # noqa: ARG002
        """Report random misses, as if the kernel were evicting pages."""
        disk = self._disk
        return bytes(length // SECTOR) if disk.cache_misses and disk.rng.random() < disk.cache_misses else b""

    def close(self) -> None:
        self._open = False
        self._inode.locks.pop(id(self), None)
        self._inode.handles = [handle for handle in self._inode.handles if handle is not self]


@dataclass
class _Fault:
    """A pending error, with the arguments of `SimDisk.fail`."""

    kind: str
    error: int
    after: int
    path: str
    times: int


class SimDisk(Disk):
    """The file system. `operations` counts every changing operation since the start; reads are not counted."""

    def __init__(self, seed: int = 0) -> None:
        self.rng = random.Random(seed)
        self.epoch = 0
        self.operations = 0
        self.capacity: int | None = None
        self.lose_writes = 0
        self.may_lose_power = True  # otherwise no durable images are kept, which makes large writes much cheaper
        self.cache_misses = 0.0  # the probability that a page is not in the page cache
        self.moved = False  # the files that are open when this is set seem to have lost their names
        self.history: deque[tuple[str, str]] = deque(maxlen=1000)  # the latest modifying operations, for debugging
        self._root = _Dir()
        self._stop_at: int | None = None
        self._faults: list[_Fault] = []

    # -- faults

    def fail(self, kind: str, error: int = errno.EIO, after: int = 0, path: str = "", times: int = 1) -> None:
        """Raise OSError(error) at an operation of this kind ("read", "write", "sync", "allocate", "truncate", "open",
        "rename", "remove", "sync_dir") on a path that contains `path`, letting `after` of them pass first."""
        self._faults.append(_Fault(kind, error, after, path, times))

    def stop_at(self, operation: int | None) -> None:
        """Raise PowerCut inside the changing operation with this number (1 is the next). The test then calls crash."""
        self._stop_at = None if operation is None else self.operations + operation

    def crash(self, rng: random.Random | None = None) -> None:
        """Cut the power, then bring the machine up again."""
        assert self.may_lose_power
        self.kill()
        self._root.power_cut(rng or self.rng)

    def kill(self) -> None:
        """Simulate killing the process: invalidate handles and release locks, but lose no data."""
        self.epoch += 1
        self.no_faults()

    def no_faults(self) -> None:
        self._stop_at = None
        self._faults = []

    def durable_copy(self, path: str) -> SimDisk:
        """Return a new disk with the durable images of the files in a directory."""
        copy = SimDisk()
        copy.make_dirs(path)
        try:
            names = self._dir(path, durable=True).durable
        except OSError:
            return copy
        for name, node in names.items():
            if isinstance(node, _Inode):
                twin = _Inode(node.mode)
                twin.durable, twin.durable_size = dict(node.durable), node.durable_size
                twin.reset_cache()
                folder = copy._dir(path)
                folder.names[name] = folder.durable[name] = twin
        return copy

    def flip(self, path: str, offset: int, bit: int = 0) -> None:
        """Flip one bit in both the cache and the durable image."""
        inode = self._file(path)
        value = bytes([inode.read(1, offset)[0] ^ (1 << bit)])
        inode.put(value, offset)
        inode.persist(("write", offset, value), None)

    def step(self, kind: str, path: str) -> float:
        """Account for an operation; returns how much of it takes place (1.0: all)."""
        for fault in self._faults:
            if fault.kind != kind or fault.path not in path:
                continue
            if fault.after > 0:
                fault.after -= 1
                continue
            fault.times -= 1
            if fault.times == 0:
                self._faults.remove(fault)
            raise _error(fault.error, path)
        if kind == "read":
            return 1.0
        self.operations += 1
        self.history.append((kind, path))
        if self._stop_at is not None and self.operations >= self._stop_at:
            return self.rng.choice((0.0, 0.25, 0.5, 0.75, 0.999))
        return 1.0

    def write_back(self, size: int) -> None:
        """Account for the bytes that an fsync writes. Here they take no time."""

    def finish(self, part: float) -> None:
        """Raise PowerCut when the operation was cut short."""
        if part < 1.0:
            raise PowerCut(f"operation {self.operations}")

    @contextmanager
    def changes(self, kind: str, path: str) -> Iterator[bool]:
        """Account for an operation that takes place as a whole, and tell whether it does."""
        part = self.step(kind, path)
        yield part >= 0.5
        self.finish(part)

    def _change(self, kind: str, path: str, folder: _Dir, *changes: tuple[str, _Inode | _Dir | None]) -> None:
        with self.changes(kind, path) as happens:
            if happens:
                folder.change(*changes)

    def need(self, more: int, path: str) -> None:
        """Raise ENOSPC when the files would outgrow the capacity."""
        if self.capacity is not None and more > 0 and self.used() + more > self.capacity:
            raise _error(errno.ENOSPC, path)

    def used(self) -> int:
        return sum(file.size for file in _files(self._root))

    # -- The Disk interface

    def open(self, path: str, create: bool = False, read_only: bool = False, mode: int = 0o600) -> File:
        folder, name = self._folder(path)
        node = folder.names.get(name)
        if node is None:
            if not create:
                raise _error(errno.ENOENT, path)
            node = _Inode(mode)
            self._change("open", path, folder, (name, node))
        if isinstance(node, _Dir):
            raise _error(errno.EISDIR, path)
        return OpenFile(self, path, node, read_only)

    def make_dirs(self, path: str, mode: int = 0o700) -> None:  # noqa: ARG002
        folder = self._root
        for name in _split(path):
            node = folder.names.get(name)
            if node is None:
                node = _Dir()
                self._change("make_dir", path, folder, (name, node))
            if not isinstance(node, _Dir):
                raise _error(errno.ENOTDIR, path)
            folder = node

    def list_dir(self, path: str) -> list[str]:
        return sorted(self._dir(path).names)

    def exists(self, path: str) -> bool:
        return not _split(path) or self.node(path) is not None

    def mode(self, path: str) -> int:
        folder, name = self._folder(path)
        node = folder.names[name]
        return node.mode if isinstance(node, _Inode) else 0o700

    def free_space(self, path: str) -> int:  # noqa: ARG002
        return 1 << 60 if self.capacity is None else self.capacity - self.used()

    def rename(self, old: str, new: str) -> None:
        source, old_name = self._folder(old)
        target, new_name = self._folder(new)
        node = source.names.get(old_name)
        if node is None:
            raise _error(errno.ENOENT, old)
        there = target.names.get(new_name)
        if isinstance(there, _Dir) and there.names:
            raise _error(errno.ENOTEMPTY, new)
        with self.changes("rename", new) as happens:
            if happens and source is target:
                source.change((old_name, None), (new_name, node))
            elif happens:
                target.change((new_name, node))
                source.change((old_name, None))

    def remove(self, path: str) -> None:
        folder, name = self._folder(path)
        if not isinstance(folder.names.get(name), _Inode):
            raise _error(errno.ENOENT, path)
        self._change("remove", path, folder, (name, None))

    def remove_tree(self, path: str) -> None:
        folder, name = self._folder(path)
        if name in folder.names:
            self._change("remove", path, folder, (name, None))

    def sync_dir(self, path: str) -> None:
        folder = self._dir(path)
        with self.changes("sync_dir", path) as happens:
            if happens:
                folder.flush()

    # -- for tests

    def link(self, old: str, new: str) -> None:
        """Give a file a second name."""
        folder, name = self._folder(new)
        folder.change((name, self._file(old)))

    def node(self, path: str) -> object:
        """Return the file or directory at a path, or None."""
        try:
            folder, name = self._folder(path)
        except OSError:
            return None
        return folder.names.get(name)

    def is_directory(self, path: str) -> bool:
        return isinstance(self.node(path), _Dir)

    def has_name(self, node: object) -> bool:
        """Return whether any path leads to a file."""
        return any(file is node for file in _files(self._root))

    def content(self, path: str) -> bytes:
        inode = self._file(path)
        return inode.read(inode.size, 0)

    def write(self, path: str, data: bytes) -> None:
        """Replace a file's content, durably, without counting it as an operation."""
        folder, name = self._folder(path)
        inode = _Inode(0o600)
        inode.put(data, 0) if data else None
        inode.persist(("write", 0, data), None)
        folder.names[name] = folder.durable[name] = inode

    def _file(self, path: str) -> _Inode:
        node = self.node(path)
        if not isinstance(node, _Inode):
            raise _error(errno.ENOENT, path)
        return node

    def _dir(self, path: str, durable: bool = False) -> _Dir:
        folder = self._root
        for name in _split(path):
            node = (folder.durable if durable else folder.names).get(name)
            if not isinstance(node, _Dir):
                raise _error(errno.ENOENT, path)
            folder = node
        return folder

    def _folder(self, path: str) -> tuple[_Dir, str]:
        names = _split(path)
        if not names:
            return self._root, ""
        return self._dir("/".join(names[:-1])), names[-1]


def _error(number: int, path: str) -> OSError:
    return storage_error(OSError(number, os.strerror(number), path))


def _split(path: str) -> list[str]:
    return [name for name in path.split("/") if name not in ("", ".")]


def _files(folder: _Dir) -> Iterator[_Inode]:
    for node in folder.names.values():
        if isinstance(node, _Dir):
            yield from _files(node)
        else:
            yield node
