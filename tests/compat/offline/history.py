"""Snapshot files with every kind of data, created once per process by upstream etcd and by Quorate."""

import functools
import mmap
import tempfile
from pathlib import Path

from quorate.proto.raft_pb2 import Entry
from quorate.proto.wal_pb2 import Record
from quorate.raft.codec import decode_conf_change
from quorate.storage.wal_record import ENTRY, FRAME_BYTES, SNAPSHOT, decode_wal_snapshot
from tests.compat.interchange.visible import Client, View
from tests.compat.members import SingleMember

_kept: list[tempfile.TemporaryDirectory[str]] = []


def records(log: Path) -> list[tuple[int, str]]:
    """Return the decoded WAL records of a restored member.

    The raw bytes cannot be compared, because Quorate and upstream omit different zero-valued protobuf fields.
    """
    with log.open("rb") as file:
        # Map the WAL file instead of reading it, because most of its 64 MB is unused.
        data = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
    at, found = 0, []
    while word := int.from_bytes(data[at : at + FRAME_BYTES], "little"):
        size, padding = word & (1 << 56) - 1, word >> 56 & 7
        record = Record.FromString(data[at + FRAME_BYTES : at + FRAME_BYTES + size])
        at += FRAME_BYTES + size + padding
        text = record.data.hex()
        if record.type == ENTRY:
            entry = Entry.FromString(record.data)
            text = repr((entry.Type, entry.Term, entry.Index, decode_conf_change(entry.Data)))
        elif record.type == SNAPSHOT:
            text = repr(decode_wal_snapshot(record.data))
        found.append((record.type, text))
    return found


@functools.cache
def saved(kind: str) -> tuple[Path, View]:
    """Return a snapshot saved from a member of this kind, and the member's client-visible state at that time."""
    folder = tempfile.TemporaryDirectory(prefix="quorate-snapshot-")
    _kept.append(folder)
    path = Path(folder.name, "saved.db")
    member = SingleMember(kind, flags=["--snapshot-count=25"])
    member.health_path = "/health?exclude=NOSPACE"
    try:
        member.start()
        with Client(member) as client:
            for number in range(2):
                client.write_history(number)
            client.alarm(2, client.range_all().header.member_id)
            view = client.view()
        assert member.etcdctl("snapshot", "save", str(path)).returncode == 0
        member.stop()
    finally:
        member.close()
    return path, view
