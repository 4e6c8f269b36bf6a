"""When a member's agent creates its archive's directory, and what it says when its member stops."""

import shutil
from contextlib import closing

import pytest

from tests.e2e.backup.harness import quorate, short_intervals
from tests.e2e.backup.members import RESTORE, put, wait_archived
from tests.support.cluster import cluster
from tests.support.oracle import Member, quorate_path
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]

MISSING = "quorate_backup_directory_missing"
UNARCHIVED = "its last writes may not be archived"


def test_directory_is_created_once_and_then_reported_while_its_volume_is_not_mounted(tmp_path):
    archive, volume = tmp_path / "mnt/etcd", tmp_path / "volume"
    with closing(Member("quorate")) as member:
        member.env = short_intervals(quorate_path())
        put(member.start(), "before")
        member.stop()
        member.flags = [f"--backup-url={archive}", RESTORE]
        wait_archived(member.start(), put(member, "first"))
        member.stop()
        archive.rename(volume)

        revision = put(member.start(), "unmounted")
        until(lambda: member.metric(MISSING), why=member.log_tail)
        until(lambda: f"{archive} does not exist, although this member has used it" in member.log())
        assert "directory does not exist for" in quorate("doctor", f"--endpoints={member.endpoint}").stdout
        assert not archive.exists()
        volume.rename(archive)
        wait_archived(member, revision)
        assert not any(member.metric_values(MISSING, "quorate_backup_problems"))

        archive.rename(volume)
        put(member, "lost")
        until(lambda: member.metric(MISSING), why=member.log_tail)
        member.stop()
        assert UNARCHIVED in member.log()
        assert not archive.exists()

        volume.rename(archive)
        for name in ("wal", "snap"):
            shutil.rmtree(f"{member.data_dir}/member/{name}")
        assert put(member.start(), "restored") > 10**9


def test_member_without_quorum_stops_without_a_warning_if_its_writes_are_archived(tmp_path):
    with cluster(["quorate"] * 3, [f"--backup-url={tmp_path}"]) as members:
        leader = members.leader()
        wait_archived(leader, put(leader, "key"))
        for each in members.followers():
            each.kill()
        leader.stop()
        assert "stopped backing up" in leader.log()
        assert UNARCHIVED not in leader.log()
