"""Tests of --debug, and of the global etcdctl flags that need TLS, DNS SRV records or an unresponsive server."""

import json
import re
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.compat.etcdctl.comparison import ClientComparison, Job
from tests.support.certificates import Authority
from tests.support.fakes.dns_server import DnsServer
from tests.support.tls_members import TlsMember
from tests.support.waiting import pause, until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]
SHORT_TIMEOUT = "--command-timeout=600ms"


class TlsServers:
    """Servers with mutual TLS, and trusted and untrusted certificate files for clients."""

    def __init__(self, folder: Path) -> None:
        authority = Authority(folder)
        server, client = authority.issue("server"), authority.issue("client")
        untrusted = Authority(folder / "other", "other").issue("untrusted")
        self.files = {
            "ca": authority.cert, "cert": client.cert, "key": client.key, "other": folder / "other/other.pem",
            "badcert": untrusted.cert, "badkey": untrusted.key,
        }  # fmt: skip
        flags = [*server.flags(), "--client-cert-auth", f"--trusted-ca-file={authority.cert}"]
        self.clients = ClientComparison(
            make=lambda kind, more: TlsMember(kind, authority, flags=[*flags, *more], client=client)
        )


@pytest.fixture(scope="module")
def tls(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TlsServers]:
    servers = TlsServers(tmp_path_factory.mktemp("tls"))
    try:
        servers.clients.start()
        yield servers
    finally:
        servers.clients.close()


TLS = {
    "CA, certificate and key": ("--cacert=CA --cert=CERT --key=KEY", 0),
    "no dial timeout": ("--cacert=CA --cert=CERT --key=KEY --dial-timeout=0s", 0),
    "no client certificate": ("--cacert=CA", 1),
    "untrusted client certificate": ("--cacert=CA --cert=BADCERT --key=BADKEY", 1),
    "wrong CA": ("--cacert=OTHER --cert=CERT --key=KEY", 1),
    "no CA": ("--cert=CERT --key=KEY", 1),
    "no verification": ("--insecure-skip-tls-verify --cert=CERT --key=KEY", 0),
    "no verification, no certificate": ("--insecure-skip-tls-verify --insecure-transport=false", 1),
    "secure only": ("--insecure-transport=false", 1),
    "no TLS flags": ("", 1),
    "certificate without key": ("--cert=CERT", 128),
    "key without certificate": ("--key=KEY", 128),
    "mismatched key": ("--cert=CERT --key=BADKEY", 128),
    "no such file": ("--cacert=none.pem", 128),
    "no such pair": ("--cert=none.pem --key=none.pem", 128),
}


@pytest.mark.parametrize("name", TLS)
def test_tls_flag_combinations_match_upstream(tls: TlsServers, name: str) -> None:
    text, code = TLS[name]
    for word, path in tls.files.items():
        text = re.sub(rf"={word.upper()}\b", f"={path}", text)
    for scheme in ("", "https://"):
        # On a busy machine the timeout may expire before the handshake fails, so retry with longer timeouts.
        for limit in (SHORT_TIMEOUT, "--command-timeout=5s", "--command-timeout=30s"):
            words = [f"--endpoints={scheme}ENDPOINT", limit if code == 1 else "--dial-timeout=5s", *text.split()]
            found = tls.clients.run(*words, "put", "k", "v", endpoint=False, code=code)
            reasons = [re.findall(r'desc = \\"transport: ([^"]*)\\"', each.stderr) for each in found]
            if not any("timed out" in each[-1] for each in reasons if each):
                break
        if reasons[0] and "x509" in reasons[0][-1]:
            assert reasons[1][-1] == reasons[0][-1]
            assert reasons[2][-1] == reasons[0][-1]
    if code == 0:
        env = {}
        for word in text.split():
            flag, _, value = word[2:].partition("=")
            env["ETCDCTL_" + flag.upper().replace("-", "_")] = value or "true"
        tls.clients.run("get", "k", "--endpoints=https://ENDPOINT", endpoint=False, code=0, env=env)
        tls.clients.run("get", "k", "--endpoints=http://ENDPOINT", *words[1:], SHORT_TIMEOUT, endpoint=False, code=1)


def test_ca_file_without_certificates_is_rejected(tls: TlsServers) -> None:
    """The messages differ: upstream reports a parse error, and Quorate reports that there is no certificate."""
    for setup in tls.clients.setups:
        done = setup.run([f"--cacert={tls.files['key']}", "get", "k"])
        assert (done.code, done.stderr[:7]) == (128, "Error: ")


@pytest.mark.tier("release")
def test_v2_cluster_health_works_over_tls(tls: TlsServers) -> None:
    """Deployment scripts run `etcdctl --ca-file --cert-file --key-file --endpoints https://... cluster-health`."""
    files = {name: tls.files[name] for name in ("ca", "cert", "key")}
    flags = [word for name, path in files.items() for word in (f"--{name}-file", str(path))]
    for setup in tls.clients.setups[1:]:
        words = [*flags, "--endpoints", f"https://{setup.member.endpoint}", "--timeout=20s"]
        health = setup.run([*words, "cluster-health"], env={"ETCDCTL_API": "2"}, endpoint=False)
        pattern = (
            rf"member \w+ is healthy: got healthy result from https://{setup.member.endpoint}\ncluster is healthy\n"
        )
        assert re.fullmatch(pattern, health.stdout), health
        listed = setup.run([*words, "member", "list"], env={"ETCDCTL_API": "2"}, endpoint=False)
        assert listed.stdout.endswith(f"clientURLs=https://{setup.member.endpoint} isLeader=true\n")
        wrong = [*words[:1], str(tls.files["other"]), *words[2:-1], "cluster-health"]  # waits for the timeout
        refused = setup.run(wrong, env={"ETCDCTL_API": "2"}, endpoint=False)
        assert (refused.code, refused.stdout) == (4, "cluster may be unhealthy: failed to list members\n")
        assert (
            "error #0: tls: failed to verify certificate: x509: certificate signed by unknown authority\n"
            in refused.stderr
        )


@pytest.mark.tier("release")
def test_endpoints_are_discovered_from_srv_records(clients: ClientComparison) -> None:
    """Upstream's etcdctl cannot use the fake DNS server, so only a failed lookup is compared with it."""
    clients.run("put", "k", "v", code=0)
    for setup in clients.setups[1:]:
        port = setup.member.client_port
        records = {
            ("_etcd-client._tcp.a.test", "SRV"): [f"0 0 {port} localhost."],
            ("_etcd-client-east._tcp.a.test", "SRV"): [f"0 0 {port} localhost."],
            ("localhost", "A"): ["127.0.0.1"],
        }
        server = DnsServer(records)
        env = {"QUORATE_NAMESERVER": server.address}
        try:
            for words in (["--discovery-srv=a.test"], ["-d", "a.test"], ["-d=a.test", "--discovery-srv-name=east"]):
                words = [word.replace("-d=", "--discovery-srv=") for word in words]
                found = setup.run(["get", "k", *words], env=env, endpoint=False)
                assert found.stdout == "k\nv\n", found
            found = setup.run(["get", "k"], env={**env, "ETCDCTL_DISCOVERY_SRV": "a.test"}, endpoint=False)
            assert found.stdout == "k\nv\n"
            plain = ["get", "k", "--discovery-srv=a.test", "--insecure-discovery=false", SHORT_TIMEOUT]
            refused = setup.run([*plain, "--endpoints=127.0.0.1:1"], env=env, endpoint=False)
            assert refused.code == 1
            ignored = f'ignoring discovered insecure endpoint "http://localhost.:{port}"'
            assert refused.stderr.splitlines()[0] == ignored
            missing = setup.run(["get", "k", "-d", "b.test"], env=env, endpoint=False)
            assert missing.code == 1
            assert missing.stderr.startswith("Error: dns lookup errors: lookup _etcd-client-ssl._tcp.b.test on ")
            old = setup.run(
                ["--discovery-srv", "a.test", "--insecure-discovery", "member", "list"],
                env={**env, "ETCDCTL_API": "2"}, endpoint=False,
            )  # fmt: skip
            assert old.stdout.endswith("isLeader=true\n"), old
        finally:
            server.close()
    clients.run("get", "k", "--discovery-srv=nowhere.invalid", endpoint=False, code=1)


@pytest.mark.tier("release")  # This test is slow, because grpc-go waits at least 10 s between keepalive pings.
def test_watch_fails_over_from_unresponsive_server(clients: ClientComparison) -> None:
    """If the server does not answer a keepalive ping in time, the watch moves to the next endpoint."""
    other = clients.quorate
    setup = clients.quorate_on_upstream
    flags = ["--keepalive-time=1s", "--keepalive-timeout=1s"]
    words = ["watch", "silent", *flags]
    endpoints = f"--endpoints={setup.member.endpoint},{other.member.endpoint}"
    job = Job(setup, [endpoints, *words], False, None, endpoint=False)
    clients.jobs.append(job)
    until(setup.member.watchers)
    assert setup.member.process is not None
    pause(setup.member.process.pid)
    try:
        end_s = time.monotonic() + 40
        while not job.lines:
            assert time.monotonic() < end_s
            assert other.run(["put", "silent", "v"]).code == 0
            time.sleep(0.5)
        assert job.lines[0] == "PUT\n"
    finally:
        setup.member.process.send_signal(signal.SIGCONT)
        job.end(signal.SIGINT)


def test_debug_prints_effective_flag_values(clients: ClientComparison) -> None:
    env = {"ETCDCTL_DIAL_TIMEOUT": "90s", "ETCDCTL_HEX": "true"}
    found = clients.outcomes("get", "k", "--debug", "--user=u", "--password=p", env=env)
    shown = [
        [setup.normalize(line) for line in each.stderr.splitlines() if line.startswith("ETCDCTL_")]
        for setup, each in zip(clients.setups, found, strict=True)
    ]
    assert len(shown[0]) > 15
    shown[0][shown[0].index("ETCDCTL_PASSWORD=p")] = "ETCDCTL_PASSWORD=[redacted]"
    for lines in shown[1:]:
        assert lines == shown[0]


def test_environment_variable_that_conflicts_with_flag_is_fatal(clients: ClientComparison) -> None:
    for name, flag in (("ETCDCTL_HEX", "--hex"), ("ETCDCTL_WRITE_OUT", "-w=json"), ("ETCDCTL_USER", "--user=u:p")):
        found = clients.outcomes("get", "k", flag, env={name: ""})
        logged = [json.loads(each.stderr.splitlines()[0]) for each in found]
        for line in logged:
            line.pop("ts")
            line.pop("stacktrace", None)
            line["caller"] = line["caller"].partition(":")[0]
        assert logged[1:] == 2 * logged[:1]
        assert [each.code for each in found] == [1, 1, 1]
