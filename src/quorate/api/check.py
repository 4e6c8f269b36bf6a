"""The checks that every call passes before its service, in etcd's order, and the functions that register methods.

    learner -> client-api-version is UTF-8 -> hasleader -> parse -> authentication -> the service's own checks

The authentication step applies to methods that always need a user or the root role. Permissions that depend on keys are
checked later. If a call's token comes from an entry that this member has not applied yet, the call first waits for that
entry. Anonymous methods do not wait, because after a restore a client sends the old cluster's token when it logs in
again.

A call with `hasleader: true` is refused or closed with NO_LEADER if this member has no leader or cannot reach it, so
that the client fails over to a member on the majority side of a partition. See `server.consensus.contact`.

A member whose state is not SERVING refuses all calls except its `served_calls`.

etcd first checks that the cluster version has the capability "v3rpc". That check is omitted: every version from 3.0 to
3.7 has it, and a member does not run in a newer cluster.

Contract: method objects are created once, and no closure or task is created per call. Bytes that are spliced into the
Raft log are made canonical first (fields in order, none unknown), because every member must be able to decode them.

Source: etcd's server/etcdserver/api/v3rpc/interceptor.go.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from google.protobuf.message import DecodeError, Message

from quorate import errors
from quorate.api.decode_errors import TOO_DEEP, strict_error, unary_error
from quorate.api.served_calls import failover_error, state_error
from quorate.auth.needs import ANONYMOUS
from quorate.errors import RpcError
from quorate.interfaces import Callback
from quorate.proto.rpc_pb2 import RangeRequest
from quorate.sched.limit_actions import REFUSED
from quorate.sched.limit_table import TXN_DEPTH
from quorate.sched.thresholds import thresholds
from quorate.server.core import Server
from quorate.server.shared.state import NO_QUORUM, SERVING
from quorate.wire.rpc import Router, ServerCall

# What a learner serves.
LEARNER_NEVER: Final = 0
LEARNER_ALWAYS: Final = 1
LEARNER_SERIALIZABLE: Final = 2
"""Range, when it is serializable."""

_MAX_VERSIONS: Final = 64
_UNKNOWN_VERSION: Final = b"unknown"
_TOKEN_WAIT_BYTES_MAX: Final = 64 << 10
_SWEEP_MIN: Final = 8


class Guard:
    """The checks that all methods share.

    `unary_calls` and `stream_calls` count calls by the client's API version, for the metric
    etcd_server_client_requests_total. Versions after the first 64 are counted together, to bound the memory.
    """

    def __init__(self, server: Server) -> None:
        self.server = server
        self.unary_calls: dict[bytes, int] = {}
        self.stream_calls: dict[bytes, int] = {}
        self._needing_leader: dict[ServerCall, None] = {}
        self._sweep_at = _SWEEP_MIN

    def refuse(self, call: ServerCall, learner: int, raw: bytes | None, counts: dict[bytes, int]) -> RpcError | None:
        """Return the error that refuses a call, or None. `raw` is None for a stream."""
        server, state = self.server, self.server.state
        refusal = None if state.value == SERVING else state_error(state, call.path, raw)
        if refusal is not None and refusal is not state.error:
            return failover_error(call, refusal)  # where etcd has not opened its ports, so its checks do not come first
        if learner != LEARNER_ALWAYS and server.cluster.is_local_learner() and not _learner_may(learner, raw):
            return errors.NOT_SUPPORTED_FOR_LEARNER
        version = call.metadata(b"client-api-version")
        if version is None:
            version = _UNKNOWN_VERSION
        count = counts.get(version)
        if count is not None:
            counts[version] = count + 1
        elif not _count_first(counts, version):
            return errors.INVALID_CLIENT_API_VERSION
        if refusal is not None:
            # Calls about this member, such as Status, do not fail over.
            return refusal if learner == LEARNER_ALWAYS else failover_error(call, refusal)
        if server.contact.has_leader() or state.error is not None or call.metadata(b"hasleader") != b"true":
            return None
        return None if server.contact.expects_leader() else errors.NO_LEADER

    def refuse_stream(self, call: ServerCall, learner: int) -> RpcError | None:
        """Return the error that refuses a stream, or None. An accepted stream that needs a leader is tracked."""
        error = self.refuse(call, learner, None, self.stream_calls)
        if error is None and call.metadata(b"hasleader") == b"true":
            if len(self._needing_leader) >= self._sweep_at:
                self._needing_leader = {one: None for one in self._needing_leader if not one.ended}
                self._sweep_at = max(_SWEEP_MIN, 2 * len(self._needing_leader))
            self._needing_leader[call] = None
        return error

    def token_pending(self, call: ServerCall) -> bool:
        """Return whether a call must `wait`, because this member has not applied its token yet."""
        server = self.server
        return server.access.token_index(call, server.applier.applied_index) > 0 and server.state.phase != NO_QUORUM

    def wait(self, call: ServerCall, size: int, then: Callable[[], None]) -> None:
        """Call `then` once the call's token is applied. Until then, `size` bytes are charged to `token_waits`."""
        access = self.server.access

        def known(error: RpcError | None) -> None:
            if error is not None:
                call.fail(error)
            elif not call.ended:
                then()

        access.wait(access.token_index(call, self.server.applier.applied_index), call.peer(), size, call.guarded(known))

    def requires_leader(self) -> bool:
        """Return whether an open stream requires a leader."""
        return any(not call.ended for call in self._needing_leader)

    def close_leaderless(self) -> None:
        """End the streams that require a leader."""
        calls = list(self._needing_leader)
        self._needing_leader = {}
        for call in calls:
            if not call.ended:
                call.guarded(call.abort)(errors.NO_LEADER)


def _learner_may(learner: int, raw: bytes | None) -> bool:
    if learner != LEARNER_SERIALIZABLE or raw is None:
        return False
    try:
        return RangeRequest.FromString(raw).serializable
    except DecodeError:
        return True  # the parser's error comes next


def _count_first(counts: dict[bytes, int], version: bytes) -> bool:
    """Count a version not seen before; False when it is not UTF-8."""
    try:
        version.decode()
    except UnicodeDecodeError:
        return False
    name = version if len(counts) < _MAX_VERSIONS else b"other"
    counts[name] = counts.get(name, 0) + 1
    return True


class UnaryMethod[M: Message]:
    """A unary method as the router calls it: checks, parses, and calls `serve(call, request, raw)`.

    With `logged`, the bytes may go into the Raft log, so they are made canonical by serializing the parsed request
    again. That adds half a microsecond to a put. `check` rejects large requests that would take too long to parse.
    `shortcut` gets the bytes before they are parsed, and returns whether it has served the call.
    """

    def __init__(
        self,
        guard: Guard,
        message: type[M],
        serve: Callable[[ServerCall, M, bytes], None],
        learner: int,
        logged: bool,
        need: int,
        check: Callable[[ServerCall, bytes], RpcError | None] | None,
        shortcut: Callable[[ServerCall, bytes], bool] | None,
    ) -> None:
        assert shortcut is None or need <= 0, "a shortcut would skip the check"
        self.guard = guard
        self.message = message
        self.parse = message.FromString
        self.serve = serve
        self.learner = learner
        self.logged = logged
        self.need = need
        self.check = check
        self.shortcut = shortcut

    def handle(self, call: ServerCall, raw: bytes) -> None:
        guard = self.guard
        enabled = guard.server.auth.enabled and self.need != ANONYMOUS
        if enabled and guard.token_pending(call):
            guard.wait(call, len(raw), partial(self.handle, call, raw))  # a lambda here would slow down every call
            return
        error = guard.refuse(call, self.learner, raw, guard.unary_calls)
        if error is None and self.check is not None and len(raw) > thresholds().prechecked_request_bytes:
            error = self.check(call, raw)
        if error is not None:
            call.fail(error)
            return
        if self.shortcut is not None and self.shortcut(call, raw):
            return
        try:
            request = self.parse(raw)
        except DecodeError:
            error = unary_error(self.message, raw)
            if error.text.endswith(TOO_DEEP):  # only transactions nest
                guard.server.budgets.actions.note(TXN_DEPTH, REFUSED, call.peer())
            call.fail(error)
            return
        if self.logged:
            request.DiscardUnknownFields()
            canonical = request.SerializeToString()
            if canonical != raw:
                error = strict_error(self.message, raw)
                if error is not None:
                    call.fail(error)
                    return
                raw = canonical
        if enabled and self.need > 0:
            error = guard.server.authorizer.call_error(self.need, call, request)
            if error is not None:
                call.fail(error)
                return
        self.serve(call, request, raw)


def add_unary[M: Message](
    router: Router,
    guard: Guard,
    path: str,
    message: type[M],
    serve: Callable[[ServerCall, M], None],
    learner: int = LEARNER_NEVER,
    *,
    need: int,
) -> None:
    """Register a unary method. `need` says who may call it (`auth.needs`)."""
    add_raw(router, guard, path, message, lambda call, request, _raw: serve(call, request), learner, need=need)


def add_raw[M: Message](
    router: Router,
    guard: Guard,
    path: str,
    message: type[M],
    serve: Callable[[ServerCall, M, bytes], None],
    learner: int = LEARNER_NEVER,
    logged: bool = True,
    *,
    need: int,
    check: Callable[[ServerCall, bytes], RpcError | None] | None = None,
    shortcut: Callable[[ServerCall, bytes], bool] | None = None,
) -> None:
    """Register a unary method whose handler also gets the request's bytes."""
    router.needs[path] = need
    router.unary(path, UnaryMethod(guard, message, serve, learner, logged, need, check, shortcut).handle)


class StreamMethod:
    """A streaming method as the router calls it: checks, then calls `serve(call)`."""

    def __init__(self, guard: Guard, serve: Callable[[ServerCall], None], learner: int, need: int) -> None:
        self.guard = guard
        self.serve = serve
        self.learner = learner
        self.need = need

    def handle(self, call: ServerCall) -> None:
        guard = self.guard
        enabled = guard.server.auth.enabled and self.need != ANONYMOUS
        if enabled and guard.token_pending(call):
            _TokenWaitStream(guard, call, self.handle)
            return
        error = guard.refuse_stream(call, self.learner)
        if error is None and enabled and self.need > 0:
            error = guard.server.authorizer.call_error(self.need, call)
        if error is not None:
            call.fail(error)
        else:
            self.serve(call)


def add_bidi_stream(router: Router, guard: Guard, path: str, serve: Callable[[ServerCall], None], *, need: int) -> None:
    """Register a bidirectional streaming method. `serve` sets the call's message handler."""
    router.needs[path] = need
    router.stream(path, "bidi_stream", StreamMethod(guard, serve, LEARNER_NEVER, need).handle)


def add_server_stream[M: Message](
    router: Router,
    guard: Guard,
    path: str,
    message: type[M],
    serve: Callable[[ServerCall, M], None],
    learner: int = LEARNER_NEVER,
    *,
    need: int,
) -> None:
    """Register a method that responds to one request with a stream of messages."""

    def begin(call: ServerCall) -> None:
        def take(raw: bytes) -> None:
            refusal = state_error(guard.server.state, call.path, raw)
            if refusal is not None:
                call.fail(failover_error(call, refusal))
                return
            try:
                request = message.FromString(raw)
            except DecodeError:
                call.fail(unary_error(message, raw))
                return
            serve(call, request)

        call.on_message = take

    router.needs[path] = need
    router.stream(path, "server_stream", StreamMethod(guard, begin, learner, need).handle)


class _TokenWaitStream:
    """Buffers a stream's messages until this member has applied the stream's token."""

    def __init__(self, guard: Guard, call: ServerCall, handle: Callable[[ServerCall], None]) -> None:
        self._call = call
        self._handle = handle
        self._messages: list[bytes] = []
        self._bytes = 0
        self._half_closed = False
        call.on_message = self._on_message
        call.on_half_close = self._on_half_close
        guard.wait(call, _TOKEN_WAIT_BYTES_MAX, self._resume)

    def _on_message(self, raw: bytes) -> None:
        self._messages.append(raw)
        self._bytes += len(raw) + 64
        if self._bytes > _TOKEN_WAIT_BYTES_MAX:
            self._messages = []
            self._call.fail(errors.INVALID_AUTH_TOKEN)

    def _on_half_close(self) -> None:
        self._half_closed = True

    def _resume(self) -> None:
        call = self._call
        call.clear()
        self._handle(call)
        for raw in self._messages:
            if not call.ended and call.on_message is not None:
                call.on_message(raw)
        if self._half_closed and not call.ended and call.on_half_close is not None:
            call.on_half_close()


def answer(call: ServerCall, response: Callable[[], bytes]) -> Callback:
    """Return a callback that completes a call with `response()`, or fails it with the given or raised error."""

    def then(error: RpcError | None) -> None:
        made = b""
        if error is None:
            try:
                made = response()
            except RpcError as refusal:
                refusal.__traceback__ = None
                error = refusal
        if error is not None:
            call.fail(error)
        else:
            call.complete(made)

    return call.guarded(then)
