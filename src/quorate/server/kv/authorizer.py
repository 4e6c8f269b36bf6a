"""Who may do what, asked for a call; everybody everything while authentication is disabled.

Entries of the log are checked when they are applied, by the `state_machine`; here are the checks that need no entry.
"""

from __future__ import annotations

from quorate import errors
from quorate.auth.access import Access
from quorate.auth.store import NOBODY, AuthInfo, AuthStore
from quorate.errors import RpcError
from quorate.interfaces import Completion
from quorate.lease.lessor import Lease, Lessor
from quorate.proto.rpc_pb2 import TxnRequest
from quorate.server.kv.permissions import Permissions


class Authorizer:
    """Every method returns why the call must not be served, or None."""

    def __init__(self, auth: AuthStore, access: Access, lessor: Lessor) -> None:
        self._auth = auth
        self._access = access
        self._permissions = Permissions(auth, lessor)

    def _asker(self, call: Completion) -> AuthInfo | RpcError | None:
        """Return who asks, an error when the call does not tell, or None while everybody may do everything."""
        return self._access.authenticated_user(call) if self._auth.enabled else None

    def call_error(self, need: int, call: Completion) -> RpcError | None:
        """Ask for a call that needs a user or the root role (auth.access.NEEDS_...)."""
        return self._access.refusal(need, call) if self._auth.enabled else None

    def read_error(self, call: Completion, key: bytes, end: bytes) -> RpcError | None:
        who = self._asker(call)
        if who is None or isinstance(who, RpcError):
            return who
        return self._auth.read_error(who, key, end) or self.changed(who.revision)

    def revision(self) -> int:
        """Return the revision of users and roles, 0 while everybody may do everything: `changed` takes it later."""
        return self._auth.revision if self._auth.enabled else 0

    def changed(self, revision: int) -> RpcError | None:
        """Return what is said at the end of a read that was permitted at another revision of users and roles."""
        return errors.AUTH_OLD_REVISION if revision not in (0, self._auth.revision) else None

    def txn_error(self, call: Completion, request: TxnRequest) -> RpcError | None:
        """Ask for a transaction that is answered without the log."""
        who = self._asker(call)
        if who is None or isinstance(who, RpcError):
            return who
        return self._permissions.txn_error(who, request) or self.changed(who.revision)

    def lease_error(self, call: Completion, lease_id: int) -> RpcError | None:
        """Ask for keeping a lease alive."""
        who = self._asker(call)
        if who is None or isinstance(who, RpcError):
            return who
        return errors.USER_EMPTY if who is NOBODY else self._permissions.lease_error(who, lease_id)

    def lease_keys_error(self, call: Completion, leases: list[Lease]) -> RpcError | None:
        who = self._asker(call)
        if who is None or isinstance(who, RpcError):
            return who
        return errors.USER_EMPTY if who is NOBODY else self._permissions.lease_keys_error(who, leases)
