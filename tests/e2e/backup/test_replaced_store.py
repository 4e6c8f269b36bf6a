"""A real agent whose archive is unmounted or replaced. A symbolic link stands for the mount.

`tests.sim.archive` and `tests.sim.test_backup_agent` try more stores and moments, and longer absences.
"""

from __future__ import annotations

import shutil

import pytest

from quorate.client import BlockingClient
from tests.e2e.backup.harness import backing_up, files_in, succeeds
from tests.e2e.backup.members import RESTORE, put, wait_archived
from tests.support.oracle import running
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.long]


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


@pytest.mark.slow
@pytest.mark.alone
def test_member_that_stops_right_after_auth_enable_restores_itself_with_authentication(tmp_path):
    flags = [f"--backup-url={tmp_path}", RESTORE, "--bcrypt-cost=4"]
    with running("quorate", flags=flags) as member:
        wait_archived(member, put(member, "secret"))
        with BlockingClient(member.endpoint) as client:
            client.user_add("root", "x")
            client.user_grant_role("root", "root")
            until(lambda: member.log().count("uploaded a full snapshot") > 1, why=member.log_tail)
            client.auth_enable()
        member.stop()
        shutil.rmtree(member.data_dir)
        member.start()
        with BlockingClient(member.endpoint, user="root", password="x") as client:
            assert client.auth_status().enabled
