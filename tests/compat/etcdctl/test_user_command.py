"""The command of `lock` and `watch` inherits the same descriptors, environment and ignored signals as upstream's."""

import os
import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.compat.etcdctl.comparison import LIMIT_S
from tests.compat.members import running_single
from tests.support.oracle import SOURCE, Member, upstream_binary

pytestmark = [
    pytest.mark.tier("ci"),
    pytest.mark.process,
    pytest.mark.skipif(sys.platform != "linux", reason="reads /proc"),
]

# The status 1 ends `watch`. The last 7 digits of SigIgn are the signals 1 to 28.
REPORT = (
    """{ ls /proc/self/fd; env | grep -v '^ETCD_' | sort; grep SigIgn /proc/self/status | tail -c 8; } >&3; exit 1"""
)


@pytest.fixture(scope="module")
def member() -> Iterator[Member]:
    with running_single("upstream") as member:
        member.etcdctl("put", "key", "value")
        yield member


@pytest.mark.parametrize("words", [["lock", "name"], ["watch", "--rev=1", "key"]], ids=["lock", "watch"])
@pytest.mark.parametrize("locale", [{}, {"LC_CTYPE": "C"}, {"LC_CTYPE": "C.UTF-8"}], ids=["none", "C", "UTF-8"])
def test_command_inherits_what_etcdctl_was_given(member: Member, words: list[str], locale: dict[str, str]) -> None:
    env = {"PATH": os.environ["PATH"], "PYTHONPATH": SOURCE, **locale}

    def report(*etcdctl: str) -> str:
        script = 'trap "" HUP QUIT; exec "$@" 3>&1 >/dev/null'  # as under nohup in a background job
        command = ["sh", "-c", script, "sh", *etcdctl, f"--endpoints={member.endpoint}"]
        command += [*words, "--", "sh", "-c", REPORT]
        return subprocess.run(command, env=env, capture_output=True, text=True, timeout=LIMIT_S, check=False).stdout

    assert "PATH=" in (expected := report(upstream_binary("etcdctl")))
    assert report(sys.executable, "-m", "quorate.cli.etcdctl.main") == expected
