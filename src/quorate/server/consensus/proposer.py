"""Admits requests to the Raft log: clients' writes after the checks below, and the member's own requests.

not stopping -> no overload -> authenticated user -> `delayed_writes` -> size limit -> `apply.admission`

If no memory is left for proposals, a write displaces waiting ones of a connection that holds more, or is refused.
"""

from collections.abc import Callable
from typing import Final

from google.protobuf.message import Message

from quorate import errors
from quorate.auth.access import Access
from quorate.auth.store import NOBODY, AuthStore, check_name
from quorate.errors import RpcError
from quorate.interfaces import Callback, Completion
from quorate.proto.rpc_pb2 import AlarmRequest, AlarmType, AuthRoleAddRequest, AuthUserAddRequest, TxnRequest
from quorate.sched.limits import APPLY_BACKLOG, PRIORITY_APPLY_BACKLOG
from quorate.server.apply.applier import Applier
from quorate.server.audit.origin import OnBehalf
from quorate.server.consensus.delayed_writes import DelayedWrite, DelayedWrites
from quorate.server.consensus.raft_loop import RaftLoop
from quorate.server.kv.quota import Quota
from quorate.server.shared import entry as kinds
from quorate.server.shared.alarm import NOSPACE
from quorate.server.shared.components import ServerComponents
from quorate.wire.rpc import ServerCall

_NO_LIMIT: Final = (1 << 63) - 1
_REFUSED_MAX: Final = 1 << 16  # calls that wait for the NOSPACE alarm; further ones get their error at once


def _ignore(error: RpcError | None) -> None:
    """Ignore the outcome. If the request failed, the member proposes it again later."""


class _Own(Completion):
    """Passes the outcome of one of the member's own requests to a callback."""

    def __init__(self, then: Callback) -> None:
        self._then = then

    def complete(self, _response: bytes) -> None:
        """It was applied."""
        self._then(None)

    def fail(self, error: RpcError) -> None:
        """It was refused, or never applied."""
        self._then(error)


class _ForCall(OnBehalf):
    """Passes the outcome of a request that a client's call has caused to a callback."""

    def __init__(self, call: ServerCall, then: Callback) -> None:
        super().__init__(call)
        self._then = then

    def complete(self, _response: bytes) -> None:
        self._then(None)

    def fail(self, error: RpcError) -> None:
        self._then(error)


class Proposer:
    """Queues proposals for the next run of the Raft loop."""

    def __init__(
        self,
        components: ServerComponents,
        raft: RaftLoop,
        applier: Applier,
        auth: AuthStore,
        access: Access,
        quota: Quota,
    ) -> None:
        self.gate: Callable[[int, object, bytes, Completion], None] | None = None  # set by `autopilot.create_gate`
        self.delayed = DelayedWrites(components, quota)
        self._loop = components.loop
        self._config = components.config
        self._alarms = components.alarms
        self._member_id = components.member_id
        self._raft = raft
        self._state = components.state
        self._proposals = raft.proposals
        self._applier = applier
        self._auth = auth
        self._access = access
        self._quota = quota
        self._raising_alarm = False
        self._refused: list[Completion] = []  # calls that wait for that alarm

    # -- Clients' requests. `raw` is the message as received, and becomes part of the entry.

    def submit(self, kind: int, request: object, raw: bytes, done: Completion) -> None:
        """Queue or refuse a client's request. `kind` is from `shared.entry`. The caller has validated the request."""
        if self.gate is None:
            self.submit_ungated(kind, request, raw, done)
        else:
            self.gate(kind, request, raw, done)

    def submit_ungated(self, kind: int, request: object, raw: bytes, done: Completion, waited: bool = False) -> None:
        """Like `submit`, for a request that has passed `gate`. `waited` says that it has passed `delayed` too."""
        if self._state.is_stopping():
            done.fail(self._state.stop_error())
            return
        proposals, info = self._proposals, NOBODY
        full = proposals.full(self._raft.leader != 0)
        displaced = proposals.admission.displaced_by(done.peer(), len(raw)) if full else None
        if full and not displaced:
            proposals.budget.note_rejection(done.peer())
            done.fail(errors.TOO_MANY_REQUESTS)  # etcd's error, because clients recognize it by its text
            return
        if self._overloaded(kind):
            done.fail(errors.TOO_MANY_REQUESTS)
            return
        if self._auth.enabled and kind != kinds.AUTHENTICATE:
            user = self._access.authenticated_user(done)
            if isinstance(user, RpcError):
                if self._applier.audit is not None:
                    self._applier.audit.run(self._applier.audit.refused, done, kind, request, user)
                done.fail(user)
                return
            info = user
        if self.delayed.active and not waited and self.delayed.hold(kind, request, raw, done):
            return
        if not proposals.add(kind, request, raw, done, self._config.max_request_bytes, info, self._loop.monotonic_ns()):
            done.fail(errors.REQUEST_TOO_LARGE)
            return
        self._raft.schedule()
        if displaced:
            proposals.budget.note_rejection(displaced[0].done.peer(), count=len(displaced))
            proposals.fail(displaced, errors.TOO_MANY_REQUESTS)

    def _release(self, write: DelayedWrite) -> None:
        if self.has_capacity(write.cost):
            self.submit_ungated(write.kind, write.request(), write.raw, write.done, True)
        else:
            self.refuse_no_space(write.done)

    def submit_auth(self, kind: int, request: object, raw: bytes, done: Completion) -> None:
        """Queue an auth change or a login. Its password has already been hashed or checked."""
        if isinstance(request, AuthUserAddRequest | AuthRoleAddRequest):
            try:
                check_name(request.name)
            except RpcError as refused:  # refuse it here, because the entry would crash upstream etcd members
                done.fail(refused)
                return
        self.submit(kind, request, raw, done)

    def _overloaded(self, kind: int) -> bool:
        """Return whether too many committed entries wait to be applied."""
        urgent = kind == kinds.LEASE_REVOKE and self._config.priority_request
        backlog = self._raft.committed_index - self._applier.applied_index
        return backlog > (PRIORITY_APPLY_BACKLOG if urgent else APPLY_BACKLOG)

    def has_capacity(self, cost: int) -> bool:
        """Return whether a write fits the quota or may wait. If not, raise NOSPACE; then use `refuse_no_space`."""
        return self._quota.available(cost) or self._delay_or_alarm()

    def has_capacity_for_txn(self, request: TxnRequest, size: int) -> bool:
        """Like `has_capacity`, for a transaction of `size` bytes."""
        return self._quota.available_for_txn(request, size) or self._delay_or_alarm()

    def refuse_no_space(self, done: Completion) -> None:
        """Fail a call with NO_SPACE. As in etcd, that waits for the alarm, so that the client can list it at once."""
        if self._raising_alarm and len(self._refused) < _REFUSED_MAX:
            self._refused.append(done)
        else:
            done.resolve(errors.NO_SPACE)

    def _delay_or_alarm(self) -> bool:
        if self.delayed.may_wait():
            self.delayed.activate(self._release)
            return True
        self.raise_no_space()
        return False

    # -- The member's own requests. `then` is called once the request is applied or has failed.

    def propose(self, kind: int, request: Message, then: Callback = _ignore, call: ServerCall | None = None) -> None:
        """Queue one of the member's own requests. If a client's `call` has caused it, the entry names that client."""
        if call is not None:
            self.submit(kind, request, request.SerializeToString(), _ForCall(call, then))
        elif self._state.is_stopping():
            then(errors.STOPPED)
        else:
            self._add_own(kind, request, then, False)

    def propose_leading(self, kind: int, request: Message, then: Callback = _ignore) -> None:
        """Queue a leader-only request, which must not reach the log through another leader."""
        if self._state.is_stopping():
            then(errors.STOPPED)
        elif not self._raft.leading:
            then(errors.LEADER_CHANGED)
        else:
            self._add_own(kind, request, then, True)

    def _add_own(self, kind: int, request: Message, then: Callback, leading: bool) -> None:
        info = self._auth.root() if self._auth.enabled else NOBODY
        raw, now_ns = request.SerializeToString(), self._loop.monotonic_ns()
        self._proposals.add(kind, request, raw, _Own(then), _NO_LIMIT, info, now_ns, leading)
        self._raft.schedule()

    def raise_no_space(self) -> None:
        if self._raising_alarm or self._alarms.has(NOSPACE, self._member_id):
            return
        self._raising_alarm = True
        request = AlarmRequest(action=AlarmRequest.ACTIVATE, memberID=self._member_id, alarm=AlarmType.NOSPACE)
        self.propose(kinds.ALARM, request, self._alarm_raised)

    def _alarm_raised(self, _error: RpcError | None) -> None:
        """If the alarm could not be raised, the next write that exceeds the quota tries again."""
        self._raising_alarm = False
        refused, self._refused = self._refused, []
        for done in refused:
            done.resolve(errors.NO_SPACE)
