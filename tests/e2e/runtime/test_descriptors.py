"""Clients may use the file descriptors that storage, peers and the metrics port do not need."""

import socket
from contextlib import ExitStack, closing, suppress
from urllib.request import urlopen

import pytest

from quorate.ops.probe.metrics import Metrics
from tests.support.oracle import QUORATE, QUORATE_ETCDCTL, Member, run
from tests.support.ports import free_port

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

BODY = b'{"create_request": {"key": "aw=="}}'
WATCH = b"POST /v3/watch HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%b" % (len(BODY), BODY)


def receives(link: socket.socket, text: bytes) -> bool:
    seen = b""
    with suppress(ConnectionError):
        while text not in seen and (data := link.recv(4096)):
            seen += data
    return text in seen


def watch_until_refused(stack: ExitStack, port: int) -> list[socket.socket]:
    links: list[socket.socket] = []
    with suppress(ConnectionError):
        while True:
            link = stack.enter_context(socket.create_connection(("127.0.0.1", port), 30))
            link.sendall(WATCH)
            if not receives(link, b"created"):
                break
            links.append(link)
    return links


def test_one_client_port_may_use_the_share_of_all_and_the_other_ports_still_work() -> None:
    with closing(Member("quorate")) as member, ExitStack() as stack:
        local, metrics = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
        member.launcher = ["sh", "-c", 'ulimit -n 400 && exec "$@"', "sh"]
        member.flags = [f"--listen-client-urls={member.url},{local}", f"--listen-metrics-urls={metrics}"]
        member.start()
        links = watch_until_refused(stack, member.client_port)
        for url in (f"{metrics}/readyz", f"{member.peer_url}/version"):
            assert stack.enter_context(urlopen(url, timeout=30)).status == 200
        found = Metrics(stack.enter_context(urlopen(f"{metrics}/metrics", timeout=30)).read().decode())
        assert len(links) == found.value("quorate_client_connections_limit") == 400 - 150 - 62 - 15 - 16
        assert found.value("quorate_client_connections_refused_total") == 1
        assert "refusing client connections" in member.log_tail(20_000)

        assert run(*QUORATE_ETCDCTL, f"--endpoints={local}", "put", "k", "v").stdout == "OK\n"
        assert receives(links[0], b"events")
        report = run(*QUORATE, f"--endpoints={local}", "doctor")
        assert f"error: descriptors\n  Problem: {member.name} has recently refused clients" in report.stdout


def test_unused_connections_on_one_client_port_make_way_for_clients_of_another() -> None:
    with closing(Member("quorate")) as member, ExitStack() as stack:
        other = free_port()
        member.launcher = ["sh", "-c", 'ulimit -n 250 && exec "$@"', "sh"]
        member.flags = [f"--listen-client-urls={member.url},http://127.0.0.1:{other}"]
        member.start()
        for _ in range(100):
            stack.enter_context(socket.create_connection(("127.0.0.1", other), 30))
        assert len(watch_until_refused(stack, member.client_port)) >= 250 - 150 - 25 - 2 * 16
