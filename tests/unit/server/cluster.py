"""A simulated cluster whose members exchange Raft messages through a fake transport."""

from __future__ import annotations

from collections.abc import Callable

from quorate import errors
from quorate.errors import RpcError
from quorate.interfaces import NullLog
from quorate.member.assembly import Assembly
from quorate.membership.version import SERVER_VERSION, Version
from quorate.proto.rpc_pb2 import PutRequest, RangeRequest
from quorate.raft.codec import decode_message, encode_message
from quorate.raft.types import Message
from quorate.server.boot.bootstrap import BootstrapOptions
from quorate.server.core import Server
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import PUT
from quorate.server.shared.lease_lists import LeaseView
from quorate.server.shared.transport import Transport
from quorate.wire.rpc import Router
from tests.support.fakes.disk import SimDisk
from tests.support.fakes.loop import MS, member_loop
from tests.support.node import Answer, ClusterHost

NAMES = ("m1", "m2", "m3")
LATENCY_NS = MS


class FakeTransport(Transport):
    """One member's end of the virtual network."""

    def __init__(self, cluster: SimulatedCluster, member_id: int) -> None:
        self.cluster = cluster
        self.member_id = member_id
        self.peers: dict[int, list[str]] = {}

    def send(self, messages: list[Message]) -> None:
        for message in messages:
            self.cluster.deliver(self.member_id, message.to, encode_message(message))

    def add_peer(self, member_id: int, urls: list[str]) -> None:
        self.peers[member_id] = urls

    def update_peer(self, member_id: int, urls: list[str]) -> None:
        self.peers[member_id] = urls

    def remove_peer(self, member_id: int) -> None:
        self.peers.pop(member_id, None)

    def removal_reporters(self) -> set[int]:
        informed = [
            each
            for each, server in self.cluster.servers.items()
            if each in self.peers and self.member_id in server.cluster.removed
        ]
        return {each for each in informed if self.cluster.linked(self.member_id, each)}

    def active_since_ns(self, member_id: int) -> int:
        return self.cluster.linked_since_ns if self.cluster.linked(self.member_id, member_id) else 0

    def server_version(self, member_id: int) -> Version | None:
        return SERVER_VERSION if self.cluster.linked(self.member_id, member_id) else None

    def renew_lease(
        self, leader_id: int, lease_id: int, limit_ns: int, then: Callable[[int, RpcError | None], None]
    ) -> None:
        if self.cluster.linked(self.member_id, leader_id):
            self.cluster.servers[leader_id].leasing.renew(lease_id, then)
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
        if self.cluster.linked(self.member_id, leader_id):
            self.cluster.servers[leader_id].leasing.time_to_live(lease_id, keys, "", then)
        else:
            then(None, errors.TIMEOUT)

    def active_peers(self) -> int:
        return sum(1 for member_id in self.peers if self.active_since_ns(member_id))

    def promote_member(
        self, leader_id: int, member_id: int, token: bytes, limit_ns: int, then: Callable[[RpcError | None], None]
    ) -> None:
        self.cluster.promotions.append((leader_id, token))
        if self.cluster.linked(self.member_id, leader_id):
            self.cluster.servers[leader_id].members.promote(member_id, then)
        else:
            then(errors.TIMEOUT_DUE_TO_CONNECTION_LOST)


class FakeTransportHost(ClusterHost):
    def boot(self):
        components = super().boot()
        components.transport = FakeTransport(self.cluster, components.member_id)
        components.transport.peers = components.peers_to_dial()
        return components


class SimulatedCluster:
    def __init__(self, advance: bool = True) -> None:
        self.loop = member_loop(3)
        self.advance = advance
        self.servers: dict[int, Server] = {}
        self.components: dict[int, ServerComponents] = {}
        self.routers: dict[int, Router] = {}
        self.disks: dict[str, SimDisk] = {name: SimDisk(number) for number, name in enumerate(NAMES)}
        self.isolated: set[int] = set()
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
        host = FakeTransportHost(self.loop, self.disks[name], NullLog(), config, options)
        host.cluster = self
        assembly = Assembly(host)
        server = assembly.load()
        self.servers[server.member_id] = server
        self.components[server.member_id] = host.components
        self.routers[server.member_id] = assembly.router
        assembly.run(server)
        return server

    def linked(self, one: int, other: int) -> bool:
        return one not in self.isolated and other not in self.isolated and other in self.servers

    def deliver(self, sender: int, target: int, data: bytes) -> None:
        if self.linked(sender, target):
            self.loop.later(LATENCY_NS, lambda: self._arrive(sender, target, data))

    def _arrive(self, sender: int, target: int, data: bytes) -> None:
        if self.linked(sender, target):
            self.servers[target].raft.step(decode_message(data))

    def leader(self) -> Server:
        def leads() -> list[Server]:
            return [
                s
                for s in self.servers.values()
                if s.raft.leading and s.member_id not in self.isolated and s.raft.term_begun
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
