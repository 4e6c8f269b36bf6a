"""Cluster operations with upstream's etcdctl: scaling, replacing a failed member, learners and quorum loss."""

import os
import re
import shutil
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from quorate.proto.rpc_pb2 import MemberAddRequest
from tests.support.cluster import NO_RECONFIG_CHECK, Cluster, CommandError, cluster, metric_sum
from tests.support.oracle import QUORATE_ETCDUTL, run
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


@pytest.mark.tier("release")
def test_cluster_grows_from_one_member_to_five_and_shrinks_to_one() -> None:
    with cluster(["quorate"], [NO_RECONFIG_CHECK]) as made:
        made.ctl(made.members[0], "put", "a", "1")
        made.join("quorate")
        made.join("quorate")
        made.agree()
        made.retry(made.members[2], "put", "b", "2")
        made.join("quorate")
        made.join("quorate")
        made.agree()
        assert len(made.ctl_json(made.members[4], "member", "list")["members"]) == 5
        for left in (4, 3, 2, 1):
            member = made.members[0]
            made.leave(member)
            until(lambda member=member: member.process is not None and member.process.poll() is not None)
            assert member.stop() == 0
            member.close()
            made.retry(made.members[-1], "put", "left", str(left))
            made.agree()
        last = made.members[0]
        assert made.retry(last, "get", "a", "--print-value-only").strip() == "1"
        made.retry(last, "put", "c", "3")
        last.stop()
        last.start()
        assert made.ctl(last, "get", "", "--prefix", "--keys-only").split() == ["a", "b", "c", "left"]


@pytest.mark.tier("release")
def test_failed_member_is_replaced_with_member_remove_and_member_add() -> None:
    with cluster(["quorate", "quorate", "quorate"]) as made:
        made.ctl(made.members[0], "put", "a", "1")
        failed = made.members[1]
        failed.kill()
        made.leave(failed)
        new = made._make("quorate")
        output = made.retry(made.members[0], "member", "add", new.name, f"--peer-urls={new.peer_url}")
        settings = dict(line.split("=", 1) for line in output.splitlines() if line.startswith("ETCD_"))
        settings = {name: value.strip('"') for name, value in settings.items()}
        assert settings["ETCD_INITIAL_CLUSTER_STATE"] == "existing"
        new.initial_cluster = settings["ETCD_INITIAL_CLUSTER"]
        new.initial_cluster_state = settings["ETCD_INITIAL_CLUSTER_STATE"]
        made.members.append(new)
        new.start()
        made.agree()
        failed.start(wait=False)
        assert failed.process is not None
        assert failed.process.wait(20) == 0
        assert "the member has been permanently removed from the cluster" in failed.log_tail(1 << 20)
        failed.close()
        assert os.listdir(new.data_dir) == ["member"]


@pytest.mark.tier("release")
def test_member_that_lost_its_data_directory_starts_only_after_it_is_added_again() -> None:
    with cluster(["quorate", "upstream", "quorate"], [NO_RECONFIG_CHECK]) as made:
        lost = made.members[2]
        other, old_id = made.members[0], made.id_of(lost)
        lost.kill()
        shutil.rmtree(lost.data_dir)
        lost.start(wait=False)
        assert lost.process is not None
        assert lost.process.wait(20) == 1
        assert "has already been bootstrapped" in lost.log_tail()
        made.retry(other, "put", "a", "1")
        made.retry(other, "member", "remove", old_id)
        made.retry(made.members[1], "put", "a", "2")  # so that both peers have applied the removal
        lost.start(wait=False)
        lost.wait_for_log("waiting to be added")
        made.retry(other, "member", "add", lost.name, f"--peer-urls={lost.peer_url}")
        lost.wait_healthy()
        assert made.retry(lost, "get", "a").split() == ["a", "2"]


@pytest.mark.tier("release")
def test_a_learner_is_promoted_through_a_follower() -> None:
    with cluster(["quorate", "quorate"]) as made:
        member = made.join("quorate", "--learner")
        learner_id = made.id_of(member)
        with pytest.raises(CommandError, match="rpc not supported for learner"):
            made.ctl(member, "put", "a", "1")
        follower = next(one for one in made.members[:2] if one is not made.leader())
        made.retry(follower, "member", "promote", learner_id)
        made.retry(member, "put", "a", "1")
        made.agree()
        with pytest.raises(CommandError, match="can only promote a learner"):
            made.ctl(follower, "member", "promote", learner_id)


@pytest.mark.tier("release")
def test_promotion_forwarded_by_follower_checks_permissions_of_caller() -> None:
    with cluster(["quorate", "quorate"], [NO_RECONFIG_CHECK, "--bcrypt-cost=4"]) as made:
        member = made.join("quorate", "--learner")
        learner_id, leader = made.id_of(member), made.leader()
        follower = next(one for one in made.members[:2] if one is not leader)
        made.ctl(leader, "user", "add", "root:secret")
        made.ctl(leader, "user", "add", "plain:secret")
        made.ctl(leader, "user", "grant-role", "root", "root")
        made.ctl(leader, "auth", "enable")
        with pytest.raises(CommandError, match="permission denied"):
            made.ctl(follower, "--user=plain:secret", "member", "promote", learner_id)
        promote_url = f"{leader.peer_url}/members/promote/{int(learner_id, 16)}"
        for token in ("", "nonsense.1"):
            headers = {"Authorization": token} if token else {}
            with pytest.raises(urllib.error.HTTPError) as refused:
                urllib.request.urlopen(urllib.request.Request(promote_url, b"", headers), timeout=5)
            assert refused.value.code == 500
            assert refused.value.read() == b'{"message":"Internal Server Error"}'
        made.retry(follower, "--user=root:secret", "member", "promote", learner_id)
        listed = made.ctl_json(follower, "--user=root:secret", "member", "list")["members"]
        assert not any(entry.get("isLearner") for entry in listed)


def test_force_new_cluster_restarts_one_member_with_its_data() -> None:
    with cluster(["quorate", "quorate", "quorate"]) as made:
        made.ctl(made.members[0], "put", "a", "1")
        made.agree()
        for member in made.members:
            member.kill()
        last = made.members[0]
        last.flags = ["--force-new-cluster"]
        last.start()
        assert len(made.ctl_json(last, "member", "list")["members"]) == 1
        assert made.ctl(last, "get", "a", "--print-value-only").strip() == "1"
        made.ctl(last, "put", "b", "2")


@pytest.mark.tier("release")
def test_removed_member_refuses_force_new_cluster_and_suggests_working_restore_command(tmp_path: Path) -> None:
    with cluster(["quorate", "quorate"], [NO_RECONFIG_CHECK]) as made, closing(made.members[1]) as removed:
        made.ctl(made.members[0], "put", "a", "1")
        made.agree()
        made.leave(removed)
        assert removed.process is not None
        assert removed.process.wait(20) == 0
        removed.flags = ["--force-new-cluster"]
        removed.start(wait=False)
        assert removed.process.wait(20) == 1
        output = re.search(r"was removed from its cluster.*(snapshot restore .*) NEW", removed.log_tail())
        assert output is not None
        new = tmp_path / "new"
        assert run(*QUORATE_ETCDUTL, *output[1].split(), str(new)).returncode == 0
        shutil.rmtree(removed.data_dir)
        shutil.copytree(new, removed.data_dir)
        removed.flags = []
        removed.start()
        assert made.ctl(removed, "get", "a", "--print-value-only").strip() == "1"


def test_restarted_follower_receives_snapshot_while_writes_continue() -> None:
    with cluster(["quorate", "quorate", "quorate"], ["--snapshot-count=30", "--snapshot-catchup-entries=5"]) as made:
        lagging = made.followers()[0]
        lagging.kill()
        others = made.running()
        made.puts(others[0], [f"k{number}" for number in range(120)], "x" * 1000)
        lagging.start(wait=False)
        for number in range(600):
            made.puts(others[number % 2], [f"l{number}"])
            if "applied snapshot" in lagging.log_tail(1 << 20):
                break
        lagging.wait_for_log("applied snapshot")
        made.agree()
        names = [path.name for path in Path(lagging.data_dir, "member/snap").iterdir()]
        assert not [name for name in names if name.startswith("tmp")]
        lagging.kill()
        lagging.start()
        made.agree()
        with pytest.raises(CommandError):
            made.ctl(lagging, "get", "k1", "--rev=999999")


def membership_change_results(kind: str) -> dict[str, str]:
    """Try unsafe and invalid membership changes on three members, and return the result of each."""
    output: dict[str, str] = {}

    def attempt(made: Cluster, label: str, *args: str) -> None:
        done = made.members[0].etcdctl("--command-timeout=20s", "member", *args)
        output[label] = done.stderr.strip().splitlines()[-1] if done.returncode else "done"

    with cluster([kind] * 3) as made:
        first, second, third = made.members
        made.move_leader(first)
        ids = {member.name: made.id_of(member) for member in made.members}

        def accepts_changes() -> bool:
            with pytest.raises(CommandError) as raised:
                made.call(first, "Cluster/MemberAdd", MemberAddRequest(peerURLs=[second.peer_url]))
            return "already exists" in str(raised.value)

        until(accepts_changes)  # membership changes are rejected until the members have been connected for 5 s
        attempt(made, "add with a URL in use", "add", "x", f"--peer-urls={second.peer_url}")
        attempt(made, "add a fourth", "add", "m4", "--peer-urls=http://127.0.0.1:1")
        attempt(made, "add a fifth, the fourth not started", "add", "m5", "--peer-urls=http://127.0.0.1:2")
        attempt(made, "add a sixth", "add", "m6", "--peer-urls=http://127.0.0.1:3")
        listed = made.ctl_json(first, "member", "list")["members"]
        for entry in listed:
            if not entry.get("name"):
                attempt(made, f"remove {entry['peerURLs'][0]}", "remove", f"{entry['ID']:x}")
        made.ctl(first, "member", "add", "l1", "--learner", "--peer-urls=http://127.0.0.1:4")
        attempt(made, "add a second learner", "add", "l2", "--learner", "--peer-urls=http://127.0.0.1:5")
        learner = next(e for e in made.ctl_json(first, "member", "list")["members"] if e.get("isLearner"))
        attempt(made, "promote an unstarted learner", "promote", f"{learner['ID']:x}")
        attempt(made, "promote a voter", "promote", ids["m2"])
        attempt(made, "promote an unknown ID", "promote", "1234")
        attempt(made, "update an unknown ID", "update", "1234", "--peer-urls=http://127.0.0.1:6")
        attempt(made, "update to a URL in use", "update", f"{learner['ID']:x}", f"--peer-urls={second.peer_url}")
        attempt(made, "remove the learner", "remove", f"{learner['ID']:x}")
        attempt(made, "remove the learner again", "remove", f"{learner['ID']:x}")
        third.kill()
        until(lambda: metric_sum(first, "etcd_network_active_peers", Remote=ids["m3"]) == 0)
        attempt(made, "remove one of two live members", "remove", ids["m2"])
        attempt(made, "add a fourth while one is down", "add", "m7", "--peer-urls=http://127.0.0.1:7")
        attempt(made, "remove the dead member", "remove", ids["m3"])
    return {label: re.sub(r"[0-9a-f]{12,16}", "ID", text) for label, text in output.items()}


@pytest.mark.tier("release")
def test_unsafe_and_invalid_membership_changes_are_rejected_as_upstream_does() -> None:
    with ThreadPoolExecutor() as pool:
        quorate, upstream = pool.map(membership_change_results, ["quorate", "upstream"])
    assert quorate == upstream
    assert "unhealthy cluster" in quorate["add a fourth while one is down"]
    assert quorate["remove the dead member"] == "done"


def test_peer_urls_can_be_changed() -> None:
    with cluster(["quorate", "quorate", "quorate"]) as made:
        moved = made.followers()[0]
        member_id = made.id_of(moved)
        moved.stop()
        old_port, moved.peer_port = moved.peer_port, free_port()
        assert old_port != moved.peer_port
        made.retry(made.running()[0], "member", "update", member_id, f"--peer-urls={moved.peer_url}")
        moved.start()
        made.retry(moved, "put", "a", "1")
        made.agree()
