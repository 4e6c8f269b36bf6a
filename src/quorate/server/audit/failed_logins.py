"""Reports failed logins to the server log and the audit log.

bcrypt limits how fast new guesses can cause records. Nothing slows a guess that the cache refuses, so those are counted
by user, and reported once per period.
"""

from collections.abc import Callable
from typing import Final

from quorate.base.units import SECOND
from quorate.errors import AUTH_FAILED, RpcError
from quorate.interfaces import Log, Loop
from quorate.server.audit.recorder import UNTRUSTED_MAX, Recorder
from quorate.wire.rpc import ServerCall

PERIOD_NS: Final = 10 * SECOND
USERS_MAX: Final = 10  # per period; the repeats of further users share a record without a user

_CALLER: Final = "etcdserver/v3_server.go"
_TEXT: Final = "invalid authentication was requested"


class _Repeats:
    """The number of one user's repeated guesses in this period, and the client of the last one."""

    def __init__(self) -> None:
        self.count = 0
        self.client = ""
        self.cert: str | None = None


class FailedLogins:
    """The failed logins of one member. `audit` returns its audit log, if it has one."""

    def __init__(self, loop: Loop, log: Log, audit: Callable[[], Recorder | None]) -> None:
        self._loop = loop
        self._log = log
        self._audit = audit
        self._repeats: dict[str, _Repeats] = {}  # by user

    def report(self, call: ServerCall, name: str, error: RpcError) -> None:
        """Report a failed login at once."""
        self._log.warn(_CALLER, _TEXT, user=name, error=error.text)
        audit = self._audit()
        if audit is not None:
            audit.run(audit.failed_login, call, name, error)

    def count(self, call: ServerCall, name: str) -> None:
        """Count a login that the cache has refused."""
        if not self._repeats:
            self._loop.later(PERIOD_NS, self.flush)
        name = name[: UNTRUSTED_MAX + 1]  # enough for the audit log to mark it as truncated
        if name not in self._repeats and len(self._repeats) >= USERS_MAX:
            name = ""
        repeats = self._repeats.get(name)
        if repeats is None:
            repeats = self._repeats[name] = _Repeats()
        repeats.count += 1
        repeats.client, repeats.cert = call.peer(), call.common_name() or call.gateway_cert

    def flush(self) -> None:
        """Report the logins that have been counted."""
        counted, self._repeats = self._repeats, {}
        audit = self._audit()
        for name, each in counted.items():
            self._log.warn(_CALLER, _TEXT, user=name, error=AUTH_FAILED.text, client=each.client, count=each.count)
            if audit is not None:
                audit.run(audit.repeated_logins, name, each.client, each.cert, each.count)
