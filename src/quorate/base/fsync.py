"""Makes files and directory entries durable on Linux and macOS, and the client's snapshot files on Windows."""

import errno
import os
from contextlib import suppress
lazy from typing import Final

try:
    import fcntl
except ImportError:  # Windows
    fcntl = None  # type: ignore[assignment]

UNSUPPORTED: Final = (errno.EOPNOTSUPP, errno.ENOTSUP, errno.EINVAL, errno.ENOSYS, errno.ENOTTY)
"""The error numbers with which a file system refuses an operation that it lacks."""


def full_sync(fd: int) -> None:
    """Call fsync, or F_FULLFSYNC on macOS, whose fsync leaves the data in the drive's cache."""
    if hasattr(fcntl, "F_FULLFSYNC"):
        try:
            fcntl.fcntl(fd, fcntl.F_FULLFSYNC)
        except OSError as error:
            if error.errno not in UNSUPPORTED:  # SMB mounts, for example, have only fsync
                raise
        else:
            return
    os.fsync(fd)


def drop_cache(fd: int) -> None:
    """Start writing a file's dirty pages, and remove its clean ones from the page cache, if the system can."""
    if hasattr(os, "posix_fadvise"):
        with suppress(OSError):
            os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)


def sync_dir(path: str) -> None:
    """Make the names in a directory durable. Raises OSError, which names the directory."""
    if not hasattr(os, "O_DIRECTORY"):  # Windows cannot open a directory
        return
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        full_sync(fd)
    except OSError as error:
        error.filename = path
        raise
    finally:
        os.close(fd)
