"""Runs autopilot: while this member leads, it polls all members and acts on each round of reports."""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import Final

from quorate.base.units import MILLISECOND, SECOND
from quorate.errors import RpcError
from quorate.interfaces import Callback
from quorate.server.apply.applier import Applier
from quorate.server.autopilot import policy
from quorate.server.autopilot.absence import Absence
from quorate.server.autopilot.agent import Agent
from quorate.server.autopilot.alarms import Disarmer
from quorate.server.autopilot.comparer import Comparer
from quorate.server.autopilot.create_gate import CreateGate
from quorate.server.autopilot.defrag import RollingDefrag
from quorate.server.autopilot.growth import Growth
from quorate.server.autopilot.journal import NOT_ENABLED, Journal
from quorate.server.autopilot.leadership import Leadership
from quorate.server.autopilot.poll import Poller, Round
from quorate.server.autopilot.promotion import Promotion
from quorate.server.autopilot.space import Space
from quorate.server.cluster.members import Members
from quorate.server.consensus.proposer import Proposer
from quorate.server.consensus.raft_loop import RaftLoop
from quorate.server.consensus.transfer import Transfers
from quorate.server.history.quarantine import DIVERGED
from quorate.server.kv.quota import Quota
from quorate.server.shared.alarm import CORRUPT
from quorate.server.shared.components import ServerComponents

POLL_NS: Final = 1 * SECOND
LEARNER_POLL_NS: Final = 250 * MILLISECOND
BUSY_POLL_NS: Final = 100 * MILLISECOND  # while an action is in progress, or the database grows quickly
LAG_NS: Final = 1 * SECOND  # a healthy member has applied what was committed this long ago
GROWTH_NS: Final = 2 * SECOND  # the growth rate is averaged over about this time
IDLE_NS: Final = 1 * SECOND  # after this long without a write, the average no longer counts


class Delayed:
    """Follows an increasing number, and returns the value that it had `delay_ns` ago, or earlier; at first 0."""

    def __init__(self, delay_ns: int) -> None:
        self.value = 0
        self._delay_ns = delay_ns
        self._samples: deque[tuple[int, int]] = deque()

    def note(self, now_ns: int, value: int) -> None:
        self._samples.append((now_ns, value))
        while self._samples and now_ns - self._samples[0][0] >= self._delay_ns:
            self.value = self._samples.popleft()[1]


class Autopilot:
    """One member's autopilot. Without --autopilot, it polls only for `admits_members` or --limit-prefix-growth."""

    def __init__(
        self,
        components: ServerComponents,
        raft: RaftLoop,
        applier: Applier,
        proposer: Proposer,
        members: Members,
        quota: Quota,
        transfers: Transfers,
        gate: CreateGate,
    ) -> None:
        self.enabled = components.config.autopilot
        self.admits_members = False  # set by automatic membership, which needs comparisons and promotions
        self.journal = Journal(components)
        self.comparer = Comparer(components, self.journal)
        self.agent = Agent(components, applier, quota, gate)
        self.gate = gate
        self.absence = Absence(components.config.election_ns)
        self._limits_growth = components.config.limit_prefix_growth
        self._prefixes = Growth(components, self.agent, self.journal)
        self._components = components
        self._raft = raft
        self._state = components.state
        self._transfers = transfers
        self._promotion = Promotion(components, members, self.comparer, self.journal)
        self._leadership = Leadership(components, self.agent, transfers, self.journal)
        self._poller = Poller(
            components,
            self.agent,
            self._act,
            self._leadership.responded,
            self.comparer.verdict,
            self._prefixes.decision,
        )
        self._defrag = RollingDefrag(components, self.journal)
        self._space = Space(components, proposer, self.journal)
        self._disarmer = Disarmer(components, proposer, self.journal)
        self._old_rev = Delayed(components.config.autopilot_keep_ns)
        self._old_commit = Delayed(LAG_NS)
        self._recent_rev = Delayed(IDLE_NS)
        self._growth = 0.0  # of the data in bytes per second, not counting compactions
        self._size = components.backend.size_of_data()
        self._sized_ns = components.loop.monotonic_ns()
        self._defragmenting = False  # a defragmentation was due or running in the latest round
        self._term = 0  # in which this member polls; 0 if it does not lead
        self._poll_ns = 0  # when the next round is due

    # -- Alarms that must be gone before a client's next write

    def start(self) -> None:
        """Queue the disarming of alarms from a restored snapshot, ahead of any client's request."""
        if self.enabled:
            self._disarmer.at_start(self.agent.report())

    def after_removal(self, member_id: int, then: Callback) -> Callback:
        """Wrap the callback of a member's removal, so that the member's NOSPACE alarm is disarmed first."""

        def removed(error: RpcError | None) -> None:
            wanted = self.enabled and error is None and member_id != self._components.member_id
            if wanted and policy.has_room(self.agent.report()):
                self._disarmer.disarm(member_id, None, partial(then, None))
            else:
                then(error)

        return removed

    # -- Rounds

    def tick(self) -> None:
        if not (self.enabled or self.admits_members or self._limits_growth):
            return
        now_ns = self._components.loop.monotonic_ns()
        self._old_commit.note(now_ns, self._raft.committed_index)
        self._measure_growth(now_ns)
        self.gate.tick(self._raft.leader != 0)
        if self.enabled:
            self._tick_member(now_ns)
        term = self._leading_term()
        if term != self._term:
            self._term, self._poll_ns = term, now_ns
            self._poller.round = None
            self.absence.note(now_ns, {})
            self._defrag.reset()
            self._space.reset()
            self._prefixes.reset()
            self.comparer.reset()
            self._leadership.reset(term)
            self.journal.end_round()
        current = self._poller.round
        if current is not None:
            if now_ns - current.started_ns >= self._components.config.election_ns // 2:
                self._poller.end()
        elif term and now_ns >= self._poll_ns and self._needs_rounds():
            self._poller.begin(term, {}, self._wanted_index())
        if term and self.enabled:
            progress = self._components.node.raft.tracker.progress
            self.absence.note(now_ns, {member_id: each.recent_active for member_id, each in progress.items()})
            self._leadership.tick(self._wanted_index())

    def _tick_member(self, now_ns: int) -> None:
        self._old_rev.note(now_ns, self._components.store.current_rev)
        self._recent_rev.note(now_ns, self._components.store.current_rev)
        self.agent.pace_compaction()
        self.agent.yield_to_compaction()
        self.agent.meter.tick()
        self.agent.status.tick(self._raft.leader != 0 and self.agent.accepts_polls(self._raft.term))
        if self.agent.status.kind == DIVERGED:
            self._transfers.hand_over()

    def _needs_rounds(self) -> bool:
        always = self.enabled or self._limits_growth
        return always or self.comparer.requested or self.comparer.busy() or bool(self._promotion.learners())

    def bars_snapshot(self, member_id: int) -> bool:
        """Return whether no snapshot may go to or come from a member, because one of the two has diverged."""
        return self.agent.status.kind == DIVERGED or self.comparer.has_diverged(member_id)

    def _wanted_index(self) -> int:
        """Return the index that a member has reached if it keeps up with the Raft log."""
        return self._old_commit.value or self._raft.committed_index

    def _leading_term(self) -> int:
        raft = self._raft
        return raft.term if raft.leads_now() and raft.term_begun and not self._state.is_stopping() else 0

    def _measure_growth(self, now_ns: int) -> None:
        size, took_ns = self._components.backend.size_of_data(), now_ns - self._sized_ns
        if took_ns > 0 and size >= self._size and not self._components.store.compactor.busy():
            rate = (size - self._size) * SECOND / took_ns
            self._growth += (rate - self._growth) * min(1.0, took_ns / GROWTH_NS)
            if self._growth < 1:
                self._growth = 0.0
        self._size, self._sized_ns = size, now_ns

    def _act(self, current: Round) -> None:
        """Act on a round that has ended."""
        if current.term != self._leading_term():
            return
        if current.alarms:
            current.leave_out(self.absence.down)
        healthy = self._healthy(current)
        wrong_quota = self._space.check_quotas(current)
        learners = [each.id for each in self._promotion.learners() if each.id not in wrong_quota]
        self.comparer.after_round(current, healthy, learners)
        self._promotion.after_round(current, [each for each in healthy if each in learners])
        pause_ns = BUSY_POLL_NS if self.comparer.busy() else LEARNER_POLL_NS if learners else POLL_NS
        self._poll_ns = current.started_ns + pause_ns
        nonces = self._maintain(current, healthy, wrong_quota) if self.enabled else {}
        if self._limits_growth and self._prefixes.after_round(current, self._growth, self._defragmenting, wrong_quota):
            self._poll_ns = current.started_ns + BUSY_POLL_NS
        self.journal.end_round()
        if nonces:
            self._poller.begin(current.term, nonces, self._wanted_index())

    def _maintain(self, current: Round, healthy: list[int], wrong_quota: list[int]) -> dict[int, int]:
        """Disarm and compact as needed. Return the nonces of the members that should defragment."""
        idle = self._recent_rev.value == self._components.store.current_rev
        # While NOSPACE is raised, the data cannot grow.
        growth = 0.0 if current.alarms or idle else self._growth
        members = [each.id for each in self._components.cluster.member_list()]
        unhealthy = [each for each in members if each not in healthy and each not in current.down]
        unhealthy += [member_id for _, member_id in self._components.alarms.list(CORRUPT)]
        self._defrag.follow(current)
        self._disarmer.after_round(current)
        self._warn_not_enabled(current)
        self._space.warn(current)
        self._prefixes.discount_free_space(current)
        due = self._defrag.due(current, growth, unhealthy)
        defragmenting = bool(due) or any(each.defragmenting for each in current.reports.values())
        self._defragmenting = defragmenting
        compacting = self._space.compact(current, growth, self._old_rev.value, defragmenting, wrong_quota)
        growing = any(policy.fills_within(each, growth, policy.GROWING_S) for each in current.reports.values())
        if compacting or defragmenting or growing:
            self._poll_ns = current.started_ns + BUSY_POLL_NS
        return {} if compacting else self._defrag.choose(current, growth, due)

    def _healthy(self, current: Round) -> list[int]:
        """Return the members that have responded and keep up with the Raft log."""
        wanted = self._wanted_index()
        progress = self._components.node.status().progress
        upstream = [each for each in current.upstream if each in progress and progress[each].match >= wanted]
        return upstream + [each.member_id for each in current.reports.values() if each.applied_index >= wanted]

    def _warn_not_enabled(self, current: Round) -> None:
        for member_id in current.upstream + [each.member_id for each in current.reports.values() if not each.enabled]:
            text = (
                f"{self.journal.name(member_id)} runs upstream etcd or lacks --autopilot, so it is not defragmented "
                "automatically. Run `quorate maintain` regularly."
            )
            self.journal.warn(NOT_ENABLED, member_id, text)
