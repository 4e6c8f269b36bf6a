"""The storage version determines which releases can open a database, and whether they need .snap files."""

import pytest

from quorate.base.start_error import StartError
from quorate.interfaces import NullLog
from quorate.server.boot.wal import newest_recorded
from quorate.server.shared.config import ServerConfig
from quorate.storage import schema
from quorate.storage.backend import Backend
from quorate.storage.snapfile import snap_name
from quorate.storage.wal_record import WalSnapshot
from tests.support.backend import committed
from tests.support.fakes.loop import FakeLoop
from tests.support.node import Node

SNAPS = "d/member/snap"
RECORDS = [WalSnapshot(10, 2), WalSnapshot(20, 2), WalSnapshot(30, 3)]


def snapshots(node: Node) -> list[str]:
    return [name for name in node.disk.list_dir(SNAPS) if name.endswith(".snap")]


def test_a_member_starts_without_the_snap_files_of_its_snapshots() -> None:
    config = ServerConfig(snapshot_count=10, snapshot_catchup_entries=5, max_wals=1)
    node = Node(config=config).start()
    for number in range(60):
        node.put(b"k", b"%d" % number)
    member_id, index = node.server.member_id, node.components.raft_storage.snapshot().index
    node.stop()
    assert snapshots(node)
    for name in snapshots(node):
        node.disk.remove(f"{SNAPS}/{name}")
    again = Node(disk=node.disk, config=config).start()
    assert again.get(b"k") == b"59"
    assert again.server.node.status().progress.keys() == {member_id}
    assert [member.name for member in again.server.cluster.member_list()] == ["m1"]
    assert index > 0
    again.put(b"k", b"goes on")


@pytest.mark.parametrize(("stored", "name"), [("3.8.0", "3.8.0"), ("3.9.0", "3.9.0")])
def test_a_database_of_a_later_version_is_refused(stored: str, name: str) -> None:
    node = Node().start()
    node.put(b"k", b"v")
    node.stop()
    loop = FakeLoop()
    backend = Backend(loop, node.disk, f"{SNAPS}/db", NullLog())
    backend.put(schema.META, schema.STORAGE_VERSION, stored.encode())
    committed(backend, loop)
    backend.close()
    with pytest.raises(StartError, match=f'^version "{name}" is not supported$'):
        Node(disk=node.disk)


def test_startup_picks_the_newest_wal_snapshot_record_that_has_a_snap_file() -> None:
    first = WalSnapshot()
    names = [snap_name(2, 10), snap_name(2, 20)]
    found = newest_recorded([first, *RECORDS], names, 40)
    assert found is not None
    assert (found.index, found.term, found.data) == (20, 2, None)
    # The WAL still starts at index 0, so the member can replay all of it and needs no snapshot.
    assert newest_recorded([first, *RECORDS], [], 40) is None
    found = newest_recorded(RECORDS, [], 25)
    assert found is not None
    assert found.index == 20
    assert newest_recorded([], [], 0) is None
