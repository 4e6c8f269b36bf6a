"""`etcdutl verify`: read-only checks of a stopped member's data directory, or of a snapshot file.

The checks run in this order: the WAL (checksums, format, gaps, IDs), the .snap files (checksum, content, whether the
WAL records them), the database and any received ones (pages, schema, records), and the consistency of all three. Each
finding has a location and advice. A NOTE is informational. BAD means that a member would fail to start, or would start
with lost or wrong data.

bbolt pages have no checksums, so changed bytes in a value, a password or a lease ID are not detected. To find changed
values, compare the HashKV with another member's (`etcdutl hashkv`, `etcdctl endpoint hashkv`).
"""

from __future__ import annotations

from typing import Final

from quorate.errors import CorruptError
from quorate.interfaces import Disk, File, NullLog
from quorate.membership.member import parse_member_json
from quorate.membership.v2store import decode_v2store
from quorate.ops.offline.contents import read_snap, read_wal
from quorate.ops.offline.database import check_database
from quorate.ops.offline.files import BackupError, Paths, leaves, reading
from quorate.ops.offline.findings import BAD, NOTE, Report
from quorate.ops.offline.status import check_digest
from quorate.raft.codec import decode_hard_state
from quorate.server.boot.restored_db import DATA_BUCKETS, REMEDY, is_old_wal
from quorate.server.boot.wal import check_commit, read_metadata
from quorate.storage.schema import MEMBERS
from quorate.storage.snapfile import snap_name
from quorate.storage.wal_reader import TORN, RecordReader, WalContents, list_segments, valid_snapshots
from quorate.storage.wal_record import SNAPSHOT, STATE, WalSnapshot, decode_wal_snapshot

_FROM_OTHERS: Final = (
    "remove this member from the cluster and add it again with an empty directory; "
    "without a cluster, restore a snapshot"
)
_RETAKE: Final = "take another snapshot; --skip-hash-check restores this one with whatever is wrong in it"


def verify_file(disk: Disk, path: str) -> Report:
    """Check a snapshot file. Raises OSError."""
    report = Report(disk)
    try:
        at, fits = check_digest(disk, path)
    except CorruptError as error:  # a compressed file that cannot be decompressed
        report.damage(error, path, "copy the file again, or take another snapshot")
        return report
    if at < 0:
        report.add(NOTE, path, -1, "no sha256 at the end", "a database copied from a directory has none")
    elif not fits:
        report.add(BAD, path, at, "not what its sha256 was made of", _RETAKE)
    check_database(report, path, _RETAKE)
    return report


def verify_directory(disk: Disk, paths: Paths) -> Report:
    """Check a data directory. Raises BackupError if the path is not one, and OSError."""
    if not disk.exists(paths.snap) and not disk.exists(paths.wal):
        raise BackupError(f"{paths.data_dir} is not the data directory of a member: no {paths.snap}, no {paths.wal}")
    report = Report(disk)
    known = _check_log(report, paths)
    start = _check_snaps(report, paths, known)
    contents = _check_replay(report, paths, start) if known is not None else None
    index = -1
    if disk.exists(paths.db):
        index = check_database(report, paths.db, _FROM_OTHERS)
    else:
        report.add(BAD, paths.db, -1, "there is no database", _FROM_OTHERS)
    received = _check_received(report, paths, start)
    if index > 0 and not received and known is not None and _is_old_wal(disk, paths, index):
        text = "the database was restored from a snapshot, but this WAL was not written by that restore"
        report.add(BAD, paths.wal, -1, text, REMEDY)
    if contents is not None and start is not None:
        _check_together(report, paths, start, contents, index, received)
    return report


def _check_log(report: Report, paths: Paths) -> set[tuple[int, int]] | None:
    """Read all WAL records. Return the committed snapshots as (term, index), or None if the WAL is unreadable."""
    files: list[File] = []
    known: set[tuple[int, int]] = set()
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
                NOTE, reader.path, reader.offset, f"torn end: {size - reader.offset} bytes are no whole record",
                "a crash leaves this, of what nobody was told was stored; the next start cuts it off",
            )  # fmt: skip
        known = {(each.term, each.index) for each in snapshots if each.index <= commit}
        report.fact("log", f"{len(files)} segments, {records} records, committed up to {commit}")
    except FileNotFoundError:
        report.add(BAD, paths.wal, -1, "there is no log", "without it a member would begin anew; " + _FROM_OTHERS)
        return None
    except (CorruptError, ValueError) as error:
        report.damage(error, paths.wal, _FROM_OTHERS)
        return None
    finally:
        for file in files:
            file.close()
    return known


def _check_snaps(report: Report, paths: Paths, known: set[tuple[int, int]] | None) -> WalSnapshot | None:
    """Check the .snap files. Return the snapshot that the member would start from (index 0 if there is none)."""
    newest: WalSnapshot | None = None
    names = report.disk.list_dir(paths.snap) if report.disk.exists(paths.snap) else []
    count = 0
    for name in reversed(names):
        path = f"{paths.snap}/{name}"
        if name.endswith(".broken"):
            report.add(NOTE, path, -1, "put aside by an earlier start that could not read it", "it may be removed")
        elif name.startswith(("tmp", "db.tmp")):
            report.add(NOTE, path, -1, "left behind by something that was cut short", "the next start removes it")
        if not name.endswith(".snap"):
            continue
        count += 1
        try:
            snapshot = read_snap(report.disk, path)
            membership = decode_v2store(snapshot.data or b"")
            if name != snap_name(snapshot.term, snapshot.index):
                report.add(
                    BAD, path, -1, f"holds the snapshot {snapshot.term}, {snapshot.index}", "rename or remove it"
                )
                continue
        except ValueError as error:
            older = "a start takes the next older one, and needs the log from there on"
            report.add(BAD, path, -1, str(error), f"{older}; else {_FROM_OTHERS}")
            continue
        if not membership.members:
            report.add(BAD, path, -1, "names no members", _FROM_OTHERS)
        if known is not None and (snapshot.term, snapshot.index) not in known:
            report.add(NOTE, path, -1, "the log does not know it", "a crash leaves this; a start passes it over")
        elif newest is None:
            newest = WalSnapshot(snapshot.index, snapshot.term, snapshot.conf_state)
    report.fact("snapshots", f"{count} .snap files" + (f", the newest at {newest.index}" if newest else ""))
    return newest or WalSnapshot()


def _check_replay(report: Report, paths: Paths, start: WalSnapshot | None) -> WalContents | None:
    """Replay the WAL as a starting member would."""
    if start is None:
        return None
    try:
        contents = read_wal(report.disk, paths.wal, start, NullLog())
        member_id, cluster_id = read_metadata(contents.metadata, paths.wal)
        check_commit(contents, start.index, paths.wal)
    except CorruptError as error:
        report.damage(error, paths.wal, _FROM_OTHERS)
        return None
    last, term = start.index, start.term
    if contents.entries:
        last, term = contents.entries[-1].index, contents.entries[-1].term
    report.fact("member", f"{member_id:x} of cluster {cluster_id:x}")
    report.fact("entries", f"{len(contents.entries)} behind the snapshot, the last at {last} of term {term}")
    return contents


def _check_received(report: Report, paths: Paths, start: WalSnapshot | None) -> bool:
    """Check received databases that are not installed yet. Return whether one belongs to the newest snapshot."""
    found = False
    names = report.disk.list_dir(paths.snap) if report.disk.exists(paths.snap) else []
    for name in names:
        if not name.endswith(".snap.db"):
            continue
        path = f"{paths.snap}/{name}"
        wanted = start is not None and name == f"{start.index:016x}.snap.db"
        found = found or wanted
        report.add(NOTE, path, -1, "a database received from a leader", "a start puts it in place if it is wanted")
        advice = "remove it if the database is newer; else " + _FROM_OTHERS
        index = check_database(report, path, advice)
        if wanted and start is not None and 0 <= index < start.index:
            text = f"it has seen entries up to {index}, and belongs to the snapshot at {start.index}"
            report.add(BAD, path, -1, text, advice)
    return found


def _is_old_wal(disk: Disk, paths: Paths, index: int) -> bool:
    """Run the startup check of `server.boot.restored_db`."""
    try:
        with reading(disk, paths.db, NullLog()) as (_, tx):
            members = [parse_member_json(each)[0] for scan in leaves(tx.bucket(MEMBERS)) for each in scan.values]
            has_data = any(scan.keys for name in DATA_BUCKETS for scan in leaves(tx.bucket(name)))
        if not has_data or len(members) != index:
            return False
        return is_old_wal(members, index, valid_snapshots(disk, paths.wal, NullLog()))
    except (CorruptError, ValueError):
        return False  # the other checks have reported it


def _check_together(
    report: Report, paths: Paths, start: WalSnapshot, contents: WalContents, index: int, received: bool
) -> None:
    last = contents.entries[-1].index if contents.entries else start.index
    if index < 0:
        return
    if index < start.index and not received:
        text = f"the database has seen entries up to {index}, the snapshot stands at {start.index}: some are lost"
        report.add(BAD, paths.db, -1, text, _FROM_OTHERS)
    if index > last:
        text = f"the database has seen entries up to {index}, the log ends at {last}: acknowledged entries are lost"
        report.add(BAD, paths.wal, -1, text, _FROM_OTHERS)
