"""Reads the .snap files of a stopped member without locking or changing them, and writes a new WAL."""

from quorate.interfaces import Disk, Log
from quorate.ops.offline.files import Paths
from quorate.raft.types import Snapshot
from quorate.storage.snapfile import decode_snap
from quorate.storage.wal import Wal
from quorate.storage.wal_reader import WalContents, valid_snapshots
from quorate.storage.wal_record import WalSnapshot


def read_snap(disk: Disk, path: str) -> Snapshot:
    """Return the snapshot in a .snap file. Raises ValueError, OSError."""
    return decode_snap(disk.read(path))


def write_wal(disk: Disk, directory: str, contents: WalContents, start: WalSnapshot, log: Log) -> None:
    """Create a WAL that holds `contents` and a record of the snapshot `start`. Raises OSError."""
    parent = directory.rpartition("/")[0]
    if parent:
        disk.make_dirs(parent)
    wal = Wal.create(disk, directory, contents.metadata, log)
    try:
        wal.save(contents.hard_state, contents.entries)
        wal.sync()
        wal.save_snapshot(start)
    finally:
        wal.close()


def newest_snap(disk: Disk, paths: Paths, log: Log) -> Snapshot | None:
    """Return the newest readable snapshot that is recorded in the WAL. Raises CorruptError, OSError."""
    known = {(each.term, each.index) for each in valid_snapshots(disk, paths.wal, log)}
    for name in reversed([name for name in disk.list_dir(paths.snap) if name.endswith(".snap")]):
        try:
            snapshot = read_snap(disk, f"{paths.snap}/{name}")
        except ValueError as error:
            log.warn("snap/snapshotter.go", "failed to read a snap file", path=name, error=str(error))
            continue
        if (snapshot.term, snapshot.index) in known:
            return snapshot
    return None
