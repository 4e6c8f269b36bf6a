"""Tests of starting a member whose database is older than its newest Raft snapshot."""

import random

import pytest

from quorate.errors import CorruptError
from quorate.interfaces import NullLog
from quorate.ops.offline.files import Paths, change
from quorate.ops.offline.verify import verify_directory
from quorate.proto.rpc_pb2 import CompactionRequest
from quorate.raft.types import ConfState, HardState, Snapshot
from quorate.server.boot.damage import is_damage
from quorate.server.consensus.received_snapshot import save_received
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import COMPACTION
from quorate.sim.disk import PowerCut, SimDisk
from quorate.storage.schema import META, STORAGE_VERSION
from quorate.storage.snapfile import SaveTimes, snap_db_name
from tests.support.data_directories import DB, SEGMENT, database, member, restored, write
from tests.support.fakes.loop import SECOND
from tests.support.node import Node, new_disk
from tests.support.tiers import quick_first

pytestmark = pytest.mark.usefixtures("small_wal_segments")

ETCD_TEXT = r"failed to find database snapshot file \(snap: snapshot file doesn't exist\)"


def keys(node: Node) -> tuple[int, list[object]]:
    found = node.range(b"k", b"l")
    return found.header.revision, list(found.kvs)


def with_old_database(before: int) -> tuple[SimDisk, object]:
    """Return a disk whose database has only the first `before` writes, and the keys that it should have."""
    disk = new_disk()
    old = write(disk, before) if before else b""
    node = member(disk)
    node.grant(7, 1000)
    node.put(b"k-leased", b"v", lease=7)
    node.submit(COMPACTION, CompactionRequest(revision=2))
    node.stop()
    write(disk, 20)
    node = member(disk)
    wanted = keys(node)
    node.stop()
    disk.write(DB, old)
    disk.sync_dir("d/member/snap")
    return disk, wanted


def assert_not_replayed(disk: SimDisk) -> None:
    before = disk.content(DB), disk.content(SEGMENT), disk.list_dir("d/member/snap")
    with pytest.raises(CorruptError, match=f"{ETCD_TEXT}$"):
        member(disk, replay=True)
    assert (disk.content(DB), disk.content(SEGMENT), disk.list_dir("d/member/snap")) == before


@pytest.mark.parametrize("before", [0, 1, 12])
def test_old_database_is_replayed_only_with_the_option(before: int) -> None:
    disk, wanted = with_old_database(before)
    with pytest.raises(CorruptError, match=f"{ETCD_TEXT}; .* `quorate recover`") as refusal:
        member(disk)
    assert is_damage(refusal.value)
    assert refusal.value.text in [each.text for each in verify_directory(disk, Paths("d")).findings]
    node = member(disk, replay=True)
    assert keys(node) == wanted
    node.stop()
    assert not verify_directory(disk, Paths("d")).corrupt
    assert keys(member(disk)) == wanted


def test_database_of_etcd_3_5_is_replayed_from_the_beginning_if_its_snap_file_was_purged() -> None:
    disk, wanted = with_old_database(12)
    change(disk, DB, NullLog(), lambda tx: tx.create_bucket(META).delete(STORAGE_VERSION))
    for name in [each for each in disk.list_dir("d/member/snap") if each.endswith(".snap")][:-1]:
        disk.remove(f"d/member/snap/{name}")
    assert keys(member(disk, replay=True)) == wanted


@pytest.mark.parametrize("seed", quick_first(range(30)))
def test_replay_survives_repeated_power_cuts(seed: int) -> None:
    rng = random.Random(seed)
    disk, wanted = with_old_database(rng.choice([0, 1, 12]))
    cuts = 0
    for _ in range(3):
        disk.stop_at(rng.randrange(1, 60 if cuts else 30))
        try:
            member(disk, replay=True, snapshot_count=rng.choice([2, 5, 1000])).stop()
        except PowerCut:
            cuts += 1
        disk.crash(rng)
    assert cuts
    disk.stop_at(None)
    node = member(disk, replay=True)
    assert keys(node) == wanted
    node.stop()
    assert keys(member(disk)) == wanted


def test_replay_does_not_cross_a_restore() -> None:
    disk = restored()
    write(disk, 20)
    disk.write(DB, database(new_database(), DB))
    assert_not_replayed(disk)


def new_database() -> SimDisk:
    disk = new_disk()
    Node(disk).components.close()
    return disk


def test_replay_does_not_cross_a_snapshot_from_the_leader() -> None:
    leader, disk = new_disk(), new_disk()
    old = write(disk, 1)
    write(leader, 1)
    received = write(leader, 20)
    node = Node(leader)
    index, term = node.server.applier.consistent_index, node.server.applier.consistent_term
    node = Node(disk)
    snapshot = Snapshot(b"{}", index, term, ConfState([node.components.member_id]))
    disk.write(f"d/member/snap/{snap_db_name(index)}", received)
    state = HardState(term, 0, index)
    save_received(disk, "d/member/snap", node.components.wal, node.log, snapshot, state, [], SaveTimes(int))
    disk.kill()
    write(disk, 20)
    disk.write(DB, old)
    assert_not_replayed(disk)


def test_replay_does_not_cross_entries_that_pad_a_cut_wal() -> None:
    disk = new_disk()
    old = write(disk, 1, snapshot_count=1000)
    short = disk.content(SEGMENT)
    write(disk, 3, snapshot_count=1000)
    disk.write(SEGMENT, short)
    write(disk, 20)
    disk.write(DB, old)
    assert_not_replayed(disk)


def test_wal_that_ends_before_a_snap_file_is_not_replayed() -> None:
    disk = new_disk()
    old = write(disk, 1)
    write(disk, 20)
    short = disk.content(SEGMENT)
    write(disk, 20)
    disk.write(SEGMENT, short)
    disk.write(DB, old)
    assert_not_replayed(disk)


@pytest.mark.parametrize("restarts", [0, 1], ids=["same term", "other term"])
def test_database_of_another_history_with_the_same_ids_is_not_replayed(restarts: int) -> None:
    disk, other = new_disk(), new_disk()
    write(disk, 30)
    for _ in range(restarts):
        write(other, 0)
    disk.write(DB, write(other, 8, b"v" if restarts else b"other", snapshot_count=1000))
    assert_not_replayed(disk)


def test_refused_start_purges_no_wal_segment() -> None:
    disk = new_disk()
    node = Node(disk, ServerConfig(snapshot_count=2, max_wals=100)).start()
    for _ in range(8):
        node.put(b"key", bytes(200_000))
        node.loop.advance(SECOND // 50)
    node.put(b"needle", b"v")
    node.stop()
    disk.write(DB, disk.content(DB).replace(b"\n\x06needle", b"\xff\xffneedle"))
    segments = disk.list_dir("d/member/wal")
    assert len(segments) > 2
    with pytest.raises(CorruptError):
        Node(disk, ServerConfig(max_wals=1))
    assert disk.list_dir("d/member/wal") == segments
