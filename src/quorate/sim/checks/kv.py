"""Check that the key space is linearizable, using revisions instead of a search.

Every write has its own revision and every response names a revision, so the Raft log gives the order. For each
operation that got a response, the checks are:

- A write is in the log at its revision, with the same request and response. No two writes share a revision.
- A read, or a write that changed nothing, shows the state at the revision that it names.
- Real-time order: the revision existed when the operation returned. Except for serializable reads, it is not older than
  that of any operation that returned before this one was invoked.

Operations with an unknown outcome need no search either, because the log shows whether they took effect. Each write may
appear in the log at most once.
"""

from bisect import bisect_left
from itertools import accumulate

from google.protobuf.message import Message

from quorate.errors import (
    AUTH_OLD_REVISION,
    COMPACTED,
    FUTURE_REV,
    KEY_NOT_FOUND,
    LEASE_NOT_FOUND,
    NO_SPACE,
    PERMISSION_DENIED_ERROR,
    USER_EMPTY,
)
from quorate.proto.rpc_pb2 import (
    DeleteRangeRequest,
    DeleteRangeResponse,
    LeaseGrantRequest,
    PutRequest,
    PutResponse,
    RangeRequest,
    RequestOp,
    ResponseOp,
    TxnRequest,
    TxnResponse,
)
from quorate.sim.history import ClientRecords, Op
from quorate.sim.model import Applied, Model, operations

_KINDS = (PutRequest, DeleteRangeRequest, TxnRequest, RangeRequest)
_REFUSALS = (LEASE_NOT_FOUND, KEY_NOT_FOUND, NO_SPACE, PERMISSION_DENIED_ERROR, AUTH_OLD_REVISION, USER_EMPTY)


def check_kv(model: Model, history: ClientRecords, small_quota: bool = False) -> list[str]:
    """Return the problems found. With `small_quota`, members may have exceeded their quotas."""
    ops = [op for op in history.ops if isinstance(op.request, _KINDS) and op.done]
    problems = _check_log(model, history)
    claimed: dict[int, Op] = {}
    logged = {_key(entry.request): entry for entry in model.entries if _is_unique(entry.request)}
    for op in ops:
        if op.response is not None:
            problem = _check_answer(model, op, claimed)
        else:
            problem = _check_error(model, op, logged, small_quota)
        if problem:
            problems.append(f"{problem}: {op!r}")
    return problems + _check_order(model, ops)


def _check_log(model: Model, history: ClientRecords) -> list[str]:
    """Check that no request was executed twice, and that a client sent every request in the log."""
    problems = []
    asked = {_key(op.request) for op in history.ops if _is_unique(op.request)}
    seen: dict[bytes, int] = {}
    for entry in model.entries:
        if not _is_unique(entry.request):
            continue
        key = _key(entry.request)
        if key in seen:
            problems.append(f"entry {entry.index} repeats entry {seen[key]}: {key!r}")
        if key not in asked:
            problems.append(f"entry {entry.index} was not sent by any client: {key!r}")
        seen[key] = entry.index
    return problems


def _is_unique(request: object) -> bool:
    """Return whether a request has a value or lease ID that identifies it."""
    if isinstance(request, TxnRequest):
        return any(op.request_put.value for op in operations(request))
    return isinstance(request, LeaseGrantRequest) or (isinstance(request, PutRequest) and bool(request.value))


def _key(request: object) -> bytes:
    assert isinstance(request, Message)
    return type(request).__name__.encode() + request.SerializeToString(deterministic=True)


def _check_answer(model: Model, op: Op, claimed: dict[int, Op]) -> str:
    rev = op.rev
    if rev > model.rev or rev < 1:
        return f"revision {rev} does not exist"
    entry = model.by_rev.get(rev)
    if isinstance(op.request, RangeRequest):
        return _check_range(model, op.request, op.response, rev)
    if entry is not None and _key(entry.request) == _key(op.request):
        answer = _plain(op.response)
        if answer == _plain(entry.response) and rev not in claimed:
            claimed[rev] = op
            return ""
        if rev in claimed and _changes(op.response):
            return f"revision {rev} was returned for two writes"
        if not isinstance(op.request, DeleteRangeRequest | TxnRequest):
            return f"the response should be {_plain(entry.response)}"
    if _changes(op.response):
        return f"revision {rev} does not belong to this write"
    return _check_nothing(model, op, rev)


def _changes(response: object) -> bool:
    """Return whether a response says that something was written."""
    if isinstance(response, TxnResponse):
        return any(map(_changes, _inner(response)))
    return isinstance(response, PutResponse) or (isinstance(response, DeleteRangeResponse) and response.deleted > 0)


def _check_nothing(model: Model, op: Op, rev: int) -> str:
    """Check a write that changed nothing: its answer must follow from the state at its revision."""

    def execute(one: RequestOp) -> ResponseOp:
        if one.HasField("request_range"):
            return ResponseOp(response_range=model.range(one.request_range, rev))
        if one.HasField("request_put"):
            return ResponseOp(response_put=PutResponse())
        found = model.select(one.request_delete_range.key, one.request_delete_range.range_end, rev)
        return ResponseOp(response_delete_range=DeleteRangeResponse(deleted=len(found)))

    if isinstance(op.request, DeleteRangeRequest):
        expected: Message = execute(RequestOp(request_delete_range=op.request)).response_delete_range
    else:
        assert isinstance(op.request, TxnRequest)
        expected = _plain(model.walk(op.request, rev, execute))
    return "" if _plain(op.response) == expected else f"the response should be {expected}"


def _check_range(model: Model, request: RangeRequest, response: Message | None, rev: int) -> str:
    at = request.revision or rev
    if at > rev:
        return f"read at revision {at}, which is after the header's revision {rev}"
    expected = model.range(request, at)
    if _plain(response) != _plain(expected):
        return f"at revision {at} the response should be {_plain(expected)}"
    return ""


def _check_error(model: Model, op: Op, logged: dict[bytes, Applied], small_quota: bool) -> str:
    """Check errors that make a claim about the state."""
    error = op.error
    if isinstance(op.request, RangeRequest):
        asked = op.request.revision
        compacted = [when_ns for rev, when_ns in model.compactions if rev > asked]
        if error is COMPACTED and not (compacted and min(compacted) <= op.returned_ns):
            return "the requested revision had not been compacted"
        return ""
    if error not in _REFUSALS or not _is_unique(op.request):
        return ""
    entry = logged.get(_key(op.request))
    if entry is None:
        return "the request is not in the Raft log" if error in (LEASE_NOT_FOUND, KEY_NOT_FOUND) else ""
    # As in etcd, a write in the log is executed even if it exceeds the quota, and its client gets NO_SPACE.
    executed = small_quota and error is NO_SPACE and entry.error is None
    return "" if entry.error is error or executed else f"entry {entry.index} had a different outcome: {entry.error}"


def _check_order(model: Model, ops: list[Op]) -> list[str]:
    """Check real-time order: an operation sees every operation that returned before it was invoked."""
    problems = []
    answered = [op for op in ops if op.response is not None]
    # The highest revision returned to any client so far, by time of return.
    returned = sorted((op.returned_ns, op.rev) for op in answered)
    times = [when_ns for when_ns, _ in returned]
    highest = [*accumulate((rev for _, rev in returned), max)]
    for op in ops:
        place = bisect_left(times, op.invoked_ns)
        floor = highest[place - 1] if place else 1
        serializable = _is_serializable(op.request)
        if op.response is None:
            late = op.error is FUTURE_REV and isinstance(op.request, RangeRequest) and not serializable
            if late and op.request.revision <= floor:  # type: ignore[attr-defined]
                problems.append(f"future revision error although revision {floor} had been returned: {op!r}")
            continue
        if not serializable and op.rev < floor:
            problems.append(f"stale response: revision {floor} had already been returned: {op!r}")
        entry = model.by_rev.get(op.rev)
        if entry is not None and entry.when_ns > op.returned_ns:
            problems.append(f"revision {op.rev} was returned before it was applied: {op!r}")
    return problems


def _is_serializable(request: Message) -> bool:
    """As in etcd, a transaction is serializable if all its operations are, so also if it has none."""
    if isinstance(request, TxnRequest):
        return all(op.request_range.serializable for op in operations(request))
    return isinstance(request, RangeRequest) and request.serializable


def _plain(message: object) -> Message:
    """Return a response without headers."""
    assert isinstance(message, Message)
    copy = type(message)()
    copy.CopyFrom(message)
    rest = [copy]
    while rest:
        response = rest.pop()
        response.ClearField("header")
        rest += _inner(response) if isinstance(response, TxnResponse) else []
    return copy


def _inner(response: TxnResponse) -> list[Message]:
    """Return the responses to a transaction's operations."""
    return [inner for op in response.responses for _, inner in op.ListFields()]
