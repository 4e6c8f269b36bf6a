"""/debug/vars, /debug/pprof and /config/local/log, compared with upstream etcd where possible."""

import json
import urllib.error
import urllib.request
from collections.abc import Iterator
from typing import Any

import pytest

from quorate.http.debug import add_log_level
from quorate.http.mux import Mux, Request, Response
from quorate.proto.auth_pb2 import UserAddOptions
from quorate.proto.rpc_pb2 import AuthUserAddRequest
from tests.compat.members import running_single
from tests.support.oracle import Member
from tests.unit.api.fakes import FakeServer

pytestmark = pytest.mark.process


def get(url: str, method: str = "GET", body: bytes | None = None) -> tuple[int, str, bytes]:
    """Send an HTTP request, and return the response's status, content type and body."""
    request = urllib.request.Request(url, body, method=method)
    try:
        with urllib.request.urlopen(request, timeout=20) as answer:
            return answer.status, answer.headers.get("Content-Type", ""), answer.read()
    except urllib.error.HTTPError as error:
        return error.code, error.headers.get("Content-Type", ""), error.read()


@pytest.fixture(scope="module")
def profiled() -> Iterator[Member]:
    with running_single("quorate", flags=["--enable-pprof", "--discovery-password=hunter2"]) as member:
        yield member


@pytest.mark.parametrize("path", ["/debug/vars", "/debug/pprof/cmdline"])
def test_command_line_is_served_without_secrets(profiled: Member, path: str) -> None:
    body = get(profiled.url + path)[2]
    assert b"--discovery-password=[redacted]" in body
    assert b"hunter2" not in body


def shape(value: Any) -> Any:
    """Return the keys and value types of a JSON object, with member IDs masked."""
    if isinstance(value, dict):
        return {name if len(name) < 14 or "." in name else "ID": shape(one) for name, one in value.items()}
    return type(value).__name__


@pytest.mark.tier("ci")
def test_debug_vars_have_same_structure_as_upstream(profiled: Member) -> None:
    found = {}
    with running_single("upstream") as upstream:
        for member in (upstream, profiled):
            assert get(f"{member.url}/debug/vars", "POST")[0] == 405
            status, kind, body = get(f"{member.url}/debug/vars")
            assert (status, kind) == (200, "application/json; charset=utf-8")
            found[member.kind] = json.loads(body)
    quorate = found["quorate"]
    steps = quorate.pop("quorate.longest_steps")
    assert all(list(step) == ["step", "took", "at"] for step in steps)
    assert list(quorate) == list(found["upstream"])
    assert shape(quorate) == shape(found["upstream"])
    assert any(word.startswith("--data-dir=") for word in quorate["cmdline"])
    raft = quorate["raft.status"]
    assert raft["raftState"] == "StateLeader"
    assert raft["id"] == raft["lead"] == raft["vote"] == next(iter(raft["progress"]))
    index = raft["commit"]
    assert raft["progress"][raft["id"]] == {"match": index, "next": index + 1, "state": "StateReplicate"}


@pytest.mark.tier("ci")
def test_debug_endpoints_return_404_without_enable_pprof() -> None:
    for kind in ("upstream", "quorate"):
        with running_single(kind) as member:
            for path in ("/debug/pprof/", "/debug/pprof/goroutine", "/config/local/log"):
                assert get(f"{member.url}{path}")[0] == 404, (kind, path)


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("", b"profile?seconds"),
        ("/", b"profile?seconds"),
        ("/cmdline", b"--data-dir="),
        ("/goroutine", b"threads: "),
        ("/goroutine?debug=2", b"thread MainThread:\n"),
        ("/threadcreate", b"MainThread "),
        ("/heap", b"allocated blocks: "),
        ("/allocs?seconds=0.2", b"allocated within 0.2 s"),
        ("/profile?seconds=0.3", b"command.py:main;command.py:run;"),
    ],
)
def test_pprof_endpoint_returns_its_profile(profiled: Member, path: str, expected: bytes) -> None:
    status, _, body = get(f"{profiled.url}/debug/pprof{path}")
    assert status == 200
    assert expected in body


@pytest.mark.parametrize("seconds", ["x", "0", "-1", "301"])
def test_profile_with_invalid_duration_is_rejected(profiled: Member, seconds: str) -> None:
    assert get(f"{profiled.url}/debug/pprof/profile?seconds={seconds}")[0] == 400


@pytest.mark.tier("ci")
def test_log_level_can_be_changed_at_runtime(profiled: Member) -> None:
    url = f"{profiled.url}/config/local/log"
    assert get(url)[0] == 405
    assert get(url, "PUT", b"x")[::2] == (400, b'{"message":"Invalid json body"}')
    assert get(url, "PUT", b'{"Level":"FOO"}')[::2] == (400, b'{"message":"Invalid log level FOO"}')
    profiled.etcdctl("put", "before", "x")
    assert get(url, "PUT", b'{"Level":"DEBUG"}')[0] == 204
    profiled.etcdctl("put", "during", "x")
    assert get(url, "PUT", b'{"Level":"INFO"}')[0] == 204
    profiled.etcdctl("put", "after", "x")
    stats = [line for line in map(json.loads, profiled.log().splitlines()) if line["msg"] == "request stats"]
    assert [line["request content"] for line in stats] == ['key:"during" value_size:1 ']
    assert stats[0]["level"] == "debug"
    assert stats[0]["response type"] == "/etcdserverpb.KV/Put"


def test_only_root_changes_log_level_when_auth_is_enabled() -> None:
    server = FakeServer()
    for name in ("root", "alice"):
        server.auth.user_add(AuthUserAddRequest(name=name, options=UserAddOptions(no_password=True)))
        server.auth.role_add(name)
        server.auth.user_grant_role(name, name)
    levels: list[str] = []
    mux = Mux(server.loop.supervisor)
    add_log_level(mux, server, levels.append)

    def ask(user: str) -> int:
        token = server.tokens.assign(user, "x" * 16, 1) if user else ""
        answers: list[Response] = []
        request = Request("PUT", "/config/local/log", {"authorization": token}, b'{"Level":"DEBUG"}')
        mux.answer(request, answers.append)
        return answers[0].status

    assert ask("") == 204
    server.auth.enable()
    assert [ask(user) for user in ("", "alice", "root")] == [403, 403, 204]
    assert levels == ["debug"] * 2
