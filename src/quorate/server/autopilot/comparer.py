"""The leader's side of comparing data: it has all members hash their keys, and sends each the verdict with a poll.

Members ask for a comparison in their reports (`standing`), so a new leader repeats none. Hashing reads the whole
database, so each comparison is followed by a pause that grows with the duration of the leader's hash.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from quorate.base.gotext import format_duration
from quorate.base.units import MINUTE, SECOND
from quorate.errors import RpcError
from quorate.proto.autopilot_peer_pb2 import MemberReport, Verdict
from quorate.server.autopilot.comparison import Comparison, Sample
from quorate.server.autopilot.journal import Journal
from quorate.server.autopilot.poll import Round
from quorate.server.history.quarantine import DIVERGED, NEW
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.peer_hash import PeerHash

ATTEMPT_GAP_NS: Final = 1 * SECOND
PAUSE_FACTOR: Final = 20  # so members hash for at most 5% of the time, except for a new member's first comparison
REPEAT_MIN_NS: Final = 10 * SECOND  # the shortest pause after a comparison that found no agreement
FRESH_NS: Final = 30 * SECOND  # for how long a comparison justifies the removal of a damaged member
HASH_LIMIT_NS: Final = 10 * MINUTE

_CALLER: Final = "server/autopilot/comparer.py"


class _Attempt:
    """One request for a hash to each member."""

    def __init__(self, started_ns: int, reports: dict[int, MemberReport], members: list[int], committed: int) -> None:
        self.started_ns = started_ns
        self.reports = {each: reports[each] for each in members if each in reports}
        self.waiting = set(members)
        self.samples = {each: Sample() for each in members}
        for member_id, report in self.reports.items():
            index = report.applied_index if report.settled else 0
            self.samples[member_id] = Sample(index, report.revision, ahead=report.applied_index > committed)


class Comparer:
    """Runs one comparison at a time."""

    def __init__(self, components: ServerComponents, journal: Journal) -> None:
        self._components = components
        self._journal = journal
        self.reset()

    def reset(self) -> None:
        """Forget all results, because the leader has changed."""
        self._hashing_ns = 0  # that this member's hashes took in the latest comparison; another member may have hung
        self._ended_ns = -REPEAT_MIN_NS  # when its latest attempt ended
        self.requested = False  # by `check_voters`
        self._repeating = False  # the previous comparison was requested too
        self._running: Comparison | None = None
        self._attempt: _Attempt | None = None
        self._result = Comparison()
        self._result_ns = -ATTEMPT_GAP_NS
        self._tickets: dict[int, int] = {}  # of the members in `_result`
        self._standings: dict[int, str] = {}  # as last reported
        self._asking: list[int] = []  # the healthy members that want a comparison, as of the last round

    def busy(self) -> bool:
        """Return whether polls should follow each other closely, to start a hash or to deliver verdicts."""
        return self._attempt is None and (self._running is not None or self._since(self._result_ns) < ATTEMPT_GAP_NS)

    def _since(self, then_ns: int) -> int:
        return self._components.loop.monotonic_ns() - then_ns

    # -- Comparing

    def after_round(self, current: Round, healthy: list[int], learners: list[int]) -> None:
        """Compare the healthy members, if that is due. `learners` wait for their promotion."""
        self._standings.update({each.member_id: each.standing for each in current.reports.values()})
        asking = {each.member_id: each.comparison_ticket for each in current.reports.values() if each.wants_comparison}
        self._asking = [each for each in healthy if each in asking and asking[each] != self._tickets.get(each)]
        if dispute := self.dispute():
            advice = 'No learner is promoted, and no member is replaced. Follow "Resolve diverged data".'
            self._journal.warn("data-differs", 0, f"{dispute}. {advice}")
        attempt = self._attempt
        if attempt is not None:
            for member_id in sorted(attempt.waiting - {self._components.member_id}):
                if not self._components.transport.active_since_ns(member_id):
                    self._hashed(attempt, 0, PeerHash(member_id, "disconnected"))
        elif self._components.member_id in healthy and self._is_due(healthy, learners):
            if self._running is None:
                self._running, self._hashing_ns = Comparison(), 0
            committed = self._components.node.raft.log.committed
            self._begin(_Attempt(self._components.loop.monotonic_ns(), current.reports, healthy, committed))

    def _is_due(self, healthy: list[int], learners: list[int]) -> bool:
        idle_ns = self._since(self._ended_ns)
        if self._running is not None:
            return idle_ns >= ATTEMPT_GAP_NS
        joining = [each for each in healthy if each in learners or self._standings.get(each) == NEW]
        if any(each not in self._result.members for each in joining):
            return idle_ns >= self._hashing_ns
        waiting = [each for each in joining if not self.admits(each)]
        repeated = bool(waiting or self.dispute()) or (self.requested and self._repeating)
        pause_ns = max(PAUSE_FACTOR * self._hashing_ns, REPEAT_MIN_NS if repeated else ATTEMPT_GAP_NS)
        return idle_ns >= pause_ns and bool(self.requested or self._asking or waiting)

    def _begin(self, attempt: _Attempt) -> None:
        components = self._components
        self._attempt = attempt
        if len(attempt.samples) == 1:
            self._hashed(attempt, 0, PeerHash(components.member_id, "nothing to compare"))
            return
        # A member that has compacted at a revision keeps that revision's hash, with the earlier compact revision. Only
        # the request for the current revision, 0, bypasses those stored hashes.
        compacted = max(each.compact_revision for each in attempt.reports.values())
        rev = min((each.revision for each in attempt.reports.values() if each.revision >= compacted), default=0)
        rev = rev if rev > compacted else 0
        hashed = partial(self._hashed, attempt, rev)
        for member_id in sorted(attempt.waiting - {components.member_id}):
            components.transport.hash_kv(member_id, rev, HASH_LIMIT_NS, hashed)

        def done(found: int, current_rev: int, compact_rev: int) -> None:
            hashed(PeerHash(components.member_id, "", current_rev, found, compact_rev))

        try:
            components.store.hash_by_rev(rev, done)
        except RpcError as error:
            error.__traceback__ = None
            hashed(PeerHash(components.member_id, error.text))

    def _hashed(self, attempt: _Attempt, rev: int, answer: PeerHash) -> None:
        if attempt is not self._attempt or answer.member_id not in attempt.waiting:
            return
        attempt.waiting.remove(answer.member_id)
        if not answer.error and not 0 < rev < answer.compact_rev:
            sample = attempt.samples[answer.member_id]
            sample.covered, sample.hash = (rev or answer.rev, answer.compact_rev), answer.hash
        if answer.member_id == self._components.member_id:
            self._hashing_ns += self._since(attempt.started_ns)
        if attempt.waiting:
            return
        self._attempt, self._ended_ns = None, self._components.loop.monotonic_ns()
        assert self._running is not None, "an attempt belongs to a comparison"
        if self._running.add(attempt.samples):
            self._result, self._running = self._running, None
            self._result_ns, self._asking = self._ended_ns, []
            self._repeating, self.requested = self.requested, False
            self._tickets = {each.member_id: each.comparison_ticket for each in attempt.reports.values()}
            if len(attempt.samples) > 1:
                took = format_duration(self._hashing_ns)
                self._components.log.info(_CALLER, "compared the members' data", **self._result.counts(), took=took)

    # -- Results. They apply to the current member list, so a removal ends a dispute at once.

    def _witnesses(self, without: int = 0) -> tuple[list[int], int]:
        """Return the witnesses, and the size of a quorum."""
        voters = [each.id for each in self._components.cluster.voters()]
        return [each for each in voters if each != without and self._standings.get(each) != NEW], len(voters) // 2 + 1

    def dispute(self, newcomer: int = 0, without: int = 0) -> str:
        """Return a known difference among the witnesses and `newcomer`, or ""."""
        witnesses, name = self._witnesses(without)[0], self._journal.name
        if found := self._result.difference([*witnesses, newcomer]):
            (one, other), evidence = found
            return f"the keys of {name(one)} and {name(other)} differ ({evidence})"
        diverged = [each for each in witnesses if self.has_diverged(each)]
        return f"the keys of {name(diverged[0])} differ from those of a quorum" if diverged else ""

    def has_diverged(self, member_id: int) -> bool:
        """Return whether a member has reported that it is DIVERGED."""
        return self._standings.get(member_id) == DIVERGED

    def admits(self, member_id: int) -> bool:
        """Return whether a new member has been compared, and no difference stands in its way."""
        return member_id in self._result.members and not self.dispute(member_id)

    def verdict(self, member_id: int) -> Verdict:
        """Return the verdict for a member's poll. One without a ticket only says that this leader compares."""
        if member_id not in self._tickets:
            return Verdict()
        witnesses, quorum = self._witnesses()
        return Verdict(
            ticket=self._tickets[member_id],
            agrees=self._result.agrees(member_id, witnesses, quorum),
            outvoted=self._result.outvoted(member_id, witnesses, quorum),
            dispute=self.dispute(member_id),
        )

    def check_voters(self, without: int) -> str:
        """Return "" if the other voters have just been seen to agree. Otherwise return why not, and compare them."""
        dispute = self.dispute(without=without)
        # The event that has damaged this member may have hit others, so the comparison must have followed it.
        fresh = without not in self._result.members and not self._asking and self._since(self._result_ns) < FRESH_NS
        if fresh and not dispute and self._result.agrees(self._components.member_id, *self._witnesses(without)):
            return ""
        self.requested = True
        return f'{dispute}; follow "Resolve diverged data"' if dispute else "the other voters must compare their data"
