"""Ends the Watch and Observe streams that `auth.revocations` selects. It is idle unless a permission was revoked.

A stream ends with the error of a stopping member, so its client reconnects, and each of its watches is checked again.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from quorate import errors
from quorate.auth.ranges import KeyRange
from quorate.auth.revocations import GRACE_NS, Revocations
from quorate.base.throttle import Throttle
from quorate.base.units import SECOND
from quorate.sched.limits import STEP_NS
from quorate.sched.scheduler import DONE, MORE, Job
from quorate.server.core import Server
from quorate.wire.rpc import ServerCall

STEP_CHECKS: Final = 1_000  # a step also ends after STEP_NS
_PAUSE_NS: Final = 1 * SECOND  # between sweeps, so that many revocations share one


class Lockout(Job):
    """Runs the sweeps of one member, in time slices."""

    def __init__(self, server: Server) -> None:
        self.client = ""
        self.revocations = Revocations(server.auth)
        self._server = server
        self._sweep: Iterator[object] = iter([])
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

    def _schedule(self) -> None:
        if not self._scheduled and self.revocations.is_pending():
            self._scheduled = True
            self._server.loop.later(_PAUSE_NS, self._begin)

    def _begin(self) -> None:
        self._sweep = self.revocations.sweep(self._server.loop.monotonic_ns())
        self._server.loop.scheduler.add(self)

    def step(self) -> int:
        loop = self._server.loop
        end_ns = loop.monotonic_ns() + STEP_NS
        for checks, call in enumerate(self._sweep):
            if isinstance(call, ServerCall) and not call.ended:
                self._end(call)
            if checks >= STEP_CHECKS or loop.monotonic_ns() >= end_ns:
                return MORE
        self._scheduled = False
        self._schedule()
        return DONE

    def _end(self, call: ServerCall) -> None:
        if self._log_throttle.allows(self._server.loop.monotonic_ns(), call.user):
            text = "ending streams because their user has lost the permission to read their keys"
            self._server.log.warn("v3rpc/watch.go", text, user_name=call.user, remote=call.peer())
        call.guarded(call.abort)(errors.STOPPED)
