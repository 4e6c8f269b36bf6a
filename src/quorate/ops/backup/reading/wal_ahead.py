"""Finds the writes that a member's WAL has, and its database lacks.

A member acknowledges a write when it is in the WAL, and commits its database later. The WAL's commit index can lag too,
so every entry counts.
"""

import os
from collections.abc import Iterator
from contextlib import closing, suppress

from google.protobuf.message import DecodeError

from quorate.errors import CorruptError
from quorate.interfaces import Disk, NullLog
from quorate.ops.backup.reading.scope import Scope
from quorate.proto import rpc_pb2 as pb
from quorate.proto.raft_internal_pb2 import InternalRaftRequest
from quorate.raft.codec import decode_entry
from quorate.raft.types import ENTRY_NORMAL
from quorate.storage.wal import has_segments
from quorate.storage.wal_reader import RecordReader, list_segments, select_segments
from quorate.storage.wal_record import ENTRY


def unapplied_writes(disk: Disk, db_path: str, applied: int, scope: Scope) -> int | None:
    """Count the requests after the index `applied` that may write in a scope. Raises OSError.

    Return None for a member's database whose WAL is elsewhere, as with --wal-dir.
    """
    snap = os.path.dirname(os.path.realpath(db_path) if os.path.islink(db_path) else os.path.abspath(db_path))
    wal = f"{os.path.dirname(snap)}/wal"
    if os.path.basename(snap) != "snap":
        return 0
    if not has_segments(disk, wal):
        return None if snap.endswith("/member/snap") else 0
    return sum(
        _writes(pb.RequestOp(request_put=each.put), scope)
        or _writes(pb.RequestOp(request_delete_range=each.delete_range), scope)
        or _writes(pb.RequestOp(request_txn=each.txn), scope)
        for each in _requests(disk, wal, applied)
    )


def _requests(disk: Disk, wal: str, applied: int) -> Iterator[InternalRaftRequest]:
    names = list_segments(disk, wal, NullLog())
    with suppress(CorruptError):  # the database is older than the WAL's first segment
        names = select_segments(names, wal, applied)
    for name in names:
        # A crash can leave a torn tail.
        with closing(disk.open(f"{wal}/{name}", read_only=True)) as file, suppress(CorruptError, ValueError):
            reader = RecordReader([file])
            while (kind := reader.next()) > 0:
                entry = decode_entry(reader.data) if kind == ENTRY else None
                if entry is not None and entry.index > applied and entry.type == ENTRY_NORMAL:
                    with suppress(DecodeError):  # a v2 request of etcd 3.5
                        yield InternalRaftRequest.FromString(entry.data or b"")


def _writes(op: pb.RequestOp, scope: Scope) -> bool:
    if op.HasField("request_txn"):
        return any(_writes(each, scope) for each in [*op.request_txn.success, *op.request_txn.failure])
    start, end = op.request_put.key or op.request_delete_range.key, op.request_delete_range.range_end
    if not end:
        return bool(start) and start in scope
    prefixes = [*scope.prefixes, *[scope.root] * bool(scope.namespaces)]
    return start.startswith(tuple(prefixes)) or any(
        start <= first and (first < end or end == b"\0") for first in [*prefixes, *scope.keys]
    )
