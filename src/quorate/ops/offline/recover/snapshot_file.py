"""Recovers a damaged snapshot file into a new one, which any restore accepts. The old file is only read."""

from contextlib import closing, suppress

from quorate.errors import CorruptError
from quorate.interfaces import Disk, NullLog
from quorate.ops.offline.files import BackupError, change, raise_if_corrupt, reading, unprotected_bytes
from quorate.ops.offline.recover.loss import REFUSED, Loss, assess
from quorate.ops.offline.recover.rewrite import drop_lost_keys, write_with_stand_ins
from quorate.ops.offline.restore import bump_revision
from quorate.ops.offline.status import check_digest, digest_of
from quorate.server.boot.stored_state import check_loads


def inspect_file(disk: Disk, path: str) -> Loss | None:
    """Return what a recovery would lose, or None if the file is intact. Raises BackupError, OSError."""
    try:
        with reading(disk, path, NullLog(), wait=False) as (db, tx):
            matches_digest = check_digest(disk, path)[1]
            with suppress(CorruptError):
                if matches_digest and not any(db.check()):
                    check_loads(tx)
                    return None
            loss = assess(tx)
            if not matches_digest and not loss.damaged_pages and unprotected_bytes(db):
                raise BackupError(
                    f"{path} does not match its SHA-256 checksum, but the damage cannot be located, because the file "
                    "has pages without checksums, as upstream etcd writes them. Any key or value may be wrong. Nothing "
                    "was written. Use another backup, or accept the damage with `snapshot restore --skip-hash-check`"
                )
            return loss
    except (CorruptError, ValueError) as error:
        raise BackupError(f"{error}. Nothing can be saved from {path}: {REFUSED}. Use another backup") from None


def recover_file(disk: Disk, path: str, loss: Loss, target: str, bump: int) -> int:
    """Write the new snapshot, and return its revision. Raises BackupError, CorruptError, OSError."""
    temporary = f"{target}.part"
    try:
        with reading(disk, path, NullLog(), wait=False) as (_, tx):
            write_with_stand_ins(disk, tx, loss, temporary)
        if loss.has_lost_records:
            drop_lost_keys(disk, temporary, loss)
        if bump:
            change(disk, temporary, NullLog(), lambda new: bump_revision(new, loss.revision, bump, NullLog()))
        with reading(disk, temporary, NullLog()) as (db, tx):
            raise_if_corrupt(db.check())
            check_loads(tx)
            size = tx.size
        with closing(disk.open(temporary)) as file:
            file.truncate(size)
            file.write_at(digest_of(file, size), size)
            file.sync()
        disk.rename(temporary, target)
        disk.sync_dir(target.rpartition("/")[0] or ".")
    finally:
        for leftover in (temporary, f"{temporary}.tmp"):
            with suppress(OSError):
                disk.remove(leftover)
    return loss.revision + bump
