"""Scans the most common writes without the protobuf library: a plain put, and Kubernetes' transaction.

    Put    0a LEN key [12 LEN value] [18 lease]
    Txn    0a LEN ([10 target] 1a LEN key 20|28|30 number)    if version, create_revision or mod_revision equals this,
           12 LEN (12 LEN Put | 1a LEN (0a LEN key))          then put or delete the same key,
           [1a LEN (0a LEN (0a LEN key))]                     else get it

Contract: only the canonical encoding of a valid request is accepted, so its bytes can go into the Raft log unchanged.
For everything else the scanners return None, and the caller uses the general path, which also reports all errors.
"""

from typing import Final

from mypy_extensions import mypyc_attr

from quorate.base.protowire import scan_number
from quorate.proto.rpc_pb2 import PutRequest, TxnRequest
from quorate.sched.thresholds import thresholds
from quorate.server.shared.entry import PUT, TXN

# The targets of a compare.
VERSION: Final = 0
CREATE: Final = 1
MOD: Final = 2


@mypyc_attr(acyclic=True)
class KeyWrite:
    """A write to one key. `kind` is PUT or TXN, and the request is data[start:end]."""

    def __init__(self, kind: int, data: bytes, start: int, end: int, key: bytes) -> None:
        self.kind = kind
        self.data = data
        self.start = start
        self.end = end
        self.key = key
        self.value_start = 0
        self.value_end = 0
        self.lease = 0
        # Only for a transaction.
        self.target = VERSION
        self.expected = 0
        self.deletes = False  # instead of putting
        self.gets = False  # if the compare fails
        self.stored = False  # set when the put has been executed

    def value(self) -> bytes | memoryview:
        """Return the value of the put."""
        data, start, end = self.data, self.value_start, self.value_end
        return memoryview(data)[start:end] if end - start > thresholds().copied_value_bytes else data[start:end]

    def message(self) -> PutRequest | TxnRequest:
        """Return the request as the general path would have parsed it."""
        raw = self.data[self.start : self.end]
        return PutRequest.FromString(raw) if self.kind == PUT else TxnRequest.FromString(raw)


def scan_put(data: bytes, start: int, end: int) -> KeyWrite | None:
    """Scan the PutRequest in data[start:end]."""
    key_start, key_end = field_span(data, start, end, 0x0A)
    if key_start == key_end:
        return None
    write = KeyWrite(PUT, data, start, end, data[key_start:key_end])
    return write if _scan_value_and_lease(write, key_end, end) else None


def scan_txn(data: bytes, start: int, end: int) -> KeyWrite | None:
    """Scan the TxnRequest in data[start:end]."""
    at, compare_end = field_span(data, start, end, 0x0A)
    if at == compare_end:
        return None
    target = VERSION
    if at + 2 < compare_end and data[at] == 0x10:
        target = data[at + 1]
        at += 2
        if target not in (CREATE, MOD):
            return None
    key_start, at = field_span(data, at, compare_end, 0x1A)
    if key_start == at or at == compare_end or data[at] != 0x20 + 8 * target:
        return None
    expected, number_end = scan_number(data, at + 1, compare_end)
    if number_end != compare_end:
        return None
    write = KeyWrite(TXN, data, start, end, data[key_start:at])
    write.target, write.expected = target, expected

    at, success_end = field_span(data, compare_end, end, 0x12)
    if at == success_end:
        return None
    write.deletes = data[at] == 0x1A
    at = _after_key(write, at, success_end, 0x1A if write.deletes else 0x12)
    if at < 0 or not (at == success_end if write.deletes else _scan_value_and_lease(write, at, success_end)):
        return None
    if success_end == end:
        return write
    write.gets = True
    at, failure_end = field_span(data, success_end, end, 0x1A)
    return write if failure_end == end and _after_key(write, at, end, 0x0A) == end else None


def _after_key(write: KeyWrite, at: int, end: int, tag: int) -> int:
    """Return the offset after the key of the RequestOp in data[at:end], or -1 if it has another tag or key."""
    data = write.data
    at, request_end = field_span(data, at, end, tag)
    if request_end != end:
        return -1
    key_start, key_end = field_span(data, at, end, 0x0A)
    return key_end if data[key_start:key_end] == write.key else -1


def _scan_value_and_lease(write: KeyWrite, at: int, end: int) -> bool:
    """Scan the fields of a PutRequest after its key, and return whether there are no others."""
    data = write.data
    value_start, value_end = field_span(data, at, end, 0x12)
    if value_start != value_end:
        write.value_start, write.value_end = value_start, value_end
        at = value_end
    if at < end and data[at] == 0x18:
        write.lease, at = scan_number(data, at + 1, end)
        if write.lease == 0:
            return False
    return at == end


def field_span(data: bytes, at: int, end: int, tag: int) -> tuple[int, int]:
    """Return the span of the content of the length-delimited field at `at`, or (0, 0) if there is none with `tag`."""
    if at >= end or data[at] != tag:
        return 0, 0
    length, start = scan_number(data, at + 1, end)
    return (start, start + length) if start > 0 and length <= end - start else (0, 0)


class EntryScanner:
    """Scans Raft entries (see `shared.entry`). After a successful `scan`, the attributes hold the entry's header."""

    def __init__(self) -> None:
        self.username = ""
        self.auth_revision = 0
        self.origin = b""
        self.unix_ms = 0

    def scan(self, data: bytes) -> KeyWrite | None:
        """Return the write in an entry's data, which is not empty."""
        tag = data[0]
        if tag not in (0x22, 0x32):
            return None
        size = len(data)
        start, end = field_span(data, 0, size, tag)
        write = scan_put(data, start, end) if tag == 0x22 else scan_txn(data, start, end)
        if write is None:
            return None
        self.username, self.origin = "", b""
        self.auth_revision = self.unix_ms = 0
        while end < size:
            if data[end] != 0xA2:
                return None
            start, end = field_span(data, end + 1, size, 0x06)
            if start == end:
                return None
            while 0 < start < end:
                start = self._header_field(data, start, end)
            if start != end:
                return None
        return write

    def _header_field(self, data: bytes, at: int, end: int) -> int:
        """Scan one field of a RequestHeader. Return the offset after it, or 0 if it is unusual."""
        tag = data[at]
        after = 0
        if tag == 0x08:  # the ID may be padded, and is not needed
            for place in range(at + 1, min(at + 11, end)):
                if data[place] < 0x80:
                    return place + 1
        elif tag == 0x12:
            start, after = field_span(data, at, end, tag)
            try:
                self.username = data[start:after].decode()
            except UnicodeDecodeError:
                return 0
        elif tag == 0x18:
            self.auth_revision, after = scan_number(data, at + 1, end)
        elif tag == 0x8A:  # field 2001
            start, after = field_span(data, at + 1, end, 0x7D)
            self.origin = data[start:after]
        elif tag == 0x90 and at + 1 < end and data[at + 1] == 0x7D:  # field 2002
            self.unix_ms, after = scan_number(data, at + 2, end)
        return after
