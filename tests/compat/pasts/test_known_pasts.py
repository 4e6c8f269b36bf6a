"""Clusters with a past that is known to be dangerous. `make migrations` searches for others."""

import json
import subprocess
from contextlib import closing

import pytest

from quorate.proto import rpc_pb2 as pb
from tests.compat.pasts.migration import Migration, RestoredError, served_by
from tests.compat.pasts.old_cluster import ENABLE_V2, OldCluster, restore_flags
from tests.support.cluster import CommandError
from tests.support.oracle import QUORATE, QUORATE_ETCDUTL, environment, run, upstream_release
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]

SNAPSHOTS = ["--snapshot-count=5"]


@pytest.mark.parametrize("flags", [[], SNAPSHOTS], ids=["WAL alone", "snapshots"])
def test_updated_peer_urls_survive_a_mixed_cluster_a_rollback_and_the_migration(flags):
    with closing(OldCluster("3.5", 3, flags)) as cluster:
        for member in cluster.start().members:
            cluster.move(member)
        migration = Migration(cluster, SNAPSHOTS)
        for member in cluster.members[:2]:
            migration.migrate(member)
            assert "corrected a member" in member.log()
        migration.restart_each()
        for member in cluster.members[:2]:
            migration.roll_back(member)
        migration.finish()


def test_member_whose_id_a_restore_brought_back_is_not_expelled():
    with closing(OldCluster("3.4", 3)) as cluster:
        cluster.start().add()
        cluster.remove(cluster.members[0])
        cluster.restore("3.4", cluster.first_peer_ports)
        cluster.upgrade("3.5")
        Migration(cluster, []).finish()


@pytest.mark.parametrize("version", ["3.5", "3.6"])
def test_members_from_before_a_restore_with_etcdctl_3_4_do_not_return(version):
    with closing(OldCluster("3.4", 3)) as cluster:
        cluster.start().restore("3.4", cluster.first_peer_ports, "another token")
        for each in sorted({"3.5", version}):
            cluster.upgrade(each)
        assert len(served_by(cluster, cluster.members[0]).members) == (6 if version == "3.6" else 3)
        Migration(cluster, []).finish()


@pytest.mark.parametrize("flags", [[], SNAPSHOTS], ids=["WAL alone", "snapshots"])
def test_updated_learner_stays_a_learner_after_etcd_has_rejected_its_promotion(flags):
    with closing(OldCluster("3.5", 1, flags)) as cluster:
        learner = cluster.start().add(is_learner=True)
        cluster.move(learner)
        assert not cluster.promote(learner)
        Migration(cluster, []).finish()  # the voter also writes while the learner is down


def test_addition_that_etcd_3_6_rejected_because_of_a_former_member_stays_rejected():
    with closing(OldCluster("3.4", 1)) as cluster:
        former_url = cluster.start().members[0].peer_url
        cluster.restore("3.4", [0])
        for version in ("3.5", "3.6"):
            cluster.upgrade(version)
        with pytest.raises(CommandError, match="Peer URLs already exists"):
            cluster.ask("Cluster/MemberAdd", pb.MemberAddRequest(peerURLs=[former_url]))
        Migration(cluster, []).finish()


@pytest.mark.parametrize(("has_run", "flags"), [(True, []), (True, SNAPSHOTS), (False, [])])
def test_writes_are_not_applied_twice_if_etcd_3_5_1_has_stored_no_index_since_a_restore(has_run, flags):
    with closing(OldCluster("3.5", 1, flags)) as cluster:
        cluster.puts(cluster.start().members[0], ["key"])
        for _ in range(2):  # raise the term
            cluster.restart(cluster.members[0])
        if has_run:
            cluster.restore("3.4", [0])
            cluster.puts(cluster.members[0], ["key"] * 9)
            with pytest.raises(RestoredError):
                Migration(cluster, []).finish()
        else:
            path = f"{cluster.members[0].owned}/snapshot.db"
            cluster.ctl(cluster.members[0], "snapshot", "save", path)
            cluster.replace_all("quorate", [0], [upstream_release("3.4", "etcdctl"), "snapshot", "restore", path])
            cluster.restart(cluster.members[0])
        assert served_by(cluster, cluster.members[0]).keys[0].version == (10 if has_run else 1)


def test_snapshot_of_a_quorate_member_in_a_3_5_cluster_restores():
    with closing(OldCluster("3.5", 3)) as cluster:
        cluster.puts(cluster.start().members[0], ["key"])
        Migration(cluster, []).migrate(cluster.members[0])
        before = served_by(cluster, cluster.members[0])
        path = f"{cluster.members[0].owned}/snapshot.db"
        cluster.ctl(cluster.members[0], "snapshot", "save", path)
        cluster.replace_all("quorate", [0] * 3, [*QUORATE_ETCDUTL, "snapshot", "restore", path])
        migration = Migration(cluster, [])
        assert migration.expected.keys == before.keys
        migration.finish()
        assert not any("corrected a member" in each.log() for each in cluster.members)


def converted():
    """Return a member of etcd 3.5 whose keys were converted from v2, and are in its newest snapshot as v2 keys too."""
    cluster = OldCluster("3.4", 1, [ENABLE_V2, *SNAPSHOTS])
    try:
        cluster.start()
        for key in ("/app/a", "/app/b", "/app/a", "/app/c", "/app/c", "/other"):
            cluster.put_v2(key)
        cluster.put_v2("/app/b", exists=True)
        cluster.convert()
        cluster.upgrade("3.5")
    except BaseException:
        cluster.close()
        raise
    return closing(cluster)


@pytest.mark.parametrize("removes", [False, True], ids=["flag", "removal"])
def test_converted_keys_survive_either_remedy_for_the_v2_keys(removes):
    with converted() as cluster:
        steps = []
        migration = Migration(cluster, [], steps.append)
        migration.removes_v2_keys = removes
        assert len(migration.expected.keys) == 4
        migration.prepare()
        migration.finish()
        assert "m1 refuses its v2 keys" in steps
        assert ("ignoring v2 keys" in cluster.members[0].log()) != removes


@pytest.mark.parametrize("removes", [False, True], ids=["flag", "removal"])
def test_v2_keys_that_only_the_wal_has_are_refused_until_either_remedy(removes):
    with closing(OldCluster("3.5", 3, [ENABLE_V2])) as cluster:
        cluster.start().put_v2("/app/a")
        steps = []
        migration = Migration(cluster, [], steps.append)
        migration.removes_v2_keys = removes
        migration.finish()
        assert sum("refuses its v2 keys" in each for each in steps) == (1 if removes else 3)


def test_converted_keys_are_backed_up_and_restored(tmp_path):
    with converted() as cluster:
        (member,) = cluster.members
        archive, log = str(tmp_path / "archive"), tmp_path / "agent.log"
        command = [*QUORATE, "backup", "run", archive, f"--endpoints={member.endpoint}"]
        with log.open("w") as output, subprocess.Popen(command, stderr=output, env=environment()) as agent:
            try:
                until(lambda: "verified the archive" in log.read_text(), 90, log.read_text)
                cluster.puts(member, ["/app/b", "/app/d"])
                newest = f"revision {cluster.agree()},"
                until(lambda: newest in run(*QUORATE, "backup", "verify", archive).stdout)
            finally:
                agent.terminate()
        before = served_by(cluster, member).keys
        member.stop()
        member.kind, member.flags, member.data_dir = "quorate", [], str(tmp_path / "restored")
        done = run(*QUORATE, "restore", archive, *restore_flags(member))
        assert done.returncode == 0, done.stderr
        assert run(*QUORATE_ETCDUTL, "verify", f"--data-dir={member.data_dir}").returncode == 0
        assert served_by(cluster, member.start()).keys == before


def test_recover_does_not_promise_converted_keys_from_the_wal_alone():
    with converted() as cluster:
        (member,) = cluster.members
        cluster.puts(member, ["key"])
        member.stop()
        with open(f"{member.data_dir}/member/snap/db", "r+b") as file:
            file.write(bytes(8192))
        done = run(*QUORATE, "recover", f"--data-dir={member.data_dir}", "--dry-run", "-w", "json")
        assert json.loads(done.stdout)["may_lose_writes"], done.stderr


@pytest.mark.parametrize("version", ["3.5", "3.6", "3.7", "quorate"])
def test_only_etcd_before_3_7_applies_the_put_of_a_transaction_that_reads_a_compacted_revision(version):
    with closing(OldCluster(version, 3)) as cluster:
        first = cluster.start().members[0]
        cluster.puts(first, ["key"] * 3)
        cluster.ask("KV/Compact", pb.CompactionRequest(revision=4))
        put, read = pb.PutRequest(key=b"new"), pb.RangeRequest(key=b"key", revision=2)
        txn = pb.TxnRequest(success=[pb.RequestOp(request_put=put), pb.RequestOp(request_range=read)])
        with pytest.raises(CommandError, match="has been compacted"):
            cluster.call(first, "KV/Txn", txn)
        counts = [cluster.call(each, "KV/Range", pb.RangeRequest(key=b"new")).count for each in cluster.members]
        assert counts == [0, *[version in ("3.5", "3.6")] * 2]
