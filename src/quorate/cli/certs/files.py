"""Replace certificates and keys while members read them.

A member reads its certificate and key for each handshake. All new files are therefore written and fsynced under other
names first, and then renamed one directly after the other. Signals wait meanwhile, and a failed rename is rolled back.
"""

import fcntl
import os
import shutil
import signal
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from quorate.base.fsync import full_sync, sync_dir
from quorate.cli.certs import CertsError
from quorate.cli.framework.terminal import END_SIGNALS


class File(NamedTuple):
    """The new content of a file. `is_secret` decides the mode of a file that does not exist yet."""

    path: Path
    content: bytes
    is_secret: bool = False


@contextmanager
def locked(home: Path) -> Iterator[None]:
    """Wait for other runs that change this directory, because two runs could mix their keys and certificates."""
    with ExitStack() as stack:
        with suppress(OSError):  # the directory does not exist yet, or its file system has no such locks
            descriptor = os.open(home, os.O_RDONLY | os.O_DIRECTORY)
            stack.callback(os.close, descriptor)
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield


def write(files: Sequence[File]) -> None:
    """Write all files in order, or none. Files keep their owner and mode, and links stay. Raises CertsError."""
    targets = {each.path.resolve(): each for each in files}
    with ExitStack() as cleanup:
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, END_SIGNALS)
        cleanup.callback(signal.pthread_sigmask, signal.SIG_SETMASK, mask)
        previous: dict[Path, bytes | None] = {}
        replaced = []
        try:
            for path, file in targets.items():
                previous[path] = path.read_bytes() if path.exists() else None
                path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
                cleanup.callback(_staged(path).unlink, missing_ok=True)
                _stage(path, file.content, file.is_secret)
            for path in targets:
                _staged(path).replace(path)
                replaced.append(path)
        except OSError as error:
            for each in reversed(replaced):
                _restore(each, previous[each])
            raise CertsError(f"cannot write {targets[path].path}: {error.strerror}") from None
        for folder in {path.parent for path in targets}:
            sync_dir(str(folder))


def _staged(path: Path) -> Path:
    return path.with_name(f".{path.name}.new")


def _stage(path: Path, content: bytes, is_secret: bool) -> None:
    staged, exists = _staged(path), path.exists()
    staged.unlink(missing_ok=True)
    descriptor = os.open(staged, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600 if is_secret or exists else 0o644)
    with open(descriptor, "wb") as file:
        if exists:
            status = path.stat()
            try:
                os.fchown(descriptor, status.st_uid, status.st_gid)
            except PermissionError as error:
                raise OSError(error.errno, "its owner and group cannot be kept; run as its owner or as root") from None
            shutil.copystat(path, staged)  # the mode, ACLs and SELinux label; the write below sets the time again
        file.write(content)
        file.flush()
        full_sync(descriptor)


def _restore(path: Path, content: bytes | None) -> None:
    if content is None:
        path.unlink()
    else:
        _stage(path, content, is_secret=True)
        _staged(path).replace(path)
