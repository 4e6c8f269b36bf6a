"""Builds the files that older versions of etcd leave behind, on a simulated disk."""

import json
from collections.abc import Callable, Iterable

from quorate.interfaces import NullLog
from quorate.membership.member import Member, member_json
from quorate.ops.offline.files import change
from quorate.raft.types import MSG_SNAP, ConfState, Message, Snapshot
from quorate.storage import schema
from quorate.storage.bolt.tx import WriteTx
from quorate.storage.snapfile import snap_db_name
from tests.support.data_directories import DB
from tests.support.fakes.disk import SimDisk
from tests.support.node import Node
from tests.unit.server.log_lines import Lines

LEADER = 7  # the ID of the member that `receive` sends from


def edit_database(disk: SimDisk, *edits: Callable[[WriteTx], object]) -> None:
    change(disk, DB, NullLog(), lambda tx: [edit(tx) for edit in edits])


def drop_storage_version(tx: WriteTx) -> None:
    tx.create_bucket(schema.META).delete(schema.STORAGE_VERSION)


def storage_version_3_6(tx: WriteTx) -> None:
    tx.create_bucket(schema.META).put(schema.STORAGE_VERSION, b"3.6.0")


def store_members(members: Iterable[Member], removed: Iterable[int] = ()) -> Callable[[WriteTx], None]:
    """Return the edit that replaces the database's membership."""

    def edit(tx: WriteTx) -> None:
        for name in (schema.MEMBERS, schema.MEMBERS_REMOVED):
            tx.delete_bucket(name)
            tx.create_bucket(name)
        for member in members:
            tx.create_bucket(schema.MEMBERS).put(schema.member_key(member.id), member_json(member))
        for member_id in removed:
            tx.create_bucket(schema.MEMBERS_REMOVED).put(schema.member_key(member_id), schema.MEMBER_REMOVED)

    return edit


def with_v2_keys(data: bytes, *names: str) -> bytes:
    """Return a snapshot's data with keys of the v2 API."""
    store = json.loads(data)
    store["Root"]["Children"]["1"]["Children"] = {name: {"Value": "precious", "Children": None} for name in names}
    return json.dumps(store).encode()


def receive(node: Node, database: bytes, data: bytes, index: int, state: ConfState) -> None:
    """Make a running member install a leader's snapshot."""
    server = node.server
    node.disk.write(f"d/member/snap/{snap_db_name(index)}", database)
    server.raft.step(Message(MSG_SNAP, server.member_id, LEADER, 50, snapshot=Snapshot(data, index, 50, state)))
    node.loop.run_until(lambda: server.applier.applied_index == index)


def warnings(lines: Lines, start: str) -> list[dict[str, str]]:
    """Return the fields of the warnings whose message begins like this."""
    return [fields for level, text, fields in lines.lines if level == "warn" and text.startswith(start)]
