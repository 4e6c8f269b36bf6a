"""Decides whether a member's own WAL can bring a database that is older than its newest snapshot up to date.

A disk that loses acknowledged writes in a power cut leaves such a database. If the WAL still has every entry since the
database's index, the member starts from an earlier snapshot record, and Raft delivers those entries again. No file is
rewritten for that, so it is as crash-safe as any other start. The log and the vote are untouched, so the member can
stay in its cluster.

Four events change a database without entries that describe the change. A replay must cross none of them:

    a snapshot from the leader, or `quorate recover`    the WAL's reader finds a record without its entry
    a restore                                           its snapshot record has term 1
    padding (see `initial_entries`)                     an empty entry that is not the first of its term
    `etcdctl migrate` of etcd 3.4                       it leaves no trace, so any key of the v2 API counts

A database names neither its cluster nor its member, so `mismatch` compares its contents with the log.
"""

import re
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from typing import Final

from quorate.errors import CorruptError, LocalDamageError
from quorate.interfaces import Disk, NullLog
from quorate.membership.v2store import decode_v2store
from quorate.mvcc.record import key_value_fields
from quorate.proto.rpc_pb2 import PutRequest
from quorate.raft.codec import decode_conf_change
from quorate.raft.types import ENTRY_CONF_CHANGE, ENTRY_NORMAL, Entry
from quorate.server.boot.restored_db import DATA_BUCKETS, is_old_wal
from quorate.server.boot.stored_state import read_state, view_of
from quorate.server.boot.v2_keys import has_v2_writes
from quorate.server.boot.wal import read_wal
from quorate.server.shared import entry as kinds
from quorate.server.shared.raft_log import has_padding, loaded
from quorate.storage import schema
from quorate.storage.bolt.tx import ReadTx
from quorate.storage.snapfile import decode_snap, snap_name
from quorate.storage.view import ReadView
from quorate.storage.wal_reader import WalContents
from quorate.storage.wal_record import WalSnapshot

# After these requests, the database no longer shows whether an earlier put succeeded.
_HIDING: Final = (kinds.COMPACTION, kinds.ALARM, kinds.AUTH_DISABLE)
_SNAP_NAME: Final = re.compile(r"[0-9a-f]{16}-([0-9a-f]{16})\.snap")


def old_database_error(path: str, index: int, snapshot_index: int, suggest_replay: bool = False) -> LocalDamageError:
    """Return the error for a database that is older than the newest snapshot. It begins with etcd's text."""
    text = (
        f"database file ({path} index {index}) does not match with snapshot (index {snapshot_index}): "
        "failed to find database snapshot file (snap: snapshot file doesn't exist)"
    )
    if suggest_replay:
        text += (
            "; the WAL has all missing entries, so `quorate recover` or a start with --auto-membership repairs the "
            "database without loss"
        )
    return LocalDamageError(path, -1, text)


def replay_start(disk: Disk, snap_dir: str, wal_dir: str, tx: ReadTx, records: list[WalSnapshot]) -> WalSnapshot | None:
    """Return the snapshot record from which the WAL brings a database up to date, or None. Changes nothing.

    `records` are the WAL's committed snapshots. Raises CorruptError for the database, and OSError.
    """
    index = read_state(tx).index
    earlier = sorted((each for each in records if each.index <= index), key=lambda each: each.index)
    if not view_of(tx).get(schema.META, schema.STORAGE_VERSION):
        # Below storage version 3.6, a start needs the membership in the .snap file, which may have been purged.
        earlier = [each for each in earlier if each.index == 0 or _has_snap_file(disk, snap_dir, each)]
    if not earlier or any(each.term == 1 and each.index > index for each in records):
        return None
    start = earlier[-1]
    with ExitStack() as opened:
        # Reading from the previous record gives `mismatch` more applied entries to compare.
        contents = _read(disk, wal_dir, earlier[-2], opened) if len(earlier) > 1 else None
        if (contents := contents or _read(disk, wal_dir, start, opened)) is None:
            return None
        entries, commit = contents.entries, contents.hard_state.commit
        # A WAL that ends before one of these points was probably cut, and the member must not vote with it.
        reached = max(commit, highest_snap_index(disk.list_dir(snap_dir)))
        if not entries or entries[-1].index < reached or mismatch(tx, records, entries, commit):
            return None
        if may_lack_converted_keys(disk, snap_dir, tx, entries):
            return None
    newest = max(each.index for each in records)
    log = [Entry(ENTRY_NORMAL, start.term, start.index, None), *(each for each in entries if each.index > start.index)]
    return None if has_padding([each for each in log if index <= each.index <= newest]) else start


def may_lack_converted_keys(disk: Disk, snap_dir: str, tx: ReadTx, entries: Iterable[Entry]) -> bool:
    """Return whether `etcdctl migrate` may have written keys into a later copy of this database."""
    if view_of(tx).get(schema.META, schema.STORAGE_VERSION):
        return False  # etcd 3.4 cannot have run since
    for name in filter(_SNAP_NAME.fullmatch, disk.list_dir(snap_dir)):
        with suppress(ValueError):
            if decode_v2store(decode_snap(disk.read(f"{snap_dir}/{name}")).data or b"").user_keys:
                return True
    return has_v2_writes(entries)


def _has_snap_file(disk: Disk, snap_dir: str, record: WalSnapshot) -> bool:
    try:
        decode_snap(disk.read(f"{snap_dir}/{snap_name(record.term, record.index)}"))
    except FileNotFoundError, ValueError:
        return False
    return True


def _read(disk: Disk, wal_dir: str, start: WalSnapshot, opened: ExitStack) -> WalContents | None:
    """Return the log after `start` if it is contiguous. The entries' data stays in the files, which `opened` closes."""
    try:
        return read_wal(disk, wal_dir, start, NullLog(), opened)
    except CorruptError:
        return None


def highest_snap_index(names: list[str]) -> int:
    """Return the highest index in the names of .snap files, or 0."""
    return max((int(found[1], 16) for found in map(_SNAP_NAME.fullmatch, names) if found), default=0)


def ids_until(index: int, records: list[WalSnapshot], entries: list[Entry]) -> set[int]:
    """Return IDs that were certainly members at or before `index`. Only the changes of term 1 are never rejected."""
    states = [each.conf_state for each in records if each.index <= index and each.conf_state is not None]
    initial = [each for each in entries if each.type == ENTRY_CONF_CHANGE and each.term == 1 and each.index <= index]
    ids = {member_id for each in states for member_id in (*each.voters, *each.learners)}
    return ids | {decode_conf_change(each.data or b"").node_id for each in initial}


def mismatch(tx: ReadTx, records: list[WalSnapshot], entries: list[Entry], commit: int) -> str:
    """Return why a database was not built from this log, or "" if nothing shows that. Raises CorruptError.

    `entries` are ascending, and may have gaps. `commit` is the log's commit index.
    """
    view, stored = view_of(tx), read_state(tx)
    members = stored.membership.members
    if any(view.range(name, b"", b"", 1) for name in DATA_BUCKETS):
        if stored.index == 0:
            return "the database has data, but no position in the Raft log"
        if records and is_old_wal(list(members.values()), stored.index, records):
            return "the database was restored from a snapshot, but the WAL was not written by that restore"
    if members and ids_until(stored.index, records, entries) - set(members) - stored.membership.removed:
        return "they list different members"
    if stored.index > commit:
        return ""  # the log's last entries may have been overwritten since
    applied = [each for each in entries if each.index <= stored.index]
    terms = [each.term for each in applied[-1:] if each.index == stored.index]
    terms = terms or [each.term for each in records if each.index == stored.index]
    if stored.term and terms and stored.term not in terms:
        return f"entry {stored.index} has term {stored.term} in the database, but term {terms[-1]} in the WAL"
    put = _last_certain_put(view, applied, stored.index)
    return "the database lacks a write that it should have applied" if put and not _has_put(view, put) else ""


def _last_certain_put(view: ReadView, applied: list[Entry], index: int) -> PutRequest | None:
    """Return the last put up to `index` that cannot have failed, and that no compaction can have removed."""
    if view.range(schema.ALARM, b"", b"", 1) or view.get(schema.AUTH, b"authEnabled") == b"\x01":
        return None
    for back, entry in enumerate(reversed(applied)):
        if entry.index != index - back:
            break
        if entry.type != ENTRY_NORMAL:
            continue
        data = loaded(entry).data
        parsed = kinds.parse_entry(data or b"", entry.index)
        if parsed.kind in _HIDING:
            break
        put = parsed.request
        if isinstance(put, PutRequest) and not (put.lease or put.ignore_value or put.ignore_lease):
            return put
    return None


def _has_put(view: ReadView, put: PutRequest) -> bool:
    scan, key, value = view.scan(schema.KEY), put.key, put.value
    while scan is not None and scan.next_leaf():
        for record in (each for each in scan.values if key in each):
            try:
                fields = key_value_fields(record)
            except ValueError as error:
                raise LocalDamageError(view.tx.pages.path, scan.base, f"bucket key: {error}") from error
            if (fields[0], fields[4]) == (key, value):
                return True
    return False
