"""A simple reference model of etcd's users, roles and permission checks. It shares no logic with the server.

Not modeled: empty ranges, users without a password, and two permissions of one role that start at the same key.
"""

from base64 import b64decode
from dataclasses import dataclass, field, replace
from typing import Final

from quorate import errors
from quorate.errors import RpcError
from quorate.proto import rpc_pb2 as pb
from quorate.proto.auth_pb2 import Permission
from quorate.proto.raft_internal_pb2 import RequestHeader

ROOT: Final = "root"
CHANGES: Final = (
    pb.AuthEnableRequest, pb.AuthDisableRequest, pb.AuthUserAddRequest, pb.AuthUserDeleteRequest,
    pb.AuthUserChangePasswordRequest, pb.AuthUserGrantRoleRequest, pb.AuthUserRevokeRoleRequest, pb.AuthRoleAddRequest,
    pb.AuthRoleDeleteRequest, pb.AuthRoleGrantPermissionRequest, pb.AuthRoleRevokePermissionRequest,
)  # fmt: skip
"""The requests that change the auth state."""

Grant = tuple[bytes, bytes, int]
"""A permission: key, range end and type."""


class Refused(Exception):  # noqa: N818
    """The entry had no effect; its answer is this error."""

    def __init__(self, error: RpcError) -> None:
        super().__init__(error.text)
        self.error = error


def require(condition: object, error: RpcError) -> None:
    """Raise Refused with this error unless the condition is true."""
    if not condition:
        raise Refused(error)


@dataclass(frozen=True)
class Auth:
    """The auth state after one entry. Its dictionaries are never changed, and its tuples are sorted."""

    enabled: bool = False
    revision: int = 1
    passwords: dict[str, bytes] = field(default_factory=dict)  # hashes, by user
    roles: dict[str, tuple[str, ...]] = field(default_factory=dict)  # by user
    grants: dict[str, tuple[Grant, ...]] = field(default_factory=dict)  # by role

    # -- Permission checks. They raise Refused.

    def is_admin(self, caller: RequestHeader) -> bool:
        return not self.enabled or ROOT in self.roles.get(caller.username, ())

    def check(self, caller: RequestHeader, kind: int, key: bytes, end: bytes = b"") -> None:
        """Check the permission to READ or WRITE a range."""
        if not self.enabled:
            return
        require(caller.auth_revision, errors.USER_EMPTY)
        require(caller.auth_revision >= self.revision, errors.AUTH_OLD_REVISION)
        if self.is_admin(caller):
            return
        grants = [grant for role in self.roles.get(caller.username, ()) for grant in self.grants[role]]
        ranges = [(start, stop) for start, stop, allowed in grants if allowed in (kind, Permission.READWRITE)]
        # If a key of the range is not granted, the first such key begins the range or follows a granted one.
        firsts = [key, *(stop or start + b"\0" for start, stop in ranges)]
        for first in firsts:
            if within(first, key, end):
                require(any(within(first, start, stop) for start, stop in ranges), errors.PERMISSION_DENIED_ERROR)

    # -- Changes. They return the next state, or raise Refused.

    def after(self, caller: RequestHeader, request: object) -> Auth:
        """Apply one of the CHANGES."""
        if self.enabled:
            require(caller.username, errors.USER_EMPTY)
            require(caller.username in self.roles, errors.USER_NOT_FOUND)
            require(self.is_admin(caller), errors.PERMISSION_DENIED_ERROR)
        if isinstance(request, pb.AuthEnableRequest):
            require(ROOT in self.roles, errors.ROOT_USER_NOT_EXIST)
            require(ROOT in self.roles[ROOT], errors.ROOT_ROLE_NOT_EXIST)
            return replace(self, enabled=True)
        if isinstance(request, pb.AuthDisableRequest):
            changed = replace(self, enabled=False) if self.enabled else None
        elif type(request).__name__.startswith("AuthUser"):
            changed = self._change_user(request)
        else:
            changed = self._change_role(request)
        return self if changed is None else replace(changed, revision=self.revision + 1)

    def _change_user(self, request: object) -> Auth | None:
        passwords, roles = dict(self.passwords), dict(self.roles)
        match request:
            case pb.AuthUserAddRequest(name=name, hashedPassword=hashed):
                require(name not in roles, errors.USER_ALREADY_EXIST)
                passwords[name], roles[name] = b64decode(hashed), ()
            case pb.AuthUserChangePasswordRequest(name=name, hashedPassword=hashed):
                require(name in roles, errors.USER_NOT_FOUND)
                passwords[name] = b64decode(hashed)
            case pb.AuthUserDeleteRequest(name=name):
                require(name in roles, errors.USER_NOT_FOUND)
                del passwords[name], roles[name]
            case pb.AuthUserGrantRoleRequest(user=name, role=role):
                require(name in roles, errors.USER_NOT_FOUND)
                require(role == ROOT or role in self.grants, errors.ROLE_NOT_FOUND)
                if role in roles[name]:
                    return None
                roles[name] = tuple(sorted((*roles[name], role)))
            case pb.AuthUserRevokeRoleRequest(name=name, role=role):
                require(name in roles, errors.USER_NOT_FOUND)
                require(role in roles[name], errors.ROLE_NOT_GRANTED)
                roles[name] = _without(roles[name], role)
        return replace(self, passwords=passwords, roles=roles)

    def _change_role(self, request: object) -> Auth:
        roles, grants = self.roles, dict(self.grants)
        match request:
            case pb.AuthRoleAddRequest(name=role):
                require(role not in grants, errors.ROLE_ALREADY_EXIST)
                grants[role] = ()
            case pb.AuthRoleDeleteRequest(role=role):
                require(role in grants, errors.ROLE_NOT_FOUND)
                del grants[role]
                roles = {name: _without(held, role) for name, held in roles.items()}
            case pb.AuthRoleGrantPermissionRequest(name=role, perm=perm):
                require(role in grants, errors.ROLE_NOT_FOUND)
                others = [grant for grant in grants[role] if grant[0] != perm.key]
                grants[role] = tuple(sorted([*others, (perm.key, perm.range_end, perm.permType)]))
            case pb.AuthRoleRevokePermissionRequest(role=role, key=key):
                require(role in grants, errors.ROLE_NOT_FOUND)
                require(any(grant[0] == key for grant in grants[role]), errors.PERMISSION_NOT_GRANTED)
                grants[role] = tuple(grant for grant in grants[role] if grant[0] != key)
        return replace(self, roles=roles, grants=grants)


def _without(roles: tuple[str, ...], role: str) -> tuple[str, ...]:
    return tuple(each for each in roles if each != role)


def within(key: bytes, start: bytes, end: bytes) -> bool:
    """Return whether a key lies in a range."""
    if not end:
        return key == start
    return start <= key and (end == b"\0" or key < end)
