"""The test suite's own rules, and the script that runs it."""

import re
import runpy

import pytest

from tests.support.oracle import ROOT


def test_no_module_imports_from_a_test_module() -> None:
    """Shared helpers belong in tests/support, or in a helper module of their folder."""
    statement = re.compile(r"^ *(?:from [\w.]+ import (?:\([^)]*\)|.*)|import .*)", re.MULTILINE)
    paths = [path for folder in ("tests", "bench", "tools") for path in (ROOT / folder).rglob("*.py")]
    test_modules = {path.stem for path in paths if path.name.startswith("test_")}
    found = [
        f"{path.relative_to(ROOT)}: {text}"
        for path in paths
        for text in statement.findall(path.read_text())
        if test_modules.intersection(re.findall(r"\w+", text))
    ]
    assert found == []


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


@pytest.mark.parametrize("failing", ["nothing", "long or process", "tests/unit/storage", "tests/sim"])
def test_check_runs_every_part_once_and_fails_if_any_part_fails(
    failing: str, capfd: pytest.CaptureFixture[str]
) -> None:
    runner = runpy.run_path(str(ROOT / "tools/test.py"))["main"].__globals__
    script = 'printf "%s\\n" "$@"; exit $0'
    runner["pytest_command"] = lambda _, *words: ["sh", "-c", script, str(int(failing in words)), *words]
    assert runner["check_everything"]() == (failing != "nothing")
    printed = capfd.readouterr().out.splitlines()
    assert {printed.count(part) for part in ("long or process", *runner["COMPILED"])} == {1}
