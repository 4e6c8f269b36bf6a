"""The test suite's own rules, and the script that runs it."""

import runpy

import pytest

from tests.support.oracle import ROOT


@pytest.mark.parametrize(
    ("line", "paths"),
    [
        ("-x tests/sim ./tests/conftest.py::name", ["tests/sim", "tests/conftest.py::name"]),
        ("--long -k tests", []),
        ("--ignore tests/sim --deselect tests/unit tests/fuzz", ["tests/fuzz"]),
        ("--basetemp docs --ignore=tests/sim", []),
    ],
)
def test_runner_does_not_take_the_value_of_an_option_for_a_path(line: str, paths: list[str]) -> None:
    assert runpy.run_path(str(ROOT / "tools/test.py"))["named_paths"](line.split()) == paths
