"""Clients and settings that the tests of TLS listeners share."""

import ssl
from typing import Any

from quorate.client.target import TlsOptions
from quorate.runtime.tls.info import TlsInfo
from tests.support.certificates import Authority, Pair
from tests.support.tls_members import raw


def info(pair: Pair, authority: Authority | None = None, **more: Any) -> TlsInfo:
    trusted = str(authority.cert) if authority is not None else ""
    return TlsInfo(str(pair.cert), str(pair.key), trusted_ca_file=trusted, **more)


ADDRESSES: list[tuple[list[str], str]] = [
    (["127.0.0.1"], ""),
    ([], ""),
    (["localhost"], ""),
    (["10.9.9.9", "localhost"], ""),
    (["10.9.9.9"], "x509: certificate is valid for 10.9.9.9, not 127.0.0.1"),
    (["x.invalid"], 'tls: "127.0.0.1" does not match any of DNSNames ["x.invalid"]'),
    (["*.invalid"], 'tls: "127.0.0.1" does not match any of DNSNames ["*.invalid"]'),
]


class ResumingClient:
    """A TLS 1.2 client that tries to resume its first session on each connection."""

    def __init__(self, port: int, context: ssl.SSLContext) -> None:
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        self.port = port
        self.context = context
        self.session: ssl.SSLSession | None = None

    def request(self) -> tuple[bool, bytes]:
        """Send a request on a new connection. Return whether the session was resumed, and the HTTP status line."""
        with self.context.wrap_socket(raw(self.port), server_hostname="localhost", session=self.session) as sock:
            self.session = self.session or sock.session
            reused = bool(sock.session_reused)
            try:
                sock.sendall(b"GET /version HTTP/1.0\r\n\r\n")
                return reused, sock.recv(100)[:12]
            except ConnectionError:
                return reused, b""


def http(options: TlsOptions) -> ssl.SSLContext:
    context = options.context()
    context.set_alpn_protocols(["http/1.1"])
    return context
