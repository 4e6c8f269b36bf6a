"""Tests how a member process starts, binds its ports, reports readiness, and exits on signals or fatal errors."""

import errno
import json
import os
import pty
import select
import signal
import socket
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.base.urls import parse_url, parse_urls
from quorate.errors import LocalDamageError
from quorate.runtime.bind import ListenError, address_of, listen
from quorate.runtime.embedded import MemberThread
from quorate.runtime.listeners import Port
from quorate.runtime.log.outputs import FileOutput
from quorate.runtime.log.zap import ZapLog
from quorate.runtime.loop import MemberLoop
from quorate.runtime.process import notify_ready
from quorate.runtime.settings import MemberSettings
from quorate.server.shared.config import ServerConfig
from tests.support.internal_errors import check_output
from tests.support.oracle import QUORATE_ETCDCTL, Member, quorate_command, quorate_path, run, upstream_binary
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = pytest.mark.process


@pytest.fixture
def member() -> Iterator[Member]:
    found = Member("quorate")
    yield found
    found.close()


def lines(member: Member) -> list[dict[str, object]]:
    return [json.loads(line) for line in member.log().splitlines()]


# Log messages that external tools wait for, in the order in which etcd logs them.
MILESTONES = [
    "Running: ",
    "configuring peer listeners",
    "configuring client listeners",
    "starting an etcd server",
    "starting local member",
    "serving peer traffic",
    "now serving peer/client/metrics",
    "published local member to cluster through raft",
    "ready to serve client requests",
    "serving client traffic insecurely; this is strongly discouraged!",
    "notifying init daemon",
    "successfully notified init daemon",
    "received signal; shutting down",
    "closing etcd server",
    "closed etcd server",
]


@pytest.mark.parametrize(("sig", "name"), [(signal.SIGTERM, "terminated"), (signal.SIGINT, "interrupt")])
def test_startup_and_shutdown_messages_are_logged_in_etcd_order(member: Member, sig: int, name: str) -> None:
    socket_file = Path(member.owned, "metrics")
    member.flags = [f"--listen-metrics-urls=unix://{socket_file}"]
    member.start()
    assert socket_file.is_socket()
    assert member.stop(sig) == -sig
    assert not socket_file.exists()
    found = lines(member)
    assert all(list(line)[:2] == ["level", "ts"] for line in found)
    messages = [line["msg"] for line in found]
    positions = [messages.index(text) for text in MILESTONES]
    assert positions == sorted(positions)
    assert not {"error", "fatal", "panic"} & {line["level"] for line in found}
    received = found[messages.index("received signal; shutting down")]
    assert received["signal"] == name


@pytest.mark.tier("ci")
def test_open_watch_does_not_delay_shutdown(member: Member) -> None:
    member.flags = ["--election-timeout=30000"]  # this raises the drain timeout to over a minute
    member.start()
    command = [upstream_binary("etcdctl"), f"--endpoints={member.endpoint}", "watch", "a"]
    watch = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        until(member.watchers)
        assert member.stop(timeout=20) == -signal.SIGTERM
    finally:
        watch.kill()
        watch.wait()


def test_member_notifies_systemd_when_ready(member: Member, tmp_path: Path) -> None:
    path = str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as waiting:
        waiting.bind(path)
        waiting.settimeout(10)
        member.env["NOTIFY_SOCKET"] = path
        member.start(wait=False)
        assert waiting.recv(100) == b"READY=1"


def test_systemd_notification_supports_abstract_sockets() -> None:
    name = f"quorate-test-{os.getpid()}-{time.monotonic_ns()}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as waiting:
        waiting.bind("\0" + name)
        waiting.settimeout(5)
        notify_ready("@" + name)
        assert waiting.recv(100) == b"READY=1"
    notify_ready("")
    with pytest.raises(OSError, match=r"refused|No such file"):
        notify_ready("@" + name)


@pytest.mark.tier("ci")
def test_under_a_terminal_with_a_bare_environment_member_logs_only_json(tmp_path: Path) -> None:
    ports = [free_port(), free_port()]
    urls = [f"http://127.0.0.1:{port}" for port in ports]
    args = [
        "--name=m1", "--data-dir=d", f"--listen-client-urls={urls[0]}", f"--advertise-client-urls={urls[0]}",
        f"--listen-peer-urls={urls[1]}", f"--initial-advertise-peer-urls={urls[1]}", f"--initial-cluster=m1={urls[1]}",
    ]  # fmt: skip
    terminal, child_terminal = pty.openpty()
    env = {"PATH": os.environ["PATH"], "PYTHONPATH": quorate_path()}
    process = subprocess.Popen(
        [*quorate_command(), *args],
        stdin=child_terminal,
        stdout=child_terminal,
        stderr=child_terminal,
        cwd=tmp_path,
        env=env,
        close_fds=True,
    )
    os.close(child_terminal)
    seen = b""
    try:
        deadline = time.monotonic() + 20
        while b"ready to serve client requests" not in seen:
            assert time.monotonic() < deadline, seen
            if select.select([terminal], [], [], 0.2)[0]:
                seen += os.read(terminal, 65536)
        process.terminate()
        while True:
            assert select.select([terminal], [], [], 20)[0], "the member neither logged a line nor exited"
            try:
                more = os.read(terminal, 65536)
            except OSError:
                break
            if not more:
                break
            seen += more
        assert process.wait(20) == -signal.SIGTERM
    finally:
        process.kill()
        process.wait()
        os.close(terminal)
    check_output("the member", seen.decode())
    for line in seen.decode().splitlines():
        assert json.loads(line)["msg"]


def test_a_port_in_use_stops_the_startup_before_member_writes_any_data(member: Member) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        member.client_port = taken.getsockname()[1]
        member.start(wait=False)
        assert member.process is not None
        assert member.process.wait(15) == 1
    last = lines(member)[-1]
    assert (last["level"], last["msg"]) == ("fatal", "discovery failed")
    assert last["error"] == f"listen tcp 127.0.0.1:{member.client_port}: bind: address already in use"
    assert not os.path.exists(member.data_dir)


def start_and_fail(member: Member) -> str:
    member.start(wait=False)
    assert member.process is not None
    assert member.process.wait(15) == 1
    last = lines(member)[-1]
    assert (last["level"], last["msg"]) == ("fatal", "discovery failed")
    return str(last["error"])


@pytest.mark.tier("ci")
def test_invalid_configuration_fails_startup_with_etcd_error(member: Member, tmp_path: Path) -> None:
    peer = f"http://127.0.0.1:{member.peer_port}"
    member.flags = ["--initial-cluster=other=http://127.0.0.1:1"]
    assert start_and_fail(member) == 'couldn\'t find local name "m1" in the initial cluster configuration'
    member.flags = ["--initial-cluster=m1=http://127.0.0.1:1"]
    assert start_and_fail(member) == (
        f"--initial-cluster has m1=http://127.0.0.1:1 but missing from --initial-advertise-peer-urls={peer} "
        f'(resolved urls: "{peer}" != "http://127.0.0.1:1")'
    )
    member.flags = ["--auto-compaction-retention=abc"]
    assert start_and_fail(member) == 'error parsing CompactionRetention: time: invalid duration "abc"'
    member.flags = [f"--initial-cluster=m1={peer},m2={peer}"]
    assert start_and_fail(member) == f"initial cluster m1={peer},m2={peer} has duplicate url"
    member.flags = ["--initial-cluster=m1"]
    assert start_and_fail(member).startswith("error setting up initial cluster: ")
    member.flags = []
    member.data_dir = "/proc/nowhere"
    assert start_and_fail(member).startswith("cannot access data directory: ")


@pytest.mark.tier("ci")
def test_restart_ignores_initial_cluster_and_zero_max_streams_means_unlimited(
    member: Member,
) -> None:
    member.start()
    member.stop()
    member.flags = ["--initial-cluster=m1=", "--max-concurrent-streams=0"]
    member.start()
    assert run(*QUORATE_ETCDCTL, f"--endpoints={member.endpoint}", "put", "a", "b").stdout == "OK\n"
    with urllib.request.urlopen(f"{member.url}/v3/kv/range", b'{"key": "YQ=="}', timeout=10) as answer:
        assert json.load(answer)["count"] == "1"


@pytest.mark.tier("ci")
def test_joining_unreachable_cluster_fails(member: Member) -> None:
    peer = f"http://127.0.0.1:{member.peer_port}"
    reason = "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs"
    for cluster in (f"m1={peer},m2=http://127.0.0.1:1", f"m1={peer}"):
        member.flags = [f"--initial-cluster={cluster}", "--initial-cluster-state=existing"]
        assert reason in start_and_fail(member)


def test_an_early_client_waits_until_the_member_is_ready(tmp_path: Path) -> None:
    sock = listen(parse_url("http://127.0.0.1:0"))
    with sock, socket.create_connection(sock.getsockname(), timeout=2) as client:
        client.sendall(b"GET /health HTTP/1.1\r\nHost: a\r\n\r\n")
        client.settimeout(0.1)
        with pytest.raises(TimeoutError):
            client.recv(10)


def test_accepted_connections_have_tcp_keepalive() -> None:
    with listen(parse_url("http://127.0.0.1:0")) as sock, socket.create_connection(sock.getsockname(), timeout=2):
        sock.settimeout(2)
        with sock.accept()[0] as accepted:
            assert accepted.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) == 1
            assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == 30


def test_listen_binds_tcp_and_unix_sockets_and_reports_errors(tmp_path: Path) -> None:
    with listen(parse_url("http://localhost:0")) as sock:
        assert address_of(sock).startswith("127.0.0.1:")
        taken = address_of(sock)
        with pytest.raises(ListenError, match="address already in use"):
            listen(parse_url(f"http://{taken}"))
    path = tmp_path / "s"
    for _ in range(2):  # the second run replaces the stale socket file of the first
        with listen(parse_url(f"unix://{path}")) as sock:
            assert address_of(sock) == str(path)
    url = parse_url(f"unix://{path}")
    with listen(url) as old:
        stopping = Port(url, old, False)
    with listen(url) as new:
        successor = Port(url, new, False)
        stopping.remove_file()
        assert path.exists()
        successor.remove_file()
        assert not path.exists()
    with pytest.raises(ListenError, match=r"listen unix .*: bind: no such file or directory"):
        listen(parse_url(f"unix://{tmp_path}/no/s"))


def test_fatal_errors_log_cause_and_file_and_set_exit_code(tmp_path: Path) -> None:
    path = tmp_path / "log"
    codes: list[int] = []
    loop = MemberLoop(ZapLog([FileOutput(str(path))]), codes.append, ServerConfig(data_dir="/d"))
    try:
        loop.fatal(LocalDamageError("/d/member/wal/0.wal", 512, "crc mismatch"))
        loop.fatal(OSError(errno.ENOSPC, "No space left on device", "/d/member/snap/db"))
        loop.fatal(OSError(errno.EIO, "Input/output error"))
        loop.fatal(KeyError("x"))
        loop.fatal(OSError(errno.ENOMEM, "Cannot allocate memory"))
    finally:
        loop.close()
    assert codes == [2, 1, 1, 2, 1]
    found = [json.loads(line) for line in path.read_text().splitlines()]
    assert {line["level"] for line in found} == {"fatal"}
    assert (found[0]["path"], found[0]["offset"]) == ("/d/member/wal/0.wal", 512)
    assert "`quorate recover --data-dir=/d`" in found[0]["advice"]
    assert found[1]["msg"] == "the disk is full; stopping the member. Free some disk space, then restart the member"
    assert found[1]["path"] == "/d/member/snap/db"
    assert found[4]["msg"].startswith("out of memory or address space; stopping the member")
    assert found[2]["msg"] == "a file operation failed; stopping the member. Check the disk and the file's permissions"
    assert "KeyError" in found[3]["stacktrace"]


def embedded(tmp_path: Path) -> MemberSettings:
    here = parse_urls(["http://127.0.0.1:0"])
    server = ServerConfig(name="e", data_dir=str(tmp_path / "e"))
    return MemberSettings(server, listen_client_urls=here, listen_peer_urls=here)


@pytest.mark.parametrize(("total_mib", "backlog_mib"), [(128, 64), (4096, 64), (16_384, 256)])
def test_backlog_of_a_connection_grows_with_the_memory_for_clients(tmp_path: Path, total_mib, backlog_mib) -> None:
    settings = embedded(tmp_path)
    settings.server.max_client_memory_bytes = total_mib << 20
    thread = MemberThread(settings, ZapLog([]))
    thread.begin(30)
    try:
        thread.wait(30)
        assert thread.member.listeners.clients[0].listener.limits.max_queued_bytes == backlog_mib << 20
    finally:
        thread.stop()


def test_member_starts_and_stops_in_a_thread(tmp_path: Path) -> None:
    for _ in range(2):
        path = tmp_path / "log"
        thread = MemberThread(embedded(tmp_path), ZapLog([FileOutput(str(path))]))
        thread.begin(30)
        try:
            thread.wait(30)
            address = address_of(thread.member.listeners.clients[0].sock)
            host, _, port = address.rpartition(":")
            with socket.create_connection((host, int(port)), timeout=5) as client:
                client.sendall(b"GET /health HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
                assert b'{"health":"true","reason":""}' in client.recv(4096)
        finally:
            thread.stop()
        assert thread.exit_code is None
        assert "closed etcd server" in path.read_text()


def test_embedded_member_raises_its_startup_error(tmp_path: Path) -> None:
    settings = embedded(tmp_path)
    settings.initial_cluster = "other=http://127.0.0.1:1"
    thread = MemberThread(settings, ZapLog([FileOutput("/dev/null")]))
    with pytest.raises(Exception, match="couldn't find local name"):
        thread.begin(30)
