"""The leader's side of the protocol in `agent`: one round of polls to all members.

A round ends when all members have responded, or at its deadline. Later responses are not part of it. A member whose
previous poll is still in flight is skipped, so an unreachable member does not slow down the rounds.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from google.protobuf.message import DecodeError

from quorate.proto.autopilot_peer_pb2 import GrowthDecision, MemberReport, Poll, Verdict
from quorate.sched.supervisor import Part
from quorate.server.autopilot.agent import Agent
from quorate.server.shared.alarm import NOSPACE
from quorate.server.shared.components import ServerComponents


@dataclass
class Round:
    """The members' responses to one round of polls."""

    term: int
    started_ns: int
    alarms: list[int]  # the IDs in the NOSPACE alarms that were raised before the round began
    reports: dict[int, MemberReport] = field(default_factory=dict)
    upstream: list[int] = field(default_factory=list)  # the members that do not know the route
    waiting: set[int] = field(default_factory=set)
    old_commit: int = 0  # a member that keeps up had applied this index when the round began
    down: list[int] = field(default_factory=list)  # under NOSPACE: the members that autopilot does not wait for

    def leave_out(self, down: list[int]) -> None:
        """Ignore members that take no part in Raft, even if they still respond to polls."""
        self.down = down
        self.reports = {each: report for each, report in self.reports.items() if each not in down}
        self.upstream = [each for each in self.upstream if each not in down]

    def responded(self, member_id: int) -> bool:
        return member_id in self.reports or member_id in self.upstream

    def compacting(self, compact_rev: int) -> bool:
        """Return whether some member's sizes do not show the effect of the compaction at `compact_rev` yet."""
        return any(each.compacting or each.compact_revision < compact_rev for each in self.reports.values())


def send_empty_polls(components: ServerComponents, term: int) -> None:
    """Stand in for the rounds while they are down after a bug.

    New members then keep waiting for their comparison, instead of taking the leader for one that does not compare.
    Prefix limits end, because nothing could lift them.
    """
    for member_id in components.cluster.members:
        if member_id != components.member_id:
            poll = Poll(term=term, verdict=Verdict(), growth=GrowthDecision())
            poll.cluster_id, poll.member_id = components.cluster.cluster_id, member_id
            limit_ns = components.config.request_timeout_ns
            components.transport.poll_member(member_id, poll.SerializeToString(), limit_ns, lambda _status, _body: None)


class Poller:
    """Runs one round at a time, and passes it to `then` when it ends.

    `on_response` gets the outcome of each poll of another member, even after the round has ended. `verdict`
    returns the verdict for a member's poll, and `growth` the decision about prefixes.
    """

    def __init__(
        self,
        components: ServerComponents,
        part: Part,
        agent: Agent,
        then: Callable[[Round], None],
        on_response: Callable[[Round, int, MemberReport | None], None],
        verdict: Callable[[int], Verdict],
        growth: Callable[[], GrowthDecision | None],
    ) -> None:
        self.round: Round | None = None  # in progress
        self._components = components
        self._part = part
        self._agent = agent
        self._then = then
        self._on_response = on_response
        self._verdict = verdict
        self._growth = growth
        self._in_flight: set[int] = set()

    def begin(self, term: int, nonces: dict[int, int], old_commit: int) -> None:
        """Poll all members. Those with a nonce, given by member ID, are commanded to defragment."""
        components = self._components
        alarms = [member_id for _, member_id in components.alarms.list(NOSPACE)]
        members = [each.id for each in components.cluster.member_list() if each.id not in self._in_flight]
        now_ns = components.loop.monotonic_ns()
        current = self.round = Round(term, now_ns, alarms, waiting=set(members), old_commit=old_commit)
        for member_id in members:
            poll = Poll(
                cluster_id=components.cluster.cluster_id,
                member_id=member_id,
                term=term,
                ticket=nonces.get(member_id, 0),
                last_move=self._agent.moves.latest(now_ns),
                verdict=self._verdict(member_id),
                growth=self._growth(),
            )
            if member_id == components.member_id:
                self._note(current, member_id, self._agent.receive(poll))
            else:
                self._in_flight.add(member_id)
                then = self._part.guard(partial(self._responded, current, member_id))
                components.transport.poll_member(
                    member_id, poll.SerializeToString(), components.config.request_timeout_ns, then
                )

    def _responded(self, current: Round, member_id: int, status: int, body: bytes) -> None:
        self._in_flight.discard(member_id)
        if status == 404:
            current.upstream.append(member_id)
        try:
            report = MemberReport.FromString(body) if status == 200 else None
        except DecodeError:
            report = None
        if report is not None and report.member_id != member_id:
            report = None
        self._on_response(current, member_id, report)
        self._note(current, member_id, report)

    def _note(self, current: Round, member_id: int, report: MemberReport | None) -> None:
        if current is not self.round:
            return
        if report is not None:
            current.reports[member_id] = report
        current.waiting.discard(member_id)
        if not current.waiting:
            self.end()

    def end(self) -> None:
        """End the round in progress, if any."""
        current, self.round = self.round, None
        if current is not None:
            self._then(current)
