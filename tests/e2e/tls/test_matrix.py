"""Quorate accepts the certificates that upstream etcd accepts, and rejects the others."""

import os
import socket
import socketserver
import ssl
import subprocess
import threading
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from quorate.base.tls_errors import go_error_text
from quorate.client.target import TlsOptions, parse_target
from quorate.interfaces import NullLog
from quorate.runtime.tls.contexts import ClientContext
from quorate.runtime.tls.info import TlsInfo
from quorate.tls import TlsError
from tests.e2e.tls.forge import pem
from tests.e2e.tls.matrix import Case, cases
from tests.support.certificates import Authority
from tests.support.oracle import upstream_release
from tests.support.tls_members import client_context, raw, tls_member
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

ACCEPTED = "accepted"
NO_CERTIFICATE = ("remote error: tls: certificate required", "remote error: tls: handshake failure")


def context_of(case: Case, folder: Path, protocol: int) -> ssl.SSLContext:
    """Return an SSL context that presents the test case's certificates, even invalid ones, and accepts any peer."""
    path = folder / f"{case.pki.number}.pem"
    path.write_bytes(b"".join(map(pem, case.sent)) + case.pki.leaf.key_pem())
    context = ssl.SSLContext(protocol)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    context.set_alpn_protocols(["h2"] if protocol == ssl.PROTOCOL_TLS_SERVER else [])
    context.load_cert_chain(path)
    return context


def presentable(role: str, folder: Path) -> list[tuple[Case, ssl.SSLContext]]:
    protocol = ssl.PROTOCOL_TLS_SERVER if role == "server" else ssl.PROTOCOL_TLS_CLIENT
    return [(case, context_of(case, folder, protocol)) for case in cases(role)]


def ca_file(folder: Path, trusted: list[bytes]) -> Path:
    (folder / "trusted.pem").write_bytes(b"".join(map(pem, trusted)))
    return folder / "trusted.pem"


def check_upstream(made: list[Case], upstream: list[str]) -> None:
    """Check that upstream etcd gives each case's expected result, and that enough cases are accepted and rejected."""
    results = [(case, result == ACCEPTED) for case, result in zip(made, upstream, strict=True)]
    assert [case.label for case, good in results if case.good not in (None, good)] == []
    rejected = sum(not good for _, good in results)
    print(f"{len(made)} cases, {rejected} rejected")
    assert len(made) >= 200
    assert len(made) / 2 <= rejected <= len(made) - 100


def check_same(made: list[Case], upstream: list[str], quorate: list[str]) -> None:
    both = zip(made, upstream, quorate, strict=True)
    # If upstream etcd does not support a certificate's algorithm, the client sends no certificate at all. Quorate must
    # also reject such a client, but may send a different TLS alert, so those rejections are not compared.
    both = [(case, a, b) for case, a, b in both if a not in NO_CERTIFICATE or b == ACCEPTED]
    differences = [f"{case.label}: upstream {a}, Quorate {b}" for case, a, b in both if a != b]
    assert not differences, "\n".join(differences)


def request(port: int, context: ssl.SSLContext) -> str:
    """Send a request over TLS. Return ACCEPTED, the text of the server's TLS alert, or "closed" if it sent no alert."""
    try:
        with context.wrap_socket(raw(port)) as sock:
            # Sending fails if the server has already rejected the client. The recv() below then reports the reason.
            with suppress(OSError):
                sock.sendall(b"GET /version HTTP/1.0\r\n\r\n")
            return ACCEPTED if sock.recv(100).startswith(b"HTTP/") else "closed"
    except (ssl.SSLError, ConnectionError) as error:
        return go_error_text(error) if "alert" in str(error) else "closed"


@pytest.mark.parametrize("kind", ["3.7", "quorate"])
def test_member_prefers_aes_128_unless_the_client_prefers_chacha20(tmp_path: Path, kind: str) -> None:
    authority = Authority(tmp_path)
    admin = authority.issue("admin")
    usual, without_aes_hardware = client_context(None, admin), client_context(None, admin)
    without_aes_hardware.maximum_version = ssl.TLSVersion.TLSv1_2  # Python cannot order the suites of TLS 1.3
    without_aes_hardware.set_ciphers("ECDHE+CHACHA20:ECDHE+AESGCM")
    with tls_member(kind, authority, authority.issue("server").flags(), admin) as member:
        for context, suite in ((usual, "TLS_AES_128_GCM_SHA256"), (without_aes_hardware, "CHACHA20")):
            with context.wrap_socket(raw(member.client_port)) as sock:
                assert suite in sock.cipher()[0]


@pytest.mark.tier("release")
def test_client_certificates_are_verified_like_upstream(tmp_path: Path) -> None:
    """Quorate and upstream etcd accept the same chains and send the same alerts, in TLS 1.2 and 1.3."""
    made, contexts = map(list, zip(*presentable("client", tmp_path), strict=True))
    authority = Authority(tmp_path)
    admin = authority.issue("admin")
    trusted = ca_file(tmp_path, [each for case in made for each in case.trusted])
    trusted.write_bytes(trusted.read_bytes() + authority.cert.read_bytes())
    crl = authority.revoke([serial for case in made for serial in case.pki.revoked if 0 < serial < 2**100])
    flags = [*authority.issue("server").flags(), f"--trusted-ca-file={trusted}", f"--client-crl-file={crl}"]
    with (
        tls_member("3.7", authority, flags, admin) as upstream,
        tls_member("quorate", authority, flags, admin) as quorate,
    ):
        for version in (ssl.TLSVersion.TLSv1_3, ssl.TLSVersion.TLSv1_2):
            for context in contexts:
                context.maximum_version = version
            expected = [request(upstream.client_port, context) for context in contexts]
            check_upstream(made, expected)
            check_same(made, expected, [request(quorate.client_port, context) for context in contexts])


class Servers:
    """Runs a TLS server for each test case, and records whether the client accepted the server's certificate.

    Unless a case's host is 127.0.0.1, the client connects through a shared HTTP CONNECT proxy. The port number in the
    CONNECT request is not a real port; it only tells the proxy which case to serve.
    """

    def __init__(self, pairs: list[tuple[Case, ssl.SSLContext]], stack: ExitStack) -> None:
        self.contexts: dict[int, ssl.SSLContext] = {}
        self.endpoints: list[str] = []
        self.results: dict[int, str] = {}
        self.proxy_port = stack.enter_context(self._listen())
        for case, context in pairs:
            port = stack.enter_context(self._listen()) if case.pki.host == "127.0.0.1" else case.pki.number
            self.contexts[port] = context
            self.endpoints.append(f"https://{case.pki.host}:{port}")

    @contextmanager
    def _listen(self):
        class Server(socketserver.ThreadingTCPServer):
            request_queue_size = 1024
            daemon_threads = True

        with Server(("127.0.0.1", 0), lambda sock, *_: self._serve(sock)) as server:
            threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
            yield server.server_address[1]
            server.shutdown()

    def _serve(self, sock: socket.socket) -> None:
        port = sock.getsockname()[1]
        with suppress(OSError, IndexError):
            if port == self.proxy_port:
                port = int(sock.recv(4096).split()[1].rpartition(b":")[2])
                sock.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            try:
                with self.contexts[port].wrap_socket(sock, server_side=True) as secured:
                    if secured.recv(3) == b"PRI":
                        self.results.setdefault(port, ACCEPTED)
                        while secured.recv(4096):  # hold the connection, so that the client does not dial again
                            pass
            except ssl.SSLError as error:
                # An EOF does not count as a rejection, because the client may just have timed out and will reconnect.
                if not isinstance(error, ssl.SSLEOFError):
                    self.results.setdefault(port, "rejected")


def ask_upstream_etcdctl(pairs: list[tuple[Case, ssl.SSLContext]], trusted: Path) -> list[str]:
    with ExitStack() as stack:
        servers = Servers(pairs, stack)
        env = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        env["HTTPS_PROXY"] = f"http://127.0.0.1:{servers.proxy_port}"
        words = [f"--cacert={trusted}", f"--endpoints={','.join(servers.endpoints)}", "--command-timeout=5m"]
        command = [upstream_release("3.7", "etcdctl"), *words, "--dial-timeout=5m", "endpoint", "health"]
        with subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
            try:
                until(lambda: len(servers.results) == len(pairs), 100)
            finally:
                process.kill()
        return [servers.results[port] for port in servers.contexts]


class Peer:
    """The server side of a TLS handshake that runs in memory, without sockets."""

    def __init__(self, context: ssl.SSLContext) -> None:
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.connection = context.wrap_bio(self.incoming, self.outgoing, server_side=True)

    def answer(self, data: bytes) -> bytes:
        self.incoming.write(data)
        with suppress(ssl.SSLWantReadError):
            self.connection.do_handshake()
        return self.outgoing.read()


def dial_as_client(context: ssl.SSLContext, host: str, peer: Peer) -> None:
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    connection = context.wrap_bio(incoming, outgoing, server_hostname=parse_target(f"{host}:1", True).full_host)
    for _ in range(3):
        with suppress(ssl.SSLWantReadError):
            return connection.do_handshake()
        incoming.write(peer.answer(outgoing.read()))
    raise AssertionError("the handshake does not end")


def dial_as_member(context: ClientContext, host: str, peer: Peer) -> None:
    session = context.engine().session(host)
    while not session.handshake():
        session.records.feed(peer.answer(session.records.output()))
    context.verify(session, host)


@pytest.mark.tier("release")
def test_server_certificates_are_verified_like_upstream(tmp_path: Path) -> None:
    """The client library and outgoing peer connections accept the same chains as upstream's etcdctl."""
    pairs = presentable("server", tmp_path)
    made = [case for case, _ in pairs]
    trusted = ca_file(tmp_path, [each for case in made for each in case.trusted])
    expected = ask_upstream_etcdctl(pairs, trusted)
    check_upstream(made, expected)
    member = ClientContext(TlsInfo(trusted_ca_file=str(trusted)), NullLog())
    for dial, context in (
        (dial_as_client, TlsOptions(str(trusted)).context()),
        (dial_as_client, member.blocking()),
        (dial_as_member, member),
    ):
        results = []
        for case, server in pairs:
            try:
                dial(context, case.pki.host, Peer(server))
                results.append(ACCEPTED)
            except ssl.SSLError, TlsError:
                results.append("rejected")
        check_same(made, expected, results)
