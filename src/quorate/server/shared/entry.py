"""The data of a Raft entry: an InternalRaftRequest, which is spliced together here and parsed only if necessary.

    | tag of the request's field, LEN | the request's bytes as the client sent them | a2 06 LEN 08 <ID> |

Example: PutRequest `0a 01 6b` (key "k") with ID 0x1234_0000_0000_0100 becomes
`22 03 0a 01 6b  a2 06 0a 08 80 82 80 80 80 80 80 9a 12`: field 4, then field 100 (header) with its field 1 (ID).

An ID is (member ID & 0xFFFF) << 48 | counter. All IDs of a member encode to the same number of bytes, so the last bytes
of an entry identify the request, and a member recognizes its own proposals without parsing. With authentication
enabled, the user and the auth revision precede the ID in a separate field 100 (`a2 06 LEN 12 LEN <username> 18
<revision>`). Decoders merge the two. A member with an audit log adds the entry's origin in the same way (see
`audit.origin`).

An entry without data is a leader's first entry. Data that is not an InternalRaftRequest may be a v2 Request, which etcd
up to 3.5 wrote for member attributes and the cluster version. Strict decoding distinguishes the two, because the method
"PUT" in field 2 is not a valid message. Anything else is corruption. It must not be skipped, because other members may
have executed it.

Source: etcd's api/etcdserverpb/raft_internal.proto, pkg/idutil/id.go, server/etcdserver/apply_v2.go.
"""

from typing import Final

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import DecodeError, Message

from quorate.base.protowire import BYTES, CONTINUED, VARINT, FieldScanner, text_of, varint, varint_size
from quorate.errors import CorruptError
from quorate.proto.etcdserver_pb2 import Request
from quorate.proto.fields import is_repeated
from quorate.proto.raft_internal_pb2 import InternalRaftRequest, RequestHeader

# Kinds of request: the field numbers of InternalRaftRequest. EMPTY and V2 stand for entries without such a field.
EMPTY: Final = 0
V2: Final = 2
RANGE: Final = 3
PUT: Final = 4
DELETE_RANGE: Final = 5
TXN: Final = 6
COMPACTION: Final = 7
LEASE_GRANT: Final = 8
LEASE_REVOKE: Final = 9
ALARM: Final = 10
LEASE_CHECKPOINT: Final = 11
AUTH_ENABLE: Final = 1000
AUTH_DISABLE: Final = 1011
AUTHENTICATE: Final = 1012
AUTH_STATUS: Final = 1013
AUTH_USER_ADD: Final = 1100
AUTH_USER_DELETE: Final = 1101
AUTH_USER_GET: Final = 1102
AUTH_USER_CHANGE_PASSWORD: Final = 1103
AUTH_USER_GRANT_ROLE: Final = 1104
AUTH_USER_REVOKE_ROLE: Final = 1105
AUTH_USER_LIST: Final = 1106
AUTH_ROLE_LIST: Final = 1107
AUTH_ROLE_ADD: Final = 1200
AUTH_ROLE_DELETE: Final = 1201
AUTH_ROLE_GET: Final = 1202
AUTH_ROLE_GRANT_PERMISSION: Final = 1203
AUTH_ROLE_REVOKE_PERMISSION: Final = 1204
AUTH_FIRST: Final = AUTH_ENABLE
AUTH_LAST: Final = AUTH_ROLE_REVOKE_PERMISSION
CLUSTER_VERSION_SET: Final = 1300
CLUSTER_MEMBER_ATTR_SET: Final = 1301
DOWNGRADE_INFO_SET: Final = 1302
DOWNGRADE_VERSION_TEST: Final = 9900

NAMES: Final = {field.number: field.name for field in InternalRaftRequest.DESCRIPTOR.fields}

_V2_METHODS: Final = frozenset(("PUT", "POST", "DELETE", "QGET", "SYNC"))
# Every other field of a request is a single varint.
_BYTES_TYPES: Final = (FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_BYTES, FieldDescriptor.TYPE_MESSAGE)
_HEADER_FIELD: Final = 100
_COUNTER_BITS: Final = 48
_COUNTER_MASK: Final = (1 << _COUNTER_BITS) - 1


class RequestIds:
    """Generates the IDs of a member's proposals, encoded as the last bytes of the entry."""

    def __init__(self, member_id: int, now_ns: int) -> None:
        """Seed the counter from the time, so that IDs from before a restart are not reused."""
        self._member_bits = (member_id & 0xFFFF) << _COUNTER_BITS
        self._counter = (now_ns // 1_000_000 & (1 << 40) - 1) << 8
        width = varint_size(self._member_bits | _COUNTER_MASK)
        self._head = b"\xa2\x06" + bytes((1 + width,)) + b"\x08"
        self._high_width = width - 2
        self._high = self._encode_high()
        self.suffix_bytes = len(self._head) + width

    def _encode_high(self) -> bytes:
        # Pad to the full width with continuation bytes, which every decoder accepts.
        number = varint((self._member_bits | self._counter) >> 14)
        missing = self._high_width - len(number)
        if missing == 0:
            return number
        return number[:-1] + bytes((number[-1] | 0x80,)) + b"\x80" * (missing - 1) + b"\x00"

    def next_suffix(self) -> bytes:
        """Return the header field with the next ID."""
        self._counter = self._counter + 1 & _COUNTER_MASK
        low = self._counter & 0x3FFF
        if low == 0:
            self._high = self._encode_high()
        return b"%b%b%b%b" % (self._head, CONTINUED[low & 0x7F], CONTINUED[low >> 7], self._high)

    def next_id(self) -> int:
        """Return the next ID as a number, for uses other than an entry's header."""
        self._counter = self._counter + 1 & _COUNTER_MASK
        if self._counter & 0x3FFF == 0:
            self._high = self._encode_high()
        return self._member_bits | self._counter


def entry_data(kind: int, raw: bytes, suffix: bytes, origin: bytes = b"", time: bytes = b"") -> bytes:
    """Return an entry's data: the request's bytes as field `kind`, then the header fields, with `suffix` last."""
    return b"%b%b%b%b%b%b" % (varint(kind << 3 | BYTES), varint(len(raw)), raw, origin, time, suffix)


class ParsedEntry:
    """A parsed entry: its kind, its request message (None for EMPTY), and the user who proposed it."""

    def __init__(self, kind: int, request: object, header: RequestHeader | None = None) -> None:
        self.kind = kind
        self.request = request
        self.header = header
        self.username = "" if header is None else header.username
        self.auth_revision = 0 if header is None else header.auth_revision


def parse_entry(data: bytes, index: int) -> ParsedEntry:
    """Parse an entry's data. Raises CorruptError if it is neither a v3 nor a v2 request, or of an unknown kind."""
    if not data:
        return ParsedEntry(EMPTY, None)
    internal = InternalRaftRequest()
    try:
        internal.ParseFromString(data)
    except DecodeError:
        request = _v2_request(data)
        if request is not None:
            return ParsedEntry(V2, request)
        try:
            internal = _parse_deep(data)
        except (DecodeError, ValueError) as error:
            raise CorruptError("raft log", -1, f"entry {index}: not a valid v3 or v2 request: {error}") from error
    for descriptor, value in internal.ListFields():
        if descriptor.number not in (1, _HEADER_FIELD):
            return ParsedEntry(descriptor.number, value, internal.header)
    raise CorruptError("raft log", -1, f"entry {index}: request of an unknown kind, probably written by a newer etcd")


def _v2_request(data: bytes) -> Request | None:
    """Parse data as a v2 request, or return None. The method is checked, because almost any bytes would parse."""
    request = Request()
    try:
        request.ParseFromString(data)
    except DecodeError:
        return None
    for name in ("Method", "Path", "Val"):
        value = getattr(request, name)
        if isinstance(value, bytes):  # protobuf returns bytes for a proto2 string that is not UTF-8
            setattr(request, name, value.decode(errors="replace"))
    return request if request.Method in _V2_METHODS else None


def _parse_deep(data: bytes) -> InternalRaftRequest:
    """Parse a request that upstream etcd accepts but the protobuf library refuses.

    The request may nest deeper than the library allows (Go's limit is 10,000 messages), even inside unknown fields,
    which etcd logs too and which are dropped here. Their lengths may be padded to more bytes than the library reads. Or
    the request may contain a name that is not UTF-8, which etcd up to 3.6 allows.

    Raises DecodeError or ValueError for any other defect.
    """
    internal = InternalRaftRequest()
    messages: list[tuple[Message, int, int]] = [(internal, 0, len(data))]  # each with the span of its bytes
    place = 0
    while place < len(messages):
        message, start, end = messages[place]
        place += 1
        known = message.DESCRIPTOR.fields_by_number
        fields = FieldScanner(data, start, end)
        while fields.next():
            field = known.get(fields.number)
            if field is None or fields.wire != (BYTES if field.type in _BYTES_TYPES else VARINT):
                continue  # Go takes a field with the wrong wire type for an unknown one
            if field.type == field.TYPE_STRING:
                text = text_of(data[fields.start : fields.end])
                if is_repeated(field):
                    getattr(message, field.name).append(text)
                else:
                    setattr(message, field.name, text)
                continue
            if field.message_type is None:
                message.MergeFromString(data[fields.tag_at : fields.end])
                continue
            inner = getattr(message, field.name)
            if is_repeated(field):
                inner = inner.add()
            else:
                inner.SetInParent()
            messages.append((inner, fields.start, fields.end))
    return internal
