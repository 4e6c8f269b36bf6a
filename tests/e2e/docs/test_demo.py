"""Runs `make demo`: its output is the manual's, it notices a failure, and it leaves nothing behind."""

import os
import re
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from tests.e2e.docs.samples import assert_sample
from tests.support.log_follower import following
from tests.support.oracle import ROOT, environment
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


def processes_in(folder):
    """Return the IDs of the processes whose working directory is below a folder."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "cwd").readlink().is_relative_to(folder):
                found.append(int(process.name))
    return found


@pytest.fixture
def demo(tmp_path):
    """A running `make demo`, in a shell whose etcd variables would break it if it used them."""
    env = environment({"TMPDIR": str(tmp_path), "ETCDCTL_CACERT": "missing.pem"})
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(["make", "demo"], cwd=ROOT, env=env, text=True, process_group=0, **pipes) as process:
        yield process
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)


def finish(demo, folder):
    """Wait for the demonstration, check that it has cleaned up, and return its output."""
    output = demo.communicate(timeout=200)[0]
    assert processes_in(folder) == []
    assert list(folder.glob("quorate-demo-*")) == []
    assert "Traceback" not in output
    return output


def test_demo_prints_what_the_manual_shows(demo, tmp_path):
    with following(tmp_path, "quorate-demo-*/*.log"):
        output = finish(demo, tmp_path)
    assert demo.returncode == 0, output
    assert_sample(output, "Three failures in a minute", "start/tour.md")


@pytest.mark.parametrize(
    ("send", "number"), [(os.killpg, signal.SIGINT), (os.kill, signal.SIGTERM)], ids=["ctrl-c", "sigterm-to-make"]
)
def test_interrupted_demo_stops_its_members_and_deletes_their_data(demo, tmp_path, send, number):
    until(lambda: len(list(tmp_path.glob("*/*.etcd"))) == 3, 90)
    send(demo.pid, number)
    assert "All checks passed" not in finish(demo, tmp_path)


@pytest.mark.tier("release")
def test_demo_fails_and_shows_the_logs_if_a_member_exits(demo, tmp_path):
    os.kill(until(lambda: processes_in(tmp_path))[0], signal.SIGKILL)
    output = finish(demo, tmp_path)
    assert demo.returncode != 0
    assert "The end of etcd1.log" in output
    assert re.search(r"The demonstration failed: etcd\d exited with status -9", output), output
