"""Restricts a context of the `ssl` module to some TLS versions and cipher suites."""

import ssl
from dataclasses import dataclass


@dataclass(frozen=True)
class TlsPolicy:
    """The allowed TLS versions, as values of `ssl.TLSVersion`, and OpenSSL's cipher list for TLS 1.2."""

    min_version: int
    max_version: int
    ciphers: str  # empty for the module's default

    def apply(self, context: ssl.SSLContext) -> None:
        """Restrict a context. Call this before `KeyPair.load_into`, which may lower the security level."""
        context.minimum_version = ssl.TLSVersion(self.min_version)
        context.maximum_version = ssl.TLSVersion(self.max_version)
        if not self.ciphers:
            return
        try:
            context.set_ciphers(self.ciphers)
        except ssl.SSLError:  # this OpenSSL has none of the suites
            context.minimum_version = ssl.TLSVersion.TLSv1_3
            context.set_ciphers("DEFAULT")  # TLS 1.3 ignores the list, but `KeyPair.load_into` fails if it is empty
