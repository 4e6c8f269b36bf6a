"""`etcdutl hashkv`: computes the HashKV of a database file, as a running member would (added in etcd 3.6).

Two files, or a file and a running member, have the same history up to a revision if their hashes and compact revisions
are equal. Nothing is written. A scheduled but unfinished compaction counts as finished, as it does in a member that
starts from the file.
"""

from quorate.errors import CorruptError
from quorate.interfaces import Disk, Log
from quorate.mvcc.hash import RevisionHash, RevisionHasher
from quorate.mvcc.key_index import KeyIndex
from quorate.mvcc.record import record_fields
from quorate.mvcc.revision import check_key, is_tombstone, main_of, sub_of
from quorate.ops.offline.files import BackupError, leaves, meta_value, reading, require_file, require_intact
from quorate.storage.bolt.cursor import ListCursor
from quorate.storage.bolt.tree import Tree
from quorate.storage.bolt.tx import ReadTx
from quorate.storage.schema import FINISHED_COMPACT_REV, KEY, SCHEDULED_COMPACT_REV


def hash_kv(disk: Disk, path: str, revision: int, log: Log) -> RevisionHash:
    """Return the hash up to a revision, 0 for the last one. Raises BackupError, CorruptError, OSError."""
    require_file(disk, path)
    with reading(disk, path, log) as (db, tx):
        require_intact(db)
        tree = tx.bucket(KEY)
        compacted = max(_meta_revision(tx, SCHEDULED_COMPACT_REV), _meta_revision(tx, FINISHED_COMPACT_REV))
        index = KeyIndex()
        current = max(_load(tree, index, path), compacted, 1)
        index.finish_loading(current)
        if 0 < revision < compacted:
            raise BackupError("mvcc: required revision has been compacted")
        if revision > current:
            raise BackupError("mvcc: required revision is a future revision")
        wanted = revision if revision > 0 else current
        keeps_any = compacted >= 0 and index.any_kept(wanted)
        hasher = RevisionHasher(index, wanted, compacted, keeps_any)
        for scan in leaves(tree):
            hasher.add_all(ListCursor(list(zip(scan.keys, scan.values, strict=True)), b""))
        return hasher.finish()


def _load(tree: Tree | None, index: KeyIndex, path: str) -> int:
    main = 0
    for scan in leaves(tree):
        for revision, record in zip(scan.keys, scan.values, strict=True):
            check_key(revision)
            main = main_of(revision)
            try:
                key, create, _, version, _ = record_fields(record)
            except ValueError as error:
                raise CorruptError(path, scan.base, f"revision {revision.hex()}: {error}") from error
            index.load(key, main, sub_of(revision), is_tombstone(revision), create, version)
    return main


def _meta_revision(tx: ReadTx, name: bytes) -> int:
    stored = meta_value(tx, name)
    if stored is None:
        return -1
    check_key(stored)
    return main_of(stored)
