"""Tests of the flags that disable the gateway, restrict its allowed hosts and origins, and choose its port."""

import pytest

from tests.compat.gateway.client import KINDS, GatewayClient, expect
from tests.compat.gateway.recorded import b64, of, put
from tests.compat.members import SingleMember, running_single
from tests.support.ports import free_port

pytestmark = pytest.mark.process

Request = tuple[str, str, str, dict[str, str]]
GET_A = of(key=b64("a"))


def compare_with_flags(kind: str, flags: list[str], test: str, requests: dict[str, Request]) -> None:
    """Start a server with these flags, send the requests, and compare with the recorded responses."""
    with running_single(kind, flags=flags) as member:
        gateway = GatewayClient(member)
        responses = {
            name: gateway.comparable(gateway.ask(method, path, body.encode(), headers))
            for name, (method, path, body, headers) in requests.items()
        }
        expect(gateway, test, responses)


@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", KINDS)
def test_disabled_gateway_does_not_serve_its_paths(kind: str) -> None:
    requests: dict[str, Request] = {
        "post": ("POST", "/v3/kv/range", GET_A, {}),
        "get": ("GET", "/v3/kv/range", "", {}),
        "stream": ("POST", "/v3/watch", "{}", {}),
    }
    compare_with_flags(kind, ["--enable-grpc-gateway=false"], "no gateway", requests)


@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", KINDS)
def test_host_whitelist_and_cors_apply_to_gateway(kind: str) -> None:
    requests = {
        "good host": ("POST", "/v3/kv/put", put("a", "b"), {"Host": "good.example:99"}),
        "evil host": ("POST", "/v3/kv/put", put("a", "c"), {"Host": "evil.example"}),
        "evil host of a stream": ("POST", "/v3/watch", "{}", {"Host": "evil.example"}),
        "evil host that looks ahead": ("OPTIONS", "/v3/kv/put", "", {"Host": "evil.example"}),
        "good origin": ("POST", "/v3/kv/range", GET_A, {"Origin": "http://good.example:80"}),
        "evil origin": ("POST", "/v3/kv/range", GET_A, {"Origin": "http://evil.example"}),
        "origin that looks ahead": ("OPTIONS", "/v3/kv/put", "", {"Origin": "http://good.example:80"}),
    }
    flags = ["--cors=http://good.example:80", "--host-whitelist=good.example,127.0.0.1"]
    compare_with_flags(kind, flags, "hosts and origins", requests)


@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", KINDS)
def test_gateway_is_served_on_listen_client_http_urls(kind: str) -> None:
    port = free_port()
    member = SingleMember(kind, flags=[f"--listen-client-http-urls=http://127.0.0.1:{port}"])
    try:
        grpc_port, member.client_port = member.client_port, port
        member.flags.append(f"--listen-client-urls=http://127.0.0.1:{grpc_port}")
        member.start()
        assert GatewayClient(member).ask("POST", "/v3/kv/put", put("a", "b").encode(), {}).status == 200
    finally:
        member.close()


@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", KINDS)
def test_gateway_calls_are_counted_in_grpc_metrics(kind: str) -> None:
    with running_single(kind, flags=["--metrics=extensive"]) as member:
        gateway = GatewayClient(member)
        for body in (put("a", "b"), of(value="YQ=="), "bad"):
            gateway.ask("POST", "/v3/kv/put", body.encode(), {})
        text = gateway.ask("GET", "/metrics", b"", {}).body.decode()
        lines = [line for line in text.splitlines() if line.startswith("grpc_server") and 'method="Put"' in line]
        lines = [line for line in lines if "_bucket" not in line and "_sum" not in line]
        expect(gateway, "metrics", {"put": sorted(line for line in lines if not line.endswith(" 0"))})
