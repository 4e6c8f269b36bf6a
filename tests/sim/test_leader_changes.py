"""What clients experience while the leader changes, or while a follower cannot reach it, in virtual time."""

import pytest

from quorate.base.units import MILLISECOND, SECOND
from quorate.errors import NO_LEADER
from quorate.proto import rpc_pb2 as pb
from quorate.proto.v3lock_pb2 import LockRequest
from quorate.server.shared.entry import LEASE_CHECKPOINT
from quorate.sim.__main__ import Runner
from quorate.sim.calls import Rpc
from quorate.sim.clients import Client
from quorate.sim.history import Op
from quorate.sim.node import Node
from quorate.sim.plan import Plan
from quorate.sim.wires import reset_connections
from tests.sim.fault_free import leader_of, start_without_faults

REQUIRE_LEADER = {b"hasleader": b"true"}
WATCH = b"/etcdserverpb.Watch/Watch"
KEEP_ALIVE = b"/etcdserverpb.Lease/LeaseKeepAlive"


class Cluster:
    """Three members and a client that never retries."""

    def __init__(self, connections: bool = True, tick_ms: int = 100) -> None:
        plan = Plan(1, 3)
        plan.links.delay_ns, plan.links.jitter_ns = MILLISECOND, 0
        plan.sync_ns, plan.job_ns, plan.pre_vote = MILLISECOND // 2, MILLISECOND // 10, True
        plan.catchup_entries, plan.snapshot_counts_vary, plan.value_bytes = 1, False, 0
        plan.strict_reconfig = False
        self.world = start_without_faults(plan, connections, tick_ms)
        self.network = self.world.network
        self.client = Client(self.world, "client", None)
        self.leader = leader_of(self.world)
        self.follower, self.other = (node for node in self.world.nodes.values() if node is not self.leader)

    def pass_ms(self, time_ms: int) -> None:
        self.world.clock.run_until(self.world.clock.now_ns + time_ms * MILLISECOND)

    def call(self, request, node: Node, timeout_s: float = 15) -> Op:
        return self.client.call(request, node, int(timeout_s * SECOND), REQUIRE_LEADER)

    def put(self, node: Node, timeout_s: float = 15) -> Op:
        return self.call(pb.PutRequest(key=b"k", value=self.client.value()), node, timeout_s)

    def wait(self, *ops: Op) -> None:
        self.world.wait(20 * SECOND, lambda: all(op.done for op in ops))

    def times_applied(self, op: Op) -> int:
        return sum(entry.request == op.request for entry in self.world.model.entries)

    def move_leader(self, target: Node) -> None:
        leader_of(self.world).member()[0].raft.transfer_leader(target.member_id)

    def cut(self, node: Node, inward: bool = True, outward: bool = True) -> None:
        self.network.isolate(node.name, list(self.world.nodes), inward, outward)

    def lose_leader(self, node: Node):
        """Cut a follower off until it knows no leader, and return its server."""
        server = node.member()[0]
        self.cut(node)
        self.world.wait(3 * SECOND, lambda: server.raft.leader == 0)
        return server

    def stream(self, path: bytes, node: Node, request) -> tuple[Rpc, list[bytes]]:
        """Open a stream that requires a leader, and return it with its responses."""
        rpc, responses = self.client.rpc(path), []
        rpc.headers.update(REQUIRE_LEADER)
        rpc.on_message = responses.append
        rpc.start(node, None)
        rpc.send(request.SerializeToString())
        self.pass_ms(50)
        return rpc, responses

    def watch(self, node: Node) -> Rpc:
        return self.stream(WATCH, node, pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k")))[0]

    def restart_as_plain(self, node: Node) -> None:
        """Roll a member back to a release without the extensions."""
        node.kill()
        self.world.plan.plain_share = 1.0
        node.start()
        self.world.plan.plain_share = 0.0
        self.pass_ms(1_000)


@pytest.mark.tier("ci")
@pytest.mark.parametrize(
    ("event", "limit_ms"), [("move", 100), ("stop", 100), ("kill", 300), ("hang", 2_500), ("remove", 2_500)]
)
def test_no_request_fails_when_the_leader_changes(event, limit_ms):
    cluster = Cluster()
    leader, follower = cluster.leader, cluster.follower
    cluster.wait(cluster.call(pb.LeaseGrantRequest(ID=7, TTL=60), leader))
    watch = cluster.watch(follower)
    begin = {
        "move": lambda: cluster.move_leader(cluster.other),
        "stop": lambda: leader.stop(lambda: None),
        "kill": leader.kill,
        "hang": leader.pause,
        "remove": lambda: cluster.call(pb.MemberRemoveRequest(ID=leader.member_id), follower),
    }[event]
    cluster.world.clock.later(10 * MILLISECOND, begin)
    puts, others = [], []
    for _ in range(40):
        for node in (follower, cluster.other, leader)[: 3 if event == "move" else 2]:
            puts.append(cluster.put(node))
            requests = (pb.RangeRequest(key=b"k"), pb.LeaseKeepAliveRequest(ID=7), pb.LeaseTimeToLiveRequest(ID=7))
            others += [cluster.call(request, node) for request in requests]
        cluster.pass_ms(1)
    cluster.wait(*puts, *others)
    assert [op.error for op in puts + others if op.response is None] == []
    assert max(op.returned_ns - op.invoked_ns for op in puts + others) < limit_ms * MILLISECOND
    assert {cluster.times_applied(op) for op in puts} == {1}
    assert follower.member()[0].stats.proposals_repeated_total > 0
    assert not watch.done


def test_late_proposal_is_not_forwarded_by_the_former_leader():
    cluster = Cluster()
    cluster.network.latency_ns[cluster.follower.name, cluster.leader.name] = 500 * MILLISECOND
    put = cluster.put(cluster.follower)
    cluster.pass_ms(10)
    cluster.move_leader(cluster.other)
    cluster.pass_ms(2_000)
    assert put.response is not None
    assert cluster.times_applied(put) == 1


def test_late_proposal_is_not_appended_in_a_later_term_of_the_same_leader():
    cluster = Cluster(connections=False)
    cluster.network.latency_ns[cluster.follower.name, cluster.leader.name] = 500 * MILLISECOND
    put = cluster.put(cluster.follower)
    for target in (cluster.other, cluster.leader):
        cluster.pass_ms(100)
        cluster.move_leader(target)
    cluster.pass_ms(2_000)
    assert cluster.times_applied(put) == 1


def test_proposal_to_a_leader_without_marks_is_never_repeated():
    cluster = Cluster()
    plain, follower = cluster.other, cluster.follower
    cluster.restart_as_plain(plain)
    cluster.move_leader(plain)
    cluster.pass_ms(200)
    cluster.network.latency_ns[follower.name, plain.name] = 500 * MILLISECOND
    put = cluster.put(follower)
    cluster.pass_ms(10)
    cluster.move_leader(cluster.leader)
    cluster.pass_ms(2_000)
    assert cluster.times_applied(put) == 1  # the former leader has forwarded it
    assert follower.member()[0].stats.proposals_repeated_total == 0


@pytest.mark.tier("ci")
def test_proposal_that_the_next_leader_commits_is_not_repeated():
    cluster = Cluster(connections=False)
    cluster.cut(cluster.follower, outward=False)
    put = cluster.put(cluster.follower)
    cluster.pass_ms(50)
    cluster.move_leader(cluster.other)
    cluster.pass_ms(50)
    cluster.world.heal()
    cluster.pass_ms(1_000)
    assert put.response is not None
    assert cluster.times_applied(put) == 1


def test_proposal_is_not_repeated_after_a_snapshot_that_contains_it():
    cluster = Cluster(connections=False)
    for node in cluster.world.nodes.values():
        node.member()[1].config.snapshot_count = 5
    cluster.cut(cluster.follower, outward=False)
    put = cluster.put(cluster.follower)
    cluster.pass_ms(50)
    cluster.move_leader(cluster.other)
    for _ in range(30):
        cluster.wait(cluster.put(cluster.other))
    cluster.world.heal()
    cluster.wait(put)
    assert cluster.world.observer.snapshots_installed > 0
    assert put.response is None
    assert cluster.times_applied(put) == 1


def test_canceled_call_is_not_repeated():
    cluster = Cluster()
    cluster.leader.pause()
    canceled, patient = cluster.put(cluster.follower, timeout_s=0.2), cluster.put(cluster.follower)
    cluster.wait(canceled, patient)
    assert (cluster.times_applied(canceled), cluster.times_applied(patient)) == (0, 1)
    assert len(cluster.follower.member()[0].raft.proposals) == 0


def test_write_that_is_abandoned_without_a_leader_does_not_overwrite_a_newer_one():
    cluster = Cluster()
    server = cluster.lose_leader(cluster.follower)
    abandoned = cluster.client.call(pb.PutRequest(key=b"k", value=b"old"), cluster.follower, SECOND)
    patient = cluster.client.call(pb.PutRequest(key=b"other"), cluster.follower, 15 * SECOND)
    cluster.wait(abandoned)
    cluster.wait(cluster.put(cluster.leader))
    cluster.world.heal()
    cluster.wait(patient)
    assert (cluster.times_applied(abandoned), cluster.times_applied(patient)) == (0, 1)
    assert (server.stats.proposals_failed_total, server.budgets.proposals.used) == (1, 0)


@pytest.mark.parametrize(("timeout_s", "attempts"), [(1, 0), (15, 1)])
def test_promotion_that_is_abandoned_without_a_leader_is_not_attempted(timeout_s, attempts):
    cluster = Cluster()
    cluster.lose_leader(cluster.follower)
    cluster.client.call(pb.MemberPromoteRequest(ID=7), cluster.follower, timeout_s * SECOND)
    cluster.pass_ms(1_100)
    cluster.world.heal()
    cluster.pass_ms(5_000)
    assert sum(cluster.leader.member()[0].stats.learner_promote_failures.values()) == attempts


@pytest.mark.parametrize("leader_hangs", [False, True])
def test_canceled_lock_call_still_revokes_the_lease_that_it_was_granted(leader_hangs):
    cluster = Cluster()
    lessor = cluster.follower.member()[0].lessor
    for _ in range(2):
        waiter = cluster.client.rpc(b"/v3lockpb.Lock/Lock")
        waiter.start(cluster.follower, LockRequest(name=b"lock").SerializeToString())
        cluster.pass_ms(100)
    leases = [each.request.ID for each in cluster.world.model.entries if isinstance(each.request, pb.LeaseGrantRequest)]
    if leader_hangs:
        cluster.leader.pause()
    waiter.cancel()
    cluster.pass_ms(4_000)
    assert [lessor.exists(lease) for lease in leases] == [True, False]


def test_deposed_leader_repeats_its_clients_writes_but_not_its_own_decisions():
    cluster = Cluster()
    cluster.cut(cluster.leader)
    put, outcomes = cluster.put(cluster.leader), []
    checkpoint = pb.LeaseCheckpointRequest(checkpoints=[pb.LeaseCheckpoint(ID=7, remaining_TTL=1)])
    cluster.leader.member()[0].proposer.propose_leading(LEASE_CHECKPOINT, checkpoint, outcomes.append)
    cluster.pass_ms(3_000)
    cluster.world.heal()
    cluster.pass_ms(5_000)
    assert put.response is not None
    assert cluster.times_applied(put) == 1
    assert [error is None for error in outcomes] == [False]


def test_leader_appends_the_proposals_that_it_held_if_the_transfer_fails():
    cluster = Cluster()
    cluster.other.pause()
    cluster.move_leader(cluster.other)
    put = cluster.put(cluster.follower)
    cluster.wait(put)
    assert leader_of(cluster.world) is cluster.leader
    assert put.response is not None


def test_held_proposals_die_with_the_term():
    cluster = Cluster()
    cluster.restart_as_plain(cluster.follower)
    cluster.other.pause()
    cluster.move_leader(cluster.other)
    put = cluster.put(cluster.follower)
    cluster.pass_ms(100)
    cluster.other.resume()
    cluster.wait(put)
    assert leader_of(cluster.world) is cluster.other
    assert cluster.times_applied(put) == 0


def test_stopping_leader_tries_another_voter_after_a_long_election_timeout():
    cluster = Cluster(tick_ms=600)
    cluster.other.pause()
    cluster.wait(cluster.put(cluster.leader))
    cluster.move_leader(cluster.other)
    cluster.leader.stop(lambda: None)
    cluster.world.wait(15 * SECOND, lambda: not cluster.leader.alive)
    assert cluster.follower.member()[0].raft.leading


@pytest.mark.parametrize("tick_ms", [100, 500])
def test_proposals_wait_for_a_stream_that_was_reset(tick_ms):
    cluster = Cluster(tick_ms=tick_ms)
    reset_connections(cluster.follower, [cluster.leader.name])
    cluster.pass_ms(5)
    cluster.leader.pause()
    put = cluster.put(cluster.follower)
    cluster.wait(put)
    assert put.response is not None


def test_follower_that_cannot_reach_the_leader_ends_the_watches_that_require_one():
    cluster = Cluster(connections=False)
    mute, healthy = cluster.watch(cluster.follower), cluster.watch(cluster.other)
    cluster.network.latency_ns[cluster.follower.name, cluster.leader.name] = 9 * SECOND
    cluster.pass_ms(5_000)
    assert not mute.done
    cluster.pass_ms(3_500)
    assert cluster.follower.member()[0].raft.leader == cluster.leader.member_id
    assert mute.error is NO_LEADER
    assert cluster.watch(cluster.follower).error is NO_LEADER
    cluster.network.latency_ns.clear()
    cluster.pass_ms(10_000)
    assert not cluster.watch(cluster.follower).done
    assert not healthy.done


def test_member_without_a_quorum_refuses_calls_that_require_a_leader_at_once():
    cluster = Cluster()
    cluster.other.kill()
    cluster.leader.kill()
    cluster.world.wait(3 * SECOND, lambda: cluster.follower.member()[0].raft.leader == 0)
    put = cluster.put(cluster.follower)
    cluster.pass_ms(20)
    assert put.error is NO_LEADER


@pytest.mark.parametrize("case", ["follower", "follower that votes", "leader"])
def test_stalled_disk_ends_no_keepalive_stream(case):
    cluster = Cluster()
    node = cluster.leader if case == "leader" else cluster.follower
    node.member()[1].config.fast_lease_keep_alive = case != "leader"
    cluster.wait(cluster.call(pb.LeaseGrantRequest(ID=7, TTL=5), node))
    request = pb.LeaseKeepAliveRequest(ID=7)
    stream, responses = cluster.stream(KEEP_ALIVE, node, request)
    node.disk.paused_until_ns = cluster.world.clock.now_ns + 12 * SECOND
    if case == "follower that votes":
        cluster.move_leader(cluster.other)
    else:
        cluster.put(cluster.leader)
    for _ in range(11):
        cluster.pass_ms(1_000)
        stream.send(request.SerializeToString())
    cluster.pass_ms(100)
    assert not stream.done
    assert [pb.LeaseKeepAliveResponse.FromString(each).TTL for each in responses] == [5] * 12


def test_renewal_is_answered_only_from_a_request_that_was_sent_after_it():
    cluster = Cluster()
    cluster.wait(cluster.call(pb.LeaseGrantRequest(ID=7, TTL=60), cluster.leader))
    cluster.network.latency_ns[cluster.leader.name, cluster.follower.name] = 300 * MILLISECOND
    first = cluster.call(pb.LeaseKeepAliveRequest(ID=7), cluster.follower)
    cluster.pass_ms(50)
    cluster.call(pb.LeaseRevokeRequest(ID=7), cluster.leader)
    cluster.pass_ms(50)
    second = cluster.call(pb.LeaseKeepAliveRequest(ID=7), cluster.follower)
    cluster.wait(first, second)
    assert (first.response.TTL, second.response.TTL) == (60, 0)


def test_renewal_is_sent_again_if_its_connection_breaks():
    cluster = Cluster()
    cluster.wait(cluster.call(pb.LeaseGrantRequest(ID=7, TTL=60), cluster.leader))
    cluster.network.latency_ns[cluster.leader.name, cluster.follower.name] = 100 * MILLISECOND
    renewal = cluster.call(pb.LeaseKeepAliveRequest(ID=7), cluster.follower)
    cluster.pass_ms(50)
    reset_connections(cluster.follower, [cluster.leader.name])
    cluster.wait(renewal)
    assert renewal.response.TTL == 60
    assert renewal.returned_ns - renewal.invoked_ns < 2 * SECOND


def test_renewals_take_another_route_while_the_stream_is_silent():
    cluster = Cluster()
    cluster.wait(cluster.call(pb.LeaseGrantRequest(ID=7, TTL=3), cluster.leader))
    for end in cluster.leader.member()[1].transport.port.ends:
        if end.other.port.node is cluster.follower:
            end.arrived = lambda _number, _data: None  # as when a firewall forgets the established connections
    waits_ms = []
    for _ in range(3):
        renewal = cluster.call(pb.LeaseKeepAliveRequest(ID=7), cluster.follower)
        cluster.wait(renewal)
        assert renewal.response.TTL == 3
        waits_ms.append((renewal.returned_ns - renewal.invoked_ns) // MILLISECOND)
    assert 250 < waits_ms[0] < 800
    assert max(waits_ms[1:]) < 50


@pytest.mark.tier("ci")
def test_random_leader_changes_repeat_proposals_and_pass_all_checks():
    outcomes = [Runner(0, [], [], scenario="leader-changes")(seed) for seed in (1, 2, 3)]
    assert [outcome.text for outcome in outcomes if outcome.failed] == []
    assert sum(outcome.counts["repeated proposals"] for outcome in outcomes) > 0
    assert sum(outcome.counts["abandoned proposals"] for outcome in outcomes) > 0
