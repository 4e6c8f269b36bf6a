"""Extracts the server name (SNI) from a ClientHello, for the log.

The SNI callback of Python's `ssl` is not used, because it prints an error for unusual names. In the layout below, a
number is a size in bytes, and "2+" is a 2-byte length followed by that many bytes.

    record       type (22) 1, version 2, length 2
    message      type (1) 1, length 3, version 2, random 32, session ID 1+, suites 2+, compression 1+, extensions 2+
    extension    type 2, length 2
    server_name  extension type 0: list length 2, kind (0 is a host name) 1, name 2+
"""

from typing import Final

KEPT_BYTES: Final = 2048


def server_name_of(data: bytes) -> str:
    """Return the server name in a ClientHello, or "" if it has none or is truncated."""
    try:
        at = 5 + 4 + 2 + 32
        at += 1 + data[at]
        at += 2 + int.from_bytes(data[at : at + 2], "big")
        at += 1 + data[at]
        end = at + 2 + int.from_bytes(data[at : at + 2], "big")
        at += 2
        while at + 4 <= end:
            kind, size = int.from_bytes(data[at : at + 2], "big"), int.from_bytes(data[at + 2 : at + 4], "big")
            at += 4
            if kind == 0 and data[at + 2] == 0:
                length = int.from_bytes(data[at + 3 : at + 5], "big")
                return data[at + 5 : at + 5 + length].decode("ascii", "replace")
            at += size
    except IndexError:
        pass
    return ""
