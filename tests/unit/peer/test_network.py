"""Tests of the peer network, with three members that exchange real HTTP bytes over simulated connections and time."""

import errno
import tracemalloc
from collections import Counter
from collections.abc import Callable
from functools import partial

import pytest

from quorate.errors import MEMBER_NOT_FOUND, RESOURCE_EXHAUSTED, TIMEOUT, RpcError
from quorate.interfaces import File, NullLog
from quorate.membership.member import Member, hex_id
from quorate.peer.exchange import Field, request_of
from quorate.peer.handler import PeerHandler
from quorate.peer.snapreceive import QUEUED_WRITES
from quorate.peer.snapsend import SILENCE_NS as SNAPSHOT_SILENCE_NS
from quorate.peer.stream import MAX_QUEUED_BYTES, PROPOSAL_QUEUE_BYTES
from quorate.proto.lease_pb2 import LeaseInternalRequest, LeaseInternalResponse
from quorate.proto.membership_pb2 import Attributes, ClusterMemberAttrSetRequest
from quorate.proto.rpc_pb2 import (
    AuthRoleAddRequest,
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
    PutRequest,
    RangeRequest,
    RangeResponse,
)
from quorate.raft.codec import encode_message
from quorate.raft.types import MSG_APP, MSG_SNAP, MSG_VOTE, NO_LIMIT, ConfState, Message, Snapshot
from quorate.sched.limits import Limits
from quorate.sched.thresholds import thresholds
from quorate.server.core import Server
from quorate.server.shared.entry import AUTH_ROLE_ADD, CLUSTER_MEMBER_ATTR_SET, PUT
from quorate.server.shared.lease_lists import LeaseView
from quorate.server.shared.peer_hash import PeerHash
from quorate.storage.bolt.db import Db
from quorate.wire.endpoint import TransportStats
from quorate.wire.http1 import Http1Connection
from quorate.wire.web import FunctionHandler, HttpReply, HttpRequest
from tests.support.fakes.disk import OpenFile, SimDisk
from tests.support.fakes.loop import MS, SECOND
from tests.support.node import Answer
from tests.support.peer_cluster import NAMES, PeerCluster


@pytest.fixture
def cluster() -> PeerCluster:
    cluster = PeerCluster()
    cluster.leader()
    cluster.loop.advance(6 * SECOND)
    return cluster


def test_each_pair_of_members_uses_four_streams(cluster: PeerCluster) -> None:
    leader = cluster.leader()
    follower = next(name for name in NAMES if name != leader)
    cluster.wait(*[cluster.put(name, b"k%d" % number) for number in range(20) for name in (leader, follower)])
    cluster.loop.advance(SECOND)
    assert cluster.converged()
    for network in cluster.networks.values():
        for peer in network.peers.values():
            assert peer.apps.attached
            assert peer.messages.attached
            assert peer.active_since_ns > 0
            assert str(peer.version) == "3.7.4"
            assert sum(peer.stats.rtt_seconds.counts) > 0
    # The leader has one more connection to each follower, on which it compares their data.
    pairs = Counter(leader in conn.ends for conn in cluster.connections if not conn.disconnected)
    assert pairs == {False: 4, True: 2 * 5}


class Warnings(NullLog):
    """A logger that records each warning of the peer prober, with the simulated time in seconds since the start."""

    def __init__(self) -> None:
        self.cluster: PeerCluster | None = None
        self.records: list[tuple[float, str, dict[str, object]]] = []

    def warn(self, caller: str, msg: str, **fields: object) -> None:
        if caller == "rafthttp/probing_status.go":
            assert self.cluster is not None
            self.records.append((self.cluster.loop.now_ns / SECOND - 1000, msg, fields))


def prober_warnings(prepare: Callable[[PeerCluster], None], seconds: int) -> list[tuple[float, str, dict[str, object]]]:
    """Run a new cluster for `seconds`, and return the warnings that member m1 logs when it probes member m3."""
    log = Warnings()
    log.cluster = cluster = PeerCluster(log=log)
    prepare(cluster)
    cluster.loop.advance(seconds * SECOND)
    last = hex_id(cluster.servers["m3"].member_id)
    return [record for record in log.records if record[2]["remote-peer-id"] == last]


def test_prober_logs_why_a_peer_is_unreachable() -> None:
    def partition(cluster: PeerCluster) -> None:
        cluster.partitioned = {"m3"}

    warnings = prober_warnings(partition, 12)
    assert [at for at, _, _ in warnings] == [1, 6, 11]
    for _, msg, fields in warnings:
        assert msg == "prober detected unhealthy status"
        assert fields == {
            "round-tripper-name": "ROUND_TRIPPER_RAFT_MESSAGE",
            "remote-peer-id": fields["remote-peer-id"],
            "rtt": "0s",
            "error": "connection refused",
        }


def test_prober_logs_unexpected_http_status() -> None:
    def return_404(cluster: PeerCluster) -> None:
        cluster.probe_status = 404

    error = "got unexpected HTTP status code 404 Not Found from http://m3:2380/raft/probing"
    assert [fields["error"] for _, _, fields in prober_warnings(return_404, 2)] == [error]


@pytest.mark.parametrize(("behind_ms", "reported"), [(0, []), (-5000, []), (900, []), (1500, ["1.499"])])
def test_prober_logs_clock_drift_when_peer_is_over_one_second_behind(behind_ms: int, reported: list[str]) -> None:
    def set_clock_lag(cluster: PeerCluster) -> None:
        cluster.clock_lag_ns = behind_ms * MS

    warnings = prober_warnings(set_clock_lag, 20)
    assert [msg for _, msg, _ in warnings] == ["prober found high clock drift"] * len(reported)
    for (_, _, fields), drift in zip(warnings, reported, strict=True):
        assert str(fields["clock-drift"]).startswith(drift)
        assert "error" not in fields


def test_partitioned_member_catches_up_from_a_snapshot(cluster: PeerCluster) -> None:
    leader = cluster.leader()
    isolated = next(name for name in NAMES if name != leader)
    cluster.partitioned = {isolated}
    for conn in cluster.connections:
        conn.pump()
    for number in range(200):
        cluster.wait(cluster.put(leader, b"k%d" % number))
        cluster.loop.advance(5 * MS)
    assert cluster.networks[leader].active_since_ns(cluster.servers[isolated].member_id) == 0
    role, added = AuthRoleAddRequest(name="r"), Answer()
    cluster.servers[leader].proposer.submit_auth(AUTH_ROLE_ADD, role, role.SerializeToString(), added)
    cluster.wait(added)
    cluster.partitioned = set()
    cluster.loop.run_until(cluster.converged)
    sent = cluster.networks[leader].snapshots_sent[cluster.servers[isolated].member_id]
    assert (sent.success, sent.inflights) == (1, 0)
    received = cluster.networks[isolated].snapshots_received[cluster.servers[leader].member_id]
    assert (received.success, received.inflights) == (1, 0)
    assert cluster.servers[isolated].store.current_rev == cluster.servers[leader].store.current_rev
    assert cluster.servers[isolated].auth.roles() == ["r"]
    names = cluster.disks[isolated].list_dir("d/member/snap")
    assert not [name for name in names if name.startswith("tmp") or name.endswith(".snap.db")]
    cluster.wait(cluster.put(isolated, b"after"))


def test_member_serves_serializable_reads_while_loading_a_snapshot(cluster: PeerCluster) -> None:
    leader = cluster.leader()
    isolated = next(name for name in NAMES if name != leader)
    lagging = cluster.servers[isolated]
    lagging.config.load_slice = 3
    cluster.wait(cluster.put(leader, b"k", b"old"))
    cluster.loop.run_until(cluster.converged)
    old_rev = lagging.store.current_rev
    cluster.partitioned = {isolated}
    for conn in cluster.connections:
        conn.pump()
    for number in range(200):
        cluster.wait(cluster.put(leader, b"k%d" % number))
        cluster.loop.advance(5 * MS)
    cluster.wait(cluster.put(leader, b"k", b"new"))
    cluster.partitioned = set()
    seen: list[tuple[int, bytes]] = []

    def loading() -> bool:
        incoming = lagging.snapshots._received
        return bool(incoming) and incoming[0].loading is not None and not lagging.backend.adopting

    cluster.loop.run_until(loading)

    def read() -> None:
        """Read the key once in each event-loop iteration until the snapshot is loaded."""
        answer = Answer()
        lagging.reads.range(RangeRequest(key=b"k", serializable=True), answer)
        assert answer.response is not None
        found = RangeResponse.FromString(answer.response)
        seen.append((found.header.revision, found.kvs[0].value))
        if loading():
            cluster.loop.soon(read)

    read()
    cluster.loop.run_until(lambda: lagging.snapshots.installs == 0)
    cluster.loop.run_until(cluster.converged)
    assert len(seen) > 60
    assert set(seen) == {(old_rev, b"old")}
    read()
    assert seen[-1] == (cluster.servers[leader].store.current_rev, b"new")


@pytest.mark.tier("ci")
def test_member_counts_toward_quorum_while_installing_a_snapshot(cluster: PeerCluster) -> None:
    leader = cluster.leader()
    isolated, other = [name for name in NAMES if name != leader]
    lagging = cluster.servers[isolated]
    cluster.partitioned = {isolated}
    for conn in cluster.connections:
        conn.pump()
    for number in range(200):
        cluster.wait(cluster.put(leader, b"k%d" % number))
        cluster.loop.advance(5 * MS)
    cluster.partitioned = set()
    cluster.loop.run_until(lambda: lagging.snapshots.installs == 1)
    cluster.loop.work_ns = 3 * SECOND  # each storage job of the snapshot install now takes 3 s
    cluster.partitioned = {other}
    cluster.wait(*[cluster.put(leader, b"meanwhile%d" % number) for number in range(3)])
    assert lagging.snapshots.installs == 1
    assert lagging.applier.applied_index < 200 < lagging.raft.committed_index
    cluster.loop.run_until(lambda: lagging.snapshots.installs == 0)
    assert cluster.servers[leader].raft.leading
    cluster.loop.run_until(lambda: lagging.applier.applied_index == cluster.servers[leader].applier.applied_index)
    assert lagging.store.range(b"meanwhile", b"meanwhile9", 0, 0, True).count == 3


def delay_first_job(cluster: PeerCluster, monkeypatch: pytest.MonkeyPatch, name: str) -> list[Callable[[], None]]:
    """Delay the first storage job whose function or class is called `name`.

    Return a list that will receive a callback to start the delayed job.
    """
    held: list[Callable[[], None]] = []
    work = cluster.loop.work

    def hold(job: Callable[[], object], done: Callable[[object, BaseException | None], None]) -> None:
        names = (type(getattr(job, "__self__", None)).__name__, getattr(getattr(job, "func", None), "__name__", ""))
        if not held and name in names:
            held.append(partial(work, job, done))
        else:
            work(job, done)

    monkeypatch.setattr(cluster.loop, "work", hold)
    return held


@pytest.mark.tier("ci")
def test_member_counts_toward_quorum_when_more_snapshots_arrive_during_an_install(
    cluster: PeerCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader = cluster.leader()
    isolated, other = [name for name in NAMES if name != leader]
    lagging = cluster.servers[isolated]
    held = delay_first_job(cluster, monkeypatch, "_move_into_place")  # for the first snapshot's database
    for installs in (1, 2, 3):
        cluster.partitioned = {isolated}
        for conn in cluster.connections:
            conn.pump()
        for number in range(200):
            cluster.wait(cluster.put(leader, b"k%d" % number))
            cluster.loop.advance(5 * MS)
        cluster.partitioned = set()
        cluster.loop.run_until(lambda installs=installs: lagging.snapshots.installs == installs)
    cluster.partitioned = {other}
    cluster.wait(*[cluster.put(leader, b"meanwhile%d" % number) for number in range(3)])
    assert lagging.applier.applied_index < 200 < 600 < lagging.raft.committed_index
    held[0]()
    cluster.loop.run_until(lambda: lagging.snapshots.installs == 0)
    assert cluster.servers[leader].raft.leading
    cluster.partitioned = set()
    cluster.loop.run_until(cluster.converged)
    assert lagging.store.range(b"meanwhile", b"meanwhile9", 0, 0, True).count == 3


def test_member_catches_up_when_second_snapshot_arrives_while_first_is_being_saved(
    cluster: PeerCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader = cluster.servers[cluster.leader()]
    lagging = cluster.servers[next(name for name in NAMES if name != leader.config.name)]
    held = delay_first_job(cluster, monkeypatch, "save_received")  # delay saving the first snapshot
    cluster.partitioned = {lagging.config.name}
    for conn in cluster.connections:
        conn.pump()
    for number in range(200):
        cluster.wait(cluster.put(leader.config.name, b"k%d" % number))
        cluster.loop.advance(5 * MS)
    cluster.partitioned = set()
    cluster.loop.run_until(lambda: bool(held))
    cluster.wait(cluster.put(leader.config.name, b"more"))
    first = lagging.node.raft.log.committed
    again = Message(MSG_SNAP, lagging.member_id, leader.member_id, leader.raft.term)
    # Send a second snapshot, as the leader would if the response to the first snapshot had been lost.
    cluster.networks[leader.config.name].send([again])
    cluster.loop.run_until(lambda: lagging.node.raft.log.committed > first)
    held[0]()
    cluster.loop.run_until(cluster.converged)
    assert lagging.snapshots.installs == 0


def test_member_becomes_ready_when_its_published_attributes_arrive_in_a_snapshot(cluster: PeerCluster) -> None:
    leader = cluster.servers[cluster.leader()]
    isolated = next(name for name in NAMES if name != leader.config.name)
    stopped: list[bool] = []
    cluster.servers[isolated].stop(lambda: stopped.append(True))
    cluster.loop.run_until(lambda: bool(stopped))
    for number in range(200):
        cluster.wait(cluster.put(leader.config.name, b"k%d" % number))
    cluster.loop.advance(SECOND)
    before = leader.applier.applied_index
    # Block the leader's backend commits. This delays sending the snapshot, which needs a commit first.
    leader.backend.hold()
    cluster.boot(isolated)
    cluster.loop.run_until(lambda: leader.applier.applied_index > before)
    leader.backend.release()
    again = cluster.servers[isolated]
    started_ns = cluster.loop.now_ns
    cluster.loop.run_until(lambda: again.members.published)
    assert again.applier.applied_index >= leader.applier.applied_index > before
    assert cluster.loop.now_ns - started_ns < SECOND


def test_snapshot_updates_member_names_and_peer_urls(cluster: PeerCluster) -> None:
    leader = cluster.leader()
    isolated = next(name for name in NAMES if name != leader)
    server, other = cluster.servers[leader], cluster.servers[isolated]
    added: list[Member | None] = []
    server.members.add(["http://new:2380"], True, lambda member, _: added.append(member))
    cluster.loop.run_until(lambda: bool(added))
    member = added[0]
    assert member is not None
    cluster.loop.run_until(lambda: member.id in other.cluster.members)
    cluster.partitioned = {isolated}
    for conn in cluster.connections:
        conn.pump()
    updated: list[RpcError | None] = []
    server.members.update(member.id, ["http://moved:2380"], updated.append)
    cluster.loop.run_until(lambda: updated == [None])
    attributes = Attributes(name="new", client_urls=["http://new:2379"])
    published = ClusterMemberAttrSetRequest(member_ID=member.id, member_attributes=attributes)
    server.proposer.propose(CLUSTER_MEMBER_ATTR_SET, published, lambda _: None)
    for number in range(200):
        cluster.wait(cluster.put(leader, b"k%d" % number))
        cluster.loop.advance(5 * MS)
    cluster.partitioned = set()
    cluster.loop.run_until(cluster.converged)
    assert cluster.networks[leader].snapshots_sent[other.member_id].success == 1
    known = other.cluster.members[member.id]
    assert (known.name, known.peer_urls) == ("new", ["http://moved:2380"])


def test_stalled_stream_is_closed_after_write_timeout_and_reconnects(cluster: PeerCluster) -> None:
    leader = cluster.leader()
    stalled = next(name for name in NAMES if name != leader)
    peer = cluster.networks[leader].peers[cluster.servers[stalled].member_id]
    cluster.stalled = {stalled}
    cluster.loop.advance(peer._identity.write_timeout_ns + 3 * SECOND)
    assert not peer.messages.attached
    assert peer.active_since_ns == 0
    assert peer.stats.sent_failures > 0
    cluster.stalled = set()
    cluster.loop.run_until(lambda: peer.messages.attached and peer.apps.attached)
    cluster.wait(cluster.put(stalled, b"again"))


@pytest.mark.tier("release")
def test_send_queue_to_stalled_follower_does_not_overflow(cluster: PeerCluster) -> None:
    leader = cluster.leader()
    slow = next(name for name in NAMES if name != leader)
    peer = cluster.networks[leader].peers[cluster.servers[slow].member_id]
    for disk in cluster.disks.values():
        # To speed up the test, keep the simulated disk from recording the writes that it needs for power failures.
        disk.lose_writes = 1 << 60
    cluster.stalled = {slow}
    value = bytes(1_500_000)
    for number in range(MAX_QUEUED_BYTES // len(value) + 5):
        cluster.wait(cluster.put(leader, b"k%d" % number, value))
    cluster.stalled = set()
    cluster.loop.run_until(cluster.converged)
    assert peer.stats.sent_failures == 0


def test_a_large_put_through_a_slow_follower_keeps_the_leader_connected(cluster: PeerCluster) -> None:
    leader = cluster.leader()
    slow, isolated = [name for name in NAMES if name != leader]
    term = cluster.servers[leader].raft.term
    cluster.partitioned = {isolated}
    cluster.speed = 10_000
    cluster.loop.advance(100 * MS)
    started_ns = cluster.loop.now_ns
    cluster.wait(cluster.put(slow, b"k", bytes(200_000)))
    assert cluster.loop.now_ns - started_ns > 3 * SECOND
    assert cluster.servers[leader].raft.leading
    assert cluster.servers[leader].raft.term == term


def burst(cluster: PeerCluster, requester: Server) -> list[Answer]:
    """Send two batches of puts to a follower. Together they exceed the follower's send queue to the leader."""
    requester.raft.proposals.admission.window.size = 1 << 40  # as if it had grown, so the burst reaches the network
    value = bytes(1 << 20)
    first = [
        cluster.put(requester.config.name, b"k%d" % number, value)
        for number in range(MAX_QUEUED_BYTES // len(value) + 1)
    ]
    cluster.loop.advance(5 * MS)
    more = [cluster.put(requester.config.name, b"more%d" % number, value) for number in range(5)]
    cluster.loop.advance(5 * MS)
    return first + more


@pytest.mark.tier("release")
def test_writes_through_a_follower_wait_for_queue_capacity(cluster: PeerCluster) -> None:
    leader = cluster.leader()
    requester = cluster.servers[next(name for name in NAMES if name != leader)]
    peer = cluster.networks[requester.config.name].peers[cluster.servers[leader].member_id]
    for disk in cluster.disks.values():
        # To speed up the test, keep the simulated disk from recording the writes that it needs for power failures.
        disk.lose_writes = 1 << 60
    cluster.stalled = {leader}
    answers = burst(cluster, requester)
    assert PROPOSAL_QUEUE_BYTES < peer.apps._queued <= PROPOSAL_QUEUE_BYTES + thresholds().proposed_bytes
    cluster.stalled = set()
    cluster.wait(*answers)
    assert peer.stats.sent_failures == 0


@pytest.mark.tier("ci")
def test_writes_waiting_for_queue_capacity_go_to_the_new_leader(cluster: PeerCluster) -> None:
    old = cluster.leader()
    requester = cluster.servers[next(name for name in NAMES if name != old)]
    for disk in cluster.disks.values():
        disk.lose_writes = 1 << 60
    cluster.stalled = {old}
    answers = burst(cluster, requester)
    cluster.loop.run_until(lambda: all(answer.done for answer in answers))
    lost = sum(answer.error is not None for answer in answers)
    assert lost << 20 <= PROPOSAL_QUEUE_BYTES + thresholds().proposed_bytes, (
        "only writes sent to the old leader may fail"
    )


def test_caller_waiting_for_queue_capacity_is_notified_when_connection_closes(cluster: PeerCluster) -> None:
    leader = cluster.leader()
    requester = cluster.servers[next(name for name in NAMES if name != leader)]
    network, leader_id = cluster.networks[requester.config.name], cluster.servers[leader].member_id
    reported: list[bool] = []
    assert network.has_capacity(leader_id, lambda: reported.append(True))
    cluster.stalled = {leader}
    burst(cluster, requester)
    assert not network.has_capacity(leader_id, lambda: reported.append(True))
    assert not reported
    cluster.stalled = set()
    cluster.partitioned = {leader}
    for conn in list(cluster.connections):
        conn.disconnected = True
        conn.dialled.lost()
        conn.server.lost()
    assert reported == [True]


@pytest.mark.parametrize(
    ("limit", "database", "kept"), [(1 << 20, 0, True), (10_000, 0, False), (10_000, 1 << 20, True)]
)
def test_leader_retains_raft_log_for_lagging_follower_up_to_a_size_limit(
    cluster: PeerCluster, limit: int, database: int, kept: bool
) -> None:
    leader = cluster.servers[cluster.leader()]
    slow = next(name for name in NAMES if name != leader.config.name)
    cluster.wait(cluster.put(leader.config.name, b"large", bytes(database)))
    cluster.loop.run_until(cluster.converged)
    cluster.loop.advance(200 * MS)
    leader.config.snapshot_log_bytes = limit
    cluster.stalled = {slow}
    for number in range(300):
        cluster.wait(cluster.put(leader.config.name, b"k%d" % number))
        cluster.loop.advance(5 * MS)
    storage = leader.snapshots._storage
    known = leader.node.status().progress[cluster.servers[slow].member_id].match
    assert storage.snapshot().index > known + 200
    assert (storage.first_index() <= known + 1) == kept
    assert storage.held_bytes == sum(
        len(entry.data or b"") for entry in storage.entries(storage.first_index(), storage.last_index() + 1, NO_LIMIT)
    )
    cluster.stalled = set()
    cluster.loop.run_until(cluster.converged)


def test_entries_that_wait_for_a_slow_link_are_not_queued_again(cluster: PeerCluster) -> None:
    leader = cluster.servers[cluster.leader()]
    slow = cluster.servers[next(name for name in NAMES if name != leader.config.name)]
    peer = cluster.networks[leader.config.name].peers[slow.member_id]
    cluster.loop.run_until(cluster.converged)
    cluster.stalled = {slow.config.name}
    cluster.wait(cluster.put(leader.config.name, b"k", bytes(1 << 20)))
    storage = leader.snapshots._storage
    last = storage.last_index()
    queued = peer.apps._queued
    assert queued > 900_000
    again = Message(MSG_APP, slow.member_id, leader.member_id, leader.raft.term, leader.raft.term, last - 1)
    again.entries = storage.entries(last, last + 1, NO_LIMIT)
    for _ in range(100):  # Raft resends unacknowledged entries with each heartbeat
        peer.send(again)
        peer.flush()
    assert peer.apps._queued == queued
    assert peer.stats.sent_failures == 0
    cluster.wait(cluster.put(leader.config.name, b"next"))
    assert peer.apps._queued > queued
    cluster.stalled = set()
    cluster.loop.run_until(cluster.converged)


def test_resent_append_queues_only_entries_that_are_not_queued_yet(cluster: PeerCluster) -> None:
    leader = cluster.servers[cluster.leader()]
    slow = cluster.servers[next(name for name in NAMES if name != leader.config.name)]
    peer = cluster.networks[leader.config.name].peers[slow.member_id]
    cluster.loop.run_until(cluster.converged)
    cluster.stalled = {slow.config.name}
    cluster.wait(cluster.put(leader.config.name, b"k", bytes(200_000)))
    leader.raft.report_unreachable(slow.member_id)  # Raft now resends everything after the last acknowledged entry
    sent = peer.stats.sent_bytes
    cluster.wait(cluster.put(leader.config.name, b"next"))
    assert peer.apps._index == leader.snapshots._storage.last_index()
    assert peer.stats.sent_bytes < sent + 10_000
    cluster.stalled = set()
    cluster.loop.run_until(cluster.converged)


def test_timed_out_proposals_count_toward_the_uncommitted_size_limit() -> None:
    cluster = PeerCluster(100_000)
    leader = cluster.leader()
    cluster.loop.advance(6 * SECOND)
    server = cluster.servers[leader]
    cluster.stalled = set(NAMES) - {leader}
    for _ in range(5):
        answers = [cluster.put(leader, b"k", bytes(10_000)) for _ in range(20)]
        cluster.loop.advance(20 * MS)
        assert not any(answer.done for answer in answers)
        assert 90_000 < server.node.raft.uncommitted_size <= 200_000
        server.raft.proposals.fail_all(TIMEOUT)  # simulate a timeout of all pending proposals
    assert server.raft.leading
    accepted = server.node.raft.uncommitted_size // 10_000
    waiting = cluster.put(leader, b"k", bytes(50_000))
    cluster.stalled = set()
    cluster.wait(waiting)
    assert (waiting.error, server.store.current_rev) == (None, 2 + accepted)
    cluster.loop.run_until(lambda: server.node.raft.uncommitted_size == 0)


def test_only_removed_member_exits_when_its_replacement_reuses_its_url(cluster: PeerCluster) -> None:
    leader = cluster.leader()
    replaced = next(name for name in NAMES if name != leader)
    reported: list[str] = []
    for name, server in cluster.servers.items():
        server.on_removed = lambda name=name: reported.append(name)  # type: ignore[misc]
    outcomes: list[object] = []
    cluster.servers[leader].members.remove(cluster.servers[replaced].member_id, outcomes.append)
    cluster.loop.run_until(lambda: len(outcomes) == 1)
    cluster.servers[leader].members.add(cluster.urls[replaced], False, lambda *added: outcomes.append(added[1]))
    cluster.loop.run_until(lambda: len(outcomes) == 2)
    assert outcomes == [None, None]
    newcomer = next(one for one in cluster.networks[leader].peers.values() if not one.version)
    # Messages to the new member fail, because the removed member is still listening at the same URL.
    cluster.loop.run_until(lambda: newcomer.stats.sent_failures > 10)
    assert reported == [replaced]


@pytest.mark.parametrize("kind", [MSG_VOTE, MSG_SNAP])
@pytest.mark.parametrize(
    ("status", "text", "exits"),
    [
        (403, "cannot process message from removed member", True),
        (403, "cannot process message to mismatch member", False),
        (403, "forbidden", False),
        (500, "error processing raft message", False),
    ],
)
def test_a_member_exits_only_on_an_explicit_removal_response(
    cluster: PeerCluster, status: int, text: str, exits: bool, kind: int
) -> None:
    network = cluster.networks["m1"]
    answers: list[bytes] = []

    def answer(request: HttpRequest, reply: HttpReply) -> None:
        answers.append(request.path())
        reply.respond(status, [], text.encode())

    cluster.handlers["foreign"] = FunctionHandler(answer)
    network.add_remote(77, ["http://foreign:2380"])
    network.send([Message(kind, 77, network.identity.member_id, 1)])
    cluster.loop.run_until(lambda: bool(answers))
    cluster.loop.advance(SECOND)
    assert network.removal_reporters() == ({77} if exits else set())


def test_connected_peer_stays_active_when_sending_it_a_snapshot_fails(cluster: PeerCluster) -> None:
    leader = cluster.leader()
    network = cluster.networks[leader]
    peer = next(iter(network.peers.values()))
    since_ns = peer.active_since_ns
    peer.post_failed(peer.url(), "unexpected http status 500")
    assert peer.active_since_ns == since_ns > 0


def test_snapshot_transfer_is_aborted_when_the_receiver_is_removed(cluster: PeerCluster) -> None:
    leader = cluster.leader()
    isolated = next(name for name in NAMES if name != leader)
    network, server = cluster.networks[leader], cluster.servers[leader]
    away_id = cluster.servers[isolated].member_id
    network.send([Message(MSG_SNAP, away_id, server.member_id, 1)])
    cluster.loop.run_until(lambda: bool(network._sends))
    cluster.stalled = {isolated}
    outcomes: list[object] = []
    server.members.remove(away_id, outcomes.append)
    cluster.loop.run_until(lambda: bool(outcomes))
    cluster.loop.advance(SECOND)
    assert outcomes == [None]
    assert network.snapshots_sent[away_id].inflights == 0


def test_stalled_snapshot_transfer_times_out_and_closes_its_read_transaction(cluster: PeerCluster) -> None:
    leader = cluster.leader()
    isolated = next(name for name in NAMES if name != leader)
    network, server = cluster.networks[leader], cluster.servers[leader]
    away_id = cluster.servers[isolated].member_id
    before = server.backend.open_read_txs
    network.send([Message(MSG_SNAP, away_id, server.member_id, 1)])
    cluster.loop.run_until(lambda: any(send.sent_bytes for send in network._sends))
    cluster.stalled = {isolated}
    cluster.loop.advance(SNAPSHOT_SILENCE_NS)
    assert len(network._sends) == 1
    assert server.backend.open_read_txs > before
    cluster.loop.advance(2 * SECOND)
    assert not network._sends
    assert server.backend.open_read_txs == before
    stats = network.snapshots_sent[away_id]
    assert (stats.inflights, stats.failures) == (0, 1)


def test_http_410_means_member_was_removed_only_if_cluster_id_matches(cluster: PeerCluster) -> None:
    network = cluster.networks["m1"]
    headers: list[Field] = []
    paths: list[bytes] = []

    def gone(request: HttpRequest, reply: HttpReply) -> None:
        paths.append(request.path())
        reply.respond(410, headers, b"gone\n")

    cluster.handlers["proxy"] = FunctionHandler(gone)
    network.add_peer(77, ["http://proxy:2380"])
    cluster.loop.run_until(lambda: len(paths) > 3)
    assert not network.removal_reporters()
    headers.append((b"X-Etcd-Cluster-ID", network.identity.cluster_text))
    cluster.loop.run_until(lambda: network.removal_reporters() == {77})


def test_peer_requests_are_validated_in_the_same_order_as_in_etcd(cluster: PeerCluster) -> None:
    other = cluster.networks["m2"].identity
    own = cluster.servers["m1"].member_id
    vote = Message(MSG_VOTE, own, other.member_id, 1)
    body = encode_message(vote)
    bare: list[Field] = [(b"X-Server-Version", b"3.5.1"), (b"X-Min-Cluster-Version", b"3.0.0")]
    assert cluster.ask("m1", b"GET", "/raft", other.headers, b"") == (405, b"Method Not Allowed\n")
    assert cluster.ask("m1", b"POST", "/raft", [], body) == (412, b"incompatible version\n")
    too_new = [(b"X-Server-Version", b"9.0.0"), (b"X-Min-Cluster-Version", b"9.0.0")]
    assert cluster.ask("m1", b"POST", "/raft", too_new, body) == (412, b"incompatible version\n")
    assert cluster.ask("m1", b"POST", "/raft", bare, body) == (412, b"cluster ID mismatch\n")
    assert cluster.ask("m1", b"POST", "/raft", other.headers, b"\xff") == (400, b"error unmarshalling raft message\n")
    stray = encode_message(Message(MSG_VOTE, 1234, other.member_id, 1))
    assert cluster.ask("m1", b"POST", "/raft", other.headers, stray) == (500, b"error processing raft message\n")
    cluster.servers["m1"].cluster.removed.add(77)
    gone = encode_message(Message(MSG_VOTE, own, 77, 1))
    expected = b'{"message":"cannot process message from removed member"}'
    assert cluster.ask("m1", b"POST", "/raft", other.headers, gone) == (403, expected)
    assert cluster.ask("m1", b"POST", "/raft", other.headers, body) == (204, b"")
    assert cluster.ask("m1", b"GET", "/other", other.headers, b"")[0] == 404


def snapshot_message(cluster: PeerCluster) -> Message:
    """Return a snapshot message from m2 to m1, in which m2 claims to be the leader of a later term."""
    members = ConfState([server.member_id for server in cluster.servers.values()])
    own, other = cluster.servers["m1"].member_id, cluster.servers["m2"].member_id
    return Message(MSG_SNAP, own, other, 99, snapshot=Snapshot(b"", 10_000, 99, members))


def test_snapshot_message_without_database_is_not_passed_to_raft(cluster: PeerCluster) -> None:
    other, snap = cluster.networks["m2"].identity, snapshot_message(cluster)
    expected = (500, b"error processing raft message\n")
    assert cluster.ask("m1", b"POST", "/raft", other.headers, encode_message(snap)) == expected
    cluster.networks["m1"].received(other.member_id, [snap])
    cluster.loop.advance(SECOND)
    assert cluster.loop.fatal_error is None


@pytest.mark.parametrize("part", [0, 100, 3 * 4096, 4 * 4096 - 1])
def test_snapshot_with_truncated_database_is_not_passed_to_raft(cluster: PeerCluster, part: int) -> None:
    other, encoded = cluster.networks["m2"].identity, encode_message(snapshot_message(cluster))
    body = len(encoded).to_bytes(8, "big") + encoded + empty_database()[:part]
    status, text = cluster.ask("m1", b"POST", "/raft/snapshot", other.headers, body)
    assert status == 500
    assert text.startswith(b"failed to save KV snapshot (")
    cluster.loop.advance(SECOND)
    assert cluster.loop.fatal_error is None
    assert cluster.disks["m1"].list_dir("d/member/snap") == ["db", "founded", "history"]


def test_large_snapshot_header_in_small_chunks_is_read_in_linear_time(cluster: PeerCluster) -> None:
    """Each copy needs memory, so the sum of each chunk's peak allocation counts the copied bytes."""
    connection = Http1Connection(cluster.handlers["m1"], Limits(), cluster.loop.monotonic_ns, "m2", TransportStats())
    size = 4 << 20
    headers = cluster.networks["m2"].identity.headers
    connection.receive(request_of(b"POST", "http://m1", "/raft/snapshot", headers, bytes(size))[:-size])
    connection.receive((size - 8).to_bytes(8, "big")[:1])
    connection.receive((size - 8).to_bytes(8, "big")[1:])
    chunk = bytes(4096)
    chunks, rest = divmod(size - 8, len(chunk))
    allocated = 0
    tracemalloc.start()
    try:
        for _ in range(chunks):
            tracemalloc.reset_peak()
            before, _ = tracemalloc.get_traced_memory()
            connection.receive(chunk)
            allocated += tracemalloc.get_traced_memory()[1] - before
            assert allocated < 8 * size  # joining the chunks each time would copy 512 times the size
    finally:
        tracemalloc.stop()
    # The header is decoded, and rejected as malformed, only when its last byte arrives.
    assert not connection.take_output()
    connection.receive(bytes(rest))
    assert connection.take_output().startswith(b"HTTP/1.1 400 ")


def test_malformed_snapshot_is_rejected_and_leaves_no_temporary_file(cluster: PeerCluster) -> None:
    other = cluster.networks["m2"].identity
    own = cluster.servers["m1"].member_id
    snap = Message(MSG_SNAP, own, other.member_id, 9, snapshot=Snapshot(b"", 7, 1, ConfState([own])))
    encoded = encode_message(snap)
    complete = len(encoded).to_bytes(8, "big") + encoded + b"db"
    vote = encode_message(Message(MSG_VOTE, own, other.member_id, 1))
    for body in (b"", b"\xff" * 8, complete[:20], len(vote).to_bytes(8, "big") + vote):
        assert cluster.ask("m1", b"POST", "/raft/snapshot", other.headers, body)[0] == 400
    stray = encode_message(Message(MSG_SNAP, 1234, other.member_id, 9, snapshot=Snapshot(b"", 7, 1, ConfState([own]))))
    body = len(stray).to_bytes(8, "big") + stray + b"db"
    expected = b"failed to process raft message (cannot process message to mismatch member)\n"
    assert cluster.ask("m1", b"POST", "/raft/snapshot", other.headers, body) == (500, expected)
    cluster.loop.advance(SECOND)
    assert cluster.loop.fatal_error is None
    assert not [name for name in cluster.disks["m1"].list_dir("d/member/snap") if name.startswith("tmp")]


def empty_database() -> bytes:
    disk = SimDisk()
    Db.open(disk, "db", NullLog()).close()
    file = disk.open("db")
    return file.read_at(file.size(), 0)


class RecordingDisk(SimDisk):
    """A simulated disk that records the files that are opened."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.opened: list[OpenFile] = []

    def open(self, path: str, create: bool = False, read_only: bool = False, mode: int = 0o600) -> File:
        file = super().open(path, create, read_only, mode)
        assert isinstance(file, OpenFile)
        self.opened.append(file)
        return file


def upload(cluster: PeerCluster, disk: SimDisk) -> tuple[Http1Connection, bytes]:
    """Send a large snapshot from m2 to m1, except for its last byte. Return the connection and that byte."""
    network = cluster.networks["m1"]
    handler = PeerHandler(cluster.loop, disk, NullLog(), network, "snap", FunctionHandler(lambda *_: None))
    connection = Http1Connection(handler, Limits(), cluster.loop.monotonic_ns, "m2", TransportStats())
    own, other = network.identity.member_id, cluster.networks["m2"].identity
    encoded = encode_message(Message(MSG_SNAP, own, other.member_id, 1, snapshot=Snapshot(b"", 7, 1, ConfState([own]))))
    write_bytes = thresholds().snapshot_write_bytes
    body = len(encoded).to_bytes(8, "big") + encoded + empty_database() + bytes((QUEUED_WRITES + 2) * write_bytes)
    connection.receive(request_of(b"POST", "http://m1", "/raft/snapshot", other.headers, body)[: -len(body)])
    for start in range(0, len(body) - 1, write_bytes):
        connection.receive(body[start : min(start + write_bytes, len(body) - 1)])
    return connection, body[-1:]


@pytest.mark.parametrize("operation", ["open", "write", "sync", "rename"])
def test_disk_error_while_receiving_snapshot_leaks_no_file_or_socket(cluster: PeerCluster, operation: str) -> None:
    disk = RecordingDisk(5)
    disk.make_dirs("snap")
    disk.fail(operation, errno.ENOSPC, path="snap/")
    connection, last = upload(cluster, disk)
    assert connection.reading_paused
    if operation != "write":
        cluster.loop.run_until(lambda: not connection.reading_paused)
        connection.receive(last)
    cluster.loop.run_until(connection.has_output)
    answer = connection.take_output()
    assert answer.startswith(b"HTTP/1.1 500 ")
    assert b"failed to save KV snapshot (" in answer
    assert not connection.reading_paused, "reading must resume, so that the sender's close is noticed"
    cluster.loop.advance(SECOND)
    assert disk.list_dir("snap") == []
    assert not [file.path for file in disk.opened if file._open]


@pytest.mark.parametrize(("complete", "kept"), [(True, ["0000000000000007.snap.db"]), (False, [])])
def test_snapshot_is_kept_after_sender_disconnects_only_if_complete(
    cluster: PeerCluster, complete: bool, kept: list[str]
) -> None:
    disk = SimDisk(5)
    disk.make_dirs("snap")
    connection, last = upload(cluster, disk)
    cluster.loop.run_until(lambda: not connection.reading_paused)
    if complete:
        connection.receive(last)
    connection.lost()
    cluster.loop.advance(SECOND)
    assert disk.list_dir("snap") == kept


@pytest.mark.tier("ci")
def test_stalled_incoming_snapshot_times_out_and_its_file_is_removed(cluster: PeerCluster) -> None:
    disk = SimDisk(5)
    disk.make_dirs("snap")
    connection, _ = upload(cluster, disk)
    cluster.loop.run_until(lambda: not connection.reading_paused)
    connection.take_output()
    cluster.loop.advance(connection.limits.partial_ns - SECOND)
    connection.tick(cluster.loop.now_ns)
    assert disk.list_dir("snap") == ["tmp1"]
    cluster.loop.advance(2 * SECOND)
    connection.tick(cluster.loop.now_ns)
    assert connection.take_output().startswith(b"HTTP/1.1 408 ")
    assert connection.closed
    cluster.loop.advance(SECOND)
    assert disk.list_dir("snap") == []


def test_lease_renewals_at_a_leader_without_the_extensions_share_a_connection(cluster: PeerCluster) -> None:
    for network in cluster.networks.values():
        for peer in network.peers.values():
            peer.messages.extended = False
    leader = cluster.leader()
    requester = cluster.servers[next(name for name in NAMES if name != leader)]
    answer = Answer()
    grant = LeaseGrantRequest(ID=77, TTL=60)
    requester.leasing.grant(grant, grant.SerializeToString(), answer)
    cluster.wait(answer)
    dials = cluster.dials
    got: list[int] = []
    for number in range(100):
        requester.leasing.renew(77, lambda ttl, _error: got.append(ttl))
        cluster.loop.run_until(lambda wanted=number + 1: len(got) == wanted)  # type: ignore[misc]
    assert got == [60] * 100
    assert cluster.dials - dials < 5, "renewals must reuse connections"


def test_working_peer_url_stays_selected_after_member_update(cluster: PeerCluster) -> None:
    leader = cluster.servers[cluster.leader()]
    requester = next(one for one in cluster.servers.values() if one is not leader)
    peer = cluster.networks[requester.config.name].peers[leader.member_id]
    working = peer.url()
    updated: list[RpcError | None] = []
    leader.members.update(leader.member_id, ["http://nowhere:2380", working], updated.append)
    cluster.loop.run_until(lambda: updated == [None])
    cluster.loop.run_until(lambda: len(peer.urls) == 2)
    assert peer.url() == working


def test_renewals_share_one_message_and_need_no_peer_url_of_the_leader(cluster: PeerCluster) -> None:
    leader = cluster.servers[cluster.leader()]
    requester = next(one for one in cluster.servers.values() if one is not leader)
    peer = cluster.networks[requester.config.name].peers[leader.member_id]
    peer.update(["http://nowhere:2380"])
    got: list[object] = []
    sent_bytes = peer.stats.sent_bytes
    for lease_id in range(-50, 50):
        requester.leasing.renew(lease_id, lambda ttl_s, error: got.append(error or ttl_s))
    cluster.loop.run_until(lambda: len(got) == 100)
    assert set(got) == {0}
    assert peer.stats.sent_bytes - sent_bytes < 100 * 16 + 200


@pytest.mark.parametrize("operation", ["renew", "time_to_live", "promote"])
def test_forwarded_request_tries_all_peer_urls_of_the_leader(cluster: PeerCluster, operation: str) -> None:
    leader = cluster.servers[cluster.leader()]
    requester = next(one for one in cluster.servers.values() if one is not leader)
    peer = cluster.networks[requester.config.name].peers[leader.member_id]
    working = peer.url()
    peer.update(["http://nowhere:2380"])
    peer.update(["http://nowhere:2380", "http://nobody:2380", working])
    got: list[object] = []
    if operation == "renew":
        peer.messages.extended = False  # as with an upstream leader
        requester.leasing.renew(7, lambda ttl_s, error: got.append(error or ttl_s))
    elif operation == "time_to_live":
        requester.leasing.time_to_live(7, False, "", lambda view, error: got.append(error or view))
    else:
        requester.members.promote(7, got.append)
    started_ns = cluster.loop.now_ns
    cluster.loop.run_until(lambda: bool(got))
    assert got == [{"renew": 0, "time_to_live": None, "promote": MEMBER_NOT_FOUND}[operation]]
    assert cluster.loop.now_ns - started_ns < 40 * MS, "all URLs must be tried without a retry delay"
    assert peer.url() == working


def test_hash_request_tries_all_peer_urls_until_one_succeeds(cluster: PeerCluster) -> None:
    requester, other = cluster.networks["m1"], cluster.servers["m2"]
    peer = requester.peers[other.member_id]
    page = FunctionHandler(lambda _, reply: reply.respond(200, [], b"<html>"))
    refusal = FunctionHandler(lambda _, reply: reply.respond(412, [], b"cluster ID mismatch"))
    cluster.handlers |= {"website": page, "foreign": refusal}
    got: list[PeerHash] = []

    def ask(member_id: int, urls: list[str]) -> PeerHash:
        peer.update(urls)
        requester.hash_kv(member_id, 0, SECOND, got.append)
        cluster.loop.run_until(lambda: bool(got))
        return got.pop()

    website, foreign = "http://website:2380", "http://foreign:2380"
    found = ask(other.member_id, [website, "http://nowhere:2380", foreign, "http://m2:2380"])
    assert (found.member_id, found.error, found.rev) == (other.member_id, "", other.store.current_rev)
    assert ask(other.member_id, [website]).error == "malformed response"
    assert ask(other.member_id, [foreign]).error == "rafthttp: cluster ID mismatch"
    assert ask(other.member_id, []).error == ask(77, []).error == "no peer URL"


def test_lease_renewal_fails_over_from_hung_leader_to_new_leader(cluster: PeerCluster) -> None:
    old = cluster.leader()
    requester = cluster.servers[next(name for name in NAMES if name != old)]
    answer = Answer()
    grant = LeaseGrantRequest(ID=77, TTL=60)
    requester.leasing.grant(grant, grant.SerializeToString(), answer)
    cluster.wait(answer)
    got: list[tuple[int, RpcError | None]] = []
    cluster.stalled = {old}
    requester.leasing.renew(77, lambda *found: got.append(found))
    cluster.loop.run_until(lambda: requester.raft.leader not in (0, cluster.servers[old].member_id))
    assert not got
    cluster.loop.advance(200 * MS)
    assert got == [(60, None)]
    cluster.stalled = set()  # the old leader's response now arrives, and must be ignored
    cluster.loop.advance(10 * SECOND)
    assert len(got) == 1


def test_lease_ttl_through_a_follower_returns_the_requested_keys(cluster: PeerCluster) -> None:
    leader = cluster.leader()
    requester = cluster.servers[next(name for name in NAMES if name != leader)]
    answer = Answer()
    grant = LeaseGrantRequest(ID=77, TTL=60)
    requester.leasing.grant(grant, grant.SerializeToString(), answer)
    cluster.wait(answer)
    keys = [b"%03d" % number + b"k" * 10_000 for number in range(100)]
    puts = [Answer() for _ in keys]
    for key, put in zip(keys, puts, strict=True):
        request = PutRequest(key=key, lease=77)
        requester.proposer.submit(PUT, request, request.SerializeToString(), put)
    cluster.wait(*puts)
    cluster.loop.advance(SECOND)
    seen: list[LeaseView | None] = []

    def ttl_request(lease_id: int, wanted: bool) -> int:
        before, count = cluster.received_bytes, len(seen)
        requester.leasing.time_to_live(lease_id, wanted, "me", lambda view, _error: seen.append(view))
        cluster.loop.run_until(lambda: len(seen) > count)
        return cluster.received_bytes - before

    assert ttl_request(77, False) < 10_000
    assert ttl_request(77, True) > 1_000_000
    assert ttl_request(78, True) < 10_000
    without, view, none = seen
    assert without is not None
    assert view is not None
    assert none is None
    assert (without.ttl_s, without.remaining_s, without.keys) == (60, 58, [])
    assert list(LeaseTimeToLiveResponse.FromString(b"".join(view.keys)).keys) == keys
    assert max(map(len, view.keys)) < 300_000, (
        "the keys must be in chunks, so that they can be forwarded in time slices"
    )

    memory, refused = cluster.servers[leader].reads.responses.memory, list[RpcError | None]()
    assert memory.take("others", memory.limit, memory.limit)
    requester.leasing.time_to_live(77, True, "me", lambda view, _error: seen.append(view))
    cluster.loop.advance(SECOND)
    assert len(seen) == 3
    memory.release("others", memory.limit)
    cluster.loop.run_until(lambda: len(seen) == 4)
    assert seen[3].keys == view.keys

    memory.limit = 500_000
    started_ns = cluster.loop.now_ns
    requester.leasing.time_to_live(77, True, "me", lambda _view, error: refused.append(error))
    cluster.loop.run_until(lambda: bool(refused))
    assert refused[0] is not None
    assert (refused[0].code, refused[0].text) == (RESOURCE_EXHAUSTED, memory.reject("").text)
    assert cluster.loop.now_ns - started_ns < SECOND


def test_only_the_leader_serves_lease_requests_on_the_peer_port(cluster: PeerCluster) -> None:
    leader = cluster.leader()
    follower = next(name for name in NAMES if name != leader)
    answer = Answer()
    grant = LeaseGrantRequest(ID=77, TTL=60)
    cluster.servers[follower].leasing.grant(grant, grant.SerializeToString(), answer)
    cluster.wait(answer)
    body = LeaseKeepAliveRequest(ID=77).SerializeToString()
    status, data = cluster.ask(leader, b"POST", "/leases", [], body)
    assert (status, LeaseKeepAliveResponse.FromString(data).TTL) == (200, 60)
    assert cluster.ask(follower, b"POST", "/leases", [], body) == (400, b"not a primary lessor\n")
    missing = LeaseKeepAliveRequest(ID=78).SerializeToString()
    assert cluster.ask(leader, b"POST", "/leases", [], missing) == (404, b"lease not found\n")
    assert cluster.ask(leader, b"POST", "/leases", [], b"\xff") == (400, b"error unmarshalling request\n")
    ttl_request = LeaseInternalRequest(
        LeaseTimeToLiveRequest=LeaseTimeToLiveRequest(ID=77, keys=True)
    ).SerializeToString()
    status, data = cluster.ask(leader, b"POST", "/leases/internal", [], ttl_request)
    found = LeaseInternalResponse.FromString(data).LeaseTimeToLiveResponse
    assert (status, found.grantedTTL, found.ID) == (200, 60, 77)
    got: list[object] = []
    cluster.servers[follower].leasing.renew(77, lambda ttl, error: got.append((ttl, error)))
    cluster.loop.run_until(lambda: bool(got))
    assert got == [(60, None)]
    # Partition the leader. A lease renewal that arrives while there is no leader must wait until one is elected.
    cluster.partitioned.add(leader)
    requester = cluster.servers[follower]
    cluster.loop.run_until(lambda: requester.raft.leader == 0)
    requester.leasing.renew(77, lambda ttl, error: got.append((ttl, error)))
    cluster.loop.run_until(lambda: len(got) == 2)
    assert got[1] == (60, None)
    leader = cluster.leader()  # the partitioned member may not have stepped down yet
    cluster.partitioned.clear()
    assert cluster.ask(leader, b"GET", "/downgrade/enabled", [], b"") == (200, b"false")
    assert cluster.ask(leader, b"GET", "/members/hashkv", [], b'{"revision":99999}')[0] == 400
    assert cluster.ask(leader, b"POST", "/members/promote/1", [], b"") == (404, b"membership: ID not found\n")
