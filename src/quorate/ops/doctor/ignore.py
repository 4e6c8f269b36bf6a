"""Sets aside the findings that the operator has accepted with `doctor --ignore`."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from quorate.ops.doctor.checks import check_id, even_voters, learners, run_checks
from quorate.ops.doctor.finding import Finding
from quorate.ops.probe.state import ClusterState


def run_ignoring(state: ClusterState, checks: Collection[str]) -> tuple[list[Finding], list[Finding]]:
    """Run all checks. Return the findings that count, errors first, and the ignored findings of `checks`."""
    found = run_checks(state)
    if check_id(learners) in checks and state.started_learners():
        # `even_voters` expects that a learner will be promoted, but an accepted learner will not be.
        members = [replace(each, members=[one for one in each.members if not one.isLearner]) for each in state.members]
        found += run_checks(replace(state, members=members), [even_voters])
    return [each for each in found if each.check not in checks], [each for each in found if each.check in checks]
