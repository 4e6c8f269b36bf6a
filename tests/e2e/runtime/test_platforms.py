"""A member and the commands work without /proc and without Linux-only APIs (see like_macos.py)."""

import errno
import fcntl
import os
import resource
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from quorate.runtime.disk import OsDisk
from quorate.runtime.process import raise_descriptor_limit
from tests.support.certificates import Authority
from tests.support.internal_errors import check_output
from tests.support.oracle import (
    LONG_TIMEOUT_FLAGS,
    QUORATE_ETCDCTL,
    QUORATE_ETCDUTL,
    Member,
    environment,
    quorate_command,
    quorate_path,
)
from tests.support.ports import free_port
from tests.support.tls_members import TlsMember
from tests.support.waiting import until


class Machine:
    """Runs commands in a directory, with Linux-only Python features removed to simulate macOS."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        (folder / "site").mkdir()
        shutil.copy(Path(__file__).with_name("like_macos.py"), folder / "site/sitecustomize.py")
        path = os.pathsep.join(filter(None, [str(folder / "site"), quorate_path()]))
        self.env = {"PYTHONPATH": path, "NOTIFY_SOCKET": str(folder / "no-systemd")}
        self._folder = folder
        self._stack = stack

    def member(self, *flags: str, data_dir: str | None = None) -> Member:
        member = self._stack.enter_context(closing(Member("quorate", data_dir, list(flags))))
        member.env = self.env
        return member

    def run(self, *words: str) -> str:
        env = environment(self.env)
        done = subprocess.run(words, cwd=self._folder, env=env, capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def etcdctl(self, endpoint: str, *words: str) -> str:
        return self.run(*QUORATE_ETCDCTL, f"--endpoints={endpoint}", *LONG_TIMEOUT_FLAGS, *words)

    def proxy(self, kind: str, endpoint: str) -> str:
        address, log = f"127.0.0.1:{free_port()}", self._folder / f"{kind}.log"
        words = [*quorate_command(), kind, "start", f"--endpoints={endpoint}", f"--listen-addr={address}"]
        with log.open("wb") as out:
            process = subprocess.Popen(words, cwd=self._folder, env=environment(self.env), stdout=out, stderr=out)
        self._stack.callback(lambda: check_output(kind, log.read_text(), process.wait()))
        self._stack.callback(process.kill)
        until(lambda: "notifying init daemon" in log.read_text(), 60, log.read_text)
        return address


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    with ExitStack() as stack:
        yield Machine(tmp_path, stack)


@pytest.mark.process
@pytest.mark.tier("release")
def test_cluster_proxies_and_commands_work_on_simulated_macos(machine: Machine, tmp_path: Path) -> None:
    assert machine.run(sys.executable, "-c", "import os; print(hasattr(os, 'fdatasync'))") == "False\n"
    first, second = machine.member(), machine.member()
    second.name = "m2"
    for member in (first, second):
        member.initial_cluster = f"m1={first.peer_url},m2={second.peer_url}"
        member.start(wait=False)
    first.wait_healthy(60)
    assert machine.etcdctl(machine.proxy("gateway", first.endpoint), "put", "k", "v") == "OK\n"
    assert machine.etcdctl(machine.proxy("grpc-proxy", second.endpoint), "get", "k") == "k\nv\n"
    assert first.metric("etcd_server_has_leader") == 1
    assert b"\nprocess_open_fds " not in first.get("/metrics")
    assert b"memstats" in first.get("/debug/vars")
    machine.etcdctl(first.endpoint, "defrag")
    machine.etcdctl(first.endpoint, "snapshot", "save", "backup")
    assert first.stop() == -signal.SIGTERM
    machine.run(*QUORATE_ETCDUTL, "defrag", f"--data-dir={first.data_dir}")

    restored = machine.member(data_dir=str(tmp_path / "restored"))
    identity = ["--name=m1", f"--initial-cluster=m1={restored.peer_url}"]
    identity.append(f"--initial-advertise-peer-urls={restored.peer_url}")
    machine.run(*QUORATE_ETCDUTL, "snapshot", "restore", "backup", "--data-dir=restored", *identity)
    assert machine.etcdctl(restored.start().endpoint, "get", "k") == "k\nv\n"


@pytest.mark.tier("ci")
@pytest.mark.process
def test_mutual_tls_works_on_simulated_macos(machine: Machine, tmp_path: Path) -> None:
    authority = Authority(tmp_path / "pki")
    pair = authority.issue("both")
    flags = [*pair.flags(), f"--trusted-ca-file={authority.cert}"]
    with closing(TlsMember("quorate", authority, flags, client=pair)) as member:
        member.env = machine.env
        member.start()
        assert machine.etcdctl(member.url, *member.etcdctl_tls_flags, "put", "k", "v") == "OK\n"


def test_f_fullfsync_io_error_does_not_fall_back_to_fsync(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def failing(_descriptor: int, command: int) -> None:
        raise OSError(errno.EIO, f"command {command}")

    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", failing)
    with closing(OsDisk().open(str(tmp_path / "f"), create=True)) as file, pytest.raises(OSError, match="command 51"):
        file.sync()


def test_file_descriptor_limit_is_raised_even_if_os_rejects_unlimited(monkeypatch: pytest.MonkeyPatch) -> None:
    limits = [(256, resource.RLIM_INFINITY)]

    def set_limit(_which: int, wanted: tuple[int, int]) -> None:
        if not 0 < wanted[0] <= 24_576:
            raise ValueError("current limit exceeds maximum limit")
        limits.append(wanted)

    monkeypatch.setattr(resource, "getrlimit", lambda _: limits[-1])
    monkeypatch.setattr(resource, "setrlimit", set_limit)
    raise_descriptor_limit()
    assert limits[-1] == (24_576, resource.RLIM_INFINITY)
