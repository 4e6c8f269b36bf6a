"""A three-member Quorate cluster serves requests, and keeps its data consistent after the loss of any one member."""

import json
import signal
import time
import urllib.request
from collections.abc import Iterator
from typing import Any

import pytest

from tests.e2e.cluster.load import Load
from tests.support.cluster import NO_RECONFIG_CHECK, Cluster, CommandError, cluster, peer_get
from tests.support.oracle import Member
from tests.support.waiting import pause, until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]  # these tests run upstream's etcdctl


@pytest.fixture(scope="module")
def three_members() -> Iterator[Cluster]:
    with cluster(["quorate", "quorate", "quorate"]) as made:
        yield made


def test_write_through_any_member_is_visible_on_all_members(three_members: Cluster) -> None:
    for member in three_members.members:
        three_members.ctl(member, "put", "from", member.name)
        for reader in three_members.members:
            assert three_members.ctl(reader, "get", "from", "--print-value-only").strip() == member.name
    three_members.agree()
    assert {three_members.status(member)["version"] for member in three_members.members} == {"3.7.4"}


def test_peer_http_endpoints_return_etcd_statuses_and_error_texts(three_members: Cluster) -> None:
    member = three_members.members[0]
    status, headers, body = peer_get(member, "/members")
    listed = json.loads(body)
    assert status == 200
    assert {entry["name"] for entry in listed} == {"m1", "m2", "m3"}
    assert listed == sorted(listed, key=lambda entry: entry["id"])
    cluster_id = headers["X-Etcd-Cluster-Id"]
    assert json.loads(peer_get(member, "/version")[2])["etcdserver"] == "3.7.4"
    assert json.loads(peer_get(member, "/raft/probing")[2])["OK"] is True
    assert peer_get(member, "/downgrade/enabled")[2] == b"false"
    assert peer_get(member, "/raft/stream/msgapp/1")[::2] == (412, b"incompatible version\n")
    request_headers = {"X-Server-Version": "3.5.1", "X-Min-Cluster-Version": "3.0.0"}
    assert peer_get(member, "/raft/stream/msgapp/1", request_headers)[::2] == (412, b"cluster ID mismatch\n")
    request_headers["X-Etcd-Cluster-ID"] = cluster_id
    assert peer_get(member, "/raft/stream/msgapp/1", request_headers)[::2] == (404, b"error sender not found\n")
    assert peer_get(member, "/raft/stream/other/1", request_headers)[::2] == (404, b"invalid path\n")
    assert peer_get(member, "/raft/stream/message/x", request_headers)[::2] == (404, b"invalid from\n")
    other = f"{listed[1]['id'] if listed[0]['name'] == 'm1' else listed[0]['id']:x}"
    request_headers["X-Raft-To"] = "1"
    assert peer_get(member, f"/raft/stream/message/{other}", request_headers)[::2] == (412, b"to field mismatch\n")
    assert peer_get(member, "/raft")[0] == 405
    assert peer_get(member, "/nothing")[0] == 404


def test_leader_exports_network_metrics_for_each_peer(three_members: Cluster) -> None:
    leader = three_members.leader()
    text = leader.get("/metrics").decode()
    metrics = dict(line.rsplit(" ", 1) for line in text.splitlines() if not line.startswith("#"))
    leader_id = three_members.id_of(leader)
    assert metrics[f'etcd_network_known_peers{{Local="{leader_id}",Remote="{leader_id}"}}'] == "1"
    for other in three_members.followers():
        ids = f'Local="{leader_id}",Remote="{three_members.id_of(other)}"'
        assert metrics[f"etcd_network_active_peers{{{ids}}}"] == "1"
        assert metrics[f"etcd_network_known_peers{{{ids}}}"] == "1"
        assert float(metrics[f'etcd_network_peer_sent_bytes_total{{To="{three_members.id_of(other)}"}}']) > 0
        assert float(metrics[f'etcd_network_peer_received_bytes_total{{From="{three_members.id_of(other)}"}}']) > 0


def test_leases_are_renewed_through_followers(three_members: Cluster) -> None:
    follower = three_members.followers()[0]
    lease = three_members.ctl(follower, "lease", "grant", "60").split()[1]
    three_members.ctl(follower, "put", "leased", "1", f"--lease={lease}")
    assert "keepalived with TTL(60)" in three_members.ctl(follower, "lease", "keep-alive", "--once", lease)
    found = three_members.ctl_json(follower, "lease", "timetolive", lease, "--keys")
    assert found["granted-ttl"] == 60
    assert 50 <= found["ttl"] <= 60
    assert found["keys"] == ["bGVhc2Vk"]
    three_members.ctl(follower, "lease", "revoke", lease)
    assert three_members.ctl(three_members.members[0], "get", "leased") == ""


def test_move_leader_transfers_leadership(three_members: Cluster) -> None:
    target = three_members.followers()[0]
    three_members.ctl(three_members.leader(), "move-leader", three_members.id_of(target))
    assert three_members.leader() is target


def test_leader_transfers_leadership_on_sigterm(three_members: Cluster) -> None:
    leader = three_members.leader()
    others = [member for member in three_members.running() if member is not leader]
    transfer_message = "received MsgTimeoutNow from"
    before = sum(member.log_tail(1 << 20).count(transfer_message) for member in others)
    assert leader.stop() == -signal.SIGTERM
    three_members.retry(others[0], "put", "after", "stop")
    after = sum(member.log_tail(1 << 20).count(transfer_message) for member in others)
    assert after == before + 1, "the leader did not transfer leadership"
    leader.start()
    three_members.agree()


def test_leader_hands_over_before_its_clients_have_drained(three_members: Cluster) -> None:
    leader = three_members.leader()
    follower, leader_id = three_members.followers()[0], three_members.raft_status(leader).leader
    with urllib.request.urlopen(f"{leader.url}/v3/watch", b'{"create_request":{"key":"aw=="}}', timeout=30) as watch:
        assert b"created" in watch.readline()
        leader.process.send_signal(signal.SIGTERM)
        until(lambda: three_members.raft_status(follower).leader not in (0, leader_id))
        three_members.retry(follower, "put", "k", "during the drain")
        assert b"events" in watch.readline()
    leader.stop()
    leader.start()
    three_members.agree()


def test_no_acknowledged_write_is_lost_when_leaders_are_killed(three_members: Cluster) -> None:
    with Load(three_members) as load:
        for _ in range(2):
            leader = three_members.leader()
            leader.kill()
            load.resumed(time.monotonic())
            leader.start()
    assert load.longest_outage_s() < 5


def test_paused_leader_is_replaced_and_rejoins_when_resumed(three_members: Cluster) -> None:
    leader = three_members.leader()
    assert leader.process is not None
    pause(leader.process.pid)
    try:
        others = [member for member in three_members.members if member is not leader]
        three_members.retry(others[0], "--command-timeout=1s", "put", "frozen", "1")
    finally:
        leader.process.send_signal(signal.SIGCONT)
    three_members.retry(leader, "put", "thawed", "1")
    three_members.agree()


def test_a_minority_serves_only_serializable_reads(three_members: Cluster) -> None:
    survivor, *others = three_members.members
    three_members.ctl(survivor, "put", "known", "1")
    three_members.agree()
    for member in others:
        member.kill()
    with pytest.raises(CommandError, match=r"timed out|deadline exceeded|no leader"):
        three_members.ctl(survivor, "--command-timeout=1s", "put", "lost", "1")
    with pytest.raises(CommandError, match=r"timed out|deadline exceeded|no leader"):
        three_members.ctl(survivor, "--command-timeout=1s", "get", "known")
    assert three_members.ctl(survivor, "get", "known", "--consistency=s").split() == ["known", "1"]
    for member in others:
        member.start(wait=False)
    three_members.retry(survivor, "put", "again", "1")
    three_members.agree()


def test_cluster_keeps_its_data_after_all_members_are_killed(three_members: Cluster) -> None:
    three_members.ctl(three_members.members[0], "put", "before", "the end")
    for member in three_members.members:
        member.kill()
    for member in three_members.members:
        member.start(wait=False)
    assert three_members.retry(three_members.members[0], "get", "before", "--print-value-only").strip() == "the end"
    until(lambda: len(three_members.ctl_json(three_members.members[0], "member", "list")["members"]) == 3)
    three_members.agree()


def test_restarted_removed_member_logs_that_its_data_directory_must_be_removed() -> None:
    with cluster(["quorate", "quorate", "quorate"], [NO_RECONFIG_CHECK]) as made:
        removed = made.followers()[0]
        removed.stop()
        made.leave(removed)
        for _ in range(2):
            removed.start(wait=False)
            assert removed.process is not None
            assert removed.process.wait(20) == 0
            warnings = [line["msg"] for line in log_lines(removed) if line["level"] == "warn"][-2:]
            assert warnings == ["server error", "data-dir used by this member must be removed"]
        removed.close()


def test_cluster_id_mismatch_is_logged_once_with_both_ids() -> None:
    """The two members get different cluster IDs, because their --initial-cluster-token differs."""
    first, second = Member("quorate", name="m1"), Member("quorate", name="m2")
    members = {"m1": first, "m2": second}
    try:
        for name, member in members.items():
            member.initial_cluster = ",".join(f"{each.name}={each.peer_url}" for each in members.values())
            member.flags = [f"--initial-cluster-token=token-of-{name}"]
        # Each member bootstraps alone, because an empty member would wait for a peer with another cluster ID.
        first.start(wait=False)
        first.wait_for_log("starting local member")
        first.kill()
        second.start(wait=False)
        second.wait_for_log("starting local member")
        first.start(wait=False)
        texts = ("request cluster ID mismatch", "request sent was ignored by remote peer due to cluster ID mismatch")
        until(lambda: all(logged(member, text) for member in members.values() for text in texts))
        receiver = logged(first, texts[0])[0]
        sender = logged(second, texts[1])[0]
        assert receiver["remote-peer-cluster-id"] == sender["local-member-cluster-id"]
        assert receiver["local-member-cluster-id"] == sender["remote-peer-cluster-id"]
        assert receiver["remote-peer-server-name"] == sender["local-member-id"]
        assert (receiver.get("error"), sender["error"]) == (None, "cluster ID mismatch")
        assert receiver["remote-peer-urls"] == [second.peer_url]
        assert sender["remote-peer-urls"] == [first.peer_url]
        assert len(logged(first, texts[0])) == len(logged(second, texts[1])) == 1
    finally:
        first.close()
        second.close()


def log_lines(member: Member) -> list[dict[str, Any]]:
    return [json.loads(line) for line in member.log().splitlines()]


def logged(member: Member, text: str) -> list[dict[str, Any]]:
    return [line for line in log_lines(member) if line["msg"] == text]
