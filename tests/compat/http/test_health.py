"""Tests of /health, /livez, /readyz, /version and the HTTP endpoints on the peer port.

Some tests use a fake server, and the others compare a real member with upstream etcd.
"""

import http.client
import json
from collections.abc import Iterator
from dataclasses import dataclass, field

import pytest

from quorate.errors import NO_LEADER, TIMEOUT, RpcError
from quorate.http.health import Health
from quorate.http.mux import Mux, Request, Response
from quorate.interfaces import Completion, NullLog
from quorate.proto.rpc_pb2 import RangeRequest
from quorate.server.shared.state import ServingState
from tests.support.fakes.loop import FakeLoop
from tests.support.oracle import Member
from tests.support.ports import free_port
from tests.support.waiting import until


@dataclass
class Alarms:
    raised: list[tuple[int, int]] = field(default_factory=list)

    def list(self, alarm: int = 0) -> list[tuple[int, int]]:
        return [pair for pair in self.raised if alarm in (0, pair[0])]


@dataclass
class FakeServer:
    alarms: Alarms = field(default_factory=Alarms)
    leader: bool = True
    learner: bool = False
    local: RpcError | None = None
    quorum: RpcError | None = None
    state: ServingState = field(default_factory=ServingState)
    loop: FakeLoop = field(default_factory=FakeLoop)

    @property
    def raft(self) -> FakeServer:
        return self

    @property
    def cluster(self) -> FakeServer:
        return self

    @property
    def reads(self) -> FakeServer:
        return self

    def is_local_learner(self) -> bool:
        return self.learner

    def range(self, request: RangeRequest, done: Completion) -> None:
        error = self.local if request.serializable else self.quorum
        if error is None:
            done.complete(b"")
        else:
            done.fail(error)


def ask(server: FakeServer, target: str, method: str = "GET") -> Response:
    mux = Mux(server.loop.supervisor)
    Health(NullLog(), server).register(mux)  # type: ignore[arg-type]
    answers: list[Response] = []
    mux.answer(Request(method, target, {}), answers.append)
    assert len(answers) == 1
    return answers[0]


@pytest.mark.parametrize(
    ("server", "query", "status", "reason"),
    [
        (FakeServer(), "", 200, ""),
        (FakeServer(alarms=Alarms([(1, 5)])), "", 503, "ALARM NOSPACE"),
        (FakeServer(alarms=Alarms([(1, 5)])), "?exclude=NOSPACE", 200, ""),
        (FakeServer(alarms=Alarms([(1, 5)])), "?exclude=nospace", 503, "ALARM NOSPACE"),
        (FakeServer(alarms=Alarms([(1, 5), (2, 5)])), "?exclude=NOSPACE", 503, "ALARM CORRUPT"),
        (FakeServer(alarms=Alarms([(1, 5), (2, 5)])), "?exclude=NOSPACE&exclude=CORRUPT", 200, ""),
        (FakeServer(alarms=Alarms([(3, 5)])), "?exclude=UNKNOWN", 503, "ALARM UNKNOWN"),
        (FakeServer(alarms=Alarms([(-1, 5), (3, 5)])), "?exclude=3&exclude=-1", 200, ""),
        (FakeServer(leader=False), "", 503, "RAFT NO LEADER"),
        (FakeServer(leader=False), "?serializable=true", 200, ""),
        (FakeServer(quorum=TIMEOUT), "", 503, "RANGE ERROR:etcdserver: request timed out"),
        (FakeServer(quorum=TIMEOUT), "?serializable=true", 200, ""),
        (FakeServer(local=NO_LEADER), "?serializable=true", 503, "RANGE ERROR:etcdserver: no leader"),
    ],
)
def test_health_reports_alarms_missing_leader_and_failed_reads(
    server: FakeServer, query: str, status: int, reason: str
) -> None:
    answer = ask(server, "/health" + query)
    assert answer.status == status
    assert json.loads(answer.body) == {"health": "true" if status == 200 else "false", "reason": reason}
    assert answer.body.endswith(b"}" if status == 200 else b"}\n")


@pytest.mark.parametrize(
    ("server", "target", "status", "body"),
    [
        (FakeServer(), "/livez", 200, "ok\n"),
        (FakeServer(), "/livez?verbose", 200, "[+]serializable_read ok\nok\n"),
        (FakeServer(), "/livez/serializable_read", 200, "ok\n"),
        (FakeServer(), "/livez/linearizable_read", 404, "404 page not found\n"),
        (FakeServer(quorum=TIMEOUT), "/livez", 200, "ok\n"),
        (FakeServer(local=TIMEOUT), "/livez", 503,
         "[-]serializable_read failed: etcdserver: request timed out\n\n"),
        (FakeServer(), "/readyz?verbose", 200,
         "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\nok\n"),
        (FakeServer(alarms=Alarms([(1, 1)])), "/readyz", 200, "ok\n"),
        (FakeServer(alarms=Alarms([(2, 1)])), "/readyz/data_corruption", 503,
         "[-]data_corruption failed: alarm activated: CORRUPT\n\n"),
        (FakeServer(alarms=Alarms([(2, 1)])), "/readyz?exclude=data_corruption", 200, "ok\n"),
        (FakeServer(learner=True), "/readyz/non_learner", 503, "[-]non_learner failed: not supported for learner\n\n"),
        (FakeServer(quorum=TIMEOUT), "/readyz?exclude=data_corruption&exclude=nonsense", 503,
         "[+]serializable_read ok\n[-]linearizable_read failed: etcdserver: request timed out\n[+]non_learner ok\n\n"),
    ],
)  # fmt: skip
def test_livez_and_readyz_report_each_check(server: FakeServer, target: str, status: int, body: str) -> None:
    answer = ask(server, target)
    assert (answer.status, answer.body.decode()) == (status, body)
    assert ("Content-Type", "text/plain; charset=utf-8") in answer.headers
    assert ("X-Content-Type-Options", "nosniff") in answer.headers


def test_health_endpoints_allow_only_get() -> None:
    for path in ("/health", "/livez", "/readyz", "/readyz/non_learner"):
        answer = ask(FakeServer(), path, "POST")
        assert (answer.status, answer.body) == (405, b"Method Not Allowed\n")
        assert ("Allow", "GET") in answer.headers


@pytest.fixture(scope="module")
def pair() -> Iterator[tuple[Member, Member, dict[str, int]]]:
    ports = {"upstream": free_port(), "quorate": free_port()}
    members = [Member(kind, flags=[f"--listen-metrics-urls=http://127.0.0.1:{ports[kind]}"]) for kind in ports]
    try:
        yield members[0].start(), members[1].start(), ports
    finally:
        for member in members:
            member.close()


def fetch(port: int, method: str, path: str, headers: dict[str, str]) -> tuple[int, dict[str, str], bytes]:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    try:
        connection.request(method, path, headers=headers)
        answer = connection.getresponse()
        found = {name.lower(): value for name, value in answer.getheaders() if name.lower() != "date"}
        return answer.status, found, answer.read()
    finally:
        connection.close()


REQUESTS = [
    ("client", "GET", "/health", {}),
    ("client", "GET", "/health?exclude=NOSPACE", {}),
    ("client", "POST", "/health", {}),
    ("client", "OPTIONS", "/health", {}),
    ("client", "OPTIONS", "/nowhere", {}),
    ("client", "POST", "/version", {}),
    ("client", "GET", "/nowhere", {}),
    ("client", "GET", "/", {}),
    ("client", "GET", "/members", {}),
    ("client", "GET", "/v2/keys", {}),
    ("client", "GET", "/config/local/log", {}),
    ("client", "GET", "/health", {"Host": "evil.example", "Origin": "http://localhost:3000"}),
    ("peer", "GET", "/health", {}),
    ("peer", "GET", "/nowhere", {}),
    ("peer", "POST", "/version", {}),
    ("peer", "POST", "/members", {}),
    ("metrics", "GET", "/health", {}),
    ("metrics", "GET", "/version", {}),
    ("metrics", "GET", "/nowhere", {}),
]


@pytest.mark.tier("ci")
@pytest.mark.process
@pytest.mark.parametrize(("where", "method", "path", "headers"), REQUESTS)
def test_http_responses_match_upstream(
    pair: tuple[Member, Member, dict[str, int]], where: str, method: str, path: str, headers: dict[str, str]
) -> None:
    answers = []
    for member in pair[:2]:
        ports = {"client": member.client_port, "peer": member.peer_port, "metrics": pair[2][member.kind]}
        answers.append(fetch(ports[where], method, path, headers))
    assert answers[0] == answers[1]


@pytest.mark.tier("ci")
@pytest.mark.process
def test_version_members_and_probing_endpoints_have_upstream_format(
    pair: tuple[Member, Member, dict[str, int]],
) -> None:
    quorate = pair[1]
    # The storage version is "unknown" for a moment after the member becomes healthy.
    until(lambda: b"unknown" not in fetch(quorate.client_port, "GET", "/version", {})[2])
    for port in (quorate.client_port, quorate.peer_port):
        status, headers, body = fetch(port, "GET", "/version", {})
        assert (status, headers["content-type"]) == (200, "application/json")
        assert json.loads(body) == {"etcdserver": "3.7.4", "etcdcluster": "3.7.0", "storage": "3.7.0"}
    found = []
    for member in pair[:2]:
        status, headers, body = fetch(member.peer_port, "GET", "/members", {})
        assert status == 200
        assert int(headers["x-etcd-cluster-id"], 16) > 0
        entry = json.loads(body)[0]
        assert entry["peerURLs"] == [f"http://127.0.0.1:{member.peer_port}"]
        assert entry["clientURLs"] == [member.url]
        found.append((list(entry), entry["name"], body[-1:]))
        status, headers, body = fetch(member.peer_port, "GET", "/raft/probing", {})
        assert json.loads(body)["OK"] is True
        assert headers["content-type"].startswith("text/plain")
    assert found[0] == found[1]


@pytest.mark.tier("ci")
@pytest.mark.process
def test_livez_and_readyz_are_served_on_client_and_metrics_ports(pair: tuple[Member, Member, dict[str, int]]) -> None:
    for port in (pair[1].client_port, pair[2]["quorate"]):
        for path in ("/livez", "/readyz", "/readyz/linearizable_read", "/livez?verbose"):
            status, _, body = fetch(port, "GET", path, {})
            assert (status, body[-3:]) == (200, b"ok\n")
