"""Reads the position and the membership of a stopped member from its files, without changing them."""

from __future__ import annotations

from contextlib import closing
from dataclasses import dataclass

from quorate.errors import CorruptError
from quorate.interfaces import Disk, NullLog
from quorate.membership.cluster import Cluster
from quorate.membership.member import Member, hex_id, parse_hex_id, parse_member_json
from quorate.membership.v2store import Membership
from quorate.ops.offline.contents import read_wal
from quorate.ops.offline.files import BackupError, Paths, leaves, meta_value, reading
from quorate.ops.offline.recover.contents import Contents, read_contents, sample_log
from quorate.raft.codec import decode_conf_change
from quorate.raft.types import ENTRY_CONF_CHANGE, NO_LIMIT, Entry
from quorate.server.boot.wal import newest_recorded, read_metadata
from quorate.storage import schema
from quorate.storage.snapfile import snap_db_name
from quorate.storage.wal import has_segments
from quorate.storage.wal_reader import RecordReader, list_segments, valid_snapshots
from quorate.storage.wal_record import METADATA, WalSnapshot


@dataclass(frozen=True)
class Survivor:
    """A member whose data directory is left."""

    host: str
    data_dir: str
    wal_dir: str  # empty unless the member uses --wal-dir
    cluster_id: int
    member_id: int
    term: int  # the highest term that the member has seen
    last_term: int
    last_index: int
    commit_index: int
    members: list[Member]  # after the last entry, whether committed or not
    is_changing: bool  # the log has a membership change after the commit index
    contents: Contents | None = None  # None if a report lacks it

    @property
    def paths(self) -> Paths:
        return Paths(self.data_dir, self.wal_dir)

    @property
    def own(self) -> Member | None:
        """The member's own record; None if it was removed, or has not received the member list yet."""
        return next((each for each in self.members if each.id == self.member_id), None)

    @property
    def is_blank(self) -> bool:
        """Whether the files show that no key was ever written."""
        return self.contents is not None and not self.contents.has_writes

    @property
    def alarms(self) -> list[tuple[int, str]]:
        return self.contents.alarms if self.contents else []

    @property
    def voters(self) -> set[int]:
        return {each.id for each in self.members if not each.is_learner}


def in_use_error(paths: Paths) -> BackupError:
    """Return the error for a directory whose database is locked."""
    return BackupError(f"{paths.data_dir} is in use by another process; stop its member first")


def inspect(disk: Disk, host: str, data_dir: str, wal_dir: str = "") -> Survivor:
    """Read a data directory. Raises BackupError if it is none or is in use, CorruptError, and OSError."""
    paths = Paths(data_dir, wal_dir)
    try:
        disk.mode(paths.db)
    except (FileNotFoundError, NotADirectoryError):
        raise BackupError(f"{data_dir} is not the data directory of a member: {paths.db} does not exist") from None
    try:
        with reading(disk, paths.db, NullLog(), wait=False):  # the lock protects all files
            return _inspect(disk, host, paths, wal_dir)
    except BlockingIOError:
        raise in_use_error(paths) from None
    except ValueError as error:
        raise CorruptError(paths.member, -1, str(error)) from error


def _inspect(disk: Disk, host: str, paths: Paths, wal_dir: str) -> Survivor:
    if not has_segments(disk, paths.wal):
        raise BackupError(f"there is no WAL in {paths.wal}; if the member uses --wal-dir, pass the same directory")
    db_path = paths.db
    applied, applied_term, stored = _read_database(disk, db_path)
    snapshots = valid_snapshots(disk, paths.wal, NullLog())
    newest = newest_recorded(snapshots, disk.list_dir(paths.snap), applied)
    start = WalSnapshot() if newest is None else WalSnapshot(newest.index, newest.term, newest.conf_state)
    if applied < start.index and disk.exists(received := f"{paths.snap}/{snap_db_name(start.index)}"):
        db_path = received  # a start would install it
        applied, applied_term, stored = _read_database(disk, db_path)
    if 0 < applied < start.index:
        raise CorruptError(paths.db, -1, f"index {applied} does not match with snapshot (index {start.index})")
    contents = read_wal(disk, paths.wal, start, NullLog())
    member_id, cluster_id = read_metadata(contents.metadata, paths.wal)
    entries = contents.entries
    if wal_dir:
        _check_wal_dir(disk, paths, stored, _ids_until(applied, snapshots, entries))
    last_term, last_index = (entries[-1].term, entries[-1].index) if entries else (start.term, start.index)
    # If the WAL was copied before the database, it may end too early, or with entries that were overwritten later.
    is_stale = any(each.index == applied and applied_term not in (0, each.term) for each in entries)
    if applied > last_index or is_stale:
        last_term, last_index = applied_term or last_term, applied
    commit = min(max(contents.hard_state.commit, applied), last_index)
    unapplied = [each for each in entries if applied < each.index <= last_index]
    changes = [each for each in unapplied if each.type == ENTRY_CONF_CHANGE]
    return Survivor(
        host=host,
        data_dir=paths.data_dir,
        wal_dir=wal_dir,
        cluster_id=cluster_id,
        member_id=member_id,
        term=max(contents.hard_state.term, last_term),
        last_term=last_term,
        last_index=last_index,
        commit_index=commit,
        members=_members_after(stored, changes),
        is_changing=any(each.index > commit for each in changes),
        contents=read_contents(disk, db_path, unapplied, sample_log(disk, paths.wal, last_index)),
    )


def _ids_until(index: int, snapshots: list[WalSnapshot], entries: list[Entry]) -> set[int]:
    """Return IDs that were certainly members at or before `index`. Only the changes of term 1 are never rejected."""
    states = [each.conf_state for each in snapshots if each.index <= index and each.conf_state is not None]
    initial = [each for each in entries if each.type == ENTRY_CONF_CHANGE and each.term == 1 and each.index <= index]
    ids = {member_id for each in states for member_id in (*each.voters, *each.learners)}
    return ids | {decode_conf_change(each.data or b"").node_id for each in initial}


def _check_wal_dir(disk: Disk, paths: Paths, stored: Membership, wal_ids: set[int]) -> None:
    """Raise BackupError if the files show that the WAL is not that of the data directory.

    A database records neither its cluster's ID nor its own member's. The WAL of another member of the same cluster is
    therefore noticed only if the data directory has a WAL too.
    """

    def describe(owner: tuple[int, int]) -> str:
        member = stored.members.get(owner[0])
        return f"member {(member and member.name) or hex_id(owner[0])} of cluster {hex_id(owner[1])}"

    owner, default = _owner(disk, paths.wal), Paths(paths.data_dir).wal
    problem = f"--wal-dir {paths.wal} does not belong to {paths.data_dir}: it is the WAL of {describe(owner)}"
    if stored.members and wal_ids - set(stored.members) - stored.removed:
        names = ", ".join(sorted(each.name or hex_id(each.id) for each in stored.members.values()))
        raise BackupError(
            f"{problem}, but the database is from another cluster, with the members {names}. Pass the --wal-dir that "
            "this member was started with, if any"
        )
    if has_segments(disk, default) and (other := _owner(disk, default)) != owner:
        raise BackupError(
            f"{problem}, but {default} is the WAL of {describe(other)}. Omit --wal-dir, or move {default} away if it "
            "is left over from an earlier member"
        )


def _owner(disk: Disk, wal: str) -> tuple[int, int]:
    """Return the member ID and the cluster ID of a WAL."""
    with closing(disk.open(f"{wal}/{list_segments(disk, wal, NullLog())[0]}", read_only=True)) as file:
        reader = RecordReader([file])
        while (kind := reader.next()) > 0:
            if kind == METADATA:
                return read_metadata(reader.data, wal)
    raise CorruptError(wal, -1, "the first segment has no metadata")


def _read_database(disk: Disk, path: str) -> tuple[int, int, Membership]:
    """Return a database's consistent index, its term (0 if unknown) and its membership."""
    with reading(disk, path, NullLog(), wait=False) as (_, tx):
        members = [parse_member_json(each)[0] for scan in leaves(tx.bucket(schema.MEMBERS)) for each in scan.values]
        keys = [each for scan in leaves(tx.bucket(schema.MEMBERS_REMOVED)) for each in scan.keys]
        stored = Membership({each.id: each for each in members}, {parse_hex_id(key.decode()) for key in keys}, None)
        index, term = (schema.decode_u64(meta_value(tx, name)) for name in (schema.CONSISTENT_INDEX, schema.TERM))
        return index, term, stored


def _members_after(stored: Membership, changes: list[Entry]) -> list[Member]:
    cluster = Cluster.from_membership(NullLog(), stored, NO_LIMIT)
    for entry in changes:
        change = decode_conf_change(entry.data or b"")
        if change.node_id and cluster.validate(change.type, change.node_id, change.context or b"") is None:
            cluster.apply(change.type, change.node_id, change.context or b"")
    return cluster.member_list()
