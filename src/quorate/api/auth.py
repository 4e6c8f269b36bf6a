"""etcdserverpb.Auth: manages users, roles and permissions, and exchanges passwords for tokens.

    Authenticate   read index -> check the password in the cache or a worker thread -> Raft log -> token;
                   repeated if users or roles have changed meanwhile
    UserAdd, UserChangePassword
                   check for the root role -> hash the password in a worker thread -> Raft log
    other changes  Raft log; the caller's permission is checked when the entry is applied
    UserGet, ...   read index -> respond from memory

Contract: a password never reaches the Raft log or the server log. A caller without the root role is refused before a
password is hashed, because hashing is expensive enough for a denial of service.

Source: etcd's server/etcdserver/api/v3rpc/auth.go and server/etcdserver/v3_server.go.
"""

import base64
from collections.abc import Callable
from typing import Final

from google.protobuf.message import Message

from quorate import errors
from quorate.api.check import Guard, add_raw, add_unary, answer
from quorate.auth.needs import ANONYMOUS, CHECKS_REQUEST, CHECKS_ROOT, CHECKS_TOKEN, NEEDS_ROOT
from quorate.auth.password import MAX_BYTES, REPEATED
from quorate.errors import RpcError
from quorate.proto import rpc_pb2 as pb
from quorate.proto.raft_internal_pb2 import InternalAuthenticateRequest
from quorate.server.audit.origin import OnBehalf
from quorate.server.core import Server
from quorate.server.shared import entry as kinds
from quorate.server.shared.state import DIVERGED, FILES_GONE, SERVING
from quorate.wire.rpc import Router, ServerCall

_CALLER: Final = "etcdserver/v3_server.go"
_TRIES: Final = 16
"""The maximum number of password checks for one login while users or roles keep changing, but its hash does not."""


class AuthService:
    """The Auth service over a server."""

    def __init__(self, server: Server) -> None:
        self._server = server

    def register(self, router: Router, guard: Guard) -> None:
        prefix = "/etcdserverpb.Auth/"

        def change[M: Message](name: str, message: type[M], kind: int) -> None:
            """Add a method whose request goes into the Raft log unchanged."""
            submit = self._server.proposer.submit_auth
            add_raw(
                router,
                guard,
                prefix + name,
                message,
                lambda call, request, raw: submit(kind, request, raw, call),
                need=CHECKS_ROOT,
            )

        change("AuthEnable", pb.AuthEnableRequest, kinds.AUTH_ENABLE)
        change("AuthDisable", pb.AuthDisableRequest, kinds.AUTH_DISABLE)
        change("UserDelete", pb.AuthUserDeleteRequest, kinds.AUTH_USER_DELETE)
        change("UserGrantRole", pb.AuthUserGrantRoleRequest, kinds.AUTH_USER_GRANT_ROLE)
        change("UserRevokeRole", pb.AuthUserRevokeRoleRequest, kinds.AUTH_USER_REVOKE_ROLE)
        change("RoleAdd", pb.AuthRoleAddRequest, kinds.AUTH_ROLE_ADD)
        change("RoleDelete", pb.AuthRoleDeleteRequest, kinds.AUTH_ROLE_DELETE)
        change("RoleGrantPermission", pb.AuthRoleGrantPermissionRequest, kinds.AUTH_ROLE_GRANT_PERMISSION)
        change("RoleRevokePermission", pb.AuthRoleRevokePermissionRequest, kinds.AUTH_ROLE_REVOKE_PERMISSION)
        add_unary(router, guard, prefix + "AuthStatus", pb.AuthStatusRequest, self.status, need=CHECKS_TOKEN)
        add_unary(router, guard, prefix + "Authenticate", pb.AuthenticateRequest, self.authenticate, need=ANONYMOUS)
        add_unary(router, guard, prefix + "UserAdd", pb.AuthUserAddRequest, self.user_add, need=CHECKS_ROOT)
        add_unary(
            router,
            guard,
            prefix + "UserChangePassword",
            pb.AuthUserChangePasswordRequest,
            self.user_change_password,
            need=CHECKS_ROOT,
        )
        add_unary(router, guard, prefix + "UserGet", pb.AuthUserGetRequest, self.user_get, need=CHECKS_REQUEST)
        add_unary(router, guard, prefix + "UserList", pb.AuthUserListRequest, self.user_list, need=CHECKS_ROOT)
        add_unary(router, guard, prefix + "RoleGet", pb.AuthRoleGetRequest, self.role_get, need=CHECKS_REQUEST)
        add_unary(router, guard, prefix + "RoleList", pb.AuthRoleListRequest, self.role_list, need=CHECKS_ROOT)

    # -- Tokens

    def authenticate(self, call: ServerCall, request: pb.AuthenticateRequest) -> None:
        login = _Login(self._server, call, request)
        if _logs_in_locally(self._server):
            login.check(None)
        else:
            self._server.reads.linearizable(call.guarded(login.check))

    # -- Changes with a password

    def user_add(self, call: ServerCall, request: pb.AuthUserAddRequest) -> None:
        if request.options.no_password:
            request.password = ""
            request.hashedPassword = ""
            self._server.proposer.submit_auth(kinds.AUTH_USER_ADD, request, request.SerializeToString(), call)
        else:
            self._hash(kinds.AUTH_USER_ADD, request, call)

    def user_change_password(self, call: ServerCall, request: pb.AuthUserChangePasswordRequest) -> None:
        if not request.password:
            kind = kinds.AUTH_USER_CHANGE_PASSWORD
            self._server.proposer.submit_auth(kind, request, request.SerializeToString(), call)
        else:
            self._hash(kinds.AUTH_USER_CHANGE_PASSWORD, request, call)

    def _hash(
        self, kind: int, request: pb.AuthUserAddRequest | pb.AuthUserChangePasswordRequest, call: ServerCall
    ) -> None:
        refused = self._server.authorizer.call_error(NEEDS_ROOT, call, request)
        if refused is not None:
            call.fail(refused)
            return

        def then(hashed: bytes, error: RpcError | None) -> None:
            if error is not None:
                call.fail(error)
                return
            request.hashedPassword = base64.b64encode(hashed).decode()
            self._server.proposer.submit_auth(kind, request, request.SerializeToString(), call)

        password = request.password
        request.password = ""
        self._server.passwords.hash(password, request.ByteSize(), call, call.guarded(then))

    # -- Queries

    def _query(self, call: ServerCall, query: Callable[[], Message]) -> None:
        """After a read index, respond with what `query` returns, or with the RpcError that it raises."""
        server = self._server
        server.reads.linearizable(answer(call, lambda: server.current_header() + query().SerializeToString()))

    def _query_as_root(self, call: ServerCall, query: Callable[[], Message]) -> None:
        def checked() -> Message:
            refused = self._server.authorizer.call_error(NEEDS_ROOT, call)
            if refused is not None:
                raise refused
            return query()

        self._query(call, checked)

    def status(self, call: ServerCall, _: pb.AuthStatusRequest) -> None:
        """Serve AuthStatus to any caller with a valid token or no token."""
        auth = self._server.auth

        def query() -> Message:
            self._allow(call, lambda _: True)
            return pb.AuthStatusResponse(enabled=auth.enabled, authRevision=auth.revision)

        self._query(call, query)

    def user_list(self, call: ServerCall, _: pb.AuthUserListRequest) -> None:
        auth = self._server.auth
        self._query_as_root(call, lambda: pb.AuthUserListResponse(users=auth.users()))

    def role_list(self, call: ServerCall, _: pb.AuthRoleListRequest) -> None:
        auth = self._server.auth
        self._query_as_root(call, lambda: pb.AuthRoleListResponse(roles=auth.roles()))

    def user_get(self, call: ServerCall, request: pb.AuthUserGetRequest) -> None:
        """Serve UserGet, for root and for the user itself."""
        auth = self._server.auth

        def query() -> Message:
            self._allow(call, lambda username: username == request.name)
            return pb.AuthUserGetResponse(roles=auth.user_roles(request.name))

        self._query(call, query)

    def role_get(self, call: ServerCall, request: pb.AuthRoleGetRequest) -> None:
        """Serve RoleGet, for root and for users who have the role."""
        auth = self._server.auth

        def query() -> Message:
            self._allow(call, lambda username: auth.has_role(username, request.role))
            return pb.AuthRoleGetResponse(perm=auth.role_permissions(request.role))

        self._query(call, query)

    def _allow(self, call: ServerCall, own: Callable[[str], bool]) -> None:
        """Raise etcd's error unless the caller is root or `own` accepts its user name."""
        server = self._server
        if not server.auth.enabled:
            return
        user = server.access.authenticated_user(call)
        if isinstance(user, RpcError):
            raise user
        error = server.auth.admin_error(user)
        if error is not None and not own(user.username):
            raise error


def _logs_in_locally(server: Server) -> bool:
    """Return whether a login must do without Raft, so that an operator can save this member's data."""
    state = server.state
    return state.value == FILES_GONE or (state.value == DIVERGED and state.phase < SERVING)


class _Login(OnBehalf):
    """An Authenticate call in progress."""

    def __init__(self, server: Server, call: ServerCall, request: pb.AuthenticateRequest) -> None:
        super().__init__(call)
        self._server = server
        self._name = request.name
        self._password = request.password[:MAX_BYTES]  # bcrypt ignores the rest
        self._size = request.ByteSize()
        self._revision = 0
        self._tries = 0
        self._hashed = b""  # the stored hash of the last try
        self._response = b""  # of the last try

    def check(self, error: RpcError | None) -> None:
        """Check the password against the user's current hash."""
        if self.call.ended:
            return
        auth = self._server.auth
        try:
            if error is not None:
                raise error
            hashed = auth.password_of(self._name) or self._server.passwords.dummy_hash
        except RpcError as refusal:
            refusal.__traceback__ = None
            if refusal is not errors.AUTH_NOT_ENABLED:
                self._server.failed_logins.report(self.call, self._name, refusal)
            self.call.fail(refusal)
            return
        if not self._name and not self._password:
            # No user has an empty name. This is how doctor and the console ask whether authentication is enabled.
            self.call.fail(errors.AUTH_FAILED)
            return
        if self._tries >= _TRIES and hashed == self._hashed:
            self.call.complete(self._response)
            return
        self._hashed = hashed
        self._revision = auth.revision
        self._tries += 1
        then = self.call.guarded(self._checked)
        self._server.passwords.check(self._password, hashed, self._name, self._size, self.call, then)

    def _checked(self, right: bool, error: RpcError | None) -> None:
        server = self._server
        if error is REPEATED:
            error = errors.AUTH_FAILED
            server.failed_logins.count(self.call, self._name)
        elif error is None and not right:
            error = errors.AUTH_FAILED
            server.failed_logins.report(self.call, self._name, error)
        if error is not None:
            self.call.fail(error)
            return
        request = InternalAuthenticateRequest(name=self._name, simple_token=server.tokens.new_prefix())
        if _logs_in_locally(server):
            self.complete(server.auth_applier.authenticate(request, server.applier.applied_index, True))
        else:
            server.proposer.submit_auth(kinds.AUTHENTICATE, request, request.SerializeToString(), self)

    def complete(self, response: bytes) -> None:
        """Respond with the token, unless users or roles have changed since the password was checked."""
        if self._revision == self._server.auth.revision:
            self.call.complete(response)
        else:
            self._server.log.info(_CALLER, "revision when password checked became stale; retrying")
            self._response = response
            self.check(None)

    def fail(self, error: RpcError) -> None:
        self.call.fail(error)

    def waits(self, now_ns: int) -> None:
        self.call.waits(now_ns)

    def admitted(self, now_ns: int) -> None:
        self.call.admitted(now_ns)

    def runs(self, now_ns: int) -> None:
        self.call.runs(now_ns)
