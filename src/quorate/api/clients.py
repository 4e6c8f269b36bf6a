"""quorate.Clients: this member's clients, what limits did to them, and slow requests. Upstream etcd lacks it.

Contract: both methods need the root role if authentication is enabled, because they show other users' names and keys.
A response is bounded, and the connections are examined in steps.
"""

from operator import itemgetter
from typing import Final

from quorate import errors
from quorate.api.check import LEARNER_ALWAYS, Guard, add_unary
from quorate.api.slow_calls import SlowCalls, shown_name
from quorate.api.watch import WatchMeter
from quorate.auth.needs import NEEDS_ROOT
from quorate.base.protowire import message_fields
from quorate.errors import RpcError
from quorate.proto.clients_pb2 import ClientActivity, ClientsRequest, ClientsResponse, SlowRequest, SlowResponse
from quorate.sched.scheduler import DONE, MORE
from quorate.server.core import Server
from quorate.wire.client_table import ClientTable, Closed
from quorate.wire.endpoint import Endpoint
from quorate.wire.rpc import CallJob, Router, ServerCall
from quorate.wire.traffic import KEY_BYTES_MAX, Traffic

DEFAULT_LIMIT: Final = 100
LIMIT_MAX: Final = 1000
STEP: Final = 128  # connections per step

_ENTRIES: Final = 2  # the number of the repeated field in both responses
_BAD_REQUEST: Final = RpcError(
    errors.INVALID_ARGUMENT, f"quorate: the order is unknown, or the limit is not between 0 and {LIMIT_MAX}"
)


class ClientsService:
    """The Clients service over a server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._table = ClientTable()
        self._slow = SlowCalls(server)

    def register(self, router: Router, guard: Guard) -> None:
        """Register the methods. Call this last, because it also starts to monitor the methods of the other services."""
        prefix = "/quorate.Clients/"
        self._table = router.clients
        self._slow.attach(router)
        add_unary(router, guard, prefix + "List", ClientsRequest, self.clients, LEARNER_ALWAYS, need=NEEDS_ROOT)
        add_unary(router, guard, prefix + "Slow", SlowRequest, self.slow, LEARNER_ALWAYS, need=NEEDS_ROOT)

    def clients(self, call: ServerCall, request: ClientsRequest) -> None:
        if 0 <= request.limit <= LIMIT_MAX and request.order in ClientsRequest.Order.values():
            self._server.loop.scheduler.add(_ListJob(self._server, self._table, call, request))
        else:
            call.fail(_BAD_REQUEST)

    def slow(self, call: ServerCall, _request: SlowRequest) -> None:
        slow = self._slow
        calls = message_fields(_ENTRIES, list(reversed(slow.kept)))
        rest = SlowResponse(threshold_nanos=slow.threshold_ns, total=slow.total)
        call.complete(self._server.current_header() + calls + rest.SerializeToString())


class _ListJob(CallJob):
    """Describes every client, and keeps only the first ones in the requested order."""

    def __init__(self, server: Server, table: ClientTable, call: ServerCall, request: ClientsRequest) -> None:
        super().__init__(call)
        self._server = server
        self._table = table
        self._order = int(request.order)
        self._limit = request.limit or DEFAULT_LIMIT
        self._left: list[Endpoint | Closed] | None = None
        self._best: list[tuple[tuple[float, float], bytes]] = []
        self._connections = 0
        self._entries = 0

    def step(self) -> int:
        if self._call.ended:
            return DONE
        now_ns = self._server.loop.monotonic_ns()
        left = self._left
        if left is None:
            left = self._left = [*self._table.recently_closed(now_ns), *self._table.open]
            self._connections, self._entries = len(self._table.open), len(left)
        for _ in range(min(STEP, len(left))):
            client = _describe(left.pop(), now_ns)
            self._best.append((_rank(client, self._order), client.SerializeToString()))
        self._best.sort(key=itemgetter(0), reverse=True)
        del self._best[self._limit :]
        if left:
            return MORE
        clients = message_fields(_ENTRIES, [each[1] for each in self._best])
        rest = ClientsResponse(connections=self._connections, omitted=self._entries - len(self._best))
        for action in self._server.budgets.actions.all.values():
            rest.limit_actions.add(
                limit=action.limit.name,
                action=action.name,
                count=action.count,
                age_nanos=action.age_ns(now_ns),
                last_client=action.client,
                remedy=action.limit.remedy,
            )
        self._call.complete(self._server.current_header() + clients + rest.SerializeToString())
        return DONE


def _describe(source: Endpoint | Closed, now_ns: int) -> ClientActivity:
    traffic = source.traffic
    traffic.tick(now_ns)
    traffic.forget_lists(now_ns)
    request_rate, received_rate, sent_rate = traffic.rates(now_ns)
    delayed_write_rate, mean_admission_ns = traffic.recent_waits(now_ns)
    client = ClientActivity(
        user=shown_name(traffic.user),
        common_name=shown_name(source.common_name or ""),
        protocol=traffic.gateway or ("grpc" if traffic.requests or traffic.streams else "http"),
        age_nanos=now_ns - traffic.opened_ns,
        requests=traffic.requests,
        received_bytes=traffic.received,
        sent_bytes=traffic.sent,
        request_rate=request_rate,
        received_rate=received_rate,
        sent_rate=sent_rate,
        waiting_writes=traffic.waiting,
        delayed_write_rate=delayed_write_rate,
        mean_admission_nanos=mean_admission_ns,
    )
    if isinstance(source, Closed):
        client.address, client.closed = source.host, source.connections
    else:
        client.address = source.peer
        _add_watches(client, traffic, now_ns)
        client.backlog_bytes = max(client.backlog_bytes, source.backlog())
    for size, end in sorted([(each.size(), name) for name, each in traffic.lists.items()], reverse=True):
        listed = traffic.lists[end]
        client.lists.add(key=listed.key, range_end=end, count=listed.count(), size=size)
    return client


def _add_watches(client: ClientActivity, traffic: Traffic, now_ns: int) -> None:
    worst = (0, 0)
    for meter in traffic.streams:
        if not isinstance(meter, WatchMeter):
            continue
        client.watches += len(meter.stream.watchers)
        client.backlog_bytes += meter.queued
        stalled_ns, lag = meter.stalled_ns(now_ns), meter.lag()
        client.lag_revisions = max(client.lag_revisions, lag)
        watcher = meter.slowest() if (stalled_ns, lag) > worst else None
        if watcher is not None:
            worst = (stalled_ns, lag)
            client.stalled_nanos = stalled_ns
            client.watch_key, client.watch_range_end = watcher.key[:KEY_BYTES_MAX], watcher.end[:KEY_BYTES_MAX]


def _rank(client: ClientActivity, order: int) -> tuple[float, float]:
    if order == ClientsRequest.RECEIVED:
        return client.received_rate, float(client.received_bytes)
    if order == ClientsRequest.REQUESTS:
        return client.request_rate, float(client.requests)
    if order == ClientsRequest.WATCHES:
        return float(client.watches), 0.0
    if order == ClientsRequest.BACKLOG:
        return float(client.stalled_nanos), float(client.backlog_bytes)
    if order == ClientsRequest.LISTS:
        return float(sum([listed.size for listed in client.lists])), 0.0
    if order == ClientsRequest.ADMISSION:
        return float(client.waiting_writes), client.delayed_write_rate * client.mean_admission_nanos
    return client.sent_rate, float(client.sent_bytes)
