"""A short run of `make corruption`: a few hundred cases instead of thousands."""

from __future__ import annotations

import pytest

from tests.e2e.corruption.cases import BAD, CLEAN, REFUSED, SHORTENED, TARGETS, UNPROTECTED, Case, run
from tests.e2e.corruption.directories import base, intact_dump, start

CASES = 60  # corruption cases for each seed
KINDS = ("young", "old", "received", "upstream")
pytestmark = [pytest.mark.oracle, pytest.mark.process]


@pytest.mark.parametrize("kind", KINDS)
def test_member_starts_on_intact_data_directory(kind: str) -> None:
    outcome = start(base(kind))
    assert outcome.dump == intact_dump(kind)
    assert len(outcome.dump["live"]) > 20


@pytest.mark.parametrize("seed", range(1, 7))
def test_file_corruption_never_silently_yields_wrong_data(seed: int) -> None:
    bad: list[str] = []
    seen: set[str] = set()

    def report(case: Case, number: int) -> None:
        seen.add(case.verdict)
        if case.verdict in BAD:
            bad.append(f"{case.verdict}: --seed {number}, {case.name}: {case.text}")

    found = run(CASES, seed * CASES, report)
    assert bad == []
    assert {name.rpartition(" ")[0] for name in found} == set(TARGETS)
    assert {REFUSED, CLEAN, SHORTENED, UNPROTECTED} >= seen >= {REFUSED, CLEAN}
