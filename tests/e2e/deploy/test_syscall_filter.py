"""A member's I/O under the system call filter of the systemd unit.

The unit lets a forbidden call fail, which code may silently ignore. Here such a call kills the process.
"""

import re
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from quorate.client import BlockingClient
from tests.support.oracle import ROOT, Member

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd"),
    pytest.mark.tier("ci"),
]

LAUNCHER = [sys.executable, "-I", str(Path(__file__).with_name("syscall_filter.py"))]
FILTER = " ".join(re.findall(r"^SystemCallFilter=(.*)", (ROOT / "deploy/systemd/etcd.service").read_text(), re.M))
NO_MINCORE = "@system-service"  # a common filter in other units


@pytest.mark.tier("release")
def test_disk_tests_pass_under_the_filter(tmp_path):
    tests = ["-m", "pytest", "-p", "no:cacheprovider", f"--basetemp={tmp_path}", "tests/unit/storage/test_os_disk.py"]
    done = subprocess.run([*LAUNCHER, "kill", FILTER, sys.executable, *tests], cwd=ROOT, timeout=200, check=False)
    assert done.returncode == 0


@pytest.mark.parametrize(("action", "allowed", "warnings"), [("kill", FILTER, 0), ("fail", NO_MINCORE, 1)])
def test_member_works_under_the_filter_and_warns_once_without_mincore(action, allowed, warnings):
    with closing(Member("quorate", flags=["--snapshot-count=20"])) as member:
        member.launcher = [*LAUNCHER, action, allowed]
        with BlockingClient(member.start().endpoint, timeout_s=60) as client:
            for number in range(60):
                revision = client.put(f"key/{number % 40}", bytes(20_000)).header.revision
            client.compact(revision, physical=True)
            client.defragment()
            assert len(client.range("key/", prefix=True).kvs) == 40
        assert Path(member.log_path).read_text().count("SystemCallFilter=mincore") == warnings
