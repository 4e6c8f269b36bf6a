"""A member whose files are deleted stops acknowledging writes, and exits only if another member has the data."""

import pytest

from quorate.server.maintenance.lost_files import CHECK_NS, EXIT_NS
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.state import FILES_GONE
from tests.support.fakes.loop import SECOND
from tests.support.node import Node
from tests.support.peer_cluster import PeerCluster, put

DETECTED_NS = 3 * CHECK_NS


def delete(disk, what):
    if what == "database":
        disk.remove("d/member/snap/db")
    else:
        disk.remove_tree("d/member/wal" if what == "wal" else "d")


def snapshot_of(node):
    views = []
    node.server.backend.snapshot_view(views.append)
    node.loop.run_until(lambda: bool(views))
    return b"".join(views[0].chunks())


@pytest.mark.parametrize("what", ["directory", "database", "wal"])
def test_a_sole_voter_refuses_writes_and_keeps_its_data(what):
    node = Node().start()
    node.put(b"k", b"the only copy")
    delete(node.disk, what)
    node.loop.advance(DETECTED_NS)
    with pytest.raises(Exception, match="snapshot save"):
        node.put(b"k", b"lost")
    node.loop.advance(10 * EXIT_NS)
    assert node.range(b"k", serializable=True).kvs[0].value == b"the only copy"
    assert b"the only copy" in snapshot_of(node)
    node.stop()


def test_a_sole_voter_survives_a_write_that_fails_before_the_check_has_noticed():
    node = Node(config=ServerConfig(snapshot_count=5)).start()
    delete(node.disk, "directory")
    for _ in range(6):
        node.put(b"k", b"acknowledged")
    node.loop.advance(CHECK_NS // 2)
    assert node.server.state.phase == FILES_GONE
    assert b"acknowledged" in snapshot_of(node)
    node.stop()


def test_defragmentations_are_not_taken_for_a_deletion():
    node = Node().start()
    node.loop.work_ns = SECOND
    for _ in range(5):
        outcomes = []
        node.server.backend.defragment(outcomes.append)
        node.loop.run_until(outcomes.__len__)
        assert outcomes == [None]
    assert node.server.state.phase != FILES_GONE


@pytest.mark.parametrize("leads", [False, True])
def test_a_member_exits_once_the_others_have_continued_without_it(leads):
    cluster = PeerCluster(short_log=False)
    lost = cluster.leader_server() if leads else cluster.followers()[0]
    other = next(server for server in cluster.servers.values() if server is not lost)
    delete(cluster.disks[lost.config.name], "directory")
    cluster.loop.advance(DETECTED_NS + 3 * SECOND)
    index = lost.node.raft.log.last_index()
    answer = put(other, b"k", b"v")
    cluster.wait(answer)
    assert answer.error is None
    assert lost.node.raft.log.last_index() == index
    cluster.loop.advance(EXIT_NS)
    assert "deleted or moved" in str(cluster.loop.fatal_error)


@pytest.mark.parametrize("members", [2, 3])
def test_members_stay_alive_if_a_quorum_has_lost_its_files(members):
    cluster = PeerCluster(short_log=False)
    lost = [*cluster.followers(), cluster.leader_server()][:members]
    for server in lost:
        delete(cluster.disks[server.config.name], "directory")
        cluster.loop.advance(2 * SECOND)
    cluster.loop.advance(3 * EXIT_NS)
    assert cluster.loop.fatal_error is None
    assert all(server.state.phase == FILES_GONE for server in lost)
