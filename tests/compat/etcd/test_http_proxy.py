"""Clients and members honor the environment variables HTTP_PROXY, HTTPS_PROXY and NO_PROXY.

Connections to loopback addresses always bypass the proxy. The tests therefore use the host 0.0.0.0, which reaches this
machine but is not a loopback address.
"""

import asyncio
import gzip
import os
import socket
import subprocess
import threading
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, closing

import pytest

from quorate.base.http_proxy import ProxyError, grpc_proxy_for, proxy_for
from quorate.client import Client, TlsOptions
from quorate.client.target import parse_target
from quorate.ops.probe.scrape import scrape
from tests.support.fakes.http_proxy import ProxyServer, Seen, proxy_server
from tests.support.internal_errors import checked_log
from tests.support.oracle import (
    LONG_TIMEOUT_FLAGS,
    QUORATE_ETCDCTL,
    Member,
    environment,
    quorate_command,
    quorate_path,
    run,
    running,
    upstream_binary,
)
from tests.support.ports import free_port


@pytest.fixture(autouse=True)
def no_inherited_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)


@pytest.fixture(scope="module")
def server() -> Iterator[Member]:
    with running("quorate") as member:
        yield member


@pytest.fixture
def proxy(server: Member) -> Iterator[ProxyServer]:
    with proxy_server({server.client_port: server.client_port}) as found:
        yield found


@pytest.mark.parametrize(
    ("no_proxy", "exempt", "proxied"),
    [
        ("", "localhost 127.0.0.1 127.8.8.8 ::1 ::ffff:127.0.0.1", "a.test 0.0.0.0 10.0.0.1"),
        ("x.test, *", "a.test 10.0.0.1", ""),
        ("A.test", "a.test b.a.TEST", "ba.test test"),
        (".a.test", "b.a.test", "a.test"),
        ("*.a.test", "b.a.test c.b.a.test", "a.test"),
        ("a.test:2379,b.test:2380", "a.test", "b.test"),
        ("10.0.0.9/8,fd00::/16", "10.1.2.3 ::ffff:10.1.2.3 fd00::1", "11.0.0.1 fd01::1 a.test"),
        ("10.0.0.1,[fd00::1]:2379,fd00::2,10.0.0.2:1", "10.0.0.1 fd00:0::1 fd00::2", "10.0.0.2 10.0.0.11"),
        (".0.1,10.*,:2379,,10.0.0.0/99", "", "10.0.0.1 a.test"),
        ("bücher.test", "xn--bcher-kva.test bücher.test", "bucher.test"),
    ],
)
def test_hosts_listed_in_no_proxy_variable_bypass_the_proxy(no_proxy: str, exempt: str, proxied: str) -> None:
    environ = {"HTTPS_PROXY": "proxy.test:3128", "no_proxy": no_proxy}
    hosts = [*exempt.split(), *proxied.split()]
    assert [host for host in hosts if proxy_for("https", host, 2379, environ)] == proxied.split()


def test_protocol_selects_proxy_environment_variable_and_default_proxy_port() -> None:
    environ = {"HTTP_PROXY": "upper", "http_proxy": "lower", "HTTPS_PROXY": "", "https_proxy": "socks5://secure"}
    found = [proxy_for("http", "a", 1, environ), proxy_for("https", "a", 1, environ), grpc_proxy_for("a", 1, environ)]
    assert [each and (each.scheme, each.host, each.port) for each in found] == [
        ("http", "upper", 80),
        ("socks5", "secure", 1080),
        ("http", "secure", 443),
    ]
    assert proxy_for("https", "a", 1, {"HTTP_PROXY": "p"}) is None
    assert proxy_for("http", "a", 1, {"HTTP_PROXY": "p", "REQUEST_METHOD": "GET"}) is None
    assert proxy_for("http", "a", 1, {"HTTP_PROXY": "http://p:port"}) is None


@pytest.mark.tier("ci")
@pytest.mark.parametrize(
    ("endpoints", "variables", "proxied"),
    [
        ("http://0.0.0.0:{port}", {"HTTPS_PROXY": "http://me:p%40ss@{proxy}"}, True),
        ("0.0.0.0:{port}", {"https_proxy": "me:p%40ss@{proxy}", "NO_PROXY": "0.0.0.0:1"}, True),
        ("http://0.0.0.0:{port}", {"HTTP_PROXY": "{proxy}"}, False),
        ("0.0.0.0:{port}", {"HTTPS_PROXY": "{proxy}", "no_proxy": "a.test, 0.0.0.0/8"}, False),
        ("127.0.0.1:{closed},0.0.0.0:{port}", {"HTTPS_PROXY": "{proxy}"}, False),
        (":{port}", {}, False),
    ],
)
def test_etcdctl_uses_proxy_in_same_cases_as_upstream(
    server: Member, proxy: ProxyServer, endpoints: str, variables: dict[str, str], proxied: bool
) -> None:
    env = environment({name: value.format(proxy=proxy.address) for name, value in variables.items()})
    flag = "--endpoints=" + endpoints.format(port=server.client_port, closed=free_port())
    for command in ([upstream_binary("etcdctl")], QUORATE_ETCDCTL):
        proxy.seen.clear()
        done = subprocess.run(
            [*command, flag, *LONG_TIMEOUT_FLAGS, "put", "k", "v"], env=env, capture_output=True, check=False
        )
        assert done.stdout == b"OK\n", done.stderr
        assert set(proxy.seen) == ({Seen("CONNECT", f"0.0.0.0:{server.client_port}", "me:p@ss")} if proxied else set())


def test_client_and_metrics_scraper_let_the_proxy_resolve_host_names(
    server: Member, proxy: ProxyServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HTTPS_PROXY", proxy.address)
    endpoint = f"member.test:{server.client_port}"

    async def use() -> None:
        async with Client([endpoint]) as client:
            await client.put("through", "proxy")
        assert "etcd_server_has_leader 1" in (await scrape(parse_target(endpoint, False), None)).text

    asyncio.run(use())
    assert proxy.seen == [Seen("CONNECT", endpoint, "")] * 2


@pytest.mark.parametrize(
    ("url", "host", "reason"),
    [
        ("http://me:secret@{proxy}", "a.test", "CONNECT a.test:1 failed: 'HTTP/1.1 403 Forbidden'"),
        ("socks5://me:secret@{proxy}", "a.test", "SOCKS5 connect to a.test:1 failed with status 2"),
        ("https://me:secret@{proxy}", "a.test", "TLS to the proxy is not supported"),
        ("http://me:secret@127.0.0.1:{closed}", "a.test", "connect: connection refused"),
        ("http://{proxy}", "a.test\r\nHeader: 1", "invalid address"),
    ],
)
def test_errors_name_the_proxy_but_not_its_password(proxy: ProxyServer, url: str, host: str, reason: str) -> None:
    found = proxy_for("https", host, 1, {"HTTPS_PROXY": url.format(proxy=proxy.address, closed=free_port())})
    assert found is not None
    for connect in (lambda: found.connect((host, 1), 30), lambda: asyncio.run(found.connect_async((host, 1)))):
        with pytest.raises(ProxyError, match=f"^proxyconnect tcp: .*127.0.0.1:{found.port}: {reason}") as caught:
            connect()
        assert "secret" not in str(caught.value)


def test_data_received_together_with_proxy_connect_response_is_not_lost() -> None:
    def answer() -> None:
        with listener.accept()[0] as connection:
            connection.recv(4096)
            connection.sendall(b"HTTP/1.0 200 OK\r\n\r\nsettings")

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=answer, daemon=True).start()
        found = grpc_proxy_for("a.test", 1, {"HTTPS_PROXY": f"127.0.0.1:{listener.getsockname()[1]}"})
        assert found is not None
        with found.connect(("a.test", 1), 30) as tunnel:
            assert tunnel.recv(100) == b"settings"


@pytest.mark.tier("ci")
@pytest.mark.parametrize(
    ("scheme", "proxy_scheme", "methods"),
    [("http", "http", {"GET", "POST"}), ("https", "http", {"CONNECT"}), ("http", "socks5", {"SOCKS5"})],
)
def test_mixed_cluster_works_when_peers_are_reachable_only_through_the_proxy(
    scheme: str, proxy_scheme: str, methods: set[str]
) -> None:
    members = [Member("upstream", name="upstream"), Member("quorate", name="quorate")]
    # Each member advertises an unused port, which only the proxy maps to the member's real peer port.
    ports = {free_port(): member.peer_port for member in members}
    urls = [f"{scheme}://0.0.0.0:{port}" for port in ports]
    with ExitStack() as stack:
        proxies = [stack.enter_context(proxy_server(ports)) for _ in members]
        for member, url, proxy in zip(members, urls, proxies, strict=True):
            stack.callback(member.close)
            member.initial_cluster = f"upstream={urls[0]},quorate={urls[1]}"
            member.env = {f"{scheme.upper()}_PROXY": f"{proxy_scheme}://me:pw@{proxy.address}"}
            member.flags = [
                f"--listen-peer-urls={scheme}://127.0.0.1:{member.peer_port}",
                f"--initial-advertise-peer-urls={url}",
                *(["--peer-auto-tls", "--peer-skip-client-san-verification"] if scheme == "https" else []),
            ]
            member.start(wait=False)
        for member in members:
            member.wait_healthy()
        lease = members[0].etcdctl("lease", "grant", "600").stdout.split()[1]
        for member in members:  # The follower forwards the keepalive to the leader through the proxy.
            assert "TTL(600)" in member.etcdctl("lease", "keep-alive", "--once", lease).stdout
        for proxy in proxies:
            assert proxy.seen
            assert {each.method for each in proxy.seen} <= methods
            assert {each.credentials for each in proxy.seen} == {"me:pw"}
            assert all(each.target.startswith("http://0.0.0.0:") for each in proxy.seen if each.method == "GET")
        if "GET" in methods:  # The /members request that a member sends during bootstrap must use the proxy too.
            assert any(each.target == f"{urls[0]}/members" for each in proxies[1].seen)


@pytest.mark.tier("ci")
def test_tls_connection_works_through_proxy_tunnel(monkeypatch: pytest.MonkeyPatch) -> None:
    member, port = Member("quorate"), free_port()
    member.flags = ["--auto-tls", f"--listen-client-urls={member.url},https://127.0.0.1:{port}"]
    endpoint, tls = f"https://member.test:{port}", TlsOptions(skip_verify=True)

    async def use() -> None:
        async with Client([endpoint], tls=tls) as client:
            await client.put("k", "v")
        assert (await scrape(parse_target(endpoint, True), tls)).chain

    with closing(member), proxy_server({port: port}) as proxy:
        member.start()
        monkeypatch.setenv("HTTPS_PROXY", proxy.address)
        asyncio.run(use())
        done = run(
            *QUORATE_ETCDCTL, f"--endpoints={endpoint}", *LONG_TIMEOUT_FLAGS, "--insecure-skip-tls-verify", "get", "k"
        )
        assert done.stdout == "k\nv\n", done.stderr
        assert set(proxy.seen) == {Seen("CONNECT", f"member.test:{port}", "")}


@pytest.mark.tier("ci")
def test_grpc_proxy_uses_http_proxy_for_grpc_calls_but_not_for_metrics(server: Member, proxy: ProxyServer) -> None:
    endpoint, port = f"0.0.0.0:{server.client_port}", free_port()
    command = [*quorate_command(), "grpc-proxy", "start", f"--endpoints={endpoint}", f"--listen-addr=127.0.0.1:{port}"]
    env = environment({"PYTHONPATH": quorate_path(), "HTTP_PROXY": proxy.address, "HTTPS_PROXY": proxy.address})
    with checked_log("grpc-proxy") as log, subprocess.Popen(command, env=env, stderr=log) as process:
        try:
            assert run(*QUORATE_ETCDCTL, f"--endpoints=:{port}", *LONG_TIMEOUT_FLAGS, "put", "k", "v").stdout == "OK\n"
            for path, metric in (("/metrics", b"etcd_server_has_leader"), ("/proxy/metrics", b"etcd_grpc_proxy_")):
                request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", headers={"Accept-Encoding": "gzip"})
                with urllib.request.urlopen(request, timeout=30) as response:
                    assert metric in gzip.decompress(response.read())
        finally:
            process.kill()
    assert set(proxy.seen) == {Seen("CONNECT", endpoint, "")}
