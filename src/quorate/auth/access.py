"""Identifies the user of a call.

    metadata "token", else "authorization" (with or without "Bearer ")   -> the token's user
    no token, and client certificate authentication is enabled           -> the certificate's CommonName
    otherwise                                                            -> NOBODY, who has no permissions

This is used only while authentication is enabled. The result is immediate, unless the call has a simple token whose
Raft entry this member has not applied yet. `wait` holds such a call until the entry is applied or the wait times out.
Waiting calls have a memory budget. If it is exceeded, the connection that uses the most loses its newest call.
Source: etcd's server/auth/store.go (AuthInfoFromCtx, AuthInfoFromTLS).
"""

from collections.abc import Callable
from typing import Final

from quorate.auth.needs import NEEDS_ROOT
from quorate.auth.store import NOBODY, AuthInfo, AuthStore
from quorate.auth.tokens import Tokens
from quorate.errors import INVALID_AUTH_TOKEN, USER_EMPTY, RpcError
from quorate.interfaces import Completion
from quorate.sched.budget import Budget
from quorate.sched.limits import TOKEN_WAIT_CALL_BYTES, TOKEN_WAITS_BYTES

_BEARER: Final = b"Bearer "


class TokenCaller(Completion):
    """A caller that presents a token outside gRPC, such as an HTTP client."""

    def __init__(self, token: bytes | None) -> None:
        self._token = token or None

    def metadata(self, name: bytes) -> bytes | None:
        return self._token if name == b"token" else None


class _Waiting:
    """A call whose token names an index that is not applied yet."""

    def __init__(self, index: int, tick: int, peer: str, size: int, resume: Callable[[RpcError | None], None]) -> None:
        self.index = index
        self.tick = tick
        self.peer = peer
        self.size = size
        self.resume = resume


class Access:
    """Identifies the users of calls."""

    def __init__(self, store: AuthStore, tokens: Tokens, budget: Budget, client_cert_auth: bool = False) -> None:
        self._store = store
        self.tokens = tokens
        self._client_cert_auth = client_cert_auth
        self._waiting: list[_Waiting] = []
        self._budget = budget
        self._tick = 0

    def authenticated_user(self, call: Completion) -> AuthInfo | RpcError:
        """Return the user of a call, NOBODY, or INVALID_AUTH_TOKEN."""
        if call.as_root():
            return self._store.root()
        token = token_of(call)
        if token is None:
            return self._certified(call)
        claim = self.tokens.claim(token)
        if claim is None:
            return INVALID_AUTH_TOKEN
        call.identified(claim.username)
        return self._store.info(claim.username) if claim.revision < 0 else AuthInfo(claim.username, claim.revision)

    def _certified(self, call: Completion) -> AuthInfo:
        # Calls from the JSON gateway carry the server's own certificate, which does not identify a user.
        if not self._client_cert_auth or call.metadata(b"grpcgateway-accept") is not None:
            return NOBODY
        name = call.common_name()
        if name is None:
            return NOBODY
        call.identified(name)
        return self._store.info(name)

    def refusal(self, need: int, call: Completion) -> RpcError | None:
        """Return the error for a call that needs a user (NEEDS_USER) or the root role (NEEDS_ROOT); None if allowed."""
        user = self.authenticated_user(call)
        if isinstance(user, RpcError):
            return user
        if need == NEEDS_ROOT:
            return self._store.admin_error(user)
        return USER_EMPTY if user is NOBODY else None

    # -- Tokens whose entry is not applied yet

    def token_index(self, call: Completion, applied_index: int) -> int:
        """Return the index that must be applied before a call's token can be checked, or 0 if it need not wait."""
        token = None if call.as_root() else token_of(call)
        index = 0 if token is None else self.tokens.index_of(token)
        return index if index > applied_index else 0

    def wait(self, index: int, peer: str, size: int, resume: Callable[[RpcError | None], None]) -> None:
        """Call `resume(None)` when the index is applied, `resume(INVALID_AUTH_TOKEN)` when that takes too long.

        If the budget is exceeded, the client with the most waiting bytes loses its last call. `size` is this call's.
        """
        budget, size = self._budget, size + TOKEN_WAIT_CALL_BYTES
        self._waiting.append(_Waiting(index, self._tick, peer, size, resume))
        budget.release(peer, -size)
        # It borrows no more than it has without a memory limit, because `applied` visits every waiting call.
        while budget.used > max(budget.limit, TOKEN_WAITS_BYTES) or not budget.has_room(0):
            most = max(budget.clients, key=budget.clients.__getitem__)
            at = len(self._waiting) - 1
            while self._waiting[at].peer != most:
                at -= 1
            self._end([self._waiting.pop(at)], budget.reject(most))

    def _end(self, calls: list[_Waiting], error: RpcError | None) -> None:
        """Resume calls that have been taken out of `_waiting`."""
        for one in calls:
            self._budget.release(one.peer, one.size)
        for one in calls:
            one.resume(error)

    @property
    def waiting(self) -> bool:
        """Whether any call waits."""
        return bool(self._waiting)

    def applied(self, index: int) -> None:
        """Resume the calls that wait for this index or an earlier one."""
        ready = [one for one in self._waiting if one.index <= index]
        if ready:
            self._waiting = [one for one in self._waiting if one.index > index]
            self._end(ready, None)

    def tick(self, max_wait_ticks: int) -> None:
        """Count a tick: expire tokens, and reject calls that have waited for more than `max_wait_ticks`."""
        self._tick += 1
        self.tokens.expire()
        if self._waiting and self._waiting[0].tick + max_wait_ticks < self._tick:
            late = [one for one in self._waiting if one.tick + max_wait_ticks < self._tick]
            self._waiting = [one for one in self._waiting if one.tick + max_wait_ticks >= self._tick]
            self._end(late, INVALID_AUTH_TOKEN)


def token_of(call: Completion) -> bytes | None:
    """Return the token that came with a call, None when there is none."""
    token = call.metadata(b"token")
    if token is None:
        token = call.metadata(b"authorization")
    return None if token is None else token.removeprefix(_BEARER)
