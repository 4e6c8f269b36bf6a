"""Looks for data that only a member's database has, before a recovery rebuilds the data from the WAL alone.

Not every key comes from a Raft entry: `etcdctl migrate` writes to the database directly, and a database may have been
copied in from another cluster. The database is damaged, so whatever can be read of it counts.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from quorate.errors import CorruptError
from quorate.interfaces import Disk, NullLog
from quorate.mvcc.record import key_value_fields
from quorate.mvcc.revision import check_key, main_of
from quorate.ops.offline.files import leaves, reading
from quorate.proto.rpc_pb2 import PutRequest, TxnRequest
from quorate.raft.types import ENTRY_NORMAL, Entry
from quorate.server.apply.v2_entries import writes_v2_key
from quorate.server.shared import entry as kinds
from quorate.storage import schema


def database_only(disk: Disk, db_path: str, entries: list[Entry]) -> str:
    """Describe what a rebuild from these entries, the whole Raft log, would lack. Return "" if nothing shows a loss."""
    parsed = [kinds.parse_entry(each.data or b"", each.index) for each in entries if each.type == ENTRY_NORMAL]
    if any(writes_v2_key(each.request) for each in parsed):
        return "The WAL has writes of the v2 API. Keys that `etcdctl migrate` converted from them cannot be recovered."
    written = {key for each in parsed for key in _put_keys(each.request)}
    highest = 1 + sum(each.kind in (kinds.PUT, kinds.TXN, kinds.DELETE_RANGE, kinds.LEASE_REVOKE) for each in parsed)
    if any(revision > highest or key not in written for revision, key in _readable_puts(disk, db_path)):
        return "The database has keys or revisions that no entry of the WAL has written, and they cannot be recovered."
    return ""


def _put_keys(request: object) -> Iterator[bytes]:
    pending = [request]
    while pending:
        one = pending.pop()
        if isinstance(one, PutRequest):
            yield one.key
        elif isinstance(one, TxnRequest):
            for op in (*one.success, *one.failure):
                pending += [getattr(op, name) for name in ("request_put", "request_txn") if op.HasField(name)]


def _readable_puts(disk: Disk, db_path: str) -> Iterator[tuple[int, bytes]]:
    """Yield the revision and key of each put that agrees with its own revision, up to the first unreadable page."""
    with suppress(CorruptError, FileNotFoundError), reading(disk, db_path, NullLog(), wait=False) as (_, tx):
        for scan in leaves(tx.bucket(schema.KEY)):
            for revision, value in zip(scan.keys, scan.values, strict=True):
                with suppress(CorruptError, ValueError):
                    check_key(revision)
                    key, _create, mod, *_ = key_value_fields(value)
                    if mod == main_of(revision):
                        yield mod, key
