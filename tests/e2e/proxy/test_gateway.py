"""`etcd gateway`: words and exit codes like real etcd's, and connections carried to whoever is alive."""

from __future__ import annotations

import asyncio
import errno
import json
import os
import re
import resource
import signal
import socket
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any

import pytest

from quorate.interfaces import NullLog
from quorate.proxy.tcp import Remote, TcpProxy, listen_tcp, lookup_host
from tests.e2e.proxy.commands import Proxy, etcdctl, once, without_log
from tests.support.fakes.dns_server import dns_server
from tests.support.oracle import free_port, running
from tests.support.waiting import until

pytestmark = [pytest.mark.oracle, pytest.mark.process]

WORDS = [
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


@pytest.mark.parametrize("words", WORDS)
def test_words_and_exit_codes(words: str) -> None:
    upstream, quorate = (once(kind, *words.split()) for kind in ("upstream", "quorate"))
    assert (quorate.returncode, quorate.stdout) == (upstream.returncode, upstream.stdout)
    # Resolver texts name the resolver.
    assert re.sub("lookup.*|address 99999.*", "", without_log(quorate.stderr)) == re.sub(
        "lookup.*|address 99999.*", "", without_log(upstream.stderr)
    )


class Backend:
    """Says its name to each connection, then sends back what it gets, until the other side ends."""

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


def who(proxy: Proxy) -> str:
    with socket.create_connection(("127.0.0.1", proxy.port), 10) as conn:
        return conn.makefile().readline().strip()


def events(proxy: Proxy) -> list[dict[str, object]]:
    """Return what the log says of endpoints."""
    found = []
    for line in proxy.log().splitlines():
        entry = json.loads(line)
        if "endpoint" in entry["msg"] or entry["msg"] in ("activated", "ready to proxy client requests"):
            # 3.5 prints seconds, later releases a duration.
            found.append({key: entry[key] for key in entry if key not in ("ts", "caller", "interval")})
    return found


def test_endpoints_take_turns_and_dead_ones_are_left_out() -> None:
    dead = free_port()
    with backends("a", "b") as (a, b):
        seen, logs = [], []
        endpoints = f"--endpoints=127.0.0.1:{a.port},http://127.0.0.1:{dead},127.0.0.1:{b.port}"
        for kind in ("upstream", "quorate"):
            proxy = Proxy(kind, "gateway", endpoints, "--retry-delay=300ms")
            try:
                proxy.wait_log("ready to proxy")
                seen.append([who(proxy) for _ in range(8)])
                proxy.wait_log("deactivated")
                proxy.wait_log("stay inactive")
                back = Backend("c", dead)
                try:
                    proxy.wait_log('"activated"')
                    seen[-1].append(sorted({who(proxy) for _ in range(9)}))  # type: ignore[arg-type]
                finally:
                    back.close()
            finally:
                proxy.close()
            logs.append([event for event in events(proxy) if "stay inactive" not in str(event["msg"])])
        assert seen[1] == seen[0]
        assert seen[1][:4] == ["a", "b", "a", "b"]
        assert seen[1][8] == ["a", "b", "c"]
        assert logs[1][:3] == logs[0][:3]


def test_nobody_there_means_hung_up() -> None:
    for kind in ("upstream", "quorate"):
        with Proxy(kind, "gateway", f"--endpoints=127.0.0.1:{free_port()}") as proxy:
            assert who(proxy) == ""
            assert who(proxy) == ""
            proxy.wait_log("connection refused")


def test_much_is_carried_both_ways() -> None:
    data = bytes(range(256)) * 40_000
    with (
        backends("echo") as (echo,),
        Proxy("quorate", "gateway", f"--endpoints=127.0.0.1:{echo.port}") as proxy,
        socket.create_connection(("127.0.0.1", proxy.port), 20) as conn,
    ):
        threading.Thread(target=conn.sendall, args=(data,), daemon=True).start()
        assert conn.makefile("rb").read(5 + len(data)) == b"echo\n" + data


def test_a_client_that_leaves_a_silent_member_leaves_no_socket_behind() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        proxy = Proxy("quorate", "gateway", f"--endpoints=127.0.0.1:{silent.getsockname()[1]}")
        try:
            proxy.wait_log("ready to proxy")
            opened = Path(f"/proc/{proxy.process.pid}/fd")
            before = len(os.listdir(opened))
            with socket.create_connection(("127.0.0.1", proxy.port), 20):
                until(lambda: len(os.listdir(opened)) == before + 2)
            until(lambda: len(os.listdir(opened)) == before)
        finally:
            proxy.close()


Dial = Callable[..., Coroutine[Any, Any, tuple[asyncio.BaseTransport, asyncio.BaseProtocol]]]


@asynccontextmanager
async def in_this_process(port: int) -> AsyncIterator[socket.socket]:
    """A gateway to an endpoint; gives where it listens."""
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


def test_the_kernel_finds_out_when_either_side_s_machine_is_gone(monkeypatch: pytest.MonkeyPatch) -> None:
    def is_watched(sock: socket.socket) -> bool:
        return bool(sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE))

    async def run(port: int) -> None:
        loop = asyncio.get_running_loop()
        dial: Dial = loop.create_connection
        dialled: dict[int, socket.socket] = {}  # by the port that was called

        async def dial_noted(*words: Any) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
            pair = await dial(*words)
            dialled[words[2]] = pair[0].get_extra_info("socket")
            return pair

        monkeypatch.setattr(loop, "create_connection", dial_noted)
        async with in_this_process(port) as listener:
            assert await first_line(listener) == b"echo\n"
            assert is_watched(listener)  # and with it what it accepts
            assert is_watched(dialled[port])

    with backends("echo") as (echo,):
        asyncio.run(run(echo.port))


def test_what_we_lack_ourselves_is_no_fault_of_an_endpoint(monkeypatch: pytest.MonkeyPatch) -> None:
    """Who comes while descriptors are short is hung up on, who comes afterwards is served."""

    async def run(port: int) -> None:
        loop = asyncio.get_running_loop()
        dial: Dial = loop.create_connection
        shortages = [OSError(errno.EMFILE, "")]

        async def dial_when_possible(*words: Any) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
            if words[2] == port and shortages:
                raise shortages.pop()
            return await dial(*words)

        monkeypatch.setattr(loop, "create_connection", dial_when_possible)
        async with in_this_process(port) as listener:
            assert [await first_line(listener) for _ in range(2)] == [b"", b"a\n"]

    with backends("a") as (a,):
        asyncio.run(run(a.port))


def test_a_name_that_is_not_found_for_want_of_a_descriptor_says_so() -> None:
    kept = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (1, kept[1]))
    try:
        with pytest.raises(OSError, match=os.strerror(errno.EMFILE)):
            lookup_host("endpoint.invalid")
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, kept)


@pytest.mark.parametrize("what", ["gateway", "grpc-proxy"])
def test_it_has_as_many_descriptors_as_the_machine_permits(what: str) -> None:
    kept = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (kept[1] - 1, kept[1]))
    try:
        proxy = Proxy("quorate", what, f"--endpoints=127.0.0.1:{free_port()}")
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, kept)
    with proxy:
        assert resource.prlimit(proxy.process.pid, resource.RLIMIT_NOFILE) == (kept[1], kept[1])


def test_etcdctl_works_through_it() -> None:
    with running("quorate") as member, Proxy("quorate", "gateway", f"--endpoints={member.url}") as proxy:
        assert etcdctl(proxy.endpoint, "put", "a", "b").stdout == "OK\n"
        assert etcdctl(member.endpoint, "get", "a").stdout == "a\nb\n"
        assert f"{proxy.endpoint} is healthy" in etcdctl(proxy.endpoint, "endpoint", "health").stdout


def test_endpoints_from_the_dns_go_by_priority() -> None:
    with backends("first", "second") as (first, second):
        records = {
            ("_etcd-client._tcp.a.test", "SRV"): [f"10 5 {second.port} h.a.test.", f"1 5 {first.port} h.a.test."],
            ("h.a.test", "A"): ["127.0.0.1"],
        }
        with dns_server(records) as server:
            words = ("gateway", "--discovery-srv=a.test", "--insecure-discovery", "--retry-delay=30s")
            with Proxy("quorate", *words, QUORATE_NAMESERVER=server.address) as proxy:
                assert [who(proxy) for _ in range(4)] == ["first"] * 4
                first.close()
                until(lambda: who(proxy) == "second")
                first.__init__("again", first.port)  # type: ignore[misc]


def test_what_ends_it_is_the_signal() -> None:
    for kind in ("upstream", "quorate"):
        for number in (signal.SIGTERM, signal.SIGINT):
            with Proxy(kind, "gateway", f"--endpoints=127.0.0.1:{free_port()}") as proxy:
                proxy.process.send_signal(number)
                expected = -number if kind == "quorate" or number == signal.SIGTERM else proxy.process.wait(10)
                assert proxy.process.wait(10) == expected
