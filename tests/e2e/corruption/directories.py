"""Helpers for the file corruption tests.

They build intact data directories, and start a member on a directory to dump its state.

Upstream etcd writes different files each time, so its directory is recorded; otherwise a seed would not repeat a case.
Run this module to record it again.
"""

import functools
import hashlib
import io
import random
import tarfile
from dataclasses import dataclass, field
from pathlib import Path

from quorate.base.start_error import StartError
from quorate.errors import CorruptError
from quorate.interfaces import Log
from quorate.ops.offline.files import BackupError
from quorate.proto.rpc_pb2 import (
    AlarmRequest,
    AuthRoleAddRequest,
    AuthUserAddRequest,
    CompactionRequest,
    DeleteRangeRequest,
    PutRequest,
    RequestOp,
    TxnRequest,
)
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import ALARM, AUTH_ROLE_ADD, AUTH_USER_ADD, COMPACTION, DELETE_RANGE, PUT, TXN
from quorate.storage import schema
from quorate.storage.bolt.page import MAGIC
from tests.compat.interchange.visible import Client
from tests.e2e.corruption.places import elements, open_database
from tests.support.fakes.loop import MS, SECOND
from tests.support.fakes.memory import MemoryDisk
from tests.support.node import Answer, Node
from tests.support.oracle import Member

Files = dict[str, bytes]
Dump = dict[str, list[tuple[bytes, bytes]]]
DB, SNAP, WAL = "d/member/snap/db", "d/member/snap/", "d/member/wal/"
COMPACTED = 60  # the compaction revision in the directories that Quorate writes
VOLATILE = (schema.CONSISTENT_INDEX, schema.TERM, schema.FINISHED_COMPACT_REV, schema.SCHEDULED_COMPACT_REV)
UPSTREAM = Path(__file__).with_name("upstream.tar.xz")
REFUSALS = (CorruptError, StartError, BackupError, OSError)


class WarningLog(Log):
    """A logger that collects warnings, errors and WAL repair messages."""

    def __init__(self) -> None:
        self.lines: list[str] = []

    def info(self, caller: str, msg: str, **fields: object) -> None:
        if msg in ("repairing", "repaired"):
            self.lines.append(msg)

    def warn(self, caller: str, msg: str, **fields: object) -> None:
        self.lines.append(msg)

    def error(self, caller: str, msg: str, **fields: object) -> None:
        self.lines.append(msg)


@dataclass
class Outcome:
    """The result of starting a member: it refused to start, it started and was dumped, or it crashed (`broken`)."""

    refused: str = ""
    broken: str = ""
    dump: Dump = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)


def start(files: Files) -> Outcome:
    """Start an in-process member on `files`, and dump its state."""
    warnings = WarningLog()
    disk = MemoryDisk(files)
    try:
        node = Node(disk=disk, config=ServerConfig(snapshot_count=60, snapshot_catchup_entries=10), log=warnings)
        node.server.start()
        node.loop.run_until(lambda: node.server.members.published or node.loop.fatal_error is not None)
        node.loop.advance(SECOND)
        if node.loop.fatal_error is not None:
            raise node.loop.fatal_error
        return Outcome(dump=dump_of(node), warnings=warnings.lines)
    except REFUSALS as error:
        return Outcome(refused=f"{type(error).__name__}: {error}", warnings=warnings.lines)
    except Exception as error:
        if isinstance(error.__context__, REFUSALS):
            return Outcome(refused=str(error.__context__))
        return Outcome(broken=f"{type(error).__name__}: {error}")


def dump_of(node: Node) -> Dump:
    backend = node.server.backend
    found = {name.decode(): backend.range(name, b"", b"") for name in schema.BUCKETS}
    found["meta"] = [(key, value) for key, value in found["meta"] if key not in VOLATILE]
    lessor = node.server.lessor
    found["leases"] = [(b"%x" % each.id, b" ".join(sorted(each.keys))) for each in lessor.leases()]
    found["cluster members"] = [(b"%x" % each.id, repr(each).encode()) for each in node.server.cluster.member_list()]
    revision = node.server.store.current_rev
    found["live"] = [(b"", each) for each in node.server.store.range(b"\0", b"\0", 0, 0, False).kvs]
    found["revisions"] = [(b"%d" % revision, b"%d" % node.server.store.compact_rev)]
    return found


def key_rows(dump: Dump) -> list[tuple[bytes, bytes]]:
    return dump.get("key", [])


def _write_randomly(node: Node, rng: random.Random, count: int, answers: list[Answer]) -> None:
    for number in range(count):
        key = b"key%03d" % rng.randrange(120)
        draw = rng.randrange(12)
        request: object
        if draw < 8:
            value = rng.randbytes(rng.choice([3, 40, 300, 900]))
            kind, request = PUT, PutRequest(key=key, value=value, lease=rng.choice([0, 0, 5, 6]))
        elif draw < 10:
            kind, request = DELETE_RANGE, DeleteRangeRequest(key=key)
        else:
            ops = [RequestOp(request_put=PutRequest(key=b"txn%d" % part, value=b"%d" % number)) for part in range(3)]
            ops.append(RequestOp(request_delete_range=DeleteRangeRequest(key=key)))
            kind, request = TXN, TxnRequest(success=ops)
        answer = Answer()
        node.server.proposer.submit(kind, request, request.SerializeToString(), answer)  # type: ignore[attr-defined]
        answers.append(answer)
        if number % 5 == 4:
            node.loop.advance(3 * MS)


@functools.cache
def base(kind: str) -> Files:
    """Return the files of an intact data directory, as a killed member leaves them.

    `kind` selects the directory. "young" has no Raft snapshots, and "old" has some. "received" has a snapshot that the
    member received from the leader but has not installed yet. "upstream" was written by upstream etcd, and has
    snapshots.
    """
    if kind == "upstream":
        with tarfile.open(UPSTREAM) as archive:
            return {entry.name: archive.extractfile(entry).read() for entry in archive}
    rng = random.Random(kind)
    count = 1_000_000 if kind == "young" else 60
    disk = MemoryDisk({})
    node = Node(disk=disk, config=ServerConfig(snapshot_count=count, snapshot_catchup_entries=10)).start()
    server = node.server
    for lease in (5, 6, 7):
        node.grant(lease, 1_000_000)
    for name in (b"alice", b"bob"):
        user = AuthUserAddRequest(name=name.decode())
        user.options.no_password = True
        role = AuthRoleAddRequest(name=name.decode())
        for auth_kind, request in ((AUTH_USER_ADD, user), (AUTH_ROLE_ADD, role)):
            answer = Answer()
            server.proposer.submit_auth(auth_kind, request, request.SerializeToString(), answer)
            node.loop.run_until(lambda answer=answer: answer.done)  # type: ignore[misc]
    answers: list[Answer] = []
    _write_randomly(node, rng, 150, answers)
    node.submit(COMPACTION, CompactionRequest(revision=COMPACTED))
    node.loop.advance(SECOND)
    early = disk.contents()
    _write_randomly(node, rng, 150, answers)
    # Advance the clock so that the database commits. Writes after this point exist only in the WAL.
    node.loop.advance(SECOND)
    _write_randomly(node, rng, 30, answers)
    node.loop.run_until(lambda: all(answer.done for answer in answers))
    node.submit(ALARM, AlarmRequest(action=1, memberID=99, alarm=1))
    files = disk.contents()
    if kind == "received":
        newest = max(name for name in files if name.endswith(".snap"))
        index = int(newest[-21:-5], 16)
        files[f"{SNAP}{index:016x}.snap.db"] = files[DB]
        files[DB] = early[DB]
    return {name: trim_database(content) for name, content in files.items() if not name.endswith(".tmp")}


def _upstream_files() -> Files:
    member = Member("upstream", flags=["--snapshot-count=60"])
    member.health_path = "/health?exclude=NOSPACE"
    try:
        member.start()
        with Client(member) as client:
            client.write_history(0)  # write_history() compacts as well as writing keys
            client.write_history(1)
            client.write_history(2)
        member.kill()
        return files_of(member)
    finally:
        member.close()


def files_of(member: Member) -> Files:
    """Return the files of a stopped member, without their preallocated space."""
    root = Path(member.data_dir)
    found = {f"d/{path.relative_to(root)}": path.read_bytes() for path in root.rglob("*") if path.is_file()}
    return {
        name: trim_database(_trim_wal(name, content)) for name, content in found.items() if not name.endswith(".tmp")
    }


def _record(files: Files) -> None:
    with tarfile.open(UPSTREAM, "w:xz") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))


def _trim_wal(name: str, content: bytes) -> bytes:
    """Drop most of the preallocated space of a WAL file."""
    return content.rstrip(b"\0") + bytes(3 * 512) if name.endswith(".wal") else content


def trim_database(content: bytes) -> bytes:
    """Drop the unused space at the end of a database file, so that corruption hits pages with data."""
    if content[16:20] != MAGIC.to_bytes(4, "little"):
        return content
    return content[: open_database(content).size]


@functools.cache
def intact_dump(kind: str) -> Dump:
    outcome = start(base(kind))
    assert outcome.dump, outcome
    return outcome.dump


@functools.cache
def snapshot_file(kind: str) -> bytes:
    """Return a snapshot file in the format of `etcdctl snapshot save`."""
    content = b"".join(open_database(base(kind)[DB]).begin_read().stream())
    return content + hashlib.sha256(content).digest()


def bucket_flag(content: bytes, name: bytes) -> int:
    """Return the offset of the byte that marks this name as a bucket."""
    return next(each.at for each in elements(content) if each.is_bucket and content[each.key : each.value] == name)


if __name__ == "__main__":
    _record(_upstream_files())
