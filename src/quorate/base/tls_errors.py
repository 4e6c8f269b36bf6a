"""Translates OpenSSL's errors to the texts of Go's crypto/tls, which operators know from etcd's log."""

import os
import re
import ssl
import sys
from typing import Final

EOF: Final = "EOF"
NOT_TLS: Final = "tls: first record does not look like a TLS handshake"
NO_CERTIFICATE: Final = "tls: client didn't provide a certificate"

_ALERT: Final = re.compile(r"[A-Z0-9/]++_ALERT_(.*)")
_ALERTS: Final = {
    "BAD_RECORD_MAC": "bad record MAC",
    "CERTIFICATE_EXPIRED": "expired certificate",
    "CERTIFICATE_REQUIRED": "certificate required",
    "CERTIFICATE_REVOKED": "revoked certificate",
    "CERTIFICATE_UNKNOWN": "unknown certificate",
    "DECODE_ERROR": "error decoding message",
    "DECRYPT_ERROR": "error decrypting message",
    "INSUFFICIENT_SECURITY": "insufficient security level",
    "PROTOCOL_VERSION": "protocol version not supported",
    "UNKNOWN_CA": "unknown certificate authority",
    "USER_CANCELLED": "user canceled",
}
_REASONS: Final = {
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": NO_CERTIFICATE,
    "NO_SHARED_CIPHER": "tls: no cipher suite supported by both client and server",
    "UNSUPPORTED_PROTOCOL": "tls: client offered only unsupported versions",
    "UNEXPECTED_EOF_WHILE_READING": EOF,
    "WRONG_VERSION_NUMBER": NOT_TLS,
    "HTTP_REQUEST": NOT_TLS,
}
_CONNECTION_ERRORS: Final = {
    ConnectionRefusedError: "connection refused",
    ConnectionResetError: "connection reset by peer",
}


def go_error_text(error: BaseException) -> str:
    """Return Go's text for a TLS or connection error."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return error.verify_message
    if isinstance(error, ssl.SSLEOFError):
        return EOF
    if isinstance(error, ssl.SSLError):
        reason = getattr(error, "reason", None)
        return of_reason(reason) if reason else str(error)
    if isinstance(error, ConnectionError) and error.errno:
        if sys.platform == "win32":  # its `strerror` does not know socket errors
            return _CONNECTION_ERRORS.get(type(error)) or str(error)
        return os.strerror(error.errno).lower()  # str(error) would be asyncio's own text
    return str(error) or EOF  # the text is empty if the connection closed during the handshake


def of_reason(reason: str) -> str:
    """Return Go's text for an OpenSSL reason, given as its message or as the name of its constant."""
    reason = reason.upper().replace(" ", "_")
    alert = _ALERT.fullmatch(reason)
    if alert is not None:
        return f"remote error: tls: {_ALERTS.get(alert[1], alert[1].lower().replace('_', ' '))}"
    return _REASONS.get(reason) or f"tls: {reason.lower().replace('_', ' ')}"
