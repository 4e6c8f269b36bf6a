"""The fast path for requests: convert a short, ordinary JSON object in one step, with Python's `json`.

It reports no errors. Whatever is invalid or unusual is left to `gojson` and `decode`, which have Go's rules and texts.
"""

import json
from typing import Any, Final

from google.protobuf.message import Message

from quorate.gateway import base64
from quorate.gateway.decode import MAX_DEPTH, FieldInfo, fields_of

# These two keep the conversion within about STEP_NS, and far below every limit of the general path.
MAX_BYTES: Final = 32 << 10
MAX_MARKS: Final = 512  # commas and opening brackets; one of them precedes each member or element

# An object becomes a tuple of pairs, which keeps duplicate names. `int` rejects NaN and Infinity, as Go does.
_PARSER: Final = json.JSONDecoder(object_pairs_hook=tuple, parse_constant=int)


def read_plain(kind: type[Message], data: bytearray) -> Message | None:
    """Return the message if `data` is exactly one ordinary request. Otherwise return None."""
    size = len(data)
    if size > MAX_BYTES or (size > MAX_MARKS and data.count(b",") + data.count(b"{") + data.count(b"[") > MAX_MARKS):
        return None
    message = kind()
    try:
        text = data.decode().strip(" \t\r\n")
        if "\\" in text and "\\u" in text:  # Python accepts unpaired surrogates; one character is found much faster
            return None
        members, end = _PARSER.raw_decode(text)
        _fill(message, members, 0)
    except ValueError, RecursionError:
        return None
    return message if end == len(text) else None


def _fill(message: Any, members: object, depth: int) -> None:
    """Set the fields of an empty message. Raises ValueError if the general path must decide."""
    if not isinstance(members, tuple) or depth > MAX_DEPTH:
        raise ValueError
    fields = fields_of(message)
    seen = 0
    for name, given in members:
        field = fields.get(name)
        if field is None:
            continue
        if seen & field.bit:
            raise ValueError
        seen |= field.bit
        if given is None:
            continue
        if field.repeated:
            if not isinstance(given, list):
                raise ValueError
            target = getattr(message, field.name)
            for element in given:
                if field.kind == "message":
                    _fill(target.add(), element, depth + 1)
                else:
                    target.append(_scalar(field, element))
        elif field.kind == "message":
            target = getattr(message, field.name)
            target.SetInParent()
            _fill(target, given, depth + 1)
        else:
            setattr(message, field.name, _scalar(field, given))


def _scalar(field: FieldInfo, given: object) -> object:
    """Convert a scalar for a field. Raises ValueError if the general path must decide."""
    kind = field.kind
    found: object = None
    if kind == "bytes":
        found = base64.decode(given.encode()) if isinstance(given, str) else None
    elif kind == "string":
        found = given if isinstance(given, str) else None
    elif kind == "bool":
        found = given if isinstance(given, bool) else None
    elif kind == "enum" and isinstance(given, str):
        found = field.numbers.get(given)
    elif isinstance(given, (int, str)):
        text = str(given)
        number = int(text)
        if str(number) == text and field.low <= number <= field.high:  # `int` also accepts "+1", " 1" and "0_1"
            found = number
    if found is None:
        raise ValueError
    return found
