"""Mixed clusters of Quorate and upstream etcd with mutual TLS, and the rejection of unauthenticated peers."""

from collections.abc import Callable

import pytest

from tests.e2e.tls.clients import ADDRESSES
from tests.support.certificates import Authority, Pair
from tests.support.tls_members import TlsMember, client_context, served, tls_cluster
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("pki"))


@pytest.fixture(scope="module")
def server(authority: Authority) -> Pair:
    return authority.issue("server", "etcd")


@pytest.fixture(scope="module")
def client(authority: Authority) -> Pair:
    return authority.issue("client", "client", uses=("client",))


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    "kinds", [["upstream", "quorate", "quorate"], ["quorate", "upstream", "upstream"]], ids="-".join
)
def test_mixed_cluster_replicates_and_adds_member_over_mutual_tls(
    kinds: list[str], authority: Authority, server: Pair, client: Pair
) -> None:
    # Disable the strict reconfiguration check, which refuses `member add` until all members have been connected for 5
    # s.
    flags = ["--snapshot-count=50", "--strict-reconfig-check=false"]
    with tls_cluster(kinds, authority, server, client, flags) as cluster:
        cluster.leader()
        for number, member in enumerate(cluster.members):
            cluster.retry(member, "put", f"k{number}", member.name)
        for member in cluster.members:
            assert cluster.ctl(member, "get", "k", "--prefix", "--print-value-only").split() == ["m1", "m2", "m3"]
        leader = cluster.leader()
        for target in cluster.members:  # transfer leadership to each of the other members
            if target is not leader:
                cluster.retry(cluster.leader(), "move-leader", cluster.id_of(target))
                until(lambda: cluster.leader() is target)  # noqa: B023
                cluster.retry(target, "put", "leader", target.name)
        # A member that was stopped catches up over TLS.
        away = cluster.followers()[0]
        away.stop()
        cluster.leader()
        cluster.puts(cluster.running()[0], [f"away{number}" for number in range(70)])
        away.start()
        joined = cluster.join("quorate" if kinds[0] == "upstream" else "upstream")
        assert isinstance(joined, TlsMember)
        cluster.agree()
        for member in cluster.members:
            assert isinstance(member, TlsMember)
            assert not served(member.peer_port, client_context(authority)), "without a certificate"
            assert served(member.peer_port, client_context(authority, server))


def test_peer_cert_allowed_cn_rejects_other_names(authority: Authority, client: Pair) -> None:
    members = authority.issue("members", "member")
    flags = ["--peer-cert-allowed-cn=nobody,member"]
    with tls_cluster(["quorate", "upstream"], authority, members, client, []) as cluster:
        quorate = cluster.members[0]
        cluster.retry(quorate, "put", "a", "b")
        quorate.stop()
        quorate.flags = [*quorate.flags, *flags]
        quorate.start()
        cluster.retry(quorate, "put", "a", "c")
        assert isinstance(quorate, TlsMember)
        assert not served(quorate.peer_port, client_context(authority, client))
        # The restart may have rejected a connection too, whose handshake was in progress.
        until(has_rejected(quorate, "client certificate authentication failed"), why=quorate.log_tail)


def test_outgoing_peer_connections_use_peer_client_certificate(authority: Authority, client: Pair) -> None:
    # Issue one certificate that is valid only for servers and one that is valid only for clients. A member that used
    # the server certificate for an outgoing connection would be rejected by its peer.
    serving, dialing = authority.issue("serving", uses=("server",)), authority.issue("dialing", uses=("client",))
    own = [f"--peer-client-cert-file={dialing.cert}", f"--peer-client-key-file={dialing.key}"]
    with tls_cluster(["quorate", "quorate"], authority, serving, client, own) as cluster:
        cluster.leader()
        for member in cluster.members:
            cluster.retry(member, "put", member.name, "x")
        cluster.agree()


def test_peer_auto_tls_works_in_mixed_cluster(authority: Authority) -> None:
    first, second = (
        TlsMember(kind, authority, ["--peer-auto-tls"], f"m{at}", peers=True)
        for at, kind in enumerate(("upstream", "quorate"))
    )
    both = [first, second]
    server = authority.issue("auto")
    try:
        for member in both:
            member.initial_cluster = f"m0={first.peer_url},m1={second.peer_url}"
            member.flags += server.flags()
            member.start(wait=False)
        for member in both:
            member.wait_healthy()
            assert member.etcdctl("put", member.name, "x").returncode == 0
    finally:
        for member in both:
            member.close()


def test_peer_with_certificate_for_another_host_is_rejected(authority: Authority, client: Pair) -> None:
    """Both members log why the connection failed."""
    good, elsewhere = authority.issue("good"), authority.issue("elsewhere", hosts=["10.9.9.9"])
    with_tls = [
        f"--peer-trusted-ca-file={authority.cert}",
        *good.flags(),
        "--heartbeat-interval=20",
        "--election-timeout=100",
    ]
    one = TlsMember("quorate", authority, [*with_tls, *good.flags("peer-")], "m0", peers=True)
    two = TlsMember("quorate", authority, [*with_tls, *elsewhere.flags("peer-")], "m1", peers=True)
    both = [one, two]
    try:
        for member in both:
            member.initial_cluster = f"m0={one.peer_url},m1={two.peer_url}"
            member.start(wait=False)
        for member, problem in (
            (one, "x509: certificate is valid for 10.9.9.9, not 127.0.0.1"),
            (two, "remote error: tls: bad certificate"),
        ):
            until(has_rejected(member, problem), 30)
    finally:
        for member in both:
            member.close()


def has_rejected(member: TlsMember, problem: str) -> Callable[[], bool]:
    """Return a condition that is true once the member has logged a rejected peer connection with this error."""
    return lambda: problem in [line["error"] for line in member.log_lines("rejected connection on peer endpoint")]


def test_peer_address_is_checked_against_san_like_upstream(authority: Authority, server: Pair) -> None:
    flags = [*server.flags("peer-"), f"--peer-trusted-ca-file={authority.cert}", *server.flags()]
    logged: dict[str, list[str]] = {}
    members = [TlsMember(kind, authority, flags, peers=True) for kind in ("upstream", "quorate")]
    contexts = [
        client_context(authority, authority.issue(f"at{number}", hosts=hosts))
        for number, (hosts, _) in enumerate(ADDRESSES)
    ]
    try:
        for member in members:
            member.start()
            answers = [served(member.peer_port, context) for context in contexts]
            assert answers == [problem == "" for _, problem in ADDRESSES]
            lines = until(lambda: found if len(found := member.log_lines("rejected")) == answers.count(False) else [])  # noqa: B023
            # Strip the DNS error in parentheses, because it varies between runs.
            logged[member.kind] = [(line["error"] + " (").partition(" (")[0] for line in lines]
            logged[member.kind] += [str((line["ip-addresses"], line["dns-names"])) for line in lines]
    finally:
        for member in members:
            member.close()
    assert logged["quorate"] == logged["upstream"]
