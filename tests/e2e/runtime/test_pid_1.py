"""Every command exits on SIGTERM and SIGINT even as PID 1 of a container, where unhandled signals are ignored."""

import os
import shutil
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from tests.support.internal_errors import check_output
from tests.support.oracle import QUORATE_ETCDCTL, environment, quorate_command, quorate_path
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

UNSHARE = ["unshare", "--map-root-user", "--pid", "--fork", "--kill-child"]


@pytest.fixture
def silent() -> Iterator[socket.socket]:
    """A server that never responds."""
    if not shutil.which("unshare") or subprocess.run([*UNSHARE, "true"], capture_output=True, check=False).returncode:
        pytest.skip("PID namespaces are not available")
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(60)
        yield server


@contextmanager
def as_pid_1(command: list[str], log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Run a command in its own PID namespace, and provide its parent process."""
    with log.open("wb") as out:
        env = environment({"PYTHONPATH": quorate_path()})
        process = subprocess.Popen([*UNSHARE, *command], stdout=out, stderr=out, cwd=log.parent, env=env)
    try:
        yield process
    finally:
        process.kill()
        check_output("PID 1", log.read_text(), process.wait())


def member_flags(*more: str) -> list[str]:
    client, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    return [
        "--name=a", f"--listen-client-urls={client}", f"--advertise-client-urls={client}", f"--listen-peer-urls={peer}",
        f"--initial-advertise-peer-urls={peer}", *(flag.replace("PEER", peer) for flag in more),
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("phase", "number"),
    [
        ("quorum", signal.SIGTERM),
        ("discovery", signal.SIGINT),
        ("ready", signal.SIGTERM),
        ("gateway", signal.SIGINT),
        ("grpc-proxy", signal.SIGTERM),
        ("etcdctl", signal.SIGTERM),
    ],
)
def test_command_running_as_pid_1_exits_on_signal(
    tmp_path: Path, silent: socket.socket, phase: str, number: int
) -> None:
    other = f"127.0.0.1:{silent.getsockname()[1]}"
    proxy = [phase, "start", f"--endpoints={other}", f"--listen-addr=127.0.0.1:{free_port()}"]
    # Each case has the command's arguments, and the log text to wait for before sending the signal. If that text is
    # empty, the test instead waits until the command connects to the `silent` server.
    words, line = {
        "quorum": (member_flags(f"--initial-cluster=a=PEER,b=http://127.0.0.1:{free_port()}"), "now serving peer"),
        "discovery": (member_flags("--discovery-token=t", f"--discovery-endpoints=http://{other}"), ""),
        "ready": (member_flags("--initial-cluster=a=PEER"), "notified init daemon"),
        "gateway": (proxy, "notified init daemon"),
        "grpc-proxy": (proxy, "notified init daemon"),
        "etcdctl": ([f"--endpoints={other}", "--dial-timeout=60s", "watch", "k"], ""),
    }[phase]
    command = [*(QUORATE_ETCDCTL if phase == "etcdctl" else quorate_command()), *words]
    log = tmp_path / "log"
    with as_pid_1(command, log) as process, socket.socket() if line else silent.accept()[0]:
        until(lambda: line in log.read_text(), 60, log.read_text)
        psutil.Process(process.pid).children()[0].send_signal(number)
        assert process.wait(30) == (128 + number if phase == "etcdctl" else 0)
    assert ("closed etcd server" in log.read_text()) == (phase == "ready")


def test_gateway_exits_on_a_signal_that_does_not_interrupt_its_wait(tmp_path: Path, silent: socket.socket) -> None:
    """A signal to another thread has the same effect as one that arrives just before the main thread sleeps."""
    port = free_port()
    flags = [f"--endpoints=127.0.0.1:{silent.getsockname()[1]}", f"--listen-addr=127.0.0.1:{port}", "--retry-delay=1h"]
    log = tmp_path / "log"
    with as_pid_1([*quorate_command(), "gateway", "start", *flags], log) as process:
        until(lambda: "ready to proxy" in log.read_text(), 60, log.read_text)
        # The first connection starts a thread, which resolves the endpoint.
        with socket.create_connection(("127.0.0.1", port), 60) as client, silent.accept()[0] as server:
            server.sendall(b"x")
            assert client.recv(1) == b"x"
            (gateway,) = psutil.Process(process.pid).children()
            until(lambda: gateway.status() == psutil.STATUS_SLEEPING, 60)
            os.kill(next(each.id for each in gateway.threads() if each.id != gateway.pid), signal.SIGTERM)
            assert process.wait(30) == 0
