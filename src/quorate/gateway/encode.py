"""Messages to JSON, as protojson writes them with UseProtoNames, which is what etcd's gateway answers.

Fields by their proto names, without those that are not set; 64-bit integers in quotes, enums by name, bytes as base64.
Source: google.golang.org/protobuf 1.36, encoding/protojson/encode.go, which puts spaces behind the commas in some
builds of a program and not in others.
"""

from __future__ import annotations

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
    """Return JSON as the lines of a stream have it: what HTML treats as special is escaped."""
    for special, escaped in _HTML:
        if special in written:  # which is found out sooner than `replace` does
            written = written.replace(special, escaped)
    return written


def to_json(message: Message) -> str:
    """Return a message as JSON. Its fields must be declared in the order of their numbers."""
    return "{" + ",".join([f'"{field.name}":{_value(field, value)}' for field, value in message.ListFields()]) + "}"


def pieces(kind: type[Message], data: bytes, start: int = 0, end: int | None = None) -> Iterator[str]:
    """Yield an encoded message, or that in a part of the data, as JSON in pieces.

    Lists and transactions of them, which may be long, are decoded piece by piece, too. Their fields come in order.
    """
    end = len(data) if end is None else end
    if kind is pb.TxnResponse:
        return _txn_pieces(data, start, end)
    if kind in LISTS:
        return _list_pieces(kind, data, start, end)
    return iter((to_json(kind.FromString(data[start:end])),))


def _txn_pieces(data: bytes, start: int, end: int) -> Iterator[str]:
    fields = FieldScanner(data, start, end)
    before, behind = "{", "}"
    while fields.next():
        if fields.number != pb.TxnResponse.RESPONSES_FIELD_NUMBER:
            yield before + to_json(pb.TxnResponse.FromString(data[fields.tag_at : fields.end]))[1:-1]
        else:
            yield before if behind == "]}" else before + '"responses":['
            yield from _op_pieces(data, fields.start, fields.end)
            behind = "]}"
        before = ","
    yield behind if before == "," else "{}"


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
    """A response with a list, a RangeResponse say, that comes in parts, each of some whole fields in their order."""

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
        """Return what closes it."""
        return ("]" if self._listing else "") + ("{}" if self._before == "{" else "}")


def _key_value(data: bytes) -> str:
    """Return a KeyValue as `to_json` would, at a fraction of the time: long answers consist of these."""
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


# The responses that may be long: the number of the list among their fields, and how its elements are written.
LISTS: Final[dict[type[Message], tuple[int, Callable[[bytes], str]]]] = {
    pb.RangeResponse: (pb.RangeResponse.KVS_FIELD_NUMBER, _key_value),
    pb.DeleteRangeResponse: (pb.DeleteRangeResponse.PREV_KVS_FIELD_NUMBER, _key_value),
    pb.LeaseTimeToLiveResponse: (pb.LeaseTimeToLiveResponse.KEYS_FIELD_NUMBER, _bytes),
    pb.LeaseLeasesResponse: (pb.LeaseLeasesResponse.LEASES_FIELD_NUMBER, _lease_status),
}


def _value(field: FieldDescriptor, value: Any) -> str:
    return (
        "[" + ",".join([_one(field, element) for element in value]) + "]" if is_repeated(field) else _one(field, value)
    )


def _one(field: FieldDescriptor, value: Any) -> str:
    if field.message_type is not None:
        return to_json(value)
    if field.type == FieldDescriptor.TYPE_BYTES:
        return _bytes(value)
    if field.type in _QUOTED:
        return f'"{value}"'
    if field.type == FieldDescriptor.TYPE_STRING:
        return text(value)
    if field.type == FieldDescriptor.TYPE_BOOL:
        return "true" if value else "false"
    if field.enum_type is not None:
        named = field.enum_type.values_by_number.get(value)
        return f'"{named.name}"' if named is not None else str(value)
    return str(value)
