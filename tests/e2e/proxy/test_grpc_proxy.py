"""Runs the same commands through Quorate's and upstream's `etcd grpc-proxy`, each in front of an upstream member."""

import json
import urllib.error
import urllib.request
from collections.abc import Iterator

import grpc
import pytest

from quorate.client import BlockingClient
from quorate.proto import rpc_pb2 as pb
from quorate.proxy.kv import RANGE_STREAM
from tests.compat.etcdctl.comparison import ServerComparison, Setup
from tests.e2e.proxy.commands import Proxy
from tests.support.oracle import Member, running
from tests.support.ports import free_port

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]


class ProxiedMember(Member):
    """An upstream member behind a proxy. `endpoint` is the proxy's address."""

    def __init__(self, proxy_kind: str, *args: str) -> None:
        super().__init__("upstream", flags=["--bcrypt-cost=4", "--heartbeat-interval=10", "--election-timeout=100"])
        self.proxy_kind = proxy_kind
        self.args = args
        self.proxy: Proxy | None = None

    @property
    def endpoint(self) -> str:
        return self.proxy.endpoint if self.proxy is not None else f"127.0.0.1:{self.client_port}"

    def start(self, wait: bool = True) -> ProxiedMember:
        super().start(wait)
        port = free_port()
        args = (f"--endpoints=127.0.0.1:{self.client_port}", f"--advertise-client-url=127.0.0.1:{port}", *self.args)
        self.proxy = Proxy(self.proxy_kind, "grpc-proxy", *args, port=port).wait_listening()
        return self

    def close(self) -> None:
        if self.proxy is not None:
            self.proxy.close()
        super().close()


class ProxyPair(ServerComparison):
    """Upstream's proxy and Quorate's proxy, each with its own member."""

    def __init__(self, *args: str) -> None:
        super().__init__(ProxiedMember("upstream", *args), ProxiedMember("quorate", *args))


@pytest.fixture(scope="module")
def pair() -> Iterator[ProxyPair]:
    both = ProxyPair()
    try:
        both.start()
        yield both
    finally:
        both.close()


def http_request(side: Setup, path: str, method: str = "GET") -> tuple[int, str, str]:
    """Return status, content type and body of an HTTP request to the proxy."""
    request = urllib.request.Request(f"http://{side.member.endpoint}{path}", method=method)
    try:
        with urllib.request.urlopen(request, timeout=20) as answer:
            return answer.status, answer.headers["Content-Type"], answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.headers["Content-Type"], error.read().decode()


def revision(pair: ProxyPair) -> int:
    """Return the current revision, which is the same on both members."""
    upstream, _ = pair.run("get", "none", "-w", "json", code=0)
    found: int = json.loads(upstream.stdout)["header"]["revision"]
    return found


def test_kv_commands_match_upstream_proxy(pair: ProxyPair) -> None:
    pair.run("put", "a", "1", code=0)
    first = revision(pair)
    pair.run("put", "a", "2", "--prev-kv")
    pair.run("get", "a")
    pair.run("get", "a", "--consistency=s")
    pair.run("put", "a", "3")
    third = revision(pair)
    pair.run("get", "a", "--consistency=s", "-w", "json")
    pair.run("put", "b", "1")
    pair.run("get", "a", "z", "--consistency=s")
    pair.run("put", "c", "1")
    pair.run("get", "a", "z", "--consistency=s")
    pair.run("get", "a", "d", "--sort-by=MODIFY", "--order=DESCEND", "--limit=2", "-w", "json")
    pair.run("get", "a", f"--rev={first}", code=0)
    pair.run("get", "a", "--rev=1000")
    pair.run("get", "")
    pair.run("put", "", "x")
    pair.run("del", "")
    pair.run("del", "b", "--prev-kv")
    pair.run("get", "b", "--consistency=s")
    pair.run("txn", stdin='value("a") = "3"\n\nput a 4\nget a\ndel c\n\nget a\n\n')
    pair.run("txn", stdin='mod("a") = "1"\n\nput a 5\n\nget a\nget z\n\n')
    pair.run("get", "a", "--consistency=s")
    pair.run("get", "c", "--consistency=s")
    pair.run("compaction", str(third), code=0)
    pair.run("compaction", str(third), code=1)
    pair.run("get", "a", f"--rev={first}", "--consistency=s")
    pair.run("get", "a", f"--rev={first}", code=1)
    pair.run("put", "large", "x" * 100_000)


def test_lease_commands_match_upstream_proxy(pair: ProxyPair) -> None:
    # If upstream's proxy stalls, it can drop a keepalive's response. It sends the next after a third of the TTL.
    pair.save("lease", r"lease (\w+) granted", pair.run("lease", "grant", "90"))
    pair.run("put", "leased", "x", "--lease={lease}")
    pair.run("lease", "timetolive", "{lease}", "--keys", "-w", "fields")
    pair.run("lease", "list")
    pair.run("lease", "keep-alive", "--once", "{lease}")
    pair.run("lease", "keep-alive", "--once", "1234")
    pair.run("lease", "revoke", "{lease}")
    pair.run("lease", "revoke", "{lease}")
    pair.run("get", "leased")
    pair.run("lease", "timetolive", "{lease}")


def test_watches_match_upstream_proxy(pair: ProxyPair) -> None:
    since = f"--rev={revision(pair) + 1}"
    jobs = pair.background("watch", "w", "--prefix", "--prev-kv", since)
    for number in range(20):
        pair.run("put", f"w{number % 3}", str(number), code=0)
    pair.finish(jobs, 3 * 3 + 17 * 4)
    pair.finish(pair.background("watch", "w0", since), 7 * 3)
    pair.run("compaction", str(revision(pair)), code=0)
    pair.run("watch", "w0", since, code=5)


def test_member_and_maintenance_commands_match_upstream_proxy(pair: ProxyPair) -> None:
    pair.run("member", "list")
    pair.run("member", "list", "-w", "json")
    pair.run("endpoint", "health", code=0)
    pair.run("alarm", "list")
    pair.run("defrag")
    pair.run("move-leader", "1234")
    pair.run("member", "add", "x", "--peer-urls=nonsense")
    pair.run("member", "remove", "1234")
    pair.run("member", "update", "1234", "--peer-urls=http://127.0.0.1:9")
    for side in pair.setups:
        saved = side.member.etcdctl("snapshot", "save", f"{side.member.owned}/saved")
        assert saved.returncode == 0, saved


def test_locks_and_elections_match_upstream_proxy(pair: ProxyPair) -> None:
    pair.run("lock", "l", "--ttl=10", "true", code=0)
    pair.finish(pair.background("elect", "e", "me"), 2)


def test_authentication_matches_upstream_proxy(pair: ProxyPair) -> None:
    root = ("--user=root:pw",)
    since = f"--rev={revision(pair) + 1}"
    pair.run("user", "add", "root:pw")
    pair.run("role", "add", "root")
    pair.run("user", "grant-role", "root", "root")
    pair.run("role", "add", "r")
    pair.run("role", "grant-permission", "r", "readwrite", "r", "s")
    pair.run("user", "add", "u:pw")
    pair.run("user", "grant-role", "u", "r")
    pair.run("auth", "enable")
    try:
        pair.run("put", "r1", "x")
        pair.run("put", "r1", "x", "--user=u:pw")
        pair.run("get", "r1", "--user=u:pw")
        pair.run("get", "a", "--user=u:pw")
        pair.run("get", "a", "--user=u:wrong")
        pair.run("user", "list", "--user=u:pw")
        pair.run("user", "list", *root)
        pair.run("role", "get", "r", *root)
        pair.finish(pair.background("watch", "r1", since, "--user=u:pw"), 3)
    finally:
        pair.run("auth", "disable", *root)


@pytest.mark.parametrize("namespace", ["", "--namespace=app/"])
def test_proxy_forwards_range_stream(namespace: str) -> None:
    with running("quorate") as member, BlockingClient(member.endpoint) as direct:
        for number in range(40):
            direct.put(f"app/k{number:02}", "v" * 1000)
        start = b"k" if namespace else b"app/k"
        request = pb.RangeRequest(key=start, range_end=start + b"z")
        args = (f"--endpoints={member.endpoint}", *namespace.split())
        with Proxy("quorate", "grpc-proxy", *args) as proxy, grpc.insecure_channel(proxy.endpoint) as channel:
            method = channel.unary_stream(
                RANGE_STREAM.decode(), pb.RangeRequest.SerializeToString, pb.RangeStreamResponse.FromString
            )
            messages = [each.range_response for each in method(request, timeout=30)]
            with pytest.raises(grpc.RpcError, match="key is not provided"):
                list(method(pb.RangeRequest(), timeout=30))
    assert [len(message.kvs) for message in messages] == [10, 20, 10]
    assert [kv.key for message in messages for kv in message.kvs] == [start + b"%02d" % number for number in range(40)]
    assert messages[-1].count == 40


def test_http_endpoints_match_upstream_proxy(pair: ProxyPair) -> None:
    for method, path in (
        ("GET", "/health"),
        ("POST", "/health"),
        ("GET", "/proxy/health"),
        ("GET", "/nowhere"),
        ("GET", "/version"),
    ):
        upstream, quorate = (http_request(side, path, method) for side in pair.setups)
        assert quorate == upstream, path
    for path in ("/metrics", "/proxy/metrics"):
        upstream, quorate = (http_request(side, path) for side in pair.setups)
        assert quorate[0] == upstream[0]
        assert quorate[1] == upstream[1]
    names = [sorted(line.split()[0] for line in text.splitlines() if line.startswith("etcd_grpc_proxy"))
             for _, _, text in (http_request(side, "/proxy/metrics") for side in pair.setups)]  # fmt: skip
    assert names[1] == names[0]
    assert len(names[0]) == 5
    assert "etcd_server_has_leader 1" in http_request(pair.quorate, "/metrics")[2]


def test_oversized_request_is_rejected_like_upstream_proxy(pair: ProxyPair) -> None:
    texts = []
    for side in pair.setups:
        with open(f"{side.member.owned}/large", "w") as file:
            file.write("x" * 1_600_000)
        with open(f"{side.member.owned}/large") as file:
            answer = side.member.etcdctl("put", "large", stdin=file.read())
        texts.append((answer.returncode, [line for line in answer.stderr.splitlines() if "Error" in line]))
    # Only part of the error is compared, because upstream's client library adds details of the call.
    assert [code for code, _ in texts] == [1, 1]
    assert all("message larger than max" in lines[0] and "vs. 1572864" in lines[0] for _, lines in texts), texts


@pytest.mark.tier("release")
def test_health_and_metrics_fail_when_member_is_down() -> None:
    both = ProxyPair()
    try:
        both.start()
        for side in both.setups:
            side.member.stop()
        answers = [http_request(side, path) for path in ("/health", "/metrics") for side in both.setups]
    finally:
        both.close()
    assert [answer[0] for answer in answers] == [503, 503, 500, 500]
    assert all(json.loads(body)["reason"].startswith("GET ERROR:") for _, _, body in answers[:2])
    assert answers[3] == answers[2]
