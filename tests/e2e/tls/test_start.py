"""Tests how a member handles its TLS settings at startup, mostly by comparison with upstream etcd.

This covers error messages, the certificates that auto TLS generates, and the permissions of directories and keys.
"""

import json
import re
import subprocess
import urllib.request
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID

from tests.support.certificates import Authority
from tests.support.internal_errors import check_output
from tests.support.oracle import (
    LONG_TIMEOUT_FLAGS,
    environment,
    quorate_command,
    quorate_path,
    start_process,
    upstream_binary,
)
from tests.support.ports import free_port
from tests.support.tiers import BOTH_KINDS
from tests.support.tls_members import TlsMember, client_context, https_get, served
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

CLIENTS = ["--listen-client-urls=https://CLIENT", "--advertise-client-urls=https://CLIENT"]
PEERS = [
    "--listen-peer-urls=https://PEER",
    "--initial-advertise-peer-urls=https://PEER",
    "--initial-cluster=default=https://PEER",
]
PAIR, PEER_PAIR = (
    ["--cert-file=D/s.pem", "--key-file=D/s-key.pem"],
    ["--peer-cert-file=D/s.pem", "--peer-key-file=D/s-key.pem"],
)

CASES: dict[str, list[str]] = {
    "no certificate": CLIENTS,
    "no files": [*CLIENTS, "--cert-file=/no/c", "--key-file=/no/k"],
    "no key": [*CLIENTS, "--cert-file=D/s.pem"],
    "no key file": [*CLIENTS, "--cert-file=D/s.pem", "--key-file=/no/k"],
    "encrypted key": [*CLIENTS, "--cert-file=D/enc.pem", "--key-file=D/enc-key.pem"],
    "another key": [*CLIENTS, "--cert-file=D/s.pem", "--key-file=D/o-key.pem"],
    "a key of another type": [*CLIENTS, "--cert-file=D/s.pem", "--key-file=D/rsa-key.pem"],
    "junk": [*CLIENTS, "--cert-file=D/junk", "--key-file=D/o-key.pem"],
    "junk key": [*CLIENTS, "--cert-file=D/s.pem", "--key-file=D/junk"],
    "swapped": [*CLIENTS, "--cert-file=D/s-key.pem", "--key-file=D/s.pem"],
    "certificate as key": [*CLIENTS, "--cert-file=D/s.pem", "--key-file=D/o.pem"],
    "no CA file": [*CLIENTS, *PAIR, "--trusted-ca-file=/no/ca"],
    "cipher": ["--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,FOO"],
    "peer TLS without certificate": PEERS,
    "peer TLS without files": [*PEERS, "--peer-cert-file=/no/c", "--peer-key-file=/no/k"],
    "peer TLS without files, in plain text": ["--peer-cert-file=/no/c", "--peer-key-file=/no/k"],
    "peer TLS without key": [*PEERS, "--peer-cert-file=/no/c"],
    "peer key only": [*PEERS, "--peer-key-file=/no/c"],
    "peer TLS without CA file": [*PEERS, *PEER_PAIR, "--peer-trusted-ca-file=/no/ca"],
    "metrics without files": ["--listen-metrics-urls=https://METRICS", "--cert-file=/no/c", "--key-file=/no/k"],
    "no validity": ["--auto-tls", "--self-signed-cert-validity=0"],
    "no validity for peers": ["--peer-auto-tls", "--self-signed-cert-validity=0"],
    "junk validity": ["--auto-tls", "--self-signed-cert-validity=-1"],
}


@pytest.fixture(scope="module")
def pki(tmp_path_factory: pytest.TempPathFactory) -> Path:
    authority = Authority(tmp_path_factory.mktemp("pki"))
    authority.issue("s", "etcd")
    authority.issue("o")
    authority.issue("rsa", key="rsa")
    authority.issue("enc", form="encrypted")
    (authority.folder / "junk").write_text("junk")
    return authority.folder


def run(
    kind: str, flags: list[str], pki: Path, folder: Path, files: Sequence[Path] = ()
) -> tuple[int | None, list[dict[str, Any]]]:
    """Run a server until it exits, or serves clients and has written `files`.

    Return its exit status (None if serving) and its log lines.
    """
    folder.mkdir(mode=0o700, exist_ok=True)
    ports = {name: f"127.0.0.1:{free_port()}" for name in ("CLIENT", "PEER", "METRICS")}
    given = " ".join(flags)
    if "listen-client-urls" not in given:
        flags = ["--listen-client-urls=http://CLIENT", "--advertise-client-urls=http://CLIENT", *flags]
    if "listen-peer-urls" not in given:
        flags = [*[flag.replace("https", "http") for flag in PEERS], *flags]
    args = [f"--data-dir={folder}/data", "--heartbeat-interval=10", "--election-timeout=100", *flags]
    for name, address in ports.items():
        args = [word.replace(name, address) for word in args]
    command = [upstream_binary("etcd")] if kind == "upstream" else quorate_command()
    env = environment({"PYTHONPATH": quorate_path()})
    args = [word.replace("=D/", f"={pki}/") for word in args]
    log = folder / "log"
    with open(log, "wb") as file:
        process = start_process([*command, *args], env, folder, file, file)
    try:
        until(lambda: process.poll() is not None or "serving client traffic" in log.read_text(), 40)
        until(lambda: all(path.exists() for path in files), why=log.read_text)
        status = process.poll()
    finally:
        process.kill()
        check_output("the member", log.read_text(), process.wait())
    text = log.read_text().replace(str(pki), "D").replace(str(folder), "T")
    for name, address in ports.items():
        text = text.replace(address, name)
    return status, [json.loads(line) for line in text.splitlines() if line.startswith("{")]


def fatal_errors(found: tuple[int | None, list[dict[str, Any]]]) -> tuple[int | None, list[tuple[str, str]]]:
    """Return the exit status, and the message and error of each fatal log line."""
    status, lines = found
    return status, [(line["msg"], line.get("error", "")) for line in lines if line["level"] == "fatal"]


def test_invalid_tls_flags_fail_startup_with_upstream_errors(pki: Path, tmp_path: Path) -> None:
    jobs = [(kind, name) for name in CASES for kind in ("upstream", "quorate")]
    with ThreadPoolExecutor(3) as pool:
        results = pool.map(lambda job: fatal_errors(run(job[0], CASES[job[1]], pki, tmp_path / "-".join(job))), jobs)
        found = dict(zip(jobs, results, strict=True))
    for name in CASES:
        status, errors = found["upstream", name]
        # Go 1.27 appends a cause that the released etcd, built with Go 1.26, does not print.
        errors = [(message, re.sub(r"(?<=failed to parse private key): .*", "", error)) for message, error in errors]
        assert found["quorate", name] == (status, errors), name
        assert found["quorate", name][0] != 0, name


def test_conflicting_or_incomplete_tls_flags_fail_startup(pki: Path, tmp_path: Path) -> None:
    both = [*PEERS, *PEER_PAIR, "--peer-cert-allowed-cn=a,b", "--peer-cert-allowed-hostname=c"]
    text = 'AllowedCNs and AllowedHostnames are mutually exclusive (cns=["a" "b"], hostnames=["c"])'
    assert fatal_errors(run("quorate", both, pki, tmp_path / "a")) == (1, [("discovery failed", text)])
    text = "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
    metrics = ["--listen-metrics-urls=https://METRICS"]
    assert fatal_errors(run("quorate", metrics, pki, tmp_path / "b")) == (1, [("discovery failed", text)])
    half = [*CLIENTS, *PAIR, "--client-cert-file=D/o.pem"]
    text = "ClientKeyFile and ClientCertFile must both be present or both absent: key: , cert: D/o.pem]"
    assert fatal_errors(run("quorate", half, pki, tmp_path / "c")) == (1, [("listener failed", text)])
    http2 = [*CLIENTS, *PAIR, "--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA"]
    status, lines = fatal_errors(run("quorate", http2, pki, tmp_path / "d"))
    assert status == 1
    assert lines[0][1].startswith("http2: TLSConfig.CipherSuites is missing an HTTP/2-required AES_128_GCM_SHA256")


def test_tls_files_for_http_urls_are_ignored_with_warning(pki: Path, tmp_path: Path) -> None:
    flags = [*PAIR, "--client-cert-auth", *PEER_PAIR, "--peer-client-cert-auth", "--auto-tls", "--peer-auto-tls"]

    def logged(kind: str) -> list[tuple[str, str]]:
        _, lines = run(kind, flags, pki, tmp_path / kind)
        wanted = ("ignor", "starting with")
        return [
            (line["msg"], line.get("tls-info", "")) for line in lines if any(word in line["msg"] for word in wanted)
        ]

    upstream = logged("upstream")
    assert logged("quorate") == upstream
    assert len(upstream) == 8


def test_directory_and_file_permissions_match_upstream(pki: Path, tmp_path: Path) -> None:
    found = {}
    for kind in ("upstream", "quorate"):
        data = tmp_path / kind / "data"
        flags = ["--auto-tls", "--peer-auto-tls", "--listen-metrics-urls=https://METRICS"]
        flags += [flag.replace("http://", "https://") for flag in (*CLIENTS, *PEERS)]
        run(kind, flags, pki, tmp_path / kind, [data / "member/snap/history"] if kind == "quorate" else [])
        modes = {}
        for path in sorted(data.rglob("*")):
            name = path.relative_to(data).as_posix()
            if not name.endswith((".tmp", ".snap")):
                modes[name] = oct(path.stat().st_mode)
        modes["."] = oct(data.stat().st_mode)
        found[kind] = modes
        assert modes["fixtures/client/key.pem"].endswith("600"), kind
    assert found["quorate"] == found["upstream"] | {
        f"member/snap/{name}": "0o100600" for name in ("history", "founded")
    }


def test_world_readable_data_directories_log_warning(pki: Path, tmp_path: Path) -> None:
    logged = {}
    for kind in ("upstream", "quorate"):
        for path in ("", "data", "data/member", "data/member/snap"):
            (tmp_path / kind / path).mkdir(mode=0o755)
        status, lines = run(kind, [], pki, tmp_path / kind)
        assert status is None
        logged[kind] = [line["error"] for line in lines if line["msg"] == "check file permission"]
    assert sum('"T/data/member"' in text for text in logged["quorate"]) == 1
    assert logged["quorate"] == logged["upstream"]
    assert all('"drwxr-xr-x"' in text for text in logged["quorate"])


def test_auto_tls_generates_certificates_like_upstream(tmp_path: Path) -> None:
    authority = Authority(tmp_path / "pki")
    certificates = {}
    for kind in ("upstream", "quorate"):
        member = TlsMember(
            kind, authority, ["--auto-tls", "--peer-auto-tls", "--self-signed-cert-validity=2"], peers=True
        )
        unverified = client_context(None)
        try:
            for _ in range(2):
                member.start(wait=False)
                until(lambda: served(member.client_port, unverified), 30)  # noqa: B023
                assert https_get(member.client_port, "/health", unverified)[0] == 200
                member.stop()
            made = []
            for name in ("client", "peer"):
                folder = Path(member.data_dir) / "fixtures" / name
                certificate = x509.load_pem_x509_certificate((folder / "cert.pem").read_bytes())
                key = load_pem_private_key((folder / "key.pem").read_bytes(), None)
                assert isinstance(key, ec.EllipticCurvePrivateKey)
                assert key.curve.name == "secp521r1"
                assert b"BEGIN EC PRIVATE KEY" in (folder / "key.pem").read_bytes()
                assert (certificate.not_valid_after_utc - certificate.not_valid_before_utc).days == 730
                sans = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
                uses = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
                assert list(uses) == [ExtendedKeyUsageOID.SERVER_AUTH]
                made.append((certificate.subject, certificate.issuer, list(sans), certificate.signature_algorithm_oid))
            certificates[kind] = made
            assert len(member.log_lines("automatically generate certificates")) == 2
            assert len(member.log_lines("created key file")) == 2
        finally:
            member.close()
    assert certificates["quorate"] == certificates["upstream"]


@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_http_and_https_may_have_the_same_port(kind: str, tmp_path: Path) -> None:
    authority = Authority(tmp_path / "pki")
    member = TlsMember(kind, authority, authority.issue("server", "m").flags())
    member.flags.append(f"--listen-client-urls=https://{member.endpoint},http://{member.endpoint}")
    try:
        member.start()
        plain = [
            upstream_binary("etcdctl"),
            f"--endpoints=http://{member.endpoint}",
            *LONG_TIMEOUT_FLAGS,
            "put",
            "k",
            "v",
        ]
        done = subprocess.run(plain, capture_output=True, text=True, timeout=30, check=False)
        assert (done.stdout, done.stderr) == ("OK\n", "")
        assert member.etcdctl("get", "k", "--print-value-only").stdout == "v\n"
        with urllib.request.urlopen(f"http://{member.endpoint}/version", timeout=10) as answer:
            assert answer.status == 200
    finally:
        member.close()
