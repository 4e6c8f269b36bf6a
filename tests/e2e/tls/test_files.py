"""Certificate files load despite differences in formatting, and are reloaded if they change while a member runs."""

import os
import re
import ssl
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from OpenSSL import SSL

from quorate.base.urls import parse_urls
from quorate.client.target import TlsOptions
from quorate.interfaces import NullLog
from quorate.runtime.disk import OsDisk
from quorate.runtime.tls.contexts import ClientContext, ServerContext
from quorate.runtime.tls.files import TrustedCas
from quorate.runtime.tls.info import TlsInfo
from quorate.runtime.tls.selfcert import self_signed
from quorate.tls import TlsError
from quorate.tls.pem import revoked_serials
from tests.e2e.tls.clients import ResumingClient, http, info
from tests.e2e.tls.forge import pem
from tests.e2e.tls.matrix import Pki, san
from tests.support.certificates import Authority
from tests.support.tls_members import client_context, embedded, https_get, lines_of, raw, served, tls_member

FORMS = {
    "CRLF": lambda text: text.replace(b"\n", b"\r\n"),
    "BOM": lambda text: b"\xef\xbb\xbf" + text,
    "leading text": lambda text: "Bag Attributes\n    friendlyName: Müller\n".encode() + text,
    "note after BEGIN": lambda text: re.sub(rb"(BEGIN .*\n)", rb"\1# X509 expires: 2030\n", text),
    "no last newline": bytes.rstrip,
    "trailing spaces": lambda text: text.replace(b"\n", b" \n"),
    "indented content": lambda text: re.sub(rb"\n(?=[^-])", b"\n    ", text),
    "commented copy above": lambda text: b"# " + text.replace(b"\n", b"\n# ") + b"\n" + text,
    "double spaced": lambda text: text.replace(b"\n", b"\n\n"),
    "one line": lambda text: re.sub(rb"(?<=[^-])\n(?=[^-])", b"", text),
}


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path / "pki")


@pytest.mark.parametrize("form", FORMS)
def test_pem_forms_work_in_member_and_client(form: str, authority: Authority, tmp_path: Path) -> None:
    pair = Authority(tmp_path / "middle", "middle", parent=authority).issue("both", chain=True)
    for path in (authority.cert, pair.cert, pair.key):
        path.write_bytes(FORMS[form](path.read_bytes()))
    with embedded(tmp_path, info(pair, authority)) as member:
        assert served(member.client_port, http(TlsOptions(str(authority.cert), str(pair.cert), str(pair.key))))


@pytest.mark.tier("ci")
@pytest.mark.process
@pytest.mark.parametrize("kind", ["3.7", "quorate"])
def test_commented_out_or_malformed_ca_is_not_trusted(kind: str, authority: Authority, tmp_path: Path) -> None:
    edits = [
        lambda text: re.sub(rb"(?m)^(?=.)", b"# ", text),
        lambda text: re.sub(rb"(?m)^(?=.)", b"  ", text),
        lambda text: b"#" + text,
        lambda text: text.replace(b"\nM", b"\n!!M", 1),
        lambda text: text.replace(b"-----END", b"#-----END"),
        lambda text: text.rstrip() + b" disabled\n",
    ]
    disabled = [Authority(tmp_path / str(number), f"old {number}") for number in range(len(edits))]
    texts = [edit(each.cert.read_bytes()) for edit, each in zip(edits, disabled, strict=True)]
    trusted = tmp_path / "trusted.pem"
    trusted.write_bytes(b"".join([*texts, authority.cert.read_bytes()]))
    flags = [*authority.issue("server").flags(), f"--trusted-ca-file={trusted}"]
    with tls_member(kind, authority, flags, authority.issue("client")) as member:
        contexts = [client_context(None, each.issue("client")) for each in (*disabled, authority)]
        assert [served(member.client_port, each) for each in contexts] == [False] * len(edits) + [True]
        connection = SSL.Connection(SSL.Context(SSL.TLS_METHOD), sock := raw(member.client_port))
        with sock:
            sock.settimeout(None)
            connection.set_connect_state()
            connection.do_handshake()
        assert connection.get_client_ca_list(as_cryptography=True) == [authority.name]


def test_certificate_below_openssl_security_level_can_be_used(tmp_path: Path) -> None:
    pki = Pki(1, "client")
    pki.leaf.key_kind = "rsa1024"
    pki.leaf.extensions.update(usages=None, san=san("IP:127.0.0.1"))
    signed = pki.sign()
    unused = replace(pki.middle, digest="sha1", key_label="unused").signed_by(pki.root)
    ca, both = tmp_path / "ca.pem", tmp_path / "both.pem"
    ca.write_bytes(pem(signed["root"]))
    both.write_bytes(b"".join(map(pem, (signed["leaf"], signed["middle"], unused))) + pki.leaf.key_pem())
    files = TlsInfo(str(both), str(both), trusted_ca_file=str(ca))
    with embedded(tmp_path, files) as member:
        assert served(member.client_port, http(TlsOptions(str(ca), str(both))))
        assert served(member.client_port, ClientContext(files, NullLog()).blocking())


def test_certificate_files_can_be_pipes(authority: Authority, tmp_path: Path) -> None:
    pair = authority.issue("both")
    ends = []
    for path in (authority.cert, pair.cert, pair.key):
        read_end, write_end = os.pipe()
        os.write(write_end, path.read_bytes())
        os.close(write_end)
        ends.append(read_end)
    ca, cert, key = (f"/dev/fd/{each}" for each in ends)
    try:
        with embedded(tmp_path, TlsInfo(cert, key, trusted_ca_file=ca)) as member:
            assert [served(member.client_port, http(TlsOptions(ca, cert, key))) for _ in range(2)] == [True, True]
    finally:
        for each in ends:
            os.close(each)


def test_files_load_without_dev_fd(authority: Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    exists = os.path.exists
    monkeypatch.setattr(os.path, "exists", lambda path: not str(path).startswith("/dev/fd") and exists(path))
    pair = authority.issue("both")
    with embedded(tmp_path, info(pair, authority)) as member:
        assert served(member.client_port, http(TlsOptions(str(authority.cert), str(pair.cert), str(pair.key))))


@pytest.mark.parametrize("form", [Encoding.DER, Encoding.PEM])
def test_all_crls_in_one_file_are_applied(form: Encoding, authority: Authority) -> None:
    first, second = (authority.revoke([serial], form).read_bytes() for serial in (7, 8))
    assert revoked_serials(first + second) == revoked_serials(first + b"\n" + second + b"\n") == {7, 8}
    for size in range(25, len(second) - 1):
        with pytest.raises(TlsError, match="malformed crl"):
            revoked_serials(first + second[:size])


def test_crl_file_may_have_commented_indented_or_joined_blocks(authority: Authority) -> None:
    first, second = (authority.revoke([serial], Encoding.PEM).read_bytes() for serial in (7, 8))
    assert revoked_serials(re.sub(rb"(?m)^", b"# ", first) + b"\n" + second) == {8}
    assert revoked_serials(re.sub(rb"(?m)^", b"  ", first) + second) == {7, 8}
    assert revoked_serials(first.rstrip() + second) == {7, 8}


def test_pem_block_skipped_at_startup_does_not_prevent_ca_reload(authority: Authority, tmp_path: Path) -> None:
    new = Authority(tmp_path / "new", "new")
    skipped = new.cert.read_bytes().replace(b"-----END", b"#-----END")
    authority.cert.write_bytes(skipped + authority.cert.read_bytes())
    trusted = TrustedCas(str(authority.cert), NullLog())
    authority.cert.write_bytes(skipped + new.cert.read_bytes())
    assert trusted.current().subjects() == [new.name.public_bytes()]


def test_malformed_crl_is_an_error(authority: Authority) -> None:
    der, text = (authority.revoke([7], form).read_bytes() for form in (Encoding.DER, Encoding.PEM))
    for content in (b"", authority.cert.read_bytes(), text + text.replace(b"\nM", b"\n-M", 1), der + text, text + der):
        with pytest.raises(TlsError, match="malformed crl"):
            revoked_serials(content)
    assert revoked_serials(authority.cert.read_bytes() + text) == {7}


def test_the_ca_file_is_reloaded(authority: Authority, tmp_path: Path) -> None:
    new = Authority(tmp_path / "new", "new")
    by_old, by_new = (client_context(None, each.issue("client")) for each in (authority, new))
    resuming_context = client_context(None, authority.issue("resuming"))
    old_text, new_text = authority.cert.read_bytes(), new.cert.read_bytes()
    with embedded(tmp_path, info(authority.issue("server"), authority)) as member:

        def accepted() -> list[bool]:
            return [served(member.client_port, each) for each in (by_old, by_new)]

        assert accepted() == [True, False]
        authority.cert.write_bytes(old_text + new_text)
        assert accepted() == [True, True]
        resuming = ResumingClient(member.client_port, resuming_context)
        assert [resuming.request()[0] for _ in range(2)] == [False, True]
        authority.cert.write_bytes(re.sub(rb"(?m)^(?=.)", b"# ", old_text) + new_text)
        assert accepted() == [False, True]
        with pytest.raises(ssl.SSLError, match="UNKNOWN_CA"):
            resuming.request()
        for damaged in (b"", old_text + new_text[:100]):
            authority.cert.write_bytes(damaged)
            assert accepted() == [False, True]
        authority.cert.unlink()
        assert accepted() == [False, True]
        assert len(lines_of(member.log_path, "reloaded trusted CA file")) == 2
        assert len(lines_of(member.log_path, "still using the previous CAs")) == 3


def test_ca_file_is_reloaded_for_outgoing_connections(authority: Authority, tmp_path: Path) -> None:
    new = Authority(tmp_path / "new", "new")
    dialing = ClientContext(TlsInfo(trusted_ca_file=str(authority.cert)), NullLog())
    with embedded(tmp_path, TlsInfo(*map(str, ((pair := new.issue("server")).cert, pair.key)))) as member:
        with pytest.raises(ssl.SSLCertVerificationError, match="unknown authority"):
            https_get(member.client_port, "/version", dialing.blocking())
        authority.cert.write_bytes(new.cert.read_bytes())
        assert served(member.client_port, dialing.blocking())


@pytest.mark.parametrize("running", [False, True])
def test_expired_auto_tls_certificate_is_renewed(running: bool, authority: Authority, tmp_path: Path) -> None:
    made = self_signed(OsDisk(), NullLog(), str(tmp_path / "auto"), parse_urls(["https://127.0.0.1:1"]), 1)
    context = ServerContext(made, NullLog()) if running else None
    expired = authority.issue("expired", valid=timedelta(days=-1))
    Path(made.cert_file).write_bytes(expired.cert.read_bytes())
    Path(made.key_file).write_bytes(expired.key.read_bytes())
    (context or ServerContext(made, NullLog())).engine()
    renewed = x509.load_pem_x509_certificate(Path(made.cert_file).read_bytes())
    assert renewed.not_valid_after_utc > datetime.now(UTC) + timedelta(days=364)
    assert renewed.public_key() == expired.certificate.public_key()
