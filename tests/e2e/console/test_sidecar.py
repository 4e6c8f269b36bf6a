"""`etcd --listen-console-url`: the console as a child process of a member."""

import os
import re
import signal
import socket
import subprocess
import urllib.request
from pathlib import Path

import pytest

from tests.e2e.console.serving import address_of
from tests.support.oracle import Member, environment, quorate_command, quorate_path, run
from tests.support.ports import free_port
from tests.support.terminal import Terminal
from tests.support.waiting import until

pytestmark = pytest.mark.process


def is_served(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
@pytest.mark.tier("ci")
def test_console_serves_until_its_member_exits(number: signal.Signals) -> None:
    """The member advertises an unreachable client URL, to check that the console does not connect through that URL."""
    flags = ["--listen-console-url=http://127.0.0.1:0", "--advertise-client-urls=http://member.invalid:2379"]
    member = Member("quorate", flags=flags)
    try:
        address = address_of(member.start())
        opener = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
        entered = opener.open(address)
        assert b"Quorate console" in entered.read()
        opener.addheaders = [("X-Console-Key", entered.url.partition("#key=")[2])]
        base = address.partition("?")[0]
        assert b'"write":false' in opener.open(f"{base}api/session").read()
        assert b'"entries":[]' in opener.open(f"{base}api/level?in=").read()
        port = int(base.rpartition(":")[2].strip("/"))
        assert address_of(member) != address
        assert "token=" not in member.log_tail()
        member.stop(number)
        until(lambda: not is_served(port), 10, "the console outlives its member")
        assert sorted(os.listdir(f"{member.data_dir}/member")) == ["snap", "wal"]
    finally:
        member.close()


@pytest.mark.tier("release")
def test_killed_console_is_restarted() -> None:
    """The member must restart its console process, which may be killed for using too much memory on a large value."""
    member = Member("quorate", flags=["--listen-console-url=http://127.0.0.1:0"])
    try:
        address = address_of(member.start())
        assert member.process is not None
        found = run("pgrep", "-P", str(member.process.pid), "-f", "quorate.console.sidecar")
        os.kill(int(found.stdout), signal.SIGKILL)
        path = Path(member.data_dir, "member/console")
        until(lambda: path.exists() and path.read_text().strip() not in ("", address), why=member.log_tail)
        assert '"msg":"the console process exited","status":-9' in member.log_tail()
    finally:
        member.close()


@pytest.mark.tier("ci")
def test_console_imports_no_module_from_the_working_directory() -> None:
    member = Member("quorate", flags=["--listen-console-url=http://127.0.0.1:0"])
    try:
        Path(member.owned, "starlette.py").write_text("raise SystemExit('imported from the working directory')")
        address_of(member.start())
    finally:
        member.close()


@pytest.mark.tier("ci")
def test_member_prints_the_console_url_on_a_terminal(tmp_path: Path) -> None:
    """The URL contains the sign-in token. Printing it is safe: the user who started the member can read its data."""
    client, peer = [f"http://127.0.0.1:{free_port()}" for _ in range(2)]
    flags = [f"--data-dir={tmp_path}/data", "--listen-console-url=http://127.0.0.1:0"]
    flags += [
        f"--initial-cluster=default={peer}",
        f"--initial-advertise-peer-urls={peer}",
        f"--listen-peer-urls={peer}",
    ]
    flags += [f"--listen-client-urls={client}", f"--advertise-client-urls={client}"]
    with Terminal([*quorate_command(), *flags], environment({"PYTHONPATH": quorate_path()})) as terminal:
        terminal.until(lambda: re.search(rb"^console: http://127.0.0.1:\d+/\?token=\S+\r$", terminal.raw, re.M))


@pytest.mark.parametrize(
    ("url", "problem"),
    [
        ("http://127.0.0.1:1,http://127.0.0.1:2", "takes one http or https URL"),
        ("https://127.0.0.1:0", "must be provided for console url https://127.0.0.1:0 with HTTPS scheme"),
    ],
)
def test_invalid_console_url_is_rejected(url: str, problem: str, tmp_path: Path) -> None:
    command = [*quorate_command(), f"--listen-console-url={url}"]
    env = {"PYTHONPATH": quorate_path()}
    done = subprocess.run(command, capture_output=True, text=True, check=False, cwd=tmp_path, env=env)
    assert done.returncode == 1
    assert problem in done.stderr
