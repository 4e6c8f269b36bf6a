"""How the diagnostic commands reach members: endpoint selection, proxies, load balancers and TLS port probes."""

import asyncio
import json
import socket
import ssl
import subprocess
from datetime import timedelta
from itertools import repeat
from pathlib import Path

import pytest

from quorate.client import Client, EtcdError
from quorate.client.target import TlsOptions, parse_targets
from quorate.ops.doctor.checks import CHECKS, run_checks
from quorate.ops.keys.times import times_of
from quorate.ops.probe import cluster
from quorate.ops.probe.access import Access, find_endpoints
from quorate.ops.probe.cluster import fetch_state
from quorate.ops.probe.ports import PortProbe, probe_tls_port
from quorate.ops.probe.recorder import Recorder
from quorate.ops.probe.sampler import Sampler
from quorate.ops.probe.scrape import Scrape
from quorate.ops.probe.state import MemberState
from quorate.proto import rpc_pb2 as pb
from quorate.testing import EmbeddedMember
from quorate.tls.validity import Validity
from tests.e2e.ops.recording import settled
from tests.e2e.proxy.commands import Proxy
from tests.support.certificates import Authority
from tests.support.oracle import QUORATE, Member, environment, run, running
from tests.support.ports import free_port
from tests.support.tcp_proxy import load_balancer
from tests.support.tiers import BOTH_KINDS
from tests.support.tls_members import tls_cluster, tls_member

PAGE = Scrape(200, "OK", "<html>\nWelcome to nginx\n</html>\n", 0.0, ())


@pytest.mark.parametrize("served", [PAGE, ValueError("no HTTP"), ConnectionResetError(), ssl.SSLError("no protocol")])
def test_member_is_identified_by_its_status_response(
    served: Scrape | Exception, etcd: EmbeddedMember, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Identifying a member must not depend on /metrics, where a reverse proxy may serve a web page or an error."""

    async def scrape(*_: object) -> Scrape:
        if isinstance(served, Exception):
            raise served
        return served

    monkeypatch.setattr("quorate.ops.probe.scrape.scrape", scrape)

    async def work() -> None:
        poller = Sampler(Access([etcd.endpoint]), etcd.endpoint)
        await poller.ask()
        reading = poller.latest()
        assert (reading.error, reading.leader, reading.memory) == ("", reading.id, None)
        await poller.close()
        (member,) = (await fetch_state(Access([etcd.endpoint]))).members
        assert (member.error, member.metrics) == ("", None)
        assert member.metrics_text.startswith("# ")

    asyncio.run(work())


def test_statuses_are_fetched_again_before_they_are_compared(
    etcd: EmbeddedMember, monkeypatch: pytest.MonkeyPatch
) -> None:
    """While doctor waits for an unresponsive member to time out, the statuses of the other members become stale."""
    greet = cluster._greet

    async def greet_with_stale_status(clients: object, state: MemberState) -> None:
        await greet(clients, state)  # type: ignore[arg-type]
        state.status.raftAppliedIndex = 0

    monkeypatch.setattr(cluster, "_greet", greet_with_stale_status)
    (member,) = asyncio.run(fetch_state(Access([etcd.endpoint]))).members
    assert member.status.raftAppliedIndex == member.status.raftIndex > 0


def test_member_without_client_urls_is_queried_at_the_given_endpoint() -> None:
    listed = [pb.Member(ID=number, name=f"m{number}") for number in (1, 2)]
    found = asyncio.run(find_endpoints(Access(["http://10.0.0.1:2379"]), listed, {1: "http://10.0.0.1:2379"}))
    assert found == {1: "http://10.0.0.1:2379"}


def test_given_endpoint_is_preferred_to_the_advertised_url(etcd: EmbeddedMember) -> None:
    """The endpoint that the user gave is more reliable than the URL that the member advertises.

    From this host, the advertised URL may lead to a different etcd that has the same default member and cluster IDs.
    """

    async def work() -> None:
        async with Client(etcd.endpoint) as client:
            member_id = (await client.status()).header.member_id
        named, advertised = etcd.endpoint, etcd.endpoint.replace("127.0.0.1", "localhost")
        assert named != advertised
        listed = [pb.Member(ID=member_id, clientURLs=[advertised]), pb.Member(ID=2, clientURLs=["http://a:1"])]
        assert await find_endpoints(Access([named]), listed[:1], {member_id: named}) == {member_id: named}
        assert await find_endpoints(Access([named]), listed, {member_id: named}) == {member_id: named, 2: "http://a:1"}

    asyncio.run(work())


def test_advertised_url_that_accepts_connections_is_chosen() -> None:
    """A member may advertise several URLs, and the first may be unreachable from this host.

    Each URL is tested only with a TCP connection, so that the right URL is chosen even if the member hangs.
    """
    with socket.create_server(("127.0.0.1", 0)) as port:
        urls = [f"http://127.0.0.1:{number}" for number in (free_port(), port.getsockname()[1])]
        listed = [pb.Member(ID=1, name="m1", clientURLs=urls), pb.Member(ID=2, name="m2", clientURLs=["http://a:1"])]
        found = asyncio.run(find_endpoints(Access(["http://10.0.0.1:2379"]), listed, {}))
        assert found == {1: urls[1], 2: "http://a:1"}


@pytest.mark.parametrize("url", ["http://etcd-2..svc:2379", "http://127.0.0.1:99999", "http://localhost:99999"])
def test_invalid_advertised_url_is_skipped_or_reported(url: str, etcd: EmbeddedMember) -> None:
    """Members advertise their configured URLs even if those cannot be dialed."""

    async def work() -> None:
        listed = [pb.Member(ID=1, clientURLs=[url, etcd.endpoint]), pb.Member(ID=2, clientURLs=[f"{url}/"])]
        found = await find_endpoints(Access([etcd.endpoint.replace("127.0.0.1", "localhost")]), listed, {})
        assert found == {1: etcd.endpoint, 2: f"{url}/"}
        poller = Sampler(Access([url], timeout_s=0.1), url)
        await poller.ask()
        assert poller.latest().error.endswith(("no such host", "invalid port"))
        await poller.close()
        async with Client([url, etcd.endpoint]) as client:
            await client.status()
        async with Client(url, timeout_s=0.1) as client:
            with pytest.raises(EtcdError, match=r"no such host|invalid port"):
                await client.status()

    asyncio.run(work())


def test_https_url_is_preferred_when_credentials_are_sent() -> None:
    with socket.create_server(("127.0.0.1", 0)) as port:
        urls = [f"{scheme}://127.0.0.1:{port.getsockname()[1]}" for scheme in ("http", "https")]
        listed = [pb.Member(ID=1, clientURLs=urls)]
        for user, url in (("", urls[0]), ("root", urls[1])):
            access = Access(["https://10.0.0.1:2379"], user=user)
            assert asyncio.run(find_endpoints(access, listed, {})) == {1: url}


def test_shared_advertised_url_is_used_only_if_no_given_endpoint_is_left() -> None:
    """If all members advertise the same URL, an unresponsive member is assigned an unused endpoint from --endpoints.

    The member may respond at that endpoint later, whereas the shared URL may lead to any member.
    """
    listed = [pb.Member(ID=number, clientURLs=["http://shared:1"]) for number in (1, 2, 3)]
    access = Access(["http://a:1", "http://b:1", "http://c:1"])
    found = asyncio.run(find_endpoints(access, listed, {1: "http://c:1", 2: "http://b:1"}))
    assert found == {1: "http://c:1", 2: "http://b:1", 3: "http://a:1"}
    found = asyncio.run(find_endpoints(Access(["http://a:1"]), listed, {1: "http://a:1"}))
    assert found == {1: "http://a:1", 2: "http://shared:1", 3: "http://shared:1"}


@pytest.mark.tier("ci")
def test_two_addresses_of_one_member_are_not_reported_as_two_clusters(etcd: EmbeddedMember) -> None:
    state = asyncio.run(fetch_state(Access([etcd.endpoint, f"http://{etcd.endpoint.rpartition('/')[2]}/"])))
    (member,), (other,) = state.members, state.others
    assert member.endpoint != other.endpoint
    assert member.id == other.id
    assert other.metrics is not None
    assert "clusters-differ" not in [each.check for each in run_checks(state)]
    assert state.unknown == []


@pytest.mark.process
@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_tls_client_never_sends_credentials_in_plaintext(kind: str, tmp_path: Path) -> None:
    """The client connects through a load balancer that terminates TLS, but the member advertises a plaintext URL."""
    authority = Authority(tmp_path)
    server = authority.issue("server", "etcd")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(server.cert, server.key)
    context.set_alpn_protocols(["h2", "http/1.1"])
    port, seen = free_port(), bytearray()

    async def work(member: Member) -> None:
        backends = repeat(member)
        async with load_balancer(backends, port=port, seen=seen), load_balancer(backends, tls=context) as balanced:
            tls = TlsOptions(str(authority.cert))
            access = Access([f"https://127.0.0.1:{balanced}"], tls, user="root", password="secret")
            async with Recorder(access, interval_s=0.1) as recording:
                assert [each.error for each in (await settled(recording, 1)).members] == [""]
            assert [each.error for each in (await fetch_state(access)).members] == [""]
            # Poll the advertised plaintext URL, as the commands do for a member that is not listed in --endpoints.
            poller = Sampler(access, f"http://127.0.0.1:{port}")
            await poller.ask()
            assert poller.latest().error == "the endpoint has no TLS; refusing to send credentials in plaintext"
            await poller.close()
            async with access.client() as client:
                # No member has a timestamp for revision 1, so this lookup tries the advertised URL of every member.
                await times_of(client, [1])
        assert b"GET /metrics" in seen
        assert b"HTTP/2" not in seen

    with running(kind, flags=[f"--advertise-client-urls=http://127.0.0.1:{port}"]) as member:
        for args in (["user", "add", "root:secret"], ["user", "grant-role", "root", "root"], ["auth", "enable"]):
            assert member.etcdctl(*args).returncode == 0
        asyncio.run(asyncio.wait_for(work(member), 60))


@pytest.mark.parametrize(
    ("named", "found", "is_safe"),
    [
        (["127.0.0.1:1"], "http://10.0.0.1:2379", False),
        (["localhost:1", "unix:///etcd"], "http://10.0.0.1:2379", False),
        (["127.0.0.1:1"], "https://10.0.0.1:2379", True),
        (["127.0.0.1:1"], "http://localhost:2379", True),
        (["127.0.0.1:1", "10.0.0.2:2379"], "http://10.0.0.1:2379", True),
        (["https://127.0.0.1:1"], "http://localhost:2379", False),
    ],
)
def test_credentials_go_only_to_urls_as_secure_as_the_given_endpoints(
    named: list[str], found: str, is_safe: bool
) -> None:
    """A plaintext endpoint on localhost may be an encrypted tunnel.

    Such an endpoint therefore does not mean that the user accepts sending credentials to other hosts in plaintext.
    """
    for credentials in ({"user": "root"}, {"token": "a.b.c"}):
        if is_safe:
            Access(named, **credentials).client(found)
        else:
            with pytest.raises(EtcdError, match="refusing to send credentials in plaintext"):
                Access(named, **credentials).client(found)
    Access(named).client(found)


@pytest.mark.process
@pytest.mark.tier("release")
@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_doctor_history_and_top_work_through_a_grpc_proxy(kind: str) -> None:
    """In its member list, the gRPC proxy reports itself as the only member of the cluster."""
    with running("quorate") as member:
        for args in (("put", "a", "1"), ("del", "a"), ("put", "a", "2")):
            member.etcdctl(*args)
        args = (f"--endpoints={member.endpoint}", "--advertise-client-url=127.0.0.1:1")
        with Proxy(kind, "grpc-proxy", *args) as proxy:
            ctl = [*QUORATE, f"--endpoints={proxy.endpoint}"]
            found = run(*ctl, "doctor")
            assert found.stdout == (
                f"not checked: member list: {proxy.endpoint} is a gRPC proxy; add a member to --endpoints\n"
                "continuous backup: unknown (gRPC proxy)\n"
                "autopilot and automatic membership: unknown (gRPC proxy)\n"
                f"1 endpoint, {len(CHECKS)} checks: incomplete; see what was not checked above\n"
            )
            assert found.returncode == 0
            result = json.loads(run(*ctl, "history", "a", "-w", "json").stdout)
            assert [each["type"] for each in result["history"]] == ["PUT", "DELETE", "PUT"]
            assert result["searched_since"] == 0
            with subprocess.Popen([*ctl, "top"], stdout=subprocess.PIPE, text=True, env=environment()) as top:
                assert top.stdout is not None
                moment = json.loads(top.stdout.readline())
                top.terminate()
            (shown,) = moment["members"]
            assert (moment["leader"], moment["may_fail"], shown["error"]) == (shown["id"], None, "")


@pytest.mark.process
@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", ["quorate", "3.7"])
def test_port_is_open_if_no_certificate_is_required_from_clients(kind: str, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    server = authority.issue("server", "etcd")
    client = authority.issue("client", "client", uses=("client",))
    client_auth = [f"--trusted-ca-file={authority.cert}", "--client-cert-auth"]
    for flags, is_open in ((server.flags(), True), ([*server.flags(), *client_auth], False)):
        with tls_member(kind, authority, flags, client) as member:
            probe = asyncio.run(probe_tls_port(parse_targets([member.url], True)[0]))
            assert (probe.is_open, probe.certificate) == (is_open, Validity.of_file(server.cert))
            tls = TlsOptions(str(authority.cert), str(client.cert), str(client.key))
            (seen,) = asyncio.run(fetch_state(Access([member.url], tls))).members
            assert seen.is_open == is_open


@pytest.mark.process
@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", ["quorate", "3.7"])
def test_probe_reads_the_certificates_of_the_client_and_peer_ports(kind: str, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    client = authority.issue("client", "client", uses=("client",))
    server, peer = (authority.issue(name, "etcd", valid=timedelta(days=days)) for name, days in (("s", 20), ("p", 10)))
    flags = [*peer.flags("peer-"), f"--peer-trusted-ca-file={authority.cert}", "--peer-client-cert-auth"]
    with tls_cluster([kind], authority, server, client, flags) as made:
        tls = TlsOptions(str(authority.cert), str(client.cert), str(client.key))
        (seen,) = asyncio.run(fetch_state(Access([f"https://{made.members[0].endpoint}"], tls))).members
        assert seen.certificate == Validity.of_file(server.cert)
        assert seen.peer_port == PortProbe(Validity.of_file(peer.cert), is_open=False)


@pytest.mark.process
@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", ["quorate", "3.7"])
def test_doctor_reports_an_intermediate_ca_that_expires_before_its_leaf(kind: str, tmp_path: Path) -> None:
    root = Authority(tmp_path / "root", "root")
    middle = Authority(tmp_path / "middle", "middle", parent=root, valid=timedelta(hours=2))
    server, client = (middle.issue(name, "etcd", valid=timedelta(days=90), chain=True) for name in ("s", "c"))
    with tls_cluster([kind], root, server, client) as made:
        tls = TlsOptions(str(root.cert), str(client.cert), str(client.key))
        state = asyncio.run(fetch_state(Access([f"https://{made.members[0].endpoint}"], tls)))
    assert list(state.authorities) == ["CN=root"]
    found = {each.check: each.text for each in run_checks(state)}
    assert found["client-certificate"].startswith("the intermediate CA CN=middle of this client expires on ")
    assert found["member-certificate"].startswith(f"the intermediate CA CN=middle of {state.listed()[0].name} expires")


@pytest.mark.process
@pytest.mark.tier("ci")
def test_doctor_names_an_expired_peer_ca_and_an_expired_client_certificate(tmp_path: Path) -> None:
    authority, expired = Authority(tmp_path), timedelta(minutes=-1)
    server, client = authority.issue("server", "etcd"), authority.issue("client", "client")
    peers = Authority(tmp_path / "peers", "peers", valid=expired)
    flags = [*peers.issue("peer", "etcd").flags("peer-"), f"--peer-trusted-ca-file={peers.cert}"]
    with tls_cluster(["quorate"], authority, server, client, [*flags, f"--trusted-ca-file={authority.cert}"]) as made:
        url = f"https://{made.members[0].endpoint}"
        state = asyncio.run(
            fetch_state(Access([url], TlsOptions(str(authority.cert), str(client.cert), str(client.key))))
        )
        (found,) = [each for each in run_checks(state) if each.severity == "error"]
        name = state.listed()[0].name
        assert found.text.startswith(f"the certificate of the CA in --peer-trusted-ca-file of {name} expired on ")
        old = authority.issue("old", "client", valid=expired)
        tls = [f"--cacert={authority.cert}", f"--cert={old.cert}", f"--key={old.key}"]
        done = run(*QUORATE, f"--endpoints={url}", *tls, "--command-timeout=1s", "doctor")
    assert done.returncode == 2
    assert "Cause: the certificate of this client expired on " in done.stderr
