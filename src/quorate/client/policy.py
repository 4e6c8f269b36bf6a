"""When a call may be sent again. The asyncio channel and the plain one that etcdctl uses share these rules."""

from __future__ import annotations

import time

from quorate import errors
from quorate.errors import RpcError
from quorate.sched.limits import Limits

GRACE_S = 1.0  # how long cleanup waits for an unresponsive server
BACKOFF_FIRST_S = 0.025
BACKOFF_MAX_S = 1.0
KEEPALIVE_NS = 10_000_000_000
KEEPALIVE_TIMEOUT_NS = 6_000_000_000
NEARLY_OVER_S = 0.5
LOGINS_MAX = 2  # per call: enough to survive a concurrent change of users, without looping forever
BREAKS = (errors.UNAVAILABLE, errors.INTERNAL, errors.UNKNOWN, errors.CANCELED, errors.RESOURCE_EXHAUSTED)
STALE_CREDENTIALS = (
    errors.INVALID_AUTH_TOKEN.text,
    errors.AUTH_OLD_REVISION.text,
    errors.USER_EMPTY.text,  # authentication was disabled when the client asked for a token
    "auth: invalid auth token",  # the wording of maintenance calls
    "auth: revision of auth store is old",
    "auth: user name is empty",
)


_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


def clock_s() -> float:
    """Return the time for lease expiry. Like the server's clock, it keeps running while this machine is suspended."""
    return time.clock_gettime(_CLOCK)


def backoff_s(attempt: int) -> float:
    """Return the delay before retry number `attempt`, counted from 0. Callers add their own jitter."""
    return min(BACKOFF_MAX_S, BACKOFF_FIRST_S * (1 << min(attempt, 10)))


def may_retry(error: RpcError, read: bool) -> bool:
    """Tell whether another connection may be given the same request, although this one may have done it."""
    return read and error.code == errors.UNAVAILABLE


def from_learner(error: RpcError) -> bool:
    """Tell whether a learner has refused a call, which members that vote may take. It has done nothing for it."""
    return error.text == errors.NOT_SUPPORTED_FOR_LEARNER.text


def gave_up(error: RpcError, left_s: float) -> bool:
    """Tell whether a server has found no leader for a request within its own limit, and so has done nothing.

    `left_s` is what is left of the caller's time: shortly before its end that may be what has ended the call.
    """
    return error.code == errors.DEADLINE_EXCEEDED and left_s > NEARLY_OVER_S


def can_resume_watch(error: RpcError) -> bool:
    """Tell whether a watch can resume on a new stream after this error. An oversized response would only recur."""
    return error.code in BREAKS and "larger than max" not in error.text


def stale_credentials(error: RpcError) -> bool:
    """Tell whether the server requires a new token. If so, it did not execute the request."""
    return error.text in STALE_CREDENTIALS


def stale_reason(reason: str) -> bool:
    """Tell whether the cancel reason of a watch means that the server requires a new token."""
    return any(text in reason for text in STALE_CREDENTIALS)


def users_changed(error: RpcError) -> bool:
    """Tell whether users changed under a call, which then did nothing: who has no token just makes it again."""
    return error.text == errors.AUTH_OLD_REVISION.text


def client_limits(
    keepalive_ns: int = KEEPALIVE_NS,
    keepalive_timeout_ns: int = KEEPALIVE_TIMEOUT_NS,
    max_receive_bytes: int = 2**31 - 1,
) -> Limits:
    """Return the transport limits of a client: large responses are allowed, and keepalive pings detect silence."""
    limits = Limits(2**31 - 1)
    limits.max_receive_bytes = max_receive_bytes
    limits.max_assembly_bytes = 2**31 - 1
    limits.keepalive_ns = keepalive_ns
    limits.keepalive_timeout_ns = keepalive_timeout_ns
    return limits
