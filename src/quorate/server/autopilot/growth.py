"""The leader's side of --limit-prefix-growth: samples the database, and asks `growth_rule` after each round.

The polls carry the decision to each member's `create_gate`, and the reports carry it back. A new leader therefore
learns the limits and the warning in its first round, and keeps them until its own sample is complete. The warning
includes its prefix's baseline. Nothing is stored, so a restart of all members loses both limits and baselines.

As the database nears WARN_PERCENT of the quota, the leader reads it once, in time slices, and keeps a sample of about
PICKS records. After that it reads only new revisions.
"""

from copy import copy
from functools import partial
from typing import Final

from quorate.base.gotext import format_duration, quote
from quorate.base.units import SECOND, human_bytes
from quorate.mvcc.record_sample import RecordSample
from quorate.mvcc.watch.group import prefix_end
from quorate.proto.autopilot_peer_pb2 import GrowingPrefix, GrowthDecision
from quorate.sched.scheduler import CLIENT
from quorate.sched.supervisor import Part
from quorate.server.autopilot import policy
from quorate.server.autopilot.agent import Agent
from quorate.server.autopilot.growth_rule import LIMIT_PERCENT, WARN_PERCENT, GrowthRule, Usage
from quorate.server.autopilot.journal import Journal
from quorate.server.autopilot.poll import Round
from quorate.server.shared.components import ServerComponents

PICKS: Final = 2000  # in a database that fills the quota
IDLE_PERCENT: Final = 50  # of the quota; a smaller database has no sample
TIGHT_PERCENT: Final = 98  # a file of this size is defragmented however often it takes
OVERHEAD_MAX: Final = 3.0  # beyond this, something other than keys fills the database


class Growth:
    """Finds the growing prefixes while this member leads."""

    def __init__(self, components: ServerComponents, part: Part, agent: Agent, journal: Journal) -> None:
        self._components = components
        self._part = part
        self._agent = agent
        self._journal = journal
        self.reset()

    def reset(self) -> None:
        """Forget the sample and the decision, because the leader has changed."""
        self._prefixes: list[GrowingPrefix] | None = None  # None until the first round has ended
        self._sample: RecordSample | None = None
        self._sampled_ns = 0  # when the sample began
        self._scanning = False
        self._rule = GrowthRule([])
        self._overhead = 0.0  # not measured yet
        self._quota = 0
        self._defragmenting = False
        self._defragmented: dict[int, int] = {}  # each member's `finished_ticket` when the limits began

    def decision(self) -> GrowthDecision | None:
        """Return what the next poll carries."""
        return None if self._prefixes is None else GrowthDecision(prefixes=self._prefixes)

    def is_limiting(self) -> bool:
        return any(each.limited for each in self._prefixes or [])

    def after_round(self, current: Round, rate: float, defragmenting: bool, ignored: list[int]) -> bool:
        """Decide again, and return whether the next round is urgent. The quotas of `ignored` members do not count."""
        reported = [each for report in current.reports.values() for each in report.growing]
        if self._prefixes is None:
            limits_last = sorted(reported, key=lambda each: each.limited)  # a member may have missed the latest poll
            self._prefixes = list({each.prefix: each for each in limits_last}.values())
        quotas = [each.quota for each in current.reports.values() if each.quota > 0 and each.member_id not in ignored]
        self._quota, self._defragmenting = min(quotas, default=0), defragmenting
        in_use, now_ns = self._components.backend.size_of_data(), self._components.loop.monotonic_ns()
        expected = in_use + rate * policy.GROWING_S
        if not self._quota or 100 * in_use < IDLE_PERCENT * self._quota:
            self.reset()
            self._prefixes = []
        elif self._sample is None and (self._prefixes or 100 * expected >= WARN_PERCENT * self._quota):
            self._sample = RecordSample(self._components.store, max(1, self._quota // PICKS))
            self._rule, self._sampled_ns = GrowthRule(self._prefixes), now_ns
        if self._sample is not None and not self._scanning:
            self._scan(self._sample)
        self._warn(self._prefixes, reported)
        # After a restart of all members, a leak resumes when its client reconnects, and little room is left.
        resuming = now_ns - self._sampled_ns < policy.GROWING_S * SECOND and 100 * in_use >= LIMIT_PERCENT * self._quota
        filling = self._sample is not None and (expected >= self._quota or resuming)
        # A member that is restarting has forgotten the limits.
        absent = not all(current.responded(each.id) for each in self._components.cluster.member_list())
        return filling or (self.is_limiting() and absent)

    def discount_free_space(self, current: Round) -> None:
        """While a prefix is limited, hide the free space of members that have been defragmented once and have room.

        The database then stays nearly full and is compacted often, which would cause one defragmentation after another.
        New writes reuse the free pages anyway. The reports are edited, so that `policy` does not wait with a compaction
        for a defragmentation that will not come.
        """
        if not self.is_limiting():
            self._defragmented.clear()
            return
        for member_id, report in current.reports.items():
            before = self._defragmented.setdefault(member_id, report.finished_ticket)
            has_room = not current.alarms and report.size < policy.share(report, TIGHT_PERCENT)
            if report.finished_ticket != before and not report.error and has_room:
                report.size, report.deleted = report.in_use, 0

    def _scan(self, sample: RecordSample) -> None:
        if sample is not self._sample:
            return
        resume = self._part.guard(partial(self._scan, sample))
        self._scanning = False
        if not sample.ready(resume):
            self._scanning = True
        elif sample.step():
            self._scanning = True
            self._components.loop.scheduler.submit(CLIENT, resume)
        else:
            self._decide(sample)

    def _decide(self, sample: RecordSample) -> None:
        live, stored = sample.measure()
        if stored and not self._agent.compacting():  # otherwise the size still includes compacted records
            self._overhead = min(OVERHEAD_MAX, max(1.0, self._components.backend.size_of_data() / stored))
        elif stored and not self._overhead and self._prefixes:
            return  # an estimate that is too low would drop the inherited limits and baseline
        now_ns = self._components.loop.monotonic_ns()
        usage = Usage(now_ns, self._quota, live, self._overhead or 1.0, self._count, self._defragmenting)
        clients = {each.prefix: each.client for each in self._prefixes or []}
        # Copies, because a long-lived protobuf message keeps every string that was ever assigned to it.
        self._prefixes = [copy(each) for each in self._rule.update(usage)]
        for each in self._prefixes:
            each.client = clients.get(each.prefix, "")

    def _count(self, prefix: bytes) -> int:
        return self._components.store.index.live.count(prefix, prefix and prefix_end(prefix))

    def _warn(self, prefixes: list[GrowingPrefix], reported: list[GrowingPrefix]) -> None:
        for growing in prefixes:
            seen = [each for each in reported if each.prefix == growing.prefix and each.client_lead]
            if seen:
                growing.client = max(seen, key=lambda each: each.client_lead).client
        if prefixes:
            text = "; ".join(map(_describe, prefixes))
            kind = "prefix-limited" if self.is_limiting() else "prefix-growth"
            self._journal.warn(kind, self._components.member_id, text)


def _describe(growing: GrowingPrefix) -> str:
    """Return a prefix's state, growth and client."""
    name, size = quote(growing.prefix), human_bytes(growing.size)
    if growing.limited:
        text = f"new keys under {name} are refused: it had reached about {size}"
    else:
        text = f"new keys under {name} will be refused if it keeps growing: it has about {size}"
    if growing.grown:
        text += f", up {human_bytes(growing.grown)} in {format_duration(max(1, growing.grown_seconds) * SECOND)}"
    return f"{text}; most come from {growing.client}" if growing.client else text
