"""Paths, CORS, the Host header, and errors of handlers."""

from __future__ import annotations

from quorate.http.front import ClientFront
from quorate.http.mux import AccessController, Mux, Reply, Request, Response
from quorate.interfaces import NullLog
from quorate.wire.web import Field, HttpReply, HttpRequest


class Heard(HttpReply):
    """Keeps the answer."""

    def respond(self, status: int, headers: list[Field], body: bytes) -> None:
        self.answer = Response(status, body, [(name.decode(), value.decode()) for name, value in headers])


def ask_front(origins: list[str], hosts: list[str], method: str, target: str, **headers: str) -> Response:
    """Ask a client port that has these checks."""
    front = ClientFront(AccessController(NullLog(), origins, hosts), make(), None, lambda: False)
    fields = [(name.encode(), value.encode()) for name, value in headers.items()]
    reply = Heard()
    front.handle(HttpRequest(method.encode(), target.encode(), fields, "", b"1.1"), reply)
    return reply.answer


def ask(handle: object, method: str, target: str, **headers: str) -> Response:
    answers: list[Response] = []
    handle(Request(method, target, headers), answers.append)  # type: ignore[operator]
    assert len(answers) == 1
    return answers[0]


def hello(request: Request, reply: Reply) -> None:
    reply(Response(200, request.path.encode()))


def broken(request: Request, reply: Reply) -> None:
    raise KeyError(request.path)


def make() -> Mux:
    mux = Mux(NullLog())
    mux.add("/hello", hello)
    mux.add("/broken", broken)
    return mux


def test_paths_match_exactly() -> None:
    mux = make()
    assert ask(mux.answer, "GET", "/hello?x=1").body == b"/hello"
    assert ask(mux.answer, "GET", "/h%65llo").status == 200
    for path in ("/", "/hello/", "/Hello", "/hello2", "//hello", "*", ""):
        answer = ask(mux.answer, "GET", path)
        assert (answer.status, answer.body) == (404, b"404 page not found\n")
        assert ("X-Content-Type-Options", "nosniff") in answer.headers


def test_slashes_too_many_are_redirected() -> None:
    """Monitoring has base URLs that end with a slash; Go's clients, Python's and `curl -L` follow."""
    for target, clean in (
        ("//hello?a=%2F&b", "/hello?a=%2F&b"),
        ("/x/../hello", "/hello"),
        ("//v3/kv/put", "/v3/kv/put"),
    ):
        answer = ask_front([], [], "GET", target)
        assert (answer.status, dict(answer.headers)["Location"]) == (307, clean)


def test_the_link_in_a_redirect_is_escaped_as_in_go() -> None:
    body = ask_front([], [], "GET", "//hello?<a>&\"'").body
    assert body == b'<a href="/hello?&lt;a&gt;&amp;&#34;&#39;">Temporary Redirect</a>.\n\n'


def test_a_handler_that_fails_is_a_500_and_nothing_worse() -> None:
    assert ask(make().answer, "GET", "/broken").status == 500


def test_query() -> None:
    request = Request("GET", "/x?exclude=A&exclude=B&verbose&e=", {})
    assert request.values("exclude") == ["A", "B"]
    assert request.values("verbose") == [""]
    assert request.values("none") == []


def test_cors_for_everybody() -> None:
    answer = ask_front(["*"], ["*"], "GET", "/hello", host="x")
    assert answer.headers[:3] == [
        ("Access-Control-Allow-Headers", "accept, content-type, authorization"),
        ("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE"),
        ("Access-Control-Allow-Origin", "*"),
    ]
    options = ask_front(["*"], ["*"], "OPTIONS", "/nowhere", host="x")
    assert (options.status, options.body) == (200, b"")


def test_cors_for_some() -> None:
    origins = ["http://a:1"]
    allowed = dict(ask_front(origins, ["*"], "GET", "/hello", host="x", origin="http://a:1").headers)
    assert allowed["Access-Control-Allow-Origin"] == "http://a:1"
    for headers in ({"origin": "http://b:1"}, {}):
        refused = dict(ask_front(origins, ["*"], "GET", "/hello", host="x", **headers).headers)
        assert "Access-Control-Allow-Origin" not in refused


def test_hosts() -> None:
    hosts = ["good", "127.0.0.1", "::1"]
    for host in ("good", "good:2379", "127.0.0.1:1", "[::1]:1"):
        assert ask_front(["*"], hosts, "GET", "/hello", host=host).status == 200
    answer = ask_front(["*"], hosts, "GET", "/hello", host="evil.example:80")
    assert answer.status == 421
    assert answer.body.startswith(b"\netcd received your request, but the Host header was unrecognized.\n")
    assert b'etcd --host-whitelist "evil.example"' in answer.body
    assert answer.body.endswith(b"(CVE-2018-5702).\n\n")
