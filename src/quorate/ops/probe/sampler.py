"""One member, asked again and again: what it says now, and what has happened since it was asked before.

Each time it is asked for its metrics, its status and a linearizable read, in this order: a port that nobody listens on
is found out by the first. What else is wrong with metrics says nothing of the member: they may be elsewhere. Rates are
those since the sample before; durations are those of the last minute, as far as it was looked at.
"""

from __future__ import annotations

import asyncio
import http
import ssl
import time
from collections import Counter, deque
from dataclasses import dataclass, replace

from quorate.base.tls_errors import in_go_words
from quorate.client.aio import Client
from quorate.client.errors import EtcdError
from quorate.ops.probe.access import Access
from quorate.ops.probe.cluster import agrees, greet
from quorate.ops.probe.metrics import SYNCS, Histogram, Metrics, quota_of
from quorate.ops.probe.scrape import hangs, scrape
from quorate.proto import rpc_pb2 as pb

WINDOW_S = 60.0
READ_S = 1.0
SILENT_S = 3.0  # a member that is slower shows as one that does not answer

COMMITS = "etcd_disk_backend_commit_duration_seconds"
# etcd 3.7 always has the first, older ones the second with --metrics=extensive.
REQUESTS = (("etcd_server_request_duration_seconds", ""), ("grpc_server_handling_seconds", 'grpc_type="unary"'))


@dataclass(frozen=True, slots=True)
class Calls:
    """Messages of one method, a second: streams may have many a call."""

    method: str
    received_s: float
    sent_s: float


@dataclass(frozen=True, slots=True)
class Reading:
    """What one member said. None stands for what it did not tell, and `error` says why it told nothing."""

    endpoint: str
    error: str = ""
    down: bool = False  # whether no other member reaches it either
    id: int = 0
    name: str = ""
    learner: bool = False
    proxy: bool = False  # `etcd grpc-proxy`, which asks any member and names itself as the only one
    version: str = ""
    term: int = 0
    leader: int = 0  # the id of the member that it follows; 0 for none
    revision: int = 0
    applied: int = 0  # the last entry of the log that it has executed
    size: int = 0  # bytes of the database's file
    in_use: int = 0
    quota: int | None = None
    alarms: tuple[str, ...] = ()
    read_s: float | None = None  # what a linearizable read took that we sent
    requests_s: float | None = None  # what clients ask, a second, without us
    calls: tuple[Calls, ...] = ()  # the same by method, the busiest first
    request_p50_s: float | None = None
    request_p99_s: float | None = None
    sync_p99_s: float | None = None
    commit_p99_s: float | None = None
    slow: int | None = None  # requests since its start that it calls slow
    watchers: int | None = None
    memory: int | None = None  # resident bytes
    cores: float | None = None  # how many processors it keeps busy


class _Counts:
    """What a member has counted since it started."""

    def __init__(self, metrics: Metrics) -> None:
        self.at_s = time.monotonic()
        self.received = metrics.parts("grpc_server_msg_received_total", "grpc_method")
        self.sent = metrics.parts("grpc_server_msg_sent_total", "grpc_method")
        self.busy_s = metrics.value("process_cpu_seconds_total")


class Sampler:
    """Asks one member."""

    def __init__(self, access: Access, endpoint: str) -> None:
        self.endpoint = endpoint
        self.member = pb.Member()  # what the list of members says of it
        self.members: list[pb.Member] = []  # that list, as this one knows it; empty from learners and proxies
        self.answered_by = 0  # the id of the member that has answered last, 0 when nobody does
        self.peers: set[str] | None = None  # a member that tells its metrics there, and with whom it is connected
        self.hung = False  # whether somebody takes connections there and says nothing
        self.is_closed = False  # whether it tells its metrics and nothing else: without a majority nobody can log in
        self._reading = Reading(endpoint, "has not answered yet")
        self._access = access
        self._client: Client | None = None
        self._task: asyncio.Task[None] | None = None
        self._asked_s = 0.0
        self._own: Counter[str] = Counter()  # our own calls by method, since the sample before
        self._before: _Counts | None = None
        self._past: deque[tuple[float, dict[str, Histogram]]] = deque()

    def ask(self) -> asyncio.Task[None]:
        """Ask, unless an earlier question is still open; return the task, which is done when the member has spoken."""
        if self._task is None or self._task.done():
            self._asked_s = time.monotonic()
            self._task = asyncio.create_task(self._ask())
        return self._task

    def latest(self) -> Reading:
        """Return what was said there last, which may be another member's word, or that nobody says anything."""
        waited_s = time.monotonic() - self._asked_s
        if self._task is not None and not self._task.done() and waited_s > SILENT_S:
            return Reading(self.endpoint, f"no answer for {waited_s:.0f} s")
        return self._reading

    async def close(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait({self._task})
        if self._client is not None:
            await self._client.close()

    async def _ask(self) -> None:
        metrics = None
        try:
            metrics = await self._metrics()
            if self._client is None:  # certificates that are being renewed let nobody ask for a moment
                self._client = self._access.client(self.endpoint)
            status, self.members, is_proxy = await greet(self._client)
            self._own.update(["Status"] if status.isLearner else ["Status", "MemberList"])
            read_s = None if status.isLearner else await self._try_read(self._client)
            if self.answered_by != status.header.member_id:
                self._forget()
            self.answered_by = status.header.member_id
            self.hung = self.is_closed = False
            self.peers = metrics.peers() | metrics.tellers() if metrics is not None else None
            if metrics is not None and not metrics.told_by(self.answered_by):
                metrics = None
            self._reading = replace(self._read(status, metrics, read_s), proxy=is_proxy)
        except (EtcdError, OSError) as error:
            text = in_go_words(error) if isinstance(error, OSError) else str(error)
            text = text.removeprefix("context deadline exceeded: last connection error: ") or "no answer in time"
            self.answered_by = 0
            told = metrics is not None and (not self.member.ID or metrics.told_by(self.member.ID))
            self.is_closed = told and isinstance(error, EtcdError) and self._client is not None
            self._reading = Reading(
                self.endpoint, f"it runs, and tells only metrics: {text}" if self.is_closed else text
            )
            self._forget()
            self.hung = await hangs(self._access.target(self.endpoint))

    def _forget(self) -> None:
        """Compare nothing with earlier metrics."""
        self._before = None
        self._past.clear()

    async def _metrics(self) -> Metrics | None:
        """Return the metrics, None where they are elsewhere or not for us.

        Raises OSError when nobody is there, or somebody who says nothing at all.
        """
        target = self._access.target(self.endpoint)
        try:
            async with asyncio.timeout(self._access.timeout_s):
                found = await scrape(target, self._access.tls)
            return Metrics(found.text) if found.status == http.HTTPStatus.OK else None
        except TimeoutError:
            if await hangs(target):
                raise
        except (ValueError, ssl.SSLError, ConnectionResetError):
            pass
        return None

    async def _try_read(self, client: Client) -> float | None:
        """Return what a linearizable read takes, None when it fails."""
        begun_s = time.monotonic()
        self._own["Range"] += 1
        return time.monotonic() - begun_s if await agrees(client, READ_S) else None

    def _read(self, status: pb.StatusResponse, metrics: Metrics | None, read_s: float | None) -> Reading:
        reading = Reading(
            self.endpoint,
            id=status.header.member_id,
            learner=status.isLearner,
            version=status.version,
            term=status.raftTerm,
            leader=status.leader,
            revision=status.header.revision,
            applied=status.raftAppliedIndex,
            size=status.dbSize,
            in_use=status.dbSizeInUse,
            alarms=tuple(status.errors),
            read_s=read_s,
            quota=quota_of(status, metrics) or None,
        )
        return reading if metrics is None else self._measured(reading, metrics)

    def _measured(self, reading: Reading, metrics: Metrics) -> Reading:
        """Add what the metrics tell, some of it by comparison with earlier ones."""
        before, now = self._before, _Counts(metrics)
        calls: list[Calls] = []
        cores = None
        # A member that has started anew counts from 0.
        if before is not None and now.busy_s >= before.busy_s:
            passed_s = now.at_s - before.at_s
            cores = (now.busy_s - before.busy_s) / passed_s
            for method, received in now.received.items():
                own = self._own[method]
                came = received - before.received.get(method, 0) - own
                left = now.sent.get(method, 0) - before.sent.get(method, 0) - own
                if came > 0 or left > 0:
                    calls.append(Calls(method, max(came, 0) / passed_s, max(left, 0) / passed_s))
        self._before = now
        self._own.clear()

        durations = {name: metrics.histogram(name, label) for name, label in (*REQUESTS, (SYNCS, ""), (COMMITS, ""))}
        while len(self._past) > 1 and self._past[1][0] <= now.at_s - WINDOW_S:
            self._past.popleft()
        oldest = self._past[0][1] if self._past else durations
        recent = {name: each.since(oldest[name]) for name, each in durations.items()}
        self._past.append((now.at_s, durations))
        answers = next((recent[name] for name, _ in REQUESTS if durations[name].count), Histogram({}))

        return replace(
            reading,
            requests_s=None if cores is None else sum(each.received_s for each in calls),
            calls=tuple(sorted(calls, key=lambda each: -each.received_s - each.sent_s)),
            request_p50_s=answers.quantile(0.5),
            request_p99_s=answers.quantile(0.99),
            sync_p99_s=recent[SYNCS].quantile(0.99),
            commit_p99_s=recent[COMMITS].quantile(0.99),
            slow=int(sum(metrics.value(f"etcd_server_slow_{what}_total") for what in ("apply", "read_indexes"))),
            watchers=int(metrics.value("etcd_debugging_mvcc_watcher_total")),
            memory=int(metrics.value("process_resident_memory_bytes")) or None,
            cores=cores,
        )
