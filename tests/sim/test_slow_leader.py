"""Autopilot moves leadership away from a slow leader, in scripted simulations."""

import pytest

from quorate.base.units import MILLISECOND, SECOND
from quorate.proto import rpc_pb2 as pb
from quorate.sim.node import Node
from tests.sim.cluster import Cluster
from tests.sim.fault_free import leader_of

SLOW_NS = 100 * MILLISECOND


def write(cluster: Cluster, seconds: int, slow: list[Node] | None = None) -> None:
    """Write twice a second. The disks of `slow` are slow, or by default the disk of whichever member leads."""
    for _ in range(2 * seconds):
        for node in cluster.world.nodes.values():
            is_slow = node.member()[0].raft.leading if slow is None else node in slow
            node.disk.slow_ns = SLOW_NS if is_slow else 0
        cluster.client.call(pb.PutRequest(key=b"key"), cluster.followers[0], 10 * SECOND, None)
        cluster.run(0.5)


@pytest.mark.tier("ci")
def test_leader_with_a_slow_disk_hands_over_to_a_member_with_autopilot() -> None:
    cluster = Cluster()
    plain, target = sorted(cluster.followers, key=lambda node: node.member_id)
    plain.member()[0].config.autopilot = False
    target.disk.sync_ns *= 10
    write(cluster, 15, [cluster.leader])
    assert leader_of(cluster.world) is target
    assert cluster.actions("move-leader") == [(target.member_id, "done")]
    assert cluster.journal.counts["move-leader", "slow-disk"] == 1
    assert any("slow-disk" in line and "WAL fsyncs took 100" in line for line in cluster.world.lines)


@pytest.mark.tier("ci")
def test_leader_stays_if_all_disks_are_slow() -> None:
    cluster = Cluster()
    write(cluster, 20, list(cluster.world.nodes.values()))
    assert len(cluster.world.observer.leaders) == 1


@pytest.mark.tier("ci")
def test_next_leader_keeps_the_rate_limit() -> None:
    cluster = Cluster()
    write(cluster, 35)
    assert len(cluster.world.observer.leaders) == 2


def test_corrupt_member_is_no_target() -> None:
    cluster = Cluster()
    corrupt, target = sorted(cluster.followers, key=lambda node: node.member_id)
    cluster.alarm(corrupt.member_id, "CORRUPT")
    starve(cluster, 300)
    assert cluster.actions("move-leader") == [(target.member_id, "done")]


def test_starved_leader_hands_over_although_it_misses_the_deadline_of_its_polls() -> None:
    cluster = Cluster()
    starve(cluster, 600)
    assert leader_of(cluster.world) is not cluster.leader
    assert cluster.journal.counts["move-leader", "slow-cpu"] == 1


def starve(cluster: Cluster, pause_ms: int) -> None:
    """For 15 s, let the leader run only briefly between pauses. Responses queue up behind its next tick."""
    for node in cluster.followers:
        cluster.world.network.latency_ns[node.name, cluster.leader.name] = 200 * MILLISECOND
    for _ in range(15_000 // (pause_ms + 20)):
        cluster.leader.loop.pause()
        cluster.run(pause_ms / 1000)
        cluster.leader.loop.resume()
        cluster.run(0.02)
