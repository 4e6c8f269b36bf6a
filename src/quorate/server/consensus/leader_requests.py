"""Forwards requests that only the leader can serve, and retries them until it responds or they time out.

While there is no leader the requests wait, as in etcd, because clients abandon a lease if they get "no leader". If the
leader changes while a request is in flight, the request is sent to the new leader and the old leader's response is
ignored. Thousands of requests may wait, so they share one timer, and a new leader gets `leader_requests` of them per
iteration.

Source: etcd's server/etcdserver/v3_server.go (LeaseRenew, LeaseTimeToLive, waitLeader) and server.go (PromoteMember).
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.errors import NO_LEADER, STOPPED, TIMEOUT, RpcError
from quorate.sched.scheduler import CONSENSUS
from quorate.sched.thresholds import thresholds
from quorate.server.consensus.raft_loop import RaftLoop
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.state import DRAINING

RETRY_NS: Final = 50_000_000
_ALWAYS: Final = 1 << 62

Counts = Callable[[bool], bool]


class LeaderRequest:
    """One request for the leader.

    `here()` serves it if this member is the leader. `there(leader_id, timeout_ns, counts)` forwards it, and calls
    `counts(final)` with whether the response is final or needs a retry. If that returns False, the response must be
    ignored. `fail(error)` ends the request.
    """

    def __init__(
        self, here: Callable[[], None], there: Callable[[int, int, Counts], None], fail: Callable[[RpcError], None]
    ) -> None:
        self.here = here
        self.there = there
        self.fail = fail
        self.deadline_ns = 0
        self.asked = 0  # the member whose response is expected, or 0


class LeaderRequests:
    """Routes requests to the leader."""

    def __init__(self, components: ServerComponents, raft: RaftLoop) -> None:
        self._loop = components.loop
        self._member_id = components.member_id
        self._core = components.node.raft  # unlike the Raft loop, it learns of a new leader while the WAL is stalled
        self._raft = raft
        self._state = components.state
        self._limit_ns = components.config.request_timeout_ns
        self._in_flight: dict[LeaderRequest, None] = {}  # forwarded and not yet answered
        self._waiting: list[LeaderRequest] = []  # for a leader, or for the next retry
        self._due: deque[LeaderRequest] = deque()
        self._armed = False

    def ask(self, request: LeaderRequest) -> None:
        request.deadline_ns = self._loop.monotonic_ns() + self._limit_ns
        self._resume(request)

    def _counts(self, request: LeaderRequest, leader_id: int, final: bool) -> bool:
        """Return whether a member's response is to be used. Schedule a retry if it is not final."""
        if request.asked != leader_id:
            return False
        request.asked = 0
        del self._in_flight[request]
        if not final:
            self.retry(request)
        return final

    def leader_changed(self) -> None:
        """Send the waiting requests, and those in flight to the old leader, to the new leader."""
        self._loop.soon(self._follow)

    def _follow(self) -> None:
        leader = self._core.lead
        if leader == 0:
            return
        late = [request for request in self._in_flight if request.asked != leader]
        for request in late:
            request.asked = 0
            del self._in_flight[request]
        waiting = self._waiting
        self._waiting = []
        self._enqueue(late + waiting)

    def _enqueue(self, requests: list[LeaderRequest]) -> None:
        if requests and not self._due:
            self._loop.scheduler.submit(CONSENSUS, self._next)
        self._due.extend(requests)

    def _next(self) -> None:
        for _ in range(min(thresholds().leader_requests, len(self._due))):
            self._resume(self._due.popleft())
        if self._due:
            self._loop.scheduler.submit(CONSENSUS, self._next)

    def _resume(self, request: LeaderRequest) -> None:
        """Send a request to the current leader."""
        leader = self._core.lead
        if self._over():
            request.fail(STOPPED)
        elif self._raft.leads_now():
            request.here()
        elif leader in (0, self._member_id):
            self.retry(request)
        else:
            request.asked = leader
            self._in_flight[request] = None
            limit_ns = request.deadline_ns - self._loop.monotonic_ns()
            request.there(leader, limit_ns, partial(self._counts, request, leader))

    def retry(self, request: LeaderRequest) -> None:
        """Retry shortly, or when there is a leader. Fail the request if its deadline is too close."""
        if self._loop.monotonic_ns() + RETRY_NS >= request.deadline_ns:
            request.fail(NO_LEADER if self._core.lead == 0 else TIMEOUT)
            return
        self._waiting.append(request)
        self._arm()

    def _arm(self) -> None:
        if self._waiting and not self._armed:
            self._armed = True
            self._loop.later(RETRY_NS, self._round)

    def _round(self) -> None:
        """Retry all waiting requests if there is a leader, and otherwise only those about to time out."""
        self._armed = False
        waiting = self._waiting
        last_ns = _ALWAYS if self._core.lead != 0 or self._over() else self._loop.monotonic_ns() + RETRY_NS
        self._waiting = [request for request in waiting if request.deadline_ns > last_ns]
        self._enqueue([request for request in waiting if request.deadline_ns <= last_ns])
        self._arm()

    def _over(self) -> bool:
        return self._state.phase > DRAINING
