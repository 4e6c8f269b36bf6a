"""What `make mutation` counts as a detection. Stubs take the place of pytest and the simulator."""

import pytest

from tests.mutation import fault
from tests.mutation.__main__ import QUICK, affected_by, check_mutation
from tests.mutation.fault import Edit, Fault, Seeds, Suite

SIMULATOR = """
import sys
from quorate.bugs import FAILING
first, last = map(int, sys.argv[sys.argv.index("--seeds") + 1].split(".."))
for seed in FAILING:
    if first <= seed <= last:
        print(f"seed {seed} FAILED: lost write")
        sys.exit(1)
"""
PYTEST = """
from quorate.bugs import FAILING
for number in FAILING:
    print(f"FAILED test_{number}")
    raise SystemExit(1)
"""


@pytest.mark.parametrize(
    ("finder", "unmutated", "mutated", "expected"),
    [
        (Suite("tests"), "[]", "[1]", (True, "test_1")),
        (Suite("tests"), "[]", "[]", (False, "nothing failed")),
        (Suite("tests"), "[1]", "[1]", (False, "the unmutated source fails: test_1")),
        (Suite("tests"), "undefined", "[1]", (False, "the unmutated source fails: exit status 1")),
        (Seeds(5), "[]", "[2, 5]", (True, "seed 5")),
        (Seeds(5), "[]", "[2]", (True, "seed 2")),
        (Seeds(5), "[5]", "[5]", (False, "the unmutated source fails: seed 5")),
        (Seeds(5), "[2]", "[2]", (False, "the unmutated source fails: seed 2")),
    ],
)
def test_only_a_failure_that_the_mutation_causes_is_a_detection(
    finder, unmutated, mutated, expected, tmp_path, monkeypatch
):
    (tmp_path / "quorate").mkdir()
    for name, text in {"__init__": "", "sim": SIMULATOR, "bugs": f"FAILING = {unmutated}"}.items():
        (tmp_path / f"quorate/{name}.py").write_text(text)
    (tmp_path / "pytest.py").write_text(PYTEST)
    monkeypatch.setattr(fault, "SOURCE", tmp_path)
    outcome = check_mutation(Fault("bug", "", finder, (Edit("bugs.py", unmutated, mutated),)), tmp_path)
    assert (outcome.found, outcome.by) == expected
    assert (tmp_path / "quorate/bugs.py").read_text() == f"FAILING = {unmutated}"


def test_short_form_selects_the_mutations_of_changed_source_and_tests():
    assert set(affected_by(["README.md"])) == set(QUICK)
    for name in ("src/quorate/auth/store.py", "tests/compat/mixed/test_walk.py"):
        assert "permissions-sorted-stably" in affected_by([name])
