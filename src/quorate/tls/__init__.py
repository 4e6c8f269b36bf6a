"""Certificate verification with the rules of Go's crypto/x509, for members, commands, proxies and the client.

Start with `verify`. `certificate` parses certificates with the reader in `der`, `identity` matches host names,
`constraints` and `signature` check one chain, and `pem` reads files. `client` puts the verifier behind an
`ssl.SSLContext`; members use it through `runtime.tls`. `validity` says when a chain expires, and `policy` restricts
TLS versions and cipher suites.

Libraries do the TLS protocol and all cryptography. Parsing and path building are written here, because each library
refuses chains that etcd accepts (`tests/e2e/tls/matrix.py` has the cases):

- OpenSSL tries one issuer for each certificate, and a verification callback cannot make it try another. It fails with
  two CAs of one name, a renewed CA, and a leaf that has its CA's subject.
- The parser and verifier of `cryptography` refuse non-strict DER, version 1 certificates and RSA-1024.
"""

# The TLS alerts with which Go reports a failed verification to the peer.
BAD_CERTIFICATE = 42
UNSUPPORTED_CERTIFICATE = 43
CERTIFICATE_EXPIRED = 45
UNKNOWN_CA = 48
DECODE_ERROR = 50


class TlsError(Exception):
    """A certificate, key or connection is not acceptable. The text is Go's or etcd's."""


class VerificationError(TlsError):
    """The peer's certificate is not acceptable."""

    def __init__(self, text: str, alert: int = BAD_CERTIFICATE) -> None:
        super().__init__(text)
        self.alert = alert


class OverBudgetError(Exception):
    """A handshake needs more work than an event loop may do in one step. The peer is neither accepted nor refused."""
