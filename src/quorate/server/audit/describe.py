"""Names the method of a request, and what it acts on. Values, passwords, hashes and tokens are never read here."""

from collections.abc import Callable
from typing import Any, Final

from quorate.base.gotext import quote
from quorate.membership.member import parse_member_json
from quorate.proto import auth_pb2
from quorate.proto import rpc_pb2 as pb
from quorate.raft.types import ADD_LEARNER_NODE, REMOVE_NODE, UPDATE_NODE, ConfChange
from quorate.server.kv.key_write import KeyWrite
from quorate.server.kv.writes import Change
from quorate.server.shared import entry as kinds

LEASE_EXPIRE: Final = "LeaseExpire"
LEASE_END: Final = "LeaseEnd"
"""An expiry or a revocation. The entries differ only in their origin, and this one has none."""

_ATTEMPTS_MAX: Final = 128  # records for a transaction that did not run


def _permission(request: pb.AuthRoleGrantPermissionRequest) -> str:
    perm = request.perm
    known = perm.permType in auth_pb2.Permission.Type.values()
    access = auth_pb2.Permission.Type.Name(perm.permType).lower() if known else str(perm.permType)
    return f"role {quote(request.name)} {access} {_span(perm.key, perm.range_end)}"


def _span(key: bytes, end: bytes) -> str:
    return f"[{quote(key)}, {quote(end)})" if end else quote(key)


def _alarm(request: pb.AlarmRequest) -> str:
    action = "raise" if request.action == pb.AlarmRequest.ACTIVATE else "disarm"
    name = pb.AlarmType.Name(request.alarm) if request.alarm in pb.AlarmType.values() else str(request.alarm)
    return f"{action} {name} of member {request.memberID:x}"


# The kinds of entry that are recorded: each one's method, and a function that describes its target.
_KINDS: Final[dict[int, tuple[str, Callable[[Any], str]]]] = {
    kinds.PUT: ("Put", lambda _: ""),
    kinds.DELETE_RANGE: ("DeleteRange", lambda _: ""),
    kinds.TXN: ("Txn", lambda _: ""),
    kinds.COMPACTION: ("Compact", lambda it: f"revision {it.revision}"),
    kinds.LEASE_GRANT: ("LeaseGrant", lambda it: f"TTL {it.TTL}s"),
    kinds.LEASE_REVOKE: ("LeaseRevoke", lambda _: ""),
    kinds.ALARM: ("Alarm", _alarm),
    kinds.AUTHENTICATE: ("Authenticate", lambda _: ""),
    kinds.AUTH_ENABLE: ("AuthEnable", lambda _: ""),
    kinds.AUTH_DISABLE: ("AuthDisable", lambda _: ""),
    kinds.AUTH_USER_ADD: ("UserAdd", lambda it: f"user {quote(it.name)}"),
    kinds.AUTH_USER_DELETE: ("UserDelete", lambda it: f"user {quote(it.name)}"),
    kinds.AUTH_USER_CHANGE_PASSWORD: ("UserChangePassword", lambda it: f"user {quote(it.name)}"),
    kinds.AUTH_USER_GRANT_ROLE: ("UserGrantRole", lambda it: f"user {quote(it.user)} role {quote(it.role)}"),
    kinds.AUTH_USER_REVOKE_ROLE: ("UserRevokeRole", lambda it: f"user {quote(it.name)} role {quote(it.role)}"),
    kinds.AUTH_ROLE_ADD: ("RoleAdd", lambda it: f"role {quote(it.name)}"),
    kinds.AUTH_ROLE_DELETE: ("RoleDelete", lambda it: f"role {quote(it.role)}"),
    kinds.AUTH_ROLE_GRANT_PERMISSION: ("RoleGrantPermission", _permission),
    kinds.AUTH_ROLE_REVOKE_PERMISSION: (
        "RoleRevokePermission",
        lambda it: f"role {quote(it.role)} {_span(it.key, it.range_end)}",
    ),
    kinds.DOWNGRADE_INFO_SET: ("Downgrade", lambda it: f"to version {it.ver}" if it.enabled else "end"),
}

KEY_METHODS: Final = ("Put", "DeleteRange", "Txn", "LeaseRevoke", LEASE_EXPIRE, LEASE_END)
METHODS: Final = sorted(
    [name for name, _ in _KINDS.values()]
    + [LEASE_EXPIRE, LEASE_END, "MemberAdd", "MemberRemove", "MemberUpdate", "MemberPromote"]
)


def method_of(kind: int, request: object) -> str:
    """Return the method of a request, or "" if it is not recorded."""
    found = _KINDS.get(kind)
    if found is None or (isinstance(request, pb.AlarmRequest) and request.action == pb.AlarmRequest.GET):
        return ""
    return found[0]


def target_of(kind: int, request: object) -> str:
    """Describe what a recorded request acts on, other than keys and leases."""
    return _KINDS[kind][1](request)


def target_of_call(method: str, request: object) -> str:
    """Like `target_of`, for the request of an RPC. It may be None."""
    if isinstance(request, pb.DowngradeRequest):
        return "end" if request.action == pb.DowngradeRequest.CANCEL else f"to version {request.version}"
    if request is not None and method.startswith("Member"):
        return member_target(getattr(request, "ID", 0), list(getattr(request, "peerURLs", [])))
    for name, describe in _KINDS.values():
        if name == method and request is not None:
            return describe(request)
    return ""


def lease_of(request: object) -> int:
    """Return the lease that a request grants or revokes, or 0."""
    return request.ID if isinstance(request, pb.LeaseGrantRequest | pb.LeaseRevokeRequest) else 0


def attempts_of(request: object) -> list[Change]:
    """Return the writes that a request asks for. For a transaction, these are the first writes of all its branches."""
    if isinstance(request, KeyWrite):
        return [Change(request.key, b"", request.lease, 0 if request.deletes else -1)]
    if isinstance(request, pb.PutRequest):
        return [Change(request.key, b"", request.lease, -1)]
    if isinstance(request, pb.DeleteRangeRequest):
        return [Change(request.key, request.range_end, 0, 0)]
    found: list[Change] = []
    waiting = [request] if isinstance(request, pb.TxnRequest) else []
    while waiting and len(found) < _ATTEMPTS_MAX:
        txn = waiting.pop()
        for op in txn.success[:] + txn.failure[:]:
            if op.HasField("request_txn"):
                waiting.append(op.request_txn)
            elif op.HasField("request_put"):
                found += attempts_of(op.request_put)
            elif op.HasField("request_delete_range"):
                found += attempts_of(op.request_delete_range)
    return found[:_ATTEMPTS_MAX]


def member_target(member_id: int, urls: list[str], learner: bool = False) -> str:
    """Describe a member. Its ID is 0 if it was not added."""
    words = ["learner" if learner else "member", f"{member_id:x}" if member_id else "", ",".join(urls)]
    return " ".join([word for word in words if word])


def describe_change(change: ConfChange) -> tuple[str, str]:
    """Return the method and the target of a configuration change."""
    if change.type == REMOVE_NODE:
        return "MemberRemove", member_target(change.node_id, [])
    try:
        member, promotes = parse_member_json(change.context or b"")
        urls = member.peer_urls
    except ValueError, RecursionError:
        promotes, urls = False, []
    method = "MemberUpdate" if change.type == UPDATE_NODE else "MemberPromote" if promotes else "MemberAdd"
    return method, member_target(change.node_id, urls, change.type == ADD_LEARNER_NODE)
