"""Quorate in clusters with upstream etcd 3.6 and 3.7: upgrade, downgrade, and the versions that members report."""

import json
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from tests.e2e.cluster.load import Load
from tests.support.cluster import NO_RECONFIG_CHECK, Cluster, cluster, peer_get
from tests.support.oracle import Member, upstream_release
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


def versions(member: Member) -> dict[str, str]:
    found: dict[str, str] = json.loads(peer_get(member, "/version")[2])
    return found


def wait_for_version(made: Cluster, version: str) -> None:
    """Wait until every member reports `version` as its cluster version and its storage version."""
    wanted = {version}
    until(lambda: {versions(member)["etcdcluster"] for member in made.members} == wanted, 30)
    until(lambda: {versions(member)["storage"] for member in made.members} == wanted, 30)


def restart_as(member: Member, kind: str) -> None:
    """Restart a member on the same data directory as `kind`, which is Quorate or an upstream etcd release."""
    assert member.stop() in (0, -signal.SIGTERM), member.log_tail()
    member.kind = kind
    member.start()


def etcdctl(member: Member, *words: str) -> str:
    """Run etcdctl 3.7, and return its stdout, or the last line of stderr if stdout is empty."""
    command = [upstream_release("3.7", "etcdctl"), f"--endpoints={member.endpoint}", *words]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.stdout or done.stderr.splitlines()[-1]


def status(member: Member) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(etcdctl(member, "endpoint", "status", "-w", "json"))[0]["Status"]
    return found


@pytest.mark.tier("release")
def test_upgrade_from_etcd_3_6_and_downgrade_under_load_lose_no_write() -> None:
    with cluster(["3.6"] * 3, ["--snapshot-count=100", "--downgrade-check-time=500ms"]) as made:
        with Load(made) as load:
            wait_for_version(made, "3.6.0")
            for member in made.members:
                assert versions(member)["etcdcluster"] == "3.6.0"
                restart_as(member, "quorate")
            wait_for_version(made, "3.7.0")
            reported = status(made.members[0])
            assert (reported["version"], reported["storageVersion"]) == ("3.7.4", "3.7.0")
            assert (
                etcdctl(made.members[1], "downgrade", "enable", "3.6")
                == "Downgrade enable success, cluster version 3.7\n"
            )
            wait_for_version(made, "3.6.0")
            for member in made.members:
                restart_as(member, "3.6")
            until(lambda: any("the cluster has been downgraded" in each.log_tail(1 << 24) for each in made.members), 30)
        assert len(load.acknowledged()) > 20


def test_switching_members_between_quorate_and_etcd_3_7_under_load_loses_no_write() -> None:
    with cluster(["3.7", "quorate", "3.7"], ["--snapshot-count=100"]) as made:
        with Load(made) as load:
            wait_for_version(made, "3.7.0")
            for member in made.members:
                restart_as(member, "quorate" if member.kind == "3.7" else "3.7")
            for member in made.members:
                made.move_leader(member)
                made.ctl(member, "put", f"led by {member.name}", "x")
        assert len(load.acknowledged()) > 20
        wait_for_version(made, "3.7.0")


@pytest.mark.tier("release")
def test_downgrade_can_be_validated_enabled_and_canceled_with_quorate_or_upstream_leader() -> None:
    # Test both clusters concurrently to save time. Each mostly waits for the leader's version check, which runs every 4
    # s.
    with ThreadPoolExecutor() as pool:
        list(pool.map(enable_and_cancel_downgrade, ["quorate", "3.7"]))


def enable_and_cancel_downgrade(leading: str) -> None:
    with cluster(["quorate", "3.7", leading]) as made:
        wait_for_version(made, "3.7.0")
        made.move_leader(made.members[2])
        refused = "Error: etcdserver: invalid downgrade target version"
        for member in made.members[:2]:
            assert (
                etcdctl(member, "downgrade", "validate", "3.6") == "Downgrade validate success, cluster version 3.7\n"
            )
            for target in ("3.5", "3.7", "3.8"):
                assert etcdctl(member, "downgrade", "validate", target) == refused
            assert etcdctl(member, "downgrade", "cancel") == "Downgrade cancel success, cluster version 3.7\n"
            assert etcdctl(member, "downgrade", "enable", "3.6") == "Downgrade enable success, cluster version 3.7\n"
            wait_for_version(made, "3.6.0")
            assert etcdctl(member, "downgrade", "enable", "3.6") == refused
            assert status(member)["downgradeInfo"] == {"enabled": True, "targetVersion": "3.6.0"}
            assert etcdctl(member, "downgrade", "cancel") == "Downgrade cancel success, cluster version 3.6\n"
            wait_for_version(made, "3.7.0")
        made.agree()


@pytest.mark.tier("release")
def test_etcd_3_6_cannot_join_3_7_cluster_but_quorate_can_join_3_6_cluster() -> None:
    with cluster(["quorate"]) as made:
        wait_for_version(made, "3.7.0")
        with pytest.raises(RuntimeError, match="incompatible with current running cluster"):
            made.join("3.6")
    with cluster(["3.6"]) as made:
        wait_for_version(made, "3.6.0")
        quorate = made.join("quorate")
        made.agree()
        wait_for_version(made, "3.6.0")
        assert versions(quorate)["etcdserver"] == "3.7.4"


@pytest.mark.tier("release")
def test_member_that_joins_a_mixed_cluster_during_a_downgrade_can_be_rolled_back() -> None:
    with cluster(["3.7", "3.7", "quorate"], [NO_RECONFIG_CHECK]) as made:
        wait_for_version(made, "3.7.0")
        made.puts(made.members[0], ["a", "b"])
        made.retry(made.members[0], "downgrade", "enable", "3.6")
        wait_for_version(made, "3.6.0")
        restart_as(made.members[1], "3.6")
        joined = made.join("quorate")
        wait_for_version(made, "3.6.0")
        restart_as(joined, "3.6")
        assert made.agree() == 3
