"""The test suite's own rules, and the script that runs it."""

import re
import runpy
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.oracle import ROOT, environment
from tests.support.tiers import SKIP_REASON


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
        ("-x tests/sim ./tests/e2e/conftest.py::name", ["tests/sim", "tests/e2e/conftest.py::name"]),
        ("-k tests", []),
        ("--ignore tests/sim --deselect tests/unit tests/fuzz", ["tests/fuzz"]),
        ("--basetemp docs --ignore=tests/sim", []),
    ],
)
def test_runner_does_not_take_the_value_of_an_option_for_a_path(line: str, paths: list[str]) -> None:
    assert runpy.run_path(str(ROOT / "tools/test.py"))["named_paths"](line.split()) == paths


@pytest.mark.parametrize("failing", ["nothing", "tier or process", "tests/unit/storage", "tests/sim"])
def test_check_runs_every_part_once_and_fails_if_any_part_fails(
    failing: str, capfd: pytest.CaptureFixture[str]
) -> None:
    runner = runpy.run_path(str(ROOT / "tools/test.py"))["main"].__globals__
    script = 'printf "%s\\n" "$@"; exit $0'
    runner["pytest_command"] = lambda _, *words: ["sh", "-c", script, str(int(failing in words)), *words]
    assert runner["check_everything"]("--tier=ci") == (failing != "nothing")
    printed = capfd.readouterr().out.splitlines()
    assert printed.count("--tier=ci") == 3
    assert {printed.count(part) for part in ("tier or process", *runner["COMPILED"])} == {1}


TESTS = """
import pytest
def test_quick(): pass
@pytest.mark.tier("ci")
@pytest.mark.parametrize("size", ["small", pytest.param("large", marks=pytest.mark.tier("release"))])
def test_ci(size): pass
@pytest.mark.tier("release")
@pytest.mark.skipif(True, reason="needs a program")
@pytest.mark.parametrize("size", [pytest.param("small", marks=pytest.mark.tier("ci"))])
def test_release(size): pass
"""


def run_tests(folder: Path, text: str, *words: str) -> subprocess.CompletedProcess[str]:
    (folder / "pytest.ini").touch()
    (folder / "test_tiers.py").write_text(text)
    env = environment({"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "COLUMNS": "200"})
    command = [sys.executable, "-m", "pytest", "-p", "tests.support.tiers", "--strict-markers", "-v", *words]
    return subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, check=False, timeout=100)


@pytest.mark.tier("ci")
@pytest.mark.parametrize(
    ("words", "passed", "skips"),
    [
        (["--tier=quick"], ["quick"], []),
        (["--tier=ci"], ["quick", "ci[small]"], []),
        (["--tier=release"], ["quick", "ci[small]", "ci[large]"], ["needs a program"]),
        ([], ["quick", "ci[small]"], [SKIP_REASON, SKIP_REASON]),
    ],
)
def test_latest_tier_of_a_test_decides_when_it_runs(
    tmp_path: Path, words: list[str], passed: list[str], skips: list[str]
) -> None:
    output = run_tests(tmp_path, TESTS, *words).stdout
    assert re.findall(r"::test_(\S+) PASSED", output) == passed
    assert re.findall(r"SKIPPED \((.*)\)", output) == skips


@pytest.mark.tier("ci")
def test_misspelled_tier_is_refused(tmp_path: Path) -> None:
    done = run_tests(tmp_path, TESTS.replace('"release"', '"relase"'), "--tier=quick")
    assert done.returncode == pytest.ExitCode.USAGE_ERROR
    assert "test_ci[large]: the marker must be" in done.stderr
