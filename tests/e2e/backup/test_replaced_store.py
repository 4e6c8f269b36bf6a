"""A real agent whose archive is unmounted or replaced. A symbolic link stands for the mount.

`tests.sim.archive` and `tests.sim.test_backup_agent` try more stores and moments, and longer absences.
"""

import shutil

import pytest

from quorate.client import BlockingClient
from tests.e2e.backup.harness import backing_up, files_in, succeeds
from tests.e2e.backup.members import RESTORE, put, wait_archived
from tests.support.oracle import running
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

SNAPSHOT = "uploaded a full snapshot"


@pytest.fixture
def mount(tmp_path):
    def switch(name):
        (tmp_path / name).mkdir(exist_ok=True)
        (tmp_path / "next").symlink_to(name)
        (tmp_path / "next").replace(tmp_path / "mnt")
        return tmp_path / "mnt/etcd"

    return switch


def test_remount_leaves_no_gap_although_the_cluster_compacts(mount, tmp_path):
    with running("quorate") as member, BlockingClient(member.endpoint) as client:
        with backing_up(mount("volume"), member.endpoint) as agent:
            mount("bare")
            until(lambda: "seems to be unmounted" in agent.log, why=lambda: agent.log)
            revision = max(client.put("key", value).header.revision for value in "abc")
            client.compact(revision)
            mount("volume")
            agent.wait(lambda history: history.head.revision == revision)
        assert [(each.first, each.last) for each in agent.history().windows()] == [(1, revision)]
    assert not files_in(tmp_path / "bare")
    succeeds("backup", "verify", agent.archive)


@pytest.mark.tier("release")
def test_member_restores_itself_with_authentication_after_auth_enable(tmp_path):
    """`tests.sim.test_backup_agent` checks that a member that stops at once waits for the snapshot."""
    flags = [f"--backup-url={tmp_path}", RESTORE, "--bcrypt-cost=4"]
    with running("quorate", flags=flags) as member:
        wait_archived(member, put(member, "secret"))
        with BlockingClient(member.endpoint, timeout_s=25) as client:
            client.user_add("root", "x")
            client.user_grant_role("root", "root")
            until(lambda: member.log().count(SNAPSHOT) > 1, why=member.log_tail)
            client.auth_enable()
        # Any other change of users would now wait five minutes for its snapshot.
        until(lambda: member.log().count(SNAPSHOT) > 2, why=member.log_tail)
        member.stop()
        shutil.rmtree(member.data_dir)
        member.start()
        with BlockingClient(member.endpoint, user="root", password="x", timeout_s=25) as client:
            assert client.auth_status().enabled
