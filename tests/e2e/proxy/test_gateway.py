"""Quorate's `etcd gateway` forwards connections to reachable endpoints, and has upstream's output and exit codes."""

import asyncio
import errno
import json
import os
import re
import resource
import signal
import socket
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing, contextmanager
from pathlib import Path

import pytest

from quorate.interfaces import NullLog
from quorate.proxy.tcp import Remote, TcpProxy, listen_tcp, lookup_host
from tests.e2e.proxy.commands import Proxy, etcdctl, on_free_ports, run_etcd, without_log
from tests.support.fakes.dns_server import dns_server
from tests.support.oracle import running
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

COMMAND_LINES = [
    "gateway",
    "gateway --help",
    "gateway --nope",
    "gateway nope",
    "gateway help start",
    "gateway start --help",
    "gateway start -h",
    "gateway start --nope",
    "gateway start -x",
    "gateway start --listen-addr",
    "gateway start --retry-delay x",
    "gateway start --insecure-discovery=maybe",
    "gateway start --listen-addr foo",
    "gateway start --listen-addr 127.0.0.1:99999",
    "gateway start --endpoints foo",
    "gateway start --endpoints 127.0.0.1:1,foo",
    "gateway start --endpoints=",
    "gateway start --endpoints http://127.0.0.1:23790",
    "gateway start --endpoints 127.0.0.1:23790 --listen-addr 127.0.0.1:23790",
    "gateway start --endpoints 127.0.0.1:1 --listen-addr 192.0.2.1:1",
]


@pytest.mark.parametrize("args", COMMAND_LINES)
def test_output_and_exit_code_match_upstream(args: str) -> None:
    words = on_free_ports(args)
    upstream, quorate = (run_etcd(kind, *words) for kind in ("upstream", "quorate"))
    assert (quorate.returncode, quorate.stdout) == (upstream.returncode, upstream.stdout)
    # Strip address lookup errors, because their text depends on the DNS resolver.
    assert re.sub("lookup.*|address 99999.*", "", without_log(quorate.stderr)) == re.sub(
        "lookup.*|address 99999.*", "", without_log(upstream.stderr)
    )


class Backend:
    """A TCP server that sends its name on each new connection, and then echoes its input."""

    def __init__(self, name: str, port: int = 0) -> None:
        self.name = name
        self.socket = socket.create_server(("127.0.0.1", port))
        self.port = int(self.socket.getsockname()[1])
        threading.Thread(target=self._run, daemon=True).start()

    def _run(self) -> None:
        while True:
            try:
                conn, _ = self.socket.accept()
            except OSError:
                return
            threading.Thread(target=self._serve, args=(conn,), daemon=True).start()

    def _serve(self, conn: socket.socket) -> None:
        with conn:
            try:
                conn.sendall(self.name.encode() + b"\n")
                while data := conn.recv(65536):
                    conn.sendall(data)
            except OSError:
                return

    def close(self) -> None:
        self.socket.shutdown(socket.SHUT_RDWR)
        self.socket.close()


@contextmanager
def backends(*names: str) -> Iterator[list[Backend]]:
    found = [Backend(name) for name in names]
    try:
        yield found
    finally:
        for each in found:
            each.close()


def backend_name(proxy: Proxy) -> str:
    with socket.create_connection(("127.0.0.1", proxy.port), 10) as conn:
        return conn.makefile().readline().strip()


def events(proxy: Proxy) -> list[dict[str, object]]:
    """Return the gateway's log entries about endpoints."""
    found = []
    for line in proxy.log().splitlines():
        entry = json.loads(line)
        if "endpoint" in entry["msg"] or entry["msg"] in ("activated", "ready to proxy client requests"):
            found.append({key: entry[key] for key in entry if key not in ("ts", "caller")})
    return found


def test_gateway_uses_round_robin_and_skips_dead_endpoints() -> None:
    dead = free_port()
    with backends("a", "b") as (a, b):
        seen, logs = [], []
        endpoints = f"--endpoints=127.0.0.1:{a.port},http://127.0.0.1:{dead},127.0.0.1:{b.port}"
        for kind in ("upstream", "quorate"):
            proxy = Proxy(kind, "gateway", endpoints, "--retry-delay=300ms")
            try:
                proxy.wait_for_log("ready to proxy")
                seen.append([backend_name(proxy) for _ in range(8)])
                proxy.wait_for_log("deactivated")
                proxy.wait_for_log("stay inactive")
                back = Backend("c", dead)
                try:
                    proxy.wait_for_log('"activated"')
                    seen[-1].append(sorted({backend_name(proxy) for _ in range(9)}))  # type: ignore[arg-type]
                finally:
                    back.close()
            finally:
                proxy.close()
            logs.append([event for event in events(proxy) if "stay inactive" not in str(event["msg"])])
        assert seen[1] == seen[0]
        assert seen[1][:4] == ["a", "b", "a", "b"]
        assert seen[1][8] == ["a", "b", "c"]
        assert logs[1][:3] == logs[0][:3]


def test_gateway_closes_connection_when_all_endpoints_are_down() -> None:
    for kind in ("upstream", "quorate"):
        with Proxy(kind, "gateway", f"--endpoints=127.0.0.1:{free_port()}") as proxy:
            assert backend_name(proxy) == ""
            assert backend_name(proxy) == ""
            proxy.wait_for_log("connection refused")


def test_gateway_tries_inactive_endpoints_when_none_is_active() -> None:
    dead, port = free_port(), free_port()
    with Proxy("quorate", "gateway", f"--endpoints=127.0.0.1:{dead},127.0.0.1:{port}", "--retry-delay=1h") as proxy:
        assert backend_name(proxy) == ""
        with closing(Backend("back", port)):
            assert [backend_name(proxy) for _ in range(2)] == ["back", "back"]
        assert [event["msg"] for event in events(proxy)][-1] == "activated"


def test_gateway_tries_every_address_of_a_name() -> None:
    """The backend listens on 127.0.0.1 alone. The resolver returns the addresses in a random order."""
    records = {("h.a.test", "A"): ["127.0.0.2", "127.0.0.1", "127.0.0.3"]}
    with backends("a") as (a,), dns_server(records) as server:
        endpoints = f"--endpoints=h.a.test:{a.port}"
        with Proxy("quorate", "gateway", endpoints, QUORATE_NAMESERVER=server.address) as proxy:
            assert [backend_name(proxy) for _ in range(10)] == ["a"] * 10


def test_gateway_forwards_10_mb_in_both_directions() -> None:
    data = bytes(range(256)) * 40_000
    with (
        backends("echo") as (echo,),
        Proxy("quorate", "gateway", f"--endpoints=127.0.0.1:{echo.port}") as proxy,
        socket.create_connection(("127.0.0.1", proxy.port), 20) as conn,
    ):
        threading.Thread(target=conn.sendall, args=(data,), daemon=True).start()
        assert conn.makefile("rb").read(5 + len(data)) == b"echo\n" + data


def test_client_disconnect_closes_socket_to_unresponsive_member() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        proxy = Proxy("quorate", "gateway", f"--endpoints=127.0.0.1:{silent.getsockname()[1]}")
        try:
            proxy.wait_for_log("ready to proxy")
            opened = Path(f"/proc/{proxy.process.pid}/fd")
            before = len(os.listdir(opened))
            with socket.create_connection(("127.0.0.1", proxy.port), 20):
                until(lambda: len(os.listdir(opened)) == before + 2)
            until(lambda: len(os.listdir(opened)) == before)
        finally:
            proxy.close()


@asynccontextmanager
async def in_process_gateway(port: int) -> AsyncIterator[socket.socket]:
    """Run an in-process gateway to a local port, and yield its listening socket."""
    listener = listen_tcp("127.0.0.1", "0")
    proxy = asyncio.create_task(TcpProxy([Remote("127.0.0.1", port)], 0, NullLog()).run(listener, lambda: None))
    yield listener
    proxy.cancel()
    await asyncio.wait({proxy})


async def first_line(listener: socket.socket) -> bytes:
    reader, writer = await asyncio.open_connection(*listener.getsockname())
    try:
        return await reader.readline()
    finally:
        writer.close()


def test_gateway_enables_tcp_keepalive_on_both_sides(monkeypatch: pytest.MonkeyPatch) -> None:
    def has_keepalive(sock: socket.socket) -> bool:
        return bool(sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE))

    async def run(port: int) -> None:
        loop = asyncio.get_running_loop()
        dial = loop.sock_connect
        dialled: dict[int, socket.socket] = {}  # outgoing sockets by destination port

        async def dial_noted(sock: socket.socket, address: tuple[str, int]) -> None:
            dialled[address[1]] = sock
            await dial(sock, address)

        monkeypatch.setattr(loop, "sock_connect", dial_noted)
        async with in_process_gateway(port) as listener:
            assert await first_line(listener) == b"echo\n"
            assert has_keepalive(listener)  # accepted sockets inherit the option from the listener
            assert has_keepalive(dialled[port])

    with backends("echo") as (echo,):
        asyncio.run(run(echo.port))


def test_running_out_of_file_descriptors_does_not_mark_endpoint_down(monkeypatch: pytest.MonkeyPatch) -> None:
    """A client is disconnected while the gateway is out of file descriptors, but the next client is served."""

    async def run(port: int) -> None:
        loop = asyncio.get_running_loop()
        dial = loop.sock_connect
        shortages = [OSError(errno.EMFILE, "")]

        async def dial_when_possible(sock: socket.socket, address: tuple[str, int]) -> None:
            if address[1] == port and shortages:
                raise shortages.pop()
            await dial(sock, address)

        monkeypatch.setattr(loop, "sock_connect", dial_when_possible)
        async with in_process_gateway(port) as listener:
            assert [await first_line(listener) for _ in range(2)] == [b"", b"a\n"]

    with backends("a") as (a,):
        asyncio.run(run(a.port))


def test_dns_lookup_reports_emfile_when_out_of_descriptors() -> None:
    original = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (1, original[1]))
    try:
        with pytest.raises(OSError, match=os.strerror(errno.EMFILE)):
            lookup_host("endpoint.invalid")
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, original)


@pytest.mark.parametrize("what", ["gateway", "grpc-proxy"])
def test_proxy_raises_descriptor_limit_to_hard_limit(what: str) -> None:
    original = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (original[1] - 1, original[1]))
    try:
        proxy = Proxy("quorate", what, f"--endpoints=127.0.0.1:{free_port()}")
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, original)
    with proxy:
        assert resource.prlimit(proxy.process.pid, resource.RLIMIT_NOFILE) == (original[1], original[1])


def test_etcdctl_works_through_gateway() -> None:
    with running("quorate") as member, Proxy("quorate", "gateway", f"--endpoints={member.url}") as proxy:
        assert etcdctl(proxy.endpoint, "put", "a", "b").stdout == "OK\n"
        assert etcdctl(member.endpoint, "get", "a").stdout == "a\nb\n"
        assert f"{proxy.endpoint} is healthy" in etcdctl(proxy.endpoint, "endpoint", "health").stdout


def test_gateway_follows_srv_record_priority() -> None:
    with backends("first", "second") as (first, second):
        records = {
            ("_etcd-client._tcp.a.test", "SRV"): [f"10 5 {second.port} h.a.test.", f"1 5 {first.port} h.a.test."],
            ("h.a.test", "A"): ["127.0.0.1"],
        }
        with dns_server(records) as server:
            args = ("gateway", "--discovery-srv=a.test", "--insecure-discovery", "--retry-delay=30s")
            with Proxy("quorate", *args, QUORATE_NAMESERVER=server.address) as proxy:
                assert [backend_name(proxy) for _ in range(4)] == ["first"] * 4
                first.close()
                until(lambda: backend_name(proxy) == "second")
                first.__init__("again", first.port)  # type: ignore[misc]


def test_gateway_is_terminated_by_sigterm_and_sigint() -> None:
    for kind in ("upstream", "quorate"):
        for number in (signal.SIGTERM, signal.SIGINT):
            with Proxy(kind, "gateway", f"--endpoints=127.0.0.1:{free_port()}") as proxy:
                proxy.process.send_signal(number)
                expected = -number if kind == "quorate" or number == signal.SIGTERM else proxy.process.wait(10)
                assert proxy.process.wait(10) == expected
