"""The directories of a member, before anything is opened in them."""

from __future__ import annotations

import errno
from stat import S_IFDIR, filemode
from typing import Final

from quorate.base.start_error import StartError
from quorate.errors import path_error
from quorate.interfaces import Disk, Log

RESTORING: Final = "member.tmp"
"""What `member` is called until a snapshot is restored in it."""

# What fsync says of a directory that is not ours to write, and on a file system that cannot sync one.
_NOT_SYNCABLE: Final = (errno.EACCES, errno.EPERM, errno.EROFS, errno.EINVAL, errno.EOPNOTSUPP)


def refuse_half_restored(disk: Disk, data_dir: str) -> None:
    """Raise StartError where a restore was cut short: a member that is new there would have none of the keys."""
    if disk.exists(f"{data_dir}/{RESTORING}") and not disk.exists(f"{data_dir}/member"):
        raise StartError(f"a snapshot was not restored to its end in {data_dir}; remove it, and restore again")


def touch_directory(disk: Disk, path: str, log: Log, what: str) -> None:
    """Make a directory (0700) where it is absent, and prove that files can be made in it. Raises StartError."""
    verb = "open"
    try:
        if disk.exists(path):
            try:
                mode = disk.mode(path)
            except FileNotFoundError:
                raise StartError(f"{what}: {path} is a symlink whose target does not exist") from None
            if mode != 0o700:
                reason = (
                    f'directory "{path}" exist, but the permission is "{filemode(S_IFDIR | mode)}". '
                    'The recommended permission is "-rwx------" to prevent possible unprivileged access to the data'
                )
                log.warn("fileutil/fileutil.go", "check file permission", error=reason)
        else:
            verb = "mkdir"
            disk.make_dirs(path)
            verb = "open"
        probe = f"{path}/.touch"
        file = disk.open(probe, create=True)
        file.close()
        disk.remove(probe)
    except OSError as error:
        raise StartError(f"{what}: {path_error(verb, path, error)}") from None


def make_path_durable(disk: Disk, path: str) -> None:
    """Make durable that `path` is in its directory, that in its own, and so on, as far as we may. Raises OSError."""
    while path not in ("", ".", "/"):
        head, slash, _ = path.rstrip("/").rpartition("/")
        path = head or slash or "."
        try:
            disk.sync_dir(path)
        except OSError as error:
            if error.errno not in _NOT_SYNCABLE:
                raise
