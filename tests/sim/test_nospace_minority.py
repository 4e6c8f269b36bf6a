"""Autopilot ends NOSPACE while a minority of the members is down."""

import random

import pytest

from quorate.errors import NO_SPACE
from quorate.proto import rpc_pb2 as pb
from tests.sim.cluster import Cluster, slow_down_copies
from tests.sim.fault_free import leader_of

QUOTA = 1_000_000
PUT = pb.PutRequest(key=b"key", value=b"v" * 100_000)


def overfilled(seed=1):
    """Return a cluster in which a burst of overwrites has taken every member far above its quota."""
    cluster = Cluster(QUOTA, seed)
    while cluster.call(PUT).error is not NO_SPACE:
        cluster.run(0.005)
    for node in cluster.followers:
        cluster.alarm(node.member_id)
    return cluster


@pytest.mark.tier("ci")
@pytest.mark.parametrize("seed", range(6))
def test_nospace_ends_without_one_member_and_again_after_its_return(monkeypatch, seed):
    slow_down_copies(monkeypatch, 1)
    cluster = overfilled(seed)
    nodes = [cluster.leader, *cluster.followers]
    cluster.run(random.Random(seed).uniform(0, 3) if seed >= 3 else 0)
    absent = nodes[seed % 3]
    absent.kill()
    cluster.run(20)
    cluster.leader = leader_of(cluster.world)
    assert cluster.put("key").error is None
    absent.start()
    cluster.run(10)
    assert all(cluster.call(PUT, node).error is None for node in nodes)


@pytest.mark.tier("ci")
def test_nospace_ends_if_a_member_dies_during_its_defragmentation(monkeypatch):
    slow_down_copies(monkeypatch, 1)
    cluster = overfilled()
    while not (busy := [node for node in cluster.followers if node.member()[0].backend.defragmenting]):
        cluster.run(0.1)
    busy[0].kill()
    cluster.run(15)
    assert cluster.actions("defragment")[0] == (busy[0].member_id, "unknown")
    assert cluster.journal.counts["disarm", "member-down"] == 1
    assert cluster.put("key").error is None


@pytest.mark.tier("ci")
def test_members_with_room_are_not_defragmented_while_another_is_down():
    cluster = Cluster()
    cluster.followers[0].kill()
    cluster.fragment()
    cluster.alarm(cluster.followers[0].member_id)
    cluster.run(10)
    assert [each.reason for each in cluster.journal.actions] == ["member-down"]


def test_alarm_of_a_member_that_only_misses_polls_stays():
    cluster = Cluster()
    cluster.followers[0].member()[0].autopilot.agent.respond = lambda _: None
    cluster.alarm(cluster.followers[0].member_id)
    cluster.run(10)
    assert cluster.actions("disarm") == []


@pytest.mark.tier("ci")
def test_corrupt_alarm_of_a_member_that_is_down_still_prevents_defragmentation():
    cluster = overfilled()
    cluster.followers[0].kill()
    cluster.alarm(cluster.followers[0].member_id, "CORRUPT")
    cluster.run(10)
    assert not cluster.journal.actions
