"""Compares the two runs of a seed.

If the plain run serves every request within half its deadline, the run with the shipped settings must fail none. With
an outage, that applies to the requests that end before it, and to those that begin after the plain run has recovered,
plus `RECOVERY_NS`. A seed whose plain run is slower, or recovers too late to tell, is not judged.

Recovery also depends on chance: on who wins an election, and on how often Raft repeats a large append on a slow link.
So before failures after an outage count, the plain run is repeated with other timings, and its latest recovery applies.
It is also repeated for NOSPACE, because the layout of free pages decides when a nearly full file reaches the quota.

docs/develop/testing.md lists the intended exceptions. `_is_intended` has those that a seed can reach.
"""

import gc
from collections import Counter
from dataclasses import dataclass
from typing import Final

from quorate.base.units import SECOND
from quorate.errors import COMPACTED, NO_SPACE
from quorate.sim.harm.clients import Attempt
from quorate.sim.harm.plan import EVENT_AT_NS, HarmPlan
from quorate.sim.harm.run import HarmRun

RECOVERY_NS: Final = 4 * SECOND  # the longest wait for admission, and one more election
_JUDGED_NS: Final = 4 * SECOND  # of the load must remain after that
_TIMINGS: Final = 50  # on a slow link, one run in six can recover late, with either settings
_LAST_LINES: Final = 20


@dataclass
class Verdict:
    """The result of one seed. `harm` is empty if it has passed, or is not judged."""

    details: list[str]
    counts: Counter[str]
    harm: str = ""


def judge(seed: int, members: int = 0) -> Verdict:
    """Run a seed without Quorate's additions, and then with them."""
    plan = HarmPlan(seed, members)
    verdict = Verdict([f"  {each}" for each in (plan.describe(), *plan.loads)], Counter({"judged seeds": 0}))
    plain, _ = _run(HarmPlan(seed, members), False, verdict)
    excused = excused_period(plan, plain)
    if excused is None:
        return verdict
    shipped, lines = _run(plan, True, verdict)
    for timing in range(1, _TIMINGS):
        failures = harmed(shipped, excused)
        if not failures or not all(_may_be_chance(each, excused) for each in failures):
            break
        verdict.counts["repeated plain runs"] += 1
        plain += _run(HarmPlan(seed, members, timing), False, verdict)[0]
        if (excused := excused_period(plan, plain)) is None:
            return verdict
    verdict.counts.update({"judged seeds": 1, "of them with an outage": bool(plan.outage_ns)})
    if failures := harmed(shipped, excused):
        first, last = failures[0], failures[-1]
        verdict.harm = (
            f"{len(failures)} requests from {first.began_ns / SECOND:.1f} to {last.began_ns / SECOND:.1f} s failed "
            f"only with the shipped settings, first a {first.request} of {first.load.name}: {first.error or 'it hangs'}"
        )
        verdict.details += [f"  {line[:300]}" for line in lines]
    return verdict


def _run(plan: HarmPlan, shipped: bool, verdict: Verdict) -> tuple[list[Attempt], list[str]]:
    """Return the attempts of a run and the end of its log, and add its statistics to the verdict."""
    gc.collect()  # the previous run holds much memory in few objects
    world = HarmRun(plan)
    attempts = world.run(shipped)
    verdict.counts.update({"virtual seconds": plan.duration_ns // SECOND, "requests": len(attempts)})
    verdict.counts["writes that waited"] += world.history.writes_that_waited()
    slowest = max((each.took_ns / each.limit_ns for each in attempts if not each.error), default=0)
    verdict.details.append(
        f"  {'shipped' if shipped else 'plain'}: {sum(map(_failed, attempts))} of {len(attempts)} requests failed; "
        f"the others took up to {slowest:.0%} of their deadline"
    )
    return attempts, list(world.lines)[-_LAST_LINES:]


def excused_period(plan: HarmPlan, plain: list[Attempt]) -> range | None:
    """Return the times at which requests may fail, or None if the plain run is too slow to judge the seed."""
    slow = [each for each in plain if _failed(each) or 2 * each.took_ns > each.limit_ns]
    if not plan.outage_ns:
        return None if slow else range(0)
    recovered_ns = max([EVENT_AT_NS + plan.outage_ns, *(each.began_ns for each in slow)])
    period = range(EVENT_AT_NS, recovered_ns + RECOVERY_NS)
    slow_before = any(each.began_ns + min(each.took_ns, each.limit_ns // 2) < EVENT_AT_NS for each in slow)
    return None if slow_before or period.stop + _JUDGED_NS > plan.duration_ns else period


def harmed(attempts: list[Attempt], excused: range) -> list[Attempt]:
    """Return the failed attempts that were not in flight during the excused period, and those that never ended."""
    return [
        each
        for each in attempts
        if _failed(each)
        and not _is_intended(each)
        and not (each.took_ns and excused.start - each.took_ns <= each.began_ns < excused.stop)
    ]


def _failed(attempt: Attempt) -> bool:
    return attempt.error is not None or not attempt.took_ns


def _may_be_chance(failure: Attempt, excused: range) -> bool:
    return failure.error is NO_SPACE or (bool(excused) and failure.began_ns >= excused.start)


def _is_intended(attempt: Attempt) -> bool:
    if attempt.load.kind == "leak":
        return "which is filling the database" in str(attempt.error)
    return attempt.request == "CompactionRequest" and attempt.error is COMPACTED
