"""Moves leadership away from a slow leader: feeds `fitness` with the members' reports, and carries out its verdict.

A starved leader often misses the deadline of its own rounds, so this runs on ticks, and also uses late reports.
"""

from functools import partial
from typing import Final

from quorate.base.units import MILLISECOND, SECOND
from quorate.proto.autopilot_peer_pb2 import MemberReport
from quorate.sched.supervisor import Part
from quorate.server.autopilot.agent import Agent
from quorate.server.autopilot.fitness import SLOW_CPU, SPAN_NS, Fitness, Verdict
from quorate.server.autopilot.journal import Journal
from quorate.server.autopilot.poll import Round
from quorate.server.consensus.transfer import Transfers
from quorate.server.shared.alarm import CORRUPT
from quorate.server.shared.components import ServerComponents

FRESH_NS: Final = 5 * SECOND  # a target has responded to a poll that was sent within this time


class Leadership:
    """The leader's side of `fitness`."""

    def __init__(
        self, components: ServerComponents, part: Part, agent: Agent, transfers: Transfers, journal: Journal
    ) -> None:
        self._components = components
        self._part = part
        self._agent = agent
        self._transfers = transfers
        self._journal = journal
        self._term = 0
        self._fitness = Fitness(components.member_id, agent.moves)
        self._healthy_ns: dict[int, int] = {}  # for members whose latest report was healthy: when the poll was sent

    def reset(self, term: int) -> None:
        """Forget the measurements, because the leader has changed. `term` is 0 if this member does not lead."""
        self._term = term
        self._fitness = Fitness(self._components.member_id, self._agent.moves)
        self._healthy_ns.clear()

    def responded(self, current: Round, member_id: int, report: MemberReport | None) -> None:
        """Take the outcome of a poll of another member. Its round may have ended."""
        if current.term != self._term:
            return
        self._healthy_ns.pop(member_id, None)
        if report is None:
            return
        now_ns = self._components.loop.monotonic_ns()
        self._agent.moves.learn(now_ns, report.last_move)
        if report.HasField("effort"):
            self._fitness.note(now_ns, member_id, report.effort)
            if report.applied_index >= current.old_commit and not report.defragmenting:
                self._healthy_ns[member_id] = current.started_ns

    def tick(self, old_commit: int) -> None:
        """Move leadership if that is due. A target must have the Raft log up to `old_commit`."""
        components = self._components
        now_ns = components.loop.monotonic_ns()
        self._fitness.note(now_ns, components.member_id, self._agent.meter.effort())
        if not self._fitness.reasons():
            return
        status = components.node.status()
        if status.lead_transferee:
            return
        voters = [each.id for each in components.cluster.voters()]
        ready = [
            member_id
            for member_id, progress in status.progress.items()
            if progress.match >= old_commit and self._is_healthy(member_id, now_ns)
        ]
        verdict = self._fitness.decide(now_ns, voters, ready)
        if verdict is not None:
            action = self._journal.begin("move-leader", verdict.reason, verdict.target_id, self._explain(verdict))
            self._transfers.move(verdict.target_id, self._part.guard(partial(self._journal.proposed, action)))

    def _is_healthy(self, member_id: int, now_ns: int) -> bool:
        fresh = member_id in self._healthy_ns and now_ns - self._healthy_ns[member_id] < FRESH_NS
        connected = self._components.transport.active_since_ns(member_id) != 0
        return fresh and connected and not self._components.alarms.has(CORRUPT, member_id)

    def _explain(self, verdict: Verdict) -> str:
        leader, target = self._journal.name(self._components.member_id), self._journal.name(verdict.target_id)
        if verdict.reason == SLOW_CPU:
            figures = f"{leader} waited for a CPU {verdict.leader:.0%} of the time, and {target} {verdict.target:.0%}"
        else:
            slow_ms, fast_ms = verdict.leader / MILLISECOND, verdict.target / MILLISECOND
            figures = f"WAL fsyncs took {slow_ms:.1f} ms on {leader}, and {fast_ms:.1f} ms on {target}"
        return f"in the last {SPAN_NS // SECOND} s, {figures}"
