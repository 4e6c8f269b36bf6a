"""Keys of etcd's v2 API stop only the first start of Quorate. Otherwise they cause one warning."""

from contextlib import closing

import pytest

from quorate.interfaces import NullLog
from quorate.proto.etcdserver_pb2 import Request
from quorate.raft.types import ENTRY_NORMAL, ConfState, Entry
from quorate.server.boot.bootstrap import Bootstrap, BootstrapOptions
from quorate.server.boot.v2_keys import V2KeysError
from quorate.server.shared.config import ServerConfig
from quorate.storage.snapfile import decode_snap, save, snap_name
from tests.support.data_directories import DB, database, restored, used
from tests.support.fakes.loop import SECOND, FakeLoop
from tests.support.node import Node, log_of, new_disk
from tests.unit.server.log_lines import Lines
from tests.unit.server.old_data import LEADER, drop_storage_version, edit_database, receive, warnings, with_v2_keys

pytestmark = pytest.mark.usefixtures("small_wal_segments")

SNAP = "d/member/snap"


def add_v2_keys(disk, *names):
    """Put keys into the snapshot of a restored member."""
    snapshot = decode_snap(disk.content(f"{SNAP}/{snap_name(1, 1)}"))
    snapshot.data = with_v2_keys(snapshot.data, *names)
    save(disk, SNAP, snapshot, NullLog())
    return disk


def files(disk):
    folders = (SNAP, "d/member/wal")
    return {name: disk.content(f"{each}/{name}") for each in folders for name in disk.list_dir(each)}


def test_first_start_is_refused_and_changes_nothing():
    disk = add_v2_keys(restored(), *"abcdefg")
    edit_database(disk, drop_storage_version)
    before = files(disk)
    for _ in range(2):
        with pytest.raises(V2KeysError, match=r"/a, /b, /c, /d, /e and 2 more\..*=write-only-skip-check"):
            Node(disk)
    assert files(disk) == before
    options = BootstrapOptions(skip_v2_check=True)
    with closing(Bootstrap(FakeLoop(), disk, NullLog(), ServerConfig(data_dir="d"), options).run()) as components:
        assert components.store.current_rev == 13


def test_member_that_has_run_quorate_starts_with_one_warning():
    disk = restored()
    Node(disk).start().stop()
    edit_database(add_v2_keys(disk, "app"), drop_storage_version)
    lines = Lines()
    assert Node(disk, log=lines).start().get(b"k0") == b"v"
    assert len(warnings(lines, "ignoring v2 keys")) == 1


def test_member_restarts_on_a_leaders_snapshot_with_v2_keys_before_it_has_published():
    ahead = used(new_disk())
    edit_database(ahead, drop_storage_version)
    index = Node(ahead).server.applier.consistent_index
    lines = Lines()
    node = Node(log=lines)
    node.server.raft.run()  # without the rest of the start, which would publish
    data = with_v2_keys(node.server.cluster.snapshot_data(), "app")
    receive(node, database(ahead, DB), data, index, ConfState([node.server.member_id, LEADER]))
    assert len(warnings(lines, "ignoring v2 keys")) == 1
    node.disk.crash()
    edit_database(node.disk, drop_storage_version)
    assert Node(node.disk).server.applier.applied_index == index
    node.disk.kill()
    node.disk.remove("d/member/v2-keys-received")
    with pytest.raises(V2KeysError):
        Node(node.disk)


@pytest.mark.parametrize("is_applied", [False, True])
@pytest.mark.parametrize(("method", "count"), [("PUT", 1), ("POST", 1), ("QGET", 0), ("SYNC", 0)])
def test_v2_writes_in_the_wal_cause_one_warning(method, count, is_applied):
    node = Node()
    request = Request(ID=1, Method=method, Path="/1/app", Val="precious").SerializeToString()
    entries = [*log_of(node), *(Entry(ENTRY_NORMAL, 1, index, request) for index in (2, 3))]
    lines = Lines()
    node = Node(log=lines)
    if is_applied:
        node.server.applier.consistent_index = 3
    node.server.applier.apply(entries)
    node.loop.advance(SECOND)
    assert len(warnings(lines, "ignoring v2 keys")) == count
