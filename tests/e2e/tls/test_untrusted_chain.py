"""A long certificate chain from an unknown CA must not keep OpenSSL busy on the event loop."""

import ssl
from contextlib import suppress

import pytest

from quorate.interfaces import NullLog
from quorate.runtime.tls import engine
from quorate.runtime.tls.contexts import ServerContext
from quorate.runtime.tls.info import TlsInfo
from quorate.tls import VerificationError
from tests.e2e.tls.forge import TRUE, Template, extension, name, pem, seq


def write_chain(path, length):
    """Write a chain of CA certificates that ends with a self-signed one, and its key. Return both paths."""
    is_ca = {"basic constraints": extension("2.5.29.19", seq(TRUE), TRUE)}
    labels = [f"{path.name} {depth}" for depth in range(length)]
    chain = [Template(name(label), label, 1, is_ca) for label in labels]
    signed = [each.signed_by(signer) for each, signer in zip(chain, [*chain[1:], chain[-1]], strict=True)]
    path.write_bytes(b"".join(map(pem, signed)))
    path.with_suffix(".key").write_bytes(chain[0].key_pem())
    return str(path), str(path.with_suffix(".key"))


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_openssl_checks_at_most_two_certificates_of_an_untrusted_chain(tmp_path, monkeypatch, version):
    depths, accept = [], engine._accept

    def record_depth(connection, certificate, error, depth, ok):
        depths.append(depth)
        return accept(connection)

    monkeypatch.setattr(engine, "_accept", record_depth)
    trusted, key = write_chain(tmp_path / "trusted", 1)
    info = TlsInfo(cert_file=trusted, key_file=key, trusted_ca_file=trusted, client_cert_auth=True)
    server = ServerContext(info, NullLog())
    session = server.engine().session()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode, context.maximum_version = False, ssl.CERT_NONE, version
    context.load_cert_chain(*write_chain(tmp_path / "unknown", 22))
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(incoming, outgoing)
    while not session.handshake():
        incoming.write(session.records.output())
        with suppress(ssl.SSLWantReadError):
            client.do_handshake()
        session.records.feed(outgoing.read())

    assert max(depths) <= 1
    assert len(session.peer_certificates()) == 22
    with pytest.raises(VerificationError, match="unknown authority"):
        server.verify(session)
