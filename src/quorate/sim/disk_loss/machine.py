"""A member's process, assembled as in `runtime.member`, on a machine whose disk can be emptied."""

from __future__ import annotations

from typing import Final

from quorate.auto_membership.admission import Admission
from quorate.auto_membership.startup import Startup
from quorate.auto_membership.state import load_state
from quorate.base.start_error import StartError
from quorate.base.units import MILLISECOND, SECOND
from quorate.peer.exchange import Dialled
from quorate.peer.handler import PeerHandler
from quorate.peer.network import Network
from quorate.peer.versions import Identity
from quorate.peer.web import PeerWeb
from quorate.server.boot.bootstrap import BootstrapOptions
from quorate.server.boot.join import Answer
from quorate.server.core import Server
from quorate.server.shared.components import ServerComponents
from quorate.sim.boot import RemoteMembers, SimBootstrap
from quorate.sim.disk_loss.archive import Archive
from quorate.sim.disk_loss.ledger import Volume
from quorate.sim.disk_loss.site import Site
from quorate.sim.environment import Violation
from quorate.sim.node import ChargedDisk, Node
from quorate.sim.wires import Port, answer_probe
from quorate.wire.web import FunctionHandler, HttpHandler

_RESTART_NS: Final = 2 * SECOND


class _Port(Port):
    """A port that also listens while its member waits, and that needs DNS to dial."""

    world: Site

    def port_at(self, url: str) -> Port | None:
        return self.world.ports.get(url)

    def incoming(self, caller: Port, dialled: Dialled) -> None:
        """Accept at once, as the kernel does, so that the caller's timeout runs even if this process never resumes."""
        self.accept(caller, dialled)

    def dial(self, url: str, dialled: Dialled) -> None:
        if self.world.resolves(url):
            super().dial(url, dialled)
        else:
            self.loop.later(MILLISECOND, lambda: dialled.refused("no such host"))


class _Probe(RemoteMembers):
    _world: Site

    def _answer(self, url: str) -> Answer | None:
        return super()._answer(url) if self._world.resolves(url.rpartition("/")[0]) else None


class Machine(Node):
    """A name and a peer URL, across restarts and disks."""

    def __init__(self, site: Site, name: str) -> None:
        super().__init__(site, name, "", self._begin, self._observe)
        self.site = site
        self.force_flag = False
        self.may_force = False  # the operator wants --force-new-cluster to be obeyed
        self.new_cluster = True  # --initial-cluster-state
        self.cut_in_boot = False  # the power fails while the next server starts
        self.down_until_ns = 0
        self.options = BootstrapOptions()
        self.startup: Startup | None = None
        self._archive: Archive | None = None
        self._handler: HttpHandler
        self._config = site.plan.server_config(name)
        self._config.max_learners = 1
        self._disks = 0
        self._new_disk()
        site.nodes[name] = self
        site.initial[name] = [self.url]

    def _new_disk(self) -> None:
        self._disks += 1
        self.volume = self.site.volumes[self.name] = Volume(f"{self.name} (disk {self._disks})")
        self.disk = ChargedDisk(self.site.stream(self.volume.name))
        self.disk.sync_ns = self.site.plan.sync_ns
        self.left = False  # the member has recorded its removal

    def empty(self) -> None:
        """Cut the power and replace the disk."""
        self.crash()
        self.site.say(f"{self.volume.name} is emptied")
        self.volume.lost = True
        self._new_disk()

    def disk_id(self) -> int:
        """Return the member ID that this disk has, or has drawn for its first start."""
        return self.volume.member_id or load_state(self.disk, self._config.data_dir).member_id

    def activity(self) -> str:
        """Return what the member is doing."""
        if not self.alive:
            return "down"
        if self.server is None:
            return "restoring" if self._archive is not None and self._archive.restoring else "waiting"
        own = self.server.cluster.member(self.server.member_id)
        if own is None or own.is_learner:
            return "joining"
        return "voting" if own.client_urls else "bootstrapping"

    # -- The process

    def _begin(self) -> None:
        site = self.site
        self._port = site.ports[self.url] = _Port(site, self, lambda: self._handler)
        self.on_end = self._close
        self.options = BootstrapOptions(dict(site.initial), "sim", [self.url], self.new_cluster, self.force_flag)
        self.options.backend.batch_interval_ns = site.plan.batch_interval_ns
        if site.plan.auto:
            self._archive = Archive(site, self) if site.plan.archive else None
            self.startup = Startup(self.loop, self.disk, self.lines, self._config, self.options, self._archive)
            if self.startup.must_wait():
                self._handler = self.startup
                self.startup.run(self._port, self._start_server)
                return
        self._start_server()

    def _close(self, silently: bool) -> None:
        self.site.ports.pop(self.url).die(silently)
        self.down_until_ns = self.site.clock.now_ns + self.rng.randrange(_RESTART_NS)

    def _start_server(self) -> None:
        site, startup, options = self.site, self.startup, self.options
        if startup is not None:
            startup.stop()
            for end in list(self._port.ends):
                end.cut()
            startup.configure()
            self._check_decision()
        if self.cut_in_boot:
            self.cut_in_boot = False
            self.disk.stop_at(self.rng.randrange(1, 60))
        bootstrap = SimBootstrap(self.loop, self.disk, self.lines, self._config, options, _Probe(site, self))
        bootstrap.segment_bytes = site.plan.segment_bytes
        try:
            components = bootstrap.run()
        except StartError as error:
            if site.plan.auto or self.volume.keys:
                raise Violation(f"the healthy member {self.volume.name} cannot start: {error}") from error
            site.log_line(self.name, "error", str(error), {})
            self.kill()
            return
        if startup is not None:
            startup.started(components)
        self._serve(components)

    def _check_decision(self) -> None:
        site, options = self.site, self.options
        if self.left:
            raise Violation(f"{self.volume.name} started again after its removal")
        alone = self.volume.restored and not self.volume.member_id
        if options.force_new_cluster and not self.may_force and not alone:
            raise Violation(f"{self.volume.name} obeyed a leftover --force-new-cluster")
        if self.force_flag and not options.force_new_cluster:
            site.reach("force flags ignored")
        if options.assigned is not None and options.new_cluster:
            site.founding(self.name, options.assigned.cluster_id)
        elif options.assigned is not None:
            site.reach("joins")

    def _serve(self, components: ServerComponents) -> None:
        identity = Identity(components.member_id, components.cluster.cluster_id, [self.url])
        network = components.transport = Network(self.loop, self.lines, self._port, identity)
        network.flush_sockets = self._port.flush
        for member_id, urls in components.peers_to_dial().items():
            network.add_peer(member_id, urls)
        server = Server(components)
        self.server, self.components, self.may_force = server, components, False
        self.site.ledger.started(self.volume, server)
        server.on_removed = self.removed
        others: HttpHandler = FunctionHandler(answer_probe)
        if self.startup is not None:
            others = Admission(server, self._port, others)
        web = PeerWeb(self.loop, identity, server, others)
        self._handler = PeerHandler(self.loop, self.disk, self.lines, network, self._config.snap_dir, web)
        network.start(server)
        server.start()

    def removed(self) -> None:
        if self.volume.member_id not in self.site.ledger.dismissed:
            raise Violation(f"the healthy member {self.volume.name} was told that it is removed")
        self.loop.later(SECOND, self._exit_removed)

    def _exit_removed(self) -> None:
        if self.startup is not None:
            self.startup.removed()
        self.left = True
        self.site.reach("exits after removal")
        self.kill()

    def _stopped(self, error: BaseException) -> None:
        reuses_id = self.site.ledger.volumes.get(self.volume.member_id, self.volume) is not self.volume
        if reuses_id and "tocommit" in str(error):
            # As in etcd, the leader still counts the entries that the lost disk had acknowledged under this ID.
            self.site.reach("exits of emptied members with an old ID")
            self.kill()
        else:
            super()._stopped(error)

    def _observe(self) -> None:
        if self.server is not None:
            self.site.ledger.look(self.volume, self.server)
