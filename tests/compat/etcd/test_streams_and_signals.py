"""Commands handle closed or full standard streams and ignored signals as Go programs do."""

import signal
import subprocess
import sys

import pytest

from tests.support.oracle import ROOT, Member

COMMANDS = [
    ["quorate.cli.etcd", "--version"],
    ["quorate.cli.etcdctl.main", "version"],
    ["quorate.cli.etcdutl.main", "version"],
    ["quorate.cli.benchmark.main", "--help"],
]


def shell(redirected: str, *words: str) -> subprocess.CompletedProcess[str]:
    """Run Python with its standard streams redirected by a shell."""
    command = ["sh", "-c", f'exec "$@" {redirected}', "sh", sys.executable, *words]
    env = {"PYTHONPATH": f"{ROOT}/src"}
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=60, env=env)


@pytest.mark.parametrize("words", COMMANDS, ids=lambda words: words[0])
@pytest.mark.parametrize("redirected", [">&-", "<&- >&-"])
def test_command_succeeds_when_stdout_is_closed(words: list[str], redirected: str) -> None:
    done = shell(redirected, "-m", *words)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize("words", COMMANDS, ids=lambda words: words[0])
def test_only_the_server_succeeds_when_stdout_is_full(words: list[str]) -> None:
    done = shell(">/dev/full", "-m", *words)
    is_tool = words[0] != "quorate.cli.etcd"
    assert (done.returncode, "the output is incomplete" in done.stderr) == (is_tool, is_tool)


CLOSED = """
import os, signal
from quorate.cli.framework.process import IGNORED, prepare
opened = os.open("/", os.O_RDONLY)
os.close(opened)
prepare()
for name in IGNORED:
    os.kill(os.getpid(), getattr(signal, "SIG" + name))
print("lost")
found = [os.readlink(f"/proc/self/fd/{number}") for number in range(3)] + [os.get_inheritable(2)]
os._exit(0 if opened == 0 and found == ["/dev/null"] * 3 + [True] else 1)
"""


def test_closed_standard_streams_are_reopened_as_dev_null() -> None:
    assert shell("<&- >&- 2>&-", "-c", CLOSED).returncode == 0


@pytest.mark.tier("ci")
@pytest.mark.process
def test_member_ignores_sigusr1_sigusr2_and_sigalrm() -> None:
    member = Member("quorate")
    try:
        process = member.start().process
        assert process is not None
        for number in (signal.SIGUSR1, signal.SIGUSR2, signal.SIGALRM):
            process.send_signal(number)
        assert member.etcdctl("put", "a", "b").stdout == "OK\n"
        assert process.poll() is None
    finally:
        member.close()
