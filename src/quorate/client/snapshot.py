"""Saves a snapshot to a file. The server sends the database, followed by its 32-byte SHA-256 digest.

`SnapshotFile` serves both the asyncio client and etcdctl. It writes to `<path>.part`, which it fsyncs and renames only
if the digest matches. Devices and pipes are written directly, and a symlink is followed, not replaced. Source: etcd's
client/v3/snapshot/v3_snapshot.go.
"""

import errno
import hashlib
import os
import sys
from contextlib import suppress
from typing import TYPE_CHECKING

from quorate import errors
from quorate.base.fsync import UNSUPPORTED, drop_cache, full_sync, sync_dir
from quorate.base.snapshot_file import DIGEST_BYTES, has_digest
from quorate.client.errors import EtcdError, SnapshotError, public
from quorate.client.methods import SNAPSHOT
from quorate.errors import RpcError
from quorate.proto import rpc_pb2 as pb

if TYPE_CHECKING:
    from quorate.client.channel import Channel

ATTEMPTS = 4
_WRITEBACK_BYTES = 8 << 20
_SHARING_VIOLATION = 32  # Windows' error for a file that is open


class SnapshotFile:
    """A snapshot file that is being written."""

    def __init__(self, path: str) -> None:
        """Open `<path>.part`. Raises OSError, or BlockingIOError if another snapshot is being written there."""
        self.direct = is_device(path)
        self.path = os.path.realpath(path) if os.path.islink(path) and not self.direct else path
        self.part = path if self.direct else f"{self.path}.part"
        self.size = 0
        self._kept = False
        self._tail = b""
        self._hash = hashlib.sha256()
        flags = os.O_WRONLY | os.O_CREAT
        if sys.platform == "win32" and not self.direct:
            _remove_unused(self.part)
            flags |= os.O_EXCL
        self._file = os.fdopen(os.open(self.part, flags, 0o600), "wb")
        if self.direct:
            return
        try:
            _claim(self._file.fileno())
            os.stat(self.part)  # fails if another writer has just finished and renamed it
            self._file.truncate(0)
        except OSError:
            self._file.close()
            raise

    def write(self, blob: bytes) -> None:
        """Append a chunk. Raises OSError."""
        try:
            self._file.write(blob)
            self._file.flush()
        except OSError as error:
            error.filename = self.part
            raise
        self.size += len(blob)
        if self.size % _WRITEBACK_BYTES < len(blob):
            # On a member's machine, the file would otherwise push the database out of the page cache, and its final
            # fsync would delay the member's.
            drop_cache(self._file.fileno())
        data = self._tail + blob
        self._hash.update(data[:-DIGEST_BYTES])
        self._tail = data[-DIGEST_BYTES:]

    def finish(self) -> None:
        """Verify the file, fsync it and rename it. Raises SnapshotError, OSError."""
        self.check()
        self.sync()
        self.keep()
        self.sync_name()

    def check(self) -> None:
        """Compare the digest. Raises SnapshotError."""
        if not has_digest(self.size):
            raise SnapshotError(f"sha256 checksum not found [bytes: {self.size}]")
        if self._hash.digest() != self._tail:
            raise SnapshotError("snapshot is corrupt: sha256 checksum mismatch")

    def sync(self) -> None:
        """Make the file durable, which may take long. Raises OSError."""
        if not self.direct:
            full_sync(self._file.fileno())

    def keep(self) -> None:
        """Close the file and rename it to its final path. Raises OSError."""
        self._file.close()
        if not self.direct:
            os.replace(self.part, self.path)
        self._kept = True  # `part` may be another writer's file from now on

    def sync_name(self) -> None:
        """Make the rename durable, unless the directory is unreadable or lacks fsync. Raises OSError."""
        try:
            if not self.direct:
                sync_dir(os.path.dirname(self.path) or ".")
        except OSError as error:
            if not isinstance(error, PermissionError) and error.errno not in UNSUPPORTED:
                raise

    def abandon(self) -> None:
        """Remove the partial file, if there still is one."""
        with suppress(OSError):  # the final flush fails on a full disk
            self._file.close()
        if not self.direct and not self._kept:
            with suppress(FileNotFoundError):
                os.unlink(self.part)


def is_device(path: str) -> bool:
    """Tell whether a path is a device or a pipe, which cannot be rewound and must not be replaced by a file."""
    return os.path.exists(path) and not os.path.isfile(path) and not os.path.isdir(path)


def _remove_unused(path: str) -> None:
    """Remove a leftover file on Windows, which cannot remove an open one. Raises BlockingIOError if it is open."""
    try:
        os.unlink(path)
    except FileNotFoundError:
        pass
    except PermissionError as error:
        if getattr(error, "winerror", 0) != _SHARING_VIOLATION:
            raise
        raise BlockingIOError(errno.EAGAIN, error.strerror, path) from None


def _claim(descriptor: int) -> None:
    """Lock a file against other writers. Raises BlockingIOError if it is already locked."""
    try:
        import fcntl

        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise
    except OSError, ImportError:
        pass  # a file system without locks, or Windows


async def save_snapshot(channel: Channel, path: str, connect_s: float) -> int:
    """Fetch a snapshot from the current endpoint, and return the number of bytes written.

    The protocol cannot resume. If the connection breaks, the download restarts on the next endpoint, which must be
    reached within `connect_s`. A download to a device is not restarted, because its output cannot be taken back.
    """
    for left in reversed(range(ATTEMPTS)):
        try:
            return await _attempt(channel, path, connect_s)
        except EtcdError as error:
            if left == 0 or error.code not in (errors.UNAVAILABLE, errors.DATA_LOSS) or is_device(path):
                raise
    raise AssertionError("unreachable")


async def _attempt(channel: Channel, path: str, connect_s: float) -> int:
    from asyncio import timeout  # imported late, because etcdctl uses this module without asyncio

    from quorate.client.process import in_thread

    try:
        async with timeout(connect_s):
            link, stream = await channel.stream(SNAPSHOT)
    except TimeoutError:
        raise channel.unreachable() from None
    try:
        file = SnapshotFile(path)
        try:
            stream.send_last(pb.SnapshotRequest().SerializeToString())
            while (data := await stream.next()) is not None:
                file.write(SNAPSHOT.decode(data).blob)
            file.check()
            await in_thread(file.sync)
            file.keep()
            await in_thread(file.sync_name)
            return file.size
        finally:
            file.abandon()
    except RpcError as error:
        channel.leave(link)
        if channel.stale(error):
            channel.forget_token(stream.headers)
            raise EtcdError(errors.UNAVAILABLE, error.text) from None
        raise public(error, False) from None
    finally:
        stream.cancel()
