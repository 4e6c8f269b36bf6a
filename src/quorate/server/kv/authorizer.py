"""Permission checks for client calls. While authentication is disabled, everything is allowed.

These checks need no Raft entry. Entries are checked when they are applied, by `apply.state_machine`.
"""

from collections.abc import Callable

from quorate import errors
from quorate.auth.access import Access
from quorate.auth.store import NOBODY, AuthInfo, AuthStore
from quorate.errors import RpcError
from quorate.interfaces import Completion
from quorate.lease.lessor import Lease, Lessor
from quorate.proto.rpc_pb2 import TxnRequest
from quorate.server.kv.permissions import Permissions


class Authorizer:
    """Each check returns the error that refuses the call, or None."""

    def __init__(self, auth: AuthStore, access: Access, lessor: Lessor) -> None:
        self._auth = auth
        self._access = access
        self._permissions = Permissions(auth, lessor)
        self.on_refused: Callable[[Completion, object, RpcError], None] | None = None  # called by `call_error`

    def _user(self, call: Completion) -> AuthInfo | RpcError | None:
        """Return the call's user, an error if its credentials are invalid, or None if authentication is disabled."""
        return self._access.authenticated_user(call) if self._auth.enabled else None

    def call_error(self, need: int, call: Completion, request: object = None) -> RpcError | None:
        """Check a call that needs a user or the root role (auth.needs.NEEDS_...). `request` is for the audit log."""
        error = self._access.refusal(need, call) if self._auth.enabled else None
        if error is not None and self.on_refused is not None:
            self.on_refused(call, request, error)
        return error

    def read_error(self, call: Completion, key: bytes, end: bytes) -> RpcError | None:
        user = self._user(call)
        if user is None or isinstance(user, RpcError):
            return user
        return self._auth.read_error(user, key, end) or self.changed(user.revision)

    def revision(self) -> int:
        """Return the auth revision to pass to `changed` later, or 0 if authentication is disabled."""
        return self._auth.revision if self._auth.enabled else 0

    def changed(self, revision: int) -> RpcError | None:
        """Return AUTH_OLD_REVISION if users or roles have changed since a read was permitted at `revision`."""
        return errors.AUTH_OLD_REVISION if revision not in (0, self._auth.revision) else None

    def txn_error(self, call: Completion, request: TxnRequest) -> RpcError | None:
        """Check a transaction that is answered without a Raft entry."""
        user = self._user(call)
        if user is None or isinstance(user, RpcError):
            return user
        return self._permissions.txn_error(user, request) or self.changed(user.revision)

    def lease_error(self, call: Completion, lease_id: int) -> RpcError | None:
        """Check a lease keepalive."""
        user = self._user(call)
        if user is None or isinstance(user, RpcError):
            return user
        return errors.USER_EMPTY if user is NOBODY else self._permissions.lease_error(user, lease_id)

    def lease_keys_error(self, call: Completion, leases: list[Lease]) -> RpcError | None:
        user = self._user(call)
        if user is None or isinstance(user, RpcError):
            return user
        return errors.USER_EMPTY if user is NOBODY else self._permissions.lease_keys_error(user, leases)
