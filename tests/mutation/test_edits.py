"""Checks that every mutation still applies to the source, and that the simulator detects a few selected ones.

`make mutation` runs all mutations.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from tests.mutation.__main__ import run_mutation
from tests.mutation.archive import ARCHIVE
from tests.mutation.fault import Fault, compiled_source
from tests.mutation.faults import FAULTS

# One mutation for each kind of check in the simulator. The simulator detects each of them within its first few seeds.
QUICK = ("answer-before-sync", "index-left-out", "two-votes-a-term", "compares-ignored", "renewals-forgotten")
QUICK += tuple(fault.name for fault in ARCHIVE)


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.name)
def test_mutation_still_applies_to_the_source(fault: Fault) -> None:
    for path, text in fault.edited().items():
        compile(text, path, "exec")


def test_mutation_names_are_unique() -> None:
    assert len({fault.name for fault in FAULTS}) == len(FAULTS)


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return compiled_source(tmp_path_factory.mktemp("mutated"))


@pytest.mark.parametrize("fault", [fault for fault in FAULTS if fault.name in QUICK], ids=lambda fault: fault.name)
def test_simulator_detects_the_mutation(fault: Fault, source: Path) -> None:
    finder = fault.finder
    from_known_seed = replace(finder, options=f"{finder.options} --seeds {finder.found}..{finder.last}")
    outcome = run_mutation(replace(fault, finder=from_known_seed), source)
    assert outcome.found, outcome.output
