"""A running member's part: it answers with its report and, as the leader, admits empty members and promotes learners.

The leader takes one step at a time and keeps no plan. A joiner asks until it is listed, so a new leader just continues.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from quorate import errors
from quorate.auto_membership.calls import PATH, ask_all, serve_report
from quorate.auto_membership.decisions import Action, Reports, decide_admission, is_ready, urls_to_confirm
from quorate.auto_membership.report import RUNNING, Report
from quorate.base.promotion_mark import wants_promotion
from quorate.base.units import MILLISECOND
from quorate.errors import RpcError
from quorate.membership.member import Member, hex_id
from quorate.peer.exchange import Dialer
from quorate.server.core import Server
from quorate.wire.web import HttpHandler, HttpReply, HttpRequest

STEP_NS: Final = 250 * MILLISECOND
JOINERS_MAX: Final = 32
CALLER: Final = "auto_membership/admission.py"


class Admission(HttpHandler):
    """Serves /auto-membership, and passes other requests to `others`. It works until the server stops."""

    def __init__(self, server: Server, dialer: Dialer, others: HttpHandler) -> None:
        self._server = server
        self._dialer = dialer
        self._others = others
        self._joiners: dict[int, Report] = {}  # in order of arrival, so that one who is refused delays no other
        self._refusals: dict[int, str] = {}
        self._next(self._admit)

    def handle(self, request: HttpRequest, reply: HttpReply) -> None:
        """Answer a request on the peer port."""
        if request.path() == PATH.encode():
            serve_report(request, reply, self._answer)
        else:
            self._others.handle(request, reply)

    def _answer(self, caller: Report) -> Report:
        server = self._server
        if caller.joining and caller.cluster_id == server.cluster_id and len(self._joiners) < JOINERS_MAX:
            self._joiners[caller.member_id] = caller
        return Report(
            RUNNING,
            server.config.name,
            member_id=server.member_id,
            cluster_id=server.cluster_id,
            note=self._refusals.get(caller.member_id, ""),
            members=server.cluster.member_list(),
            leading=server.raft.leading,
            ready=server.members.published,
            caller_removed=caller.member_id in server.cluster.removed,
        )

    def _next(self, step: Callable[[], None]) -> None:
        if not self._server.raft.stopping:
            self._server.loop.later(STEP_NS, step)

    def _leads(self) -> bool:
        return self._server.raft.leading and not self._server.raft.stopping

    def _ask(self, urls: list[str], then: Callable[[Reports], None]) -> None:
        ask_all(self._server.loop, self._dialer, urls, Report(RUNNING), then)

    # -- Joiners

    def _admit(self) -> None:
        joiner = self._joiners.pop(next(iter(self._joiners), 0), None)
        if joiner is None or not self._leads():
            self._next(self._check_learners)
            return

        def confirm() -> None:
            self._ask(urls_to_confirm(joiner, self._server.cluster.member_list()), partial(self._change, joiner))

        # A linearizable read shows that there is a quorum, and that the member list is current.
        self._server.reads.when_current(confirm, lambda error: self._end(joiner, error.text))

    def _change(self, joiner: Report, reports: Reports) -> None:
        server = self._server
        members = server.cluster.member_list()
        decision = decide_admission(joiner, members, server.config.max_learners, reports)

        def changed(text: str, member_id: int, error: RpcError | None) -> None:
            if error is None:
                server.log.info(CALLER, text, name=joiner.name, member_id=hex_id(member_id))
            unhealthy = "too few voters have been connected for the last 5 seconds; start any that are down"
            self._end(joiner, "" if error is None else unhealthy if error is errors.UNHEALTHY else error.text)

        if decision.action is Action.WAIT or not self._leads():
            self._end(joiner, decision.reason)
        elif decision.action is Action.REMOVE:
            text = "removed a member that has lost its data"
            server.members.remove(decision.member_id, partial(changed, text, decision.member_id))
        else:
            learner = Member(joiner.member_id, joiner.peer_urls, joiner.name, is_learner=True)
            server.members.add_member(learner, partial(changed, "added an empty member as a learner", learner.id))

    def _end(self, joiner: Report, refusal: str) -> None:
        if len(self._refusals) >= JOINERS_MAX:
            self._refusals.clear()
        self._refusals[joiner.member_id] = refusal
        self._next(self._check_learners)

    # -- Learners

    def _check_learners(self) -> None:
        members = self._server.cluster.member_list() if self._leads() else []
        learners = [member for member in members if member.is_learner and wants_promotion(member.id)]
        self._ask([url for learner in learners for url in learner.peer_urls], partial(self._promote, learners))

    def _promote(self, learners: list[Member], reports: Reports) -> None:
        learner = next((each for each in learners if is_ready(each, reports)), None)
        if learner is None or not self._leads():
            self._next(self._admit)
            return

        def promoted(error: RpcError | None) -> None:
            if error is None:
                self._server.log.info(CALLER, "promoted a learner", name=learner.name, member_id=hex_id(learner.id))
            self._next(self._admit)

        self._server.members.promote(learner.id, promoted)
