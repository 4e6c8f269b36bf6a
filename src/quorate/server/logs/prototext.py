"""Formats protobuf messages as they appear in etcd's log lines.

Most use the text format of Go's protobuf library. Puts and value compares use the older format, which has a space (␠)
after each field.

    key:"a" range_end:"b" limit:10 sort_order:DESCEND
    compare:<target:VERSION key:"a" version:1> success:<request_put:<key:"a" value_size:3␠>> failure:<>

The value of a put or compare is never shown, only its size. The output is bounded: strings are cut after 1 KiB, and
long transactions are truncated.

Source: etcd's api/etcdserverpb/raft_internal_stringer.go.
"""

from collections.abc import Iterator
from typing import Final

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from quorate.proto.fields import is_repeated
from quorate.proto.rpc_pb2 import Compare, PutRequest, TxnRequest

LONGEST: Final = 1024
"""How many bytes of a string are shown."""

_TXN_CHARS_MAX: Final = 32 << 10
"""The maximum characters for a transaction. Each piece counts as its length plus _PIECE."""

_PIECE: Final = 16

_ESCAPES: Final = {0x0A: "\\n", 0x0D: "\\r", 0x09: "\\t", 0x22: '\\"', 0x5C: "\\\\"}
_OCTAL: Final = {byte: f"\\{byte:03o}" for byte in (*range(32), *range(127, 256))} | _ESCAPES
_QUOTED: Final = (
    {code: f"\\x{code:02x}" for code in (*range(32), 127)}
    | {code: f"\\u{code:04x}" for code in range(0x80, 0xA0)}
    | {0xDC00 + byte: f"\\x{byte:02x}" for byte in range(0x80, 0x100)}  # invalid UTF-8
    | _ESCAPES
)
_SECRET: Final = frozenset(["password", "hashedPassword", "simple_token"])


class Loggable:
    """A log field that formats a request only if the line is written."""

    def __init__(self, message: Message) -> None:
        self._message = message

    def __str__(self) -> str:
        return loggable(self._message)


def loggable(message: Message) -> str:
    """Return a request's text, without values and passwords.

    This is iterative, because entries from upstream etcd can nest too deep for recursion.
    """
    if not isinstance(message, TxnRequest):
        return _fields(message)
    parts: list[str] = []
    left = _TXN_CHARS_MAX
    rest = [_pieces(message)]  # the innermost last
    while rest:
        piece = next(rest[-1], None)
        if piece is None:
            rest.pop()
        elif isinstance(piece, TxnRequest):
            rest.append(_pieces(piece))
        elif left < 0:
            parts.append("...")
            break
        else:
            parts.append(piece)
            left -= len(piece) + _PIECE
    return "".join(parts)


def _pieces(txn: TxnRequest) -> Iterator[str | TxnRequest]:
    """Yield the text of a transaction in pieces. Nested transactions are yielded unformatted."""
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
    """Return a quoted string. The older format escapes everything except printable ASCII in octal."""
    shown = data[:LONGEST]
    if older:
        text = shown.decode("latin-1").translate(_OCTAL)
    else:
        text = shown.decode("utf-8", "surrogateescape").translate(_QUOTED)
    return f'"{text}"' if len(data) <= LONGEST else f'"{text}"... ({len(data)} bytes)'
