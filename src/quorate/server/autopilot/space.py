"""Keeps the database under the quota: warns, and compacts the oldest history.

All members have the same history, so the leader scans its own to find the lowest revision that frees enough on the
fullest member. The scan begins early, so that little is left to read when the compaction is due.
Scans have the priority of client jobs, because background work gets little time under the load that makes them urgent.
"""

from functools import partial
from typing import Final

from quorate.base.gotext import quote
from quorate.base.units import MINUTE, SECOND, human_bytes
from quorate.errors import RpcError
from quorate.mvcc.history_scan import RecentWrites, Reclaimable
from quorate.proto.autopilot_pb2 import AutopilotAction
from quorate.proto.autopilot_peer_pb2 import MemberReport
from quorate.proto.rpc_pb2 import CompactionRequest
from quorate.sched.scheduler import CLIENT
from quorate.sched.supervisor import Part
from quorate.server.autopilot import policy
from quorate.server.autopilot.journal import Journal
from quorate.server.autopilot.poll import Round
from quorate.server.consensus.proposer import Proposer
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.entry import COMPACTION

RESAMPLE_NS: Final = 1 * MINUTE  # how long the prefix in the warning is kept
RETRY_NS: Final = 2 * SECOND  # after a failed compaction


class Space:
    """The leader's quota warnings and compactions."""

    def __init__(self, components: ServerComponents, part: Part, proposer: Proposer, journal: Journal) -> None:
        self._components = components
        self._part = part
        self._proposer = proposer
        self._journal = journal
        self._scan: Reclaimable | None = None
        self._scanning = False
        self._wanted = 0  # bytes that the scan looks for,
        self._last_rev = 0  # up to this revision
        self._proposing = False
        self._retry_ns = 0
        self._stuck_ns = 0  # since when a member is full with nothing to compact; 0 if none is
        self._full_ns = 0  # since when a member needs a compaction; 0 if none does
        self._writes: RecentWrites | None = None  # being sampled
        self._prefix = ""  # the sentence of the warning that names it
        self._sampled_ns = 0

    def reset(self) -> None:
        """Stop the scans, because the leader has changed or the member is stopping."""
        self._scan = self._writes = None
        self._stuck_ns = self._full_ns = 0

    # -- Warnings

    def check_quotas(self, current: Round) -> list[int]:
        """Warn about quotas that differ or look like a mistake. Return the IDs of the members with the latter."""
        members = self._components.cluster.member_list()
        largest = max([policy.share(each, 100) for each in current.reports.values()], default=0)
        complete = all(each.id in current.reports or each.id in current.down for each in members)
        wrong = []
        for member in members:
            report = current.reports.get(member.id)
            if report is None:
                continue
            smaller = policy.share(report, 100) < largest
            # A silent or upstream member may have a larger quota. A learner is compared with the leader at least.
            if policy.has_wrong_quota(report, member.is_learner, smaller or not (complete or member.is_learner)):
                wrong.append(member.id)
                refused = "compact for it or promote it" if member.is_learner else "compact for it"
                text = (
                    f"needs {_usage(report.in_use, report)}. That quota looks like a mistake, so autopilot does not "
                    f"{refused}. Raise its --quota-backend-bytes or, if the quota is intended, run `etcdctl compact`."
                )
            elif smaller:
                text = (
                    f"has a smaller quota ({human_bytes(report.quota)}) than another member, which limits the whole "
                    "cluster. Give all members the same --quota-backend-bytes."
                )
            else:
                continue
            self._journal.warn("small-quota", member.id, f"{self._journal.name(member.id)} {text}")
        return wrong

    def warn(self, current: Round) -> None:
        """Warn about the fullest member, if it has reached WARN_PERCENT."""
        high = [each for each in current.reports.values() if each.size >= policy.share(each, policy.WARN_PERCENT)]
        if not high:
            self._sampled_ns = 0
            return
        if self._writes is None and (not self._sampled_ns or current.started_ns - self._sampled_ns > RESAMPLE_NS):
            self._writes = RecentWrites(self._components.store)
            self._sample(self._writes)
        if self._sampled_ns:
            report = min(high, key=lambda each: (each.quota, each.member_id))
            text = f"{self._journal.name(report.member_id)} uses {_usage(report.size, report)}.{self._prefix}"
            self._journal.warn("quota", report.member_id, text)

    def _sample(self, writes: RecentWrites) -> None:
        if writes is not self._writes:
            return
        if writes.step():
            self._components.loop.scheduler.submit(CLIENT, self._part.guard(partial(self._sample, writes)))
            return
        name, percent = writes.top()
        self._prefix = f" {percent}% of the recently written bytes went to {quote(name)}." if name else ""
        self._writes, self._sampled_ns = None, self._components.loop.monotonic_ns()

    # -- Compaction

    def compact(self, current: Round, growth: float, last_rev: int, defragmenting: bool, ignored: list[int]) -> bool:
        """Compact if necessary, at most to `last_rev`. Return whether a compaction is being prepared or is running.

        `defragmenting` says that a defragmentation is due or running. The members in `ignored` cause no compaction.
        """
        if self._proposing:
            return True
        # During a compaction the sizes are out of date, but the scan for the next one can already run.
        compacting = current.compacting(self._components.store.compact_rev)
        reports = [each for each in current.reports.values() if each.member_id not in ignored]
        alarm = bool(current.alarms)
        full = [each for each in reports if not compacting and policy.needs_compaction(each, growth, alarm)]
        if not compacting:
            self._full_ns = (self._full_ns or current.started_ns) if full else 0
        blocked_s = 0.0 if defragmenting else (current.started_ns - self._full_ns) / SECOND
        full = [each for each in full if policy.may_compact(each, growth, alarm, blocked_s)]
        high = full or [each for each in reports if policy.nears_compaction(each, growth)]
        report = max(high, key=lambda each: (policy.excess(each, growth), -each.quota), default=None)
        if report is None:
            self._stuck_ns = 0
            return compacting
        least = policy.share(report, policy.WARN_PERCENT - policy.TARGET_PERCENT)  # that a compaction will need
        wanted = least if compacting else max(policy.excess(report, growth), 0 if full else least)
        scan = self._continue_scan(wanted, last_rev)
        if not full:
            self._stuck_ns = 0
            return compacting
        # Under load, what is wanted grows with every round. What the scan has found so far is then enough.
        enough = scan.size >= least // 2 and policy.fills_within(report, growth, policy.GROWING_S)
        if self._scanning and not enough:
            return True
        if scan.size < max(1, policy.share(report, policy.COMPACT_GAIN_PERCENT)):
            self._nothing_to_compact(current, report)
            return False
        self._stuck_ns = 0
        if current.started_ns < self._retry_ns or self._components.alarms.corrupt:
            return False
        detail = (
            f"to revision {scan.revision}, which frees {human_bytes(scan.size)}; "
            f"{self._journal.name(report.member_id)} uses {_usage(report.size, report)}"
        )
        action = self._journal.begin("compact", policy.QUOTA, 0, detail)
        self._proposing = True
        request = CompactionRequest(revision=scan.revision)
        self._proposer.propose_leading(COMPACTION, request, self._part.guard(partial(self._compacted, action)))
        return True

    def _compacted(self, action: AutopilotAction, error: RpcError | None) -> None:
        self._proposing = False
        if error is not None:
            self._retry_ns = self._components.loop.monotonic_ns() + RETRY_NS
        self._journal.proposed(action, error)

    def _nothing_to_compact(self, current: Round, report: MemberReport) -> None:
        """Warn that live keys fill the quota, once even the history that was too recent has proved too small."""
        self._stuck_ns = self._stuck_ns or current.started_ns
        full = report.in_use >= min(policy.share(report, policy.FULL_PERCENT), policy.room_limit(report))
        if full and current.started_ns - self._stuck_ns > self._components.config.autopilot_keep_ns + SECOND:
            text = (
                f"live keys fill {_usage(report.in_use, report)} on {self._journal.name(report.member_id)}, and "
                "autopilot never deletes keys. Find them with `quorate du` and delete some, or raise "
                "--quota-backend-bytes."
            )
            self._journal.warn("live-data", report.member_id, text)

    def _continue_scan(self, wanted: int, last_rev: int) -> Reclaimable:
        scan = self._scan
        # A scan that an earlier, fuller state has driven too far would compact more than needed.
        if scan is None or scan.stale() or wanted < scan.size // 2:
            scan = self._scan = Reclaimable(self._components.store)
        self._wanted, self._last_rev = wanted, last_rev
        if not self._scanning:
            self._scan_step()
        return scan

    def _scan_step(self) -> None:
        scan = self._scan
        self._scanning = False
        if scan is None or scan.stale() or scan.done(self._wanted, self._last_rev):
            return
        if not scan.ready(self._part.guard(self._scan_step)):
            self._scanning = True
            return
        scan.step(self._wanted, self._last_rev)
        if not scan.done(self._wanted, self._last_rev):
            self._scanning = True
            self._components.loop.scheduler.submit(CLIENT, self._part.guard(self._scan_step))


def _usage(size: int, report: MemberReport) -> str:
    return f"{100 * size // report.quota}% of the quota ({human_bytes(size)} of {human_bytes(report.quota)})"
