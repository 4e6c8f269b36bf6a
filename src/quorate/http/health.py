"""/health for load balancers and older probes, and the Kubernetes-style /livez and /readyz.

/health returns 200 with `{"health":"true","reason":""}`, or 503 with the first of these reasons: an alarm that is not
excluded, no leader, or a failed read. `serializable=true` checks only this member, without requiring a leader. /livez
and /readyz run named checks, each of which also has its own path. The checks are listed on failure, or with `verbose`.
Source: etcd's server/etcdserver/api/etcdhttp/health.go (3.6).
"""

import json
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from quorate.auth.needs import ANONYMOUS
from quorate.errors import RpcError
from quorate.http.mux import Mux, Reply, Request, Response, not_allowed, text_error
from quorate.interfaces import Completion, Log
from quorate.proto.rpc_pb2 import RangeRequest
from quorate.sched.supervisor import REQUEST, Supervisor
from quorate.server.core import Server
from quorate.server.shared.alarm import CORRUPT
from quorate.server.shared.state import ENABLING_AUTH, SERVING, STARTING

ALARM_NAMES: Final = {1: "NOSPACE", 2: "CORRUPT"}
_NOT_READY: Final = {
    STARTING: "waiting until this member has announced itself to its cluster",
    ENABLING_AUTH: "waiting until authentication is enabled",
}
_CALLER: Final = "etcdhttp/health.go"

Callback = Callable[[str], None]
"""Receives the reason for a failure, or "" on success."""


def answer_health(reason: str, reply: Reply, log: Log, caller: str) -> None:
    """Respond to /health. An empty reason means healthy."""
    body = json.dumps({"health": "false" if reason else "true", "reason": reason}, separators=(",", ":"))
    if reason:
        log.warn(caller, "/health error", output=body, status_code=503)
        reply(text_error(503, body))
    else:
        reply(Response(200, body.encode()))


class HealthStats:
    """The health check counters for /metrics."""

    def __init__(self) -> None:
        self.success = 0
        self.failures = 0
        self.checks: dict[tuple[str, str, str], int] = {}
        self.results: dict[tuple[str, str], int] = {}

    def record(self, kind: str, name: str, error: str) -> None:
        """Count one check of /livez or /readyz."""
        status = "error" if error else "success"
        key = (kind, name, status)
        self.checks[key] = self.checks.get(key, 0) + 1
        self.results[kind, name] = 0 if error else 1


class _Read(Completion):
    """Waits for a Range to complete, and ignores its result."""

    def __init__(self, supervisor: Supervisor, then: Callback) -> None:
        self.then = then
        self._supervisor = supervisor

    def on_exception(self, error: Exception) -> None:
        if self._supervisor.failed(REQUEST, "failing the health check", error):
            with suppress(Exception):  # if the bug is in `then`, it has just been reported, and the probe times out
                self.then("internal error")

    def complete(self, response: bytes) -> None:  # noqa: ARG002
        self.then("")

    def fail(self, error: RpcError) -> None:
        self.then(error.text)

    def as_root(self) -> bool:
        return True


class Health:
    """The health of one member."""

    def __init__(self, log: Log, server: Server) -> None:
        self.log = log
        self.server = server
        self.stats = HealthStats()
        self.suites: dict[str, dict[str, Callable[[Callback], None]]] = {
            "livez": {"serializable_read": partial(self._read, True)},
            "readyz": {
                "data_corruption": self._data_corruption,
                "serializable_read": partial(self._read, True),
                "linearizable_read": partial(self._read, False),
                "non_learner": self._non_learner,
            },
        }

    def register(self, mux: Mux) -> None:
        mux.add("/health", self.health, need=ANONYMOUS)
        for kind, checks in self.suites.items():
            mux.add(f"/{kind}", partial(self._run_all, kind), need=ANONYMOUS)
            for name in checks:
                mux.add(f"/{kind}/{name}", partial(self._run, kind, [name]), need=ANONYMOUS)

    # -- /health

    def health(self, request: Request, reply: Reply) -> None:
        if request.method != "GET":
            self.log.warn(_CALLER, "/health error", status_code=405)
            reply(not_allowed())
            return
        serializable = request.values("serializable")[:1] == ["true"]

        def then(reason: str) -> None:
            if reason:
                self.stats.failures += 1
            else:
                self.stats.success += 1
            answer_health(reason, reply, self.log, _CALLER)

        self._find_reason(set(request.values("exclude")), serializable, then)

    def _find_reason(self, excluded: set[str], serializable: bool, then: Callback) -> None:
        server = self.server
        refusal = self.server.state.error
        if not serializable and refusal is not None:
            then(refusal.text)
            return
        for alarm, member_id in server.alarms.list():
            name = ALARM_NAMES.get(alarm, str(alarm))
            if name in excluded:
                continue
            what = f"memberID:{member_id} alarm:{name}"
            self.log.warn(_CALLER, "serving /health false due to an alarm", alarm=what)
            then("ALARM " + ALARM_NAMES.get(alarm, "UNKNOWN"))
            return
        if not serializable and server.raft.leader == 0:
            self.log.warn(_CALLER, "serving /health false; no leader")
            then("RAFT NO LEADER")
            return

        def after_read(error: str) -> None:
            if error:
                self.log.warn(_CALLER, "serving /health false; Range fails", error=error)
            then(f"RANGE ERROR:{error}" if error else "")

        self._read(serializable, after_read)

    # -- /livez and /readyz

    def _run_all(self, kind: str, request: Request, reply: Reply) -> None:
        excluded = {name for name in request.values("exclude") if name}
        missing = sorted(excluded - set(self.suites[kind]))
        if missing:
            quoted = ",".join(f'"{name}"' for name in missing)
            self.log.warn(_CALLER, "some health checks cannot be excluded", missing_health_checks=quoted)
        self._run(kind, [name for name in self.suites[kind] if name not in excluded], request, reply)

    def _run(self, kind: str, names: list[str], request: Request, reply: Reply) -> None:
        if request.method != "GET":
            self.log.warn(_CALLER, "Health request error", path=request.path, status_code=405)
            reply(not_allowed())
            return
        lines: list[str] = []

        def next_check(position: int) -> None:
            if position == len(names):
                self._answer_checks(request, lines, reply)
                return
            name = names[position]

            def then(error: str) -> None:
                self.stats.record(kind, name, error)
                lines.append(f"[-]{name} failed: {error}\n" if error else f"[+]{name} ok\n")
                next_check(position + 1)

            self.suites[kind][name](then)

        next_check(0)

    def _answer_checks(self, request: Request, lines: list[str], reply: Reply) -> None:
        reason = "".join(lines)
        if any(line.startswith("[-]") for line in lines):
            self.log.error(_CALLER, "Health check error", path=request.path, reason=reason, status_code=503)
            reply(text_error(503, reason))
            return
        response = text_error(200, "ok")
        if request.values("verbose"):
            response.body = reason.encode() + response.body
        reply(response)

    def _read(self, serializable: bool, then: Callback) -> None:
        refusal = self.server.state.error
        if refusal is not None and not serializable:  # the member stays alive, because a restart would not help
            then(refusal.text)
            return
        request = RangeRequest(key=b"\0", limit=1, keys_only=True, serializable=serializable)
        then = then if serializable else partial(self._after_read, then)
        self.server.reads.range(request, _Read(self.server.loop.supervisor, then))

    def _after_read(self, then: Callback, error: str) -> None:
        phase = self.server.state.phase
        then(error or ("this member is stopping" if phase > SERVING else _NOT_READY.get(phase, "")))

    def _data_corruption(self, then: Callback) -> None:
        then("alarm activated: CORRUPT" if self.server.alarms.list(CORRUPT) else "")

    def _non_learner(self, then: Callback) -> None:
        then("not supported for learner" if self.server.cluster.is_local_learner() else "")
