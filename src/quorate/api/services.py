"""Creates all gRPC services of a member and registers them with a router."""

from quorate.api.audit import AuditService
from quorate.api.auth import AuthService
from quorate.api.autopilot import AutopilotService
from quorate.api.check import Guard
from quorate.api.clients import ClientsService
from quorate.api.cluster import ClusterService
from quorate.api.election import ElectionService
from quorate.api.health import HealthService
from quorate.api.insight import InsightService
from quorate.api.kv import KVService
from quorate.api.lease import LeaseService
from quorate.api.lock import LockService
from quorate.api.lockout import Lockout
from quorate.api.maintenance import MaintenanceService
from quorate.api.watch import DEFAULT_PROGRESS_NS, WatchService
from quorate.server.core import Server
from quorate.wire.rpc import Router


class Services:
    """The services over one server. `guard` has the counts of calls by client version, for the metrics."""

    def __init__(self, server: Server, watch_progress_ns: int = DEFAULT_PROGRESS_NS) -> None:
        self._server = server
        self.guard = Guard(server)
        self.lockout = Lockout(server)
        self.kv = KVService(server)
        self.watch = WatchService(server, self.lockout, watch_progress_ns)
        self.lease = LeaseService(server)
        self.cluster = ClusterService(server)
        self.maintenance = MaintenanceService(server)
        self.audit = AuditService(server)
        self.auth = AuthService(server)
        self.autopilot = AutopilotService(server)
        self.lock = LockService(server, self.kv)
        self.election = ElectionService(server, self.kv, self.lockout)
        self.health = HealthService(server.state)
        self.insight = InsightService(server)
        self.clients = ClientsService(server)

    def requests(self) -> list[tuple[str, bytes, int]]:
        """Return (call type, client API version, count) for the calls that passed the first checks."""
        guard = self.guard
        unary = [("unary", version, count) for version, count in guard.unary_calls.items()]
        return unary + [("stream", version, count) for version, count in guard.stream_calls.items()]

    def register(self, router: Router) -> None:
        """Add the methods to the router, and subscribe to the server's events that end streams."""
        guard, server = self.guard, self._server
        server.auth.on_revoked = self.lockout.revoked
        server.auth.on_password = self.lockout.password_changed
        server.auth.on_changed = server.watch_hub.permissions_changed
        server.auth.on_enabled = self.lockout.enabled
        server.contact.on_lost = guard.close_leaderless
        server.contact.is_required = guard.requires_leader
        server.state.on_change += [self.watch.follow_state, self.health.follow_state]
        self.kv.register(router, guard)
        self.watch.register(router, guard)
        self.lease.register(router, guard)
        self.cluster.register(router, guard)
        self.maintenance.register(router, guard)
        self.auth.register(router, guard)
        self.audit.register(router, guard)
        self.autopilot.register(router, guard)
        self.lock.register(router, guard)
        self.election.register(router, guard)
        self.health.register(router, guard)
        self.insight.register(router, guard)
        self.clients.register(router, guard)  # last, because it monitors the other methods
