"""What goes into the log: clients' requests, unless something speaks against them, and the member's own.

stopping -> too much waits to be committed or applied -> who asks -> too large -> the next turn
"""

from __future__ import annotations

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
from quorate.server.consensus.raft_loop import RaftLoop
from quorate.server.kv.quota import Quota
from quorate.server.shared import entry as kinds
from quorate.server.shared.alarm import NOSPACE
from quorate.server.shared.parts import ServerParts

_NO_LIMIT: Final = (1 << 63) - 1


def _ignore(error: RpcError | None) -> None:
    """Nobody waits: if it failed, the member will ask again."""


class _Own(Completion):
    """Tells a callback how a request of the member's own ended."""

    def __init__(self, then: Callback) -> None:
        self._then = then

    def complete(self, _response: bytes) -> None:
        """It was applied."""
        self._then(None)

    def fail(self, error: RpcError) -> None:
        """It was refused, or never applied."""
        self._then(error)


class Proposer:
    """Takes requests for the next turn."""

    def __init__(
        self, parts: ServerParts, raft: RaftLoop, applier: Applier, auth: AuthStore, access: Access, quota: Quota
    ) -> None:
        self._loop = parts.loop
        self._config = parts.config
        self._node = parts.node
        self._alarms = parts.alarms
        self._member_id = parts.member_id
        self._raft = raft
        self._proposals = raft.proposals
        self._applier = applier
        self._auth = auth
        self._access = access
        self._quota = quota
        self._raising_alarm = False
        applier.machine.on_full = self._raise_no_space

    # -- Of clients. `raw` is the message's bytes as received; they become part of the entry.

    def submit(self, kind: int, request: object, raw: bytes, done: Completion) -> None:
        """Take a client's request, of a kind of server.entry, or refuse it. The caller has checked its form."""
        info = NOBODY
        if self._raft.stopping:
            done.fail(errors.STOPPED)
        elif self._overloaded(kind):
            done.fail(errors.TOO_MANY_REQUESTS)
        else:
            if self._auth.enabled and kind != kinds.AUTHENTICATE:
                who = self._access.authenticated_user(done)
                if isinstance(who, RpcError):
                    done.fail(who)
                    return
                info = who
            now_ns = self._loop.monotonic_ns()
            if self._proposals.add(kind, request, raw, done, self._config.max_request_bytes, info, now_ns):
                self._raft.schedule()
            else:
                done.fail(errors.REQUEST_TOO_LARGE)

    def submit_auth(self, kind: int, request: object, raw: bytes, done: Completion) -> None:
        """Take a change of users, roles or whether they count, or a login; its password has been hashed or checked."""
        if isinstance(request, AuthUserAddRequest | AuthRoleAddRequest):
            try:
                check_name(request.name)
            except RpcError as refused:  # before it is in the log, where it would end real members of the cluster
                done.fail(refused)
                return
        self.submit(kind, request, raw, done)

    def _overloaded(self, kind: int) -> bool:
        """Tell whether too much waits to be committed or applied; it may do so long after its clients have given up."""
        budget = self._proposals.budget
        if self._proposals.full() or self._node.raft.uncommitted_size >= budget.limit:
            budget.rejections += 1  # the error stays etcd's, because clients recognize it by its text
            return True
        urgent = kind == kinds.LEASE_REVOKE and self._config.priority_request
        backlog = self._raft.committed_index - self._applier.applied_index
        return backlog > (PRIORITY_APPLY_BACKLOG if urgent else APPLY_BACKLOG)

    def has_capacity(self, cost: int) -> bool:
        """Tell whether the database has room for a write; False: answer NO_SPACE, the alarm is raised by us."""
        return self._has_room(self._quota.available(cost))

    def has_capacity_for_txn(self, request: TxnRequest, size: int) -> bool:
        """Tell the same for a transaction of so many bytes."""
        return self._has_room(self._quota.available_for_txn(request, size))

    def _has_room(self, room: bool) -> bool:
        if not room:
            self._raise_no_space()
        return room

    # -- Of the member itself. `then` is told once the request is applied, or the error.

    def propose(self, kind: int, request: Message, then: Callback = _ignore) -> None:
        """Take a request of the node's own."""
        if self._raft.stopping:
            then(errors.STOPPED)
        else:
            self._add_own(kind, request, then, False)

    def propose_leading(self, kind: int, request: Message, then: Callback = _ignore) -> None:
        """Take a request of the leader's own, which must not reach the log through another leader."""
        if self._raft.stopping:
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

    def _raise_no_space(self) -> None:
        if self._raising_alarm or self._alarms.has(NOSPACE, self._member_id):
            return
        self._raising_alarm = True
        request = AlarmRequest(action=AlarmRequest.ACTIVATE, memberID=self._member_id, alarm=AlarmType.NOSPACE)
        self.propose(kinds.ALARM, request, self._alarm_raised)

    def _alarm_raised(self, _error: RpcError | None) -> None:
        """If it could not be raised, the next write that finds no room tries again."""
        self._raising_alarm = False
