"""Convert JSON to protobuf messages by the rules of protojson, which etcd's gateway uses for requests.

Fields are matched by their proto or JSON name. Unknown fields and unknown enum names are ignored, and null is the same
as absent. Integers may be quoted and have an exponent, enums are names or numbers, and bytes are base64. Errors have
Go's texts. Source: google.golang.org/protobuf 1.36, encoding/protojson/decode.go.
"""

import json
import re
from collections.abc import Iterator
from decimal import Decimal
from typing import Any, Final, cast

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from quorate.base.gotext import quote
from quorate.gateway import base64
from quorate.gateway.gojson import NOTHING, TooLargeError, Value
from quorate.proto.fields import is_repeated
from quorate.sched.limit_table import TXN_DEPTH

MAX_DEPTH: Final = 100
"""The maximum nesting of messages. The protobuf parser that reads them next allows no more."""

_KINDS: Final = {
    FieldDescriptor.TYPE_BOOL: ("bool", 0, 1),
    FieldDescriptor.TYPE_BYTES: ("bytes", 0, 0),
    FieldDescriptor.TYPE_ENUM: ("enum", -(2**31), 2**31 - 1),
    FieldDescriptor.TYPE_INT32: ("int32", -(2**31), 2**31 - 1),
    FieldDescriptor.TYPE_INT64: ("int64", -(2**63), 2**63 - 1),
    FieldDescriptor.TYPE_MESSAGE: ("message", 0, 0),
    FieldDescriptor.TYPE_STRING: ("string", 0, 0),
    FieldDescriptor.TYPE_UINT32: ("uint32", 0, 2**32 - 1),
    FieldDescriptor.TYPE_UINT64: ("uint64", 0, 2**64 - 1),
}
"""Go's name for each type, and the range of the numeric ones."""

_NULL: Final = b"null"
_BOOLS: Final = {b"true": True, b"false": False}
_INTEGER: Final = re.compile(rb"-?(?:0|[1-9][0-9]{0,19})")
_NUMBER: Final = re.compile(rb"-?(?:0|[1-9][0-9]*+)(?:\.[0-9]++)?+(?:[eE][+-]?[0-9]{1,10})?+")
_WORD: Final = re.compile(r"[-+.\w]*+", re.ASCII)
"""The part of a quoted number that is parsed. The rest is ignored."""
_SURROGATE: Final = re.compile(r"[\ud800-\udfff]")
_LONE_SURROGATE: Final = re.compile(r"\\u[dD](?:[89abAB]..(?!\\u[dD][c-fC-F])|(?<!\\u[dD][89abAB]..\\u[dD])[c-fC-F]..)")
"""An unpaired surrogate escape, in text whose escaped backslashes have been replaced."""


class WrongValueError(Exception):
    """A value that is invalid for its field. The error message has `before`, the value's position, then `text`."""

    def __init__(self, value: Value, text: str, before: str = "") -> None:
        super().__init__(text)
        self.value = value
        self.text = text
        self.before = before


class FieldInfo:
    """Cached properties of a field descriptor."""

    def __init__(self, field: FieldDescriptor) -> None:
        self.name: str = field.name
        self.json_name: str = field.json_name
        self.repeated: bool = is_repeated(field)
        self.kind, self.low, self.high = _KINDS[field.type]
        union = field.containing_oneof
        self.union: str = union.full_name if union is not None else ""
        self.bit: int = 1 << (field if union is None else union.fields[0]).index  # shared by the fields of a oneof
        kind = field.enum_type
        self.numbers: dict[str, int] = {value.name: value.number for value in kind.values} if kind is not None else {}


_FIELDS: Final[dict[type[Message], dict[str, FieldInfo]]] = {}


def fill(message: Message, value: Value, depth: int = 0) -> Iterator[None]:
    """Set the fields of an empty message. Yields after each value, so that the work can be sliced.

    List elements are freed as they are read, because freeing a long list at once would block the event loop too. Raises
    WrongValueError, or JsonError if the nesting is too deep.
    """
    if value.raw != b"{":
        raise _unexpected(value)
    if depth > MAX_DEPTH:
        raise TooLargeError(TXN_DEPTH, "proto: exceeded max recursion depth")  # only transactions nest
    fields = fields_of(message)
    seen: set[str] = set()
    inside = value.inside
    for index in range(0, len(inside), 2):
        yield
        name, given = inside[index], inside[index + 1]
        field = fields.get(_text(name))
        if field is None:
            yield from _skip(given)
            continue
        if field.name in seen:
            raise WrongValueError(name, f"duplicate field {_shown(name)}")
        seen.add(field.name)
        if given.raw == _NULL:
            continue
        if field.union:
            if field.union in seen:
                raise WrongValueError(name, f"error parsing {_shown(name)}, oneof {field.union} is already set")
            seen.add(field.union)
        yield from _set_field(message, field, given, depth)


def _skip(value: Value) -> Iterator[None]:
    """Skip an unknown field's value, but still validate its strings."""
    waiting = [value]
    while waiting:
        yield
        next_one = waiting.pop()
        waiting += reversed(next_one.inside)
        next_one.inside = NOTHING
        if next_one.raw.startswith(b'"'):
            _text(next_one)


def fields_of(message: Message) -> dict[str, FieldInfo]:
    """Return a message's fields by their proto and JSON names."""
    fields = _FIELDS.get(type(message))
    if fields is None:
        fields = {}
        for descriptor in cast(Descriptor, message.DESCRIPTOR).fields:
            field = FieldInfo(descriptor)
            fields[field.name] = fields[field.json_name] = field
        _FIELDS[type(message)] = fields
    return fields


def _set_field(message: Message, field: FieldInfo, given: Value, depth: int) -> Iterator[None]:
    nested = field.kind == "message"
    if field.repeated:
        if given.raw != b"[":
            raise _unexpected(given)
        target = getattr(message, field.name)
        for element in given.inside:
            yield
            if nested:
                yield from fill(target.add(), element, depth + 1)
                element.inside = NOTHING
            else:
                scalar = _scalar(field, element)
                if scalar is not None:
                    target.append(scalar)
    elif nested:
        target = getattr(message, field.name)
        target.SetInParent()
        yield from fill(target, given, depth + 1)
    else:
        scalar = _scalar(field, given)
        if scalar is not None:
            setattr(message, field.name, scalar)


def _scalar(field: FieldInfo, value: Value) -> Any:
    """Convert a scalar for a field. Return None for an unknown enum name."""
    kind, raw = field.kind, value.raw
    found: Any = None
    if kind == "bool":
        found = _BOOLS.get(raw)
    elif not raw.startswith(b'"'):
        if kind != "bytes" and kind != "string":
            found = _integer(field, raw)
    elif kind == "bytes":
        found = base64.decode(raw[1:-1] if b"\\" not in raw else _text(value).encode())
    elif kind == "string":
        found = _text(value)
    elif kind == "enum":
        return field.numbers.get(_text(value))
    else:
        text = _text(value)
        if text == text.strip():
            found = _integer(field, _WORD.match(text)[0].encode())  # type: ignore[index]
    if found is None:
        raise WrongValueError(value, f"invalid value for {kind} field {field.json_name}: {_shown(value)}")
    return found


def _integer(field: FieldInfo, text: bytes) -> int | None:
    """Parse an integer, which may be written like `1e3`. Return None if it is not an integer or out of range."""
    if _INTEGER.fullmatch(text):
        number = int(text)
    elif _NUMBER.fullmatch(text):
        exact = Decimal(text.decode())
        if exact and (exact.adjusted() > 19 or exact != exact.to_integral_value()):
            return None
        number = int(exact) if exact else 0
    else:
        return None
    return number if field.low <= number <= field.high else None


def _text(value: Value) -> str:
    """Return the text of a string."""
    try:
        text = value.raw.decode()
    except UnicodeDecodeError:
        raise WrongValueError(value, "invalid UTF-8 in string", "syntax error ") from None
    if "\\" not in text:
        return text[1:-1]
    read = cast(str, json.loads(text))
    if _SURROGATE.search(read):
        after = _LONE_SURROGATE.search(text.replace(r"\\", "--")).end()  # type: ignore[union-attr]
        wrong = quote(text[after : after + 6])  # Go quotes the text after the escape
        raise WrongValueError(value, f"invalid escape code {wrong} in string", "syntax error ")
    return read


def _unexpected(value: Value) -> WrongValueError:
    return WrongValueError(value, f"unexpected token {_shown(value)}", "syntax error ")


def _shown(value: Value) -> str:
    if value.raw.startswith(b'"'):
        _text(value)  # may raise: an invalid string takes precedence over a wrong value
    return value.raw.decode()
