"""Tests which TLS clients a member accepts, and what the member logs when it rejects a client."""

import contextlib
import http.client
import os
import random
import re
import shutil
import socket
import ssl
import threading
import time
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.bindings.openssl.binding import Binding
from cryptography.hazmat.primitives.serialization import Encoding
from OpenSSL import SSL

from quorate.base.dns import Names
from quorate.runtime.tls import contexts, records, serve
from quorate.runtime.tls.info import TlsInfo
from quorate.sched import limits
from tests.e2e.tls.clients import ADDRESSES, ResumingClient, info
from tests.support.certificates import Authority, Pair
from tests.support.tls_members import client_context, embedded, https_get, lines_of, raw, served
from tests.support.waiting import until

CLIENTS = "rejected connection on client endpoint"
PEERS = "rejected connection on peer endpoint"


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path / "pki")


def only(lines: list[dict[str, Any]]) -> tuple[str, str, str]:
    (line,) = lines
    return line["level"], line["msg"], line["error"]


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion.TLSv1_1 is deprecated")
def test_invalid_tls_clients_are_rejected_and_reason_is_logged(authority: Authority, tmp_path: Path) -> None:
    other_ca = Authority(tmp_path / "other", "other")
    server, good = authority.issue("server"), authority.issue("good", "someone")
    bad = [
        (None, "tls: client didn't provide a certificate"),
        (other_ca.issue("x"), "tls: failed to verify certificate: x509: certificate signed by unknown authority"),
        (
            old := authority.issue("old", valid=timedelta(days=-1)),
            "tls: failed to verify certificate: x509: certificate has expired or is not yet valid: "
            f"current time NOW is after {old.certificate.not_valid_after_utc:%Y-%m-%dT%H:%M:%SZ}",
        ),
        (
            authority.issue("servers", uses=("server",)),
            "tls: failed to verify certificate: x509: certificate specifies an incompatible key usage",
        ),
    ]
    with embedded(tmp_path, info(server, authority, client_cert_auth=True)) as member:
        context = client_context(authority, good)
        assert https_get(member.client_port, "/version", context)[0] == 200
        for number, (pair, text) in enumerate(bad, 1):
            assert not served(member.client_port, client_context(authority, pair))
            line = member.rejected(number)[-1]
            error = re.sub(r"current time \S+", "current time NOW", line["error"])
            assert (line["level"], line["msg"], error, line["server-name"]) == ("warn", CLIENTS, text, "")
        with pytest.raises(ssl.SSLError):
            https_get(member.client_port, "/version", client_context(other_ca, good), "localhost")
        line = member.rejected(5)[-1]
        assert line["error"] == "remote error: tls: unknown certificate authority"
        assert line["server-name"] == "localhost"
        old = client_context(authority, good)
        old.minimum_version = old.maximum_version = ssl.TLSVersion.TLSv1_1
        old.set_ciphers("ALL:@SECLEVEL=0")
        assert not served(member.client_port, old)
        assert member.rejected(6)[-1]["error"] == "tls: client offered only unsupported versions"
        with raw(member.client_port) as sock:
            sock.sendall(b"GET / HTTP/1.1\r\n\r\n")
            assert sock.recv(100) == b""
        assert member.rejected(7)[-1]["error"] == "tls: first record does not look like a TLS handshake"
        with raw(member.client_port) as sock:
            sock.sendall(b"\x16\x03\x01\x02")
        line = member.rejected(8)[-1]
        assert (line["level"], line["error"]) == ("debug", "EOF")
        assert served(member.client_port, context)


def test_min_and_max_tls_versions_are_enforced(authority: Authority, tmp_path: Path) -> None:
    server = authority.issue("server")
    both = (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)
    for lowest, highest, expected in (("TLS1.2", "", both), ("TLS1.3", "", both[1:]), ("TLS1.2", "TLS1.2", both[:1])):
        folder = tmp_path / f"{lowest}{highest}"
        folder.mkdir()
        with embedded(folder, info(server, min_version=lowest, max_version=highest)) as member:
            for version in both:
                context = client_context(authority)
                context.minimum_version = context.maximum_version = version
                assert served(member.client_port, context) is (version in expected)


def test_only_configured_cipher_suites_are_accepted(authority: Authority, tmp_path: Path) -> None:
    server = authority.issue("server")
    wanted = ["TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"]
    with embedded(tmp_path, info(server, cipher_suites=wanted, max_version="TLS1.2")) as member:
        context = client_context(authority)
        context.set_ciphers("ECDHE-ECDSA-AES128-GCM-SHA256")
        assert served(member.client_port, context)
        context.set_ciphers("ECDHE-ECDSA-AES256-GCM-SHA384")
        assert not served(member.client_port, context)
        assert only(member.rejected())[2] == "tls: no cipher suite supported by both client and server"


def test_alpn_prefers_h2_and_falls_back_to_http1(authority: Authority, tmp_path: Path) -> None:
    server = authority.issue("server")
    with embedded(tmp_path, info(server)) as member:
        for offered, chosen in ((("h2", "http/1.1"), "h2"), (("http/1.1",), "http/1.1"), ((), None), (("x",), None)):
            context = client_context(authority, alpn=offered)
            with context.wrap_socket(raw(member.client_port), server_hostname="localhost") as sock:
                assert sock.selected_alpn_protocol() == chosen
                assert sock.version() == "TLSv1.3"
                if chosen != "h2":
                    sock.sendall(b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n")
                    assert sock.recv(1000).startswith(b"HTTP/1.1 200 OK\r\n")


def test_replaced_server_certificate_is_used_without_restart(authority: Authority, tmp_path: Path) -> None:
    first, second = authority.issue("first", serial=1001), authority.issue("second", serial=1002)
    cert, key = tmp_path / "c.pem", tmp_path / "k.pem"

    def place(pair: Pair) -> None:
        for source, target in ((pair.cert, cert), (pair.key, key)):
            shutil.copy(source, f"{target}.new")
            os.rename(f"{target}.new", target)

    def serial() -> str:
        context = client_context(authority)
        with context.wrap_socket(raw(member.client_port), server_hostname="127.0.0.1") as sock:
            return str(sock.getpeercert()["serialNumber"])  # type: ignore[index]

    place(first)
    with embedded(tmp_path, TlsInfo(str(cert), str(key))) as member:
        open_one = http.client.HTTPSConnection("127.0.0.1", member.client_port, context=client_context(authority))
        open_one.request("GET", "/version")
        open_one.getresponse().read()
        assert serial() == "03E9"
        place(second)
        assert serial() == "03EA"
        shutil.copy(first.key, key)
        with pytest.raises(ssl.SSLError, match="internal error"):
            serial()
        assert only(member.rejected())[2] == "tls: private key does not match public key"
        cert.unlink()
        with pytest.raises(ssl.SSLError):
            serial()
        assert member.rejected(2)[-1]["error"] == f"open {cert}: no such file or directory"
        place(first)
        assert serial() == "03E9"
        open_one.request("GET", "/version")
        assert open_one.getresponse().status == 200
        open_one.close()


def test_expired_server_certificate_logs_one_warning(authority: Authority, tmp_path: Path) -> None:
    old, new = authority.issue("old", valid=timedelta(days=-1)), authority.issue("new")
    cert, key = Path(shutil.copy(old.cert, tmp_path / "c.pem")), Path(shutil.copy(old.key, tmp_path / "k.pem"))
    with embedded(tmp_path, TlsInfo(str(cert), str(key))) as member:
        assert not served(member.client_port, client_context(authority))
        assert not served(member.client_port, client_context(authority))
        (line,) = lines_of(member.log_path, "the server's certificate has expired; clients will refuse it")
        ended = f"{old.certificate.not_valid_after_utc:%Y-%m-%dT%H:%M:%SZ}"
        assert (line["level"], line["cert-file"], line["not-after"]) == ("warn", str(cert), ended)
        shutil.copy(new.key, key)
        shutil.copy(new.cert, cert)
        assert served(member.client_port, client_context(authority))


@pytest.mark.parametrize("form", ["DER", "PEM"])
def test_clients_are_rejected_if_revoked_or_crl_is_unreadable(form: str, authority: Authority, tmp_path: Path) -> None:
    server = authority.issue("server")
    one, two = authority.issue("one", "one", serial=0x0102), authority.issue("two", "two")
    crl = authority.revoke([], getattr(Encoding, form))
    both = [client_context(authority, one), client_context(authority, two)]
    with embedded(tmp_path, info(server, authority, crl_file=str(crl))) as member:
        assert [served(member.client_port, each) for each in both] == [True, True]
        authority.revoke([0x0102], getattr(Encoding, form))
        assert [served(member.client_port, each) for each in both] == [False, True]
        (line,) = member.rejected()
        assert line["error"] == "transport: certificate serial 0102 revoked"
        assert (line["ip-addresses"], line["dns-names"]) == (["127.0.0.1"], ["localhost"])
        crl.write_bytes(b"junk")
        assert [served(member.client_port, each) for each in both] == [False, False]
        crl.unlink()
        assert not served(member.client_port, both[1])
        assert member.rejected(4)[-1]["error"] == f"open {crl}: no such file or directory"


def test_client_with_revoked_intermediate_ca_is_rejected(authority: Authority, tmp_path: Path) -> None:
    middle = Authority(tmp_path / "middle", "middle", parent=authority)
    client = middle.issue("client", chain=True)
    crl = authority.revoke([middle.certificate.serial_number])
    with embedded(tmp_path, info(authority.issue("server"), authority, crl_file=str(crl))) as member:
        assert not served(member.client_port, client_context(authority, client))
        assert "revoked" in only(member.rejected())[2]


def test_intermediate_ca_can_be_trusted_without_its_root(authority: Authority, tmp_path: Path) -> None:
    middle = Authority(tmp_path / "middle", "middle", parent=authority)
    server, inside, outside = authority.issue("server"), middle.issue("inside"), authority.issue("outside")
    with embedded(tmp_path, info(server, middle)) as member:
        assert served(member.client_port, client_context(authority, inside))
        assert not served(member.client_port, client_context(authority, outside))


def test_client_certificate_must_match_allowed_hostname(authority: Authority, tmp_path: Path) -> None:
    server = authority.issue("server")
    allowed = info(server, authority, allowed_hostnames=["a.example.org", "10.0.0.1"])
    with embedded(tmp_path, allowed) as member:
        for number, (host, good) in enumerate((("*.example.org", True), ("10.0.0.1", True), ("b.org", False))):
            pair = authority.issue(f"n{number}", "a.example.org", [host])
            assert served(member.client_port, client_context(authority, pair)) is good
        assert only(member.rejected()) == ("warn", CLIENTS, "client certificate authentication failed")


def test_peer_certificate_must_match_allowed_cn(authority: Authority, tmp_path: Path) -> None:
    server = authority.issue("server", "m")
    with embedded(tmp_path, None, info(server, authority, allowed_cns=["m", "n"])) as member:
        for name, good in (("n", True), ("N", False), ("", False)):
            pair = authority.issue(f"cn-{name}", name)
            assert served(member.peer_port, client_context(authority, pair)) is good
        assert [line["error"] for line in member.rejected(2)] == ["client certificate authentication failed"] * 2


def test_peer_and_metrics_ports_check_source_address_against_san(authority: Authority, tmp_path: Path) -> None:
    server = authority.issue("server")
    with embedded(tmp_path, info(server, authority), info(server, authority)) as member:
        count = 0
        for number, (hosts, problem) in enumerate(ADDRESSES):
            context = client_context(authority, authority.issue(f"a{number}", hosts=hosts))
            assert served(member.client_port, context)
            for port, text in ((member.peer_port, PEERS), (member.metrics_port, CLIENTS)):
                assert served(port, context) is not problem.startswith(("x509", "tls")), hosts
                if problem:
                    count += 1
                    line = member.rejected(count)[-1]
                    assert line["msg"] == text
                    assert line["error"].startswith(problem)
                    assert line["dns-names"] == [host for host in hosts if not host[0].isdigit()]


def test_skip_client_san_verification_accepts_any_source_address(authority: Authority, tmp_path: Path) -> None:
    server, odd = authority.issue("server"), authority.issue("odd", hosts=["10.9.9.9"])
    with embedded(tmp_path, None, info(server, authority, skip_client_san_verify=True)) as member:
        assert served(member.peer_port, client_context(authority, odd))


def test_request_sent_during_reverse_dns_lookup_is_served(
    authority: Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def slow(host: str) -> tuple[str, list[str], list[str]]:
        time.sleep(0.3)
        return "found.example.org", [], [host]

    monkeypatch.setattr(socket, "gethostbyaddr", slow)
    server, client = authority.issue("server"), authority.issue("c", hosts=["*.example.org"])
    with embedded(tmp_path, None, info(server, authority)) as member:
        assert https_get(member.peer_port, "/version", client_context(authority, client))[0] == 200


@pytest.mark.parametrize("function", ["gethostbyaddr", "getaddrinfo"])
def test_hanging_dns_lookup_for_one_peer_does_not_block_another(authority, tmp_path, monkeypatch, function):
    def look_up(host, *args, **kwargs):
        if host not in ("127.0.0.2", "slow.test"):
            return real(host, *args, **kwargs)
        hanging.append(host)
        release.wait(60)
        raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")

    def with_fixed_names(host, *args, **kwargs):
        return getaddrinfo(host.replace("slow.test", "127.0.0.2"), *args, **kwargs)

    getaddrinfo, release, hanging = socket.getaddrinfo, threading.Event(), []
    monkeypatch.setattr(socket, "getaddrinfo", with_fixed_names)
    monkeypatch.setattr(socket, "gethostbyaddr", lambda host: ("other.test", [], [host]))
    monkeypatch.setattr(Names, "reverse", lambda *_: [])
    real = getattr(socket, function)
    monkeypatch.setattr(socket, function, look_up)
    slow, good = (client_context(authority, authority.issue(name, hosts=[name])) for name in ("slow.test", "localhost"))
    with (
        embedded(tmp_path, None, info(authority.issue("server"), authority)) as member,
        contextlib.ExitStack() as stack,
    ):
        stack.callback(release.set)
        for _ in range(40):  # more than the threads of asyncio's default executor
            sock = socket.create_connection(("127.0.0.1", member.peer_port), 20, ("127.0.0.2", 0))
            stack.enter_context(slow.wrap_socket(sock, server_hostname="localhost"))
        assert served(member.peer_port, good)
        assert len(until(lambda: hanging)) == 1


def test_peer_is_rejected_while_no_thread_can_look_up_its_name(authority, tmp_path, monkeypatch):
    def fail(_thread):
        raise RuntimeError("can't start new thread")

    context = client_context(authority, authority.issue("peer", hosts=["localhost"]))
    with embedded(tmp_path, None, info(authority.issue("server"), authority)) as member:
        assert served(member.peer_port, context)
        with monkeypatch.context() as patched:
            start = threading.Thread.start
            patched.setattr(threading.Thread, "start", lambda each: (fail if each.name == "names" else start)(each))
            assert not served(member.peer_port, context)
        assert member.rejected(1)[0]["error"].endswith("(can't start new thread)")
        assert served(member.peer_port, context)


def test_unfinished_handshakes_time_out(authority: Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "HANDSHAKE_NS", 300_000_000)
    with embedded(tmp_path, info(authority.issue("server"))) as member:
        half = ssl.MemoryBIO()
        hello = client_context(authority).wrap_bio(ssl.MemoryBIO(), half, server_hostname="localhost")
        with pytest.raises(ssl.SSLWantReadError):
            hello.do_handshake()
        for sent in (b"", half.read()[:50]):
            with raw(member.client_port) as sock:
                sock.sendall(sent)
                assert sock.recv(100) == b""
        for line in member.rejected(2):
            assert line["error"].startswith(f"read tcp 127.0.0.1:{member.client_port}->127.0.0.1:")
            assert line["error"].endswith(": i/o timeout")
        until(lambda: not member.thread.member.listeners.clients[0].listener.gate.waiting)  # type: ignore[union-attr]
        monkeypatch.undo()
        assert served(member.client_port, client_context(authority))


def test_large_requests_and_responses_pass_over_tls(authority: Authority, tmp_path: Path) -> None:
    from quorate.client import BlockingClient, TlsOptions

    with embedded(tmp_path, info(authority.issue("server"))) as member:
        options = TlsOptions(str(authority.cert))
        with BlockingClient(f"https://localhost:{member.client_port}", tls=options, timeout_s=30) as client:
            value = os.urandom(1_000_000)
            for number in range(8):
                client.put(f"k{number}", value)
            assert [pair.value for pair in client.range("k", prefix=True).kvs] == [value] * 8
    assert "internal error" not in member.log_path.read_text()


def test_connection_closes_cleanly_on_close_notify_eof_or_bad_record(authority: Authority, tmp_path: Path) -> None:
    with embedded(tmp_path, info(authority.issue("server"))) as member:
        context = client_context(authority)
        sock = context.wrap_socket(raw(member.client_port), server_hostname="localhost")
        sock.sendall(b"GET /version HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        data = b""
        while chunk := sock.recv(1000):  # the server must close the connection cleanly, without a reset
            data += chunk
        assert data.endswith(b"}")
        sock.close()
        sock = context.wrap_socket(raw(member.client_port), server_hostname="localhost")
        plain = sock.unwrap()  # returns once the server has answered the client's close_notify
        plain.settimeout(5)
        assert plain.recv(10) == b""
        plain.close()
        sock = context.wrap_socket(raw(member.client_port), server_hostname="localhost")
        sock.shutdown(socket.SHUT_WR)
        assert sock.recv(10) == b""
        sock.close()
        junk = raw(member.client_port)
        sock = context.wrap_socket(junk.dup(), server_hostname="localhost")
        junk.sendall(b"\x17\x03\x03\x00\x20" + b"x" * 32)  # a TLS record that cannot be decrypted
        junk.settimeout(5)
        while True:
            try:
                if not junk.recv(1000):
                    break
            except ConnectionResetError:
                break
        junk.close()
        sock.close()
        assert served(member.client_port, context)
        group = member.thread.member.listeners.clients[0].listener.group  # type: ignore[union-attr]
        until(lambda: not group.sockets)


def test_session_is_not_resumed_after_server_certificate_changes(authority: Authority, tmp_path: Path) -> None:
    """A client can resume its TLS session with a session ticket, but only until the server certificate is replaced."""
    server = authority.issue("server")
    with embedded(tmp_path, info(server, authority)) as member:
        client = ResumingClient(member.client_port, client_context(authority, authority.issue("client")))
        assert [client.request(), client.request()] == [(False, b"HTTP/1.1 200"), (True, b"HTTP/1.1 200")]
        other = authority.issue("other")
        server.cert.write_bytes(other.cert.read_bytes())
        server.key.write_bytes(other.key.read_bytes())
        assert client.request() == (False, b"HTTP/1.1 200")
        engine = member.thread.member.listeners.clients[0].listener.gate.context.engine()  # type: ignore[union-attr]
        assert engine.context.get_session_cache_mode() == SSL.SESS_CACHE_OFF


def test_session_is_not_resumed_after_the_ticket_key_expires(
    authority: Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(contexts, "TICKET_KEY_S", 0)
    with embedded(tmp_path, info(authority.issue("server"))) as member:
        client = ResumingClient(member.client_port, client_context(authority))
        assert [client.request(), client.request()] == [(False, b"HTTP/1.1 200")] * 2


def test_resumed_session_is_rejected_after_revocation(authority: Authority, tmp_path: Path) -> None:
    """The CRL is checked again on resumption, for the client certificate and for its intermediate CA."""
    middle = Authority(tmp_path / "middle", "middle", parent=authority)
    clients = [authority.issue("client", serial=77), middle.issue("other", chain=True)]
    crl = authority.revoke([])
    with embedded(tmp_path, info(authority.issue("server"), authority, crl_file=str(crl))) as member:
        ends = [ResumingClient(member.client_port, client_context(authority, client)) for client in clients]
        for end in ends:
            assert [end.request(), end.request()] == [(False, b"HTTP/1.1 200"), (True, b"HTTP/1.1 200")]
        authority.revoke([77, middle.certificate.serial_number])
        assert [end.request()[1] for end in ends] == [b"", b""]
        assert len(member.rejected(2)) == 2


@pytest.mark.tier("ci")
@pytest.mark.filterwarnings("error")
def test_fuzzed_handshakes_cause_no_crash_or_leak(authority: Authority, tmp_path: Path) -> None:
    rng = random.Random(7)
    context = client_context(authority)
    greeting = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), greeting, server_hostname="localhost").do_handshake()
    hello = greeting.read()
    with embedded(
        tmp_path, info(authority.issue("server"), authority), info(authority.issue("peer"), authority)
    ) as member:
        for number in range(300):
            if number % 2:
                data = bytearray(hello)
                for _ in range(rng.randint(1, 8)):
                    data[rng.randrange(1, len(data))] = rng.randrange(256)
                data = data[: rng.randint(1, len(data))] if number % 3 == 0 else data
            else:
                data = bytearray(b"\x16\x03" + rng.randbytes(rng.randint(0, 400)))
            with raw((member.client_port, member.peer_port)[number % 4 < 2]) as sock:
                sock.sendall(data)
                sock.shutdown(socket.SHUT_WR)
                with contextlib.suppress(ConnectionResetError):
                    while sock.recv(4096):
                        pass
        text = member.log_path.read_text()
        assert "Traceback" not in text
        assert "unexpected" not in text.replace("tls: unexpected message", "")
        assert served(member.client_port, client_context(authority, authority.issue("good")))
        for port in (member.thread.member.listeners.clients[0], member.thread.member.listeners.peers[0]):
            until(lambda: not port.listener.gate.waiting)  # type: ignore[union-attr]  # noqa: B023


@pytest.mark.parametrize("name", ["SSL_CTX_set1_curves_list", "d2i_X509_NAME", "sk_X509_NAME_push", "SSL_clear_mode"])
def test_member_works_without_a_binding_that_pyopenssl_does_not_need(
    name: str, authority: Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(Binding.lib, name)
    context = client_context(authority, authority.issue("client"))
    with embedded(tmp_path, info(authority.issue("server"), authority)) as member:
        connection = http.client.HTTPSConnection("127.0.0.1", member.client_port, timeout=10, context=context)
        with contextlib.closing(connection):
            for _ in range(records.BUSY_RECORDS // 2 + 1):
                connection.request("GET", "/version")
                assert b"etcdserver" in connection.getresponse().read()


@pytest.mark.tier("ci")
def test_wait_in_the_members_own_queue_does_not_count_toward_the_handshake_timeout(
    authority: Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    queue = serve.TlsGate.queue_handshake
    monkeypatch.setattr(limits, "HANDSHAKE_NS", 2_000_000_000)
    delays = iter([2.5])
    monkeypatch.setattr(
        serve.TlsGate,
        "queue_handshake",
        lambda gate, pipe: gate.loop.aio.call_later(next(delays, 0), queue, gate, pipe),
    )
    with embedded(tmp_path, info(authority.issue("server"))) as member:
        assert served(member.client_port, client_context(authority))
