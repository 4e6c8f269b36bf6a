"""In CI, a test that is skipped unexpectedly fails the test run."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.oracle import ROOT, environment

DELIBERATE = """
import pytest
def test_passes(): pass
def test_later_tier(): pytest.skip("runs only with --tier=release")
@pytest.mark.xfail
def test_known_failure(): assert False
"""


def run(folder: Path, strict: str, *words: str, **files: str) -> subprocess.CompletedProcess[str]:
    (folder / "tests").mkdir()
    (folder / "pytest.ini").touch()
    for name, text in {"test_deliberate": DELIBERATE, **files}.items():
        (folder / "tests" / f"{name}.py").write_text(text)
    env = environment({"PYTHONPATH": str(ROOT), "QUORATE_STRICT_SKIPS": strict, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"})
    command = [sys.executable, "-m", "pytest", "-p", "tests.support.skips", "-p", "xdist.plugin", *words]
    return subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, check=False, timeout=100)


@pytest.mark.tier("ci")
@pytest.mark.parametrize("workers", ["-n0", "-n1"])
def test_all_unexpected_skips_are_reported(tmp_path: Path, workers: str) -> None:
    one = "import pytest\ndef test_tool(): pytest.skip('no tool')"
    module = "import pytest\npytest.skip('no library', allow_module_level=True)"
    done = run(tmp_path, "1", workers, test_one=one, test_module=module)
    assert done.returncode == 1, done.stdout + done.stderr
    report = done.stdout.partition("unexpected skips")[2]
    assert "no library\n    tests/test_module.py\nno tool\n    tests/test_one.py::test_tool\nInstall" in report
    assert "test_deliberate" not in report


def test_allowed_skips_pass(tmp_path: Path) -> None:
    done = run(tmp_path, "1")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.tier("ci")
def test_any_skip_passes_outside_ci(tmp_path: Path) -> None:
    done = run(tmp_path, "", test_one="import pytest\ndef test_tool(): pytest.skip('no tool')")
    assert done.returncode == 0, done.stdout + done.stderr
