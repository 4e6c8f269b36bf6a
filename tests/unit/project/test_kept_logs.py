"""The logs of a failed test's members outlast the run, and the workflows upload them."""

import os
import subprocess
import sys
import tarfile

import pytest
import yaml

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


@pytest.mark.tier("release")
def test_only_a_failed_test_keeps_the_logs_of_its_running_and_stopped_members(tmp_path):
    (tmp_path / "test_it.py").write_text(TESTS)
    env = {"PYTHONPATH": f"{ROOT}/src:{ROOT}", "TMPDIR": str(tmp_path), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-p", "tests.support.strict_members"]
    done = subprocess.run(command, cwd=tmp_path, env=os.environ | env, capture_output=True, text=True, check=False)
    kept = list(tmp_path.glob("*.log"))
    assert sorted(path.read_text() for path in kept) == ["running, failed", "stopped, failed"], done.stdout
    assert all(str(path) in done.stdout for path in kept)


def test_workflows_archive_the_logs_of_tests_and_all_files_of_the_release_check(tmp_path):
    logs = ["tmp/quorate-failed-1.log", "tmp/member:1/log", "build/release-check/sim.log", "build/release-check/seeds"]
    logs.append(".fuzz/wal_file/crash-1")
    for name in [*logs, "tmp/member:1/db", "build/site/index.html", ".fuzz/wal_file/seed-1"]:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    script = yaml.safe_load((ROOT / ".github/actions/keep-logs/action.yaml").read_text())["runs"]["steps"][0]["run"]
    env = os.environ | {"TMPDIR": "tmp"}
    subprocess.run(["bash", "-eo", "pipefail", "-c", script], cwd=tmp_path, env=env, check=True)
    with tarfile.open(tmp_path / "logs.tar.gz") as archive:
        assert sorted(archive.getnames()) == sorted(logs)
