"""A member recovers its state from its data directory after restarts and crashes.

Moving a data directory between Quorate and upstream etcd is tested in tests/compat/interchange.
"""

import json
import os
import resource
import shutil
import signal
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from quorate.client import BlockingClient
from quorate.interfaces import NullLog
from quorate.membership.member import compute_cluster_id, compute_member_id
from quorate.proto.etcdserver_pb2 import Metadata
from quorate.runtime.disk import OsDisk
from quorate.storage.wal import Wal
from tests.support.oracle import Member
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


@pytest.fixture
def member(tmp_path: Path) -> Member:
    """A Quorate member that is not started yet. It keeps its data directory and ports across restarts."""
    found = Member("quorate", str(tmp_path / "data"))
    yield found  # type: ignore[misc]
    found.close()


def ctl(member: Member, *args: str) -> str:
    done = member.etcdctl(*args)
    assert done.returncode == 0, done.stderr
    return done.stdout


def fill(member: Member, prefix: str, count: int) -> None:
    operations = "".join(f"put {prefix}{number} value{number}\n" for number in range(count))
    for start in range(0, count, 100):
        lines = operations.splitlines()[start : start + 100]
        done = member.etcdctl("txn", stdin="\n" + "\n".join(lines) + "\n\n\n")
        assert done.returncode == 0, done.stderr


def put_keys(member: Member, prefix: str, count: int, value: str) -> None:
    """Put numbered keys, each in a revision of its own."""
    with BlockingClient(member.endpoint, timeout_s=30) as client:
        for number in range(count):
            client.put(f"{prefix}{number}", value)


def durable_state(member: Member) -> dict[str, object]:
    """Return the state that must survive a restart: keys, revisions, IDs, leases, members and the KV hash."""
    status = json.loads(ctl(member, "endpoint", "status", "-w", "json"))[0]["Status"]
    return {
        "kvs": json.loads(ctl(member, "get", "", "--prefix", "-w", "json")).get("kvs"),
        "revision": status["header"]["revision"],
        "member": status["header"]["member_id"],
        "cluster": status["header"]["cluster_id"],
        "leases": ctl(member, "lease", "list"),
        "members": ctl(member, "member", "list"),
        "hash": ctl(member, "endpoint", "hashkv").split()[1],
    }


def write_sample_data(member: Member) -> None:
    fill(member, "k", 30)
    ctl(member, "put", "k3", "again")
    ctl(member, "del", "k4")
    lease = ctl(member, "lease", "grant", "1000").split()[1]
    ctl(member, "put", "leased", "x", f"--lease={lease}")
    ctl(member, "compaction", "3")


@pytest.mark.parametrize("sig", [signal.SIGTERM, signal.SIGKILL])
def test_keys_leases_and_membership_survive_restart(member: Member, sig: int) -> None:
    member.start()
    write_sample_data(member)
    before = durable_state(member)
    assert member.stop(sig) == -sig
    for _ in range(2):
        member.start()
        assert durable_state(member) == before
        member.stop(sig)


def test_member_writes_raft_snapshots_and_restarts_from_them(member: Member, tmp_path: Path) -> None:
    member.flags = ["--snapshot-count=10", "--snapshot-catchup-entries=3"]
    member.start()
    put_keys(member, "k", 40, "x")
    before = durable_state(member)
    member.wait_for_log("saved snapshot to disk")
    assert list((tmp_path / "data/member/snap").glob("*.snap"))
    member.kill()
    member.start()
    assert durable_state(member) == before
    assert "constructed a snapshot from WAL record" in member.log_tail(20000)


def test_torn_wal_tail_is_repaired(member: Member, tmp_path: Path) -> None:
    member.start()
    fill(member, "k", 20)
    before = durable_state(member)
    member.kill()
    segment = next((tmp_path / "data/member/wal").glob("*.wal"))
    content = segment.read_bytes().rstrip(b"\0")
    with open(segment, "r+b") as file:
        file.seek(len(content) + (-len(content) % 8))
        # Simulate a torn write: the length field announces a 4096-byte WAL record, but only two bytes follow.
        file.write(b"\0\x10\0\0\0\0\0\0\x08\x02")
    member.start()
    assert durable_state(member) == before


@pytest.mark.parametrize("part", ["wal", "db"])
def test_corrupt_file_fails_startup_and_is_named_in_log(member: Member, tmp_path: Path, part: str) -> None:
    member.start()
    fill(member, "k", 50)
    member.stop()
    if part == "wal":
        path = next((tmp_path / "data/member/wal").glob("*.wal"))
        at = path.read_bytes().index(b"value7")
        garbage = b"\xff"
    else:
        path = tmp_path / "data/member/snap/db"
        at, garbage = 0, os.urandom(8192)  # overwrite both bbolt meta pages
    with open(path, "r+b") as file:
        file.seek(at)
        file.write(garbage)
    member.start(wait=False)
    assert member.process is not None
    assert member.process.wait(15) == 1
    last = json.loads(member.log().splitlines()[-1])
    assert last["level"] == "fatal"
    assert str(path).endswith(last["path"].rpartition("data/")[2])
    if part == "wal":
        assert last["offset"] > 0


def test_second_member_waits_for_data_directory_lock(member: Member) -> None:
    member.start()
    other = Member("quorate", member.data_dir)
    try:
        other.start(wait=False)
        time.sleep(1.0)
        assert other.process is not None
        assert other.process.poll() is None  # the second member waits for the file lock, as etcd does
        ctl(member, "put", "a", "b")
        member.stop()
        other.wait_healthy()
        assert ctl(other, "get", "a") == "a\nb\n"
    finally:
        other.close()


def test_force_new_cluster_keeps_keys_and_removes_other_members(member: Member) -> None:
    member.start()
    fill(member, "k", 10)
    done = member.etcdctl("member", "add", "m2", "--peer-urls=http://127.0.0.1:1", "--learner")
    added = done.returncode == 0
    member.kill()
    member.flags = ["--force-new-cluster"]
    member.start()
    assert len(ctl(member, "member", "list").splitlines()) == 1
    assert len(ctl(member, "get", "", "--prefix", "--keys-only").split()) == 10
    assert added, done.stderr


def test_interrupted_bootstrap_is_resumed(member: Member, tmp_path: Path) -> None:
    peer = f"http://127.0.0.1:{member.peer_port}"
    member_id = compute_member_id([peer], "etcd-cluster")
    cluster_id = compute_cluster_id([member_id])
    metadata = Metadata(NodeID=member_id, ClusterID=cluster_id).SerializeToString()
    os.makedirs(tmp_path / "data/member/snap", 0o700)
    Wal.create(OsDisk(), str(tmp_path / "data/member/wal"), metadata, NullLog()).close()
    member.start()
    assert ctl(member, "member", "list").startswith(f"{member_id:x}, started, m1, ")
    member.stop()
    member.start()


def test_interrupted_bootstrap_of_different_cluster_is_refused(member: Member, tmp_path: Path) -> None:
    os.makedirs(tmp_path / "data/member/snap", 0o700)
    metadata = Metadata(NodeID=5, ClusterID=6).SerializeToString()
    Wal.create(OsDisk(), str(tmp_path / "data/member/wal"), metadata, NullLog()).close()
    member.start(wait=False)
    assert member.process is not None
    assert member.process.wait(15) == 1
    assert "which never started, and --initial-cluster describes another cluster" in member.log_tail()


def test_forced_restart_warns_of_a_stale_peer_url(member: Member) -> None:
    member.start()
    member.stop()
    assert "etcdctl member update" not in member.log()
    member.flags += ["--initial-advertise-peer-urls=http://127.0.0.1:1", "--force-new-cluster"]
    member.start()
    member.stop()
    assert f"`ETCDCTL_ENDPOINTS={member.url} etcdctl member update" in member.log()


def test_database_without_wal_fails_startup(member: Member, tmp_path: Path) -> None:
    member.start()
    ctl(member, "put", "a", "b")
    member.stop()
    shutil.rmtree(tmp_path / "data/member/wal")
    member.start(wait=False)
    assert member.process is not None
    assert member.process.wait(15) == 1
    assert "has data, but there is no WAL in" in member.log_tail()
    assert not (tmp_path / "data/member/wal").exists()


def test_member_restarts_with_separate_wal_directory(member: Member, tmp_path: Path) -> None:
    member.flags = [f"--wal-dir={tmp_path}/elsewhere/wal/"]
    member.start()
    ctl(member, "put", "a", "b")
    member.kill()
    assert not (tmp_path / "data/member/wal").exists()
    member.start()
    assert ctl(member, "get", "a") == "a\nb\n"


def test_a_write_that_fails_stops_the_member_without_losing_acknowledged_writes(member: Member, tmp_path: Path) -> None:
    member.start()
    fill(member, "k", 30)
    # The file size limit below must make a WAL write fail, and not a database write. The storage version is the last
    # write of a start, and a snapshot commits the database.
    until(lambda: "storageVersion" in ctl(member, "endpoint", "status", "-w", "json"))
    ctl(member, "snapshot", "save", str(tmp_path / "snapshot.db"))
    assert member.process is not None
    resource.prlimit(member.process.pid, resource.RLIMIT_FSIZE, (4096, 4096))
    assert member.etcdctl("--command-timeout=2s", "put", "refused", "x" * 10_000).returncode != 0
    assert member.process.wait(15) == 1
    member.start()
    assert len(ctl(member, "get", "k", "--prefix", "--keys-only").split()) == 30
    assert ctl(member, "get", "refused") == ""
    # The failed write left a partial record in the WAL, which the member repaired when it restarted.
    assert "repaired" in member.log_tail(20000)


def test_a_file_with_much_free_space_is_defragmented_when_member_starts(member: Member) -> None:
    member.start()
    put_keys(member, "big", 40, "x" * 100_000)
    ctl(member, "del", "big", "--prefix")
    ctl(member, "compaction", "42")
    deadline = time.monotonic() + 20
    while status_of(member)["dbSizeInUse"] > 1_000_000:  # type: ignore[operator]
        assert time.monotonic() < deadline
        # Cause a database commit, because dbSizeInUse drops only two commits after the compaction has freed pages.
        ctl(member, "put", "a", "b")
        time.sleep(0.05)
    before = durable_state(member)
    assert member.stop() == -signal.SIGTERM
    member.flags = ["--bootstrap-defrag-threshold-megabytes=1000"]
    member.start()
    assert '"Skipping defragmentation"' in member.log_tail(20_000)
    size = status_of(member)["dbSize"]
    assert member.stop() == -signal.SIGTERM
    member.flags = ["--bootstrap-defrag-threshold-megabytes=1", "--downgrade-check-time=0s"]
    member.start()
    while status_of(member)["dbSize"] * 4 > size:  # type: ignore[operator]
        assert time.monotonic() < deadline + 20
        time.sleep(0.05)
    assert durable_state(member) == before


def status_of(member: Member) -> dict[str, object]:
    return json.loads(ctl(member, "endpoint", "status", "-w", "json"))[0]["Status"]


def test_mlock_flag_locks_memory_if_permitted(member: Member) -> None:
    allowed = resource.getrlimit(resource.RLIMIT_MEMLOCK)[0] == resource.RLIM_INFINITY or os.geteuid() == 0
    member.flags = ["--experimental-memory-mlock"]
    if not allowed:
        with pytest.raises(RuntimeError, match="cannot lock memory"):
            member.start()
        return
    member.start()
    assert member.process is not None
    status = Path(f"/proc/{member.process.pid}/status").read_text()
    assert int(status.split("VmLck:")[1].split()[0]) > 10_000


@pytest.mark.tier("release")
def test_shutdown_removes_waiters_from_lock_queue(member: Member) -> None:
    member.start()

    def post(path: str, **fields: object) -> str:
        url = f"http://{member.endpoint}/v3/{path}"
        with urllib.request.urlopen(url, json.dumps(fields).encode(), timeout=30) as answer:
            return str(answer.read())

    for lease in (1, 2):
        post("lease/grant", ID=lease, TTL=600)
    post("lock/lock", name="bG9jaw==", lease=1)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(post, "lock/lock", name="bG9jaw==", lease=2)
        while ctl(member, "get", "lock/", "--prefix", "--keys-only").split() != ["lock/1", "lock/2"]:
            time.sleep(0.02)
        member.stop()
        assert waiting.exception() is not None
    member.start()
    assert ctl(member, "get", "lock/", "--prefix", "--keys-only").split() == ["lock/1"]
