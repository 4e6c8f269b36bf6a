"""`etcdutl defrag --data-dir`: defragments the database of a stopped member.

The copy is written next to the database, fsynced, and renamed over it, so a crash leaves either the old or the new
file. Source: etcd's etcdutl/etcdutl/defrag_command.go, server/storage/backend/backend.go.
"""

from collections.abc import Callable
from typing import Final

from quorate.base.units import db_sizes, human_bytes
from quorate.interfaces import Disk, Log
from quorate.ops.offline.files import Paths, require_file, require_intact
from quorate.storage.bolt.compact import DenseCopy
from quorate.storage.bolt.db import Db

_CALLER: Final = "backend/backend.go"
_STEP: Final = 10_000  # entries


def defragment(disk: Disk, data_dir: str, log: Log, clock: Callable[[], int]) -> None:
    """Defragment. `clock` returns nanoseconds. Raises BackupError, CorruptError or OSError, without changing data."""
    path = Paths(data_dir).db
    require_file(disk, path)
    db = Db.open(disk, path, log)
    started = clock()
    try:
        # The copy would have valid checksums, and hide a wrong structure.
        require_intact(db, "; to repair the database, use `quorate recover`")
        size, in_use = db.size, db.size_in_use
        log.info(_CALLER, "defragmenting", path=path, **db_sizes(size, in_use))
        copy = f"{path}.tmp.{started}"
        try:
            _copy(disk, db, copy)
            new = Db.open(disk, copy, log)
            try:
                new_size, new_in_use = new.size, new.size_in_use
                new.move(disk, path)
            finally:
                new.close()
        except BaseException:
            if disk.exists(copy):
                disk.remove(copy)
            raise
    finally:
        db.close()
    fields = {
        "path": path,
        "current-db-size-bytes-diff": new_size - size,
        "current-db-size-bytes": new_size,
        "current-db-size": human_bytes(new_size),
        "current-db-size-in-use-bytes-diff": new_in_use - in_use,
        "current-db-size-in-use-bytes": new_in_use,
        "current-db-size-in-use": human_bytes(new_in_use),
        "took": f"{(clock() - started) / 1e9:.9f}s",
    }
    log.info(_CALLER, "finished defragmenting directory", **fields)


def _copy(disk: Disk, db: Db, target: str) -> None:
    tx = db.begin_read()
    copy = DenseCopy(tx, disk, target)
    try:
        while copy.step(_STEP):
            pass
        copy.finish()
    except BaseException:
        copy.abort()
        raise
    finally:
        tx.close()
