"""Unit tests of certificate names, cipher suites, PEM files and error texts."""

import os
import ssl
from ipaddress import ip_address
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import Encoding
from OpenSSL import SSL

from quorate.base.addresses import parse_address
from quorate.base.gotext import quote
from quorate.base.start_error import StartError
from quorate.base.tls_errors import go_error_text
from quorate.interfaces import NullLog
from quorate.runtime.lookups import name_matches_reverse
from quorate.runtime.tls import ciphers
from quorate.runtime.tls.contexts import ClientContext, ServerContext
from quorate.runtime.tls.engine import Engine
from quorate.runtime.tls.files import WatchedFile
from quorate.runtime.tls.hello import server_name_of
from quorate.runtime.tls.info import TlsInfo
from quorate.tls import TlsError
from quorate.tls.certificate import Certificate
from quorate.tls.identity import Identity
from quorate.tls.pem import KeyPair, certificates_in, pem_blocks, revoked_serials
from tests.support.certificates import Authority


@pytest.mark.parametrize(
    ("names", "host", "good"),
    [
        (["a.example.org"], "a.example.org", True),
        (["A.example.org"], "a.EXAMPLE.org", True),
        (["a.example.org"], "a.example.org.", True),
        (["*.example.org"], "b.example.org", True),
        (["*.example.org"], "example.org", False),
        (["*.example.org"], "a.b.example.org", False),
        (["a.*.org"], "a.b.org", False),
        (["a*.example.org"], "ab.example.org", False),
        (["under_score"], "under_score", True),
        (["strange name"], "strange name", True),
        (["127.0.0.1"], "127.0.0.1", False),
        (["10.0.0.1"], "10.0.0.1", False),
        ([""], "", False),
    ],
)
def test_host_name_is_matched_against_dns_sans(names: list[str], host: str, good: bool) -> None:
    assert Identity("", names, [], 1).is_for(host) is good


def test_ip_address_is_matched_against_ip_sans_only() -> None:
    four, six = parse_address("10.1.2.3"), parse_address("::1")
    assert four is not None
    assert six is not None
    identity = Identity("10.9.9.9", [], [four, six], 1)
    assert identity.is_for("10.1.2.3")
    assert identity.is_for("::ffff:10.1.2.3")
    assert identity.is_for("[::1]")
    assert Identity("", [], [ip_address("::ffff:127.0.0.1")], 1).is_for("127.0.0.1")
    assert not identity.is_for("10.9.9.9")
    assert identity.not_for("127.0.0.1") == "x509: certificate is valid for 10.1.2.3, ::1, not 127.0.0.1"
    assert parse_address("localhost") is None


def test_reverse_dns_names_match_exact_and_wildcard_sans() -> None:
    assert name_matches_reverse(["a.b"], ["x", "a.b."])
    assert name_matches_reverse(["*.b"], ["deep.a.b"])
    assert not name_matches_reverse(["*.b"], ["b", "xb"])
    assert not name_matches_reverse(["a.b"], [])


def test_common_name_sans_and_serial_are_parsed_from_certificate(tmp_path: Path) -> None:
    pair = Authority(tmp_path).issue("x", "someone", ["a.b", "10.0.0.1"], serial=0x0A0B)
    identity = Certificate(pair.certificate.public_bytes(Encoding.DER)).identity
    assert (identity.common_name, identity.dns_names, identity.serial) == ("someone", ["a.b"], 0x0A0B)
    assert list(map(str, identity.addresses)) == ["10.0.0.1"]
    with pytest.raises(TlsError):
        Certificate(b"\x30\x00")


def test_unknown_or_http2_incompatible_cipher_suites_are_rejected() -> None:
    ciphers.check_names(["TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305", "TLS_AES_128_GCM_SHA256", "TLS_RSA_WITH_RC4_128_SHA"])
    with pytest.raises(StartError, match='unexpected TLS cipher suite "X"'):
        ciphers.check_names(["X"])
    with pytest.raises(StartError, match="is missing an HTTP/2-required AES_128_GCM_SHA256 cipher"):
        ciphers.check_http2(["TLS_RSA_WITH_AES_128_CBC_SHA"], "TLS1.2")
    ciphers.check_http2([], "TLS1.2")
    ciphers.check_http2([ciphers.NEEDED_FOR_HTTP2[1]], "TLS1.2")


@pytest.mark.parametrize(
    ("asked", "given"),
    [
        (["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"], {"ECDHE-RSA-AES128-GCM-SHA256"}),
        (["TLS_RSA_WITH_AES_128_CBC_SHA", "TLS_RSA_WITH_RC4_128_SHA"], {"AES128-SHA"}),
    ],
)
def test_go_cipher_suite_names_map_to_openssl_ciphers(asked: list[str], given: set[str]) -> None:
    engine = Engine(TlsInfo(cipher_suites=asked), True, None, ("", ""))
    assert set(SSL.Connection(engine.context).get_cipher_list()) - set(ciphers.TLS13) == given


def test_configuring_only_tls_1_3_ciphers_disables_tls_1_2(tmp_path: Path) -> None:
    pair = Authority(tmp_path).issue("x")
    info = TlsInfo(str(pair.cert), str(pair.key), cipher_suites=["TLS_AES_128_GCM_SHA256"])
    assert ClientContext(info, NullLog()).blocking().minimum_version == ssl.TLSVersion.TLSv1_3
    client = Engine(TlsInfo(max_version="TLS1.2"), False, None, ("", "")).session()
    client.handshake()
    server = ServerContext(info, NullLog()).engine().session()
    server.records.feed(client.records.output())
    with pytest.raises(TlsError, match="client offered only unsupported versions"):
        server.handshake()


def test_a_changed_file_is_read_again(tmp_path: Path) -> None:
    path = tmp_path / "f"
    path.write_bytes(b"one")
    file = WatchedFile(str(path))
    assert file.refresh() == file.refresh() == 1
    # The change must be detected although the file keeps its size, and possibly its mtime.
    path.write_bytes(b"two")
    assert file.refresh() == 2
    assert file.content == b"two"
    for name in (path,):  # change the mtime but not the content
        os.utime(name, ns=(1, 1))
    assert file.refresh() == 2
    path.unlink()
    with pytest.raises(TlsError, match=f"open {path}: no such file or directory"):
        file.refresh()
    (tmp_path / "new").write_bytes(b"three")
    (tmp_path / "new").rename(path)
    assert file.refresh() == 3


def test_unchanged_file_is_not_reopened(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "f"
    path.write_bytes(b"one")
    file = WatchedFile(str(path))
    monkeypatch.setattr("quorate.runtime.tls.files.SETTLED_NS", -1)
    file.refresh()
    monkeypatch.setattr("builtins.open", None)
    assert file.refresh() == 1


def test_pem_parser_returns_valid_blocks_and_skips_other_text() -> None:
    text = (
        b"# note\n-----BEGIN A-----\nQUI=\n-----END A-----\njunk\n"
        b"-----BEGIN B KEY-----\nDEK-Info: x\n\nQUI=\n-----END B KEY-----"
    )
    assert pem_blocks(text) == [("A", b"", b"AB"), ("B KEY", b"DEK-Info: x\n", b"AB")]
    assert pem_blocks(b"-----BEGIN A-----\n*\n-----END B-----") == []


@pytest.mark.parametrize("key", ["ec", "ec384", "rsa", "ed25519"])
@pytest.mark.parametrize("form", ["", "pkcs8"])
def test_all_key_types_and_formats_load(key: str, form: str, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    pair = authority.issue("x", key=key, form=form)
    KeyPair(pair.cert.read_bytes(), pair.key.read_bytes())
    ServerContext(TlsInfo(str(pair.cert), str(pair.key)), NullLog()).engine()


def test_crl_and_certificate_files_are_parsed(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    for form in (Encoding.DER, Encoding.PEM):
        assert revoked_serials(authority.revoke([7, 255], form).read_bytes()) == {7, 255}
    with pytest.raises(TlsError):
        revoked_serials(b"junk")
    assert [each.raw for each in certificates_in(authority.cert.read_bytes())] == [
        authority.certificate.public_bytes(Encoding.DER)
    ]


def test_client_context_reloads_replaced_certificate(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    pair, other = authority.issue("x"), authority.issue("y")
    client = ClientContext(TlsInfo(str(pair.cert), str(pair.key), trusted_ca_file=str(authority.cert)), NullLog())
    first = client.engine()
    assert client.engine() is first
    pair.cert.write_bytes(other.cert.read_bytes())
    with pytest.raises(TlsError, match="private key does not match public key"):
        client.engine()
    pair.key.write_bytes(other.key.read_bytes())
    second = client.engine()
    assert second is not first
    assert client.blocking().check_hostname
    assert client.blocking().verify_mode == ssl.CERT_REQUIRED
    assert client.server_name("host") == "host"
    assert ClientContext(TlsInfo(server_name="example.org"), NullLog()).server_name("host") == "example.org"
    self_signed = TlsInfo(str(other.cert), str(other.key), self_signed=True)
    assert ClientContext(self_signed, NullLog()).blocking().verify_mode == ssl.CERT_NONE


@pytest.mark.parametrize("name", [None, "localhost", "a-very-long-name.example.org"])
def test_sni_is_extracted_from_client_hello(name: str | None) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    sent = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), sent, server_hostname=name).do_handshake()
    hello = sent.read()
    assert server_name_of(hello) == (name or "")
    for length in range(0, len(hello), 7):
        assert (name or "").startswith(server_name_of(hello[:length]))


def test_tls_errors_and_settings_are_formatted_like_go() -> None:
    assert go_error_text(ssl.SSLEOFError(8, "EOF occurred")) == "EOF"
    assert go_error_text(OSError("broken")) == "broken"
    assert quote("a") == '"a"'
    assert TlsInfo("c", "k", client_cert_auth=True).describe() == (
        "cert = c, key = k, client-cert=, client-key=, trusted-ca = , client-cert-auth = true, crl-file = "
    )
