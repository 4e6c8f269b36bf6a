"""The binaries can be started, monitored and stopped as etcd's own end-to-end framework does it.

The framework starts a member on a terminal, with stdout and stderr joined and a minimal environment. It waits for a log
line, and parses every line as JSON (etcd: tests/framework/e2e, pkg/expect).
"""

import json
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.client import BlockingClient
from tests.support.oracle import ROOT
from tests.support.ports import free_port
from tests.support.terminal import Terminal

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

READY = "ready to serve client requests"


class TerminalMember(Terminal):
    """A member on a terminal, with the framework's minimal environment."""

    endpoint = metrics = ""

    def __init__(self, command: list[str], folder: Path, env: dict[str, str] | None = None) -> None:
        super().__init__(command, {"PATH": "/usr/bin:/bin", **(env or {})}, cwd=folder, term="")
        self.bin = Path(command[0]).parent

    def stop(self, sig: signal.Signals) -> int:
        """Send a signal and return the exit status."""
        self.process.send_signal(sig)
        return self.end()


def make_bin_dir(folder: Path) -> Path:
    """Create a directory of launcher scripts. They set PYTHONPATH, because the framework clears the environment."""
    bin_dir = folder / "bin"
    bin_dir.mkdir()
    modules = {"etcd": "quorate.cli.etcd", "etcdctl": "quorate.cli.etcdctl.main", "etcdutl": "quorate.cli.etcdutl.main"}
    for name, module in modules.items():
        path = bin_dir / name
        path.write_text(f'#!/bin/sh\nPYTHONPATH={ROOT / "src"} exec {sys.executable} -m {module} "$@"\n')
        path.chmod(0o755)
    return bin_dir


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[TerminalMember]:
    """A member with the flags and environment variables that etcd's e2e framework uses."""
    client, peer, metrics = free_port(), free_port(), free_port()
    etcd = TerminalMember(
        [
            str(make_bin_dir(tmp_path) / "etcd"),
            "--name=test-TestX-0",
            f"--listen-client-urls=http://localhost:{client}",
            f"--advertise-client-urls=http://localhost:{client}",
            f"--listen-peer-urls=http://localhost:{peer}",
            f"--initial-advertise-peer-urls=http://localhost:{peer}",
            f"--listen-metrics-urls=http://localhost:{metrics}",
            "--initial-cluster-token=new",
            f"--data-dir={tmp_path / 'data'}",
            "--snapshot-count=10",
            f"--initial-cluster=test-TestX-0=http://localhost:{peer}",
            "--initial-cluster-state=new",
            "--experimental-initial-corrupt-check=true",
        ],
        tmp_path,
        {"ETCD_VERIFY": "all", "ETCD_UNSUPPORTED_ARCH": "arm64", "EXPECT_DEBUG": "true"},
    )
    etcd.endpoint = f"localhost:{client}"
    etcd.metrics = f"http://localhost:{metrics}"
    with etcd:
        yield etcd


def ctl(etcd: TerminalMember, *words: str) -> str:
    done = subprocess.run(
        [str(etcd.bin / "etcdctl"), f"--endpoints={etcd.endpoint}", *words],
        capture_output=True,
        text=True,
        check=True,
        env={"PATH": "/usr/bin:/bin"},
        timeout=60,
    )
    return done.stdout


def test_member_on_terminal_serves_requests_logs_json_and_stops_on_sigterm(etcd: TerminalMember) -> None:
    etcd.expect(READY)
    assert ctl(etcd, "put", "key0", "value") == "OK\n"
    with BlockingClient(etcd.endpoint, timeout_s=30) as client:
        for number in range(1, 12):
            client.put(f"key{number}", "value")
    etcd.expect("saved snapshot to disk")
    assert '"Count" : 12' in ctl(etcd, "get", "key", "--prefix", "--count-only", "-w", "fields")
    ctl(etcd, "compaction", "5")
    etcd.expect("finished scheduled compaction")
    assert ctl(etcd, "defrag").startswith("Finished defragmenting etcd member[")
    etcd.process.send_signal(signal.SIGSTOP)
    etcd.process.send_signal(signal.SIGCONT)
    assert ctl(etcd, "get", "key1") == "key1\nvalue\n"
    with urllib.request.urlopen(f"{etcd.metrics}/health", timeout=10) as response:
        assert response.read() == b'{"health":"true","reason":""}'
    with urllib.request.urlopen(f"{etcd.metrics}/livez?verbose", timeout=10) as response:
        assert b"[+]serializable_read ok" in response.read()
    with urllib.request.urlopen(f"{etcd.metrics}/readyz?verbose", timeout=10) as response:
        assert b"[+]data_corruption ok" in response.read()
    with urllib.request.urlopen(f"http://{etcd.endpoint}/version", timeout=10) as response:
        assert {"etcdserver", "etcdcluster"} <= set(json.load(response))
    assert etcd.stop(signal.SIGTERM) in (0, -signal.SIGTERM)
    for line in etcd.output.splitlines():
        fields = json.loads(line)
        assert list(fields)[:2] == ["level", "ts"], line
        assert {"caller", "msg"} <= set(fields), line
        assert fields["level"] in ("info", "warn"), line
        assert fields["ts"].endswith("Z"), line
        assert len(fields["ts"].partition(".")[2]) == 7, line


def test_member_on_terminal_keeps_data_after_sigkill_and_restart(etcd: TerminalMember, tmp_path: Path) -> None:
    etcd.expect(READY)
    ctl(etcd, "put", "kept", "value")
    command = etcd.process.args
    assert etcd.stop(signal.SIGKILL) == -signal.SIGKILL
    assert isinstance(command, list)
    with TerminalMember(command, tmp_path) as restarted:
        restarted.expect(READY)
        assert ctl(etcd, "get", "kept") == "kept\nvalue\n"
        assert restarted.stop(signal.SIGTERM) in (0, -signal.SIGTERM)


@pytest.mark.parametrize("name", ["etcd", "etcdctl", "etcdutl"])
def test_binary_prints_version_with_empty_environment(tmp_path: Path, name: str) -> None:
    words = ["--version"] if name == "etcd" else ["version"]
    done = subprocess.run(
        [str(make_bin_dir(tmp_path) / name), *words], capture_output=True, text=True, check=False, env={}, timeout=60
    )
    assert (done.returncode, done.stderr) == (0, "")
    prefix = "etcd Version: 3." if name == "etcd" else f"{name} version: 3."
    assert done.stdout.startswith(prefix)
