"""A cluster whose members have a memory limit bounds its Raft logs and pending writes, and lends free memory."""

from functools import partial

import pytest

from quorate.errors import NEVER_PROPOSED, TOO_MANY_REQUESTS
from quorate.proto.kv_pb2 import KeyValue
from quorate.sched.memory_limit import POOL
from quorate.sched.thresholds import thresholds
from tests.support.fakes.loop import MS, SECOND
from tests.support.peer_cluster import NAMES, PeerCluster

MEMORY = 8 << 20
VALUE = bytes(25_000)


@pytest.fixture(autouse=True)
def _small_messages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(thresholds(), "raft_message_bytes", MEMORY // 64)


def limited_cluster() -> tuple[PeerCluster, str, str]:
    """Return a cluster, its leader and a follower."""
    cluster = PeerCluster(max_pending_bytes=0, memory_bytes=MEMORY)
    leader = cluster.leader()
    cluster.loop.advance(SECOND)
    for server in cluster.servers.values():
        server.config.snapshot_count = server.config.snapshot_catchup_entries = 10_000
    return cluster, leader, next(name for name in NAMES if name != leader)


def longest_logs_while_writing(cluster: PeerCluster, name: str, count: int = 150) -> dict[str, int]:
    longest = dict.fromkeys(NAMES, 0)
    for _ in range(count):
        cluster.put(name, b"k", VALUE)
        cluster.loop.advance(10 * MS)
        for member, server in cluster.servers.items():
            longest[member] = max(longest[member], server.snapshots._storage.held_bytes)
    return longest


@pytest.mark.tier("ci")
def test_log_for_a_stalled_follower_stays_within_the_pool() -> None:
    cluster, leader, follower = limited_cluster()
    cluster.stalled = {follower}
    assert longest_logs_while_writing(cluster, leader)[leader] < MEMORY // POOL + MEMORY // 16
    cluster.stalled = set()
    cluster.loop.run_until(cluster.converged)
    assert cluster.servers[follower].store.current_rev == 151


@pytest.mark.parametrize("clients_need_memory", [False, True])
def test_log_for_a_lagging_follower_uses_only_memory_that_clients_leave_free(clients_need_memory: bool) -> None:
    cluster, leader, follower = limited_cluster()
    server = cluster.servers[leader]
    cluster.stalled = {follower}
    assert longest_logs_while_writing(cluster, leader, 80)[leader] > 80 * len(VALUE)
    for _ in range(80 if clients_need_memory else 20):
        assert server.budgets.responses.borrow("a:1", len(VALUE), 0)
    cluster.loop.advance(MS)
    assert (server.snapshots._storage.held_bytes < MEMORY // 8) == clients_need_memory
    cluster.stalled = set()
    cluster.loop.run_until(cluster.converged)
    assert bool(cluster.networks[leader].snapshots_sent) == clients_need_memory


@pytest.mark.tier("ci")
@pytest.mark.parametrize("leads", [False, True])
def test_member_that_cannot_apply_pauses_replication_and_recovers(leads: bool) -> None:
    cluster, leader, follower = limited_cluster()
    slow, other = (leader, follower) if leads else (follower, leader)
    applier = cluster.servers[slow].applier
    usual, applier._unsaved_max = applier._unsaved_max, -1  # as if the database never finished its commit
    longest = longest_logs_while_writing(cluster, other)
    if not leads:  # the leader keeps entries for the slow follower
        assert longest.pop(leader) < MEMORY // POOL + MEMORY // 16
    assert max(longest.values()) < MEMORY // 8
    applier._unsaved_max = usual
    cluster.loop.advance(2 * SECOND)
    cluster.wait(cluster.put(slow, b"k"))
    cluster.loop.run_until(cluster.converged)
    assert cluster.leader() == leader


def test_leader_that_cannot_apply_loses_no_write_and_lets_none_overtake_a_held_one() -> None:
    cluster, leader, _ = limited_cluster()
    server = cluster.servers[leader]
    usual, server.applier._unsaved_max = server.applier._unsaved_max, -1
    followers = [name for name in NAMES if name != leader]
    answers = []
    while not server.raft._held.messages:
        assert len(answers) < 100
        answers.append(cluster.put(followers[0], b"k", VALUE))
        cluster.loop.advance(10 * MS)
    for name in (followers[1], leader):  # these would fit
        answers.append(cluster.put(name, b"k", name.encode()))
        cluster.loop.advance(10 * MS)
    answers += [cluster.put(name, b"more", VALUE) for name in NAMES for _ in range(30)]
    cluster.loop.advance(SECOND)
    server.applier._unsaved_max = usual
    cluster.wait(*answers)
    assert {answer.error for answer in answers} == {None}
    assert KeyValue.FromString(server.store.current_record(b"k")).value == leader.encode()


def test_bursts_through_all_members_at_once_wait_and_keep_their_order() -> None:
    cluster, _, _ = limited_cluster()
    keys = {name: [f"{name}/{number:02}".encode() for number in range(40)] for name in NAMES}
    cluster.wait(*[cluster.put(name, key, VALUE) for name in NAMES for key in keys[name]])
    for name, server in cluster.servers.items():
        found = [KeyValue.FromString(server.store.range(key, b"", 0, 0, False).kvs[0]) for key in keys[name]]
        assert [each.key for each in sorted(found, key=lambda each: each.mod_revision)] == keys[name]
        assert {each.value for each in found} == {VALUE}
        assert server.budgets.proposals.used == 0


def test_writes_without_quorum_fill_the_pool_at_most_and_time_out() -> None:
    cluster, leader, _ = limited_cluster()
    budget = cluster.servers[leader].budgets.proposals
    cluster.partitioned = {leader}
    cluster.loop.advance(200 * MS)
    answers = [cluster.put(leader, b"k", VALUE) for _ in range(150)]
    assert MEMORY // POOL <= budget.used < MEMORY // POOL + 2 * len(VALUE)
    cluster.loop.run_until(lambda: all(answer.done for answer in answers), 8 * SECOND)
    assert {answer.error for answer in answers[10:]} == {NEVER_PROPOSED, TOO_MANY_REQUESTS}
    assert cluster.servers[leader].snapshots._storage.held_bytes < budget.limit + 2 * len(VALUE)
    assert (budget.used, budget.clients) == (0, {})


def test_restart_with_a_limit_leaves_the_log_in_the_wal_and_replicates_from_it() -> None:
    cluster = PeerCluster(max_pending_bytes=0)
    leader = cluster.leader()
    cluster.loop.advance(SECOND)
    for server in cluster.servers.values():
        server.config.snapshot_count = server.config.snapshot_catchup_entries = 10_000
    follower, last = (name for name in NAMES if name != leader)
    cluster.partitioned = {last}
    cluster.wait(*[cluster.put(leader, b"k%d" % number, VALUE) for number in range(60)])
    for name in NAMES:
        stopped: list[bool] = []
        cluster.servers[name].stop(partial(stopped.append, True))
        cluster.loop.run_until(partial(bool, stopped))
        cluster.networks[name].stop()
    cluster.memory_bytes, cluster.partitioned = MEMORY, set()
    for name in NAMES:
        cluster.boot(name)
        assert cluster.servers[name].snapshots._storage.held_bytes <= MEMORY // 16
    cluster.wait(cluster.put(follower, b"new"))
    cluster.loop.run_until(cluster.converged)
    assert KeyValue.FromString(cluster.servers[last].store.range(b"k59", b"", 0, 0, False).kvs[0]).value == VALUE
