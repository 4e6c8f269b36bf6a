"""Three simulated members that exchange encoded messages, with delays and with losses when links fail."""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest

from quorate import errors
from quorate.errors import CorruptError, RpcError
from quorate.interfaces import NullLog
from quorate.membership.cluster import Cluster
from quorate.membership.member import Member
from quorate.membership.version import SERVER_VERSION, Version
from quorate.proto.rpc_pb2 import LeaseGrantRequest, PutRequest, RangeRequest, RangeResponse
from quorate.raft.codec import decode_message, encode_message
from quorate.raft.types import MSG_HEARTBEAT, Message
from quorate.sched.limits import UNSAVED_BYTES
from quorate.server.boot.bootstrap import Bootstrap, BootstrapOptions
from quorate.server.core import Server
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import PUT
from quorate.server.shared.lease_lists import LeaseView
from quorate.server.shared.parts import ServerParts
from quorate.server.shared.transport import Transport
from quorate.sim.disk import PowerCut
from quorate.storage import schema
from tests.support.fakes.disk import SimDisk
from tests.unit.server.world import MS, SECOND, Answer, FakeLoop

NAMES = ("m1", "m2", "m3")
LATENCY_NS = MS


class Net(Transport):
    """One member's end of the virtual network."""

    def __init__(self, world: World, member_id: int) -> None:
        self.world = world
        self.member_id = member_id
        self.peers: dict[int, list[str]] = {}

    def send(self, messages: list[Message]) -> None:
        for message in messages:
            self.world.deliver(self.member_id, message.to, encode_message(message))

    def add_peer(self, member_id: int, urls: list[str]) -> None:
        self.peers[member_id] = urls

    def update_peer(self, member_id: int, urls: list[str]) -> None:
        self.peers[member_id] = urls

    def remove_peer(self, member_id: int) -> None:
        self.peers.pop(member_id, None)

    def removal_reporters(self) -> set[int]:
        knowing = [each for each in self.peers if self.member_id in self.world.servers[each].cluster.removed]
        return {each for each in knowing if self.world.linked(self.member_id, each)}

    def active_since_ns(self, member_id: int) -> int:
        return self.world.linked_since_ns if self.world.linked(self.member_id, member_id) else 0

    def server_version(self, member_id: int) -> Version | None:
        return SERVER_VERSION if self.world.linked(self.member_id, member_id) else None

    def renew_lease(
        self, leader_id: int, lease_id: int, limit_ns: int, then: Callable[[int, RpcError | None], None]
    ) -> None:
        if self.world.linked(self.member_id, leader_id):
            self.world.servers[leader_id].leasing.renew(lease_id, then)
        else:
            then(0, errors.TIMEOUT)

    def lease_time_to_live(
        self,
        leader_id: int,
        lease_id: int,
        keys: bool,
        limit_ns: int,
        then: Callable[[LeaseView | None, RpcError | None], None],
    ) -> None:
        if self.world.linked(self.member_id, leader_id):
            self.world.servers[leader_id].leasing.time_to_live(lease_id, keys, "", then)
        else:
            then(None, errors.TIMEOUT)

    def active_peers(self) -> int:
        return sum(1 for member_id in self.peers if self.active_since_ns(member_id))

    def promote_member(
        self, leader_id: int, member_id: int, token: bytes, limit_ns: int, then: Callable[[RpcError | None], None]
    ) -> None:
        self.world.promotions.append((leader_id, token))
        if self.world.linked(self.member_id, leader_id):
            self.world.servers[leader_id].members.promote(member_id, then)
        else:
            then(errors.TIMEOUT_DUE_TO_CONNECTION_LOST)


class ClusterBootstrap(Bootstrap):
    """A first start with several initial members."""

    def _initial_cluster(self) -> Cluster:
        return Cluster.from_initial(self.log, self.options.initial_cluster, "t", self.config.max_learners)


class World:
    def __init__(self, advance: bool = True) -> None:
        self.loop = FakeLoop(3)
        self.advance = advance
        self.servers: dict[int, Server] = {}
        self.parts: dict[int, ServerParts] = {}
        self.disks: dict[str, SimDisk] = {name: SimDisk(number) for number, name in enumerate(NAMES)}
        self.cut: set[int] = set()
        self.linked_since_ns = 1
        self.promotions: list[tuple[int, bytes]] = []
        self.urls = {name: [f"http://127.0.0.1:{12380 + number}"] for number, name in enumerate(NAMES)}
        for name in NAMES:
            self.boot(name)

    def boot(self, name: str) -> Server:
        config = ServerConfig(name=name, data_dir="d")
        config.client_urls = [f"http://{name}:2379"]
        config.initial_election_tick_advance = self.advance
        options = BootstrapOptions(initial_cluster=self.urls, peer_urls=self.urls[name])
        parts = ClusterBootstrap(self.loop, self.disks[name], NullLog(), config, options).run()
        net = Net(self, parts.member_id)
        net.peers = {member_id: urls for member_id, urls in parts.first_peers.items() if member_id != parts.member_id}
        parts.transport = net
        server = Server(parts)
        self.servers[server.member_id] = server
        self.parts[server.member_id] = parts
        server.start()
        return server

    def linked(self, one: int, other: int) -> bool:
        return one not in self.cut and other not in self.cut and other in self.servers

    def deliver(self, sender: int, target: int, data: bytes) -> None:
        if self.linked(sender, target):
            self.loop.later(LATENCY_NS, lambda: self._arrive(sender, target, data))

    def _arrive(self, sender: int, target: int, data: bytes) -> None:
        if self.linked(sender, target):
            self.servers[target].raft.step(decode_message(data))

    def leader(self) -> Server:
        def leads() -> list[Server]:
            return [
                s for s in self.servers.values() if s.raft.leading and s.member_id not in self.cut and s.raft.term_begun
            ]

        self.loop.run_until(lambda: bool(leads()))
        return max(leads(), key=lambda server: server.raft.term)

    def followers(self) -> list[Server]:
        leader = self.leader()
        return [server for server in self.servers.values() if server is not leader]

    def put(self, server: Server, key: bytes, value: bytes, lease: int = 0) -> Answer:
        answer = Answer()
        request = PutRequest(key=key, value=value, lease=lease)
        server.proposer.submit(PUT, request, request.SerializeToString(), answer)
        return answer

    def wait(self, *answers: Answer) -> None:
        self.loop.run_until(lambda: all(answer.done for answer in answers))

    def read(self, server: Server, key: bytes) -> Answer:
        answer = Answer()
        server.reads.range(RangeRequest(key=key), answer)
        return answer

    def hashes(self) -> set[tuple[int, int, int]]:
        found: list[tuple[int, int, int]] = []
        for server in self.servers.values():
            server.store.hash_by_rev(0, lambda *result: found.append(result))
        self.loop.run_until(lambda: len(found) == len(self.servers))
        return set(found)


def grant(server: Server, ttl: int) -> Answer:
    """Ask a member for lease 5."""
    answer = Answer()
    request = LeaseGrantRequest(ID=5, TTL=ttl)
    server.leasing.grant(request, request.SerializeToString(), answer)
    return answer


def value(answer: Answer) -> bytes:
    assert answer.response is not None, answer.error
    return RangeResponse.FromString(answer.response).kvs[0].value


@pytest.fixture
def world() -> World:
    world = World()
    world.leader()
    world.loop.advance(5 * SECOND)
    return world


def test_all_members_come_to_the_same_state(world: World) -> None:
    answers = []
    for number in range(60):
        for server in world.servers.values():
            answers.append(world.put(server, b"k%d" % (number % 7), b"%d" % number))
        if number % 10 == 0:
            world.loop.advance(3 * MS)
    world.wait(*answers)
    assert all(answer.response is not None for answer in answers)
    world.loop.advance(SECOND)
    assert len(world.hashes()) == 1
    assert {server.store.current_rev for server in world.servers.values()} == {181}
    assert all(server.members.published for server in world.servers.values())
    assert {str(server.cluster.version) for server in world.servers.values()} == {"3.7.0"}
    names = [member.name for member in world.leader().cluster.member_list()]
    assert sorted(names) == list(NAMES)


def test_a_member_with_a_backlog_of_more_than_5000_entries_refuses_requests(world: World) -> None:
    leader, late = world.leader(), world.followers()[0]
    world.parts[leader.member_id].config.snapshot_catchup_entries = 10_000  # or it would send a snapshot instead
    world.cut.add(late.member_id)
    answers = [world.put(leader, b"k", b"%d" % number) for number in range(6000)]
    world.wait(*answers)
    assert world.put(leader, b"k", b"x").error is None
    world.loop.work_ns = SECOND  # until its disk has the entries they are committed and not applied
    world.cut.clear()
    world.loop.run_until(lambda: late.raft.committed_index > late.applier.applied_index + 5000)
    refused = world.put(late, b"k", b"x")
    assert refused.error is errors.TOO_MANY_REQUESTS
    # UNKNOWN: etcd's table of errors names the client's form of this one, which carries no code (v3rpc/util.go).
    assert (refused.error.code, refused.error.text) == (errors.UNKNOWN, "etcdserver: too many requests")
    world.loop.run_until(lambda: late.raft.committed_index == late.applier.applied_index)
    taken = world.put(late, b"k", b"y")
    world.wait(taken)
    assert taken.response is not None
    world.loop.advance(SECOND)
    assert len(world.hashes()) == 1


def test_who_leaves_last_waits_until_the_other_one_knows(world: World) -> None:
    """Until then that one would ask for the vote of a member that is gone: nobody could ever lead again."""
    leaver = world.leader()
    other, survivor = world.followers()
    done: list[RpcError | None] = []
    leaver.members.remove(other.member_id, done.append)
    world.loop.run_until(lambda: done == [None] and len(survivor.cluster.voters()) == 2)
    world.cut.add(other.member_id)
    told: list[bool] = []
    leaver.on_removed = lambda: told.append(True)
    leaver.members.remove(leaver.member_id, done.append)
    world.loop.run_until(lambda: leaver.applier.membership.removed)
    world.cut.add(survivor.member_id)
    world.loop.advance(10 * SECOND)
    assert not told
    world.cut.remove(survivor.member_id)
    world.linked_since_ns = world.loop.monotonic_ns()
    world.loop.run_until(lambda: bool(told))
    world.cut.add(leaver.member_id)
    world.loop.advance(SECOND)
    written = world.put(survivor, b"k", b"v")
    world.wait(written)
    assert written.response is not None


def test_who_was_cut_off_does_not_date_what_was_written_meanwhile(world: World) -> None:
    leader = world.leader()
    away, other = world.followers()
    world.loop.advance(2 * SECOND)

    def write(value: bytes) -> int:
        world.wait(world.put(leader, b"k", value))
        world.loop.advance(2 * SECOND)
        return leader.store.current_rev

    before = write(b"before")
    world.cut.add(away.member_id)
    world.loop.advance(5 * SECOND)
    meanwhile = write(b"meanwhile")
    world.loop.advance(12 * SECOND)
    world.cut.remove(away.member_id)
    world.loop.advance(5 * SECOND)
    after = write(b"after")
    times = {server: [server.times.of(rev) for rev in (before, meanwhile, after)] for server in (leader, away, other)}
    assert all(times[leader])
    assert all(times[other])
    assert times[away][1] == 0
    assert times[away][0] > 0
    assert abs(times[away][2] - times[leader][2]) <= 2 * SECOND


def test_reads_of_followers_are_linearizable_and_shared(world: World) -> None:
    leader = world.leader()
    follower = world.followers()[0]
    world.wait(world.put(leader, b"k", b"new"))
    reads = [world.read(follower, b"k") for _ in range(20)]
    assert not any(read.done for read in reads)
    world.wait(*reads)
    assert {value(read) for read in reads} == {b"new"}
    read = world.read(leader, b"k")
    assert not read.done
    world.wait(read)


def test_a_leader_that_is_cut_off_serves_nothing_stale(world: World) -> None:
    old = world.leader()
    world.wait(world.put(old, b"k", b"1"))
    world.cut.add(old.member_id)
    lost = world.put(old, b"k", b"lost")
    stale = world.read(old, b"k")
    new = world.leader()
    assert new is not old
    world.wait(world.put(new, b"k", b"2"))
    assert not stale.done or stale.response is None
    world.cut.clear()
    world.wait(lost, stale)
    assert stale.response is None or value(stale) == b"2"
    assert stale.error in (None, errors.LEADER_CHANGED, errors.TIMEOUT)
    assert lost.error in (errors.TIMEOUT, errors.TIMEOUT_DUE_TO_LEADER_FAIL)
    world.loop.advance(3 * SECOND)
    assert len(world.hashes()) == 1
    read = world.read(old, b"k")
    world.wait(read)
    assert value(read) == b"2"


def test_a_read_whose_leader_is_lost_waits_for_the_next_one_or_times_out(world: World) -> None:
    old = world.leader()
    follower = world.followers()[0]
    world.cut.add(old.member_id)
    read = world.read(follower, b"k")
    world.leader()
    world.wait(read)
    assert read.error is errors.LEADER_CHANGED
    world.cut.update(world.servers)
    reads = [world.read(server, b"k") for server in world.servers.values()]
    world.loop.advance(5 * SECOND)
    assert not any(server.raft.leader for server in world.servers.values())
    assert not any(read.done for read in reads)
    world.wait(*reads)
    assert all(read.error is errors.TIMEOUT for read in reads)


def test_leases_end_on_the_leader_and_outlive_it(world: World) -> None:
    leader = world.leader()
    world.wait(grant(leader, 5), world.put(leader, b"k", b"v", lease=5))
    renewed: list[tuple[int, RpcError | None]] = []
    world.followers()[0].leasing.renew(5, lambda *result: renewed.append(result))
    assert renewed == [(5, None)]
    world.loop.advance(4 * SECOND)
    world.cut.add(leader.member_id)
    new = world.leader()
    assert new is not leader
    # The new leader counts from the start; the old one must not revoke.
    world.loop.advance(4 * SECOND)
    assert new.lessor.exists(5)
    assert not leader.lessor.is_primary()
    world.cut.clear()
    world.loop.advance(4 * SECOND)
    assert not any(server.lessor.exists(5) for server in world.servers.values())
    assert len(world.hashes()) == 1


def test_what_is_asked_of_the_leader_waits_for_the_next_one(world: World) -> None:
    old = world.leader()
    world.wait(grant(old, 60))
    follower = world.followers()[0]
    looks: list[tuple[LeaseView | None, RpcError | None]] = []
    renewals: list[tuple[int, RpcError | None]] = []

    def ask() -> None:
        follower.leasing.time_to_live(5, False, "", lambda *found: looks.append(found))
        follower.leasing.renew(5, lambda *found: renewals.append(found))

    world.cut.add(old.member_id)
    ask()  # of the old leader, which does not answer
    world.loop.run_until(lambda: follower.raft.leader == 0)
    ask()
    assert not looks
    assert not renewals
    world.loop.run_until(lambda: len(looks) == len(renewals) == 2)
    assert [(view is not None, error) for view, error in looks] == [(True, None)] * 2
    assert renewals == [(60, None)] * 2
    # They give up when their time is over, and not before.
    world.cut.update(world.servers)
    world.loop.run_until(lambda: follower.raft.leader == 0)
    asked_ns = world.loop.now_ns
    ask()
    world.loop.run_until(lambda: len(looks) == len(renewals) == 3)
    assert looks[2] == (None, errors.NO_LEADER)
    assert renewals[2] == (0, errors.NO_LEADER)
    limit_ns = follower.config.request_timeout_ns
    assert limit_ns - 100 * MS <= world.loop.now_ns - asked_ns <= limit_ns


def test_who_waits_for_a_leader_costs_nothing_until_there_is_one(world: World) -> None:
    old = world.leader()
    world.wait(grant(old, 60))
    follower = world.followers()[0]
    world.cut.update(world.servers)
    world.loop.run_until(lambda: follower.raft.leader == 0)
    renewals: list[tuple[int, RpcError | None]] = []

    def wake_ups() -> int:
        before = world.loop.number
        world.loop.advance(SECOND)
        return world.loop.number - before

    alone = wake_ups()
    for _ in range(1_000):
        follower.leasing.renew(5, lambda *found: renewals.append(found))
    assert wake_ups() < alone + 50
    assert not renewals
    world.cut.clear()
    world.loop.run_until(lambda: len(renewals) == 1_000)
    assert set(renewals) == {(60, None)}


def test_a_new_leader_applies_everything_before_it_looks_for_a_learner(world: World) -> None:
    old = world.leader()
    added: list[Member | None] = []
    old.members.add(["http://127.0.0.1:9"], True, lambda member, _: added.append(member))
    world.loop.run_until(lambda: bool(added))
    assert added[0] is not None
    world.cut.add(old.member_id)  # before it has told the others that the change is committed
    others = [server for server in world.servers.values() if server is not old]
    world.loop.run_until(lambda: any(server.raft.leading for server in others))
    new = next(server for server in others if server.raft.leading)
    assert new.cluster.member(added[0].id) is None
    outcomes: list[RpcError | None] = []
    new.members.promote(added[0].id, outcomes.append)
    world.loop.run_until(lambda: bool(outcomes))
    assert outcomes == [errors.LEARNER_NOT_READY]


def test_a_leader_that_has_stalled_renews_nothing_before_it_has_asked(world: World) -> None:
    leader = world.leader()
    world.wait(grant(leader, 60))
    outcomes: list[tuple[int, RpcError | None]] = []
    leader.leasing.renew(5, lambda *outcome: outcomes.append(outcome))
    assert outcomes == [(60, None)]
    # The process stood still for a while; the first thing that happens then is a tick.
    leader.leasing.last_tick_ns -= 30 * SECOND
    leader.leasing.tick()
    world.cut.add(leader.member_id)
    leader.leasing.renew(5, lambda *outcome: outcomes.append(outcome))
    world.loop.run_until(lambda: len(outcomes) == 2)
    assert outcomes[1][1] is not None


def test_a_new_leader_with_an_apply_backlog_renews_a_lease_granted_in_that_backlog(world: World) -> None:
    old, (new, other) = world.leader(), world.followers()
    new.applier.machine.part_keys = 1  # two entries per loop iteration
    new.backend.suspend()  # the database commits nothing, so that applying stops
    new.applier._unsaved = UNSAVED_BYTES + 1
    world.wait(world.put(other, b"backlog", b""))
    old.transfers.move(new.member_id, lambda error: None)
    world.loop.run_until(lambda: new.raft.leading)
    world.wait(*[world.put(other, b"k", b"") for _ in range(10)])
    world.wait(grant(other, 600))
    outcomes: list[tuple[int, RpcError | None]] = []
    other.leasing.renew(5, lambda *outcome: outcomes.append(outcome))
    assert not new.lessor.exists(5)
    new.backend.resume()
    world.loop.run_until(lambda: bool(outcomes))
    assert outcomes == [(600, None)]


def test_who_has_lost_the_lead_passes_renewals_on(world: World) -> None:
    """Also those that it has begun: a client may take an error for the end of its lease."""
    old = world.leader()
    world.wait(grant(old, 60))
    outcomes: list[tuple[int, RpcError | None]] = []
    world.cut.add(old.member_id)
    old.leasing.last_tick_ns -= 30 * SECOND
    old.leasing.tick()
    old.leasing.renew(5, lambda *outcome: outcomes.append(outcome))
    assert world.leader() is not old
    assert not outcomes
    world.cut.clear()
    world.loop.run_until(lambda: bool(outcomes))
    assert outcomes == [(60, None)]


def test_a_member_restarts_behind(world: World) -> None:
    follower = world.followers()[0]
    name = follower.config.name
    stopped: list[bool] = []
    follower.stop(lambda: stopped.append(True))
    world.loop.run_until(lambda: bool(stopped))
    del world.servers[follower.member_id]
    answers = [world.put(world.leader(), b"k", b"%d" % number) for number in range(30)]
    world.wait(*answers)
    again = world.boot(name)
    read = world.read(again, b"k")
    world.loop.advance(3 * SECOND)
    assert read.done
    if read.response is None:
        read = world.read(again, b"k")
        world.wait(read)
    assert value(read) == b"29"
    assert len(world.hashes()) == 1


def test_a_proposal_waits_in_peace_for_a_transfer_that_hangs(world: World) -> None:
    leader = world.leader()
    target = world.followers()[0]
    world.cut = {target.member_id}
    leader.transfers.move(target.member_id, lambda _: None)
    answer = world.put(leader, b"k", b"v")
    world.loop.settle()
    assert not answer.done
    world.wait(answer)
    assert answer.response is not None


def test_members_are_added_promoted_and_removed(world: World) -> None:
    leader = world.leader()
    added: list[tuple[Member | None, RpcError | None]] = []
    leader.members.add(["http://127.0.0.1:9"], True, lambda *result: added.append(result))
    world.loop.run_until(lambda: bool(added))
    member, error = added[0]
    assert error is None
    assert member is not None
    outcomes: list[RpcError | None] = []
    world.followers()[0].members.promote(member.id, outcomes.append, b"tok")
    assert outcomes == [errors.LEARNER_NOT_READY]
    leader.members.promote(77, outcomes.append)
    assert leader.stats.learner_promote_failures == {
        errors.LEARNER_NOT_READY.text: 1,
        "membership: ID not found": 1,
    }
    outcomes.pop()
    assert world.promotions == [(leader.member_id, b"tok")]
    leader.members.add(["http://127.0.0.1:10"], True, lambda *result: added.append(result))
    world.loop.run_until(lambda: len(added) == 2)
    assert added[1][1] is errors.TOO_MANY_LEARNERS
    leader.members.remove(member.id, outcomes.append)
    world.loop.run_until(lambda: len(outcomes) == 2)
    assert outcomes[1] is None
    world.loop.advance(SECOND)
    for server in world.servers.values():
        assert sorted(m.name for m in server.cluster.member_list()) == list(NAMES)
        assert server.cluster.removed == {member.id}


def test_a_member_that_has_just_come_back_is_not_removed_from_a_quorum_that_needs_it(world: World) -> None:
    leader = world.leader()
    back, down = world.followers()
    world.cut.add(down.member_id)
    world.linked_since_ns = world.loop.now_ns
    outcomes: list[RpcError | None] = []
    leader.members.remove(back.member_id, outcomes.append)
    world.loop.run_until(lambda: bool(outcomes))
    assert outcomes == [errors.UNHEALTHY]


def test_who_is_not_connected_soon_after_the_start_is_not_taken_for_dead() -> None:
    world = World()
    leader = world.leader()
    away = world.followers()[0]
    world.cut.add(away.member_id)
    outcomes: list[RpcError | None] = []
    leader.members.remove(1234, outcomes.append)
    leader.members.remove(away.member_id, outcomes.append)
    world.loop.run_until(lambda: len(outcomes) == 2)
    assert outcomes == [errors.UNHEALTHY, errors.MEMBER_NOT_FOUND]
    world.loop.advance(5 * SECOND)
    leader.members.remove(away.member_id, outcomes.append)
    world.loop.run_until(lambda: len(outcomes) == 3)
    assert outcomes[2] is None


def test_a_member_that_has_lost_its_log_stops(world: World) -> None:
    follower = world.followers()[0]
    leader_id = world.leader().member_id
    follower.raft.step(Message(MSG_HEARTBEAT, follower.member_id, leader_id, follower.raft.term, commit=1_000_000))
    assert isinstance(world.loop.dead, CorruptError)
    assert "Was the raft log corrupted, truncated, or lost?" in str(world.loop.dead)


def test_a_member_that_leaves_fails_what_waits_and_stops_at_once(world: World) -> None:
    follower = world.followers()[0]
    world.cut.add(follower.member_id)  # as for a removed member: the others do not answer
    changes: list[RpcError | None] = []
    follower.members.update(follower.member_id, ["http://127.0.0.1:9"], changes.append)
    asked = [world.put(follower, b"k", b"v"), world.read(follower, b"k")]
    world.loop.advance(10 * MS)
    assert not any(answer.done for answer in asked)
    began_ns = world.loop.now_ns
    follower.leave()
    asked += [world.put(follower, b"k", b"v"), world.read(follower, b"k")]
    assert [answer.error for answer in asked] == [errors.STOPPED] * 4
    assert changes == [errors.STOPPED]
    stopped: list[bool] = []
    follower.stop(lambda: stopped.append(True))
    world.loop.run_until(lambda: bool(stopped))
    assert world.loop.now_ns - began_ns < SECOND


def test_moving_the_leader_and_stopping_it(world: World) -> None:
    leader = world.leader()
    target = world.followers()[0]
    outcomes: list[RpcError | None] = []
    target.transfers.move(leader.member_id, outcomes.append)
    assert outcomes == [errors.NOT_LEADER]
    leader.transfers.move(target.member_id, outcomes.append)
    world.loop.run_until(lambda: len(outcomes) == 2)
    assert outcomes[1] is None
    assert world.leader() is target
    stopped: list[int] = []
    target.stop(lambda: stopped.append(world.loop.now_ns))
    began = world.loop.now_ns
    world.loop.run_until(lambda: bool(stopped))
    assert stopped[0] - began < SECOND
    del world.servers[target.member_id]
    world.wait(world.put(world.leader(), b"k", b"v"))


@pytest.mark.parametrize("number", [0, 1])
def test_a_stopping_leader_hands_over_to_a_member_that_is_there(world: World, number: int) -> None:
    leader = world.leader()
    world.cut.add(world.followers()[number].member_id)
    leader.stop()
    began = world.loop.now_ns
    world.loop.run_until(lambda: world.followers()[1 - number].raft.leader != 0 and not leader.raft.leading)
    assert world.loop.now_ns - began < SECOND


@pytest.mark.parametrize("number", [0, 1])
def test_a_stopping_leader_tries_another_member_when_one_does_not_answer(world: World, number: int) -> None:
    leader = world.leader()
    deaf = world.followers()[number]
    deaf.raft.dead = True  # takes no messages, and its connections stand
    stopped: list[int] = []
    began = world.loop.now_ns
    leader.stop(lambda: stopped.append(world.loop.now_ns))
    world.loop.run_until(lambda: bool(stopped))
    assert stopped[0] - began < 2 * SECOND
    del world.servers[leader.member_id]
    assert world.leader() is not deaf


def test_a_promotion_waits_for_a_leader_that_can_be_asked(world: World) -> None:
    old = world.leader()
    follower = world.followers()[0]
    outcomes: list[RpcError | None] = []
    world.cut.add(old.member_id)
    follower.members.promote(7, outcomes.append)
    world.leader()
    world.loop.run_until(lambda: bool(outcomes))
    assert outcomes == [errors.MEMBER_NOT_FOUND]
    # Old or new, a leader was asked, or is the one that we asked.
    assert world.promotions[0][0] == old.member_id
    follower = next(server for server in world.servers.values() if server not in (old, world.leader()))
    world.cut.update(world.servers)
    began_ns = world.loop.now_ns
    follower.members.promote(7, outcomes.append)
    world.loop.run_until(lambda: len(outcomes) == 2)
    assert outcomes[1] in (errors.NO_LEADER, errors.TIMEOUT)
    assert (
        follower.config.request_timeout_ns - SECOND < world.loop.now_ns - began_ns <= follower.config.request_timeout_ns
    )


def test_what_a_request_is_told_that_takes_too_long(world: World) -> None:
    """The connection to the leader broke and came back: what was asked for meanwhile got lost."""
    leader = world.leader()
    follower = world.followers()[0]
    world.cut.add(follower.member_id)
    lost = world.put(follower, b"k", b"v")
    changes: list[RpcError | None] = []
    follower.members.update(follower.member_id, ["http://127.0.0.1:9"], changes.append)
    world.loop.advance(300 * MS)
    assert follower.raft.leader == leader.member_id
    world.cut.clear()
    world.linked_since_ns = world.loop.now_ns
    world.wait(lost)
    world.loop.run_until(lambda: bool(changes))
    assert lost.error is errors.TIMEOUT_DUE_TO_CONNECTION_LOST
    assert changes == [errors.TIMEOUT_DUE_TO_CONNECTION_LOST]


def test_the_first_election_comes_early_once_two_others_are_in_touch() -> None:
    def first_leader_ns(cut: bool, advance: bool = True) -> int:
        world = World(advance)
        if cut:
            world.cut.add(next(iter(world.servers)))
        began_ns = world.loop.now_ns
        world.leader()
        return world.loop.now_ns - began_ns

    early = first_leader_ns(cut=False)
    assert early < SECOND
    # With one other alone etcd waits for a whole election timeout too.
    assert first_leader_ns(cut=True) >= SECOND - 100 * MS
    assert first_leader_ns(cut=False, advance=False) >= SECOND - 100 * MS


def test_a_downgrade_takes_all_members_back(world: World) -> None:
    """Asked of a follower."""
    servers = list(world.servers.values())
    assert {str(server.cluster.version) for server in servers} == {"3.7.0"}
    assert {server.backend.get(schema.META, schema.STORAGE_VERSION) for server in servers} == {b"3.7.0"}
    outcomes: list[RpcError | None] = []
    asked = world.followers()[0]
    asked.versions.downgrade(1, "3.6", outcomes.append)
    world.loop.run_until(lambda: bool(outcomes))
    assert outcomes == [None]
    world.loop.advance(200 * MS)
    asked.versions.downgrade(1, "3.6", outcomes.append)
    world.loop.run_until(lambda: len(outcomes) == 2)
    assert outcomes[1] is errors.DOWNGRADE_IN_PROCESS
    world.loop.advance(10 * SECOND)
    assert {str(server.cluster.version) for server in servers} == {"3.6.0"}
    assert {server.backend.get(schema.META, schema.STORAGE_VERSION) for server in servers} == {b"3.6.0"}
    # We report 3.7.4 still, so the job goes on until somebody cancels it.
    assert all(server.cluster.downgrade.enabled for server in servers)
    asked.versions.downgrade(2, "", outcomes.append)
    world.loop.run_until(lambda: len(outcomes) == 3)
    world.loop.advance(SECOND)
    assert outcomes[2] is None
    assert not any(server.cluster.downgrade.enabled for server in servers)
    world.wait(world.put(world.leader(), b"k", b"v"))
    world.loop.advance(SECOND)
    assert len(world.hashes()) == 1


@pytest.mark.parametrize("seed", range(20))
def test_a_power_cut_in_the_first_start_leaves_no_half_of_the_first_entries(seed: int) -> None:
    urls = {f"m{number}": [f"http://127.0.0.1:{12380 + number}"] for number in range(5)}
    config = ServerConfig(name="m1", data_dir="d")
    options = BootstrapOptions(initial_cluster=urls, peer_urls=urls["m1"])
    disk = SimDisk(seed)
    ClusterBootstrap(FakeLoop(seed), disk, NullLog(), config, options).run()
    total = disk.operations
    for cut in range(total - 2, total + 1):
        disk = SimDisk(seed)
        disk.stop_at(cut)
        with pytest.raises(PowerCut):
            ClusterBootstrap(FakeLoop(seed), disk, NullLog(), config, options).run()
        disk.crash(random.Random(seed))
        parts = ClusterBootstrap(FakeLoop(seed), disk, NullLog(), config, options).run()
        assert (parts.raft_storage.last_index(), parts.raft_storage.hard_state().commit) == (5, 5)
