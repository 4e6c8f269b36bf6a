"""Encodes responses by splicing bytes, without building protobuf objects.

A response is its header (field 1) followed by its other fields. Encoded KeyValue messages from the store are spliced in
unchanged:

    0a LEN | 08 cluster_id 10 member_id 18 revision 20 raft_term | 12 LEN KeyValue 12 LEN KeyValue ...

Example: cluster 1, member 2, revision 3, term 4 is `0a 08 08 01 10 02 18 03 20 04`. As in every proto3 encoder, fields
that are zero are omitted.

Source: etcd's api/etcdserverpb/rpc.proto.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from quorate.base.protowire import BYTES, field_length, message_field, message_fields, varint, varint_field
from quorate.sched.thresholds import thresholds

MESSAGE_MAX: Final = (1 << 31) - 1  # the largest gRPC message, in bytes

# succeeded: true, responses {response_put {header {revision: ...}}} up to the revision, by the length of its varint.
_TXN_PUT: Final = [bytes((0x10, 1, 0x1A, size + 5, 0x12, size + 3, 0x0A, size + 1, 0x18)) for size in range(11)]


class MessageBuilder:
    """A message under construction, kept as a list of parts. A nested message's length is filled in when it ends.

    Data beyond `length_max` is counted but not kept, because such a message will not be sent.
    """

    def __init__(self, length_max: int) -> None:
        self.parts: list[bytes] = []
        self.length = 0
        self.length_max = length_max
        self._around: list[tuple[bytes, int, int]] = []  # open nested messages: tag, index in `parts`, length before

    def add(self, part: bytes) -> None:
        """Append complete fields."""
        self.length += len(part)
        if self.length <= self.length_max:
            self.parts.append(part)

    def put_first(self, part: bytes) -> None:
        """Prepend complete fields. No nested message may be open."""
        self.length += len(part)
        self.parts.insert(0, part)

    def begin(self, number: int) -> None:
        """Begin a nested message as the field with this number."""
        self._around.append((varint(number << 3 | BYTES), len(self.parts), self.length))
        self.parts.append(b"")

    def end(self) -> None:
        """End the innermost nested message."""
        tag, place, before = self._around.pop()
        head = tag + varint(self.length - before)
        self.parts[place] = head
        self.length += len(head)


class Headers:
    """Encodes one member's response headers, and caches the parts that rarely change."""

    def __init__(self, cluster_id: int, member_id: int) -> None:
        self._start = varint_field(1, cluster_id) + varint_field(2, member_id)
        self._end = b""
        self._revision = -1
        self._number = b""  # `_revision` as a varint
        self._cached = b""

    def set_term(self, term: int) -> None:
        """Set the Raft term for later headers."""
        self._end = varint_field(4, term)
        self._revision = -1

    def header(self, revision: int) -> bytes:
        """Return the header as field 1 of a response: tag, length, content."""
        if revision != self._revision:
            self._revision = revision
            self._number = number = varint(revision) if revision != 0 else b""
            tag = b"\x18" if revision != 0 else b""
            size = len(self._start) + len(tag) + len(number) + len(self._end)
            self._cached = b"\n%b%b%b%b%b" % (varint(size), self._start, tag, number, self._end)
        return self._cached

    def get_response(self, revision: int, record: bytes | None) -> bytes:
        """Return the RangeResponse for one key. The record is copied only once."""
        header = self.header(revision)
        return header if record is None else b"%b\x12%b%b\x20\x01" % (header, varint(len(record)), record)

    def txn_put_response(self, revision: int) -> bytes:
        """Return the TxnResponse of a transaction that has succeeded with one put, at a positive revision."""
        header = self.header(revision)
        return b"%b%b%b" % (header, _TXN_PUT[len(self._number)], self._number)


def revision_header(revision: int) -> bytes:
    """Return a header that has only a revision, as the responses inside a transaction have."""
    return message_field(1, varint_field(3, revision))


def put_fields(prev: bytes | None) -> bytes:
    """Return the fields of a PutResponse after its header."""
    return b"" if prev is None else message_field(2, prev)


def prevs_fields(prevs: list[bytes]) -> bytes:
    """Return the fields of a DeleteRangeResponse that hold the deleted records."""
    return message_fields(3, prevs)


def range_fields(kvs: list[bytes], more: bool, count: int) -> bytes:
    """Return the fields of a RangeResponse after its header."""
    if len(kvs) == 1 and not more:
        kv = kvs[0]
        return b"\x12%b%b\x20%b" % (varint(len(kv)), kv, varint(count))
    return kvs_fields(kvs) + range_end_fields(more, count)


def kvs_fields(kvs: list[bytes]) -> bytes:
    """Return the fields of a RangeResponse that hold its records."""
    return message_fields(2, kvs)


def kvs_length(kvs: list[bytes]) -> int:
    """Return the length that the result of `kvs_fields` would have."""
    length = 0
    for kv in kvs:
        length += field_length(kv)
    return length


def range_end_fields(more: bool, count: int) -> bytes:
    """Return the fields of a RangeResponse after its records."""
    return (b"\x18\x01" if more else b"") + varint_field(4, count)


def portions(values: Iterable[bytes]) -> Iterator[list[bytes]]:
    """Split values into lists that are small enough for one step."""
    portion: list[bytes] = []
    size = 0
    for value in values:
        portion.append(value)
        size += len(value)
        if len(portion) == thresholds().list_step_elements or size >= thresholds().list_step_bytes:
            yield portion
            portion, size = [], 0
    if portion:
        yield portion
