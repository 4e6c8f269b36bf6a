"""Applies the Raft entries that concern authentication, and encodes their responses.

Contract: deterministic. An RpcError goes to the client that proposed the entry. As in etcd, the permission to manage
users is checked at apply time, for the user in the entry's header.

Upstream etcd also puts read-only requests (UserGet, RoleList, AuthStatus, ...) into the Raft log. They have no effect
here. Quorate serves such requests after a read index instead.

Source: etcd's server/etcdserver/apply/apply_auth.go (needAdminPermission) and apply.go.
"""

from collections.abc import Callable
from typing import Any, Final, cast

from quorate.auth.store import AuthInfo, AuthStore
from quorate.auth.tokens import Tokens
from quorate.base.protowire import bytes_field
from quorate.proto.raft_internal_pb2 import InternalAuthenticateRequest
from quorate.server.shared import entry as kinds

# The change that each request makes. Requests that are not listed are read-only.
_CHANGES: Final[dict[int, Callable[[AuthStore, Any], None]]] = {
    kinds.AUTH_ENABLE: lambda auth, _: auth.enable(),
    kinds.AUTH_DISABLE: lambda auth, _: auth.disable(),
    kinds.AUTH_USER_ADD: lambda auth, request: auth.user_add(request),
    kinds.AUTH_USER_DELETE: lambda auth, request: auth.user_delete(request.name),
    kinds.AUTH_USER_CHANGE_PASSWORD: lambda auth, request: auth.user_change_password(request),
    kinds.AUTH_USER_GRANT_ROLE: lambda auth, request: auth.user_grant_role(request.user, request.role),
    kinds.AUTH_USER_REVOKE_ROLE: lambda auth, request: auth.user_revoke_role(request.name, request.role),
    kinds.AUTH_ROLE_ADD: lambda auth, request: auth.role_add(request.name),
    kinds.AUTH_ROLE_DELETE: lambda auth, request: auth.role_delete(request.role),
    kinds.AUTH_ROLE_GRANT_PERMISSION: lambda auth, request: auth.role_grant(request),
    kinds.AUTH_ROLE_REVOKE_PERMISSION: lambda auth, request: auth.role_revoke(request),
}


class AuthApplier:
    """Applies entries to the auth store. `header` returns a response header."""

    def __init__(self, auth: AuthStore, tokens: Tokens, header: Callable[[], bytes]) -> None:
        self._auth = auth
        self._tokens = tokens
        self._header = header

    def execute(self, kind: int, request: object, info: AuthInfo, index: int, answer: bool) -> bytes:
        """Execute one request. `answer` is False if no client waits for the response."""
        auth = self._auth
        if kind == kinds.AUTHENTICATE:
            return self.authenticate(cast(InternalAuthenticateRequest, request), index, answer)
        change = _CHANGES.get(kind)
        if change is None:
            return b""
        if auth.enabled:
            error = auth.admin_error(info)
            if error is not None:
                raise error
        change(auth, request)
        return self._header()

    def authenticate(self, request: InternalAuthenticateRequest, index: int, answer: bool) -> bytes:
        """Create a token for a user whose password has been checked. Raises RpcError."""
        token = self._auth.authenticate(request.name, request.simple_token, index)
        if not answer:
            return b""
        # A JWT is not derived from the entry. Only the member that received the request signs one.
        token = token or self._tokens.sign(request.name, self._auth.revision)
        return self._header() + bytes_field(2, token.encode())
