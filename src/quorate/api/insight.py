"""quorate.Insight: space usage by prefix, revision times, and the history ID. Upstream etcd has no such service.

Contract: each member responds from its own applied state. Querying the usage of a prefix needs read permission on it.
"""

from typing import Final

from quorate import errors
from quorate.api.check import LEARNER_ALWAYS, Guard, add_unary
from quorate.auth.needs import CHECKS_REQUEST, NEEDS_USER
from quorate.errors import RpcError
from quorate.mvcc.prefix_usage import STEP, PrefixUsage
from quorate.proto import TIMES_OF_MAX
from quorate.proto.insight_pb2 import (
    HistoryRequest,
    HistoryResponse,
    Level,
    RevisionAtRequest,
    RevisionAtResponse,
    SpaceRequest,
    SpaceResponse,
    TimesOfRequest,
    TimesOfResponse,
)
from quorate.sched.scheduler import BLOCKED, DONE, MORE
from quorate.server.core import Server
from quorate.wire.rpc import CallJob, Router, ServerCall

_NOT_A_LEVEL: Final = RpcError(errors.INVALID_ARGUMENT, "quorate: a prefix must end with a slash")
_TOO_MANY: Final = RpcError(errors.INVALID_ARGUMENT, f"quorate: too many revisions in a request (limit {TIMES_OF_MAX})")
_RESTARTING: Final = RpcError(
    errors.INTERNAL, "quorate: space usage is unavailable after an internal error; see the member's log, and try again"
)
_NOT_KNOWN: Final = RpcError(
    errors.RESOURCE_EXHAUSTED, "quorate: too many prefixes to track the usage of this one; query a shorter prefix"
)


class InsightService:
    """The Insight service over a server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._usage = PrefixUsage(server.store)

    def register(self, router: Router, guard: Guard) -> None:
        prefix = "/quorate.Insight/"
        add_unary(router, guard, prefix + "Space", SpaceRequest, self.space, LEARNER_ALWAYS, need=CHECKS_REQUEST)
        add_unary(
            router, guard, prefix + "RevisionAt", RevisionAtRequest, self.revision_at, LEARNER_ALWAYS, need=NEEDS_USER
        )
        add_unary(router, guard, prefix + "TimesOf", TimesOfRequest, self.times_of, LEARNER_ALWAYS, need=NEEDS_USER)
        add_unary(router, guard, prefix + "History", HistoryRequest, self.history, LEARNER_ALWAYS, need=NEEDS_USER)

    def space(self, call: ServerCall, request: SpaceRequest) -> None:
        prefix = request.prefix
        if prefix and not prefix.endswith(b"/"):
            call.fail(_NOT_A_LEVEL)
            return
        # "0" is the byte after "/".
        refused = self._server.authorizer.read_error(call, prefix or b"\0", prefix[:-1] + b"0" if prefix else b"\0")
        if refused is not None:
            call.fail(refused)
        else:
            self._usage.part.run(self._usage.ask)
            self._server.loop.scheduler.add(_SpaceJob(self._server, self._usage, call, request))

    def revision_at(self, call: ServerCall, request: RevisionAtRequest) -> None:
        revision, noted_ns = self._server.times.at(request.unix_nanos)
        now_ns = self._server.loop.time_ns()
        response = RevisionAtResponse(revision=revision, noted_nanos=noted_ns, now_nanos=now_ns)
        call.complete(self._server.current_header() + response.SerializeToString())

    def history(self, call: ServerCall, _request: HistoryRequest) -> None:
        server = self._server
        foreign = sorted([each for each in server.history.foreign if each in server.cluster.members])
        response = HistoryResponse(id=server.history.id, foreign_members=foreign)
        call.complete(server.current_header() + response.SerializeToString())

    def times_of(self, call: ServerCall, request: TimesOfRequest) -> None:
        if len(request.revisions) > TIMES_OF_MAX:
            call.fail(_TOO_MANY)
            return
        times_ns = [self._server.times.of(revision) for revision in request.revisions]
        response = TimesOfResponse(unix_nanos=times_ns, now_nanos=self._server.loop.time_ns())
        call.complete(self._server.current_header() + response.SerializeToString())


class _SpaceJob(CallJob):
    """Brings the usage figures up to date, then responds."""

    def __init__(self, server: Server, usage: PrefixUsage, call: ServerCall, request: SpaceRequest) -> None:
        super().__init__(call)
        self._server = server
        self._usage = usage
        self._request = request

    def step(self) -> int:
        state = self._usage.part.run(self._step)
        if state is None:
            self._call.fail(_RESTARTING)
            return DONE
        return state

    def _step(self) -> int:
        if self._call.ended:
            return DONE
        if not self._usage.ready():
            return BLOCKED
        if self._usage.step(STEP):
            return MORE
        levels = self._usage.levels(self._request.prefix, self._request.depth)
        if levels is None:  # too many levels below the prefix: return only their total
            levels = self._usage.levels(self._request.prefix, 0)
        if levels is None:
            self._call.fail(_NOT_KNOWN)
            return DONE
        reported = [
            Level(name=each.name, keys=each.keys, size=each.size, largest=each.largest, history=each.history)
            for each in levels
        ]
        header = self._server.current_header()
        self._call.complete(header + SpaceResponse(levels=reported).SerializeToString())
        return DONE
