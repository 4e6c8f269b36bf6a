"""The files of a stopped member: where they are, and its database opened for reading or for one change."""

from __future__ import annotations

import posixpath
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Final

from quorate.errors import CorruptError, path_error
from quorate.interfaces import Disk, Log
from quorate.storage.bolt.db import Db
from quorate.storage.bolt.tree import Scan, Tree
from quorate.storage.bolt.tx import ReadTx, WriteTx
from quorate.storage.schema import META

COPY_BYTES: Final = 4 << 20


class BackupError(Exception):
    """What was asked for cannot be done; the text is etcd's where it has one."""


class Paths:
    """The places of a data directory (etcd: server/storage/datadir)."""

    def __init__(self, data_dir: str, wal_dir: str = "", member: str = "member") -> None:
        self.data_dir = data_dir
        self.member = join(data_dir, member)
        self.snap = f"{self.member}/snap"
        self.db = f"{self.snap}/db"
        self.wal = join(wal_dir, ".") if wal_dir else f"{self.member}/wal"


def join(directory: str, name: str) -> str:
    """Return a path as Go's filepath.Join cleans it."""
    return posixpath.normpath(f"{directory}/{name}") if directory else name


def require_file(disk: Disk, path: str) -> None:
    """Raise BackupError, as os.Stat says it, when there is no such file."""
    try:
        disk.mode(path)
    except OSError as error:
        raise BackupError(path_error("stat", path, error)) from None


@contextmanager
def reading(disk: Disk, path: str, log: Log, wait: bool = True) -> Iterator[tuple[Db, ReadTx]]:
    """Open a database for reading, with a lock that other readers share. Raises CorruptError, OSError."""
    db = Db.open(disk, path, log, read_only=True, wait=wait)
    try:
        tx = db.begin_read()
        yield db, tx
        tx.close()
    finally:
        db.close()


def meta_value(tx: ReadTx, name: bytes) -> bytes | None:
    """Return what the bucket `meta` has by a name."""
    meta = tx.bucket(META)
    return meta.get(name) if meta is not None else None


def leaves(tree: Tree | None) -> Iterator[Scan]:
    """Go through a bucket, which may be absent, leaf by leaf; each time it is the same scan."""
    if tree is not None:
        scan = Scan(tree, b"", None)
        while scan.next_leaf():
            yield scan


def change(disk: Disk, path: str, log: Log, edit: Callable[[WriteTx], None]) -> None:
    """Open a database, make one change, durably, and close it. Raises CorruptError, OSError, what `edit` raises."""
    db = Db.open(disk, path, log)
    try:
        tx = db.begin_write()
        edit(tx)
        commit = tx.prepare()
        commit.write()
        db.finish(commit)
    finally:
        db.close()


def refuse_damage(problems: Iterable[str]) -> None:
    """Raise BackupError if anything was found wrong with a database, in the words of `snapshot status`."""
    found = list(problems)
    if found:
        raise BackupError(f"snapshot file integrity check failed. {len(found)} errors found.\n" + "\n".join(found))


def explain(error: Exception) -> str:
    """Return an error as a command prints it: etcd's words first, then where and what."""
    if isinstance(error, CorruptError):
        if "both meta pages are invalid" in error.text:
            return f"invalid database ({error})"
        return str(error)
    if isinstance(error, IsADirectoryError):
        return "invalid database"
    if isinstance(error, OSError) and error.strerror:
        return path_error("open", "", error) if error.filename else error.strerror.lower()
    return str(error)
