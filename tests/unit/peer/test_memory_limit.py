"""A cluster whose members have a memory limit keeps its Raft logs short."""

from __future__ import annotations

import pytest

from quorate.errors import TOO_MANY_REQUESTS
from tests.unit.peer.test_network import MS, NAMES, SECOND, PeerCluster

MEMORY = 32 << 20
VALUE = bytes(100_000)


def limited_cluster() -> tuple[PeerCluster, str, str]:
    """Return a cluster, its leader and a follower."""
    cluster = PeerCluster(max_pending_bytes=0, memory_bytes=MEMORY)
    leader = cluster.leader()
    cluster.loop.advance(SECOND)
    for server in cluster.servers.values():
        server.config.snapshot_count = server.config.snapshot_catchup_entries = 10_000
    return cluster, leader, next(name for name in NAMES if name != leader)


def longest_log_while_writing(cluster: PeerCluster, name: str) -> int:
    longest = 0
    for _ in range(150):
        cluster.put(name, b"k", VALUE)
        cluster.loop.advance(10 * MS)
        longest = max(longest, *(server.snapshots._storage.held_bytes for server in cluster.servers.values()))
    return longest


def test_leader_does_not_keep_its_log_for_a_stalled_follower() -> None:
    cluster, leader, follower = limited_cluster()
    cluster.stalled = {follower}
    assert longest_log_while_writing(cluster, leader) < MEMORY // 8
    cluster.stalled = set()
    cluster.loop.run_until(cluster.converged)
    assert cluster.servers[follower].store.current_rev == 151


@pytest.mark.parametrize("leads", [False, True])
def test_member_that_cannot_apply_pauses_replication_and_recovers(leads: bool) -> None:
    cluster, leader, follower = limited_cluster()
    slow, other = (leader, follower) if leads else (follower, leader)
    applier = cluster.servers[slow].applier
    usual, applier._unsaved_max = applier._unsaved_max, -1  # as if the database never finished its commit
    assert longest_log_while_writing(cluster, other) < MEMORY // 8
    applier._unsaved_max = usual
    cluster.loop.advance(2 * SECOND)
    cluster.wait(cluster.put(slow, b"k"))
    cluster.loop.run_until(cluster.converged)
    assert cluster.leader() == leader


def test_writes_through_all_members_at_once_never_time_out() -> None:
    cluster, _, _ = limited_cluster()
    answers = [cluster.put(name, b"k", VALUE) for name in NAMES for _ in range(20)]
    cluster.loop.run_until(lambda: all(answer.done for answer in answers))
    assert {answer.error for answer in answers} == {None, TOO_MANY_REQUESTS}
