"""Logs requests that were slow or failed, and where their time went.

    apply request took too long     an entry or a read exceeded --warning-apply-duration; counted in slow_apply_total
    failed to apply request         the state machine refused an entry's request
    trace[N] put                    a request took over 100 ms in total; lists its slowest steps

Under overload every request is slow, so each kind of line is sampled before it is built. Requests are formatted only if
the line is written: the fields are objects with a `__str__`.

Source: etcd's server/etcdserver/txn/util.go, pkg/traceutil/trace.go.
"""

from typing import Final

from google.protobuf.message import DecodeError, Message

from quorate.base.gotext import format_duration
from quorate.errors import COMPACTED, FUTURE_REV, LEASE_EXIST, LEASE_NOT_FOUND, LEASE_TTL_TOO_LARGE, RpcError
from quorate.interfaces import Log, Loop, Moment
from quorate.proto import rpc_pb2 as pb
from quorate.proto.raft_internal_pb2 import InternalAuthenticateRequest, InternalRaftRequest
from quorate.server.kv.key_read import KeyRead
from quorate.server.kv.key_write import KeyWrite
from quorate.server.kv.txn import is_read_only
from quorate.server.logs.prototext import LONGEST, Loggable, loggable
from quorate.server.logs.sampling import Sampler
from quorate.server.shared import entry as kinds
from quorate.server.shared.encode import MessageBuilder
from quorate.server.shared.stats import ServerStats

TRACE_NS: Final = 100_000_000
TRACES_PER_SECOND: Final = 20

_UTIL: Final = "txn/util.go"
_TRACE: Final = "traceutil/trace.go"
_TRACED: Final = {
    kinds.PUT: "put",
    kinds.TXN: "transaction",
    kinds.DELETE_RANGE: "delete_range",
    kinds.COMPACTION: "compact",
    kinds.LEASE_GRANT: "lease_grant",
    kinds.LEASE_REVOKE: "lease_revoke",
}


_INNER: Final = {
    LEASE_NOT_FOUND.text: "lease not found",
    LEASE_EXIST.text: "lease already exists",
    LEASE_TTL_TOO_LARGE.text: "too large lease TTL",
    COMPACTED.text: "mvcc: required revision has been compacted",
    FUTURE_REV.text: "mvcc: required revision is a future revision",
}


class _Request:
    """A log field that formats an entry only if the line is written."""

    def __init__(self, kind: int, request: object, data: bytes) -> None:
        self._kind = kind
        self._request = request
        self._data = data  # of the entry, which holds the header

    def __str__(self) -> str:
        request = _parsed(self._request)
        if not isinstance(request, Message):
            return ""
        try:
            header = loggable(InternalRaftRequest.FromString(self._data).header)
        except DecodeError:
            header = ""
        name = kinds.NAMES.get(self._kind, "unknown")
        if isinstance(request, (pb.PutRequest, pb.TxnRequest)):
            return f"header:<{header}> {name}:<{loggable(request)}>"
        if isinstance(request, pb.LeaseGrantRequest):
            return f"header:<{header}> {name}:<ttl:{request.TTL}-second id:{request.ID:016x}>"
        if isinstance(request, pb.LeaseRevokeRequest):
            return f"header:<{header}> {name}:<id:{request.ID:016x}>"
        if isinstance(request, (pb.AuthUserAddRequest, pb.AuthUserChangePasswordRequest, InternalAuthenticateRequest)):
            return f"header:<{header}> {name}:<name:{request.name[:LONGEST]}>"
        return f"header:{{{header}}} {name}:{{{loggable(request)}}}"


def _parsed(request: object) -> object:
    return request.message() if isinstance(request, (KeyRead, KeyWrite)) else request


def _inner(kind: int, error: RpcError) -> str:
    """Return etcd's internal text for an error, which differs from the text that clients see."""
    if kinds.AUTH_FIRST <= kind <= kinds.AUTH_LAST:
        return error.text.replace("etcdserver: ", "auth: ", 1)
    return _INNER.get(error.text, error.text)


class SlowLog:
    """Logs slow requests. An entry or a read is slow if it takes longer than `warning_ns`."""

    def __init__(self, loop: Loop, log: Log, warning_ns: int, stats: ServerStats) -> None:
        self._loop = loop
        self._log = log
        self._stats = stats
        self._too_long_lines = Sampler()
        self._failed_lines = Sampler()
        self._traces = Sampler(TRACES_PER_SECOND)
        self.warning_ns = warning_ns
        self._part = loop.supervisor.part("diagnostics")

    def entry(
        self, kind: int, request: object, data: bytes, response: object, error: RpcError | None, took_ns: int
    ) -> None:
        """Log an applied entry that was slow or refused."""
        now_ns = self._loop.monotonic_ns()
        try:
            size = f"size:{_size(response)}" if error is None else ""
            if self._count_slow(now_ns, took_ns):
                self._too_long("", _Request(kind, request, data), size, error, took_ns)
            if error is not None and self._part.running and self._failed_lines.accepts(now_ns):
                fields: dict[str, object] = {"took": format_duration(took_ns), "request": _Request(kind, request, data)}
                self._log.warn(_UTIL, "failed to apply request", **fields, response=size, error=_inner(kind, error))
        except Exception as bug:
            self._part.fail(bug)

    def read(self, request: object, response_bytes: int, arrived_ns: int, started_ns: int, ended_ns: int = 0) -> None:
        """Log a slow read. `ended_ns` defaults to now."""
        now_ns = ended_ns or self._loop.monotonic_ns()
        ranged = isinstance(request, (KeyRead, pb.RangeRequest))
        try:
            if self._count_slow(now_ns, now_ns - arrived_ns):
                message = _parsed(request)
                text = Loggable(message) if isinstance(message, Message) else ""
                prefix = "read-only range " if ranged else "read-only txn "
                self._too_long(prefix, text, f"size:{response_bytes}", None, now_ns - arrived_ns)
            if now_ns - arrived_ns > TRACE_NS and self._wants_trace(now_ns, now_ns - arrived_ns):
                waited = "agreement among raft nodes before linearized reading"
                steps = [
                    (waited, started_ns - arrived_ns),
                    ("range keys from in-memory index tree", now_ns - started_ns),
                ]
                self._trace("range" if ranged else "transaction", _detail(_parsed(request), response_bytes), steps)
        except Exception as error:
            self._part.fail(error)

    def write(
        self, kind: int, request: object, response: object, arrived_ns: int, started_ns: int, ended_ns: int
    ) -> None:
        """Log the trace of a write that arrived at `arrived_ns` and took more than TRACE_NS."""
        try:
            if kind in _TRACED and self._wants_trace(ended_ns, ended_ns - arrived_ns):
                steps = [("process raft request", started_ns - arrived_ns), ("apply request", ended_ns - started_ns)]
                self._trace(_TRACED[kind], _detail(_parsed(request), _size(response)), steps)
        except Exception as error:
            self._part.fail(error)

    def _count_slow(self, now_ns: int, took_ns: int) -> bool:
        """Count an entry or a read if it was slow, and return whether to log that."""
        if took_ns <= self.warning_ns:
            return False
        self._stats.slow_apply_total += 1
        return self._part.running and self._too_long_lines.accepts(now_ns, took_ns)

    def _wants_trace(self, now_ns: int, took_ns: int) -> bool:
        return self._part.running and self._traces.accepts(now_ns, took_ns)

    def _too_long(self, prefix: str, request: object, response: str, error: RpcError | None, took_ns: int) -> None:
        fields: dict[str, object] = {
            "took": format_duration(took_ns),
            "expected-duration": format_duration(self.warning_ns),
            "prefix": prefix,
            "request": request,
            "response": response,
        }
        if error is not None:
            fields["error"] = error.text
        self._log.warn(_UTIL, "apply request took too long", **fields)

    def _trace(self, operation: str, detail: str, steps: list[tuple[str, int]]) -> None:
        number = self._loop.random_bits(31)
        ended_ns = self._loop.time_ns()
        total_ns = sum([took_ns for _, took_ns in steps])
        least_ns = TRACE_NS // (len(steps) + 1)
        reported = [
            f"trace[{number}] '{name}'  (duration: {format_duration(took_ns)})"
            for name, took_ns in steps
            if took_ns > least_ns
        ]
        fields: dict[str, object] = {
            "detail": detail,
            "duration": format_duration(total_ns),
            "start": Moment(ended_ns - total_ns),
            "end": Moment(ended_ns),
            "steps": reported,
            "step_count": len(reported),
        }
        self._log.info(_TRACE, f"trace[{number}] {operation}", **fields)


def _size(response: object) -> int:
    if isinstance(response, MessageBuilder):
        return response.length
    return len(response) if isinstance(response, bytes) else 0


def _detail(request: object, response_size: int) -> str:
    """Return the `detail` field of a trace, such as "{key:a; req_size:9; }"."""
    parts: list[str] = []
    if isinstance(request, pb.RangeRequest):
        parts = [f"range_begin:{_text(request.key)}", f"range_end:{_text(request.range_end)}"]
    elif isinstance(request, pb.TxnRequest):
        parts = [f"read_only:{'true' if is_read_only(request) else 'false'}"]
    elif isinstance(request, Message) and "key" in request.DESCRIPTOR.fields_by_name:
        key: bytes = getattr(request, "key")  # noqa: B009
        parts = [f"key:{_text(key)}", f"req_size:{request.ByteSize()}"]
    parts.append(f"response_size:{response_size}")
    return "{" + "".join([f"{part}; " for part in parts]) + "}"


def _text(key: bytes) -> str:
    return key[:LONGEST].decode("utf-8", "backslashreplace")
