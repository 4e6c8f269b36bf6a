"""Read a call's metadata and timeout from the HTTP headers, by grpc-gateway's rules.

`Authorization` is passed unchanged, IANA's permanent headers get the prefix `grpcgateway-`, and `Grpc-Metadata-X`
becomes `x`. Source: grpc-gateway 2.29, runtime/{context,mux}.go.
"""

import re
from typing import Final

from quorate.errors import INTERNAL, INVALID_ARGUMENT, RpcError
from quorate.gateway import base64
from quorate.wire.grpc import TIMEOUT_UNITS
from quorate.wire.web import HttpRequest

_PREFIX: Final = b"grpc-metadata-"
_PERMANENT: Final = frozenset(
    (
        b"accept", b"accept-charset", b"accept-language", b"accept-ranges", b"authorization", b"cache-control",
        b"content-type", b"cookie", b"date", b"expect", b"from", b"host", b"if-match", b"if-modified-since",
        b"if-none-match", b"if-schedule-tag-match", b"if-unmodified-since", b"max-forwards", b"origin", b"pragma",
        b"referer", b"user-agent", b"via", b"warning",
    )
)  # fmt: skip
_UNPRINTABLE: Final = re.compile(rb"[^ -~]")
_BASE64: Final = re.compile(rb"[A-Za-z0-9+/]*+")


def is_websocket(request: HttpRequest) -> bool:
    """Return whether a request asks for an upgrade to a WebSocket."""
    if request.version == b"2":
        return False
    return request.has_token(b"upgrade", b"websocket") and request.has_token(b"connection", b"upgrade")


def metadata_of(request: HttpRequest) -> dict[bytes, bytes]:
    """Return the call's metadata. Raises RpcError for invalid base64 in a -bin header, or an unprintable token."""
    found: dict[bytes, bytes] = {}
    for name, value in request.headers:
        if name == b"authorization":
            if _UNPRINTABLE.search(value):
                raise RpcError(
                    INTERNAL, 'header key "authorization" contains value with non-printable ASCII characters'
                )
            found.setdefault(name, value)
        if name in _PERMANENT:
            key = b"grpcgateway-" + name
        elif name.startswith(_PREFIX):
            key = name[len(_PREFIX) :]
        else:
            continue
        if name.endswith(b"-bin"):
            value = _binary(name, value)
        elif _UNPRINTABLE.search(value):
            continue
        found.setdefault(key, value)
    return found


def _binary(name: bytes, value: bytes) -> bytes:
    decoded = base64.decode(value)
    if decoded is None:
        good = len(_BASE64.match(value)[0])  # type: ignore[index]
        wrong = f"illegal base64 data at input byte {good if good < len(value) else good // 4 * 4}"
        shown = "-".join(part.capitalize() for part in name.decode("latin-1").split("-"))
        raise RpcError(INVALID_ARGUMENT, f"invalid binary header {shown}: {wrong}")
    return decoded


def timeout_of(request: HttpRequest) -> int | None:
    """Return the call's timeout in nanoseconds, or None if it has none. Raises RpcError."""
    given = (request.header(b"grpc-timeout") or b"").decode("latin-1")
    if not given:
        return None
    unit = TIMEOUT_UNITS.get(ord(given[-1]))
    count = given[:-1]
    digits = count[1:] if count[:1] in ("-", "+") else count
    number = digits.lstrip("0") or "0"
    if unit is None or not (digits.isascii() and digits.isdigit()) or len(number) > 19 or int(number) >= 2**63:
        raise RpcError(INVALID_ARGUMENT, f"invalid grpc-timeout: {given}")
    return int(count) * unit or None
