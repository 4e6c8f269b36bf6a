"""Parse the head of an HTTP/1.x request: its request line and headers.

h11 decides what is valid. It needs 50 µs for a head, so one regular expression recognizes the plain heads that ordinary
clients send, in 4 µs. httptools (llhttp) needs 3 µs, but accepts some heads that h11 rejects and the reverse, so it
would need the same checks around it.
"""

import re
from typing import Final

import h11

from quorate.wire.web import Field

Head = tuple[bytes, bytes, bytes, list[Field]]
"""The method, the target, the version, and the headers with lower-case names."""

_PLAIN: Final = re.compile(rb"[A-Z]++ [!-~]++ HTTP/1\.1\r\n(?:[-0-9A-Z_a-z]++:[ -~]*+\r\n)*\r\n")
_LENGTH_DIGITS: Final = 18


def parse_head(data: bytes) -> Head:
    """Parse a head, which ends with its first blank line. Raises h11.RemoteProtocolError."""
    head = plain_head(data)
    return general_head(data) if head is None else head


def general_head(data: bytes) -> Head:
    """Parse any head, with h11."""
    parser = h11.Connection(h11.SERVER)
    parser.receive_data(data)
    event = parser.next_event()
    assert isinstance(event, h11.Request)
    headers = [(bytes(name), bytes(value)) for name, value in event.headers]
    return bytes(event.method), bytes(event.target), bytes(event.http_version), headers


def plain_head(data: bytes) -> Head | None:
    """Parse an HTTP/1.1 head in printable ASCII with one host and at most one length. Return None for any other."""
    if _PLAIN.fullmatch(data) is None:
        return None
    lines = data.splitlines()
    headers: list[Field] = []
    hosts = lengths = 0
    for line in lines[1:-1]:
        name, _, value = line.partition(b":")
        name, value = name.lower(), value.strip()
        if name == b"host":
            hosts += 1
        elif name == b"content-length":
            lengths += 1
            if not value.isdigit() or len(value) > _LENGTH_DIGITS:
                return None
        elif name == b"transfer-encoding":
            return None
        headers.append((name, value))
    if hosts != 1 or lengths > 1:
        return None
    words = lines[0].split()
    return words[0], words[1], b"1.1", headers
