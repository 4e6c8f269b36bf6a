"""Encodes the lines of the audit log. The format is released: see docs/reference/audit-format.md first.

A line is one JSON object in printable ASCII, so no key or name can end a line or reach a terminal as a control
sequence. Each function returns fields with a leading comma, ready to be joined.
"""

import base64
import json
import time
from typing import Final

VERSION: Final = 1
END: Final = b"}\n"

# Outcomes.
OK: Final = "ok"
DENIED: Final = "denied"
FAILED: Final = "failed"

# Events: lines about the log itself.
START: Final = "start"
STOP: Final = "stop"
GAP: Final = "gap"
NEW_HISTORY: Final = "new_history"

# The reason of a gap. `quorate blame` looks for the word "recovered".
BUG: Final = "internal error"
NOT_RECORDING: Final = "the member ran without --audit-log, crashed before it wrote them, or was recovered"

# Changes exactly the bytes that need an escape in JSON.
_PLAIN: Final = bytes([byte if 0x20 <= byte < 0x7F and byte not in b'"\\' else 0x3F for byte in range(256)])


def is_plain(data: bytes) -> bool:
    """Return whether bytes can be put between quotes as they are."""
    return data.translate(_PLAIN) == data


def text_field(name: str, text: str) -> bytes:
    """Encode a string, or nothing if it is empty."""
    return f',"{name}":{json.dumps(text)}'.encode().replace(b"\x7f", b"\\u007f") if text else b""


def key_field(name: str, key: bytes) -> bytes:
    """Encode a key as text if it is UTF-8, and otherwise in the field NAME_base64."""
    if key and is_plain(key):
        return b"".join((b',"', name.encode(), b'":"', key, b'"'))
    try:
        return text_field(name, key.decode())
    except UnicodeDecodeError:
        return text_field(name + "_base64", base64.b64encode(key).decode())


def lease_field(lease: int) -> bytes:
    """Encode a lease ID in hex, as etcdctl prints it."""
    return b',"lease":"%016x"' % lease if lease else b""


class Clock:
    """Encodes the start of a line, up to its time. The date is formatted once per second."""

    def __init__(self) -> None:
        self._second = -1
        self._head = b""
        self._unix_ms = -1
        self._stamp = b""

    def stamp(self, unix_ms: int) -> bytes:
        if unix_ms != self._unix_ms:
            second = unix_ms // 1000
            if second != self._second:
                self._second = second
                text = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(second))
                self._head = f'{{"v":{VERSION},"time":"{text}.'.encode()
            self._unix_ms = unix_ms
            self._stamp = self._head + b'%03dZ"' % (unix_ms % 1000)
        return self._stamp


class Position:
    """A place in a member's history: a Raft entry, and the revision after it."""

    def __init__(self, term: int, index: int, revision: int) -> None:
        self.term = term
        self.index = index
        self.revision = revision


def local_line(unix_ms: int, who: bytes, after: Position, fields: bytes) -> bytes:
    """Return a line that no Raft entry caused. `after` is the last entry that the member had applied."""
    position = b',"term":%d,"index":%d,"revision":%d,"local":true' % (after.term, after.index, after.revision)
    return b"".join((Clock().stamp(unix_ms), who, position, fields, END))


def event_line(unix_ms: int, after: Position, event: str, has_rules: bool = False) -> bytes:
    """Return a line about the log itself."""
    return local_line(unix_ms, b"", after, text_field("event", event) + (b',"has_rules":true' if has_rules else b""))


def gap_line(unix_ms: int, first_revision: int, last: Position, reason: str, dropped: int = 0) -> bytes:
    """Return a line that says that records from `first_revision` up to `last` may be missing."""
    fields = text_field("event", GAP) + b',"first_revision":%d' % first_revision + text_field("reason", reason)
    return local_line(unix_ms, b"", last, fields + (b',"dropped":%d' % dropped if dropped else b""))
