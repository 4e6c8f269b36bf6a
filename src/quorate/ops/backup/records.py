"""The two kinds of JSON objects in a history. They are not encrypted, because the agent must read them.

    HISTORY/writers/WRITER.json     a `Head`, which only that writer overwrites
    HISTORY/retention.json          a `Horizon`

Each is one line, `{"format": 1, "sha256": ..., "data": {...}}`. Readers ignore unknown fields of `data`.
"""

from __future__ import annotations

import hashlib
import json
from dataclasses import asdict, dataclass, field, fields
from typing import Any, Final, TypeVar

from quorate.ops.backup.errors import ArchiveError, DamagedError
from quorate.ops.backup.objects import Segment, Snapshot, snapshot_named

FORMAT: Final = 1
WRITERS: Final = "writers"
RECORD_BYTES_MAX: Final = 16 << 20


@dataclass
class Head:
    """How far one writer has got. Another agent resumes from it, and `verify` learns the newest objects from it."""

    writer: str = ""
    agent: str = ""  # the host or member, for people
    time_us: int = 0  # the archive has all writes that were acknowledged before this time
    revision: int = 0  # the last revision that was uploaded
    witness: str = ""  # identifies the changes of that revision; see `agent.lineage`
    raft: list[int] = field(default_factory=lambda: [0, 0, 0])  # a term, an applied index, and a later revision
    segment: str = ""  # the newest segment
    snapshot: str = ""  # the newest snapshot; empty while the first one, or the one after a gap, is being taken
    database_bytes: int = 0  # the size of that snapshot before compression
    change_bytes: int = 0  # the size of the changes since, before compression
    auth: str = ""  # identifies the users and roles in that snapshot
    window_start_us: int = 0  # when the newest restorable window begins
    gap_start_us: int = 0  # `time_us` before the latest gap
    unobserved_us: list[list[int]] = field(default_factory=list)  # the latest periods whose changes have no times
    recipients: list[str] = field(default_factory=list)
    new_recipients: bool = False  # `snapshot` is encrypted to other recipients
    stopped: bool = False  # the agent has stopped, so another need not wait to take over
    keep: str = ""  # the retention policy
    verified_us: int = 0  # when a verification last succeeded
    verified_revision: int = 0
    verify_error: str = ""  # why the latest verification failed, if it did
    history_id: str = ""  # the cluster's, if a member has reported it; see `agent.lineage`


@dataclass
class Horizon:
    """What retention has deleted: everything before the snapshot `base`, except the snapshots in `kept`."""

    base: str = ""
    kept: list[str] = field(default_factory=list)

    def expires(self, item: Snapshot | Segment) -> bool:
        """Return whether retention deletes an object."""
        base = snapshot_named(self.base)
        if base is None:
            return False
        if isinstance(item, Segment):
            return not item.follows(base)
        return item.name != self.base and item < base and item.name not in self.kept


Record = TypeVar("Record", Head, Horizon)


def head_name(history: str, writer: str) -> str:
    """Return the name of a writer's head."""
    return f"{history}/{WRITERS}/{writer}.json"


def horizon_name(history: str) -> str:
    """Return the name of a history's retention record."""
    return f"{history}/retention.json"


def encode_record(record: Head | Horizon) -> bytes:
    """Return the content of a record's object."""
    return _wrap(FORMAT, asdict(record))


def decode_record(kind: type[Record], name: str, content: bytes) -> Record:
    """Parse a record. Raises DamagedError, or ArchiveError if a later version of Quorate wrote it."""
    try:
        outer = json.loads(content)
        version, data = outer["format"], outer["data"]
        intact = isinstance(data, dict) and _wrap(version, data) == content
    except (ValueError, KeyError, TypeError, RecursionError):
        intact = False
    if not intact:
        raise DamagedError(name, "is corrupt: SHA-256 checksum mismatch")
    check_format(name, version)
    return kind(**{each.name: data[each.name] for each in fields(kind) if each.name in data})


def check_format(name: str, version: object) -> None:
    """Raise ArchiveError unless this version of Quorate can read an object."""
    if version != FORMAT:
        raise ArchiveError(f"{name} has archive format {version}, and this Quorate reads format {FORMAT}; upgrade it")


def _wrap(version: object, data: dict[str, Any]) -> bytes:
    digest = hashlib.sha256(json.dumps([version, data]).encode()).hexdigest()
    return json.dumps({"format": version, "sha256": digest, "data": data}).encode() + b"\n"
