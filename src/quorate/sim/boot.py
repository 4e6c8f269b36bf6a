"""How a process becomes a member: the real server, services and lessor on its disk, and a way to the others."""

from __future__ import annotations

from collections.abc import Callable

from quorate.api.services import Services
from quorate.base.start_error import StartError
from quorate.membership.member import hex_id, member_json
from quorate.server.boot.bootstrap import Bootstrap, BootstrapOptions
from quorate.server.boot.join import Answer, PeerProbe
from quorate.server.core import Server
from quorate.sim.messages import PeerNet
from quorate.sim.node import Node
from quorate.sim.wires import PeerRoom
from quorate.sim.world import World
from quorate.storage.wal import WalOptions
from quorate.wire.rpc import Router


class SimBootstrap(Bootstrap):
    """A start in the virtual world, with small log segments."""

    segment_bytes = 64 << 10

    def _wal_options(self) -> WalOptions:
        clock: Callable[[], int] = self.loop.monotonic_ns
        return WalOptions(clock, False, self.segment_bytes)


class RemoteMembers(PeerProbe):
    """The other members, as seen by one who has not started."""

    def __init__(self, world: World, node: Node) -> None:
        self._world = world
        self._node = node

    def get(
        self, urls: list[str], _limit_ns: int, _headers: dict[str, str] | None = None, _body: bytes = b""
    ) -> list[Answer | None]:
        """Answer /members and /version of those that can be reached, and nothing else."""
        return [self._answer(url) for url in urls]

    def _answer(self, url: str) -> Answer | None:
        base, _, path = url.rpartition("/")
        other = self._world.listener(base)
        if other is None or other.server is None or not self._world.network.linked(self._node.name, other.name):
            return None
        cluster = other.server.cluster
        headers = {"x-etcd-cluster-id": hex_id(cluster.cluster_id)}
        if path == "members":
            members = b",".join(member_json(member) for member in cluster.member_list())
            return Answer(200, headers, b"[" + members + b"]\n")
        if path == "version":
            return Answer(200, headers, b'{"etcdserver":"3.7.4","etcdcluster":"3.7.0","storage":"3.7.0"}')
        return None


def boot(world: World, node: Node) -> None:
    """Start a member in a process, on its loop. It may end at once."""
    plan = world.plan
    config = plan.server_config(node.name)
    config.snapshot_count = plan.snapshot_count_at(node.starts, node.rng)
    options = BootstrapOptions(
        initial_cluster=world.initial_cluster(node),
        initial_cluster_token="sim",
        peer_urls=[node.url],
        new_cluster=not node.joining,
        backend=plan.backend_options(),
        store=plan.store_options(),
    )
    bootstrap = SimBootstrap(node.loop, node.disk, node.lines, config, options, RemoteMembers(world, node))
    bootstrap.segment_bytes = plan.segment_bytes
    node.parts = None
    node.server = None
    try:
        parts = bootstrap.run()
    except StartError as error:
        # Such as: the member that it asked has not heard of it yet. It is started again (Nemesis.watch_over).
        world.log_line(node.name, "error", str(error), {})
        node.kill()
        return
    except OSError as error:
        if node.disk.failed:
            node.loop.fatal(error)
            return
        raise
    room = PeerRoom(world, node, parts) if plan.peer_room else PeerNet(world, node, parts)
    room.reset_peers(parts.first_peers or {member.id: member.peer_urls for member in parts.cluster.member_list()})
    parts.transport = room
    node.member_id = parts.member_id
    world.member_names[node.member_id] = node.name
    node.parts = parts
    node.server = Server(parts)
    node.router = Router()
    services = Services(node.server, plan.watch_progress_ns)
    services.register(node.router)
    node.server.on_removed = node.removed
    world.observer.booted(node)
    room.start(node.server)
    node.on_end = room.port.die
    node.server.start()
