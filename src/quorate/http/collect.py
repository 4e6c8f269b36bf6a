"""Collect the values for /metrics. This runs on the event loop at scrape time, and only reads existing counters.

The page is built in time slices, and concurrent scrapes share one page. A family appears only if Quorate has a value
for it. Process statistics (memory, file descriptors, CPU) come from the runtime through the `process` callback.

A bug in a collector leaves out only that collector's samples. Collectors have no state, so each scrape tries again.
"""

import platform
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial

from quorate.auth.needs import ANONYMOUS
from quorate.auth.tokens import SimpleTokens
from quorate.base.backup_status import IDENTITY_WITHOUT_RECIPIENT
from quorate.base.gotext import quote
from quorate.base.histogram import Histogram
from quorate.errors import CODE_NAMES
from quorate.http import metrics
from quorate.http.health import ALARM_NAMES, HealthStats
from quorate.http.metrics import CONTENT_TYPE, Exposition, Labels
from quorate.http.mux import Mux, Reply, Request, Response
from quorate.membership.member import hex_id
from quorate.sched.scheduler import DONE, MORE, Job
from quorate.server.autopilot.create_gate import client_host
from quorate.server.core import Server
from quorate.server.shared import entry as kinds
from quorate.server.shared.state import NAMES
from quorate.server.shared.stats import READONLY_TXN
from quorate.version import ETCD_VERSION, VERSION
from quorate.wire.endpoint import TransportStats
from quorate.wire.rpc import Method, Router

BETA = ("FastLeaseKeepAlive", "TxnModeWriteWithSharedBuffer")

PROXY_FAMILIES = (
    "etcd_grpc_proxy_cache_hits_total", "etcd_grpc_proxy_cache_keys_total", "etcd_grpc_proxy_cache_misses_total",
    "etcd_grpc_proxy_events_coalescing_total", "etcd_grpc_proxy_watchers_coalescing_total",
)  # fmt: skip

FAMILIES = {
    **metrics.FAMILIES,
    "quorate_auto_restore_data_timestamp_seconds": (
        "gauge",
        "The time of the data that --backup-restore-if-empty restored. Only the member that restored it reports this.",
    ),
    "quorate_auto_restore_timestamp_seconds": (
        "gauge",
        "When --backup-restore-if-empty restored the cluster. Only the member that restored it reports this.",
    ),
    "quorate_autopilot_actions_total": (
        "counter",
        "The total number of actions that this member's autopilot has started, by 'action' and 'reason'.",
    ),
    "quorate_prefix_growth_bytes_per_second": (
        "gauge",
        "How fast a 'prefix' has grown, until it was limited. 'client' is the host that creates most of its keys.",
    ),
    "quorate_prefix_growth_bytes": (
        "gauge",
        "The estimated size of a 'prefix' that causes most of the database's growth. Its 'state' is growing or "
        "limited. If clients need a login or a certificate, the prefix and the client are hidden.",
    ),
    "quorate_prefix_growth_refusals_total": ("counter", "The total number of writes that a prefix limit has refused."),
    IDENTITY_WITHOUT_RECIPIENT: (
        "gauge",
        "1 if this member has --backup-identity but no --backup-recipient, so that it does not encrypt its backups.",
    ),
    "quorate_certificate_not_after_timestamp_seconds": (
        "gauge",
        "When a certificate expires. The 'certificate' label is server, client-ca, peer, peer-client or peer-ca.",
    ),
    "quorate_certificate_not_before_timestamp_seconds": ("gauge", "When that certificate became valid."),
    "quorate_client_connections": ("gauge", "The number of open connections on the client ports."),
    "quorate_client_connections_limit": (
        "gauge",
        "The number of client connections that the open-file limit allows, or 0 if there is no limit.",
    ),
    "quorate_client_connections_refused_total": (
        "counter",
        "The total number of client connections refused because the limit was reached and no connection was idle.",
    ),
    "quorate_client_connections_last_refusal_timestamp_seconds": (
        "gauge",
        "When a client connection was last refused, or 0.",
    ),
    "quorate_cpu_limit_ratio": (
        "gauge",
        "The share of its CPU limit that the member's cgroup has used in the last 5 minutes, or 0 without a limit.",
    ),
    "quorate_db_unprotected_bytes": (
        "gauge",
        "The size of the database pages in use that have no checksums. A defragmentation makes it 0.",
    ),
    "quorate_feature_enabled": (
        "gauge",
        "1 if the member's settings turn on the feature in the 'name' label: backup, autopilot or auto_membership.",
    ),
    "quorate_internal_errors_total": (
        "counter",
        "The total number of bugs that the member has survived, by the 'part' that failed. Its log has their stacks.",
    ),
    "quorate_log_dropped_lines_total": (
        "counter",
        "The total number of log lines dropped because a log output was blocked or failing.",
    ),
    "quorate_loop_cpu_ratio": ("gauge", "The share of one core that the event loop has used in the last 5 minutes."),
    "quorate_loop_cpu_seconds_total": ("counter", "The total CPU time of the event loop, which serves all requests."),
    "quorate_loop_step_seconds": (
        "histogram",
        "The duration of individual event-loop steps. A long step delays all requests on the member.",
    ),
    "quorate_loop_turn_cpu_seconds": (
        "gauge",
        "The event loop's CPU time in the last 5 minutes, per iteration that did Raft work. It grows with the batches.",
    ),
    "quorate_memory_budget_limit_bytes": ("gauge", "The limit of each memory budget (--max-client-memory-bytes)."),
    "quorate_memory_budget_used_bytes": ("gauge", "The memory in use in each budget."),
    "quorate_memory_budget_rejections_total": (
        "counter",
        "The total number of requests refused, connections closed or large revisions delayed by each budget.",
    ),
    "quorate_auth_simple_tokens": ("gauge", "The number of simple tokens that this member holds. 0 with JWT."),
    "quorate_info": ("gauge", "The Quorate version. 1 for the 'version' label."),
    "quorate_server_entries_total": ("counter", "The total number of Raft log entries written to the WAL."),
    "quorate_server_proposals_repeated_total": (
        "counter",
        "The total number of proposals that were lost in a leader change, and were proposed again.",
    ),
    "quorate_server_state": ("gauge", "Whether the member serves, or why not. 1 for its current 'state', otherwise 0."),
    "quorate_server_syncs_total": (
        "counter",
        "The total number of WAL fsyncs. The 'where' label is inline (ended while the loop waited) or worker.",
    ),
    "quorate_server_turns_total": ("counter", "The total number of event-loop iterations that did Raft work."),
    "quorate_server_twins": (
        "gauge",
        "The number of other processes that answer with this member's IDs or registered peer URLs. Above 0 for more "
        "than a minute, the cluster is split.",
    ),
    "quorate_volume_free_bytes": (
        "gauge",
        "The space that the member may still use on a volume. The 'volume' label is data, or wal if that is separate.",
    ),
    "quorate_volume_size_bytes": ("gauge", "The total size of that volume."),
}
"""etcd's families and Quorate's own. tools/gen_monitoring_doc.py copies the latter to docs/reference/metrics.md."""

STREAM_NAMES = {b"/etcdserverpb.Watch/Watch": "watch", b"/etcdserverpb.Lease/LeaseKeepAlive": "lease-keepalive"}

METHODS_PER_SLICE = 16
"""gRPC methods per time slice. Formatting this many takes less than a millisecond."""

Pauses = Callable[[], tuple[list[tuple[float, float]], float, int]]


class Metrics:
    """The metrics of one member."""

    def __init__(
        self,
        server: Server,
        router: Router,
        transport: Callable[[], list[TransportStats]],
        health: HealthStats,
        features: Mapping[str, bool],
        process: Callable[[], Mapping[str, float]],
        pauses: Pauses,
        steps: Callable[[], Histogram],
    ) -> None:
        """Store the callbacks that each scrape calls.

        `process` returns the values of families without labels, by name. `pauses` returns the garbage collector's
        pauses as (quantile, seconds) pairs, their sum and their count. `steps` returns the durations of event-loop
        steps.
        """
        self.server = server
        self.router = router
        self.transport = transport
        self.health = health
        self.features = features
        self.process = process
        self.pauses = pauses
        self.steps = steps
        self.scrapes = 0
        self.peers: Callable[[], Iterable[tuple[str, Labels, float | Histogram]]] = tuple
        """The samples of the peer network: family, labels and value."""

        self.files: Callable[[], Iterable[tuple[str, Labels, float]]] = tuple
        """The same for volumes and certificate files."""

        self.client_requests: Callable[[], Iterable[tuple[str, bytes, int]]] = tuple
        """Client request counts: (type, API version, count)."""

        self.clients_need_certificates = False
        """If so, key prefixes and clients are hidden, as they are with authentication."""

        self.own_features: Mapping[str, bool] = {}
        """Whether each of Quorate's optional features is on. `features` has etcd's feature gates."""

        self._families = FAMILIES
        self._optional: list[Callable[[], Mapping[str, float]]] = []
        self._received = 0
        self._page = b""
        self._page_received = 0  # the number of scrapes received when `_page` was started
        self._work: Iterator[None] | None = None  # builds the next page

    def add_families(self, families: Mapping[str, tuple[str, str]], values: Callable[[], Mapping[str, float]]) -> None:
        """Also report the families of an optional feature, which have no labels. `values` returns them by name."""
        self._families = {**self._families, **families}
        self._optional.append(values)

    def register(self, mux: Mux) -> None:
        mux.add("/metrics", partial(self.metrics, mux), need=ANONYMOUS)

    def metrics(self, mux: Mux, request: Request, reply: Reply) -> None:
        """Respond to any HTTP method with all metrics."""
        self._received += 1
        self.server.loop.scheduler.add(_Scrape(self, self._received, mux, request, reply))

    def page(self, number: int) -> bytes | None:
        """Return a page that was started after scrape `number` arrived, or do one slice of work and return None."""
        if self._page_received >= number:
            self.scrapes += 1
            return self._page
        if self._work is None:
            self._work = self._make()
        for _ in self._work:
            return None
        self._work = None
        return None

    def _make(self) -> Iterator[None]:
        """Build a page for all scrapes received so far."""
        asked = self._received
        out = Exposition(self._families)
        for add in (_server, _cluster, _mvcc, _disk):
            self._collect(add, out, self.server)
        self._collect(_autopilot, out, self.server, self.clients_need_certificates)
        yield
        for number, (_, method) in enumerate(sorted(self.router.methods.items()), 1):
            self._collect(_calls, out, method)
            if number % METHODS_PER_SLICE == 0:
                yield
        self._collect(self._network, out)
        self._collect(self._features_and_health, out)
        yield
        for values in (self.process, *self._optional):
            self._collect(_unlabeled, out, values)
        self._collect(self._process, out)
        for part, count in self.server.loop.supervisor.counts.items():
            out.add("quorate_internal_errors_total", count, (("part", part),))
        yield
        self._page = out.render()
        self._page_received = asked

    def _collect(self, add: Callable[..., None], *args: object) -> None:
        try:
            add(*args)
        except Exception as error:
            self.server.loop.supervisor.failed("metrics", "leaving out some metrics", error)

    def _process(self, out: Exposition) -> None:
        for name, labels, value in self.files():
            out.add(name, value, labels)
        quantiles, total, count = self.pauses()
        out.summary("go_gc_duration_seconds", quantiles, total, count)
        python = platform.python_version()
        out.add("go_info", 1, (("version", f"python{python}"),))
        out.add("etcd_server_go_version", 1, (("server_go_version", f"python{python}"),))
        for name in PROXY_FAMILIES:
            out.add(name, 0)
        out.add("python_info", 1, (("implementation", "CPython"), ("version", python)))
        out.histogram("quorate_loop_step_seconds", self.steps())
        out.add("quorate_info", 1, (("version", VERSION),))
        out.add("promhttp_metric_handler_requests_in_flight", 1)
        for code, count in (("200", self.scrapes), ("500", 0), ("503", 0)):
            out.add("promhttp_metric_handler_requests_total", count, (("code", code),))

    def _network(self, out: Exposition) -> None:
        stats = self.transport()
        out.add("etcd_network_client_grpc_received_bytes_total", sum(each.received_bytes for each in stats))
        out.add("etcd_network_client_grpc_sent_bytes_total", sum(each.sent_bytes for each in stats))
        for kind, version, count in self.client_requests():
            called = (("client_api_version", version.decode(errors="replace")), ("type", kind))
            out.add("etcd_server_client_requests_total", count, called)
        for name, labels, value in self.peers():
            if isinstance(value, Histogram):
                out.histogram(name, value, labels)
            else:
                out.add(name, value, labels)

    def _features_and_health(self, out: Exposition) -> None:
        for name, enabled in sorted(self.features.items()):
            stage = "BETA" if name in BETA or name == "AllBeta" else "ALPHA"
            out.add("etcd_server_feature_enabled", int(enabled), (("name", name), ("stage", stage)))
        for name, enabled in sorted(self.own_features.items()):
            out.add("quorate_feature_enabled", int(enabled), (("name", name),))
        for name in sorted(set(NAMES.values())):
            out.add("quorate_server_state", int(name == NAMES[self.server.state.value]), (("state", name),))
        out.add("quorate_server_twins", self.server.stats.twins)
        out.add("etcd_server_health_success", self.health.success)
        out.add("etcd_server_health_failures", self.health.failures)
        for (kind, name), result in sorted(self.health.results.items()):
            out.add("etcd_server_healthcheck", result, (("name", name), ("type", kind)))
        for (kind, name, status), count in sorted(self.health.checks.items()):
            labels = (("name", name), ("status", status), ("type", kind))
            out.add("etcd_server_healthchecks_total", count, labels)


class _Scrape(Job):
    """A scrape that waits for a page and drives the work of building it."""

    def __init__(self, metrics: Metrics, number: int, mux: Mux, request: Request, reply: Reply) -> None:
        self.client = request.peer
        self._metrics = metrics
        self._number = number
        self._mux = mux
        self._request = request
        self._reply = reply

    def step(self) -> int:
        """Build one slice of the page, or send the response."""
        page = self._metrics.page(self._number)
        if page is None:
            return MORE
        self._reply(Response(200, page, (("Content-Type", CONTENT_TYPE),)))
        return DONE

    def on_exception(self, error: Exception) -> None:
        self._mux.failed(self._request, self._reply, error)


def _unlabeled(out: Exposition, values: Callable[[], Mapping[str, float]]) -> None:
    for name, value in values().items():
        out.add(name, value)


def _calls(out: Exposition, method: Method) -> None:
    service, _, name = method.path.decode()[1:].partition("/")
    labels = [("grpc_method", name), ("grpc_service", service), ("grpc_type", method.kind)]
    out.add("grpc_server_started_total", method.started, labels)
    out.add("grpc_server_msg_received_total", method.received, labels)
    out.add("grpc_server_msg_sent_total", method.sent, labels)
    if method.seconds is not None:
        out.histogram("grpc_server_handling_seconds", method.seconds, labels)
    if method.broken:
        api = (("API", STREAM_NAMES.get(method.path, name)), ("Type", "receive"))
        out.add("etcd_network_server_stream_failures_total", method.broken, api)
    for code, label in enumerate(CODE_NAMES):
        out.add("grpc_server_handled_total", method.handled[code], [("grpc_code", label), *labels])


def _server(out: Exposition, server: Server) -> None:
    stats = server.stats
    out.add("etcd_server_has_leader", int(server.raft.leader != 0))
    out.add("etcd_server_is_leader", int(server.raft.leading))
    out.add("etcd_server_is_learner", int(server.cluster.is_local_learner()))
    out.add("etcd_server_leader_changes_seen_total", stats.leader_changes_seen_total)
    out.add("etcd_server_proposals_committed_total", server.raft.committed_index)
    out.add("etcd_server_proposals_applied_total", server.applier.applied_index)
    out.add("etcd_server_proposals_pending", len(server.raft.proposals))
    out.add("etcd_server_proposals_failed_total", stats.proposals_failed_total)
    out.add("etcd_server_slow_apply_total", stats.slow_apply_total)
    out.add("etcd_server_slow_read_indexes_total", stats.slow_read_indexes_total)
    out.add("etcd_server_read_indexes_failed_total", stats.read_indexes_failed_total)
    out.add("etcd_server_heartbeat_send_failures_total", stats.heartbeat_send_failures_total)
    out.add("etcd_server_learner_promote_successes", stats.learner_promote_successes)
    out.add("etcd_server_snapshot_apply_in_progress_total", server.snapshots.installs)
    out.add("etcd_server_quota_backend_bytes", max(server.config.quota_bytes, 0))
    out.add("etcd_server_id", 1, (("server_id", hex_id(server.member_id)),))
    out.add("etcd_server_version", 1, (("server_version", ETCD_VERSION),))
    out.add("etcd_debugging_server_lease_expired_total", stats.lease_expired_total)
    out.add("quorate_server_turns_total", stats.turns_total)
    out.add("quorate_server_entries_total", stats.entries_total)
    out.add("quorate_server_proposals_repeated_total", stats.proposals_repeated_total)
    out.add("quorate_server_syncs_total", stats.syncs_inline_total, (("where", "inline"),))
    out.add("quorate_server_syncs_total", stats.syncs_worker_total, (("where", "worker"),))
    for budget in server.budgets.all:
        named = (("budget", budget.name),)
        out.add("quorate_memory_budget_limit_bytes", budget.limit, named)
        out.add("quorate_memory_budget_used_bytes", budget.used, named)
        out.add("quorate_memory_budget_rejections_total", budget.rejections, named)
    out.limit_actions(server.budgets.actions)
    for reason, count in stats.learner_promote_failures.items():
        out.add("etcd_server_learner_promote_failures", count, (("Reason", reason),))
    for key, applied in stats.applies.items():
        kind, success = divmod(key, 2)
        v2 = kind == kinds.V2
        operation = "PUT" if v2 else kinds.NAMES.get(kind, "unknown").title().replace("_", "")
        labels = (("op", operation), ("success", "true" if success else "false"), ("version", "v2" if v2 else "v3"))
        out.histogram("etcd_server_apply_duration_seconds", applied, labels)
    for key, requests in stats.requests.items():
        kind, success = divmod(key, 2)
        name = "ReadonlyTxn" if kind == READONLY_TXN else kinds.NAMES[kind].title().replace("_", "")
        asked = (("success", "true" if success else "false"), ("type", name))
        out.histogram("etcd_server_request_duration_seconds", requests, asked)
    loop = "etcd_debugging_server_watch_send_loop"
    out.histogram(f"{loop}_watch_stream_duration_seconds", server.watch_hub.response_seconds)
    out.histogram(f"{loop}_watch_stream_duration_per_event_seconds", server.watch_hub.event_seconds)
    out.histogram(f"{loop}_control_stream_duration_seconds", stats.watch_control_seconds)
    out.histogram(f"{loop}_progress_duration_seconds", stats.watch_progress_seconds)
    for success, ranges in ((1, stats.range_seconds), (0, stats.failed_range_seconds)):
        if sum(ranges.counts):
            ranged = (("success", "true" if success else "false"),)
            out.histogram("etcd_server_range_duration_seconds", ranges, ranged)
    out.add("etcd_debugging_auth_revision", server.auth.revision)
    out.add("quorate_auth_simple_tokens", len(server.tokens) if isinstance(server.tokens, SimpleTokens) else 0)
    times = server.snapshots.times
    out.histogram("etcd_snap_fsync_duration_seconds", times.fsync_seconds)
    out.histogram("etcd_debugging_snap_save_marshalling_duration_seconds", times.marshal_seconds)
    out.histogram("etcd_debugging_snap_save_total_duration_seconds", times.total_seconds)


def _autopilot(out: Exposition, server: Server, clients_need_certificates: bool) -> None:
    for (action, cause), count in server.autopilot.journal.counts.items():
        out.add("quorate_autopilot_actions_total", count, (("action", action), ("reason", cause)))
    gate = server.autopilot.gate
    out.add("quorate_prefix_growth_refusals_total", gate.refusals)
    # The metrics port needs no login and often no certificate, so it must not show keys that need one.
    hidden = server.auth.enabled or clients_need_certificates
    for number, each in enumerate(gate.prefixes, 1):
        prefix = f"(hidden {number})" if hidden else quote(each.prefix)[1:-1]
        labels = (("prefix", prefix), ("state", "limited" if each.limited else "growing"))
        out.add("quorate_prefix_growth_bytes", each.size, labels)
        host = "" if hidden else client_host(each)
        rate = each.grown // max(1, each.grown_seconds)
        out.add("quorate_prefix_growth_bytes_per_second", rate, (("client", host), ("prefix", prefix)))


def _cluster(out: Exposition, server: Server) -> None:
    version = server.cluster.version
    if version is not None:
        out.add("etcd_cluster_version", 1, (("cluster_version", version.cluster()),))
    for name in ("expires_total", "watch_requests_total", "watchers"):
        out.add(f"etcd_debugging_store_{name}", 0)
    for alarm, member_id in server.alarms.list():
        labels = (("alarm_type", ALARM_NAMES.get(alarm, str(alarm))), ("server_id", hex_id(member_id)))
        out.add("etcd_debugging_server_alarms", 1, labels)


def _mvcc(out: Exposition, server: Server) -> None:
    store, counts, lessor = server.store, server.store.counts, server.lessor
    out.add("etcd_mvcc_put_total", counts.puts)
    out.add("etcd_mvcc_delete_total", counts.deletes)
    out.add("etcd_mvcc_txn_total", counts.txns)
    out.add("etcd_mvcc_range_total", counts.ranges)
    out.add("etcd_debugging_mvcc_total_put_size_in_bytes", counts.put_bytes)
    out.add("etcd_debugging_mvcc_current_revision", store.current_rev)
    out.add("etcd_debugging_mvcc_compact_revision", store.compact_rev)
    compactor, hub = store.compactor, server.watch_hub
    out.add("etcd_debugging_mvcc_keys_total", store.index.live.count(b"", b""))
    out.add("etcd_debugging_mvcc_db_compaction_keys_total", compactor.keys_deleted)
    out.add("etcd_debugging_mvcc_db_compaction_last", compactor.last_time_s)
    out.histogram("etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds", compactor.pause_ms)
    out.histogram("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds", compactor.total_ms)
    pauses = compactor.index_pause_ms
    out.histogram("etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds", pauses)
    out.histogram("etcd_mvcc_hash_rev_duration_seconds", store.hash_rev_seconds)
    out.add("etcd_debugging_mvcc_pending_events_total", 0)  # queued events count as unsent responses
    out.add("etcd_debugging_mvcc_watch_stream_total", len(hub.streams))
    out.add("etcd_debugging_mvcc_watcher_total", hub.watchers())
    out.add("etcd_debugging_mvcc_slow_watcher_total", hub.slow_watchers())
    out.add("etcd_debugging_mvcc_events_total", hub.events)
    out.add("etcd_debugging_lease_granted_total", lessor.granted_total)
    out.add("etcd_debugging_lease_revoked_total", lessor.revoked_total)
    out.add("etcd_debugging_lease_renewed_total", lessor.renewed_total)
    out.histogram("etcd_debugging_lease_ttl_total", lessor.ttl_seconds)


def _disk(out: Exposition, server: Server) -> None:
    backend, wal = server.backend, server.wal
    out.add("etcd_mvcc_db_total_size_in_bytes", backend.size())
    out.add("etcd_mvcc_db_total_size_in_use_in_bytes", backend.size_in_use())
    out.add("quorate_db_unprotected_bytes", backend.size_unprotected())
    out.add("etcd_mvcc_db_open_read_transactions", backend.open_read_txs)
    out.add("etcd_disk_defrag_inflight", int(backend.defragmenting))
    out.histogram("etcd_disk_backend_commit_duration_seconds", backend.commit_seconds)
    out.histogram("etcd_disk_backend_defrag_duration_seconds", backend.defrag_seconds)
    out.histogram("etcd_disk_backend_snapshot_duration_seconds", backend.snapshot_seconds)
    out.histogram("etcd_mvcc_hash_duration_seconds", backend.hash_seconds)
    out.histogram("etcd_debugging_disk_backend_commit_rebalance_duration_seconds", backend.rebalance_seconds)
    out.histogram("etcd_debugging_disk_backend_commit_spill_duration_seconds", backend.spill_seconds)
    out.histogram("etcd_debugging_disk_backend_commit_write_duration_seconds", backend.write_seconds)
    out.histogram("etcd_disk_wal_fsync_duration_seconds", wal.fsync_seconds)
    out.histogram("etcd_disk_wal_write_duration_seconds", wal.write_seconds)
    out.add("etcd_disk_wal_write_bytes_total", wal.bytes_written)
