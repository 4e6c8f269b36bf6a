"""Requests that only the leader can answer: whoever leads is asked, again and again until it has answered.

While nobody leads they wait, as etcd's do: clients give a lease up when they are told that there is no leader. One that
is on its way when the leader changes goes to the new one, too, and the former one's answer does not count any more.
Thousands may wait: one timer serves them all, and a new leader is asked AT_ONCE of them in a turn.
Source: etcd's server/etcdserver/v3_server.go (LeaseRenew, LeaseTimeToLive, waitLeader) and server.go (PromoteMember).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.errors import NO_LEADER, STOPPED, TIMEOUT, RpcError
from quorate.interfaces import Loop
from quorate.sched.scheduler import CONSENSUS
from quorate.server.consensus.raft_loop import RaftLoop

RETRY_NS: Final = 50_000_000
AT_ONCE: Final = 100
_ALWAYS: Final = 1 << 62

Counts = Callable[[bool], bool]


class LeaderRequest:
    """One such request.

    `here` answers it as the leader. `there` asks another member, which may take so many nanoseconds, and tells by
    `Counts` whether its answer is final, or another one is to be asked for; False: it does not count. `fail` gives up.
    """

    def __init__(
        self, here: Callable[[], None], there: Callable[[int, int, Counts], None], fail: Callable[[RpcError], None]
    ) -> None:
        self.here = here
        self.there = there
        self.fail = fail
        self.deadline_ns = 0
        self.asked = 0  # the member whose answer is due, 0 when none is


class LeaderRequests:
    """Finds the leader for requests; `limit_ns` is how long one may take."""

    def __init__(self, loop: Loop, raft: RaftLoop, limit_ns: int) -> None:
        self._loop = loop
        self._raft = raft
        self._limit_ns = limit_ns
        self._away: dict[LeaderRequest, None] = {}  # those that another member was asked
        self._waiting: list[LeaderRequest] = []  # until somebody leads, or the next round
        self._due: deque[LeaderRequest] = deque()
        self._armed = False
        self._stopped = False

    def ask(self, request: LeaderRequest) -> None:
        request.deadline_ns = self._loop.monotonic_ns() + self._limit_ns
        self._resume(request)

    def _counts(self, request: LeaderRequest, leader_id: int, final: bool) -> bool:
        """Tell whether a member's answer counts, and ask again if it is not final."""
        if request.asked != leader_id:
            return False
        request.asked = 0
        del self._away[request]
        if not final:
            self._again(request)
        return final

    def leader_changed(self) -> None:
        """Ask the new leader what waits, and what is on its way to the former one."""
        self._loop.soon(self._follow)

    def _follow(self) -> None:
        leader = self._raft.leader
        if leader == 0:
            return
        late = [request for request in self._away if request.asked != leader]
        for request in late:
            request.asked = 0
            del self._away[request]
        waiting = self._waiting
        self._waiting = []
        self._take_up(late + waiting)

    def _take_up(self, requests: list[LeaderRequest]) -> None:
        if requests and not self._due:
            self._loop.scheduler.submit(CONSENSUS, self._next)
        self._due.extend(requests)

    def _next(self) -> None:
        for _ in range(min(AT_ONCE, len(self._due))):
            self._resume(self._due.popleft())
        if self._due:
            self._loop.scheduler.submit(CONSENSUS, self._next)

    def _resume(self, request: LeaderRequest) -> None:
        """Ask whoever leads now."""
        leader = self._raft.leader
        if self._over():
            request.fail(STOPPED)
        elif self._raft.leading:
            request.here()
        elif leader == 0:
            self._again(request)
        else:
            request.asked = leader
            self._away[request] = None
            limit_ns = request.deadline_ns - self._loop.monotonic_ns()
            request.there(leader, limit_ns, partial(self._counts, request, leader))

    def _again(self, request: LeaderRequest) -> None:
        """Ask again in a moment, or when somebody leads: there was no answer."""
        if self._loop.monotonic_ns() + RETRY_NS >= request.deadline_ns:
            request.fail(NO_LEADER if self._raft.leader == 0 else TIMEOUT)
            return
        self._waiting.append(request)
        self._arm()

    def _arm(self) -> None:
        if self._waiting and not self._armed:
            self._armed = True
            self._loop.later(RETRY_NS, self._round)

    def _round(self) -> None:
        """Take up what waits if somebody leads, else what has no time left."""
        self._armed = False
        waiting = self._waiting
        last_ns = _ALWAYS if self._raft.leader != 0 or self._over() else self._loop.monotonic_ns() + RETRY_NS
        self._waiting = [request for request in waiting if request.deadline_ns > last_ns]
        self._take_up([request for request in waiting if request.deadline_ns <= last_ns])
        self._arm()

    def _over(self) -> bool:
        return self._stopped or self._raft.dead

    def stop(self) -> None:
        """Ask no more: what waits fails the next time that it would ask."""
        self._stopped = True
