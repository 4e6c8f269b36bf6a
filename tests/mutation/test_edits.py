"""Checks that every mutation still applies to the source, and that the simulator detects a few selected ones.

`make mutation` runs all mutations.
"""

from pathlib import Path

import pytest

from tests.mutation.__main__ import run_mutation
from tests.mutation.fault import Fault, compiled_source
from tests.mutation.faults import FAULTS

BY_NAME = {fault.name: fault for fault in FAULTS}
DETECTED = [
    BY_NAME["answer-before-sync"],
    pytest.param(BY_NAME["compares-ignored"], marks=pytest.mark.tier("release")),
    pytest.param(BY_NAME["quiet-days-expire"], marks=pytest.mark.tier("release")),
]


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.name)
def test_mutation_still_applies_to_the_source(fault: Fault) -> None:
    for path, text in fault.edited().items():
        compile(text, path, "exec")


def test_mutation_names_are_unique() -> None:
    assert len(BY_NAME) == len(FAULTS)


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return compiled_source(tmp_path_factory.mktemp("mutated"))


@pytest.mark.tier("ci")
@pytest.mark.parametrize("fault", DETECTED, ids=lambda fault: fault.name)
def test_simulator_detects_the_mutation(fault: Fault, source: Path) -> None:
    outcome = run_mutation(fault, source)
    assert outcome.found, outcome.output
