"""Disaster recovery with etcdutl.

The tests restore snapshots into Quorate and etcd clusters, recover from the loss of two of three members, and start
members from data directories that were copied under load.
"""

import itertools
import json
import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.proto import rpc_pb2 as pb
from tests.compat.etcdutl.comparison import ETCDUTL, Outcome, quorate, run
from tests.compat.interchange.visible import Client, View
from tests.compat.members import SingleMember, copy_sparse
from tests.compat.offline.history import saved
from tests.support.cluster import Cluster, cluster
from tests.support.oracle import ROOT, Member, upstream_release
from tests.support.ports import free_port
from tests.support.rpc import parts
from tests.support.waiting import pause, until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]


@pytest.fixture
def member(tmp_path: Path) -> Iterator[Member]:
    """A member that has not been started yet."""
    found = SingleMember("quorate", str(tmp_path / "data"))
    yield found
    found.close()


def restore(path: Path, member: Member, *more: str, initial_cluster: str = "", by: str = "quorate") -> None:
    peer = member.peer_url
    flags = [f"--data-dir={member.data_dir}", f"--name={member.name}", f"--initial-advertise-peer-urls={peer}"]
    flags.append(f"--initial-cluster={initial_cluster or f'{member.name}={peer}'}")
    args = (Path(member.owned), "snapshot", "restore", str(path), *flags, *more)
    done = quorate(*args) if by == "quorate" else run([upstream_release(by, "etcdutl")], *args)
    assert done.code == 0, done


def assert_same_data(after: View, before: View) -> None:
    assert (after.revision, after.hash, after.compact_revision) == (
        before.revision,
        before.hash,
        before.compact_revision,
    )
    assert (after.kvs, after.at_older_revisions, after.history) == (
        before.kvs,
        before.at_older_revisions,
        before.history,
    )
    assert (after.leases, after.alarms) == (before.leases, before.alarms)


# Each combination says whether Quorate or etcd 3.7 saves the snapshot, restores it, and serves the restored data. Only
# combinations that use both implementations are included.
COMBINATIONS = [kinds for kinds in itertools.product(("quorate", "3.7"), repeat=3) if len(set(kinds)) > 1]


@pytest.mark.parametrize(("saved_by", "by", "starts"), COMBINATIONS)
def test_snapshot_restores_across_quorate_and_upstream(member: Member, saved_by: str, by: str, starts: str) -> None:
    path, before = saved(saved_by)
    member.kind = starts
    restore(path, member, "--bump-revision=0", by=by)
    member.start()
    with Client(member) as client:
        assert_same_data(client.view(), before)
        client.put(b"goes", b"on")
        assert client.range_all().header.revision == before.revision + 1


@pytest.mark.parametrize("kinds", [["quorate"] * 3, ["upstream", "quorate", "upstream"]], ids=["quorate", "mixed"])
def test_snapshot_restores_into_three_member_cluster(kinds: list[str]) -> None:
    path, before = saved("upstream")
    restored = Cluster(kinds)
    try:
        for member in restored.members:
            restore(path, member, "--bump-revision=0", initial_cluster=restored.initial_cluster())
        restored.start()
        restored.leader()
        assert restored.agree() == before.revision
        with Client(restored.members[0]) as client:
            assert_same_data(client.view(), before)
        restored.puts(restored.members[1], [f"more{number}" for number in range(20)])
        assert restored.agree() == before.revision + 20
        listed = restored.ctl_json(restored.members[2], "member", "list")["members"]
        assert sorted(each["name"] for each in listed) == ["m1", "m2", "m3"]
    finally:
        restored.close()


def compacted_watch(member: Member, revision: int) -> int:
    """Start a watch at a compacted revision, and return the `compact_revision` of the server's cancel response."""
    with Client(member) as client:
        stream = client.channel.stream_stream(*parts("Watch/Watch"))
        create = pb.WatchCreateRequest(key=b"\0", range_end=b"\0", start_revision=revision)
        for response in stream(iter([pb.WatchRequest(create_request=create)]), timeout=10):
            if response.canceled:
                found: int = response.compact_revision
                return found
    raise AssertionError("the watch was not cancelled")


@pytest.mark.parametrize("starts", ["quorate", "upstream"])
def test_restore_with_bump_revision_raises_revision_and_compacts_history(member: Member, starts: str) -> None:
    path, before = saved("upstream")
    member.kind = starts
    restore(path, member, "--bump-revision=1000000", "--mark-compacted")
    moved = before.revision + 1_000_000
    member.start()
    with Client(member) as client:
        everything = client.range_all()
        assert everything.header.revision == moved
        assert [kv.SerializeToString() for kv in everything.kvs if kv.key] == before.kvs
        assert client.put(b"next", b"1").header.revision == moved + 1
        assert client.leases() == before.leases
    assert compacted_watch(member, before.revision) == moved
    refused = member.etcdctl("get", "k00", f"--rev={before.revision}")
    assert "required revision has been compacted" in refused.stderr
    member.stop()
    member.start()
    with Client(member) as client:
        assert client.range_all().header.revision == moved + 1
    assert compacted_watch(member, before.revision) == moved
    member.stop()
    checked = quorate(Path(member.owned), "verify", f"--data-dir={member.data_dir}")
    assert checked.code == 0, checked


@pytest.mark.tier("release")
def test_cluster_is_recovered_after_permanent_loss_of_two_of_three_members(tmp_path: Path) -> None:
    with cluster(["quorate", "upstream", "quorate"]) as old:
        leader = old.leader()
        old.puts(leader, [f"k{number}" for number in range(50)])
        lease = old.ctl(leader, "lease", "grant", "5000").split()[1]
        old.ctl(leader, "put", "leased", "x", f"--lease={lease}")
        revision = old.agree()
        survivor = old.followers()[0]
        path = tmp_path / "saved.db"
        old.ctl(survivor, "snapshot", "save", str(path))
        old.ctl(survivor, "put", "after the snapshot", "x")
        for lost in old.running():
            if lost is not survivor:
                lost.kill()
        assert survivor.etcdctl("put", "no", "quorum", "--command-timeout=1s", timeout=10).returncode != 0
        survivor.stop()

        # Recovery from the survivor's data directory loses no writes.
        alone = SingleMember("quorate", str(tmp_path / "copy"), flags=["--force-new-cluster"], name=survivor.name)
        copy_sparse(survivor.data_dir, alone.data_dir)
        try:
            alone.start()
            assert alone.etcdctl("get", "after the snapshot").stdout == "after the snapshot\nx\n"
            assert len(alone.etcdctl("member", "list").stdout.splitlines()) == 1
            assert alone.etcdctl("put", "writes", "again").returncode == 0
        finally:
            alone.close()

    # The second way to recover is to restore the snapshot into a new cluster. The restore raises the revision and marks
    # it as compacted, so that watches resumed from the old cluster are canceled.
    new = Cluster(["quorate"] * 3)
    try:
        bump = ["--bump-revision=1000", "--mark-compacted", "--initial-cluster-token=new"]
        for member in new.members:
            restore(path, member, *bump, initial_cluster=new.initial_cluster())
        new.start()
        new.leader()
        assert new.agree() == revision + 1000
        first = new.members[0]
        assert new.ctl(first, "get", "k49") == "k49\nx\n"
        assert new.ctl(first, "get", "after the snapshot") == ""
        assert new.ctl(first, "lease", "timetolive", lease, "--keys").endswith("attached keys([leased])\n")
        assert compacted_watch(first, revision) == revision + 1000
        new.puts(new.members[2], ["goes on"])
        new.agree()
    finally:
        new.close()


@pytest.mark.tier("release")
@pytest.mark.parametrize("kind", ["quorate", "upstream"])
def test_member_starts_from_volume_snapshot_taken_under_load(member: Member, tmp_path: Path, kind: str) -> None:
    """Pausing the member while its files are copied simulates an atomic volume snapshot."""
    member.kind, member.flags = kind, ["--snapshot-count=200"]
    member.start()
    acknowledged = 0
    stop = threading.Event()

    def write() -> None:
        nonlocal acknowledged
        with Client(member) as client:
            while not stop.is_set():
                client.put(b"k%d" % (acknowledged % 100), b"%d" % acknowledged)
                acknowledged += 1

    writer = threading.Thread(target=write)
    writer.start()
    try:
        for number in range(2):
            enough = acknowledged + 150
            until(lambda enough=enough: acknowledged > enough)  # type: ignore[misc]
            before, target = acknowledged, tmp_path / f"copy{number}"
            assert member.process is not None
            pause(member.process.pid)
            copy_sparse(member.data_dir, target)
            os.kill(member.process.pid, signal.SIGCONT)
            copy = SingleMember("quorate" if number % 2 else "3.7", str(target), name=member.name)
            copy.initial_cluster, copy.peer_port = f"{member.name}={member.peer_url}", member.peer_port
            copy.peer_listen_port = free_port()
            try:
                copy.start()
                with Client(copy) as client:
                    found = client.range_all()
                    assert len(found.kvs) == 100
                    assert max(int(kv.value) for kv in found.kvs) >= before - 1
                copy.stop()
                checked = quorate(tmp_path, "verify", f"--data-dir={target}")
                assert checked.code == 0, checked
            finally:
                copy.close()
    finally:
        stop.set()
        writer.join()


@pytest.mark.parametrize("kind", ["quorate", "upstream"])
def test_copied_directory_with_wal_older_than_database_loses_no_writes(
    member: Member, tmp_path: Path, kind: str
) -> None:
    """Copying a running member's directory with `cp -r` can give a WAL that is older than the database.

    Upstream also starts from such a copy, but then skips one new write for each entry that the WAL lacks.
    """
    member.kind = kind
    member.start()
    with Client(member) as client:
        client.write_history(0)
        client.alarm(2, client.range_all().header.member_id)
    target = tmp_path / "copy"
    copy_sparse(Path(member.data_dir, "member/wal"), target / "member/wal")
    with Client(member) as client:
        client.write_history(1)
        client.alarm(2, client.range_all().header.member_id)
        before = client.view()
    member.stop()
    copy_sparse(Path(member.data_dir, "member/snap"), target / "member/snap")
    assert b"acknowledged entries are lost" in quorate(tmp_path, "verify", f"--data-dir={target}").stdout
    member.kind, member.data_dir = "quorate", str(target)
    member.start()
    with Client(member) as client:
        assert_same_data(client.view(), before)
        for number in range(20):
            client.put(b"new", b"%d" % number)
        after = client.view()
    assert after.revision == before.revision + 20
    member.kill()
    member.start()
    with Client(member) as client:
        assert client.view() == after
    member.stop()
    assert quorate(tmp_path, "verify", f"--data-dir={target}").code == 0


def test_defrag_waits_for_locked_database_and_verify_refuses_it(member: Member) -> None:
    member.start()
    checked = quorate(Path(member.owned), "verify", f"--data-dir={member.data_dir}")
    assert checked.code == 2
    assert b"stop the member first" in checked.stdout
    refused = quorate(Path(member.owned), "--timeout=200ms", "defrag", f"--data-dir={member.data_dir}")
    assert refused.code == 1
    assert refused.errors.endswith("the file is locked by another process)")
    process = subprocess.Popen(
        [*ETCDUTL, "--timeout=0", "defrag", f"--data-dir={member.data_dir}"], env={"PYTHONPATH": str(ROOT / "src")}
    )
    try:
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(1)
        member.stop()
        assert process.wait(20) == 0
    finally:
        process.kill()


def upstream_3_5(folder: Path, *args: str) -> Outcome:
    return run([upstream_release("3.5", "etcdutl")], folder, *args)


@pytest.mark.parametrize(
    ("by", "starts", "more"),
    [
        ("quorate", "quorate", []),
        ("quorate", "3.5", []),
        ("3.5", "quorate", []),
        ("quorate", "quorate", ["--with-v3=false"]),
        ("quorate", "3.5", ["--with-v3=false"]),
    ],
)
def test_member_starts_from_legacy_etcdutl_backup(
    member: Member, tmp_path: Path, by: str, starts: str, more: list[str]
) -> None:
    # If version 3.5 makes or opens the backup, etcd 3.5 must also write the data, because it cannot read 3.7's format.
    member.kind = "3.5" if "3.5" in (by, starts) else "quorate"
    member.flags = ["--snapshot-count=20"]
    member.start()
    with Client(member) as client:
        client.write_history(0)
        client.alarm(2, client.range_all().header.member_id)
        before = client.view()
    member.stop()
    tool, target = (quorate if by == "quorate" else upstream_3_5), tmp_path / "backup"
    done = tool(tmp_path, "backup", f"--data-dir={member.data_dir}", f"--backup-dir={target}", *more)
    assert done.code == 0, done
    copy = SingleMember(starts, str(target), flags=["--force-new-cluster"], name="default")
    try:
        copy.start()
        with Client(copy) as client:
            if more:
                assert client.range_all().count == 0
            else:
                assert_same_data(client.view(), before)
            client.put(b"goes", b"on")
        assert len(copy.etcdctl("member", "list").stdout.splitlines()) == 1
    finally:
        copy.close()


@pytest.mark.tier("release")
def test_migrate_raises_and_lowers_storage_version(member: Member, tmp_path: Path) -> None:
    path, before = saved("3.5")
    restore(path, member, "--bump-revision=0")
    folder = Path(member.owned)

    def migrate(target: str, *more: str) -> tuple[int, str, list[str]]:
        done = quorate(folder, "migrate", f"--data-dir={member.data_dir}", f"--target-version={target}", *more)
        return done.code, done.errors, [message for _, message, _ in done.log]

    database = f"{member.data_dir}/member/snap/db"
    assert migrate("3.5") == (0, "", ["storage version up-to-date"])
    assert migrate("3.7") == (0, "", ["updated storage version"] * 2)
    assert migrate("3.6") == (0, "", ["updated storage version"])
    status = quorate(folder, "snapshot", "status", database)
    assert status.stdout.endswith(b" kB, 3.6.0\n")
    assert status.stdout.split(b", ")[2] == b"%d" % len(before.kvs)
    assert quorate(folder, "snapshot", "status", database, "-wfields").stdout.endswith(b'"Version" : 3.6.0\n')
    assert b'"version":"3.6.0"}' in quorate(folder, "snapshot", "status", database, "-wjson").stdout
    # etcdutl 3.5 ignores the storage version, so it can still hash the file.
    hashes = [tool(folder, "snapshot", "status", database).stdout.split(b", ")[0] for tool in (quorate, upstream_3_5)]
    assert hashes[0] == hashes[1]
    wrong = 'Error: cannot create migration plan: version "3.8.0" is not supported'
    assert migrate("3.8")[:2] == (1, wrong)
    assert migrate("3.8", "--force")[0] == 0
    assert migrate("3.5")[0] == 1
    assert migrate("3.5", "--force")[0] == 0
    assert migrate("3")[:2] == (128, 'Error: wrong target version format, expected "X.Y", got "3"')
    assert migrate("3.4")[:2] == (128, 'Error: target version "3.4" not supported. Minimal "3.5"')
    member.kind = "3.5"
    member.start()
    with Client(member) as client:
        assert_same_data(client.view(), before)


def test_hashkv_of_snapshot_file_equals_hashkv_of_member(member: Member) -> None:
    path, before = saved("upstream")
    folder = Path(member.owned)
    done = quorate(folder, "hashkv", str(path))
    assert done.stdout.decode() == f"{before.hash}, {before.revision}, {before.compact_revision}\n"
    restore(path, member, "--bump-revision=0")
    member.start()
    with Client(member) as client:
        for revision in (before.compact_revision, before.compact_revision + 3, before.revision):
            answer = client.call("Maintenance/HashKV", pb.HashKVRequest(revision=revision))
            found = quorate(folder, "hashkv", str(path), f"--rev={revision}", "-wjson").stdout.decode()
            wanted = {"hash": answer.hash, "hashRevision": revision, "compactRevision": answer.compact_revision}  # type: ignore[attr-defined]
            assert json.loads(found) == wanted
    early = quorate(folder, "hashkv", str(path), f"--rev={before.compact_revision - 1}")
    assert (early.code, early.errors) == (1, "Error: mvcc: required revision has been compacted")
    late = quorate(folder, "hashkv", str(path), f"--rev={before.revision + 1}")
    assert (late.code, late.errors) == (1, "Error: mvcc: required revision is a future revision")
    table = quorate(folder, "hashkv", str(path), "-wtable").stdout.decode().splitlines()
    assert [title.strip() for title in table[1].split("│")[1:4]] == ["HASH", "HASH REVISION", "COMPACT REVISION"]
