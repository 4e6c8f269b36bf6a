"""The logs of a failed test's members outlast the run, so that a workflow can upload them."""

import os
import subprocess
import sys

import pytest

from tests.support.oracle import ROOT

TESTS = """
import pytest
from tests.support.internal_errors import checked_log

@pytest.fixture
def running(outcome):
    with checked_log("a member") as log:
        log.raw.write(b"running, " + outcome)
        yield

@pytest.mark.parametrize("outcome", [b"passed", b"failed"])
def test(running, outcome):
    with checked_log("another member") as log:
        log.raw.write(b"stopped, " + outcome)
    assert outcome == b"passed"
"""


@pytest.mark.slow
def test_only_a_failed_test_keeps_the_logs_of_its_running_and_stopped_members(tmp_path):
    (tmp_path / "test_it.py").write_text(TESTS)
    env = {"PYTHONPATH": f"{ROOT}/src:{ROOT}", "TMPDIR": str(tmp_path), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-p", "tests.support.strict_members"]
    done = subprocess.run(command, cwd=tmp_path, env=os.environ | env, capture_output=True, text=True, check=False)
    kept = list(tmp_path.glob("*.log"))
    assert sorted(path.read_text() for path in kept) == ["running, failed", "stopped, failed"], done.stdout
    assert all(str(path) in done.stdout for path in kept)
