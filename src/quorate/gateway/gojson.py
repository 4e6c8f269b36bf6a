"""An incremental JSON parser that accepts and rejects the same input as Go's encoding/json, with the same errors.

Strings and numbers are kept as raw bytes, because their meaning depends on the target field. Time is linear however the
input is split: no byte is examined more than a few times, and no pattern is ambiguous (`*+` and `++` never backtrack).
Source: Go 1.26, encoding/json/{scanner,decode,stream}.go.
"""

import re
from collections.abc import Callable, Generator
from typing import Final, cast

from quorate.base.gotext import quote
from quorate.sched.limit_table import JSON_SCALARS, JSON_VALUES, Limit
from quorate.sched.limits import JSON_SCALARS_MAX, JSON_VALUES_MAX

MAX_DEPTH: Final = 10_000

VALUE_BYTES: Final = 200
"""The approximate memory of a `Value`, without its text."""

_TOO_MANY: Final = "request is too large: more than {} JSON names and values; the limit grows with --max-txn-ops"
_TOO_LONG: Final = f"request is too large: more than {JSON_SCALARS_MAX} entries in a JSON array or object"

SPACE: Final = b" \t\r\n"


class Value:
    """A JSON value and its offset in the input.

    For a scalar, `raw` is its source text, including a string's quotes. For a list or object, `raw` is the opening
    bracket, and `inside` has the elements, or alternating names and values.
    """

    __slots__ = ("at", "inside", "raw")

    def __init__(self, raw: bytes, at: int, inside: list[Value]) -> None:
        self.raw = raw
        self.at = at
        self.inside = inside


NOTHING: Final[list[Value]] = []
"""The `inside` of a scalar."""


class JsonError(Exception):
    """Invalid JSON. The message is Go's."""


class TooLargeError(JsonError):
    """The JSON exceeds a limit that etcd lacks."""

    def __init__(self, limit: Limit, text: str) -> None:
        super().__init__(text)
        self.limit = limit


class NeedMoreError(Exception):
    """The value is not complete yet."""


class Decoder:
    """Accepts input in chunks, and returns its top-level values one by one."""

    def __init__(self, data: bytes = b"", ended: bool = False, max_values: int = JSON_VALUES_MAX) -> None:
        self._max_values = max_values
        self.values = 0  # names and values parsed so far within the current top-level value
        self._data = bytearray(data)
        self._taken = 0  # bytes at the start of `_data` that belong to the last value
        self._ended = ended
        self._reading: Generator[None, None, Value] | None = None  # the suspended parse of an incomplete value

    def feed(self, data: bytes | bytearray) -> None:
        self._data += data

    def end(self) -> None:
        self._ended = True

    def close(self) -> None:
        """Drop the data. An unfinished value refers back to the decoder, which would wait for the garbage collector."""
        self._reading = None
        self._data = bytearray()
        self._taken = self.values = 0

    def waiting_bytes(self) -> int:
        """Return the number of bytes that are not yet part of a returned value."""
        return len(self._data) - self._taken

    def value(self) -> Value | None:
        """Return the next value, or None at the end of the input. Input after the value is not examined.

        Raises NeedMoreError if the value is incomplete, and JsonError if it is invalid.
        """
        reading = self._reading
        if reading is None:
            del self._data[: self._taken]
            self._taken = self.values = 0
            reading = self._read()
        self._reading = None
        try:
            next(reading)
        except StopIteration as read:
            return cast(Value, read.value)
        if not self._ended:
            self._reading = reading
            raise NeedMoreError
        if self._data.strip(SPACE):
            raise JsonError("unexpected EOF")
        return None

    def place(self, value: Value) -> str:
        """Return the 1-based line and column of a part of the last value, ignoring leading white space."""
        before = self._data[: value.at].lstrip(SPACE)
        line = before.count(b"\n") + 1
        column = len(before[before.rfind(b"\n") + 1 :].decode(errors="replace")) + 1
        return f"line {line}:{column}"

    def _read(self) -> Generator[None, None, Value]:
        """Read a value; yields when it needs more data."""
        data = self._data
        at = start = 0
        around: list[Value] = []  # the enclosing lists and objects
        state = _VALUE
        while True:
            passed, follow, wrong = _STATES[state]
            at = passed(data, at).end()
            if at == len(data) and (wrong or not self._ended):
                yield
                continue
            following = follow.get(data[at]) if at < len(data) else None
            if following is not None:
                at += 1
            elif wrong:
                raise _unexpected(data[at], wrong)
            else:
                following = _SCALAR_END
            if following is _SCALAR_END:
                value = Value(bytes(data[start:at]), start, NOTHING)
            elif following is _CLOSE:
                value = around.pop()
            else:
                if state in _BETWEEN:
                    start = at - 1
                if following is _NEW_LIST or following is _NEW_OBJECT:
                    if len(around) >= MAX_DEPTH:
                        raise _unexpected(data[start], "exceeded max depth")
                    around.append(Value(_OBJECT if following is _NEW_OBJECT else _LIST, start, []))
                state = following
                if state in _RUNS:
                    inside = around[-1].inside
                    before = len(inside)
                    end = _read_run(around[-1], data, at)
                    self.values += 1 + len(inside) - before
                    if self.values > self._max_values:
                        raise TooLargeError(JSON_VALUES, _TOO_MANY.format(self._max_values))
                    if end > at:
                        if len(inside) > JSON_SCALARS_MAX:
                            raise TooLargeError(JSON_SCALARS, _TOO_LONG)
                        at = end
                        state = _RUNS[state]
                continue
            if not around:
                self._taken = at
                return value
            container = around[-1]
            container.inside.append(value)
            if container.raw == _LIST:
                state = _ELEMENT_END
            else:
                state = _COLON if len(container.inside) % 2 else _MEMBER_END


def _read_run(container: Value, data: bytearray, at: int) -> int:
    """Read consecutive scalar entries that end in a comma, starting at `at`, and return the offset after them.

    This is only an optimization: regular expressions are much faster than the state machine in Python.
    """
    inside = container.inside
    if container.raw == _LIST:
        end = _ELEMENTS(data, at).end()
        if end > at:
            inside += [Value(found[1], found.start(1), NOTHING) for found in _ELEMENT.finditer(data, at, end)]
    else:
        end = _MEMBERS(data, at).end()
        if end > at:
            for found in _MEMBER.finditer(data, at, end):
                inside.append(Value(found[1], found.start(1), NOTHING))
                inside.append(Value(found[2], found.start(2), NOTHING))
    return end


def _unexpected(char: int, context: str) -> JsonError:
    return JsonError(f"invalid character {_quote_char(char)} {context}")


def _quote_char(char: int) -> str:
    text = chr(char)
    return f"'{_QUOTES.get(text) or quote(text)[1:-1]}'"


_OBJECT: Final = b"{"
_LIST: Final = b"["
_QUOTES: Final = {"'": "\\'", '"': '"'}

type _Matcher = Callable[[bytearray, int], re.Match[bytes]]


def _matcher(pattern: bytes) -> _Matcher:
    """Return the `match` method of a pattern that always matches, if only the empty string."""
    return cast(_Matcher, re.compile(pattern).match)


_SPACE: Final = rb"[ \t\r\n]*+"
_CHARS: Final = rb'(?:[^"\\\x00-\x1f]++|\\(?:["\\/bfnrt]|u[0-9A-Fa-f]{4}))*+'
_SCALAR: Final = rb'"%b"|-?(?:0|[1-9][0-9]*+)(?:\.[0-9]++)?+(?:[eE][+-]?[0-9]++)?+|true|false|null' % _CHARS
_ELEMENT: Final = re.compile(rb"%b(%b)%b," % (_SPACE, _SCALAR, _SPACE))
_ELEMENTS: Final = _matcher(rb"(?:%b(?:%b)%b,)*+" % (_SPACE, _SCALAR, _SPACE))
_MEMBER: Final = re.compile(rb'%b("%b")%b:%b(%b)%b,' % (_SPACE, _CHARS, _SPACE, _SPACE, _SCALAR, _SPACE))
_MEMBERS: Final = _matcher(rb'(?:%b"%b"%b:%b(?:%b)%b,)*+' % (_SPACE, _CHARS, _SPACE, _SPACE, _SCALAR, _SPACE))

# The states of Go's scanner. The first are those between scalars.
_VALUE: Final = "value"
_NEW_LIST: Final = "["
_ELEMENT_NEXT: Final = "element"
_ELEMENT_END: Final = "element end"
_NEW_OBJECT: Final = "{"
_KEY: Final = "key"
_COLON: Final = ":"
_MEMBER_END: Final = "member end"
_BETWEEN: Final = frozenset((_VALUE, _NEW_LIST, _ELEMENT_NEXT, _NEW_OBJECT, _KEY))
_RUNS: Final = {_NEW_LIST: _ELEMENT_NEXT, _ELEMENT_NEXT: _ELEMENT_NEXT, _NEW_OBJECT: _KEY, _KEY: _KEY}
"""The states in which a run of scalar entries can begin, and the state after the run."""
_SCALAR_END: Final = "scalar end"
_CLOSE: Final = "close"

_STATES: Final[dict[str, tuple[_Matcher, dict[int, str], str]]] = {}
"""For each state: the pattern to skip, the next state by character, and the error text for other characters.

If the error text is empty, any other character ends a number.
"""


def _state(name: str, passed: bytes, follow: dict[str, str], wrong: str = "") -> None:
    by_char = {ord(char): state for chars, state in follow.items() for char in chars}
    _STATES[name] = (_matcher(passed), by_char, wrong)


def _make_states() -> None:
    nonzero, digit, exponent = "123456789", "0123456789", "in exponent of numeric literal"
    scalar = {'"': "string", "-": "-", "0": "0", nonzero: "integer", "t": "t", "f": "f", "n": "n"}
    value = {**scalar, "[": _NEW_LIST, "{": _NEW_OBJECT}
    _state(_VALUE, _SPACE, value, "looking for beginning of value")
    _state(_NEW_LIST, _SPACE, {**value, "]": _CLOSE}, "looking for beginning of value")
    _state(_ELEMENT_NEXT, _SPACE, value, "looking for beginning of value")
    _state(_ELEMENT_END, _SPACE, {",": _ELEMENT_NEXT, "]": _CLOSE}, "after array element")
    _state(_NEW_OBJECT, _SPACE, {'"': "string", "}": _CLOSE}, "looking for beginning of object key string")
    _state(_KEY, _SPACE, {'"': "string"}, "looking for beginning of object key string")
    _state(_COLON, _SPACE, {":": _VALUE}, "after object key")
    _state(_MEMBER_END, _SPACE, {",": _KEY, "}": _CLOSE}, "after object key:value pair")

    _state("string", _CHARS, {'"': _SCALAR_END, "\\": "\\"}, "in string literal")
    _state("\\", b"", {'"\\/bfnrt': "string", "u": "\\u"}, "in string escape code")
    for name, following in (("\\u", "\\u1"), ("\\u1", "\\u12"), ("\\u12", "\\u123"), ("\\u123", "string")):
        _state(name, b"", {"0123456789abcdefABCDEF": following}, "in \\u hexadecimal character escape")

    _state("-", b"", {"0": "0", nonzero: "integer"}, "in numeric literal")
    _state("0", b"", {".": ".", "eE": "e"})
    _state("integer", b"[0-9]*+", {".": ".", "eE": "e"})
    _state(".", b"", {digit: "fraction"}, "after decimal point in numeric literal")
    _state("fraction", b"[0-9]*+", {"eE": "e"})
    _state("e", b"", {"+-": "e+", digit: "exponent"}, exponent)
    _state("e+", b"", {digit: "exponent"}, exponent)
    _state("exponent", b"[0-9]*+", {})

    for word in ("true", "false", "null"):
        for length in range(1, len(word)):
            char, name = word[length], word[: length + 1]
            wrong = f"in literal {word} (expecting {_quote_char(ord(char))})"
            _state(word[:length], b"", {char: _SCALAR_END if name == word else name}, wrong)


_make_states()
