"""Convert protobuf messages to JSON as etcd's gateway does: like protojson with UseProtoNames.

Fields have their proto names, and unset fields are omitted. 64-bit integers are quoted, enums are names, and bytes are
base64. Source: google.golang.org/protobuf 1.36, encoding/protojson/encode.go, which adds spaces after commas in some
builds of a program but not in others.
"""

import json
from binascii import b2a_base64
from collections.abc import Callable, Iterator
from typing import Any, Final, cast

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from quorate.base.protowire import FieldScanner
from quorate.mvcc.record import key_value_fields
from quorate.proto import rpc_pb2 as pb
from quorate.proto.fields import is_repeated

PIECE_BYTES: Final = 8 << 10
_QUOTED: Final = frozenset((FieldDescriptor.TYPE_INT64, FieldDescriptor.TYPE_UINT64))
_STRINGS: Final = json.JSONEncoder(ensure_ascii=False)  # with Go's escapes
_HTML: Final = (("<", "\\u003c"), (">", "\\u003e"), ("&", "\\u0026"), ("\u2028", "\\u2028"), ("\u2029", "\\u2029"))


def text(value: str) -> str:
    """Return a JSON string."""
    return _STRINGS.encode(value)


def without_html(written: str) -> str:
    """Escape the characters that are special in HTML, as etcd does in the lines of a stream."""
    for special, escaped in _HTML:
        if special in written:  # faster than a `replace` that finds nothing
            written = written.replace(special, escaped)
    return written


def to_json(message: Message) -> str:
    """Return a message as JSON. Its fields must be declared in the order of their numbers."""
    members: list[str] = []
    for field, value in message.ListFields():
        writer = _WRITERS.get(field)
        if writer is None:
            writer = _WRITERS[field] = _FieldWriter(field)
        members.append(writer.member(value))
    return f"{{{','.join(members)}}}"


def pieces(kind: type[Message], data: bytes, start: int = 0, end: int | None = None) -> Iterator[str]:
    """Yield the JSON of the encoded message data[start:end], in pieces.

    Responses with lists, and transactions that contain them, can be large, so they are also decoded piece by piece.
    Their fields must be encoded in order.
    """
    end = len(data) if end is None else end
    if kind is pb.TxnResponse:
        return _txn_pieces(data, start, end)
    if kind in LISTS:
        return _list_pieces(kind, data, start, end)
    return iter((to_json(kind.FromString(data[start:end])),))


def _txn_pieces(data: bytes, start: int, end: int) -> Iterator[str]:
    fields = FieldScanner(data, start, end)
    before, closing = "{", "}"
    while fields.next():
        if fields.number != pb.TxnResponse.RESPONSES_FIELD_NUMBER:
            yield before + to_json(pb.TxnResponse.FromString(data[fields.tag_at : fields.end]))[1:-1]
        else:
            yield before if closing == "]}" else before + '"responses":['
            yield from _op_pieces(data, fields.start, fields.end)
            closing = "]}"
        before = ","
    yield closing if before == "," else "{}"


def _op_pieces(data: bytes, start: int, end: int) -> Iterator[str]:
    op = FieldScanner(data, start, end)
    if end - start > PIECE_BYTES and op.next() and op.number in _LONG_OPS:
        name, kind = _LONG_OPS[op.number]
        yield f'{{"{name}":'
        yield from pieces(kind, data, op.start, op.end)
        yield "}"
    else:
        yield to_json(pb.ResponseOp.FromString(data[start:end]))


_LONG_OPS: Final[dict[int, tuple[str, type[Message]]]] = {
    pb.ResponseOp.RESPONSE_RANGE_FIELD_NUMBER: ("response_range", pb.RangeResponse),
    pb.ResponseOp.RESPONSE_DELETE_RANGE_FIELD_NUMBER: ("response_delete_range", pb.DeleteRangeResponse),
    pb.ResponseOp.RESPONSE_TXN_FIELD_NUMBER: ("response_txn", pb.TxnResponse),
}


def _list_pieces(kind: type[Message], data: bytes, start: int, end: int) -> Iterator[str]:
    writer = ListWriter(kind)
    fields = FieldScanner(data, start, end)
    while fields.next():
        if fields.end - start >= PIECE_BYTES:
            yield writer.take(data[start : fields.end])
            start = fields.end
    yield writer.take(data[start:end]) + writer.end()


class ListWriter:
    """Converts a response with a list, such as a RangeResponse, in parts. A part is complete fields, in order."""

    def __init__(self, kind: type[Message]) -> None:
        self._kind = kind
        self._number, self._element = LISTS[kind]
        self._name = cast(Descriptor, kind.DESCRIPTOR).fields_by_number[self._number].name
        self._before = "{"
        self._listing = False

    def take(self, part: bytes) -> str:
        """Return the next part as JSON."""
        texts: list[str] = []
        elements: list[str] = []
        fields = FieldScanner(part)
        while fields.next():
            if fields.number == self._number:
                elements.append(self._element(part[fields.start : fields.end]))
                continue
            if elements:
                texts.append(self._list(elements))
                elements = []
            if self._listing:
                texts.append("]")
                self._listing = False
            texts.append(self._before + to_json(self._kind.FromString(part[fields.tag_at : fields.end]))[1:-1])
            self._before = ","
        if elements:
            texts.append(self._list(elements))
        return "".join(texts)

    def _list(self, elements: list[str]) -> str:
        begin = "," if self._listing else f'{self._before}"{self._name}":['
        self._listing = True
        self._before = ","
        return begin + ",".join(elements)

    def end(self) -> str:
        """Return the closing brackets."""
        return ("]" if self._listing else "") + ("{}" if self._before == "{" else "}")


def _key_value(data: bytes) -> str:
    """Convert a KeyValue like `to_json`, but much faster, because large responses consist mostly of these."""
    key, create, mod, version, value, lease = key_value_fields(data)
    parts: list[str] = []
    if key:
        parts.append(f'"key":"{b2a_base64(key, newline=False).decode()}"')
    if create:
        parts.append(f'"create_revision":"{create}"')
    if mod:
        parts.append(f'"mod_revision":"{mod}"')
    if version:
        parts.append(f'"version":"{version}"')
    if value:
        parts.append(f'"value":"{b2a_base64(value, newline=False).decode()}"')
    if lease:
        parts.append(f'"lease":"{lease}"')
    return "{" + ",".join(parts) + "}"


def _bytes(value: bytes) -> str:
    return '"' + b2a_base64(value, newline=False).decode() + '"'


def _lease_status(data: bytes) -> str:
    return to_json(pb.LeaseStatus.FromString(data))


# The responses that can be large, with the field number of their list and the converter for its elements.
LISTS: Final[dict[type[Message], tuple[int, Callable[[bytes], str]]]] = {
    pb.RangeResponse: (pb.RangeResponse.KVS_FIELD_NUMBER, _key_value),
    pb.DeleteRangeResponse: (pb.DeleteRangeResponse.PREV_KVS_FIELD_NUMBER, _key_value),
    pb.LeaseTimeToLiveResponse: (pb.LeaseTimeToLiveResponse.KEYS_FIELD_NUMBER, _bytes),
    pb.LeaseLeasesResponse: (pb.LeaseLeasesResponse.LEASES_FIELD_NUMBER, _lease_status),
}


class _FieldWriter:
    """Converts the values of one field. It copies the descriptor's properties, because reading those is slow."""

    def __init__(self, field: FieldDescriptor) -> None:
        self._label = f'"{field.name}":'
        self._repeated = is_repeated(field)
        self._nested = field.message_type is not None
        self._quoted = field.type in _QUOTED
        kind = field.enum_type
        self._names: dict[int, str] = {} if kind is None else {each.number: f'"{each.name}"' for each in kind.values}

    def member(self, value: Any) -> str:
        """Return the field's name and value. Recursion is bounded, because protobuf parses at most 100 levels."""
        if self._repeated:
            return f"{self._label}[{','.join([self._one(element) for element in value[:]])}]"
        return self._label + self._one(value)

    def _one(self, value: Any) -> str:
        if self._nested:
            return to_json(value)
        if self._quoted:
            return f'"{value}"'
        if isinstance(value, bytes):
            return _bytes(value)
        if isinstance(value, str):
            return text(value)
        if isinstance(value, bool):
            return "true" if value else "false"
        return self._names.get(value) or str(value)


_WRITERS: Final[dict[FieldDescriptor, _FieldWriter]] = {}
