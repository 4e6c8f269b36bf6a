"""Assembles one member. This is the only module that depends on all server-side packages.

    start:  bind peer, client and metrics ports -> directories, db, WAL (runtime.boot) -> Server -> services
            -> serve peer and metrics ports -> publish the member's attributes -> serve client ports -> ready
    stop:   drain client ports -> the backup agent archives the last writes -> the server finishes its iteration,
            commits and closes -> close the other ports

As in etcd, clients can connect before the member is ready, but get no response until then. The exception is a member
that restarts and finds no leader (server.cluster.readiness). To embed a member, give `Member` its own loop, or use
`MemberThread` (runtime.embedded).

With --auto-membership, an empty, damaged or removed member waits after it has bound its ports (`Startup`).

A storage failure or corrupt state stops the member immediately, through `MemberLoop.fatal`.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Final

from quorate.api.callstats import CallStats
from quorate.api.served_calls import refuse_while_waiting
from quorate.api.services import Services
from quorate.auto_membership.presence import Gate, Presence
from quorate.base.histogram import RPC_SECONDS, Histogram
from quorate.base.start_error import StartError
from quorate.base.units import MILLISECOND, MINUTE, SECOND
from quorate.errors import CorruptError
from quorate.interfaces import Disk
from quorate.membership.member import hex_id
from quorate.peer.network import Network
from quorate.peer.versions import Identity
from quorate.runtime.audit.sink import FAMILIES as AUDIT_FAMILIES
from quorate.runtime.audit.sink import AuditLog, open_audit_log
from quorate.runtime.backup import FAMILIES, PROBLEMS, BackupAgent, lacks_url
from quorate.runtime.boot import boot, bootstrap_options
from quorate.runtime.file_metrics import FileMetrics
from quorate.runtime.handlers import Handlers
from quorate.runtime.listeners import Listeners
from quorate.runtime.log.zap import ZapLog
from quorate.runtime.loop import UvLoop
from quorate.runtime.peers import PeerDialer
from quorate.runtime.security import Security
from quorate.runtime.settings import MemberSettings
from quorate.runtime.startup.probes import Probes
from quorate.runtime.startup.root_user import RootUser, read_password
from quorate.runtime.startup.waiting import Waiting
from quorate.runtime.tracing import Tracing, start_tracing
from quorate.runtime.usage import PAUSES
from quorate.server.boot.bootstrap import BootstrapOptions
from quorate.server.core import Server
from quorate.server.history.quarantine import Quarantine
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.state import REMOVED, SERVING, ServingState
from quorate.wire.rpc import Method, Router

if TYPE_CHECKING:
    from quorate.auto_membership.startup import Startup

PROGRESS_NS: Final = 10 * MINUTE
UNARY_WARNING_NS: Final = 300 * MILLISECOND
# Their calls wait for other clients, so their duration is not a latency.
UNTIMED_SERVICES: Final = (b"/v3lockpb.", b"/v3electionpb.")

_LEAVE_NS: Final = 1 * SECOND
_REMOVED_DRAIN_NS: Final = SECOND // 10  # how long a removed member may take to send its last responses
_HAND_OVER_NS: Final = SECOND // 4  # a leader whose clients drain for longer hands over before it may be killed
_CLEANUP_POLLS: Final = 100  # at shutdown, wait up to this many times 1 ms for the cleanup of closed calls

_EMBED: Final = "embed/etcd.go"


class Member:
    """One member. Call its methods on the loop's thread, or before the loop runs."""

    def __init__(
        self, settings: MemberSettings, log: ZapLog, loop: UvLoop, disk: Disk, probes: Probes | None = None
    ) -> None:
        self.settings = settings
        self.log = log
        self.loop = loop
        self.on_ready: Callable[[], None] | None = None
        self.on_removed: Callable[[], None] | None = None
        """Called when the cluster has removed this member. The callback should stop the member."""

        self.state = ServingState()
        self.ready = False
        self.stopping = False
        self._serves_clients = False
        self._root_password = b""
        self.router = Router()
        self.server: Server | None = None
        self._startup: Startup | None = None
        self._tracing: Tracing | None = None
        self._backup: BackupAgent | None = None
        self._open = ExitStack()  # resources to close after the server has stopped
        self._disk = disk
        self._security = Security(settings, self.loop, self._disk, log)
        self._probes = probes or Probes()
        self.listeners = Listeners(settings, self.loop, log, self._security, self._probes)

    # -- Start

    def start(self) -> None:
        """Bind the ports, load or create the data directory, and start. `on_ready` is called when clients are served.

        Raises StartError, ListenError, CorruptError or OSError, after closing everything that was opened.
        """
        PAUSES.watch()
        if self.settings.initial_root_password_file:
            self._root_password = read_password(self.settings.initial_root_password_file)
        with ExitStack() as failed:
            failed.callback(self._open.close)
            self._start_tracing()
            self._open.callback(self.listeners.close)
            self.listeners.bind()
            election_ns, source = self.settings.server.election_ns, self.settings.local_address()
            self._dialer = PeerDialer(self.loop, election_ns, self._security.dialing, source)
            self._open.callback(self._dialer.close)
            options = bootstrap_options(self.settings, self._disk, self.log, self._security)
            if self.settings.auto_membership:
                self._start_automatically(options)
            else:
                Quarantine(self._disk, self.settings.server.snap_dir).check_copy(options.force_new_cluster)
                self._start_server(options)
            failed.pop_all()

    def _start_automatically(self, options: BootstrapOptions) -> None:
        """Start the server once automatic membership allows it. An error after a wait is fatal."""
        from quorate.auto_membership.startup import Startup

        config, archive = self.settings.server, None
        if self.settings.backup_url:
            from quorate.runtime.startup.archive import ArchiveProcess

            archive = ArchiveProcess(self.settings, self.loop, self.log, options.initial_cluster.get(config.name, []))
            self._open.callback(archive.close)
        startup = Startup(self.loop, self._disk, self.log, config, options, archive)
        startup.begin()
        self._startup = startup
        self.loop.on_fatal = startup.repair.failed
        self._start_when_allowed(startup, options, startup.must_wait())

    def _start_when_allowed(self, startup: Startup, options: BootstrapOptions, must_wait: bool) -> None:
        if not must_wait:
            try:
                self._start_server(options)
            except CorruptError as error:
                if self.server is not None or not startup.repair.damaged(error):
                    raise
            else:
                return
        self.state.waits_for = lambda: startup.rounds.reason
        self._probes.answer(self.state)
        self.router.until_registered = Method(b"", "bidi_stream", None, partial(refuse_while_waiting, self.state))
        waiting = self._open.enter_context(ExitStack())
        waiting.callback(self.listeners.serve_while_waiting(startup.rounds, self.router, Waiting(self.state)))
        waiting.callback(startup.rounds.stop)

        def start() -> None:
            waiting.close()
            try:
                self._start_when_allowed(startup, options, must_wait=False)
            except (StartError, CorruptError, OSError) as error:
                self.loop.fatal(error)

        startup.rounds.run(self._dialer, start)

    def _start_server(self, options: BootstrapOptions) -> None:
        self.state.waits_for = lambda: "loading its data, or looking for its cluster; see its log"
        self._probes.answer(self.state)
        with ExitStack() as failed:
            audit = open_audit_log(self.settings, self.loop, self.log)
            if audit is not None:
                failed.callback(audit.close)
            if self._startup is not None:
                self._startup.configure()
            components = boot(self.settings, self.loop, self._disk, self.log, self._security, options)
            failed.callback(components.close)
            components.state = self.state
            if self._startup is not None:
                self._startup.started(components)
            gate = Gate(self._dialer)
            network = self._connect_peers(components, gate)
            server = Server(components)
            server.load()
            failed.pop_all()
        self.server = server
        files = self._open.enter_context(closing(FileMetrics(self.settings, self.loop)))
        handlers = self._connect(server, components, files, audit)
        presence = Presence(server, components, gate, options, self._startup.file if self._startup else None)

        files.start()
        handlers.saturation.start()
        network.start(server)
        server.start()
        presence.start()
        self.listeners.serve_peers(handlers.for_peers(network, self._disk, presence))
        self.listeners.serve_metrics(handlers.for_metrics())
        text = "now serving peer/client/metrics"
        self.log.info(_EMBED, text, local_member_id=hex_id(server.member_id), **self.settings.shown_urls())
        self._security.log_clients()
        if self._root_password:
            server.members.call_when_published(RootUser(server, self._root_password).start)
        self.state.on_change.append(partial(self._follow_state, handlers))
        self._follow_state(handlers)  # a sole member may be ready already

    def _connect(
        self, server: Server, components: ServerComponents, files: FileMetrics, audit: AuditLog | None
    ) -> Handlers:
        """Build the services, the HTTP handlers and the optional features, and connect them to the server."""
        self.listeners.budgets = server.budgets
        server.on_removed = self._removed
        services = Services(server, self.settings.watch_progress_ns or PROGRESS_NS)
        services.register(self.router)
        handlers = Handlers(self.settings, self.loop, self.log, self.router, self.listeners, server)
        handlers.metrics.client_requests = services.requests
        handlers.metrics.files = lambda: files.samples
        if audit is not None:
            self._open.callback(audit.close)
            audit.attach(components, server)
            handlers.metrics.add_families(AUDIT_FAMILIES, audit.sink.metrics)
        if self.settings.backup_url:
            self._backup = BackupAgent(self.settings, self.log, self.loop, self.router, server)
            handlers.metrics.add_families(FAMILIES, self._backup.metrics)
            self.state.on_change.append(self._backup.follow_state)
        elif lacks_url(self.settings):
            handlers.metrics.add_families({PROBLEMS: FAMILIES[PROBLEMS]}, lambda: {PROBLEMS: 1.0})
        self._time_calls()
        server.autopilot.admits_members = self.settings.auto_membership
        server.readiness.needs_auth = bool(self._root_password)
        server.readiness.open_ports = partial(self._serve_clients, handlers)
        return handlers

    def _start_tracing(self) -> None:
        wanted = self.settings.tracing
        if wanted is not None:
            self._tracing = start_tracing(wanted)
            self._open.callback(self._tracing.close)
            self.log.debug("embed/config_tracing.go", "distributed tracing enabled", **vars(wanted))

    def _connect_peers(self, components: ServerComponents, gate: Gate) -> Network:
        """Return the peer network. It starts connecting when the server has started, and the gate is open."""
        config = components.config
        identity = Identity(
            components.member_id,
            components.cluster.cluster_id,
            self.settings.peer_urls(),
            config.peer_read_timeout_ns,
            config.peer_write_timeout_ns,
        )
        network = Network(self.loop, self.log, gate, identity)
        self._open.callback(network.stop)
        network.flush_sockets = self.listeners.flush_peers
        components.transport = network
        for member_id, urls in components.peers_to_dial().items():
            network.add_peer(member_id, urls)
        return network

    def _time_calls(self) -> None:
        """Log slow calls (all calls at level debug). With --metrics=extensive, record durations per method."""
        debug = self.log.threshold == 0
        stats = CallStats(self.loop, self.log, debug)
        extensive = self.settings.metrics == "extensive"
        tracing = self._tracing
        if tracing is not None:
            tracing.then = stats
        for path, method in self.router.methods.items():
            method.observer = tracing or stats
            method.traced = tracing is not None
            method.slow_ns = 0 if debug else self.settings.warning_unary_ns or UNARY_WARNING_NS
            if extensive and method.seconds is None and not path.startswith(UNTIMED_SERVICES):
                method.seconds = Histogram(RPC_SECONDS)

    def _follow_state(self, handlers: Handlers) -> None:
        """Start serving clients when the member becomes ready."""
        if self.state.phase != SERVING or self.stopping or self.ready:
            return
        self.ready = True
        self.log.info("embed/serve.go", "ready to serve client requests")
        self.loop.steps.log = self.log
        self._serve_clients(handlers)
        if self._backup is not None:
            self._backup.start()
        if self.on_ready is not None:
            self.on_ready()

    def _serve_clients(self, handlers: Handlers) -> None:
        if not self._serves_clients and not self.stopping:
            self._serves_clients = True
            self.listeners.serve_clients(self.router, lambda url: handlers.for_clients(url, self._set_log_level))

    def _set_log_level(self, level: str) -> None:
        self.log.set_level(level)
        self._time_calls()

    # -- Leave the cluster

    def _removed(self) -> None:
        """Handle this member's removal. As in etcd, earlier requests get one more second to complete."""
        self.listeners.leave_metrics("it was removed from its cluster")
        self.loop.later(_LEAVE_NS, self._leave)

    def _leave(self) -> None:
        """Leave the cluster, whose members no longer respond to this one."""
        server = self.server
        if self.stopping or server is None:
            return
        reason = "the member has been permanently removed from the cluster"
        self.log.warn("etcdserver/server.go", "server error", error=reason)
        advice = "keep it unless the other members serve the data; see `quorate doctor --explain members-waiting`"
        self.log.warn("etcdserver/server.go", "data-dir used by this member must be removed", advice=advice)
        server.leave()
        then = self.on_removed or (lambda: None)
        if self._startup is None:
            then()
        else:
            self._startup.file.removed(then)

    # -- Stop

    def stop(self, then: Callable[[], None]) -> None:
        """Finish calls in flight, commit to disk, close everything, then call `then`. Repeated calls are ignored."""
        if self.stopping:
            return
        self.stopping = True
        config = self.settings.server
        fields: dict[str, object] = {
            "name": config.name,
            "data-dir": config.data_dir,
            "advertise-peer-urls": self.settings.peer_urls(),
            "advertise-client-urls": config.client_urls,
        }
        self.log.info(_EMBED, "closing etcd server", **fields)

        def after_clients(polls: int = _CLEANUP_POLLS) -> None:
            if self.server is None:
                after_server()
            elif polls and self.loop.scheduler.busy():  # for example, closed calls still have to leave lock queues
                self.loop.later(MILLISECOND, partial(after_clients, polls - 1))
            elif self._backup is not None:
                self._backup.stop(partial(self.server.stop, after_server))
            else:
                self.server.stop(after_server)

        def after_server() -> None:
            self._open.close()
            self.log.info(_EMBED, "closed etcd server", **fields)
            then()

        if self.server is not None:
            # Only once, because members that all drain slowly would otherwise pass leadership around.
            self.loop.later(_HAND_OVER_NS, self.server.transfers.hand_over)
        left = self.state.phase == REMOVED
        self.listeners.drain_clients(_REMOVED_DRAIN_NS if left else config.request_timeout_ns, after_clients)


def __getattr__(name: str) -> object:
    """Keep the released name `MemberThread` importable. It is loaded on demand, because its module imports this one."""
    if name == "MemberThread":
        return import_module("quorate.runtime.embedded").MemberThread
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
