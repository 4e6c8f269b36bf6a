"""Start a member in a simulated process: the production server, services and lessor, with a simulated peer network."""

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
from quorate.sim.tuning import draw_settings
from quorate.sim.wires import WireTransport
from quorate.sim.world import World
from quorate.storage.wal import WalOptions
from quorate.wire.rpc import Router


class SimBootstrap(Bootstrap):
    """Bootstrap with small WAL segments."""

    segment_bytes = 64 << 10

    def _wal_options(self) -> WalOptions:
        clock: Callable[[], int] = self.loop.monotonic_ns
        return WalOptions(clock, False, self.segment_bytes)


class RemoteMembers(PeerProbe):
    """Serves the probes that a starting member sends to the other members."""

    def __init__(self, world: World, node: Node) -> None:
        self._world = world
        self._node = node

    def get(
        self, urls: list[str], path: str, _limit_ns: int, _headers: dict[str, str] | None = None, _body: bytes = b""
    ) -> list[Answer | None]:
        """Respond to /members and /version for reachable members only."""
        return [self._answer(url, path) for url in urls]

    def _answer(self, url: str, path: str) -> Answer | None:
        other = self._world.listener(url)
        if other is None or other.server is None or not self._world.network.linked(self._node.name, other.name):
            return None
        cluster = other.server.cluster
        headers = {"x-etcd-cluster-id": hex_id(cluster.cluster_id)}
        if path == "/members":
            members = b",".join(member_json(member) for member in cluster.member_list())
            return Answer(200, headers, b"[" + members + b"]\n")
        if path == "/version":
            return Answer(200, headers, b'{"etcdserver":"3.7.4","etcdcluster":"3.7.0","storage":"3.7.0"}')
        return None


def boot(world: World, node: Node) -> None:
    """Start a member on the process's event loop. The process may exit immediately."""
    try:
        _start(world, node)
    except StartError as error:
        # For example, the queried member has not applied the addition yet. Nemesis.supervise restarts the process.
        world.log_line(node.name, "error", str(error), {})
        node.kill()
    except OSError as error:
        if not node.disk.failed:
            raise
        node.loop.fatal(error)


def _start(world: World, node: Node) -> None:
    plan = world.plan
    config = plan.server_config(node.name)
    config.snapshot_count = plan.snapshot_count_at(node.starts, node.rng)
    if plan.autopilot and world.faulty:
        config.quota_bytes = node.rng.choice(plan.quotas) or config.quota_bytes
    options = BootstrapOptions(
        initial_cluster=world.initial_cluster(node),
        initial_cluster_token="sim",
        peer_urls=[node.url],
        new_cluster=not node.joining,
        backend=plan.backend_options(),
        store=plan.store_options(),
    )
    if plan.small_share:
        draw_settings(config, options, node.rng, plan.small_share)
    bootstrap = SimBootstrap(node.loop, node.disk, node.lines, config, options, RemoteMembers(world, node))
    bootstrap.segment_bytes = plan.segment_bytes
    node.components = None
    node.server = None
    components = bootstrap.run()
    transport = (
        WireTransport(world, node, components) if plan.raft_over_connections else PeerNet(world, node, components)
    )
    transport.reset_peers(
        components.first_peers or {member.id: member.peer_urls for member in components.cluster.member_list()}
    )
    components.transport = transport
    node.member_id = components.member_id
    world.member_names[node.member_id] = node.name
    node.components = components
    node.server = Server(components)
    node.server.load()
    node.router = Router()
    services = Services(node.server, plan.watch_progress_ns)
    services.register(node.router)
    node.server.on_removed = node.removed
    world.observer.booted(node)
    transport.start(node.server)
    node.on_end = transport.port.die
    node.server.start()
