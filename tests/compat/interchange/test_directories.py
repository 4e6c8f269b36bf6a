"""Data directories and snapshots move between Quorate and etcd 3.7 with no change that a client can see.

Quorate also opens those of 3.5 and 3.6. Rolling back to 3.6 needs a downgrade (tests/e2e/cluster/test_versions.py).
"""

import json
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from quorate.proto import rpc_pb2 as pb
from tests.compat.interchange.visible import NOSPACE, Client
from tests.compat.members import SingleMember, copy_sparse
from tests.support.cluster import peer_get
from tests.support.oracle import Member, upstream_release
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

FLAGS = {"from the WAL alone": [], "with snapshots": ["--snapshot-count=25"]}


@pytest.fixture
def member(tmp_path: Path) -> Iterator[Member]:
    """A member that has not been started yet.

    Tests restart it on the same ports with another implementation (`kind`) or data directory.
    """
    found = SingleMember("quorate", str(tmp_path / "data"))
    found.health_path = "/health?exclude=NOSPACE"
    yield found
    found.close()


def other(kind: str) -> str:
    return "3.7" if kind == "quorate" else "quorate"


def wait_for_snapshot(member: Member) -> None:
    member.wait_for_log("saved snapshot")  # a .snap file counts only once the WAL records it
    assert list(Path(member.data_dir, "member/snap").glob("*.snap"))


@pytest.mark.tier("release")
@pytest.mark.parametrize("flags", FLAGS.values(), ids=list(FLAGS))
@pytest.mark.parametrize("first", ["quorate", "3.7"])
def test_data_survives_repeated_switches_between_quorate_and_upstream(
    member: Member, first: str, flags: list[str]
) -> None:
    member.kind, member.flags = first, flags
    member.start()
    for number in range(5):
        with Client(member) as client:
            client.write_history(number)
            before = client.view()
        assert len(before.alarms) == 1
        assert len(before.leases) == number + 1
        assert len(before.history) > 15
        if flags:
            wait_for_snapshot(member)
        member.stop()
        member.kind = other(member.kind)
        member.start()
        with Client(member) as client:
            assert client.view() == before, f"{other(member.kind)} -> {member.kind}"
    member.stop()


@pytest.mark.parametrize("flags", FLAGS.values(), ids=list(FLAGS))
@pytest.mark.parametrize("first", ["3.5", "3.6"])
def test_quorate_opens_3_5_and_3_6_data_directories(member: Member, first: str, flags: list[str]) -> None:
    member.kind, member.flags = first, flags
    member.start()
    with Client(member) as client:
        client.write_history(0)
        before = client.view()
    if flags:
        wait_for_snapshot(member)
    member.stop()
    for kind in ("quorate", "quorate", "3.7") if first == "3.6" else ("quorate", "quorate"):
        member.kind = kind
        member.start()
        with Client(member) as client:
            assert client.view() == before, f"{first} -> {kind}"
        until(lambda: json.loads(peer_get(member, "/version")[2])["storage"] == "3.7.0")
        member.stop()


@pytest.mark.parametrize("first", ["quorate", "3.7"])
def test_directory_of_killed_member_opens_in_other_implementation(member: Member, first: str) -> None:
    member.kind, member.flags = first, FLAGS["with snapshots"]
    member.start()
    with Client(member) as client:
        client.write_history(0)
        before = client.view()
    wait_for_snapshot(member)
    member.kill()
    member.kind = other(first)
    member.start()
    with Client(member) as client:
        assert client.view() == before


def restore(saved: Path, target: Path, member: Member) -> None:
    peer = f"http://127.0.0.1:{member.peer_port}"
    command = [
        upstream_release("3.7", "etcdutl"),
        "snapshot",
        "restore",
        str(saved),
        f"--data-dir={target}",
        "--name=m1",
    ]
    command += [f"--initial-cluster=m1={peer}", f"--initial-advertise-peer-urls={peer}"]
    subprocess.run(command, check=True, capture_output=True)


@pytest.mark.parametrize("kind", ["quorate", "3.7"])
def test_restored_snapshot_starts_in_quorate_and_upstream(member: Member, tmp_path: Path, kind: str) -> None:
    member.kind, member.flags = kind, FLAGS["with snapshots"]
    member.start()
    with Client(member) as client:
        client.write_history(0)
        client.alarm(2, client.range_all().header.member_id)
        before = client.view()
    saved = tmp_path / "saved.db"
    assert member.etcdctl("snapshot", "save", str(saved)).returncode == 0
    member.stop()
    status = subprocess.run(
        [upstream_release("3.7", "etcdutl"), "snapshot", "status", str(saved), "-w", "json"],
        check=True,
        capture_output=True,
    )
    facts = json.loads(status.stdout)
    assert facts["revision"] == before.revision
    # The reported size excludes the 32-byte SHA-256 checksum at the end of the snapshot file.
    assert facts["totalSize"] == saved.stat().st_size - 32
    assert facts["totalKey"] >= len(before.kvs)
    restored = tmp_path / "restored"
    restore(saved, restored, member)
    for number, successor in enumerate(("3.7", "quorate", "3.7")):
        # etcd 3.7 and Quorate each start on their own copy of the restored directory. Then etcd 3.7 starts on the copy
        # that Quorate has used.
        if number < 2:
            copy_sparse(restored, tmp_path / successor)
        member.kind, member.data_dir = successor, str(tmp_path / ("quorate" if number == 2 else successor))
        member.start()
        with Client(member) as client:
            after = client.view()
            assert client.call("Maintenance/Status", pb.StatusRequest()).raftIndex > 0
        member.stop()
        assert after.hash == before.hash, successor
        assert after.cluster_id == before.cluster_id
        assert (after.kvs, after.leases, after.history) == (before.kvs, before.leases, before.history)
        assert (after.alarms, after.members) == (before.alarms, before.members)


def test_nospace_alarm_survives_switch_between_quorate_and_upstream(member: Member) -> None:
    member.start()
    with Client(member) as client:
        client.write_history(0)
    member.stop()
    member.kind = "3.7"
    member.start()
    refused = member.etcdctl("put", "a", "b")
    assert "etcdserver: mvcc: database space exceeded" in refused.stderr
    assert member.etcdctl("alarm", "disarm").stdout.split()[1:] == [f"alarm:{pb.AlarmType.Name(NOSPACE)}"]
    member.stop()
    member.kind = "quorate"
    member.start()
    assert member.etcdctl("alarm", "list").stdout == ""
    assert member.etcdctl("put", "a", "b").stdout == "OK\n"


AS_ROOT = "--user=root:secret"


def add_users_and_enable_auth(member: Member, number: int) -> str:
    """Add a user and a role, replace the unstarted learner, and enable authentication. Returns the member list."""

    def ctl(*args: str) -> str:
        done = member.etcdctl(*args)
        assert done.returncode == 0, done.stderr
        return done.stdout

    if number == 0:
        ctl("user", "add", "root:secret")
        ctl("user", "grant-role", "root", "root")
    ctl("role", "add", f"role{number}")
    ctl("role", "grant-permission", f"role{number}", "readwrite", "a", "b")
    ctl("user", "add", f"user{number}:word{number}")
    ctl("user", "grant-role", f"user{number}", f"role{number}")
    for line in ctl("member", "list").splitlines():
        if line.endswith("true"):
            ctl("member", "remove", line.partition(",")[0])
    ctl("member", "add", f"learner{number}", "--learner", f"--peer-urls=http://127.0.0.1:{number + 1}")
    listed = ctl("member", "list")
    ctl("auth", "enable")
    return listed


def check_users_and_disable_auth(member: Member, number: int) -> None:
    """Check that authentication is enabled and that all users exist, then disable it."""
    refused = member.etcdctl("get", "a")
    assert "etcdserver: user name is empty" in refused.stderr
    assert "Authentication Status: true" in member.etcdctl("auth", "status", AS_ROOT).stdout
    users = member.etcdctl("user", "list", AS_ROOT).stdout.split()
    assert users == sorted(["root", *[f"user{each}" for each in range(number + 1)]])
    for each in (0, number):
        as_user = f"--user=user{each}:word{each}"
        assert member.etcdctl("get", "a", as_user).returncode == 0
        assert "permission denied" in member.etcdctl("get", "c", as_user).stderr
    assert member.etcdctl("auth", "disable", AS_ROOT).stdout == "Authentication Disabled\n"


@pytest.mark.tier("release")
def test_users_and_members_survive_ten_switches_between_quorate_and_upstream(member: Member) -> None:
    member.kind, member.flags = "3.7", ["--snapshot-count=25", "--bcrypt-cost=4"]
    member.start()
    for number in range(10):
        with Client(member) as client:
            client.write_history(number)
            before = client.view()
        members = add_users_and_enable_auth(member, number)
        member.stop()
        member.kind = other(member.kind)
        member.start()
        check_users_and_disable_auth(member, number)
        with Client(member) as client:
            seen = client.view()
        assert member.etcdctl("member", "list").stdout == members
        assert seen == replace(before, members=seen.members), f"{other(member.kind)} -> {member.kind}"
        assert (len(seen.leases), len(seen.alarms), len(seen.members)) == (number + 1, 1, 2)
