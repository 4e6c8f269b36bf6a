"""Summarizes a survivor's data, and samples its Raft log to tell whether two survivors have the same history.

A member that starts on an empty disk gets its old IDs, and its log can reach any position. But within one history, an
index and a term identify an entry (Raft's log matching), and every request has a unique ID. One equal request therefore
shows a common origin, and two different requests at one position show different histories.
"""

import zlib
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import Final

from google.protobuf.message import DecodeError

from quorate.errors import CorruptError
from quorate.interfaces import Disk, NullLog
from quorate.ops.offline.files import leaves, reading
from quorate.ops.offline.records import RecordCheck
from quorate.ops.offline.recover.loss import Loss
from quorate.proto.raft_internal_pb2 import InternalRaftRequest
from quorate.proto.rpc_pb2 import AlarmRequest
from quorate.raft.codec import decode_entry
from quorate.raft.types import ENTRY_NORMAL, Entry
from quorate.server.shared.alarm import CORRUPT, NOSPACE
from quorate.storage import schema
from quorate.storage.wal import has_segments
from quorate.storage.wal_reader import RecordReader, list_segments
from quorate.storage.wal_record import ENTRY

_ALARM_NAMES: Final = {NOSPACE: "NOSPACE", CORRUPT: "CORRUPT"}
_SAMPLES_PER_STEP: Final = 16


@dataclass(frozen=True)
class Contents:
    """What a data directory holds. `revision` and `keys` describe the database, without the unapplied entries."""

    revision: int
    keys: int
    has_writes: bool  # a key was ever written, according to the database or the log
    has_invalid_records: bool
    alarms: list[tuple[int, str]]  # member ID and type, after the last entry
    samples: dict[str, int]  # the CRC-32 of some requests, by "term/index"

    def matches(self, other: Contents) -> bool | None:
        """Return whether both logs have the same history, or None if they have no sampled position in common."""
        common = self.samples.keys() & other.samples.keys()
        return all(self.samples[each] == other.samples[each] for each in common) if common else None


def read_contents(
    disk: Disk, db_path: str, unapplied: list[Entry], samples: dict[str, int], loss: Loss | None = None
) -> Contents:
    """Summarize a database ("": none) and the entries after it. Raises CorruptError, ValueError, OSError."""
    records = RecordCheck(1)
    alarms: set[tuple[int, int]] = set()
    if db_path:
        with reading(disk, db_path, NullLog(), wait=False) as (_, tx):
            records = RecordCheck.of(tx)
            for scan in leaves(tx.bucket(schema.KEY)) if loss is None else ():
                records.add(scan.keys, scan.values)
            alarms = {schema.decode_alarm(key) for scan in leaves(tx.bucket(schema.ALARM)) for key in scan.keys}
    revision, keys = (
        (loss.revision, loss.keys) if loss else (max(records.revision, records.compacted), len(records.live))
    )
    has_writes = revision > 1
    for request in map(_request, unapplied):
        has_writes = has_writes or request.HasField("put") or request.HasField("txn")
        if request.alarm.action == AlarmRequest.ACTIVATE:
            alarms.add((request.alarm.memberID, request.alarm.alarm))
        elif request.alarm.action == AlarmRequest.DEACTIVATE:
            alarms.discard((request.alarm.memberID, request.alarm.alarm))
    named = [(member_id, _ALARM_NAMES[kind]) for member_id, kind in sorted(alarms) if kind in _ALARM_NAMES]
    is_invalid = bool(records.malformed or records.problems)
    return Contents(revision, keys, has_writes, is_invalid, named, samples)


def _request(entry: Entry) -> InternalRaftRequest:
    if entry.type == ENTRY_NORMAL:
        with suppress(DecodeError):  # a v2 request of etcd 3.5
            return InternalRaftRequest.FromString(entry.data or b"")
    return InternalRaftRequest()


def sample_log(disk: Disk, wal: str, last_index: int) -> dict[str, int]:
    """Return `Contents.samples` from all WAL segments, including those before the newest snapshot."""
    samples: dict[str, int] = {}
    wanted: set[int] = set()
    for name in list_segments(disk, wal, NullLog()) if has_segments(disk, wal) else []:
        # Corruption in a segment that the member no longer needs must not prevent the recovery.
        with closing(disk.open(f"{wal}/{name}", read_only=True)) as file, suppress(CorruptError, ValueError):
            reader = RecordReader([file])
            while (kind := reader.next()) > 0:
                if kind != ENTRY:
                    continue
                entry = decode_entry(reader.data)
                wanted = wanted or _sampled_indexes(entry.index, last_index)
                if entry.index in wanted and entry.type == ENTRY_NORMAL and entry.data:
                    samples[f"{entry.term}/{entry.index}"] = zlib.crc32(entry.data)
    return samples


def _sampled_indexes(first: int, last: int) -> set[int]:
    """Return the first and last multiples of each power of two, so that overlapping logs tend to share samples."""
    return {
        multiple << shift
        for shift in range(last.bit_length())
        for offset in range(_SAMPLES_PER_STEP)
        for multiple in ((first >> shift) + offset, (last >> shift) - offset)
    }
