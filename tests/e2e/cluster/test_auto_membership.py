"""--auto-membership on real processes. The simulator covers the orders of events; these tests cover the wiring."""

from pathlib import Path

import pytest

from quorate.client import BlockingClient
from tests.e2e.cluster.automatic import (
    automatic,
    lose_volumes,
    read_everywhere,
    remove,
    voter_ids,
    wait_for_reason,
    wait_until_ready,
)
from tests.e2e.deploy.page import commands
from tests.support.oracle import QUORATE, run
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


def recover(cluster, survivor, *flags):
    survivor.kill()
    done = run(*QUORATE, "recover", f"--data-dir={survivor.data_dir}", "--yes", *flags)
    assert done.returncode == 0, done.stderr
    survivor.start()
    voter_ids(cluster)
    read_everywhere(cluster)


def test_founders_wait_for_all_members_and_a_lost_volume_is_replaced_with_auth_enabled():
    with automatic("--bcrypt-cost=4") as cluster:
        first, second, third = cluster.members
        first.start(wait=False)
        second.start(wait=False)
        wait_for_reason(first, "waiting: m3 does not respond")
        first.wait_for_log("m3 does not respond")
        third.start(wait=False)
        before = voter_ids(cluster)
        with BlockingClient(second.endpoint) as client:
            client.put("data", "x")
            client.user_add("root", "word")
            client.user_grant_role("root", "root")
            client.auth_enable()
        lose_volumes(first)
        wait_until_ready(cluster)
        with BlockingClient(second.endpoint, user="root", password="word") as client:
            client.auth_disable()
        assert len(voter_ids(cluster) - before) == 1
        read_everywhere(cluster)


def test_emptied_majority_waits_and_joins_the_recovered_survivor():
    with automatic() as cluster:
        first, second, survivor = cluster.start().members
        cluster.puts(survivor, ["data"])
        survivor.kill()
        lose_volumes(first, second)
        wait_for_reason(first, "waiting: m3 does not respond")
        survivor.start(wait=False)
        wait_for_reason(first, "(m3) and run `quorate recover`")
        recover(cluster, survivor)


@pytest.mark.tier("release")
def test_cluster_grows_and_its_emptied_founder_rejoins_with_its_list_of_one():
    with automatic() as cluster:
        first, *others = cluster.members
        first.initial_cluster = f"m1={first.peer_url}"
        cluster.puts(first.start(), ["data"])
        for member in others:
            member.start(wait=False)
        before = voter_ids(cluster)
        lose_volumes(first)
        assert len(voter_ids(cluster) - before) == 1
        read_everywhere(cluster)


@pytest.mark.tier("release")
def test_removed_member_stays_out_until_it_is_emptied():
    with automatic() as cluster:
        removed, other = cluster.start().followers()
        remove(cluster, removed, other)
        assert removed.stop() == -15
        wait_for_reason(removed.start(wait=False), "it was removed from its cluster")
        removed.kill()
        _, _, lift, _ = commands("Undo a mistaken recovery", "recover/recovery.md")
        script = f"stop_member() {{ :; }}; start_member() {{ :; }}\n{lift}"
        assert run("bash", "-ec", script, env={"DATA_DIR": removed.data_dir}).returncode == 0
        wait_for_reason(removed.start(wait=False), f"stop it and move {removed.data_dir}/member aside")
        lose_volumes(removed)
        voter_ids(cluster)


@pytest.mark.tier("release")
def test_helm_procedure_undoes_the_mistaken_recovery_of_a_voter(tmp_path):
    with automatic() as cluster:
        *fenced, recovered = cluster.start().members
        recovered.stop()
        cluster.puts(cluster.leader(), ["data"])
        assert run(*QUORATE, "recover", f"--data-dir={recovered.data_dir}", "--yes", "--force").returncode == 0
        recovered.start()
        for member in fenced:
            wait_for_reason(member, "if a recovery has removed it by mistake")
        for number, member in enumerate(cluster.members):
            member.kill()
            (tmp_path / f"etcd-{number}").symlink_to(Path(member.data_dir).parent)
        (undo,) = commands("Undo a mistaken recovery", "recover/helm-recovery.md")
        assert run("bash", "-ec", f'kubectl() (cd "$2"; "${{@:4}}")\n{undo}', cwd=tmp_path).returncode == 0
        voter_ids(cluster.start())
        read_everywhere(cluster)


@pytest.mark.tier("release")
def test_removed_member_with_the_last_copy_serves_after_recovery():
    with automatic() as cluster:
        removed, other = cluster.start().followers()
        cluster.puts(removed, ["data"])
        remove(cluster, removed, other)
        lose_volumes(*(each for each in cluster.members if each is not removed))
        wait_for_reason(other, f"{removed.name} has data (removed)")
        recover(cluster, removed, f"--peer-urls={removed.peer_url}")


@pytest.mark.tier("release")
def test_force_new_cluster_is_ignored_while_there_is_a_quorum():
    with automatic() as cluster:
        before = voter_ids(cluster.start())
        member = cluster.members[0]
        member.flags.append("--force-new-cluster")
        for reason in ("cluster has a quorum", "the previous start had it too"):
            member.kill()
            assert reason in member.start().log_tail(1 << 20)
            assert voter_ids(cluster) == before


@pytest.mark.tier("release")
def test_emptied_cluster_refuses_to_start_without_its_backup_and_restores_it(tmp_path):
    with automatic(f"--backup-url={tmp_path}") as cluster:
        cluster.puts(cluster.start().members[0], ["data"])
        before = read_everywhere(cluster)
        snapshot_time = "quorate_backup_last_snapshot_timestamp_seconds"
        until(lambda: any(each.metric(snapshot_time) for each in cluster.members), 60)
        archived = "quorate_backup_revision"
        until(lambda: any(each.metric(archived) >= before.revision for each in cluster.members), 60)
        lose_volumes(*cluster.members)
        for member in cluster.members:
            wait_for_reason(member, "set --backup-restore-if-empty")
        for member in cluster.members:
            member.flags.append("--backup-restore-if-empty")
        lose_volumes(*cluster.members)
        voter_ids(cluster)
        after = read_everywhere(cluster)
        assert after.revision > before.revision
        assert after.cluster_id != before.cluster_id


@pytest.mark.tier("release")
def test_empty_members_wait_for_a_missing_archive_directory(tmp_path):
    with automatic(f"--backup-url={tmp_path}/unmounted") as cluster:
        for member in cluster.members:
            member.start(wait=False)
        wait_for_reason(cluster.members[0], "does not exist; mount its volume")
        assert not (tmp_path / "unmounted").exists()


@pytest.mark.tier("release")
def test_rolling_restart_from_upstream_and_back_changes_no_setting():
    def roll(kind):
        for member in cluster.members:
            member.stop()
            member.kind, member.initial_cluster_state = kind, "existing"
            member.start()

    with automatic() as cluster:
        for member in cluster.members:
            member.kind, member.initial_cluster_state = "upstream", "new"
        cluster.puts(cluster.start().members[0], ["data"])
        roll("quorate")
        lose_volumes(cluster.members[1])
        healed = voter_ids(cluster)
        roll("upstream")
        assert voter_ids(cluster) == healed
        read_everywhere(cluster)
