"""Runs etcdctl's auth commands over mutual TLS, and checks that Quorate and upstream etcd give the same output.

The tests cover clusters of one and three members, users that are identified by their client certificate, and passwords
that are typed at a prompt. The server logs must not contain any secret.
"""

import os
import pty
import re
import select
import subprocess
import termios
import time

import pytest

from tests.support.certificates import Authority, Pair
from tests.support.cluster import Cluster
from tests.support.oracle import upstream_binary
from tests.support.tls_members import TlsMember, client_context, tls_cluster, tls_member

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

PASSWORD = "Tr0ub4dor-of-root"
COMMON_NAME_CASES: list[tuple[str, list[str]]] = [
    # Each case has the client certificate's CommonName and the etcdctl arguments.
    ("root", ["user", "list"]),
    ("root", ["get", "", "--prefix", "--keys-only"]),
    ("alice", ["put", "app/1", "v"]),
    ("alice", ["get", "app/", "--prefix", "--keys-only"]),
    ("alice", ["get", "other"]),
    ("alice", ["user", "list"]),
    ("alice", ["member", "list"]),
    ("alice", ["--user=root:pw", "user", "list"]),
    ("alice", ["--user=root:wrong", "user", "list"]),
    ("ghost", ["get", "app/1"]),
    ("", ["get", "app/1"]),
    ("", ["--user=root:pw", "get", "app/1"]),
]


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("pki"))


@pytest.fixture(scope="module")
def client_pairs(authority: Authority) -> dict[str, Pair]:
    return {name: authority.issue(f"client-{name}", name) for name in ("root", "alice", "ghost", "")}


@pytest.fixture(scope="module")
def server(authority: Authority) -> Pair:
    return authority.issue("server", "etcd")


def mutual_tls_flags(authority: Authority, server: Pair) -> list[str]:
    return [*server.flags(), f"--trusted-ca-file={authority.cert}", "--client-cert-auth", "--bcrypt-cost=4"]


def without_warnings(text: str) -> str:
    return "\n".join(line for line in text.splitlines() if not line.startswith("{"))


def test_common_name_authentication_matches_upstream(
    authority: Authority, server: Pair, client_pairs: dict[str, Pair]
) -> None:
    found = {}
    for kind in ("upstream", "quorate"):
        with tls_member(kind, authority, mutual_tls_flags(authority, server), client_pairs["root"]) as member:
            for args in (
                ["user", "add", "root:pw"],
                ["user", "grant-role", "root", "root"],
                ["user", "add", "alice", "--no-password"],
                ["role", "add", "app"],
                ["role", "grant-permission", "app", "--prefix=true", "readwrite", "app/"],
                ["user", "grant-role", "alice", "app"],
                ["auth", "enable"],
            ):
                done = member.etcdctl(*args)
                assert done.returncode == 0, (kind, args, done.stderr)
            answers = []
            for name, args in COMMON_NAME_CASES:
                member.client = client_pairs[name]
                done = member.etcdctl(*args, timeout=20)
                shown = done.stdout if "member" not in args else ""
                answers.append((name, args, done.returncode, shown, without_warnings(done.stderr)))
            found[kind] = answers
            status, text = gateway(member, client_context(authority, client_pairs["alice"]))
            assert status == 400
            assert (
                text
                == b"CommonName of client sending a request against gateway will be ignored and not used as expected\n"
            )
            assert gateway(member, client_context(authority, client_pairs[""]))[0] == 200
    for upstream, quorate in zip(found["upstream"], found["quorate"], strict=True):
        assert quorate == upstream
    codes = [code for _, _, code, _, _ in found["quorate"]]
    assert codes == [0, 0, 0, 0, 1, 1, 0, 0, 2, 1, 1, 0]


def gateway(member: TlsMember, context: object) -> tuple[int, bytes]:
    import http.client

    connection = http.client.HTTPSConnection("127.0.0.1", member.client_port, timeout=10, context=context)  # type: ignore[arg-type]
    try:
        connection.request("POST", "/v3/auth/authenticate", b'{"name":"root","password":"pw"}')
        answer = connection.getresponse()
        return answer.status, answer.read()
    finally:
        connection.close()


def etcdctl_in_terminal(member: TlsMember, args: list[str], answers: list[str]) -> tuple[int, str]:
    """Run upstream etcdctl in a terminal, and type an answer at each prompt. Return its exit status and output."""
    main, side = pty.openpty()
    command = [upstream_binary("etcdctl"), f"--endpoints={member.endpoint}", *member.etcdctl_tls_flags, *args]
    process = subprocess.Popen(command, stdin=side, stdout=side, stderr=side, close_fds=True, start_new_session=True)
    os.close(side)
    shown, asked, end = "", 0, time.monotonic() + 30
    try:
        while time.monotonic() < end:
            if select.select([main], [], [], 0.01)[0]:
                try:
                    data = os.read(main, 4096)
                except OSError:
                    break
                if not data:
                    break
                shown += data.decode()
            hidden = not termios.tcgetattr(main)[3] & termios.ECHO
            if hidden and shown.count(": ") > asked and asked < len(answers) and shown.endswith(": "):
                os.write(main, answers[asked].encode() + b"\n")
                asked += 1
        status = process.wait(10)
    finally:
        os.close(main)
        if process.poll() is None:
            process.kill()
            process.wait()
    return status, shown.replace("\r", "")


SCRIPT: list[tuple[list[str], list[str]]] = [
    (["get", "/", "--prefix", "--keys-only"], []),
    (["user", "add", "root"], [PASSWORD, PASSWORD]),
    (["user", "add", "root2"], [PASSWORD, "mistyped-password"]),
    (["user", "grant-role", "root", "root"], []),
    (["role", "add", "app"], []),
    (["role", "grant-permission", "app", "--prefix=true", "readwrite", "/app/"], []),
    (["user", "add", "dev"], ["dev-password", "dev-password"]),
    (["user", "grant-role", "dev", "app"], []),
    (["auth", "enable"], []),
    (["--user", "root", "user", "list"], [PASSWORD]),
    (["--user", "root", "user", "list"], ["wrong-password"]),
    (["--user=dev:dev-password", "put", "/app/1", "v"], []),
    (["--user=dev:dev-password", "get", "/", "--prefix", "--keys-only"], []),
    (["--user=dev:dev-password", "get", "/app/", "--prefix", "--keys-only"], []),
    (["--user=dev:dev-password", "user", "list"], []),
    (["--user", "root", "user", "passwd", "dev"], ["new-password", "new-password", PASSWORD]),
    (["--user=dev:dev-password", "get", "/app/1"], []),
    (["--user=dev:new-password", "get", "/app/1"], []),
    (["get", "/app/1"], []),
]
SECRETS = (PASSWORD, "wrong-password", "dev-password", "new-password", "mistyped-password", "$2a$", "$2b$")


def run_script(cluster: Cluster) -> list[tuple[list[str], int, str]]:
    """Run the script's etcdctl commands, sending each command to the next member in turn."""
    lines = []
    for number, (args, answers) in enumerate(SCRIPT):
        member = cluster.members[number % len(cluster.members)]
        assert isinstance(member, TlsMember)
        status, shown = etcdctl_in_terminal(member, args, answers)
        lines.append((args, status, without_warnings(shown)))
    return lines


@pytest.mark.tier("release")
@pytest.mark.parametrize("count", [1, 3])
def test_auth_setup_over_tls_matches_upstream_and_logs_no_secrets(
    count: int, authority: Authority, server: Pair, client_pairs: dict[str, Pair]
) -> None:
    shown = {}
    for kind, more in (("upstream", []), ("quorate", ["--log-level=debug"])):
        with tls_cluster([kind] * count, authority, server, client_pairs[""], ["--bcrypt-cost=4", *more]) as cluster:
            cluster.leader()
            shown[kind] = run_script(cluster)
            for member in cluster.members:
                log = member.log()
                for secret in SECRETS:
                    assert secret not in log, (kind, secret)
                assert not re.search(r"\b[A-Za-z]{16}\.[0-9]+", log), "the log contains an auth token"
                assert "PRIVATE KEY" not in log
    for upstream, quorate in zip(shown["upstream"], shown["quorate"], strict=True):
        assert quorate == upstream
    assert [status for _, status, _ in shown["quorate"]] == [0, 0, 128, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1, 0, 1, 0, 2, 0, 1]
