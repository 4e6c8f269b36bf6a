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

from __future__ import annotations

from bisect import bisect_left
from itertools import accumulate

from google.protobuf.message import Message

from quorate.errors import COMPACTED, FUTURE_REV, LEASE_EXIST, LEASE_NOT_FOUND, NO_SPACE
from quorate.proto.rpc_pb2 import (
    DeleteRangeRequest,
    LeaseGrantRequest,
    PutRequest,
    RangeRequest,
    ResponseOp,
    TxnRequest,
    TxnResponse,
)
from quorate.sim.history import History, Op
from quorate.sim.model import Model, holds

_KINDS = (PutRequest, DeleteRangeRequest, TxnRequest, RangeRequest)


def check_kv(model: Model, history: History, small_quota: bool = False) -> list[str]:
    """Return the problems found. With `small_quota`, members may have exceeded their quotas."""
    ops = [op for op in history.ops if isinstance(op.request, _KINDS) and op.done]
    problems = _check_log(model, history)
    claimed: dict[int, Op] = {}
    for op in ops:
        problem = _check_answer(model, op, claimed) if op.response is not None else _check_error(model, op, small_quota)
        if problem:
            problems.append(f"{problem}: {op!r}")
    return problems + _check_order(model, ops)


def _check_log(model: Model, history: History) -> list[str]:
    """Check that no request was executed twice, and that a client sent every request in the log."""
    problems = []
    unique = (PutRequest, LeaseGrantRequest, TxnRequest)
    asked = {_key(op.request) for op in history.ops if isinstance(op.request, unique)}
    seen: dict[bytes, int] = {}
    for entry in model.entries:
        if not isinstance(entry.request, unique):
            continue
        key = _key(entry.request)
        if isinstance(entry.request, TxnRequest) and b"." not in key:
            continue  # it writes no unique value that would identify it
        if key in seen:
            problems.append(f"entry {entry.index} repeats entry {seen[key]}: {key!r}")
        if key not in asked:
            problems.append(f"entry {entry.index} was not sent by any client: {key!r}")
        seen[key] = entry.index
    return problems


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
        if rev in claimed and _changes(op):
            return f"revision {rev} was returned for two writes"
        if not isinstance(op.request, DeleteRangeRequest | TxnRequest):
            return f"the response should be {_plain(entry.response)}"
    if _changes(op):
        return f"revision {rev} does not belong to this write"
    return _check_nothing(model, op, rev)


def _changes(op: Op) -> bool:
    """Return whether an answer says that something was written."""
    if isinstance(op.request, PutRequest):
        return True
    if isinstance(op.request, DeleteRangeRequest):
        return bool(op.response.deleted)  # type: ignore[union-attr]
    assert isinstance(op.response, TxnResponse)
    for one in op.response.responses:
        if one.HasField("response_put"):
            return True
        if one.HasField("response_delete_range") and one.response_delete_range.deleted:
            return True
    return False


def _check_nothing(model: Model, op: Op, rev: int) -> str:
    """Check a write that changed nothing: its answer must follow from the state at its revision."""
    request = op.request
    if isinstance(request, DeleteRangeRequest):
        found = model.range(RangeRequest(key=request.key, range_end=request.range_end), rev)
        return "" if not found.count else "the delete removed no keys although some matched"
    assert isinstance(request, TxnRequest)
    assert isinstance(op.response, TxnResponse)
    succeeded = all(holds(compare, model.get(compare.key, rev)) for compare in request.compare)
    if succeeded != op.response.succeeded:
        return f"the result of the comparisons should be {succeeded}"
    expected = TxnResponse(succeeded=succeeded)
    for one in request.success if succeeded else request.failure:
        if one.HasField("request_range"):
            expected.responses.append(ResponseOp(response_range=model.range(one.request_range, rev)))
        else:
            expected.responses.add().response_delete_range.SetInParent()
    if _plain(op.response) != _plain(expected):
        return f"the response should be {_plain(expected)}"
    return ""


def _check_range(model: Model, request: RangeRequest, response: Message | None, rev: int) -> str:
    at = request.revision or rev
    if at > rev:
        return f"read at revision {at}, which is after the header's revision {rev}"
    expected = model.range(request, at)
    if _plain(response) != _plain(expected):
        return f"at revision {at} the response should be {_plain(expected)}"
    return ""


def _check_error(model: Model, op: Op, small_quota: bool) -> str:
    """Check errors that make a claim about the state."""
    error = op.error
    if isinstance(op.request, RangeRequest):
        asked = op.request.revision
        compacted = [when_ns for rev, when_ns in model.compactions if rev > asked]
        if error is COMPACTED and not (compacted and min(compacted) <= op.returned_ns):
            return "the requested revision had not been compacted"
        return ""
    if error in (LEASE_NOT_FOUND, NO_SPACE, LEASE_EXIST) and isinstance(op.request, PutRequest):
        key = _key(op.request)
        for entry in model.entries:
            if isinstance(entry.request, PutRequest) and _key(entry.request) == key:
                # As in etcd, a put in the log is executed even if it exceeds the quota, and its client gets NO_SPACE.
                executed = small_quota and error is NO_SPACE and entry.error is None
                return "" if entry.error is error or executed else f"entry {entry.index} had a different outcome"
        return "" if error is NO_SPACE else "the request is not in the Raft log"
    return ""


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
        serializable = isinstance(op.request, RangeRequest) and op.request.serializable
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


def _plain(message: object) -> Message:
    """Return a response without headers."""
    assert isinstance(message, Message)
    copy = type(message)()
    copy.CopyFrom(message)
    copy.ClearField("header")
    if isinstance(copy, TxnResponse):
        for one in copy.responses:
            which = one.WhichOneof("response")
            if which is not None:
                getattr(one, which).ClearField("header")
    return copy
