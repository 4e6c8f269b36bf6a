"""Tests listening on both IPv4 and IPv6, and the check of a peer's IP address against its DNS names."""

import asyncio
import errno
import socket
from collections.abc import Callable
from pathlib import Path

import pytest

from quorate.base import dns
from quorate.base.urls import parse_url
from quorate.console import serve
from quorate.proxy.tcp import listen_tcp
from quorate.runtime.bind import ListenError, address_of, address_text, listen
from quorate.runtime.lookups import Lookups, leads_to
from tests.support.fakes.dns_server import dns_server
from tests.support.oracle import Member
from tests.support.tiers import BOTH_KINDS

Listen = Callable[[str], socket.socket]
LISTENERS: dict[str, Listen] = {
    "member": lambda host: listen(parse_url(f"http://{dns.join_host_port(host, 0)}")),
    "proxies": lambda host: listen_tcp(host, "0"),
    "console": lambda host: serve.listen(host, 0),
}


def loopbacks() -> list[str]:
    """Return the loopback addresses that this machine has."""
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return ["127.0.0.1"]
    return ["127.0.0.1", "::1"]


def assert_accepts(listener: socket.socket, hosts: list[str]) -> None:
    listener.settimeout(30)
    for host in hosts:
        with socket.create_connection((host, listener.getsockname()[1]), 30) as client:
            accepted, address = listener.accept()
            accepted.close()
            assert address_text(address) == dns.join_host_port(host, client.getsockname()[1])


@pytest.mark.parametrize("kind", LISTENERS)
@pytest.mark.parametrize("host", ["0.0.0.0", "::", ""])
def test_wildcard_listener_accepts_ipv4_and_ipv6_and_reports_unmapped_addresses(kind: str, host: str) -> None:
    with LISTENERS[kind](host) as listener:
        assert_accepts(listener, loopbacks())


@pytest.mark.parametrize("kind", LISTENERS)
@pytest.mark.parametrize("host", ["0.0.0.0", "::", "", "::ffff:127.0.0.1"])
def test_listener_starts_without_ipv6(kind: str, host: str, monkeypatch: pytest.MonkeyPatch) -> None:
    class WithoutIpv6(socket.socket):
        def __init__(self, family: int = socket.AF_INET, *rest: int, **named: int) -> None:
            if family == socket.AF_INET6:
                raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
            super().__init__(family, *rest, **named)

    monkeypatch.setattr(socket, "socket", WithoutIpv6)
    with LISTENERS[kind](host) as listener:
        assert_accepts(listener, ["127.0.0.1"])


def test_wildcard_port_in_use_is_an_error() -> None:
    with LISTENERS["member"]("0.0.0.0") as first:
        port = address_of(first).rpartition(":")[2]
        with pytest.raises(ListenError, match=f"^listen tcp 0.0.0.0:{port}: bind: address already in use$"):
            listen(parse_url(f"http://0.0.0.0:{port}"))


def test_listener_starts_without_the_keepalive_options_of_linux(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("TCP_KEEPIDLE", "TCP_KEEPINTVL"):
        monkeypatch.delattr(socket, name, raising=False)
    with LISTENERS["member"]("127.0.0.1") as listener:
        assert listener.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)


@pytest.mark.process
@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_member_on_wildcard_address_serves_ipv4_and_ipv6(kind: str) -> None:
    member = Member(kind)
    member.flags = [f"--listen-client-urls=http://0.0.0.0:{member.client_port}"]
    try:
        member.start()
        for host in loopbacks():
            endpoint = dns.join_host_port(host, member.client_port)
            connection = socket.create_connection((host, member.client_port), 30)
            with connection, connection.makefile("rb") as response:
                connection.sendall(f"GET /version HTTP/1.0\r\nHost: {endpoint}\r\n\r\n".encode())
                assert b"etcdserver" in response.read()
    finally:
        member.close()


def belongs(host: str, *dns_names: str) -> bool:
    async def check() -> bool:
        return (await leads_to(Lookups(asyncio.get_running_loop()), host, list(dns_names)))[0]

    return asyncio.run(check())


def test_peer_check_considers_all_reverse_dns_names_of_address(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    hosts = tmp_path / "hosts"
    hosts.write_text("127.0.0.8 first.test\n\n::ffff:127.0.0.8 a.line.test # a.comment.test\n127.0.0.7 a.else.test\n")
    monkeypatch.setattr(dns, "HOSTS_FILE", str(hosts))
    # The fake reverse lookup returns only the first of the address's names, as libc's gethostbyaddr does.
    monkeypatch.setattr(socket, "gethostbyaddr", lambda host: ("first.test", [], [host]))
    with dns_server({("9.0.0.127.in-addr.arpa", "PTR"): ["first.test.", "etcd-0.headless.test."]}) as server:
        monkeypatch.setenv(dns.NAMESERVER_VARIABLE, server.address)
        assert belongs("127.0.0.9", "*.headless.test")
        assert not belongs("127.0.0.9", "*.other.test")
        assert not belongs("127.0.0.10", "*.headless.test")
        assert belongs("127.0.0.8", "*.line.test")
        assert not belongs("127.0.0.8", "*.comment.test", "*.else.test")
        assert belongs("::ffff:127.0.0.1", "localhost")
