"""Tests of starting a member with other files in its --wal-dir, or with a database restored from a snapshot."""

import os
import random
from contextlib import suppress
from pathlib import Path

import pytest

from quorate.base.start_error import StartError
from quorate.interfaces import NullLog
from quorate.ops.offline.files import Paths
from quorate.ops.offline.verify import verify_directory
from quorate.raft.types import ConfState, HardState, Snapshot
from quorate.runtime.disk import OsDisk
from quorate.server.boot.dirs import touch_directory
from quorate.server.boot.restored_db import OldWalError
from quorate.server.consensus.received_snapshot import save_received
from quorate.server.shared.config import ServerConfig
from quorate.storage.snapfile import SaveTimes, snap_db_name, snap_name
from quorate.storage.wal import Wal, has_segments
from tests.support.data_directories import DB, PEER, database, restore_to, restored, used
from tests.support.fakes.disk import PowerCut, SimDisk
from tests.support.node import Node, new_disk

pytestmark = pytest.mark.usefixtures("small_wal_segments")

OTHER_FILES = ("w/notes", "w/upload.tmp", "w/0.wal", "w/postgres/1", "w.tmp/1")


def shared_disk() -> SimDisk:
    disk = new_disk()
    for path in OTHER_FILES:
        disk.make_dirs(os.path.dirname(path))
        disk.write(path, b"other")
    for path in ("", "w"):
        disk.sync_dir(path)
    return disk


def in_shared_directory(disk: SimDisk) -> Node:
    return Node(disk, ServerConfig(dedicated_wal_dir="w", max_wals=1)).start()


def test_other_files_in_the_wal_directory_survive_start_and_restart() -> None:
    disk = shared_disk()
    node = in_shared_directory(disk)
    node.put(b"k", b"v")
    node.stop()
    assert in_shared_directory(disk).get(b"k") == b"v"
    assert {disk.content(path) for path in OTHER_FILES} == {b"other"}


@pytest.mark.tier("ci")
def test_a_first_start_in_a_shared_wal_directory_survives_a_power_cut_at_any_point() -> None:
    whole = shared_disk()
    before = whole.operations
    in_shared_directory(whole)
    for operation in range(1, whole.operations - before + 1):
        disk = shared_disk()
        disk.stop_at(operation)
        with suppress(PowerCut):
            in_shared_directory(disk)
        disk.crash(random.Random(operation))
        in_shared_directory(disk).put(b"k", b"v")
        disk.crash(random.Random(operation))
        assert in_shared_directory(disk).get(b"k") == b"v"
        assert {disk.content(path) for path in OTHER_FILES} == {b"other"}


def test_the_wal_directory_is_used_in_place(tmp_path: Path) -> None:
    """The WAL directory must not be replaced by a rename, because it may be a mount point or a symlink."""
    target, link = tmp_path / "volume", tmp_path / "link"
    target.mkdir()
    link.symlink_to(target)
    inode = target.stat().st_ino
    Wal.create(OsDisk(), str(link), b"", NullLog()).close()
    assert link.is_symlink()
    assert target.stat().st_ino == inode
    assert has_segments(OsDisk(), str(target))


def reports_old_wal(disk: SimDisk) -> bool:
    return any("not written by that restore" in each.text for each in verify_directory(disk, Paths("d")).findings)


@pytest.mark.parametrize("content", [b"", b"\x08\x01\x12\x40half"])
def test_verify_only_notes_a_snap_file_that_a_crash_left_half_written(content: bytes) -> None:
    disk = used(new_disk())
    path = f"d/member/snap/{snap_name(2, 14)}"
    disk.write(path, content)
    used(disk)
    assert [(each.level, each.path) for each in verify_directory(disk, Paths("d")).findings] == [("note", path)]


def test_verify_accepts_a_restored_directory() -> None:
    assert not reports_old_wal(restored())


def test_startup_error_names_a_dangling_wal_symlink(tmp_path: Path) -> None:
    (tmp_path / "wal").symlink_to(tmp_path / "absent")
    with pytest.raises(StartError, match="wal is a symlink whose target does not exist"):
        touch_directory(OsDisk(), str(tmp_path / "wal"), NullLog(), "cannot write to WAL directory")


def test_restored_member_that_lost_its_database_does_not_replay_the_wal_alone() -> None:
    disk = restored()
    disk.remove_tree("d/member/snap")
    for _ in range(2):  # the first attempt creates an empty database
        with pytest.raises(StartError, match="is missing or empty, but the WAL in d/member/wal depends on it"):
            Node(disk)


@pytest.mark.parametrize("cluster", [f"m1={PEER}", f"m1={PEER},m2=http://b:2380,m3=http://c:2380"], ids=["1", "3"])
@pytest.mark.parametrize("snapshot_count", [5, 10_000])
@pytest.mark.parametrize("old_wal_dir", [False, True])
def test_a_restored_database_refuses_the_old_wal(cluster: str, snapshot_count: int, old_wal_dir: bool) -> None:
    disk = used(new_disk(), snapshot_count)
    original = database(disk, DB)
    restore_to(disk, "new", cluster)
    if old_wal_dir:
        disk.rename("d/member/snap", "old")
        disk.rename("new/member/snap", "d/member/snap")
    else:
        disk.write(DB, database(disk, "new/member/snap/db"))
    with pytest.raises(OldWalError, match="restored from a snapshot, but the WAL in d/member/wal was not written"):
        Node(disk)
    assert reports_old_wal(disk)
    disk.write(DB, original)
    assert not reports_old_wal(disk)
    assert Node(disk).start().range(b"k0").kvs[0].version == 1


@pytest.mark.parametrize(("token", "snapshot_count"), [("other", 10_000), ("t", 5)])
def test_the_wal_of_an_earlier_restore_is_refused(token: str, snapshot_count: int) -> None:
    disk = used(restored(), snapshot_count)
    restore_to(disk, "new", token=token)
    disk.write(DB, database(disk, "new/member/snap/db"))
    with pytest.raises(OldWalError):
        Node(disk)


@pytest.mark.tier("ci")
def test_a_restored_member_starts_after_a_power_cut_at_any_point() -> None:
    def live(disk: SimDisk) -> Node:
        node = Node(disk, ServerConfig(snapshot_count=3)).start()
        for _ in range(2):
            node.put(b"new", b"v")
        return node

    whole = restored(bump=1000)
    before = whole.operations
    live(whole)
    for operation in range(1, whole.operations - before + 1):
        disk = restored(bump=1000)
        disk.stop_at(operation)
        with suppress(PowerCut):
            live(disk)
        disk.crash(random.Random(operation))
        assert live(disk).range(b"k0").kvs[0].version == 1


def test_a_restored_member_starts_after_a_crash_while_it_installed_a_snapshot_from_the_leader() -> None:
    leader = Node(restored()).start()
    leader.put(b"later", b"v")
    leader.stop()
    index, term = leader.server.applier.consistent_index, leader.server.applier.consistent_term
    snapshot = Snapshot(b"{}", index, term, ConfState([leader.components.member_id]))
    disk = restored()
    wal = Node(disk).components.wal
    disk.write(f"d/member/snap/{snap_db_name(index)}", leader.disk.read(DB))
    save_received(disk, "d/member/snap", wal, NullLog(), snapshot, HardState(term, 0, index), [], SaveTimes(int))
    disk.kill()
    assert Node(disk).start().get(b"later") == b"v"


def test_a_restored_member_starts_without_its_snap_file() -> None:
    disk = restored()
    for name in set(disk.list_dir("d/member/snap")) - {"db"}:
        disk.remove(f"d/member/snap/{name}")
    assert Node(disk).start().get(b"k0") == b"v"
