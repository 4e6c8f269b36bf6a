"""Gateway settings: enabling it, allowed hosts and origins, and its port."""

from __future__ import annotations

import pytest

from tests.compat.gateway.recorded import b64, of, put
from tests.compat.gateway.side import KINDS, Side, expect
from tests.support.oracle import Member, free_port, running

pytestmark = pytest.mark.process

Question = tuple[str, str, str, dict[str, str]]
GET_A = of(key=b64("a"))


def ask_with(kind: str, flags: list[str], test: str, questions: dict[str, Question]) -> None:
    """Start a server with these flags and ask it."""
    with running(kind, flags=flags) as member:
        side = Side(member)
        answers = {
            name: side.seen(side.ask(method, path, body.encode(), headers))
            for name, (method, path, body, headers) in questions.items()
        }
        expect(side, test, answers)


@pytest.mark.parametrize("kind", KINDS)
def test_without_the_gateway_its_paths_are_unknown(kind: str) -> None:
    questions: dict[str, Question] = {
        "post": ("POST", "/v3/kv/range", GET_A, {}),
        "get": ("GET", "/v3/kv/range", "", {}),
        "stream": ("POST", "/v3/watch", "{}", {}),
    }
    ask_with(kind, ["--enable-grpc-gateway=false"], "no gateway", questions)


@pytest.mark.parametrize("kind", KINDS)
def test_hosts_and_origins_are_looked_at(kind: str) -> None:
    questions = {
        "good host": ("POST", "/v3/kv/put", put("a", "b"), {"Host": "good.example:99"}),
        "evil host": ("POST", "/v3/kv/put", put("a", "c"), {"Host": "evil.example"}),
        "evil host of a stream": ("POST", "/v3/watch", "{}", {"Host": "evil.example"}),
        "evil host that looks ahead": ("OPTIONS", "/v3/kv/put", "", {"Host": "evil.example"}),
        "good origin": ("POST", "/v3/kv/range", GET_A, {"Origin": "http://good.example:80"}),
        "evil origin": ("POST", "/v3/kv/range", GET_A, {"Origin": "http://evil.example"}),
        "origin that looks ahead": ("OPTIONS", "/v3/kv/put", "", {"Origin": "http://good.example:80"}),
    }
    flags = ["--cors=http://good.example:80", "--host-whitelist=good.example,127.0.0.1"]
    ask_with(kind, flags, "hosts and origins", questions)


@pytest.mark.parametrize("kind", KINDS)
def test_a_port_for_http_alone_has_the_gateway(kind: str) -> None:
    port = free_port()
    member = Member(kind, flags=[f"--listen-client-http-urls=http://127.0.0.1:{port}"])
    try:
        grpc_port, member.client_port = member.client_port, port
        member.flags.append(f"--listen-client-urls=http://127.0.0.1:{grpc_port}")
        member.start()
        assert Side(member).ask("POST", "/v3/kv/put", put("a", "b").encode(), {}).status == 200
    finally:
        member.close()


@pytest.mark.parametrize("kind", KINDS)
def test_calls_are_counted_as_grpc_calls(kind: str) -> None:
    with running(kind, flags=["--metrics=extensive"]) as member:
        side = Side(member)
        for body in (put("a", "b"), of(value="YQ=="), "bad"):
            side.ask("POST", "/v3/kv/put", body.encode(), {})
        text = side.ask("GET", "/metrics", b"", {}).body.decode()
        lines = [line for line in text.splitlines() if line.startswith("grpc_server") and 'method="Put"' in line]
        lines = [line for line in lines if "_bucket" not in line and "_sum" not in line]
        expect(side, "metrics", {"put": sorted(line for line in lines if not line.endswith(" 0"))})
