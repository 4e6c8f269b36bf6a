"""Maps Go's names of TLS versions and cipher suites, which etcd's flags use, to OpenSSL's.

`--cipher-suites` applies to TLS 1.2. As in Go, TLS 1.3 suites can be named but not configured.

Source: etcd's client/pkg/tlsutil/cipher_suites.go, Go's crypto/tls.CipherSuites.
"""

import ssl
from collections.abc import Sequence
from typing import Final

from quorate.base.gotext import quote
from quorate.base.start_error import StartError
from quorate.runtime.tls.info import TlsInfo
from quorate.tls.policy import TlsPolicy

VERSIONS: Final = {"TLS1.2": 0x0303, "TLS1.3": 0x0304}  # the numbers on the wire, which `ssl` and pyOpenSSL both use
TLS13: Final = ("TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256")

NAMES: Final = {
    "TLS_RSA_WITH_RC4_128_SHA": "RC4-SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA": "DES-CBC3-SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA": "AES128-SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA": "AES256-SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256": "AES128-SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256": "AES128-GCM-SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384": "AES256-GCM-SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA": "ECDHE-ECDSA-RC4-SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA": "ECDHE-ECDSA-AES128-SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA": "ECDHE-ECDSA-AES256-SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA": "ECDHE-RSA-RC4-SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA": "ECDHE-RSA-DES-CBC3-SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA": "ECDHE-RSA-AES128-SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA": "ECDHE-RSA-AES256-SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256": "ECDHE-ECDSA-AES128-SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256": "ECDHE-RSA-AES128-SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256": "ECDHE-RSA-AES128-GCM-SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256": "ECDHE-ECDSA-AES128-GCM-SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384": "ECDHE-RSA-AES256-GCM-SHA384",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384": "ECDHE-ECDSA-AES256-GCM-SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-RSA-CHACHA20-POLY1305",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-ECDSA-CHACHA20-POLY1305",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305": "ECDHE-RSA-CHACHA20-POLY1305",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305": "ECDHE-ECDSA-CHACHA20-POLY1305",
}

GO_DEFAULT: Final = (
    "ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-RSA-AES128-GCM-SHA256:ECDHE-ECDSA-AES256-GCM-SHA384:"
    "ECDHE-RSA-AES256-GCM-SHA384:ECDHE-ECDSA-CHACHA20-POLY1305:ECDHE-RSA-CHACHA20-POLY1305:ECDHE-RSA-AES128-SHA:"
    "ECDHE-ECDSA-AES128-SHA:ECDHE-RSA-AES256-SHA:ECDHE-ECDSA-AES256-SHA"
)
"""Go's default suites, with AES-128 first."""

_LEVEL: Final = ":@SECLEVEL=1"  # Go accepts 1,024-bit RSA keys

NEEDED_FOR_HTTP2: Final = ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256")


def check_names(suites: Sequence[str]) -> None:
    """Refuse a name that Go does not know. Raises StartError with etcd's text."""
    for suite in suites:
        if suite not in NAMES and suite not in TLS13:
            raise StartError(f"unexpected TLS cipher suite {quote(suite)}")


def check_http2(suites: Sequence[str], min_version: str) -> None:
    """Require a suite that HTTP/2 mandates, as Go's server does. Raises StartError."""
    if suites and min_version != "TLS1.3" and not any(suite in NEEDED_FOR_HTTP2 for suite in suites):
        raise StartError(
            "http2: TLSConfig.CipherSuites is missing an HTTP/2-required AES_128_GCM_SHA256 cipher "
            f"(need at least one of {' or '.join(NEEDED_FOR_HTTP2)})"
        )


def openssl_list(suites: Sequence[str]) -> str:
    """Return OpenSSL's cipher list for TLS 1.2; no suites means Go's default. OpenSSL skips names that it lacks."""
    return (":".join(NAMES.get(suite, "") for suite in suites) if suites else GO_DEFAULT) + _LEVEL


def policy_of(info: TlsInfo, default_ciphers: str = GO_DEFAULT + _LEVEL) -> TlsPolicy:
    """Translate the version and cipher flags for the `ssl` module. `default_ciphers` applies if no suite is named."""
    return TlsPolicy(
        VERSIONS.get(info.min_version, ssl.TLSVersion.TLSv1_2),
        VERSIONS.get(info.max_version, ssl.TLSVersion.MAXIMUM_SUPPORTED),
        openssl_list(info.cipher_suites) if info.cipher_suites else default_ciphers,
    )
