"""A long or large certificate chain must not keep the event loop busy."""

import ssl
import threading
from contextlib import suppress
from pathlib import Path

import pytest

from quorate.interfaces import NullLog
from quorate.runtime.tls import contexts, engine, pipe
from quorate.runtime.tls.contexts import ServerContext
from quorate.runtime.tls.info import TlsInfo
from quorate.tls import VerificationError, verify
from tests.e2e.tls.forge import TRUE, Template, extension, name, pem, seq
from tests.e2e.tls.matrix import constraints, san
from tests.support.certificates import Authority
from tests.support.tls_members import client_context, embedded, peer_tls_cluster, served


def write_chain(path, length, **extensions):
    """Write a chain of CA certificates that ends with a self-signed one, and its key. Return both paths."""
    is_ca = {"basic constraints": extension("2.5.29.19", seq(TRUE), TRUE)}
    labels = [f"{path.name} {depth}" for depth in range(length)]
    chain = [Template(name(label), label, 1, is_ca | extensions) for label in labels]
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


def calls_on_the_loop(monkeypatch, module, function):
    """Return a list that gets an item for each call of a function outside the handshake thread."""
    calls, original = [], getattr(module, function)

    def record(*args):
        if not threading.current_thread().name.startswith("handshake"):
            calls.append(function)
        return original(*args)

    monkeypatch.setattr(module, function, record)
    return calls


def server_and_client(folder, label, length, **extensions):
    """Return a member's settings that trust the root of a new chain, and a client's context with that chain."""
    chain, key = write_chain(folder / label, length, **extensions)
    root = folder / f"{label}.root"
    root.write_text("".join(Path(chain).read_text().rpartition("-----BEGIN")[1:]))
    context = client_context(None)
    context.load_cert_chain(chain, key)
    return TlsInfo(chain, key, trusted_ca_file=str(root), client_cert_auth=True), context


MANY_CONSTRAINTS = {"names": san(*["DNS:a"] * 100), "constraints": constraints(excluded="DNS:b " * 100)}


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
@pytest.mark.parametrize(
    ("length", "extensions", "watched", "expected"),
    [
        pytest.param(4, {}, (verify, "name_problem"), 1, id="ordinary"),
        pytest.param(20, {}, (verify, "signature_problem"), 2 * verify.QUICK_SIGNATURE_CHECKS, id="long"),
        pytest.param(90, {}, (engine, "_accept"), 0, id="very long"),
        pytest.param(2, {"names": san(*["DNS:a"] * 5000)}, (contexts, "parse_peer"), 0, id="large"),
        pytest.param(2, MANY_CONSTRAINTS, (verify, "name_problem"), 0, id="constrained"),
    ],
)
def test_only_cheap_chains_are_verified_on_the_loop(
    tmp_path, monkeypatch, version, length, extensions, watched, expected
):
    calls = calls_on_the_loop(monkeypatch, *watched)
    info, trusted = server_and_client(tmp_path, "trusted", length, **extensions)
    _, unknown = server_and_client(tmp_path, "unknown", length, **extensions)
    trusted.maximum_version = unknown.maximum_version = version
    with embedded(tmp_path, info) as member:
        assert served(member.client_port, trusted)
        assert not served(member.client_port, unknown)
        assert "unknown authority" in member.rejected()[0]["error"]
    assert len(calls) == expected


def test_busy_handshake_thread_does_not_delay_ordinary_clients(tmp_path):
    info, ordinary = server_and_client(tmp_path, "trusted", 4)
    release = threading.Event()
    with embedded(tmp_path, info) as member:
        pipe._THREAD.submit(release.wait)
        try:
            assert served(member.client_port, ordinary)
        finally:
            release.set()


@pytest.mark.tier("ci")
@pytest.mark.process
def test_members_with_large_certificates_form_a_cluster(tmp_path):
    authority = Authority(tmp_path)
    pair = authority.issue("peer", hosts=["127.0.0.1", *[f"member-{number}.etcd.test" for number in range(1000)]])
    with peer_tls_cluster(["quorate"] * 2, authority, pair) as cluster:
        assert cluster.members[0].etcdctl("put", "a", "b").stdout == "OK\n"
