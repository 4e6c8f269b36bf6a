"""What a start reads of the WAL, and whether it may be believed."""

from __future__ import annotations

from google.protobuf.message import DecodeError

from quorate.errors import CorruptError
from quorate.proto.etcdserver_pb2 import Metadata
from quorate.raft.types import HardState, Snapshot
from quorate.storage.snapfile import snap_name
from quorate.storage.wal_reader import WalContents
from quorate.storage.wal_record import WalSnapshot


def newest_recorded(records: list[WalSnapshot], names: list[str], index: int) -> Snapshot | None:
    """Return, without its data, the newest snapshot that the log knows and whose .snap file is among `names`.

    Where there is none, the log is read from its beginning (None), or from the last record up to the database's index.
    """
    found = [record for record in records if snap_name(record.term, record.index) in names]
    if not found and records and records[0].index > 0:
        found = [record for record in records if record.index <= index]
    return Snapshot(None, found[-1].index, found[-1].term, found[-1].conf_state) if found else None


def read_metadata(metadata: bytes, path: str) -> tuple[int, int]:
    """Return the ids of member and cluster in a WAL's metadata; CorruptError when it names none."""
    parsed = Metadata()
    try:
        parsed.ParseFromString(metadata)
    except DecodeError as error:
        raise CorruptError(path, -1, f"wal: metadata: {error}") from error
    if parsed.NodeID == 0:
        raise CorruptError(path, -1, "wal: metadata names no member")
    return parsed.NodeID, parsed.ClusterID


def check_commit(contents: WalContents, snapshot_index: int, path: str) -> None:
    """Refuse a WAL whose commit index lies outside of what it holds."""
    last = contents.entries[-1].index if contents.entries else snapshot_index
    commit = contents.hard_state.commit
    if contents.hard_state.is_empty() and not contents.entries:
        # A snapshot's record was the last thing that was written.
        contents.hard_state = HardState(contents.hard_state.term, 0, snapshot_index)
        return
    if not snapshot_index <= commit <= last:
        text = f"wal: state.commit {commit} is out of range [{snapshot_index}, {last}]"
        raise CorruptError(path, -1, text)


def raise_commit(contents: WalContents, index: int, term: int) -> None:
    """Take for committed what the database has seen; `index` and `term` name the last entry of that.

    A commit index alone waits in memory for the next sync of the log, so the database can be further. That the log has
    this very entry proves that it has all those before it; else the log's own word counts.
    """
    state, entries = contents.hard_state, contents.entries
    if entries and state.commit < index <= entries[-1].index and entries[index - entries[0].index].term == term:
        contents.hard_state = HardState(state.term, state.vote, index)
