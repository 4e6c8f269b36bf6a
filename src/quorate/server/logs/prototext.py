"""Messages as text, as etcd's log lines hold them: in the form of Go's protobuf library, and puts and values that are
compared in the older form, with a space (␠) behind each field.

    key:"a" range_end:"b" limit:10 sort_order:DESCEND
    compare:<target:VERSION key:"a" version:1> success:<request_put:<key:"a" value_size:3␠>> failure:<>

The value of a put or a comparison is never shown, only its size. Texts stay short, whatever is asked for: of a longer
string the first KiB is shown, of a long transaction what comes first.

Source: etcd's api/etcdserverpb/raft_internal_stringer.go.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from quorate.proto.fields import is_repeated
from quorate.proto.rpc_pb2 import Compare, PutRequest, TxnRequest

LONGEST: Final = 1024
"""How many bytes of a string are shown."""

_ROOM: Final = 32 << 10
"""How many characters a transaction may take, where each piece counts for _PIECE more."""

_PIECE: Final = 16

_ESCAPES: Final = {0x0A: "\\n", 0x0D: "\\r", 0x09: "\\t", 0x22: '\\"', 0x5C: "\\\\"}
_OCTAL: Final = {byte: f"\\{byte:03o}" for byte in (*range(32), *range(127, 256))} | _ESCAPES
_QUOTED: Final = (
    {code: f"\\x{code:02x}" for code in (*range(32), 127)}
    | {code: f"\\u{code:04x}" for code in range(0x80, 0xA0)}
    | {0xDC00 + byte: f"\\x{byte:02x}" for byte in range(0x80, 0x100)}  # bytes that are no UTF-8
    | _ESCAPES
)
_SECRET: Final = frozenset(["password", "hashedPassword", "simple_token"])


class Loggable:
    """A request as text, made when it is asked for."""

    def __init__(self, message: Message) -> None:
        self._message = message

    def __str__(self) -> str:
        return loggable(self._message)


def loggable(message: Message) -> str:
    """Return a request's text, without values and passwords.

    Transactions in the log of a real leader may nest too deep for recursion.
    """
    if not isinstance(message, TxnRequest):
        return _fields(message)
    parts: list[str] = []
    room = _ROOM
    rest = [_pieces(message)]  # the innermost last
    while rest:
        piece = next(rest[-1], None)
        if piece is None:
            rest.pop()
        elif isinstance(piece, TxnRequest):
            rest.append(_pieces(piece))
        elif room < 0:
            parts.append("...")
            break
        else:
            parts.append(piece)
            room -= len(piece) + _PIECE
    return "".join(parts)


def _pieces(txn: TxnRequest) -> Iterator[str | TxnRequest]:
    """Return the text of a transaction with the nested ones as they are."""
    yield "compare:<"
    for place, compare in enumerate(txn.compare):
        yield f" {_fields(compare)}" if place > 0 else _fields(compare)
    yield ">"
    for name, ops in (("success", txn.success), ("failure", txn.failure)):
        yield f" {name}:<"
        for place, op in enumerate(ops):
            if place > 0:
                yield " "
            if op.HasField("request_txn"):
                yield "request_txn:<"
                yield op.request_txn
                yield ">"
            elif op.HasField("request_put"):
                yield f"request_put:<{_fields(op.request_put)}>"
            else:
                yield _fields(op)
        yield ">"


def _fields(message: Message) -> str:
    older = isinstance(message, PutRequest) or (isinstance(message, Compare) and message.HasField("value"))
    parts = []
    for field, value in message.ListFields():
        if older and field.name == "value":
            parts.append(f"value_size:{len(value)}")
        elif field.name not in _SECRET:
            parts += [_one(field, each, older) for each in (value if is_repeated(field) else [value])]
    return "".join([f"{part} " for part in parts]) if older else " ".join(parts)


def _one(field: FieldDescriptor, value: object, older: bool) -> str:
    if isinstance(value, Message):
        return f"{field.name}:{{{_fields(value)}}}"
    if isinstance(value, bytes):
        text = _string(value, older)
    elif isinstance(value, str):
        text = _string(value.encode(), older)
    elif isinstance(value, bool):
        text = "true" if value else "false"
    elif isinstance(value, int) and field.enum_type is not None:
        known = field.enum_type.values_by_number.get(value)
        text = str(value) if known is None else known.name
    else:
        text = str(value)
    return f"{field.name}:{text}"


def _string(data: bytes, older: bool) -> str:
    """Return a string in quotes; the older form has all but printable ASCII as octal."""
    shown = data[:LONGEST]
    if older:
        text = shown.decode("latin-1").translate(_OCTAL)
    else:
        text = shown.decode("utf-8", "surrogateescape").translate(_QUOTED)
    return f'"{text}"' if len(data) <= LONGEST else f'"{text}"... ({len(data)} bytes)'
