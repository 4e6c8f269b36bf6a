"""The failover and retry rules of the asyncio client, etcdctl and the gRPC proxy. This module does no I/O.

`Picker` decides which endpoint to use, `Retry` what to do after a failed attempt, and `Silence` whether a member has
stopped responding. The callers dial, send and sleep. etcdctl imports this module, so it must stay cheap to import.
"""

import time
lazy from typing import Any

from quorate import errors
from quorate.client.errors import Unprocessed
from quorate.errors import RpcError
from quorate.sched.limits import Limits

GRACE_S = 1.0  # how long cleanup waits for an unresponsive server
BACKOFF_FIRST_S = 0.025
BACKOFF_MAX_S = 1.0
STAGGER_S = 0.3  # parallel dialing: if an address is silent for this long, the next one is dialed too
FIRST_DIAL_S = 0.25  # sequential dialing: the time that each endpoint gets in the first round
KEEPALIVE_NS = 10_000_000_000
KEEPALIVE_TIMEOUT_NS = 6_000_000_000
NEARLY_OVER_S = 0.5
LOGINS_MAX = 2  # per call: enough to survive a concurrent change of users, without looping forever
NO_RESPONSE = (errors.UNAVAILABLE, errors.DEADLINE_EXCEEDED)  # codes that do not show that a member works
BREAKS = (errors.UNAVAILABLE, errors.INTERNAL, errors.UNKNOWN, errors.CANCELED, errors.RESOURCE_EXHAUSTED)
STALE_CREDENTIALS = (
    errors.INVALID_AUTH_TOKEN.text,
    errors.AUTH_OLD_REVISION.text,
    errors.USER_EMPTY.text,  # authentication was disabled when the client asked for a token
    "auth: invalid auth token",  # the wording of maintenance calls
    "auth: revision of auth store is old",
    "auth: user name is empty",
)
FAIL, LOG_IN, RESEND, FAIL_OVER = "fail", "log in", "resend", "fail over"  # the results of Retry.decide

# A suspension counts for CLOCK_BOOTTIME on Linux, for CLOCK_MONOTONIC on macOS, and for `_clock` on Windows.
_CLOCK = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
if _CLOCK is None:
    from quorate._clock import monotonic


def clock_s() -> float:
    """Return the time for lease expiry. Like the server's clock, it keeps running while this machine is suspended."""
    return monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


def backoff_s(attempt: int) -> float:
    """Return the delay before retry number `attempt`, counted from 0. Callers add their own jitter."""
    return min(BACKOFF_MAX_S, BACKOFF_FIRST_S * (1 << min(attempt, 10)))


class Picker:
    """A ring of endpoints, and the position of the one in use. Endpoints are opaque, and compared with `==`."""

    def __init__(self, endpoints: list[Any], first: int = 0) -> None:
        self.endpoints = endpoints
        self._index = first

    @property
    def current(self) -> Any:
        """The endpoint that is in use, or that will be dialed next."""
        return self.endpoints[self._index]

    def in_order(self) -> list[Any]:
        """Return all endpoints in dialing order, starting with the current one."""
        return self.endpoints[self._index :] + self.endpoints[: self._index]

    def advance(self) -> None:
        """Move on from an endpoint that has failed."""
        self._index = (self._index + 1) % len(self.endpoints)

    def select(self, endpoint: Any) -> None:
        """Record which endpoint accepted a connection. It may have been replaced in the meantime."""
        self._index = self.endpoints.index(endpoint) if endpoint in self.endpoints else 0

    def replace(self, endpoints: list[Any]) -> None:
        self.endpoints = endpoints
        self._index %= len(endpoints)

    def dial_limit_s(self, failures: int, limit_s: float) -> float:
        """Return the timeout of a sequential dial. It starts short, so that a hung member leaves time for others."""
        count = len(self.endpoints)
        return limit_s if count == 1 else min(limit_s, FIRST_DIAL_S * 4.0 ** min(failures // count, 20))

    def learner_refused(self, error: RpcError, endpoint: Any) -> bool:
        """Tell whether a learner rejected a call, without executing it, and there is another endpoint to try."""
        return error.text == errors.NOT_SUPPORTED_FOR_LEARNER.text and self.endpoints != [endpoint]


class Retry:
    """The retry decisions for one call. A write is retried only if the server cannot have executed it."""

    def __init__(self, picker: Picker, read: bool, has_user: bool = False) -> None:
        self._picker = picker
        self._read = read
        self._has_user = has_user
        self._logins = 0
        self.failures = 0  # not counting stale tokens
        self.reason = ""  # the text of the last such failure that was not a timeout

    def decide(self, failure: RpcError | Unprocessed, endpoint: Any, left_s: float = 0.0) -> tuple[RpcError, str]:
        """Return the error of a failed attempt, and the next step. `left_s` is the time until the call's deadline."""
        error = failure.error if isinstance(failure, Unprocessed) else failure
        if self._has_user and stale_credentials(error) and self._logins < LOGINS_MAX:
            self._logins += 1
            return error, LOG_IN
        self.failures += 1
        if error.code != errors.DEADLINE_EXCEEDED:
            self.reason = error.text
        if (
            isinstance(failure, Unprocessed)
            or error.text in (errors.NOT_READY.text, errors.NOT_READY_GO.text)
            or error.text.startswith(errors.WAITING)
            or (self._read and error.code == errors.UNAVAILABLE)
            # Well before the deadline, this is the timeout of the server or a proxy. A write may have been applied.
            or (self._read and error.code == errors.DEADLINE_EXCEEDED and left_s > NEARLY_OVER_S)
            or self._picker.learner_refused(error, endpoint)
        ):
            return error, FAIL_OVER
        # The auth store changed during the call, which did nothing. Without a user, there is no token to renew.
        return error, RESEND if not self._has_user and error.text == errors.AUTH_OLD_REVISION.text else FAIL


class Silence:
    """Detects a hung or partitioned member. A `local` call is one that a member can serve without quorum."""

    def __init__(self) -> None:
        self._since_s: dict[bool, float] = {}  # by `local`: when the first call after the last response was sent

    def sent(self, local: bool, now_s: float) -> None:
        self._since_s.setdefault(local, now_s)

    def responded(self, local: bool) -> None:
        """Record a response. A local one does not show that the member has quorum."""
        self._since_s.pop(True, None)
        self._since_s.pop(local, None)

    def since(self, local: bool, time_s: float) -> bool:
        """Tell whether calls of this kind have been waiting without any response since `time_s`, or longer."""
        return local in self._since_s and self._since_s[local] <= time_s


def can_resume_watch(error: RpcError) -> bool:
    """Tell whether a watch can resume on a new stream after this error. An oversized response would only recur."""
    return error.code in BREAKS and "larger than max" not in error.text


def stale_credentials(error: RpcError) -> bool:
    """Tell whether the server requires a new token. If so, it did not execute the request."""
    return error.text in STALE_CREDENTIALS


def is_denial(reason: str) -> bool:
    """Return whether a watch was canceled for lack of permission. Quorate then sends a compact revision too."""
    return errors.PERMISSION_DENIED_ERROR.text in reason


def stale_reason(reason: str) -> bool:
    """Tell whether the cancel reason of a watch means that the server requires a new token."""
    return any(text in reason for text in STALE_CREDENTIALS)


def client_limits(
    keepalive_ns: int = KEEPALIVE_NS,
    keepalive_timeout_ns: int = KEEPALIVE_TIMEOUT_NS,
    max_receive_bytes: int = 2**31 - 1,
) -> Limits:
    """Return the transport limits of a client: large responses are allowed, and keepalive pings detect silence."""
    limits = Limits(2**31 - 1)
    limits.max_receive_bytes = max_receive_bytes
    limits.keepalive_ns = keepalive_ns
    limits.keepalive_timeout_ns = keepalive_timeout_ns
    return limits
