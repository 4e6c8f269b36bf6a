"""Checks that every mutation still applies to the source, and that the simulator detects a few selected ones.

`make mutation` runs all mutations.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.mutation.__main__ import run_mutation
from tests.mutation.fault import Fault, compiled_source
from tests.mutation.faults import FAULTS
from tests.support.tiers import slow

BY_NAME = {fault.name: fault for fault in FAULTS}
DETECTED = [BY_NAME["answer-before-sync"], *slow(BY_NAME["compares-ignored"], BY_NAME["quiet-days-expire"])]


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.name)
def test_mutation_still_applies_to_the_source(fault: Fault) -> None:
    for path, text in fault.edited().items():
        compile(text, path, "exec")


def test_mutation_names_are_unique() -> None:
    assert len(BY_NAME) == len(FAULTS)


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return compiled_source(tmp_path_factory.mktemp("mutated"))


@pytest.mark.parametrize("fault", DETECTED, ids=lambda fault: fault.name)
def test_simulator_detects_the_mutation(fault: Fault, source: Path) -> None:
    outcome = run_mutation(fault, source)
    assert outcome.found, outcome.output
