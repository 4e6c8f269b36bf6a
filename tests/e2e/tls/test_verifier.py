"""Certificate verification cannot be bypassed, and a peer cannot make it do unlimited work.

test_matrix.py checks that Quorate accepts the same certificates as upstream etcd.
"""

import random
import socket
import ssl
import time
from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography.hazmat.bindings.openssl.binding import Binding
from OpenSSL import SSL

from quorate.client.target import TlsOptions, parse_targets
from quorate.runtime.tls.engine import Engine
from quorate.runtime.tls.info import TlsInfo
from quorate.tls import TlsError, VerificationError
from quorate.tls.certificate import RSA, Certificate
from quorate.tls.der import Reader
from quorate.tls.pem import KeyPair
from quorate.tls.verify import CertPool, parse_peer, verify_client
from tests.e2e.tls.clients import ResumingClient, http, info
from tests.e2e.tls.forge import NULL, integer, oid, seq, tlv
from tests.e2e.tls.matrix import Pki, cases, constraints, san
from tests.support.certificates import Authority
from tests.support.tls_members import client_context, embedded, raw, served


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path / "pki")


@pytest.mark.tier("release")
def test_chain_with_one_corrupted_byte_is_rejected_without_crash() -> None:
    rng = random.Random(1)
    good = [case for case in cases("client") if case.good and len(case.sent) == 2]
    for case in good:
        roots = CertPool(map(Certificate, case.trusted))
        verify_client(parse_peer(case.sent, "client"), roots)
        for _ in range(40):
            sent = [bytearray(each) for each in case.sent]
            changed = rng.choice(sent)
            changed[rng.randrange(len(changed))] ^= rng.choice([1, 0x80, rng.randrange(1, 256)])
            with pytest.raises(VerificationError):
                verify_client(parse_peer(list(map(bytes, sent)), "client"), roots)


@pytest.mark.parametrize("exponent", [1, 4])
@pytest.mark.parametrize("position", ["leaf", "root"])
def test_rsa_key_with_an_unsafe_exponent_is_refused(position: str, exponent: int) -> None:
    pki = Pki(1, "client")
    pki.root.key_kind = "rsa2048"
    signed = pki.sign()
    old = Certificate(signed[position])
    key = seq(seq(oid(RSA), NULL), tlv(0x03, b"\0", seq(integer(2**2048 - 1), integer(exponent))))
    fields = Reader(old.signed).read(0x30).replace(old.public_key, key)
    signed[position] = seq(seq(fields), seq(old.signature_algorithm), tlv(0x03, b"\0", old.signature))
    roots = CertPool([Certificate(signed[position])])  # a trusted certificate's own signature is not checked
    with pytest.raises(VerificationError, match="public exponent"):
        verify_client(parse_peer([signed["leaf"], signed["middle"]], "client"), roots)


@pytest.mark.parametrize(
    ("permitted", "excluded", "refusal"),
    [
        ("", "IP:10.0.0.0/8", "is excluded"),
        ("IP:10.0.0.0/8 IP:::/0", "", "is not permitted"),
        ("IP:::ffff:10.0.0.0/104", "IP:11.0.0.0/8", ""),
    ],
)
def test_name_constraints_apply_to_mapped_addresses(permitted: str, excluded: str, refusal: str) -> None:
    """Go 1.27 cannot parse these certificates, so the matrix lacks them."""
    pki = Pki(1, "client")
    pki.middle.extensions["names"] = constraints(permitted, excluded)
    pki.leaf.extensions["san"] = san("IP:::ffff:10.1.2.3")
    signed = {label: Certificate(der) for label, der in pki.sign().items()}
    with pytest.raises(VerificationError, match=refusal) if refusal else nullcontext():
        verify_client([signed["leaf"], signed["middle"]], CertPool([signed["root"]]))


def test_chain_building_limits_signature_checks() -> None:
    pki = Pki(1, "client")
    middles = [replace(pki.middle, key_label=f"key {number}") for number in range(8)]
    sent = [pki.leaf.signed_by(middles[0]), *(one.signed_by(other) for one in middles for other in middles)]
    with pytest.raises(VerificationError, match="signature check attempts limit reached"):
        verify_client(parse_peer(sent, "client"), CertPool())


@pytest.mark.parametrize("use", [lambda s: s.sendall(b"x"), lambda s: s.write(b"x"), lambda s: s.recv(1)])
def test_a_socket_without_an_explicit_handshake_still_verifies_certificate(
    use, authority: Authority, tmp_path: Path
) -> None:
    context = TlsOptions(str(Authority(tmp_path / "other", "other").cert)).context()
    with embedded(tmp_path, info(authority.issue("server"))) as member:
        with context.wrap_socket(raw(member.client_port), False, False, server_hostname="localhost") as sock:
            for _ in range(2):
                with pytest.raises(ssl.SSLCertVerificationError, match="unknown authority"):
                    use(sock)
        unconnected = context.wrap_socket(socket.socket(), server_hostname="localhost")
        with unconnected, pytest.raises(ssl.SSLCertVerificationError):
            unconnected.connect(("127.0.0.1", member.client_port))


def test_client_context_honors_check_hostname_and_load_verify_locations(authority: Authority, tmp_path: Path) -> None:
    other = Authority(tmp_path / "other", "other")
    with embedded(tmp_path, info(authority.issue("server", hosts=["elsewhere"]))) as member:
        for more in ({"cadata": authority.cert.read_text()}, {"capath": authority.folder}):
            context = http(TlsOptions(str(other.cert)))
            context.check_hostname = False
            assert not served(member.client_port, context)
            context.load_verify_locations(**more)
            assert served(member.client_port, context)
            context.check_hostname = True
            assert not served(member.client_port, context)


def test_client_uses_system_roots_without_ca_file(
    authority: Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with embedded(tmp_path, info(authority.issue("server"))) as member:
        assert not served(member.client_port, http(TlsOptions()))
        monkeypatch.setenv("SSL_CERT_FILE", str(authority.cert))
        assert served(member.client_port, http(TlsOptions()))


def test_cached_verification_does_not_accept_missing_or_expired_intermediate(
    authority: Authority, tmp_path: Path, monkeypatch
) -> None:
    """A previously accepted client is rejected if it omits its intermediate CA certificate, or if that CA expires."""
    middle = Authority(tmp_path / "middle", "middle", parent=authority, valid=timedelta(days=2))
    pair = middle.issue("client", chain=True)
    complete, resuming_context = client_context(authority, pair), client_context(authority, pair)
    pair.cert.write_bytes(pair.cert.read_bytes().removesuffix(middle.cert.read_bytes()))
    with embedded(tmp_path, info(authority.issue("server"), authority)) as member:
        resuming = ResumingClient(member.client_port, resuming_context)
        assert resuming.request() == (False, b"HTTP/1.1 200")
        assert not served(member.client_port, client_context(authority, pair))
        assert resuming.request() == (True, b"HTTP/1.1 200")

        class Later(datetime):
            @classmethod
            def now(cls, tz=UTC):
                return datetime.fromtimestamp(time.time(), tz) + timedelta(days=3)

        for module in ("quorate.tls.verify", "quorate.runtime.tls.contexts"):
            monkeypatch.setattr(f"{module}.datetime", Later)
        assert not served(member.client_port, complete)
        assert resuming.request() == (True, b"")


@pytest.mark.parametrize("suite", ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"])
@pytest.mark.parametrize("rejecting", ["client", "server"])
def test_rejected_peer_can_decrypt_bad_certificate_alert(suite: str, rejecting: str, authority: Authority) -> None:
    files = authority.issue("both")
    pair = KeyPair(files.cert.read_bytes(), files.key.read_bytes())
    engines = [Engine(TlsInfo(client_cert_auth=True), server, pair, ("", "")) for server in (False, True)]
    engines[0].context.set_tls13_ciphersuites(suite.encode())
    client, server = (engine.session() for engine in engines)
    client.handshake()
    server.records.feed(client.records.output())
    server.handshake()
    client.records.feed(server.records.output())
    assert client.handshake()
    if rejecting == "client":
        server.records.feed(client.rejection(42))
    else:
        server.records.feed(client.records.output())
        assert server.handshake()
        assert server.records.output() == b"", "no session tickets in TLS 1.3"
        client.records.feed(server.rejection(42))
    with pytest.raises(TlsError, match="remote error: tls: bad certificate"):
        (server.handshake if rejecting == "client" else client.records.read)()


def test_key_exchange_prefers_x25519_like_go(authority: Authority, tmp_path: Path) -> None:
    context = SSL.Context(SSL.TLS_METHOD)
    assert Binding.lib.SSL_CTX_set1_curves_list(context._context, b"X25519:P-256:P-384")
    with embedded(tmp_path, info(authority.issue("server"))) as member, raw(member.client_port) as sock:
        sock.settimeout(None)
        connection = SSL.Connection(context, sock)
        connection.set_connect_state()
        connection.do_handshake()
        assert connection.get_group_name().lower() == "x25519"


def test_a_handshake_of_too_many_records_is_refused(authority: Authority, tmp_path: Path) -> None:
    hello = b"\x01\x00\x80\x00" + bytes(2000)  # a ClientHello header that declares a length of 32 KB
    with embedded(tmp_path, info(authority.issue("server"))) as member, raw(member.client_port) as sock:
        sock.sendall(b"".join(b"\x16\x03\x01\x00\x01" + bytes([byte]) for byte in hello))
        assert member.rejected()[0]["error"] == "tls: too many handshake records"


def test_endpoint_scheme_is_case_insensitive() -> None:
    assert [parse_targets([each], False)[0].tls for each in ("HTTP://a:1", "Https://a:1")] == [False, True]


def test_tls_options_compare_and_hash_by_value() -> None:
    assert TlsOptions("ca", "cert") == TlsOptions(ca_file="ca", cert_file="cert") != TlsOptions("ca")
    assert len({TlsOptions("ca"), TlsOptions("ca"), TlsOptions("ca", skip_verify=True)}) == 2
