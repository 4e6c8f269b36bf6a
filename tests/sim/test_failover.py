"""How soon a cluster that loses members accepts writes again, in virtual time, and what a fast failover must not break.

Raft does not guarantee these times. Members whose timeouts expire within a round trip of each other split the vote and
wait for another timeout. That is rare, because each member's ticks begin at a random moment.
"""

from dataclasses import replace

import pytest

from quorate.base.units import MILLISECOND, SECOND
from quorate.errors import RpcError
from quorate.interfaces import Completion
from quorate.proto.rpc_pb2 import LeaseGrantRequest, PutRequest
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import PUT
from quorate.sim.node import Node
from quorate.sim.plan import Plan
from quorate.sim.wires import refuse_connections, reset_connections
from quorate.sim.world import World
from tests.sim.fault_free import leader_of, start_without_faults

ELECTION_NS = SECOND


class Outcome(Completion):
    """Records when a put was acknowledged."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.done_ns = 0

    def complete(self, response: bytes) -> None:
        self.done_ns = self.world.clock.now_ns

    def fail(self, error: RpcError) -> None:
        """Ignore the failure, because the test keeps sending new puts."""


def start(seed: int, members: int = 5, pre_vote: bool = True, connections: bool = True) -> World:
    """Start a cluster with default settings, and return it once it has a leader."""
    plan = Plan(seed, members)
    plan.links.delay_ns, plan.links.jitter_ns = MILLISECOND, 0
    plan.pre_vote = pre_vote
    plan.sync_ns = MILLISECOND // 2
    world = start_without_faults(plan, connections)
    world.clock.run_until(world.clock.now_ns + seed * 7 * MILLISECOND)
    return world


def write_outage_ns(world: World, lost: list[Node], fault: str) -> int:
    """Fail some members, and return the time until the cluster acknowledges a write again.

    A put is sent to a surviving member every 10 ms.
    """
    for node in lost:
        if fault == "kill":
            node.kill()
        elif fault == "pause":
            node.pause()
        else:
            world.network.isolate(node.name, list(world.nodes))
    survivors = [node for node in world.nodes.values() if node not in lost]
    started_ns = world.clock.now_ns
    outcomes = []
    for number in range(1000):
        server = survivors[number % len(survivors)].server
        assert server is not None
        put = PutRequest(key=b"k", value=b"%d" % number)
        outcomes.append(Outcome(world))
        server.proposer.submit(PUT, put, put.SerializeToString(), outcomes[-1])
        world.clock.run_until(started_ns + (number + 1) * 10 * MILLISECOND)
        done = [outcome.done_ns for outcome in outcomes if outcome.done_ns]
        if done:
            return min(done) - started_ns
    raise AssertionError("no writes for 10 s")


@pytest.mark.tier("ci")
@pytest.mark.parametrize("fault", ["kill", "pause", "cut"])
@pytest.mark.parametrize("seed", range(1, 7))
def test_writes_resume_within_two_election_timeouts(seed: int, fault: str) -> None:
    world = start(seed, connections=False)
    leader = leader_of(world)
    follower = next(node for node in world.nodes.values() if node is not leader)
    lost = [leader, follower]
    assert write_outage_ns(world, lost, fault) < 2 * ELECTION_NS


@pytest.mark.tier("ci")
@pytest.mark.parametrize("fault", ["kill", "pause", "cut"])
def test_losing_two_of_four_followers_does_not_delay_writes(fault: str) -> None:
    world = start(6, connections=False)
    leader = leader_of(world)
    lost = [node for node in world.nodes.values() if node is not leader][:2]
    assert write_outage_ns(world, lost, fault) < 20 * MILLISECOND


def followers_of(world: World) -> list[Node]:
    """Return the followers in the order in which they campaign."""
    nodes = [node for node in world.nodes.values() if node is not leader_of(world)]
    return sorted(nodes, key=lambda node: node.member_id)


def terms_of(world: World) -> set[int]:
    return {node.member()[0].raft.term for node in world.nodes.values()}


def pass_time(world: World, time_ns: int) -> None:
    world.clock.run_until(world.clock.now_ns + time_ns)


@pytest.mark.tier("ci")
@pytest.mark.parametrize(("members", "followers_lost"), [(3, 0), (5, 0), (5, 1)])
def test_writes_resume_within_a_quarter_second_after_the_leader_is_killed(members: int, followers_lost: int) -> None:
    world = start(1, members)
    for _ in range(3):
        (term,) = terms_of(world)
        lost = [leader_of(world), *followers_of(world)[:followers_lost]]
        assert write_outage_ns(world, lost, "kill") < 250 * MILLISECOND
        world.heal()
        pass_time(world, 2 * SECOND)
        assert terms_of(world) == {term + 1}


@pytest.mark.tier("ci")
@pytest.mark.parametrize("members", [3, 5, 7])
def test_member_with_a_longer_election_timeout_does_not_succeed_a_killed_leader(
    members: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = start(1, members)
    distant, config = followers_of(world)[0], Plan.server_config

    def with_longer_timeout(plan: Plan, name: str) -> ServerConfig:
        return replace(config(plan, name), election_ticks=50 if name == distant.name else 10)

    monkeypatch.setattr(Plan, "server_config", with_longer_timeout)
    distant.kill()
    for _ in range(3):
        world.heal()
        pass_time(world, 2 * SECOND)
        assert write_outage_ns(world, [leader_of(world)], "kill") < 300 * MILLISECOND
        assert leader_of(world) is not distant


def test_candidate_tries_again_if_a_voter_notices_late() -> None:
    world = start(1, 3)
    late = followers_of(world)[1]
    late.pause()
    world.clock.later(80 * MILLISECOND, late.resume)
    pass_time(world, MILLISECOND)
    first = followers_of(world)[0]
    leader_of(world).kill()
    pass_time(world, 300 * MILLISECOND)
    assert leader_of(world) is first


@pytest.mark.parametrize(("fault", "pre_vote"), [("pause", True), ("cut", True), ("kill", False)])
def test_election_waits_for_the_timeout_if_the_leader_is_silent_or_pre_vote_is_off(fault: str, pre_vote: bool) -> None:
    world = start(1, 3, pre_vote)
    assert write_outage_ns(world, [leader_of(world)], fault) > 0.8 * ELECTION_NS


@pytest.mark.tier("ci")
def test_connection_resets_cause_no_election() -> None:
    world = start(1, 3)
    leader, terms = leader_of(world), terms_of(world)
    for number in range(1, 20):
        reset_connections(leader, list(world.nodes))
        pass_time(world, number * 17 * MILLISECOND)
    assert terms_of(world) == terms


@pytest.mark.tier("ci")
@pytest.mark.parametrize("members", [3, 5])
def test_refused_minority_does_not_disturb_the_leader(members: int) -> None:
    world = start(1, members)
    leader, terms = leader_of(world), terms_of(world)
    minority = followers_of(world)[: members // 2]
    refuse_connections(world, leader, [node.name for node in minority])
    pass_time(world, 200 * MILLISECOND)
    assert {node.member()[0].raft.leader for node in minority} == {0}
    pass_time(world, 3 * SECOND)
    world.heal()
    pass_time(world, SECOND)
    assert terms_of(world) == terms
    assert {node.member()[0].raft.leader for node in minority} == {leader.member_id}


@pytest.mark.tier("ci")
@pytest.mark.parametrize("members", [3, 5])
@pytest.mark.parametrize("transfer", [False, True])
def test_lease_lasts_for_its_ttl_when_the_refusing_old_leader_renews_it(members: int, transfer: bool) -> None:
    world = start(1, members)
    leader, followers = leader_of(world), followers_of(world)
    old, first, last = (node.member()[0] for node in (leader, followers[0], followers[-1]))
    grant = LeaseGrantRequest(ID=7, TTL=5)
    old.leasing.grant(grant, grant.SerializeToString(), Outcome(world))
    pass_time(world, 100 * MILLISECOND)
    # A leader stays longest if it is cut off just after a quorum check.
    world.wait(2 * ELECTION_NS, lambda: old.node.raft.election_elapsed == 1)
    refuse_connections(world, leader, list(world.nodes))
    pass_time(world, 200 * MILLISECOND)
    assert first.raft.leading
    if transfer:
        first.raft.transfer_leader(last.member_id)
    promised_ns: list[int] = []
    while old.raft.leading:
        old.leasing.renew(7, lambda ttl_s, _error: promised_ns.append(world.clock.now_ns + ttl_s * SECOND))
        pass_time(world, 10 * MILLISECOND)
    assert last.raft.leading == transfer
    world.clock.run_until(max(promised_ns))
    assert last.lessor.exists(7)
    pass_time(world, SECOND)
    assert not last.lessor.exists(7)
