"""Three servers in virtual time that exchange real bytes through the peer clients and handlers."""

from __future__ import annotations

import errno
from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial

import pytest

from quorate.errors import MEMBER_NOT_FOUND, RESOURCE_EXHAUSTED, TIMEOUT, RpcError
from quorate.interfaces import File, Log, NullLog
from quorate.membership.member import Member, hex_id
from quorate.peer.exchange import Dialer, Dialled, Exchange, Field, WholeReply, request_of
from quorate.peer.handler import PeerHandler
from quorate.peer.network import Network
from quorate.peer.snapreceive import QUEUED_BYTES, WRITE_BYTES
from quorate.peer.snapsend import SILENCE_NS as SNAPSHOT_SILENCE_NS
from quorate.peer.stream import MAX_QUEUED_BYTES, PROPOSAL_QUEUE_BYTES
from quorate.peer.versions import Identity
from quorate.peer.web import PeerWeb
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
from quorate.server.apply.proposals import PROPOSED_BYTES
from quorate.server.boot.bootstrap import BootstrapOptions
from quorate.server.core import Server
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import AUTH_ROLE_ADD, CLUSTER_MEMBER_ATTR_SET, PUT
from quorate.server.shared.lease_lists import LeaseView
from quorate.server.shared.peer_hash import PeerHash
from quorate.storage.bolt.db import Db
from quorate.wire.endpoint import TransportStats
from quorate.wire.http1 import Http1Connection
from quorate.wire.web import FunctionHandler, HttpHandler, HttpReply, HttpRequest
from tests.support.fakes.disk import OpenFile, SimDisk
from tests.unit.server.test_cluster import ClusterBootstrap
from tests.unit.server.world import MS, SECOND, Answer, FakeLoop

NAMES = ("m1", "m2", "m3")


class Cable:
    """One connection. `cut`: it is lost; `stuck`: nothing is taken from either side; `speed`: what the client's side
    receives in 100 ms."""

    def __init__(self, world: World, dialled: Dialled, server: Http1Connection, ends: set[str]) -> None:
        self.world = world
        self.dialled = dialled
        self.server = server
        self.ends = ends
        self.over = False
        self.on_the_way = b""  # to the client
        self.room = world.speed
        dialled.wants_write = self._wanted
        server.wants_write = self._wanted
        self._wanted(dialled)

    def _wanted(self, _: object) -> None:
        self.world.loop.soon(self.pump)

    def pump(self) -> None:
        if self.over or self.ends & self.world.stuck:
            return
        to_server = self.dialled.take_output()
        if to_server:
            self.server.receive(to_server)
        if len(self.on_the_way) < self.world.speed:
            self.on_the_way += self.server.take_output()
        to_client = self.on_the_way[: self.room]
        if to_client:
            self.on_the_way = self.on_the_way[len(to_client) :]
            self.room -= len(to_client)
            self.world.received_bytes += len(to_client)
            self.dialled.receive(to_client)
        closed = (self.server.closed and not self.on_the_way) or self.dialled.closed
        if closed or self.ends & self.world.cut:
            self.over = True
            self.dialled.lost()
            self.server.lost()


class VirtualDialer(Dialer):
    def __init__(self, world: World, name: str) -> None:
        self.world = world
        self.name = name

    def dial(self, url: str, dialled: Dialled) -> None:
        self.world.dials += 1
        self.world.loop.later(MS, lambda: self._dial(url, dialled))

    def _dial(self, url: str, dialled: Dialled) -> None:
        if dialled.closed:
            return
        target = url.rpartition("/")[2].partition(":")[0]
        if {self.name, target} & self.world.cut or target not in self.world.handlers:
            dialled.refused("connection refused")
            return
        clock = self.world.loop.monotonic_ns
        server = Http1Connection(self.world.handlers[target], Limits(), clock, self.name, TransportStats())
        self.world.cables.append(Cable(self.world, dialled, server, {self.name, target}))


class World:
    def __init__(self, max_pending_bytes: int = 1 << 30, log: Log | None = None) -> None:
        """`log`: receives the log lines of the first member's network."""
        self.max_pending_bytes = max_pending_bytes
        self.log = log or NullLog()
        self.loop = FakeLoop(3)
        self.cut: set[str] = set()
        self.stuck: set[str] = set()
        self.speed = 1 << 30
        self.probed = 200  # the status of /raft/probing
        self.behind_ns = 0  # its clock
        self.cables: list[Cable] = []
        self.dials = 0
        self.received_bytes = 0  # by the dialing side
        self.handlers: dict[str, HttpHandler] = {}
        self.servers: dict[str, Server] = {}
        self.networks: dict[str, Network] = {}
        self.disks = {name: SimDisk(number) for number, name in enumerate(NAMES)}
        self.urls = {name: [f"http://{name}:2380"] for name in NAMES}
        for name in NAMES:
            self.boot(name)
        self.loop.later(100 * MS, self._tick)

    def _tick(self) -> None:
        self.cables = [cable for cable in self.cables if not cable.over]
        for cable in self.cables:
            cable.dialled.tick(self.loop.now_ns)
            cable.room = self.speed
            cable.pump()
        self.loop.later(100 * MS, self._tick)

    def boot(self, name: str) -> None:
        config = ServerConfig(name=name, data_dir="d")
        config.client_urls = [f"http://{name}:2379"]
        config.snapshot_count = 50
        config.snapshot_catchup_entries = 5
        options = BootstrapOptions(initial_cluster=self.urls, peer_urls=self.urls[name])
        config.max_client_memory_bytes = 16 * self.max_pending_bytes  # proposals get a sixteenth
        parts = ClusterBootstrap(self.loop, self.disks[name], NullLog(), config, options).run()
        identity = Identity(parts.member_id, parts.cluster.cluster_id, self.urls[name])
        log = self.log if name == NAMES[0] else NullLog()
        network = Network(self.loop, log, VirtualDialer(self, name), identity)
        parts.transport = network
        for member_id, urls in parts.first_peers.items():
            if member_id != parts.member_id:
                network.add_peer(member_id, urls)
        server = Server(parts)
        network.start(server)
        web = PeerWeb(
            self.loop,
            identity,
            server,
            FunctionHandler(self._probed),
        )
        self.handlers[name] = PeerHandler(self.loop, self.disks[name], NullLog(), network, "d/member/snap", web)
        self.servers[name] = server
        self.networks[name] = network
        server.start()

    def _probed(self, request: HttpRequest, reply: HttpReply) -> None:
        now = datetime.fromtimestamp((self.loop.time_ns() - self.behind_ns) / SECOND, UTC)
        reply.respond(
            self.probed if b"probing" in request.target else 404,
            [],
            b'{"OK":true,"Now":"%s"}\n' % now.isoformat().encode(),
        )

    def leader(self) -> str:
        def leads() -> list[str]:
            return [name for name, one in self.servers.items() if name not in self.cut and one.raft.term_begun]

        self.loop.run_until(lambda: bool(leads()))
        return leads()[0]

    def put(self, name: str, key: bytes, value: bytes = b"v") -> Answer:
        answer = Answer()
        request = PutRequest(key=key, value=value)
        self.servers[name].proposer.submit(PUT, request, request.SerializeToString(), answer)
        return answer

    def wait(self, *answers: Answer) -> None:
        self.loop.run_until(lambda: all(answer.done for answer in answers))
        assert all(answer.response is not None for answer in answers), [answer.error for answer in answers]

    def ask(self, name: str, method: bytes, path: str, headers: list[Field], body: bytes) -> tuple[int, bytes]:
        """Send a request to a member's peer port."""
        got: list[tuple[int, bytes]] = []
        reply = WholeReply(1 << 20, lambda status, answer, error: got.append((status, answer or error.encode())))
        url = f"http://{name}:2380"
        request = request_of(method, url, path, headers, body)
        VirtualDialer(self, "outside").dial(url, Exchange(self.loop.monotonic_ns, request, reply, 10 * SECOND))
        self.loop.run_until(lambda: bool(got))
        return got[0]

    def same(self) -> bool:
        return len({(one.store.current_rev, one.applier.applied_index) for one in self.servers.values()}) == 1


@pytest.fixture
def world() -> World:
    world = World()
    world.leader()
    world.loop.advance(6 * SECOND)
    return world


def test_members_talk_on_four_streams_a_pair(world: World) -> None:
    leader = world.leader()
    follower = next(name for name in NAMES if name != leader)
    world.wait(*[world.put(name, b"k%d" % number) for number in range(20) for name in (leader, follower)])
    world.loop.advance(SECOND)
    assert world.same()
    for network in world.networks.values():
        for peer in network.peers.values():
            assert peer.apps.attached
            assert peer.messages.attached
            assert peer.active_since_ns > 0
            assert str(peer.version) == "3.7.4"
            assert sum(peer.stats.rtt_seconds.counts) > 0
    assert len([cable for cable in world.cables if not cable.over]) == 12


class Warnings(NullLog):
    """Records warnings, with the seconds since the first tick."""

    def __init__(self) -> None:
        self.world: World | None = None
        self.said: list[tuple[float, str, dict[str, object]]] = []

    def warn(self, caller: str, msg: str, **fields: object) -> None:
        if caller == "rafthttp/probing_status.go":
            assert self.world is not None
            self.said.append((self.world.loop.now_ns / SECOND - 1000, msg, fields))


def probed(prepare: Callable[[World], None], seconds: int) -> list[tuple[float, str, dict[str, object]]]:
    """Return what the first member of a new cluster says of the last one in so many seconds."""
    log = Warnings()
    log.world = world = World(log=log)
    prepare(world)
    world.loop.advance(seconds * SECOND)
    last = hex_id(world.servers["m3"].member_id)
    return [said for said in log.said if said[2]["remote-peer-id"] == last]


def test_a_member_says_why_it_cannot_reach_another() -> None:
    def cut(world: World) -> None:
        world.cut = {"m3"}

    said = probed(cut, 12)
    assert [at for at, _, _ in said] == [1, 6, 11]
    for _, msg, fields in said:
        assert msg == "prober detected unhealthy status"
        assert fields == {
            "round-tripper-name": "ROUND_TRIPPER_RAFT_MESSAGE",
            "remote-peer-id": fields["remote-peer-id"],
            "rtt": "0s",
            "error": "connection refused",
        }


def test_a_member_says_what_answers_in_the_place_of_another() -> None:
    def elsewhere(world: World) -> None:
        world.probed = 404

    error = "got unexpected HTTP status code 404 Not Found from http://m3:2380/raft/probing"
    assert [fields["error"] for _, _, fields in probed(elsewhere, 2)] == [error]


@pytest.mark.parametrize(("behind_ms", "told"), [(0, []), (-5000, []), (900, []), (1500, ["1.499"])])
def test_a_member_says_that_its_clock_is_ahead_of_another_ones(behind_ms: int, told: list[str]) -> None:
    def late(world: World) -> None:
        world.behind_ns = behind_ms * MS

    said = probed(late, 20)
    assert [msg for _, msg, _ in said] == ["prober found high clock drift"] * len(told)
    for (_, _, fields), drift in zip(said, told, strict=True):
        assert str(fields["clock-drift"]).startswith(drift)
        assert "error" not in fields


def test_a_partitioned_member_comes_back_by_a_snapshot(world: World) -> None:
    leader = world.leader()
    away = next(name for name in NAMES if name != leader)
    world.cut = {away}
    for cable in world.cables:
        cable.pump()
    for number in range(200):
        world.wait(world.put(leader, b"k%d" % number))
        world.loop.advance(5 * MS)
    assert world.networks[leader].active_since_ns(world.servers[away].member_id) == 0
    role, added = AuthRoleAddRequest(name="r"), Answer()
    world.servers[leader].proposer.submit_auth(AUTH_ROLE_ADD, role, role.SerializeToString(), added)
    world.wait(added)
    world.cut = set()
    world.loop.run_until(world.same)
    sent = world.networks[leader].snapshots_sent[world.servers[away].member_id]
    assert (sent.success, sent.inflights) == (1, 0)
    received = world.networks[away].snapshots_received[world.servers[leader].member_id]
    assert (received.success, received.inflights) == (1, 0)
    assert world.servers[away].store.current_rev == world.servers[leader].store.current_rev
    assert world.servers[away].auth.roles() == ["r"]
    names = world.disks[away].list_dir("d/member/snap")
    assert not [name for name in names if name.startswith("tmp") or name.endswith(".snap.db")]
    world.wait(world.put(away, b"after"))


def test_a_member_answers_while_it_loads_a_snapshot(world: World) -> None:
    leader = world.leader()
    away = next(name for name in NAMES if name != leader)
    behind = world.servers[away]
    behind.config.load_slice = 3
    world.wait(world.put(leader, b"k", b"old"))
    world.loop.run_until(world.same)
    old_rev = behind.store.current_rev
    world.cut = {away}
    for cable in world.cables:
        cable.pump()
    for number in range(200):
        world.wait(world.put(leader, b"k%d" % number))
        world.loop.advance(5 * MS)
    world.wait(world.put(leader, b"k", b"new"))
    world.cut = set()
    seen: list[tuple[int, bytes]] = []

    def loading() -> bool:
        incoming = behind.snapshots._received
        return bool(incoming) and incoming[0].loading is not None and not behind.backend.adopting

    world.loop.run_until(loading)

    def read() -> None:
        """What others do between the slices."""
        answer = Answer()
        behind.reads.range(RangeRequest(key=b"k", serializable=True), answer)
        assert answer.response is not None
        found = RangeResponse.FromString(answer.response)
        seen.append((found.header.revision, found.kvs[0].value))
        if loading():
            world.loop.soon(read)

    read()
    world.loop.run_until(lambda: behind.snapshots.installs == 0)
    world.loop.run_until(world.same)
    assert len(seen) > 60
    assert set(seen) == {(old_rev, b"old")}
    read()
    assert seen[-1] == (world.servers[leader].store.current_rev, b"new")


def test_a_member_counts_while_it_installs_a_snapshot(world: World) -> None:
    leader = world.leader()
    away, other = [name for name in NAMES if name != leader]
    behind = world.servers[away]
    world.cut = {away}
    for cable in world.cables:
        cable.pump()
    for number in range(200):
        world.wait(world.put(leader, b"k%d" % number))
        world.loop.advance(5 * MS)
    world.cut = set()
    world.loop.run_until(lambda: behind.snapshots.installs == 1)
    world.loop.work_ns = 3 * SECOND  # for each step of the storage thread: the snapshot's log, its database, the change
    world.cut = {other}
    world.wait(*[world.put(leader, b"meanwhile%d" % number) for number in range(3)])
    assert behind.snapshots.installs == 1
    assert behind.applier.applied_index < 200 < behind.raft.committed_index
    world.loop.run_until(lambda: behind.snapshots.installs == 0)
    assert world.servers[leader].raft.leading
    world.loop.run_until(lambda: behind.applier.applied_index == world.servers[leader].applier.applied_index)
    assert behind.store.range(b"meanwhile", b"meanwhile9", 0, 0, True).count == 3


def hold_first(world: World, monkeypatch: pytest.MonkeyPatch, name: str) -> list[Callable[[], None]]:
    """Hold back the first job that is this function, or a method of this class.

    Returns the list that gets what lets it go on.
    """
    held: list[Callable[[], None]] = []
    work = world.loop.work

    def hold(job: Callable[[], object], done: Callable[[object, BaseException | None], None]) -> None:
        names = (type(getattr(job, "__self__", None)).__name__, getattr(getattr(job, "func", None), "__name__", ""))
        if not held and name in names:
            held.append(partial(work, job, done))
        else:
            work(job, done)

    monkeypatch.setattr(world.loop, "work", hold)
    return held


def test_a_member_counts_when_a_snapshot_comes_while_it_installs_another(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader = world.leader()
    away, other = [name for name in NAMES if name != leader]
    behind = world.servers[away]
    held = hold_first(world, monkeypatch, "_Adoption")  # the first change of the database takes long
    for installs in (1, 2, 3):
        world.cut = {away}
        for cable in world.cables:
            cable.pump()
        for number in range(200):
            world.wait(world.put(leader, b"k%d" % number))
            world.loop.advance(5 * MS)
        world.cut = set()
        world.loop.run_until(lambda installs=installs: behind.snapshots.installs == installs)
    world.cut = {other}
    world.wait(*[world.put(leader, b"meanwhile%d" % number) for number in range(3)])
    assert behind.applier.applied_index < 200 < 600 < behind.raft.committed_index
    held[0]()
    world.loop.run_until(lambda: behind.snapshots.installs == 0)
    assert world.servers[leader].raft.leading
    world.cut = set()
    world.loop.run_until(world.same)
    assert behind.store.range(b"meanwhile", b"meanwhile9", 0, 0, True).count == 3


def test_a_snapshot_that_comes_while_another_is_made_durable(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    leader = world.servers[world.leader()]
    behind = world.servers[next(name for name in NAMES if name != leader.config.name)]
    held = hold_first(world, monkeypatch, "save_received")  # the first snapshot takes long to be made durable
    world.cut = {behind.config.name}
    for cable in world.cables:
        cable.pump()
    for number in range(200):
        world.wait(world.put(leader.config.name, b"k%d" % number))
        world.loop.advance(5 * MS)
    world.cut = set()
    world.loop.run_until(lambda: bool(held))
    world.wait(world.put(leader.config.name, b"more"))
    first = behind.node.raft.log.committed
    again = Message(MSG_SNAP, behind.member_id, leader.member_id, leader.raft.term)
    world.networks[leader.config.name].send([again])  # as when the answer to the first was lost
    world.loop.run_until(lambda: behind.node.raft.log.committed > first)
    held[0]()
    world.loop.run_until(world.same)
    assert behind.snapshots.installs == 0


def test_a_member_is_ready_with_the_snapshot_that_holds_what_it_published(world: World) -> None:
    leader = world.servers[world.leader()]
    away = next(name for name in NAMES if name != leader.config.name)
    stopped: list[bool] = []
    world.servers[away].stop(lambda: stopped.append(True))
    world.loop.run_until(lambda: bool(stopped))
    for number in range(200):
        world.wait(world.put(leader.config.name, b"k%d" % number))
    world.loop.advance(SECOND)
    before = leader.applier.applied_index
    leader.backend.hold()  # the snapshot's view waits for a commit
    world.boot(away)
    world.loop.run_until(lambda: leader.applier.applied_index > before)
    leader.backend.release()
    again = world.servers[away]
    began_ns = world.loop.now_ns
    world.loop.run_until(lambda: again.members.published)
    assert again.applier.applied_index >= leader.applier.applied_index > before
    assert world.loop.now_ns - began_ns < SECOND


def test_a_snapshot_brings_the_members_urls(world: World) -> None:
    leader = world.leader()
    away = next(name for name in NAMES if name != leader)
    server, other = world.servers[leader], world.servers[away]
    added: list[Member | None] = []
    server.members.add(["http://new:2380"], True, lambda member, _: added.append(member))
    world.loop.run_until(lambda: bool(added))
    member = added[0]
    assert member is not None
    world.loop.run_until(lambda: member.id in other.cluster.members)
    world.cut = {away}
    for cable in world.cables:
        cable.pump()
    updated: list[RpcError | None] = []
    server.members.update(member.id, ["http://moved:2380"], updated.append)
    world.loop.run_until(lambda: updated == [None])
    attributes = Attributes(name="new", client_urls=["http://new:2379"])
    published = ClusterMemberAttrSetRequest(member_ID=member.id, member_attributes=attributes)
    server.proposer.propose(CLUSTER_MEMBER_ATTR_SET, published, lambda _: None)
    for number in range(200):
        world.wait(world.put(leader, b"k%d" % number))
        world.loop.advance(5 * MS)
    world.cut = set()
    world.loop.run_until(world.same)
    assert world.networks[leader].snapshots_sent[other.member_id].success == 1
    known = other.cluster.members[member.id]
    assert (known.name, known.peer_urls) == ("new", ["http://moved:2380"])


def test_a_stream_that_takes_nothing_is_given_up(world: World) -> None:
    leader = world.leader()
    stuck = next(name for name in NAMES if name != leader)
    peer = world.networks[leader].peers[world.servers[stuck].member_id]
    world.stuck = {stuck}
    world.loop.advance(peer._identity.write_timeout_ns + 3 * SECOND)
    assert not peer.messages.attached
    assert peer.active_since_ns == 0
    assert peer.stats.sent_failures > 0
    world.stuck = set()
    world.loop.run_until(lambda: peer.messages.attached and peer.apps.attached)
    world.wait(world.put(stuck, b"again"))


def test_nothing_is_sent_twice_to_a_member_behind_a_slow_link(world: World) -> None:
    leader = world.leader()
    slow = next(name for name in NAMES if name != leader)
    peer = world.networks[leader].peers[world.servers[slow].member_id]
    for disk in world.disks.values():
        disk.lose_writes = 1 << 60  # nobody will cut the power, and keeping what was not synced takes time
    world.stuck = {slow}
    value = bytes(1_500_000)
    for number in range(MAX_QUEUED_BYTES // len(value) + 5):
        world.wait(world.put(leader, b"k%d" % number, value))
    world.stuck = set()
    world.loop.run_until(world.same)
    assert peer.stats.sent_failures == 0


def test_a_large_put_through_a_slow_follower_keeps_the_leader_connected(world: World) -> None:
    leader = world.leader()
    slow, away = [name for name in NAMES if name != leader]
    term = world.servers[leader].raft.term
    world.cut = {away}
    world.speed = 10_000
    world.loop.advance(100 * MS)
    began_ns = world.loop.now_ns
    world.wait(world.put(slow, b"k", bytes(200_000)))
    assert world.loop.now_ns - began_ns > 3 * SECOND
    assert world.servers[leader].raft.leading
    assert world.servers[leader].raft.term == term


def burst(world: World, asked: Server) -> list[Answer]:
    """Put more through a follower than its stream to the leader, which is stalled, can queue, in two iterations."""
    value = bytes(1 << 20)
    first = [
        world.put(asked.config.name, b"k%d" % number, value) for number in range(MAX_QUEUED_BYTES // len(value) + 1)
    ]
    world.loop.advance(5 * MS)
    more = [world.put(asked.config.name, b"more%d" % number, value) for number in range(5)]
    world.loop.advance(5 * MS)
    return first + more


def test_writes_through_a_follower_wait_for_queue_capacity(world: World) -> None:
    leader = world.leader()
    asked = world.servers[next(name for name in NAMES if name != leader)]
    peer = world.networks[asked.config.name].peers[world.servers[leader].member_id]
    for disk in world.disks.values():
        disk.lose_writes = 1 << 60  # nobody will cut the power, and keeping what was not synced takes time
    world.stuck = {leader}
    answers = burst(world, asked)
    assert PROPOSAL_QUEUE_BYTES < peer.apps._queued <= PROPOSAL_QUEUE_BYTES + PROPOSED_BYTES
    world.stuck = set()
    world.wait(*answers)
    assert peer.stats.sent_failures == 0


def test_writes_waiting_for_capacity_go_to_the_new_leader(world: World) -> None:
    old = world.leader()
    asked = world.servers[next(name for name in NAMES if name != old)]
    for disk in world.disks.values():
        disk.lose_writes = 1 << 60
    world.stuck = {old}
    answers = burst(world, asked)
    world.loop.run_until(lambda: all(answer.done for answer in answers))
    lost = sum(answer.error is not None for answer in answers)
    assert lost << 20 <= PROPOSAL_QUEUE_BYTES + PROPOSED_BYTES, "what had left for the former leader"


def test_a_capacity_waiter_is_notified_when_the_connection_closes(world: World) -> None:
    leader = world.leader()
    asked = world.servers[next(name for name in NAMES if name != leader)]
    network, leader_id = world.networks[asked.config.name], world.servers[leader].member_id
    told: list[bool] = []
    assert network.has_capacity(leader_id, lambda: told.append(True))
    world.stuck = {leader}
    burst(world, asked)
    assert not network.has_capacity(leader_id, lambda: told.append(True))
    assert not told
    world.stuck = set()
    world.cut = {leader}
    for cable in list(world.cables):
        cable.over = True
        cable.dialled.lost()
        cable.server.lost()
    assert told == [True]


@pytest.mark.parametrize(("limit", "kept"), [(1 << 20, True), (10_000, False)])
def test_the_log_waits_for_a_member_that_is_behind_unless_it_grows_too_long(
    world: World, limit: int, kept: bool
) -> None:
    leader = world.servers[world.leader()]
    slow = next(name for name in NAMES if name != leader.config.name)
    leader.config.snapshot_log_bytes = limit
    world.stuck = {slow}
    for number in range(300):
        world.wait(world.put(leader.config.name, b"k%d" % number))
        world.loop.advance(5 * MS)
    storage = leader.snapshots._storage
    known = leader.node.status().progress[world.servers[slow].member_id].match
    assert storage.snapshot().index > known + 200
    assert (storage.first_index() <= known + 1) == kept
    assert storage.held_bytes == sum(
        len(entry.data or b"") for entry in storage.entries(storage.first_index(), storage.last_index() + 1, NO_LIMIT)
    )
    world.stuck = set()
    world.loop.run_until(world.same)


def test_entries_that_wait_for_a_slow_link_are_not_queued_again(world: World) -> None:
    leader = world.servers[world.leader()]
    slow = world.servers[next(name for name in NAMES if name != leader.config.name)]
    peer = world.networks[leader.config.name].peers[slow.member_id]
    world.loop.run_until(world.same)
    world.stuck = {slow.config.name}
    world.wait(world.put(leader.config.name, b"k", bytes(1 << 20)))
    storage = leader.snapshots._storage
    last = storage.last_index()
    queued = peer.apps._queued
    assert queued > 900_000
    again = Message(MSG_APP, slow.member_id, leader.member_id, leader.raft.term, leader.raft.term, last - 1)
    again.entries = storage.entries(last, last + 1, NO_LIMIT)
    for _ in range(100):  # with each heartbeat, as long as it is not answered for
        peer.send(again)
        peer.flush()
    assert peer.apps._queued == queued
    assert peer.stats.sent_failures == 0
    world.wait(world.put(leader.config.name, b"next"))
    assert peer.apps._queued > queued
    world.stuck = set()
    world.loop.run_until(world.same)


def test_new_entries_that_come_with_waiting_ones_are_queued(world: World) -> None:
    leader = world.servers[world.leader()]
    slow = world.servers[next(name for name in NAMES if name != leader.config.name)]
    peer = world.networks[leader.config.name].peers[slow.member_id]
    world.loop.run_until(world.same)
    world.stuck = {slow.config.name}
    world.wait(world.put(leader.config.name, b"k", bytes(200_000)))
    leader.raft.report_unreachable(slow.member_id)  # raft begins again behind what it has an answer for
    sent = peer.stats.sent_bytes
    world.wait(world.put(leader.config.name, b"next"))
    assert peer.apps._index == leader.snapshots._storage.last_index()
    assert peer.stats.sent_bytes < sent + 10_000
    world.stuck = set()
    world.loop.run_until(world.same)


def test_the_log_does_not_fill_with_what_nobody_waits_for_any_more() -> None:
    world = World(100_000)
    leader = world.leader()
    world.loop.advance(6 * SECOND)
    server = world.servers[leader]
    world.stuck = set(NAMES) - {leader}
    taken = 0
    for _ in range(5):
        answers = [world.put(leader, b"k", bytes(10_000)) for _ in range(20)]
        world.loop.advance(20 * MS)
        taken += sum(answer.error is None for answer in answers)
        server.raft.proposals.fail_all(TIMEOUT)  # as when their time is up
    assert server.raft.leading
    assert taken == 10
    world.stuck = set()
    world.loop.run_until(lambda: server.store.current_rev == 1 + taken)
    world.wait(world.put(leader, b"k"))
    world.loop.run_until(lambda: server.node.raft.uncommitted_size == 0)


def test_nobody_else_leaves_when_a_member_is_replaced_at_its_url(world: World) -> None:
    leader = world.leader()
    replaced = next(name for name in NAMES if name != leader)
    told: list[str] = []
    for name, server in world.servers.items():
        server.on_removed = lambda name=name: told.append(name)  # type: ignore[misc]
    outcomes: list[object] = []
    world.servers[leader].members.remove(world.servers[replaced].member_id, outcomes.append)
    world.loop.run_until(lambda: len(outcomes) == 1)
    world.servers[leader].members.add(world.urls[replaced], False, lambda *added: outcomes.append(added[1]))
    world.loop.run_until(lambda: len(outcomes) == 2)
    assert outcomes == [None, None]
    newcomer = next(one for one in world.networks[leader].peers.values() if not one.version)
    world.loop.run_until(lambda: newcomer.stats.sent_failures > 10)  # the replaced one still answers there
    assert told == [replaced]


@pytest.mark.parametrize("kind", [MSG_VOTE, MSG_SNAP])
@pytest.mark.parametrize(
    ("status", "text", "leaves"),
    [
        (403, "cannot process message from removed member", True),
        (403, "cannot process message to mismatch member", False),
        (403, "forbidden", False),
        (500, "error processing raft message", False),
    ],
)
def test_a_member_exits_only_on_an_explicit_removal_response(
    world: World, status: int, text: str, leaves: bool, kind: int
) -> None:
    network = world.networks["m1"]
    answers: list[bytes] = []

    def answer(request: HttpRequest, reply: HttpReply) -> None:
        answers.append(request.path())
        reply.respond(status, [], text.encode())

    world.handlers["stranger"] = FunctionHandler(answer)
    network.add_remote(77, ["http://stranger:2380"])
    network.send([Message(kind, 77, network.identity.member_id, 1)])
    world.loop.run_until(lambda: bool(answers))
    world.loop.advance(SECOND)
    assert network.removal_reporters() == ({77} if leaves else set())


def test_a_failed_snapshot_keeps_a_connected_member_active(world: World) -> None:
    leader = world.leader()
    network = world.networks[leader]
    peer = next(iter(network.peers.values()))
    since_ns = peer.active_since_ns
    peer.post_failed(peer.url(), "unexpected http status 500")
    assert peer.active_since_ns == since_ns > 0


def test_a_snapshot_on_its_way_to_a_member_that_is_removed_is_broken_off(world: World) -> None:
    leader = world.leader()
    away = next(name for name in NAMES if name != leader)
    network, server = world.networks[leader], world.servers[leader]
    away_id = world.servers[away].member_id
    network.send([Message(MSG_SNAP, away_id, server.member_id, 1)])
    world.loop.run_until(lambda: bool(network._sends))
    world.stuck = {away}
    outcomes: list[object] = []
    server.members.remove(away_id, outcomes.append)
    world.loop.run_until(lambda: bool(outcomes))
    world.loop.advance(SECOND)
    assert outcomes == [None]
    assert network.snapshots_sent[away_id].inflights == 0


def test_a_snapshot_that_nobody_takes_is_given_up_and_lets_go_of_the_database(world: World) -> None:
    leader = world.leader()
    away = next(name for name in NAMES if name != leader)
    network, server = world.networks[leader], world.servers[leader]
    away_id = world.servers[away].member_id
    before = server.backend.open_read_txs
    network.send([Message(MSG_SNAP, away_id, server.member_id, 1)])
    world.loop.run_until(lambda: any(send.sent_bytes for send in network._sends))
    world.stuck = {away}
    world.loop.advance(SNAPSHOT_SILENCE_NS)
    assert len(network._sends) == 1
    assert server.backend.open_read_txs > before
    world.loop.advance(2 * SECOND)
    assert not network._sends
    assert server.backend.open_read_txs == before
    stats = network.snapshots_sent[away_id]
    assert (stats.inflights, stats.failures) == (0, 1)


def test_only_a_member_of_our_cluster_can_say_that_we_were_removed(world: World) -> None:
    network = world.networks["m1"]
    headers: list[Field] = []
    asked: list[bytes] = []

    def gone(request: HttpRequest, reply: HttpReply) -> None:
        asked.append(request.path())
        reply.respond(410, headers, b"gone\n")

    world.handlers["proxy"] = FunctionHandler(gone)
    network.add_peer(77, ["http://proxy:2380"])
    world.loop.run_until(lambda: len(asked) > 3)
    assert not network.removal_reporters()
    headers.append((b"X-Etcd-Cluster-ID", network.identity.cluster_text))
    world.loop.run_until(lambda: network.removal_reporters() == {77})


def test_requests_are_checked_in_etcds_order(world: World) -> None:
    other = world.networks["m2"].identity
    own = world.servers["m1"].member_id
    vote = Message(MSG_VOTE, own, other.member_id, 1)
    body = encode_message(vote)
    bare: list[Field] = [(b"X-Server-Version", b"3.5.1"), (b"X-Min-Cluster-Version", b"3.0.0")]
    assert world.ask("m1", b"GET", "/raft", other.headers, b"") == (405, b"Method Not Allowed\n")
    assert world.ask("m1", b"POST", "/raft", [], body) == (412, b"incompatible version\n")
    too_new = [(b"X-Server-Version", b"9.0.0"), (b"X-Min-Cluster-Version", b"9.0.0")]
    assert world.ask("m1", b"POST", "/raft", too_new, body) == (412, b"incompatible version\n")
    assert world.ask("m1", b"POST", "/raft", bare, body) == (412, b"cluster ID mismatch\n")
    assert world.ask("m1", b"POST", "/raft", other.headers, b"\xff") == (400, b"error unmarshalling raft message\n")
    stray = encode_message(Message(MSG_VOTE, 1234, other.member_id, 1))
    assert world.ask("m1", b"POST", "/raft", other.headers, stray) == (500, b"error processing raft message\n")
    world.servers["m1"].cluster.removed.add(77)
    gone = encode_message(Message(MSG_VOTE, own, 77, 1))
    said = b'{"message":"cannot process message from removed member"}'
    assert world.ask("m1", b"POST", "/raft", other.headers, gone) == (403, said)
    assert world.ask("m1", b"POST", "/raft", other.headers, body) == (204, b"")
    assert world.ask("m1", b"GET", "/other", other.headers, b"")[0] == 404


def from_leader(world: World) -> Message:
    """Return a snapshot message that m1 would take from m2, as the leader of a later term."""
    members = ConfState([server.member_id for server in world.servers.values()])
    own, other = world.servers["m1"].member_id, world.servers["m2"].member_id
    return Message(MSG_SNAP, own, other, 99, snapshot=Snapshot(b"", 10_000, 99, members))


def test_raft_does_not_hear_of_a_snapshot_that_came_without_its_database(world: World) -> None:
    other, snap = world.networks["m2"].identity, from_leader(world)
    said = (500, b"error processing raft message\n")
    assert world.ask("m1", b"POST", "/raft", other.headers, encode_message(snap)) == said
    world.networks["m1"].received(other.member_id, [snap])
    world.loop.advance(SECOND)
    assert world.loop.dead is None


@pytest.mark.parametrize("part", [0, 100, 3 * 4096, 4 * 4096 - 1])
def test_raft_does_not_hear_of_a_snapshot_whose_database_is_not_whole(world: World, part: int) -> None:
    other, encoded = world.networks["m2"].identity, encode_message(from_leader(world))
    body = len(encoded).to_bytes(8, "big") + encoded + empty_database()[:part]
    status, text = world.ask("m1", b"POST", "/raft/snapshot", other.headers, body)
    assert status == 500
    assert text.startswith(b"failed to save KV snapshot (")
    world.loop.advance(SECOND)
    assert world.loop.dead is None
    assert not [name for name in world.disks["m1"].list_dir("d/member/snap") if name != "db"]


def test_the_head_of_a_snapshot_costs_linear_time_in_whatever_pieces_it_comes(world: World) -> None:
    connection = Http1Connection(world.handlers["m1"], Limits(), world.loop.monotonic_ns, "m2", TransportStats())
    size = 32 << 20
    headers = world.networks["m2"].identity.headers
    connection.receive(request_of(b"POST", "http://m1", "/raft/snapshot", headers, bytes(size))[:-size])
    connection.receive((size - 8).to_bytes(8, "big")[:1])
    connection.receive((size - 8).to_bytes(8, "big")[1:])
    piece = bytes(4096)
    for _ in range((size - 16) // 4096):
        connection.receive(piece)


def test_a_snapshot_that_makes_no_sense_leaves_nothing_behind(world: World) -> None:
    other = world.networks["m2"].identity
    own = world.servers["m1"].member_id
    snap = Message(MSG_SNAP, own, other.member_id, 9, snapshot=Snapshot(b"", 7, 1, ConfState([own])))
    encoded = encode_message(snap)
    whole = len(encoded).to_bytes(8, "big") + encoded + b"db"
    vote = encode_message(Message(MSG_VOTE, own, other.member_id, 1))
    for body in (b"", b"\xff" * 8, whole[:20], len(vote).to_bytes(8, "big") + vote):
        assert world.ask("m1", b"POST", "/raft/snapshot", other.headers, body)[0] == 400
    stray = encode_message(Message(MSG_SNAP, 1234, other.member_id, 9, snapshot=Snapshot(b"", 7, 1, ConfState([own]))))
    body = len(stray).to_bytes(8, "big") + stray + b"db"
    said = b"failed to process raft message (cannot process message to mismatch member)\n"
    assert world.ask("m1", b"POST", "/raft/snapshot", other.headers, body) == (500, said)
    world.loop.advance(SECOND)
    assert world.loop.dead is None
    assert not [name for name in world.disks["m1"].list_dir("d/member/snap") if name.startswith("tmp")]


def empty_database() -> bytes:
    disk = SimDisk()
    Db.open(disk, "db", NullLog()).close()
    file = disk.open("db")
    return file.read_at(file.size(), 0)


class WatchedDisk(SimDisk):
    """Remembers what was opened."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.opened: list[OpenFile] = []

    def open(self, path: str, create: bool = False, read_only: bool = False, mode: int = 0o600) -> File:
        file = super().open(path, create, read_only, mode)
        assert isinstance(file, OpenFile)
        self.opened.append(file)
        return file


def upload(world: World, disk: SimDisk) -> tuple[Http1Connection, bytes]:
    """Let m2 send m1 a long snapshot, all but its last byte, which is returned."""
    network = world.networks["m1"]
    handler = PeerHandler(world.loop, disk, NullLog(), network, "snap", FunctionHandler(lambda *_: None))
    connection = Http1Connection(handler, Limits(), world.loop.monotonic_ns, "m2", TransportStats())
    own, other = network.identity.member_id, world.networks["m2"].identity
    encoded = encode_message(Message(MSG_SNAP, own, other.member_id, 1, snapshot=Snapshot(b"", 7, 1, ConfState([own]))))
    body = len(encoded).to_bytes(8, "big") + encoded + empty_database() + bytes(QUEUED_BYTES + (2 << 20))
    connection.receive(request_of(b"POST", "http://m1", "/raft/snapshot", other.headers, body)[: -len(body)])
    for start in range(0, len(body) - 1, WRITE_BYTES):
        connection.receive(body[start : min(start + WRITE_BYTES, len(body) - 1)])
    return connection, body[-1:]


@pytest.mark.parametrize("operation", ["open", "write", "sync", "rename"])
def test_a_snapshot_that_the_disk_refuses_leaves_neither_file_nor_socket(world: World, operation: str) -> None:
    disk = WatchedDisk(5)
    disk.make_dirs("snap")
    disk.fail(operation, errno.ENOSPC, path="snap/")
    connection, last = upload(world, disk)
    assert connection.reading_paused
    if operation != "write":
        world.loop.run_until(lambda: not connection.reading_paused)
        connection.receive(last)
    world.loop.run_until(connection.has_output)
    answer = connection.take_output()
    assert answer.startswith(b"HTTP/1.1 500 ")
    assert b"failed to save KV snapshot (" in answer
    assert not connection.reading_paused, "the sender could not even close"
    world.loop.advance(SECOND)
    assert disk.list_dir("snap") == []
    assert not [file.path for file in disk.opened if file._open]


@pytest.mark.parametrize(("whole", "kept"), [(True, ["0000000000000007.snap.db"]), (False, [])])
def test_a_snapshot_whose_sender_has_gone_is_kept_if_it_is_whole(world: World, whole: bool, kept: list[str]) -> None:
    disk = SimDisk(5)
    disk.make_dirs("snap")
    connection, last = upload(world, disk)
    world.loop.run_until(lambda: not connection.reading_paused)
    if whole:
        connection.receive(last)
    connection.lost()
    world.loop.advance(SECOND)
    assert disk.list_dir("snap") == kept


def test_a_snapshot_whose_sender_hangs_in_the_middle_leaves_nothing(world: World) -> None:
    disk = SimDisk(5)
    disk.make_dirs("snap")
    connection, _ = upload(world, disk)
    world.loop.run_until(lambda: not connection.reading_paused)
    connection.take_output()
    world.loop.advance(connection.limits.partial_ns - SECOND)
    connection.tick(world.loop.now_ns)
    assert disk.list_dir("snap") == ["tmp1"]
    world.loop.advance(2 * SECOND)
    connection.tick(world.loop.now_ns)
    assert connection.take_output().startswith(b"HTTP/1.1 408 ")
    assert connection.closed
    world.loop.advance(SECOND)
    assert disk.list_dir("snap") == []


def test_renewals_through_a_follower_share_a_connection(world: World) -> None:
    leader = world.leader()
    asked = world.servers[next(name for name in NAMES if name != leader)]
    answer = Answer()
    grant = LeaseGrantRequest(ID=77, TTL=60)
    asked.leasing.grant(grant, grant.SerializeToString(), answer)
    world.wait(answer)
    dials = world.dials
    got: list[int] = []
    for number in range(100):
        asked.leasing.renew(77, lambda ttl, _error: got.append(ttl))
        world.loop.run_until(lambda wanted=number + 1: len(got) == wanted)  # type: ignore[misc]
    assert got == [60] * 100
    assert world.dials - dials < 5, "each renewal dials"


def test_a_member_whose_urls_change_is_asked_at_the_one_that_works(world: World) -> None:
    leader = world.servers[world.leader()]
    asked = next(one for one in world.servers.values() if one is not leader)
    peer = world.networks[asked.config.name].peers[leader.member_id]
    working = peer.url()
    updated: list[RpcError | None] = []
    leader.members.update(leader.member_id, ["http://nowhere:2380", working], updated.append)
    world.loop.run_until(lambda: updated == [None])
    world.loop.run_until(lambda: len(peer.urls) == 2)
    assert peer.url() == working


@pytest.mark.parametrize("question", ["renew", "look", "promote"])
def test_the_leader_is_asked_at_all_its_urls(world: World, question: str) -> None:
    leader = world.servers[world.leader()]
    asked = next(one for one in world.servers.values() if one is not leader)
    peer = world.networks[asked.config.name].peers[leader.member_id]
    working = peer.url()
    peer.update(["http://nowhere:2380"])
    peer.update(["http://nowhere:2380", "http://nobody:2380", working])
    got: list[object] = []
    if question == "renew":
        asked.leasing.renew(7, lambda ttl_s, error: got.append(error or ttl_s))
    elif question == "look":
        asked.leasing.time_to_live(7, False, "", lambda view, error: got.append(error or view))
    else:
        asked.members.promote(7, got.append)
    began_ns = world.loop.now_ns
    world.loop.run_until(lambda: bool(got))
    assert got == [{"renew": 0, "look": None, "promote": MEMBER_NOT_FOUND}[question]]
    assert world.loop.now_ns - began_ns < 40 * MS, "that was the second attempt"
    assert peer.url() == working


def test_a_hash_is_asked_for_at_all_urls_until_one_gives_it(world: World) -> None:
    asked, other = world.networks["m1"], world.servers["m2"]
    peer = asked.peers[other.member_id]
    page = FunctionHandler(lambda _, reply: reply.respond(200, [], b"<html>"))
    refusal = FunctionHandler(lambda _, reply: reply.respond(412, [], b"cluster ID mismatch"))
    world.handlers |= {"liar": page, "stranger": refusal}
    got: list[PeerHash] = []

    def ask(member_id: int, urls: list[str]) -> PeerHash:
        peer.update(urls)
        asked.hash_kv(member_id, 0, SECOND, got.append)
        world.loop.run_until(lambda: bool(got))
        return got.pop()

    liar, stranger = "http://liar:2380", "http://stranger:2380"
    found = ask(other.member_id, [liar, "http://nowhere:2380", stranger, "http://m2:2380"])
    assert (found.member_id, found.error, found.rev) == (other.member_id, "", other.store.current_rev)
    assert ask(other.member_id, [liar]).error == "malformed response"
    assert ask(other.member_id, [stranger]).error == "rafthttp: cluster ID mismatch"
    assert ask(other.member_id, []).error == ask(77, []).error == "no peer URL"


def test_a_renewal_does_not_wait_for_a_frozen_leader_once_there_is_another(world: World) -> None:
    old = world.leader()
    asked = world.servers[next(name for name in NAMES if name != old)]
    answer = Answer()
    grant = LeaseGrantRequest(ID=77, TTL=60)
    asked.leasing.grant(grant, grant.SerializeToString(), answer)
    world.wait(answer)
    got: list[tuple[int, RpcError | None]] = []
    world.stuck = {old}
    asked.leasing.renew(77, lambda *found: got.append(found))
    world.loop.run_until(lambda: asked.raft.leader not in (0, world.servers[old].member_id))
    assert not got
    world.loop.advance(200 * MS)
    assert got == [(60, None)]
    world.stuck = set()  # the former leader's answer comes late
    world.loop.advance(10 * SECOND)
    assert len(got) == 1


def test_lease_ttl_through_a_follower_returns_the_requested_keys(world: World) -> None:
    leader = world.leader()
    asked = world.servers[next(name for name in NAMES if name != leader)]
    answer = Answer()
    grant = LeaseGrantRequest(ID=77, TTL=60)
    asked.leasing.grant(grant, grant.SerializeToString(), answer)
    world.wait(answer)
    keys = [b"%03d" % number + b"k" * 10_000 for number in range(100)]
    puts = [Answer() for _ in keys]
    for key, put in zip(keys, puts, strict=True):
        request = PutRequest(key=key, lease=77)
        asked.proposer.submit(PUT, request, request.SerializeToString(), put)
    world.wait(*puts)
    world.loop.advance(SECOND)
    seen: list[LeaseView | None] = []

    def look(lease_id: int, wanted: bool) -> int:
        before, count = world.received_bytes, len(seen)
        asked.leasing.time_to_live(lease_id, wanted, "me", lambda view, _error: seen.append(view))
        world.loop.run_until(lambda: len(seen) > count)
        return world.received_bytes - before

    assert look(77, False) < 10_000
    assert look(77, True) > 1_000_000
    assert look(78, True) < 10_000
    without, view, none = seen
    assert without is not None
    assert view is not None
    assert none is None
    assert (without.ttl_s, without.remaining_s, without.keys) == (60, 58, [])
    assert list(LeaseTimeToLiveResponse.FromString(b"".join(view.keys)).keys) == keys
    assert max(map(len, view.keys)) < 300_000, (
        "the keys must be in chunks, so that they can be forwarded in time slices"
    )

    memory, refused = world.servers[leader].reads.responses.memory, list[RpcError | None]()
    assert memory.take("others", memory.limit, memory.limit)
    began_ns = world.loop.now_ns
    asked.leasing.time_to_live(77, True, "me", lambda _view, error: refused.append(error))
    world.loop.run_until(lambda: bool(refused))
    assert refused[0] is not None
    assert (refused[0].code, refused[0].text) == (RESOURCE_EXHAUSTED, memory.reject().text)
    assert world.loop.now_ns - began_ns < SECOND


def test_leases_are_answered_by_the_leader_alone(world: World) -> None:
    leader = world.leader()
    follower = next(name for name in NAMES if name != leader)
    answer = Answer()
    grant = LeaseGrantRequest(ID=77, TTL=60)
    world.servers[follower].leasing.grant(grant, grant.SerializeToString(), answer)
    world.wait(answer)
    body = LeaseKeepAliveRequest(ID=77).SerializeToString()
    status, data = world.ask(leader, b"POST", "/leases", [], body)
    assert (status, LeaseKeepAliveResponse.FromString(data).TTL) == (200, 60)
    assert world.ask(follower, b"POST", "/leases", [], body) == (400, b"not a primary lessor\n")
    missing = LeaseKeepAliveRequest(ID=78).SerializeToString()
    assert world.ask(leader, b"POST", "/leases", [], missing) == (404, b"lease not found\n")
    assert world.ask(leader, b"POST", "/leases", [], b"\xff") == (400, b"error unmarshalling request\n")
    look = LeaseInternalRequest(LeaseTimeToLiveRequest=LeaseTimeToLiveRequest(ID=77, keys=True)).SerializeToString()
    status, data = world.ask(leader, b"POST", "/leases/internal", [], look)
    found = LeaseInternalResponse.FromString(data).LeaseTimeToLiveResponse
    assert (status, found.grantedTTL, found.ID) == (200, 60, 77)
    got: list[object] = []
    world.servers[follower].leasing.renew(77, lambda ttl, error: got.append((ttl, error)))
    world.loop.run_until(lambda: bool(got))
    assert got == [(60, None)]
    # While nobody leads a renewal waits for the next leader.
    world.cut.add(leader)
    asked = world.servers[follower]
    world.loop.run_until(lambda: asked.raft.leader == 0)
    asked.leasing.renew(77, lambda ttl, error: got.append((ttl, error)))
    world.loop.run_until(lambda: len(got) == 2)
    assert got[1] == (60, None)
    world.cut.clear()
    leader = world.leader()
    assert world.ask(leader, b"GET", "/downgrade/enabled", [], b"") == (200, b"false")
    assert world.ask(leader, b"GET", "/members/hashkv", [], b'{"revision":99999}')[0] == 400
    assert world.ask(leader, b"POST", "/members/promote/1", [], b"") == (404, b"membership: ID not found\n")
