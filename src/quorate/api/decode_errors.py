"""Finds the error that etcd's generated protobuf decoder would report for a request's bytes.

The Python protobuf library treats a field with the wrong wire type as unknown, but etcd's generated code refuses the
message. Requests for the Raft log must pass etcd's rules, because an upstream member crashes on an entry that it cannot
decode. The services call this module only if parsing failed or the re-serialized request differs from the received
bytes, so it is off the hot path. It does not use `base.protowire`, because it must find errors in the same order as
etcd.

    0a 05 61 62    field 1 announces 5 bytes, 2 follow      unexpected EOF
    08 01          field 1 (bytes) sent as a varint         proto: wrong wireType = 0 for field Key

Contract: `decode_error` walks the message as etcd does and returns the text of the first error, or None. Like etcd, it
does not check the UTF-8 of strings or the field numbers that end groups. It stops after _NUMBERS_MAX varints so as not
to block the loop. That is safe, because only the re-serialized request enters the Raft log.

Source: the generated Unmarshal and skip functions in etcd's api/etcdserverpb/rpc.pb.go.
"""

from typing import Final, cast

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from quorate.errors import INTERNAL, RpcError
from quorate.proto.fields import is_repeated

TOO_DEEP: Final = "proto: message nested too deep"
_EOF: Final = "unexpected EOF"
_OVERFLOW: Final = "proto: integer overflow"
_NEGATIVE: Final = "proto: negative length found during unmarshaling"
_NOT_PARSED: Final = "proto: cannot parse invalid wire-format data"
"""For what only the Python parser refuses: strings that are not UTF-8, and groups that end with another number."""

_MAX_DEPTH: Final = 100
"""The nesting limit of the protobuf library."""

_BYTES_TYPES: Final = (FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_BYTES, FieldDescriptor.TYPE_MESSAGE)


_NUMBERS_MAX: Final = 1 << 15
"""The maximum number of tags, lengths and values to examine. Two million would take a second."""


class _Complaint(Exception):  # noqa: N818 (control flow, not a failure)
    """Ends the walk with etcd's error text."""


class _Enough(Exception):  # noqa: N818
    """Ends a walk that has reached _NUMBERS_MAX without finding an error."""


def _go_name(name: str) -> str:
    """Return the name of a field in generated Go: range_end is RangeEnd, peerURLs is PeerURLs."""
    return "".join(part[:1].upper() + part[1:] for part in name.split("_"))


def _field_number(tag: int) -> int:
    """Return a tag's field number as Go does, in 32 bits with a sign."""
    number = tag >> 3 & 0xFFFF_FFFF
    return number - (1 << 32) if number >= 1 << 31 else number


class _Walk:
    """A walk over a message's bytes. Methods that read return the offset after what they read."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._left = _NUMBERS_MAX

    def _varint(self, at: int, end: int) -> tuple[int, int]:
        self._left -= 1
        if self._left < 0:
            raise _Enough
        data = self._data
        value = 0
        for shift in range(0, 64, 7):
            if at >= end:
                raise _Complaint(_EOF)
            byte = data[at]
            at += 1
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                return value & 0xFFFF_FFFF_FFFF_FFFF, at
        raise _Complaint(_OVERFLOW)

    def _length(self, at: int, end: int) -> tuple[int, int]:
        length, at = self._varint(at, end)
        if length >= 1 << 63 or at + length >= 1 << 63:
            raise _Complaint(_NEGATIVE)
        return length, at

    def _skip(self, at: int, end: int) -> int:
        """Skip an unknown field, which may be a group."""
        depth = 0
        while at < end:
            tag, at = self._varint(at, end)
            wire = tag & 7
            if wire == 0:
                _, at = self._varint(at, end)
            elif wire == 1:
                at += 8
            elif wire == 2:
                length, at = self._length(at, end)
                at += length
            elif wire == 3:
                depth += 1
            elif wire == 4:
                if depth == 0:
                    raise _Complaint("proto: unexpected end of group")
                depth -= 1
            elif wire == 5:
                at += 4
            else:
                raise _Complaint(f"proto: illegal wireType {wire}")
            if depth == 0:
                if at > end:
                    raise _Complaint(_EOF)
                return at
        raise _Complaint(_EOF)

    def _known(self, field: FieldDescriptor, wire: int, at: int, end: int, depth: int) -> int:
        """Check one known field's value."""
        packed = is_repeated(field) and field.type not in _BYTES_TYPES
        expected = 2 if field.type in _BYTES_TYPES else 0
        if wire != expected and not (packed and wire == 2):
            raise _Complaint(f"proto: wrong wireType = {wire} for field {_go_name(field.name)}")
        if wire == 0:
            return self._varint(at, end)[1]
        length, at = self._length(at, end)
        if at + length > end:
            raise _Complaint(_EOF)
        if field.message_type is not None:
            self.message(field.message_type, at, at + length, depth + 1)
        elif packed:
            inner = at
            while inner < at + length:
                _, inner = self._varint(inner, end)
        return at + length

    def message(self, descriptor: Descriptor, at: int, end: int, depth: int) -> None:
        """Check a message, and those in it."""
        if depth > _MAX_DEPTH:
            raise _Complaint(TOO_DEEP)
        while at < end:
            start = at
            tag, at = self._varint(at, end)
            number = _field_number(tag)
            wire = tag & 7
            if wire == 4:
                raise _Complaint(f"proto: {descriptor.name}: wiretype end group for non-group")
            if number <= 0:
                raise _Complaint(f"proto: {descriptor.name}: illegal tag {number} (wire type {tag})")
            field = descriptor.fields_by_number.get(number)
            if field is None:
                at = self._skip(start, end)
            else:
                at = self._known(field, wire, at, end, depth)


def decode_error(message: type[Message], data: bytes) -> str | None:
    """Return the error text of etcd's decoder for these bytes, or None if it would accept them."""
    try:
        _Walk(data).message(cast(Descriptor, message.DESCRIPTOR), 0, len(data), 0)
    except _Complaint as found:
        return str(found)
    except _Enough:
        pass
    return None


def strict_error(message: type[Message], data: bytes) -> RpcError | None:
    """Return the error for a request that etcd could not parse; None when it could."""
    text = decode_error(message, data)
    return None if text is None else RpcError(INTERNAL, "grpc: error unmarshalling request: " + text)


def unary_error(message: type[Message], data: bytes) -> RpcError:
    """Return the error for a request that the protobuf library could not parse."""
    return strict_error(message, data) or RpcError(INTERNAL, "grpc: error unmarshalling request: " + _NOT_PARSED)


def stream_error(message: type[Message], data: bytes) -> RpcError:
    """Return the error that ends a stream after a message that could not be parsed."""
    text = decode_error(message, data) or _NOT_PARSED
    return RpcError(INTERNAL, "grpc: failed to unmarshal the received message: " + text)
