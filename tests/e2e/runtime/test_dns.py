"""SRV and address lookups against a name server on loopback."""

import asyncio
import os
import socket
from unittest.mock import Mock

import dns.resolver
import pytest

from quorate.base.dns import LookupFailedError, Names, Service, initial_members, service_of
from quorate.cli.shared.srv import look_up
from quorate.client.direct import _connected
from quorate.client.link import _addresses
from quorate.client.target import parse_target
from tests.support.fakes.dns_server import dns_server

A = ("m1.a.test", "A")


def test_srv_service_name_includes_ssl_and_custom_suffix() -> None:
    assert service_of("etcd-client", "", "http") == "etcd-client"
    assert service_of("etcd-client", "", "https") == "etcd-client-ssl"
    assert service_of("etcd-client", "blue", "http") == "etcd-client-blue"
    assert service_of("etcd-client", "blue", "https") == "etcd-client-ssl-blue"


def test_srv_records_are_sorted_by_priority() -> None:
    records = {("_x._tcp.a.test", "SRV"): ["20 0 3 c.a.test.", "10 0 2 b.a.test.", "5 0 1 a.a.test."]}
    with dns_server(records) as server:
        found = Names(server.address).services("x", "a.test")
    assert found == [Service("a.a.test.", 1, 5, 0), Service("b.a.test.", 2, 10, 0), Service("c.a.test.", 3, 20, 0)]


def test_srv_records_of_equal_priority_are_shuffled_by_weight() -> None:
    heavy, light, none = Service("heavy.", 1, 0, 90), Service("light.", 1, 0, 10), Service("none.", 1, 0, 0)
    records = {("_x._tcp.a.test", "SRV"): ["0 0 1 none.", "0 10 1 light.", "0 90 1 heavy."]}
    with dns_server(records) as server:
        orders = [Names(server.address).services("x", "a.test") for _ in range(400)]
    assert all(sorted(order, key=lambda each: each.target) == [heavy, light, none] for order in orders)
    first = [order[0] for order in orders]
    assert first.count(heavy) > first.count(light) > 0


def test_lookup_errors_use_go_wording() -> None:
    with dns_server({A: ["127.0.0.9"]}) as server:
        names = Names(server.address)
        with pytest.raises(LookupFailedError) as gone:
            names.services("x", "a.test")
        assert str(gone.value) == f"lookup _x._tcp.a.test on {server.address}: no such host"
        server.broken = True
        with pytest.raises(LookupFailedError) as broken:
            names.services("x", "a.test")
        assert str(broken.value) == f"lookup _x._tcp.a.test on {server.address}: server misbehaving"


def test_host_names_resolve_to_ipv4_and_ipv6_addresses() -> None:
    with dns_server({A: ["127.0.0.9"], ("six.a.test", "AAAA"): ["::9"]}) as server:
        names = Names(server.address)
        assert names.tcp_address("m1.a.test:2380") == "127.0.0.9:2380"
        assert names.tcp_address("m1.a.test.:2380") == "127.0.0.9:2380"
        assert names.tcp_address("six.a.test:1") == "[::9]:1"
        assert names.tcp_address("[::1]:1") == "[::1]:1"
        assert server.asked[0] == A
        with pytest.raises(LookupFailedError):
            names.addresses("other.test")
    assert Names("").tcp_address("localhost:7") == "127.0.0.1:7"


def test_client_endpoints_are_discovered_from_srv_records(monkeypatch: pytest.MonkeyPatch) -> None:
    records = {
        ("_etcd-client-ssl._tcp.a.test", "SRV"): ["0 0 2379 s.a.test."],
        ("_etcd-client._tcp.a.test", "SRV"): ["0 0 2379 p.a.test."],
        ("_etcd-client-blue._tcp.a.test", "SRV"): ["0 0 1 b.a.test."],
    }
    with dns_server(records) as server:
        monkeypatch.setenv("QUORATE_NAMESERVER", server.address)
        assert [each.url for each in look_up("a.test", "")] == ["https://s.a.test.:2379", "http://p.a.test.:2379"]
        assert [each.url for each in look_up("a.test", "blue")] == ["http://b.a.test.:1"]
        with pytest.raises(LookupFailedError) as nothing:
            look_up("a.test", "red")
    first, second = (
        f"lookup _etcd-client{ssl}-red._tcp.a.test on {server.address}: no such host" for ssl in ("-ssl", "")
    )
    assert str(nothing.value) == f"dns lookup errors: {first} and {second}"


def test_initial_cluster_is_discovered_from_srv_records() -> None:
    records = {
        ("_etcd-server._tcp.a.test", "SRV"): ["1 0 1 m1.a.test.", "2 0 1 m2.a.test.", "3 0 2 m1.a.test."],
        ("_lost._tcp.a.test", "SRV"): ["0 0 1 nowhere.a.test."],
        A: ["127.0.0.1"],
        ("m2.a.test", "A"): ["127.0.0.2"],
    }
    with dns_server(records) as server:
        names = Names(server.address)

        def found(*urls: str, scheme: str = "http", service: str = "etcd-server") -> list[str]:
            return initial_members(names, scheme, service, "me", "a.test", urls)

        assert found("http://127.0.0.2:1") == ["0=http://m1.a.test:1", "me=http://m2.a.test:1", "1=http://m1.a.test:2"]
        # The SRV record for m1.a.test:1 is left out, because this member advertises that address with http, not https.
        assert found("http://m1.a.test:1", scheme="https") == ["0=https://m2.a.test:1", "1=https://m1.a.test:2"]
        with pytest.raises(LookupFailedError) as lost:
            found("http://m1.a.test:1", service="lost")
        where = f"lookup nowhere.a.test. on {server.address}: no such host"
        assert str(lost.value) == f"error querying DNS SRV records for _lost {where}"


@pytest.mark.parametrize(("ndots", "order"), [(5, [0, 1, 2]), (1, [2])])
def test_lookup_tries_each_search_domain_after_any_failure(ndots, order, tmp_path, monkeypatch) -> None:
    names = ["_x._tcp.a.test.wild.test", "_x._tcp.a.test.broken.test", "_x._tcp.a.test"]
    lines = ["nameserver dns.test", "nameserver", "nameserver 127.0.0.1", "search wild.test broken.test ."]
    (tmp_path / "resolv.conf").write_text("\n".join([*lines, f"options ndots:{ndots}"]))
    monkeypatch.setattr("quorate.base.dns.RESOLV_CONF", tmp_path / "resolv.conf")
    records = {(names[0], "A"): ["127.0.0.9"], (names[1], "SRV"): None, (names[2], "SRV"): ["0 0 1 m1.a.test."]}
    with dns_server(records) as server:
        monkeypatch.setattr("quorate.base.dns.PORT", int(server.address.rpartition(":")[2]))
        assert Names("").services("x", "a.test") == [Service("m1.a.test.", 1, 0, 0)]
        assert server.asked == [(names[each], "SRV") for each in order]


@pytest.mark.parametrize(
    "line",
    ["search .home.test", "domain a..test", f"search {'x' * 64}.test", "search \\ \ufffd", "options timeout: ndots:x"],
)
def test_invalid_line_in_resolv_conf_does_not_stop_a_lookup(line, tmp_path, monkeypatch) -> None:
    (tmp_path / "resolv.conf").write_text(f"nameserver 127.0.0.1\noptions ndots:5\n{line}\n")
    monkeypatch.setattr("quorate.base.dns.RESOLV_CONF", tmp_path / "resolv.conf")
    with dns_server({("_x._tcp.a.test", "SRV"): ["0 0 1 m1.a.test."]}) as server:
        monkeypatch.setattr("quorate.base.dns.PORT", int(server.address.rpartition(":")[2]))
        assert Names("").services("x", "a.test") == [Service("m1.a.test.", 1, 0, 0)]


@pytest.mark.parametrize(
    ("options", "tcp", "timeout_s", "total_s"),
    [("", False, 5, 30), ("use-vc timeout:1", True, 1, 6), ("edns0 timeout:0 attempts:3", False, 1, 9)],
)
def test_query_has_the_options_of_resolv_conf(options, tcp, timeout_s, total_s, tmp_path, monkeypatch) -> None:
    def resolve(resolver, *_, **given):
        assert (given["tcp"], resolver.timeout, resolver.lifetime) == (tcp, timeout_s, total_s)
        assert (resolver.edns, resolver.payload) == (0, 1232)
        return Mock(rrset=None)

    (tmp_path / "resolv.conf").write_text("nameserver 127.0.0.1\n" * 4 + f"options {options}\n")
    monkeypatch.setattr("quorate.base.dns.RESOLV_CONF", tmp_path / "resolv.conf")
    monkeypatch.setattr(dns.resolver.Resolver, "resolve", resolve)
    assert Names("").services("x", "a.test") == []


@pytest.mark.parametrize(
    ("host", "asked"),
    [
        ("db.a.test.", "db.a.test."),
        ("db.a.test", "db.a.test"),
        ("listed.a.test.", "listed.a.test"),
        ("localhost.", "localhost"),
    ],
)
def test_a_final_dot_reaches_the_resolver_unless_the_hosts_file_has_the_name(
    monkeypatch, tmp_path, host, asked
) -> None:
    (tmp_path / "hosts").write_text("127.0.0.8 first.test Listed.a.test # db.a.test\n")
    monkeypatch.setattr("quorate.base.dns.HOSTS_FILE", str(tmp_path / "hosts"))
    resolver = Mock(side_effect=socket.gaierror(socket.EAI_NONAME, "not found"))
    monkeypatch.setattr("socket.getaddrinfo", resolver)
    monkeypatch.setattr("_socket.getaddrinfo", resolver)
    monkeypatch.setenv("NO_PROXY", "*")
    with pytest.raises(LookupFailedError):
        Names("").addresses(host)
    with pytest.raises(socket.gaierror):
        _connected(parse_target(f"{host}:1", False), 1)
    with pytest.raises(socket.gaierror):
        asyncio.run(_addresses(parse_target(f"{host}:1", False)))
    assert {os.fsdecode(call.args[0]) for call in resolver.call_args_list} == {asked}
