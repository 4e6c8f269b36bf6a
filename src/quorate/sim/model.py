"""A simple reference model of etcd: the state after each Raft log entry, and each entry's response.

A run has one model. It applies committed entries in order and keeps every version of every key, the events of every
revision, and all responses. The checkers use it to find what a client should have seen. It shares no logic with the
server, so the unit tests of transactions and ranges also use it as their reference.

Only a transaction's response has headers, with revisions. Users and roles are in `auth_model`.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from operator import attrgetter, eq, gt, lt, ne

from quorate.errors import COMPACTED, FUTURE_REV, KEY_NOT_FOUND, LEASE_EXIST, LEASE_NOT_FOUND, NO_SPACE, RpcError
from quorate.proto.auth_pb2 import Permission
from quorate.proto.kv_pb2 import Event, KeyValue
from quorate.proto.raft_internal_pb2 import InternalRaftRequest, RequestHeader
from quorate.proto.rpc_pb2 import (
    AlarmRequest,
    CompactionRequest,
    CompactionResponse,
    Compare,
    DeleteRangeRequest,
    DeleteRangeResponse,
    LeaseGrantRequest,
    LeaseGrantResponse,
    LeaseRevokeRequest,
    LeaseRevokeResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    RequestOp,
    ResponseHeader,
    ResponseOp,
    TxnRequest,
    TxnResponse,
)
from quorate.sim.auth_model import CHANGES, Auth, Refused, require, within

_NOSPACE = 1
_FIELDS = {
    Compare.VERSION: "version",
    Compare.CREATE: "create_revision",
    Compare.MOD: "mod_revision",
    Compare.VALUE: "value",
    Compare.LEASE: "lease",
}
_SORT_FIELDS = {
    RangeRequest.KEY: "key",
    RangeRequest.VERSION: "version",
    RangeRequest.MOD: "mod_revision",
    RangeRequest.VALUE: "value",
    RangeRequest.CREATE: "create_revision",
}
_RESULTS = {Compare.EQUAL: eq, Compare.NOT_EQUAL: ne, Compare.GREATER: gt, Compare.LESS: lt}


@dataclass(frozen=True)
class State:
    """The replicated state after one entry. The keys are those of the model at `rev`."""

    rev: int
    compact_rev: int
    leases: dict[int, tuple[int, frozenset[bytes]]]  # by ID: TTL and keys
    alarms: frozenset[tuple[int, int]]
    auth: Auth


class Applied:
    """One entry of the log and what it did."""

    def __init__(self, index: int, term: int, internal: InternalRaftRequest, when_ns: int) -> None:
        self.index = index
        self.term = term
        self.when_ns = when_ns  # when any member first applied it
        self.header = internal.header
        requests = [message for field, message in internal.ListFields() if field.name != "header"]
        self.request: object = requests[0] if requests else None  # None: a new leader's entry, or a change of members
        self.response: object = None
        self.error: RpcError | None = None


class Model:
    """The state of the cluster after the entries so far, and all states before."""

    def __init__(self, min_ttl_s: int) -> None:
        self.index = 0
        self.rev = 1
        self.compact_rev = -1
        self.entries: list[Applied] = []
        self.by_rev: dict[int, Applied] = {}
        self.versions: dict[bytes, list[tuple[int, KeyValue | None]]] = {}
        self.events: dict[int, list[Event]] = {}
        self.leases: dict[int, tuple[int, dict[bytes, None]]] = {}
        self.lease_of: dict[bytes, int] = {}
        self.alarms: dict[tuple[int, int], None] = {}
        self.compactions: list[tuple[int, int]] = []  # (revision, when it was first applied)
        self.auth = Auth()
        self.states = [self._state()]  # by index
        self._caller = RequestHeader()
        self._min_ttl_s = min_ttl_s
        self._events: list[Event] = []

    # -- Taking entries

    def apply(self, index: int, term: int, data: bytes, normal: bool, when_ns: int) -> Applied:
        assert index == self.index + 1, (index, self.index)
        applied = Applied(index, term, InternalRaftRequest.FromString(data if normal else b""), when_ns)
        self.index = index
        self._events = []
        self._caller = applied.header
        try:
            applied.response = self._execute(applied.request, when_ns)
        except Refused as refused:
            applied.error = refused.error
        if self._events:
            self.rev += 1
            self.events[self.rev] = self._events
            self.by_rev[self.rev] = applied
        self.entries.append(applied)
        self.states.append(self._state())
        return applied

    def _state(self) -> State:
        leases = {lease_id: (ttl_s, frozenset(keys)) for lease_id, (ttl_s, keys) in self.leases.items()}
        return State(self.rev, self.compact_rev, leases, frozenset(self.alarms), self.auth)

    def _execute(self, request: object, when_ns: int) -> object:
        if isinstance(request, PutRequest):
            return self._put_alone(request)
        if isinstance(request, DeleteRangeRequest):
            self._permit(RequestOp(request_delete_range=request))
            return self._delete(request)
        if isinstance(request, TxnRequest):
            return self._txn(request)
        if isinstance(request, LeaseGrantRequest):
            return self._grant(request)
        if isinstance(request, LeaseRevokeRequest):
            return self._revoke(request)
        if isinstance(request, CompactionRequest):
            return self._compact(request, when_ns)
        if isinstance(request, AlarmRequest):
            self._alarm(request)
        if isinstance(request, CHANGES):
            self.auth = self.auth.after(self._caller, request)
        return None

    def _check_space(self) -> None:
        if any(kind == _NOSPACE for kind, _ in self.alarms):
            raise Refused(NO_SPACE)

    def _put_alone(self, request: PutRequest) -> PutResponse:
        self._check_space()
        self._permit(RequestOp(request_put=request))
        self._check_put(request)
        return self._put(request)

    def _check_put(self, request: PutRequest) -> None:
        require(not request.lease or request.lease in self.leases, LEASE_NOT_FOUND)
        if request.ignore_value or request.ignore_lease:
            require(self.get(request.key, self.rev) is not None, KEY_NOT_FOUND)

    def _put(self, request: PutRequest) -> PutResponse:
        now = self.rev + 1
        before = self.get(request.key, now)
        response = PutResponse()
        if request.prev_kv and before is not None:
            response.prev_kv.CopyFrom(before)
        kv = KeyValue(
            key=request.key,
            value=before.value if before and request.ignore_value else request.value,
            mod_revision=now,
            create_revision=now if before is None else before.create_revision,
            version=1 if before is None else before.version + 1,
            lease=before.lease if before and request.ignore_lease else request.lease,
        )
        self._detach(request.key)
        if kv.lease:
            self.leases[kv.lease][1][kv.key] = None
            self.lease_of[kv.key] = kv.lease
        self._set(request.key, kv)
        self._events.append(Event(type=Event.PUT, kv=kv, prev_kv=before))
        return response

    def _delete(self, request: DeleteRangeRequest) -> DeleteRangeResponse:
        now = self.rev + 1
        found = self.select(request.key, request.range_end, now)
        response = DeleteRangeResponse(deleted=len(found), prev_kvs=found if request.prev_kv else [])
        for kv in found:
            self._detach(kv.key)
            self._set(kv.key, None)
            self._events.append(Event(type=Event.DELETE, kv=KeyValue(key=kv.key, mod_revision=now), prev_kv=kv))
        return response

    def _detach(self, key: bytes) -> None:
        lease = self.lease_of.pop(key, 0)
        if lease:
            self.leases[lease][1].pop(key, None)

    def _set(self, key: bytes, kv: KeyValue | None) -> None:
        versions = self.versions.setdefault(key, [])
        if versions and versions[-1][0] == self.rev + 1:
            versions.pop()
        versions.append((self.rev + 1, kv))

    def _txn(self, request: TxnRequest) -> TxnResponse:
        ops = list(operations(request))
        if any(op.HasField("request_put") for op in ops):
            self._check_space()
        for op in [RequestOp(request_txn=request), *ops]:
            self._permit(op)
        self.walk(request, self.rev, partial(self._check_op, set()))
        response = self.walk(request, self.rev, self._execute_op)
        response.header.revision = self._pending_rev()
        return response

    def _check_op(self, deleted: set[bytes], op: RequestOp) -> ResponseOp:
        """Check one operation. `deleted` tracks the keys that the transaction's earlier operations delete."""
        if op.HasField("request_put"):
            put = op.request_put
            self._check_put(put)
            require(not (put.ignore_value or put.ignore_lease) or put.key not in deleted, KEY_NOT_FOUND)
            deleted.discard(put.key)
        elif op.HasField("request_delete_range"):
            delete = op.request_delete_range
            deleted.update(kv.key for kv in self.select(delete.key, delete.range_end, self.rev))
        else:
            self.check_revision(op.request_range.revision)
        return ResponseOp()

    def _execute_op(self, op: RequestOp) -> ResponseOp:
        if op.HasField("request_put"):
            response = ResponseOp(response_put=self._put(op.request_put))
        elif op.HasField("request_delete_range"):
            response = ResponseOp(response_delete_range=self._delete(op.request_delete_range))
        else:
            response = ResponseOp(response_range=self.range(op.request_range, self.rev + 1))
        ((_, inner),) = response.ListFields()
        inner.header.revision = self._pending_rev()
        return response

    def _pending_rev(self) -> int:
        """Return the revision that includes the current entry's writes so far."""
        return self.rev + 1 if self._events else self.rev

    def _permit(self, op: RequestOp) -> None:
        """Check the caller's permissions for one operation, but not for the operations nested in it."""
        check = partial(self.auth.check, self._caller)
        if op.HasField("request_put"):
            check(Permission.WRITE, op.request_put.key)
            self._permit_lease(op.request_put.lease)
            if op.request_put.prev_kv:
                check(Permission.READ, op.request_put.key)
        elif op.HasField("request_delete_range"):
            delete = op.request_delete_range
            for kind in (Permission.WRITE, Permission.READ) if delete.prev_kv else (Permission.WRITE,):
                check(kind, delete.key, delete.range_end)
        elif op.HasField("request_range"):
            check(Permission.READ, op.request_range.key, op.request_range.range_end)
        for compare in op.request_txn.compare:
            check(Permission.READ, compare.key, compare.range_end)

    def _permit_lease(self, lease_id: int) -> None:
        if lease_id in self.leases and not self.auth.is_admin(self._caller):
            for key in self.leases[lease_id][1]:
                self.auth.check(self._caller, Permission.WRITE, key)

    def _grant(self, request: LeaseGrantRequest) -> LeaseGrantResponse:
        self._check_space()
        if request.ID in self.leases:
            raise Refused(LEASE_EXIST)
        ttl_s = max(request.TTL, self._min_ttl_s)
        self.leases[request.ID] = (ttl_s, {})
        return LeaseGrantResponse(ID=request.ID, TTL=ttl_s)

    def _revoke(self, request: LeaseRevokeRequest) -> LeaseRevokeResponse:
        self._permit_lease(request.ID)
        if request.ID not in self.leases:
            raise Refused(LEASE_NOT_FOUND)
        for key in sorted(self.leases[request.ID][1]):
            self._delete(DeleteRangeRequest(key=key))
        del self.leases[request.ID]
        return LeaseRevokeResponse()

    def _compact(self, request: CompactionRequest, when_ns: int) -> CompactionResponse:
        if request.revision <= self.compact_rev:
            raise Refused(COMPACTED)
        if request.revision > self.rev:
            raise Refused(FUTURE_REV)
        self.compact_rev = request.revision
        self.compactions.append((request.revision, when_ns))
        return CompactionResponse()

    def _alarm(self, request: AlarmRequest) -> None:
        pair = (int(request.alarm), request.memberID)
        if request.action == AlarmRequest.ACTIVATE:
            self.alarms[pair] = None
        elif request.action == AlarmRequest.DEACTIVATE:
            self.alarms.pop(pair, None)

    # -- Asking

    def check_revision(self, rev: int) -> None:
        """Raise Refused if a read at this revision fails now. 0 means the current revision."""
        require(rev <= self.rev, FUTURE_REV)
        require(rev == 0 or rev >= self.compact_rev, COMPACTED)

    def get(self, key: bytes, rev: int) -> KeyValue | None:
        versions = self.versions.get(key)
        if not versions:
            return None
        place = bisect_right(versions, rev, key=lambda version: version[0])
        return versions[place - 1][1] if place else None

    def select(self, key: bytes, end: bytes, rev: int) -> list[KeyValue]:
        found = (self.get(one, rev) for one in sorted(self.versions) if within(one, key, end))
        return [kv for kv in found if kv is not None]

    def walk(self, request: TxnRequest, rev: int, execute: Callable[[RequestOp], ResponseOp]) -> TxnResponse:
        """Evaluate a transaction's compares at `rev`, nested ones too, and execute the operations that they choose."""
        succeeded = all(_holds(each, self.select(each.key, each.range_end, rev)) for each in request.compare)
        response = TxnResponse(header=ResponseHeader(), succeeded=succeeded)
        for op in request.success if response.succeeded else request.failure:
            if op.HasField("request_txn"):
                response.responses.append(ResponseOp(response_txn=self.walk(op.request_txn, rev, execute)))
            else:
                response.responses.append(execute(op))
        return response

    def range(self, request: RangeRequest, rev: int) -> RangeResponse:
        """Return a range's response at the revision that it requests, or else at `rev`."""
        found = self.select(request.key, request.range_end, request.revision if request.revision > 0 else rev)
        response = RangeResponse(count=len(found))
        if request.count_only:
            return response
        found = _candidates(request, found)
        found.sort(key=attrgetter(_SORT_FIELDS[request.sort_target]), reverse=request.sort_order == request.DESCEND)
        if 0 < request.limit < len(found):
            response.more = True
            found = found[: request.limit]
        for kv in found:
            copy = response.kvs.add()
            copy.CopyFrom(kv)
            if request.keys_only:
                copy.value = b""
        return response


def _candidates(request: RangeRequest, found: list[KeyValue]) -> list[KeyValue]:
    """Return the keys that a range sorts, before its limit applies."""
    mod = request.min_mod_revision, request.max_mod_revision
    create = request.min_create_revision, request.max_create_revision
    if any(mod + create):
        return [kv for kv in found if _between(kv.mod_revision, *mod) and _between(kv.create_revision, *create)]
    # Without a sort order, etcd reads only one key more than the limit, even if it then sorts by another target.
    return found[: request.limit + 1] if request.limit > 0 and request.sort_order == request.NONE else found


def _between(rev: int, lowest: int, highest: int) -> bool:
    return rev >= lowest and (not highest or rev <= highest)


def _holds(compare: Compare, found: list[KeyValue]) -> bool:
    """Return whether a compare is true for all keys of its range. A missing key has zeros, and no value."""
    if not found and compare.target == Compare.VALUE:
        return False
    field = _FIELDS[compare.target]
    return all(_RESULTS[compare.result](getattr(kv, field), getattr(compare, field)) for kv in found or [KeyValue()])


def operations(request: TxnRequest) -> Iterator[RequestOp]:
    """Yield the operations of both branches, each nested transaction followed by its own."""
    for op in [*request.success, *request.failure]:
        yield op
        yield from operations(op.request_txn) if op.HasField("request_txn") else ()
