"""Cluster bootstrap by discovery: SRV records, a running cluster, or a v2 discovery service."""

import json
import os
import subprocess
import sys
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import trustme

from tests.e2e.cluster.discovery import DiscoveryCluster, extra_member, failed_start_log, srv_records
from tests.support.cluster import Cluster
from tests.support.fakes.dns_server import dns_server
from tests.support.oracle import ROOT, Member, running, upstream_binary
from tests.support.tiers import BOTH_KINDS

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


@contextmanager
def discovered_cluster(
    kinds: list[str], discovery: list[str], env: dict[str, str] | None = None
) -> Iterator[DiscoveryCluster]:
    made = DiscoveryCluster(kinds, discovery, env)
    try:
        made.start()
        yield made
    finally:
        made.close()


def assert_one_cluster(cluster: Cluster, size: int) -> None:
    """Assert that the members form one cluster, whose member list has their names and peer URLs."""
    listed = cluster.ctl_json(cluster.members[0], "member", "list")["members"]
    assert len(listed) == size
    assert {(member["name"], *member["peerURLs"]) for member in listed} == {
        (member.name, member.peer_url) for member in cluster.members
    }
    cluster.puts(cluster.members[0], ["a"])
    cluster.agree()


# Discovery with DNS SRV records


@pytest.mark.parametrize("suffix", ["", "blue"])
def test_cluster_bootstraps_from_srv_records(suffix: str) -> None:
    flags = ["--discovery-srv=quorate.test", *([f"--discovery-srv-name={suffix}"] if suffix else [])]
    made = DiscoveryCluster(["quorate"] * 3, flags)
    with dns_server(srv_records(made, f"-{suffix}" if suffix else "")) as server:
        for member in made.members:
            member.env = {"QUORATE_NAMESERVER": server.address}
            member.flags = [f"--initial-advertise-peer-urls=http://localhost:{member.peer_port}"]
        try:
            made.start()
            listed = made.ctl_json(made.members[0], "member", "list")["members"]
            # Compare only the peer URLs, because the other members may not have published their names yet.
            assert {tuple(member["peerURLs"]) for member in listed} == {
                (f"http://localhost:{member.peer_port}",) for member in made.members
            }
            made.puts(made.members[0], ["a"])
            made.agree()
        finally:
            made.close()


def can_unshare() -> bool:
    return subprocess.run(["unshare", "-rmn", "true"], check=False, capture_output=True).returncode == 0


@pytest.mark.skipif(not can_unshare(), reason="needs a network namespace to replace upstream etcd's DNS resolver")
def test_mixed_cluster_bootstraps_from_srv_records() -> None:
    # Skip the test here if upstream etcd is not built, because the subprocess below cannot skip a pytest test.
    upstream_binary("etcd")
    command = ["unshare", "-rmn", sys.executable, "-m", "tests.e2e.cluster.srv_in_namespace"]
    env = {**os.environ, "PYTHONPATH": os.pathsep.join((str(ROOT / "src"), str(ROOT)))}
    done = subprocess.run(command, cwd=ROOT, env=env, check=False, capture_output=True, text=True, timeout=90)
    assert done.returncode == 0, done.stderr[-4000:]


def test_start_fails_if_srv_records_do_not_list_the_member() -> None:
    flags = ["--discovery-srv=quorate.test"]
    records = {("_etcd-server._tcp.quorate.test", "SRV"): ["0 0 1 localhost."]}
    with ExitStack() as stack:
        server = stack.enter_context(dns_server(records))
        env = {"QUORATE_NAMESERVER": server.address}
        last = failed_start_log(extra_member("quorate", flags, stack, env))[-1]
        start = "error setting up initial cluster: "
        assert (last["level"], last["msg"]) == ("fatal", "discovery failed")
        assert last["error"] == f'{start}cannot find local etcd member "late" in SRV records'
        server.records = {}
        last = failed_start_log(extra_member("quorate", flags, stack, env))[-1]
        assert last["error"] == start + "\n".join(
            f"error querying DNS SRV records for _{name} lookup _{name}._tcp.quorate.test on {server.address}: "
            "no such host"
            for name in ("etcd-server-ssl", "etcd-server")
        )


def test_host_name_in_initial_cluster_must_resolve_to_advertised_peer_url() -> None:
    with dns_server({("m1.quorate.test", "A"): ["127.0.0.1"]}) as server, ExitStack() as stack:
        env = {"QUORATE_NAMESERVER": server.address}
        member = extra_member("quorate", [], stack, env)
        named = f"http://m1.quorate.test:{member.peer_port}"
        member.initial_cluster = f"late={named}"
        member.start()
        listed = json.loads(member.etcdctl("-w", "json", "member", "list").stdout)["members"]
        assert listed[0]["peerURLs"] == [named]
        other = extra_member("quorate", [], stack, env)
        named = f"http://m1.quorate.test:{member.peer_port}"
        other.initial_cluster = f"late={named}"
        assert failed_start_log(other)[-1]["error"] == (
            f"--initial-cluster has late={named} but missing from --initial-advertise-peer-urls={other.peer_url} "
            f'(resolved urls: "{other.peer_url}" != "{member.peer_url}")'
        )


# v3 discovery, which uses another etcd cluster as the registry


def v3_flags(service: Member, token: str, scheme: str = "http") -> list[str]:
    return [f"--discovery-token={token}", f"--discovery-endpoints={scheme}://{service.endpoint}"]


def set_size(service: Member, token: str, size: str, *flags: str) -> None:
    assert service.etcdctl(*flags, "put", f"/_etcd/registry/{token}/_config/size", size).returncode == 0


@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_cluster_bootstraps_with_v3_discovery_and_rejects_an_extra_member(kind: str) -> None:
    with running(kind) as service, ExitStack() as stack:
        set_size(service, "tok", "3")
        made = stack.enter_context(discovered_cluster(["quorate"] * 3, v3_flags(service, "tok")))
        assert_one_cluster(made, 3)
        registered = service.etcdctl("get", "--prefix", "/_etcd/registry/tok/members/").stdout.split()
        assert dict(zip(registered[::2], registered[1::2], strict=True)) == {
            f"/_etcd/registry/tok/members/{made.id_of(member)}": f"{member.name}={member.peer_url}"
            for member in made.members
        }
        # A bootstrapped member does not use discovery again, so it restarts even with an unknown token.
        member = made.members[0]
        member.kill()
        member.discovery = v3_flags(service, "gone")
        member.start()
        last = failed_start_log(extra_member("quorate", v3_flags(service, "tok"), stack))
        assert last[0]["msg"] == "failed to bootstrap; discovery token was already used"
        assert last[0]["error"] == "failed to join discovery cluster (discovery: cluster is full)"


def test_v3_discovery_fails_if_size_key_is_missing_or_invalid() -> None:
    with running("quorate") as service, ExitStack() as stack:
        flags = v3_flags(service, "tok")
        lines = failed_start_log(extra_member("quorate", flags, stack))
        assert lines[0]["error"] == "failed to join discovery cluster (discovery: size key not found)"
        assert lines[1]["msg"] == "do not reuse discovery token; generate a new one to bootstrap a cluster"
        set_size(service, "tok", "some")
        lines = failed_start_log(extra_member("quorate", flags, stack))
        assert lines[0]["error"] == "failed to join discovery cluster (discovery: size key is bad)"


def test_v3_discovery_works_with_tls_and_password_authentication(tmp_path: Path) -> None:
    issuer = trustme.CA()
    server_cert = issuer.issue_cert("127.0.0.1")
    ca, cert, key = (str(tmp_path / name) for name in ("ca", "cert", "key"))
    issuer.cert_pem.write_to_path(ca)
    server_cert.private_key_pem.write_to_path(key)
    server_cert.cert_chain_pems[0].write_to_path(cert)
    service = Member("upstream", flags=[f"--cert-file={cert}", f"--key-file={key}"])
    url = f"https://{service.endpoint}"
    service.flags += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
    with ExitStack() as stack:
        stack.callback(service.close)
        service.start(wait=False)
        tls = [f"--endpoints={url}", f"--cacert={ca}", "--command-timeout=20s"]
        set_size(service, "tok", "1", *tls)
        for words in (["user", "add", "root:secret"], ["user", "grant-role", "root", "root"], ["auth", "enable"]):
            done = service.etcdctl(*tls, *words)
            assert done.returncode == 0, done.stderr
        flags = [*v3_flags(service, "tok", "https"), f"--discovery-cacert={ca}"]
        made = stack.enter_context(
            discovered_cluster(["quorate"], [*flags, "--discovery-user=root", "--discovery-password=secret"])
        )
        assert_one_cluster(made, 1)


# v2 discovery, with etcd 3.5 as the discovery service


@pytest.fixture(scope="module")
def v2_service() -> Iterator[Member]:
    with running("3.5", flags=["--enable-v2"]) as service:
        yield service


def v2_url(service: Member, token: str, size: str) -> str:
    url = f"{service.url}/v2/keys/registry/{token}"
    if size:
        body = urllib.parse.urlencode({"value": size}).encode()
        urllib.request.urlopen(urllib.request.Request(f"{url}/_config/size", body, method="PUT"), timeout=5).close()
    return url


def test_mixed_cluster_bootstraps_with_v2_discovery(v2_service: Member) -> None:
    flags = [f"--discovery={v2_url(v2_service, 'mixed', '3')}"]
    with discovered_cluster(["quorate", "3.5", "quorate"], flags) as made:
        assert_one_cluster(made, 3)


def test_v2_discovery_errors_match_etcd_3_5(v2_service: Member) -> None:
    def logged_errors(kind: str, flags: list[str], stack: ExitStack) -> list[tuple[str, str, str]]:
        lines = failed_start_log(extra_member(kind, flags, stack))
        errors = [(line["level"], line["msg"], line.get("error", "")) for line in lines if line["level"] != "info"]
        return [each for each in errors if not each[1].startswith("--discovery is gone")]

    with ExitStack() as stack:
        flags = [f"--discovery={v2_url(v2_service, 'full', '1')}"]
        assert_one_cluster(stack.enter_context(discovered_cluster(["quorate"], flags)), 1)
        for token, size in (("full", ""), ("none", ""), ("bad", "some")):
            # One error message includes the discovery service's current index, which every write changes. Set up the
            # token only once, so that Quorate and etcd 3.5 log the same index.
            flags = [f"--discovery={v2_url(v2_service, token, size)}", "--discovery-fallback=exit"]
            assert logged_errors("quorate", flags, stack) == logged_errors("3.5", flags, stack)
