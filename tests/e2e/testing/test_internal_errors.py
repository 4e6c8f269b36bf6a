"""The project's own harnesses fail a test whose member has crashed or logged an internal error."""

import re
import sys
import tempfile
from contextlib import closing
from pathlib import Path

import pytest

from quorate.base.bugs import BugLog
from quorate.runtime.child import relay
from quorate.runtime.log.outputs import FileOutput
from quorate.runtime.log.zap import ZapLog
from quorate.runtime.loop import log_fatal
from tests.support import internal_errors
from tests.support.internal_errors import InternalError, LogCheck, find
from tests.support.log_follower import LogFollower
from tests.support.oracle import ROOT, run

TRACEBACK = 'Traceback (most recent call last):\n  File "a.py", line 1\nKeyError: planted\n'

TESTS = """
import contextlib, os, threading, psutil, pytest
from quorate.testing import EmbeddedMember
from tests.support.oracle import Member
from tests.support.waiting import until

def exited(script):
    member = Member("quorate")
    member.launcher = ["sh", "-c", script]
    process = psutil.Process(member.start(wait=False).process.pid)
    until(lambda: process.status() == psutil.STATUS_ZOMBIE)
    return member

@pytest.fixture(scope="module")
def plant():
    with EmbeddedMember(log_outputs=os.devnull) as member:
        yield lambda error: member._thread.loop.supervisor.request_failed(b"/", error)

def test_fails_with_shared_member(plant): plant(KeyError("planted"))
def test_passes_afterward(plant): pass
@pytest.mark.expect_errors("planted")
def test_passes_if_expected(plant): plant(ValueError("planted"))
@pytest.mark.expect_errors("another")
def test_fails_if_another_is_expected(plant): plant(TypeError("planted"))
def test_fails_after_unseen_exit(): exited("exit 2").close()

def test_passes_after_seen_exit():
    with contextlib.closing(exited("exit 2")) as member:
        assert member.process.wait() == 2

def test_fails_after_crash_and_restart():
    with contextlib.closing(exited("ulimit -c 0; kill -SEGV $$")) as member:
        member.launcher = ["true"]
        member.start(wait=False)

def test_passes_after_expected_crash():
    with contextlib.closing(exited("ulimit -c 0; kill -SEGV $$")) as member:
        member.expect_errors("SIGSEGV")

def test_fails_if_a_thread_raises():
    thread = threading.Thread(target=lambda: 1 / 0)
    thread.start()
    thread.join()
"""


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The path of a log. Checks raise their errors, as they do in a script."""
    monkeypatch.setattr(internal_errors, "deferred", None)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    return tmp_path / "log"


@pytest.mark.tier("ci")
def test_plugin_fails_exactly_the_tests_with_unexpected_errors(tmp_path: Path) -> None:
    (tmp_path / "test_planted.py").write_text(TESTS)
    env = {"TMPDIR": str(tmp_path), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": ""}
    options = ["-p", "tests.support.strict_members", "-rA", f"--rootdir={tmp_path}"]
    done = run(sys.executable, "-m", "pytest", *options, str(tmp_path), env=env, cwd=ROOT, timeout=110)
    outcomes = re.findall(r"^(PASSED|FAILED|ERROR) \S*::(\w+)", done.stdout, re.MULTILINE)
    wanted = [("FAILED" if "fails" in name else "PASSED", name) for name in re.findall(r"def (test_\w+)", TESTS)]
    assert (done.returncode, sorted(outcomes)) == (1, sorted(wanted)), done.stdout + done.stderr
    kept = Path(re.findall(r"its log is kept in (\S+)", done.stdout)[0]).read_text()
    assert re.search(r"ready to serve.*planted", kept, re.DOTALL)


@pytest.mark.parametrize("console", [False, True])
def test_record_of_a_bug_is_found(path: Path, console: bool) -> None:
    with closing(ZapLog([FileOutput(str(path))], "info", console)) as log:
        BugLog(log.error).report("metrics", "restarting", KeyError("planted"))
    assert '"metrics"' in find(path.read_text())[0]


def test_crashes_of_children_are_found_but_faults_of_the_environment_are_not(path: Path) -> None:
    with closing(ZapLog([FileOutput(str(path))])) as log:
        for line in TRACEBACK.splitlines():
            relay(log, "backup/agent", "backup", line.encode())
        for status in (-9, -11):
            log.warn("", "the console process exited", status=status)
        for name in ("ConnectionResetError", "TypeError"):
            log.warn("", "Task exception was never retrieved", error=f"{name}: x", stacktrace=TRACEBACK)
        log.warn("", "rejected connection", error="remote error: tls: internal error")
        log_fatal(log, OSError(28, "No space left on device"))
    traceback, signal, task = find(path.read_text())
    assert traceback == TRACEBACK.strip()
    assert '"status":-11' in signal
    assert "TypeError" in task


def test_log_is_checked_from_its_start_after_it_was_emptied(path: Path) -> None:
    with closing(LogCheck("m1", path)) as log:
        path.write_text("one\ntwo\n")
        log.check()
        path.write_text(TRACEBACK)
        with pytest.raises(InternalError, match="KeyError: planted"):
            log.check()


def test_log_of_a_removed_container_is_checked(path: Path) -> None:
    path.touch()
    with closing(LogFollower(path.parent, path.name)) as follower:
        follower.poll()
        path.write_text("".join(f"2027-01-01T00:00:00Z stderr F {line}\n" for line in TRACEBACK.splitlines()))
        path.unlink()
        with pytest.raises(InternalError, match="KeyError: planted"):
            follower.poll()
