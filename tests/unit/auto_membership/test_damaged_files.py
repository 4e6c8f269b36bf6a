"""Self-repair on a real file system, where a member's directories may be on other volumes."""

import errno
import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from quorate.auto_membership.damaged_files import DamagedFiles
from quorate.runtime.disk import OsDisk
from quorate.server.shared.config import ServerConfig
from quorate.storage.wal_record import wal_name

SEGMENT = wal_name(0, 0)


def with_link(folder: Path, linked: str) -> tuple[DamagedFiles, OsDisk]:
    """Create a member's files. The directory `linked` is a symlink to `volume`."""
    for name in ("member/snap/db", f"member/wal/{SEGMENT}"):
        (folder / name).parent.mkdir(parents=True)
        (folder / name).touch()
    (folder / linked).symlink_to((folder / linked).rename(folder / "volume"))
    disk = OsDisk()
    return DamagedFiles(disk, ServerConfig(data_dir=str(folder))), disk


def test_linked_wal_directory_stays_in_place(tmp_path) -> None:
    files, _ = with_link(tmp_path, "member/wal")
    assert not files.obstacle(0, 0)
    suffix = files.move_aside(1, 0)
    assert os.listdir(tmp_path / "volume") == [SEGMENT + suffix]
    assert sorted(os.listdir(tmp_path / "member")) == [f"snap{suffix}", "wal"]


def test_linked_snap_directory_is_an_obstacle_and_is_never_moved(tmp_path) -> None:
    files, _ = with_link(tmp_path, "member/snap")
    assert "member/snap aside, because that is a mount point or a symlink" in files.obstacle(0, 0)
    with pytest.raises(OSError, match="mount point"):
        files.move_aside(1, 0)
    assert sorted(os.listdir(tmp_path / "member")) == ["snap", "wal"]


@pytest.mark.parametrize("linked", ["member", "member/wal"])
def test_free_space_is_measured_on_the_linked_volume(tmp_path, linked) -> None:
    files, disk = with_link(tmp_path, linked)
    disk.free_space = lambda path: 0 if os.path.samefile(path, tmp_path / "volume") else 1 << 40
    assert f"of free space in {tmp_path / linked};" in files.obstacle(0, 0)


def test_read_only_wal_volume_is_an_obstacle(tmp_path) -> None:
    files, disk = with_link(tmp_path, "member/wal")
    disk.open = Mock(side_effect=OSError(errno.EROFS, "Read-only file system"))
    assert "cannot write to its WAL directory" in files.obstacle(0, 0)


def test_bind_mount_from_the_same_file_system_is_recognized(tmp_path, monkeypatch) -> None:
    (tmp_path / "a b").mkdir()
    (tmp_path / "mountinfo").write_text(f"36 35 8:1 /volume {tmp_path.resolve()}/a\\040b rw - ext4 /dev/sda1 rw\n")
    assert not OsDisk().is_mount_or_link(f"{tmp_path}/a b")
    monkeypatch.setattr("quorate.runtime.disk.MOUNT_TABLE", tmp_path / "mountinfo")
    assert OsDisk().is_mount_or_link(f"{tmp_path}/a b")
