"""Scans the most common read without the protobuf library: a RangeRequest for the current record of one key.

    0a LEN key [38 01]        the last field is `serializable`

For everything else the scanner returns None, and the caller uses the general path, which also reports all errors.
"""

from mypy_extensions import mypyc_attr

from quorate.proto.rpc_pb2 import RangeRequest
from quorate.server.kv.key_write import field_span


@mypyc_attr(acyclic=True)
class KeyRead:
    """A read of one key."""

    def __init__(self, key: bytes, serializable: bool) -> None:
        self.key = key
        self.serializable = serializable

    def message(self) -> RangeRequest:
        """Return the request as the general path would have parsed it."""
        return RangeRequest(key=self.key, serializable=self.serializable)


def scan_range(data: bytes) -> KeyRead | None:
    """Scan a RangeRequest."""
    size = len(data)
    start, end = field_span(data, 0, size, 0x0A)
    serializable = end + 2 == size and data[end] == 0x38 and data[end + 1] == 1
    return KeyRead(data[start:end], serializable) if start != end and (end == size or serializable) else None
