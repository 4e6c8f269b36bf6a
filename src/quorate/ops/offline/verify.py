"""`etcdutl verify`: read-only checks of a stopped member's data directory, or of a snapshot file.

The checks run in this order: the WAL (checksums, format, gaps, IDs), the .snap files (checksum, content, whether the
WAL records them), the database and any received ones (pages, schema, records), and the consistency of all three. Each
finding has a location and advice. A NOTE is informational. BAD means that a member would fail to start, or would start
with lost or wrong data.

Pages that etcd wrote have no checksums, so a changed value, password or lease ID is not detected there. To find such
values, compare the HashKV with another member's (`etcdutl hashkv`, `etcdctl endpoint hashkv`).
"""

from typing import Final

from quorate.errors import CorruptError
from quorate.interfaces import Disk, File, NullLog
from quorate.membership.member import parse_member_json
from quorate.membership.v2store import decode_v2store
from quorate.ops.offline.contents import read_snap
from quorate.ops.offline.database import check_database
from quorate.ops.offline.files import BackupError, Paths, leaves, reading
from quorate.ops.offline.findings import BAD, NOTE, VerifyReport
from quorate.ops.offline.status import check_digest
from quorate.raft.codec import decode_hard_state
from quorate.server.boot import damage
from quorate.server.boot.old_db import old_database_error, replay_start
from quorate.server.boot.restored_db import DATA_BUCKETS, REMEDY, is_old_wal
from quorate.server.boot.wal import check_commit, read_metadata, read_wal
from quorate.storage.schema import MEMBERS
from quorate.storage.snapfile import snap_name
from quorate.storage.wal_reader import TORN, RecordReader, WalContents, list_segments
from quorate.storage.wal_record import SNAPSHOT, STATE, WalSnapshot, decode_wal_snapshot

_IGNORED: Final = "start the member as usual, which ignores this file; this is normal after a crash"
_USE_ANOTHER: Final = "copy the file again, use another backup, or take a new snapshot"
_RECOVER: Final = f"{_USE_ANOTHER}; if no intact copy is left, `quorate recover FILE` saves the keys that are intact"
_COMPACT: Final = (
    "the cluster had this record too; restore the file without --bump-revision, or with --bump-revision=1000000000 "
    "--mark-compacted, and then check this key"
)
_SKIP_HASH_CHECK: Final = (
    "as a last resort, `etcdutl snapshot restore --skip-hash-check` accepts this file if there is no other problem, "
    "but the restored data may be wrong"
)


def verify_file(disk: Disk, path: str) -> VerifyReport:
    """Check a snapshot file. Raises OSError."""
    report = VerifyReport(disk)
    try:
        at, matches = check_digest(disk, path)
    except CorruptError as error:  # a compressed file that cannot be decompressed
        report.add_error(error, path, _USE_ANOTHER)
        return report
    if at < 0:
        advice = "restore it with --skip-hash-check if it was copied from a data directory; such a copy has none"
        report.add(NOTE, path, -1, "file has no SHA-256 checksum", advice)
    elif not matches:
        report.add(BAD, path, at, "SHA-256 checksum mismatch", f"{_USE_ANOTHER}; {_SKIP_HASH_CHECK}")
    check_database(report, path, _RECOVER, _COMPACT if at >= 0 and matches else "")
    return report


def verify_directory(disk: Disk, paths: Paths) -> VerifyReport:
    """Check a data directory. Raises BackupError if the path is not one, and OSError."""
    if not disk.exists(paths.snap) and not disk.exists(paths.wal):
        raise BackupError(
            f"{paths.data_dir} is not the data directory of a member: neither {paths.snap} nor {paths.wal} exists"
        )
    report = VerifyReport(disk)
    known = _check_wal(report, paths)
    start = _check_snaps(report, paths, known)
    contents = _check_replay(report, paths, start) if known is not None else None
    index = -1
    if disk.exists(paths.db):
        index = check_database(report, paths.db, _repair(paths))
    else:
        report.add(BAD, paths.db, -1, "database file is missing", _repair(paths))
    received = _check_received(report, paths, start)
    if index > 0 and not received and known is not None and _is_old_wal(disk, paths, index, known):
        text = "the database was restored from a snapshot, but this WAL was not written by that restore"
        report.add(BAD, paths.wal, -1, text, REMEDY)
    if contents is not None and start is not None and index >= 0:
        if index < start.index and not received:
            error = old_database_error(paths.db, index, start.index, _is_replayable(disk, paths, known or []))
            report.add_error(error, paths.db, _repair(paths))
        _check_wal_end(report, paths, start, contents, index)
    return report


def _repair(paths: Paths) -> str:
    return damage.advice(paths.data_dir, paths.wal_dir)


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"


def _check_wal(report: VerifyReport, paths: Paths) -> list[WalSnapshot] | None:
    """Read all WAL records. Return the committed snapshots, or None if the WAL is unreadable."""
    files: list[File] = []
    commit = 0
    records = 0
    try:
        for name in list_segments(report.disk, paths.wal, NullLog()):
            files.append(report.disk.open(f"{paths.wal}/{name}", read_only=True))
        reader = RecordReader(files)
        snapshots: list[WalSnapshot] = []
        while (kind := reader.next()) > 0:
            records += 1
            if kind == SNAPSHOT:
                snapshots.append(decode_wal_snapshot(reader.data))
            elif kind == STATE:
                commit = decode_hard_state(reader.data).commit
        if kind == TORN:
            size = files[-1].size()
            report.add(
                NOTE, reader.path, reader.offset,
                f"torn write at the end of the WAL: the last {size - reader.offset} bytes will be discarded",
                "start the member as usual; this is normal after a crash, and these records were never acknowledged",
            )  # fmt: skip
        report.fact("log", f"{_count(len(files), 'WAL segment')}, {records} records, commit index {commit}")
    except FileNotFoundError:
        advice = "pass --wal-dir if the member uses it; if the WAL is lost, do not start the member: " + _repair(paths)
        report.add(BAD, paths.wal, -1, "no WAL files found", advice)
        return None
    except (CorruptError, ValueError) as error:
        report.add_error(error, paths.wal, _repair(paths))
        return None
    finally:
        for file in files:
            file.close()
    return [each for each in snapshots if each.index <= commit]


def _check_snaps(report: VerifyReport, paths: Paths, known: list[WalSnapshot] | None) -> WalSnapshot | None:
    """Check the .snap files. Return the snapshot that the member would start from (index 0 if there is none)."""
    newest: WalSnapshot | None = None
    names = report.disk.list_dir(paths.snap) if report.disk.exists(paths.snap) else []
    count = 0
    for name in reversed(names):
        path = f"{paths.snap}/{name}"
        if name.endswith(".broken"):
            text = "unreadable snapshot file, renamed at an earlier startup"
            report.add(NOTE, path, -1, text, "delete it or leave it; the member does not use it")
        elif name.startswith(("tmp", "db.tmp")):
            text = "temporary file of an interrupted snapshot download or defragmentation"
            report.add(NOTE, path, -1, text, "start the member as usual, which deletes it")
        if not name.endswith(".snap"):
            continue
        count += 1
        try:
            snapshot = read_snap(report.disk, path)
            membership = decode_v2store(snapshot.data or b"")
            if name != (expected := snap_name(snapshot.term, snapshot.index)):
                text = f"file name does not match the snapshot in it (term {snapshot.term}, index {snapshot.index})"
                report.add(BAD, path, -1, text, f"rename the file to {expected}, or delete it")
                continue
        except ValueError as error:
            if known is not None and name not in [snap_name(each.term, each.index) for each in known]:
                report.add(NOTE, path, -1, f"incomplete snapshot file without a record in the WAL: {error}", _IGNORED)
                continue
            older = "start the member, which falls back to the previous snapshot if the WAL reaches back to it"
            report.add(BAD, path, -1, str(error), f"{older}; if that fails, {_repair(paths)}")
            continue
        if not membership.members:
            report.add(BAD, path, -1, "snapshot lists no members", _repair(paths))
        if known is not None and (snapshot.term, snapshot.index) not in [(each.term, each.index) for each in known]:
            report.add(NOTE, path, -1, "snapshot has no committed record in the WAL", _IGNORED)
        elif newest is None:
            newest = WalSnapshot(snapshot.index, snapshot.term, snapshot.conf_state)
    report.fact("snapshots", _count(count, ".snap file") + (f", newest usable index {newest.index}" if newest else ""))
    return newest or WalSnapshot()


def _check_replay(report: VerifyReport, paths: Paths, start: WalSnapshot | None) -> WalContents | None:
    """Replay the WAL as a starting member would."""
    if start is None:
        return None
    try:
        contents = read_wal(report.disk, paths.wal, start, NullLog())
        member_id, cluster_id = read_metadata(contents.metadata, paths.wal)
        check_commit(contents, start.index, paths.wal)
    except CorruptError as error:
        report.add_error(error, paths.wal, _repair(paths))
        return None
    last, term = start.index, start.term
    if contents.entries:
        last, term = contents.entries[-1].index, contents.entries[-1].term
    report.fact("member", f"{member_id:x} of cluster {cluster_id:x}")
    report.fact("entries", f"last index {last}, last term {term} ({len(contents.entries)} since the last snapshot)")
    return contents


def _check_received(report: VerifyReport, paths: Paths, start: WalSnapshot | None) -> bool:
    """Check received databases that are not installed yet. Return whether one belongs to the newest snapshot."""
    found = False
    names = report.disk.list_dir(paths.snap) if report.disk.exists(paths.snap) else []
    for name in names:
        if not name.endswith(".snap.db"):
            continue
        path = f"{paths.snap}/{name}"
        wanted = start is not None and name == f"{start.index:016x}.snap.db"
        found = found or wanted
        text = "database received from the leader, not installed yet"
        report.add(NOTE, path, -1, text, "start the member as usual, which installs it if it is needed")
        advice = f"delete this file if {paths.db} is newer; otherwise " + _repair(paths)
        index = check_database(report, path, advice)
        if wanted and start is not None and 0 <= index < start.index:
            text = f"consistent index {index} is lower than the index {start.index} of its snapshot"
            report.add(BAD, path, -1, text, advice)
    return found


def _is_old_wal(disk: Disk, paths: Paths, index: int, known: list[WalSnapshot]) -> bool:
    """Run the startup check of `server.boot.restored_db`."""
    try:
        with reading(disk, paths.db, NullLog()) as (_, tx):
            members = [parse_member_json(each)[0] for scan in leaves(tx.bucket(MEMBERS)) for each in scan.values]
            has_data = any(scan.keys for name in DATA_BUCKETS for scan in leaves(tx.bucket(name)))
        if not has_data or len(members) != index:
            return False
        return is_old_wal(members, index, known)
    except CorruptError, ValueError:
        return False  # the other checks have reported it


def _is_replayable(disk: Disk, paths: Paths, known: list[WalSnapshot]) -> bool:
    try:
        with reading(disk, paths.db, NullLog()) as (_, tx):
            return replay_start(disk, paths.snap, paths.wal, tx, known) is not None
    except CorruptError:
        return False  # the other checks have reported it


def _check_wal_end(report: VerifyReport, paths: Paths, start: WalSnapshot, contents: WalContents, index: int) -> None:
    last = contents.entries[-1].index if contents.entries else start.index
    if index > last:
        text = f"WAL ends at index {last}, but the database has applied index {index}: acknowledged entries are lost"
        report.add(BAD, paths.wal, -1, text, _repair(paths))
