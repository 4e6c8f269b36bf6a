"""Quorate opens data directories and snapshots of etcd 3.4.23, and keeps all client-visible state."""

import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.compat.interchange.visible import Client
from tests.compat.members import SingleMember
from tests.support.cluster import cluster
from tests.support.oracle import ROOT, Member, upstream_release
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


@pytest.fixture
def member(tmp_path: Path) -> Iterator[Member]:
    """An etcd 3.4 member that has not been started yet.

    Tests restart it on the same ports with another implementation (`kind`) or data directory.
    """
    found = SingleMember("3.4", str(tmp_path / "data"))
    yield found
    found.close()


@pytest.mark.parametrize("snapshots", [False, True], ids=["from the WAL alone", "with snapshots"])
@pytest.mark.parametrize("stop", ["stopped", "killed"])
def test_quorate_opens_3_4_data_directory(member: Member, snapshots: bool, stop: str) -> None:
    member.flags = ["--snapshot-count=25"] if snapshots else []
    member.start()
    with Client(member) as client:
        for number in range(3):
            client.write_history(number)
        client.alarm(2, client.range_all().header.member_id)
        before = client.view()
    assert len(before.leases) == 3
    if stop == "killed":
        member.kill()
    else:
        member.stop()
    for kind in ("quorate", "3.7", "quorate"):
        member.kind = kind
        member.start()
        with Client(member) as client:
            after = client.view()
        assert after == before, kind
        member.stop()


def test_users_and_roles_from_3_4_still_work(member: Member) -> None:
    member.start()
    ctl = [upstream_release("3.4", "etcdctl"), f"--endpoints={member.endpoint}"]
    for words in (
        "user add root:pw", "user grant-role root root", "role add dev", "user add bob:secret",
        "role grant-permission dev --prefix=true readwrite app/", "user grant-role bob dev", "auth enable",
    ):  # fmt: skip
        subprocess.run([*ctl, *words.split()], check=True, capture_output=True, env={"ETCDCTL_API": "3"})
    member.stop()
    member.kind = "quorate"
    member.start()
    assert member.etcdctl("--user=bob:secret", "put", "app/1", "x").stdout == "OK\n"
    assert "permission denied" in member.etcdctl("--user=bob:secret", "put", "other", "x").stderr
    assert "invalid user ID or password" in member.etcdctl("--user=bob:wrong", "get", "app/1").stderr
    assert member.etcdctl("--user=root:pw", "user", "list").stdout.split() == ["bob", "root"]


def test_quorate_restores_3_4_snapshot(member: Member, tmp_path: Path) -> None:
    member.start()
    with Client(member) as client:
        client.write_history(0)
        client.alarm(2, client.range_all().header.member_id)
        before = client.view()
    saved = tmp_path / "saved.db"
    env = {"ETCDCTL_API": "3"}
    command = [upstream_release("3.4", "etcdctl"), f"--endpoints={member.endpoint}", "snapshot", "save", str(saved)]
    subprocess.run(command, check=True, capture_output=True, env=env)
    member.stop()
    status = [*command[:1], "snapshot", "status", str(saved), "-w", "json"]
    assert subprocess.run(status, check=True, capture_output=True, env=env).stdout
    member.kind, member.data_dir = "quorate", str(tmp_path / "restored")
    peer = f"http://127.0.0.1:{member.peer_port}"
    words = [f"--data-dir={member.data_dir}", "--name=m1", f"--initial-cluster=m1={peer}"]
    words += [f"--initial-advertise-peer-urls={peer}", "--bump-revision=0"]
    command = [sys.executable, "-m", "quorate.cli.etcdutl.main", "snapshot", "restore", str(saved), *words]
    subprocess.run(command, check=True, capture_output=True, env={"PYTHONPATH": str(ROOT / "src")})
    member.start()
    with Client(member) as client:
        after = client.view()
    assert replace(after, members=[], cluster_id=0, alarms=[]) == replace(before, members=[], cluster_id=0, alarms=[])


@pytest.mark.tier("release")
def test_force_new_cluster_works_after_migration_from_3_4() -> None:
    with cluster(["3.4"] * 3, ["--snapshot-count=20"]) as made:
        made.puts(made.members[0], [f"k{number}" for number in range(60)])
        for member in made.members:
            member.stop()
        for member in made.members:
            member.kind, member.flags = "quorate", []
            member.start(wait=False)
        for member in made.members:
            member.wait_healthy()
        last = made.members[0]
        until(lambda: b'"storage":"3.7.0"' in urllib.request.urlopen(f"{last.url}/version", timeout=5).read())
        made.agree()
        for member in made.members:
            member.kill()
        last.flags = ["--force-new-cluster"]
        last.start()
        assert len(made.ctl_json(last, "member", "list")["members"]) == 1
        assert len(made.ctl(last, "get", "k", "--prefix", "--keys-only").split()) == 60
