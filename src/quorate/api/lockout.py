"""Ends the Watch and Observe streams that have lost access. It is idle unless users or roles change.

Such a stream gets no more data from the moment of the change (`permit`). It ends after the grace period of
`auth.revocations`, or at the next sweep if only its user's password has changed.

If a Watch stream still has a permitted watch, and is not a proxy's, only its denied watches are canceled. Any other
stream ends with the error of a stopping member, so its client reconnects, and each of its watches is checked again.
That takes at most GRACE_NS + _PAUSE_NS + _CATCH_UP_NS + _LINGER_NS, which is 13 s, and the time of the sweep.
"""

from collections.abc import Iterator
from typing import Final

from quorate import errors
from quorate.api.permit import CANCELED_SOME, END, END_LATER, OPEN, Permit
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


class Lockout(Job):
    """Runs the sweeps of one member, in time slices."""

    def __init__(self, server: Server) -> None:
        self.client = ""
        self.revocations = Revocations(server.auth)
        self._server = server
        self._sweep: Iterator[None] = iter([])
        self._scheduled = False
        self._log_throttle = Throttle(GRACE_NS)

    def revoked(self, user: str, grants: list[KeyRange]) -> None:
        """Handle `AuthStore.on_revoked`."""
        if self._server.auth.enabled:
            self.revocations.revoke(self._server.loop.monotonic_ns(), user, grants)
            self._schedule()

    def password_changed(self, user: str) -> None:
        """Handle `AuthStore.on_password`."""
        self.revocations.recheck(user)
        self._schedule()

    def enabled(self) -> None:
        """Handle `AuthStore.on_enabled`."""
        for permit in self.revocations.streams(""):
            if isinstance(permit, Permit):
                permit.identify()
        self.revocations.revoke_all(self._server.loop.monotonic_ns())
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
        for found in self.revocations.sweep(now_ns):
            if found is not None:
                permit, readable = found
                assert isinstance(permit, Permit)
                outcome = OPEN
                for each in permit.enforce(readable):
                    outcome = max(outcome, each)
                    yield None
                if outcome != OPEN and not permit.call.ended:
                    self._conclude(permit, outcome)
            yield None

    def _conclude(self, permit: Permit, outcome: int) -> None:
        call = permit.call
        if outcome != CANCELED_SOME:
            permit.close()
        if self._log_throttle.allows(self._server.loop.monotonic_ns(), permit.user):
            action = "canceling watches" if outcome == CANCELED_SOME else "ending streams"
            text = f"{action} because {self._reason(permit)}"
            self._server.log.warn("api/lockout.py", text, user_name=permit.user, remote=call.peer())
        if outcome == END_LATER:
            self._server.loop.later(_LINGER_NS, lambda: _abort(call))
        elif outcome == END:
            _abort(call)

    def _reason(self, permit: Permit) -> str:
        if not permit.user:
            return "they began before authentication was enabled; their clients must log in"
        if permit.is_logged_out() and self._server.auth.stored_password(permit.user) is not None:
            return "their user's password has changed; their clients must log in again"
        return "their user has lost the permission to read their keys"


def _abort(call: ServerCall) -> None:
    if not call.ended:
        call.guarded(call.abort)(errors.STOPPED)
