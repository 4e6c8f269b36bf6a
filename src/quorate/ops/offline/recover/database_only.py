"""Looks for data that only a member's database has, before a recovery rebuilds the data from the WAL alone.

Not every key comes from a Raft entry: `etcdctl migrate` writes to the database directly, and a database may have been
copied in from another cluster. The database is damaged, so whatever can be read of it counts.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from quorate.errors import CorruptError
from quorate.interfaces import Disk, NullLog
from quorate.mvcc.record import key_value_fields
from quorate.mvcc.revision import check_key, main_of
from quorate.ops.offline.files import reading
from quorate.ops.offline.recover.loss import record_leaves
from quorate.proto.rpc_pb2 import PutRequest, TxnRequest
from quorate.raft.types import ENTRY_NORMAL, Entry
from quorate.server.apply.v2_entries import writes_v2_key
from quorate.server.shared import entry as kinds

CONVERTED_KEYS: Final = (
    "The member has had keys of the v2 API. Any keys that `etcdctl migrate` converted from them cannot be recovered."
)


def database_only(disk: Disk, db_path: str, entries: list[Entry]) -> str:
    """Describe what a rebuild from these entries, the whole Raft log, would lack. Return "" if nothing shows a loss."""
    parsed = [kinds.parse_entry(each.data or b"", each.index) for each in entries if each.type == ENTRY_NORMAL]
    if any(writes_v2_key(each.request) for each in parsed):
        return CONVERTED_KEYS
    puts = [put for each in parsed for put in _puts(each.request)]
    keys, values = {put.key for put in puts}, {put.value for put in puts}
    highest = 1 + sum(each.kind in (kinds.PUT, kinds.TXN, kinds.DELETE_RANGE, kinds.LEASE_REVOKE) for each in parsed)
    unknown = 0
    for revision, key, value in _readable_puts(disk, db_path):
        unknown += key not in keys
        # A single unknown key with a known value is the damage itself, such as a flipped bit.
        if revision > highest or unknown > 1 or (key not in keys and value not in values):
            return "The database has keys or revisions that the WAL has not written, and they cannot be recovered."
    return ""


def _puts(request: object) -> Iterator[PutRequest]:
    pending = [request]
    while pending:
        one = pending.pop()
        if isinstance(one, PutRequest):
            yield one
        elif isinstance(one, TxnRequest):
            for op in (*one.success, *one.failure):
                pending += [getattr(op, name) for name in ("request_put", "request_txn") if op.HasField(name)]


def _readable_puts(disk: Disk, db_path: str) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield the revision, key and value of each consistent put, up to the first unreadable branch page."""
    with suppress(CorruptError, FileNotFoundError), reading(disk, db_path, NullLog(), wait=False) as (_, tx):
        for leaf in record_leaves(tx):
            for revision, record in ((each.key, each.value) for each in leaf.elements if each.is_intact):
                with suppress(CorruptError, ValueError):
                    check_key(revision)
                    key, _, mod, _, value, _ = key_value_fields(record)
                    if mod == main_of(revision):
                        yield mod, key, value
