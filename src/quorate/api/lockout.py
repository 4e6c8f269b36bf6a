"""Ends the Watch and Observe streams that `auth.revocations` selects. It is idle unless a permission was revoked.

If a Watch stream still has a permitted watch, and is not a proxy's, only its denied watches are canceled. Any other
stream ends with the error of a stopping member, so its client reconnects, and each of its watches is checked again.
That takes at most GRACE_NS + _PAUSE_NS + _CATCH_UP_NS + _LINGER_NS, which is 13 s, and the time of the sweep.
"""

from collections.abc import Callable, Iterator
from typing import Final

from quorate import errors
from quorate.auth.ranges import KeyRange
from quorate.auth.revocations import GRACE_NS, Revocations
from quorate.base.throttle import Throttle
from quorate.base.units import SECOND
from quorate.errors import RpcError
from quorate.sched.limits import STEP_NS
from quorate.sched.scheduler import DONE, MORE, Job
from quorate.server.core import Server
from quorate.wire.rpc import ServerCall

STEP_CHECKS: Final = 1_000  # a step also ends after STEP_NS
_PAUSE_NS: Final = 1 * SECOND  # between sweeps, so that many revocations share one
_CATCH_UP_NS: Final = 2 * SECOND  # the longest wait for a read index, which a partitioned member never gets
_LINGER_NS: Final = 2 * SECOND  # etcd's gRPC proxy must handle the cancellations before the stream ends

# What becomes of a stream that has a denied range.
END: Final = 0
END_LATER: Final = 1  # after _LINGER_NS
KEEP: Final = 2


class Lockout(Job):
    """Runs the sweeps of one member, in time slices."""

    def __init__(self, server: Server) -> None:
        self.client = ""
        self.revocations = Revocations(server.auth)
        self.on_denied: dict[ServerCall, Callable[[], Iterator[int]]] = {}
        """Handles the watches of a Watch call. Yields END, END_LATER or KEEP after each one; the highest applies."""

        self._server = server
        self._sweep: Iterator[None] = iter([])
        self._scheduled = False
        self._log_throttle = Throttle(GRACE_NS)

    def add(self, call: ServerCall, range_id: int, key: bytes, end: bytes, shared_id: bytes | None = None) -> None:
        """Record a range that a call reads with its user's permission."""
        if self._server.auth.enabled and call.user:  # the member's own backup agent has no user
            self.revocations.add(call, call.user, shared_id, range_id, (key, end))

    def revoked(self, user: str, grants: list[KeyRange]) -> None:
        """Handle `AuthStore.on_revoked`."""
        if self._server.auth.enabled:
            self.revocations.revoke(self._server.loop.monotonic_ns(), user, grants)
            self._schedule()

    def enabled(self) -> None:
        """Handle `AuthStore.on_enabled`."""
        self.revocations.recheck(self._server.loop.monotonic_ns())
        self._schedule()

    def _schedule(self) -> None:
        if not self._scheduled and self.revocations.is_pending():
            self._scheduled = True
            self._server.loop.later(_PAUSE_NS, self._catch_up)

    def _catch_up(self) -> None:
        """Begin a sweep after a read index, because a member that was stalled may have yet to apply a new grant."""
        loop = self._server.loop
        begun = False

        def begin(_error: RpcError | None = None) -> None:
            nonlocal begun
            if not begun:
                begun = True
                self._sweep = self._end_streams(loop.monotonic_ns())
                loop.scheduler.add(self)

        if self.revocations.is_due(loop.monotonic_ns()):
            loop.later(_CATCH_UP_NS, begin)
            self._server.reads.linearizable(begin)
        else:
            loop.later(_PAUSE_NS, self._catch_up)

    def step(self) -> int:
        loop = self._server.loop
        end_ns = loop.monotonic_ns() + STEP_NS
        for checks, _ in enumerate(self._sweep):
            if checks >= STEP_CHECKS or loop.monotonic_ns() >= end_ns:
                return MORE
        self._scheduled = False
        self._schedule()
        return DONE

    def _end_streams(self, now_ns: int) -> Iterator[None]:
        for call in self.revocations.sweep(now_ns):
            if isinstance(call, ServerCall):
                outcome = END
                if call in self.on_denied:
                    for each in self.on_denied[call]():
                        outcome = max(outcome, each)
                        yield None
                self._conclude(call, outcome)
            yield None

    def _conclude(self, call: ServerCall, outcome: int) -> None:
        if outcome != KEEP:
            self.revocations.close(call)
        if call.ended:
            return
        if self._log_throttle.allows(self._server.loop.monotonic_ns(), call.user):
            action = "canceling watches" if outcome == KEEP else "ending streams"
            text = f"{action} because their user has lost the permission to read their keys"
            self._server.log.warn("api/lockout.py", text, user_name=call.user, remote=call.peer())
        if outcome == END_LATER:
            self._server.loop.later(_LINGER_NS, lambda: _abort(call))
        elif outcome == END:
            _abort(call)


def _abort(call: ServerCall) -> None:
    if not call.ended:
        call.guarded(call.abort)(errors.STOPPED)
