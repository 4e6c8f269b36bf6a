"""A JSON reader that takes and refuses what Go's encoding/json does, in its words, in whatever pieces the data come.

What a string or a number means depends on the field that it is for, so that it is kept as it was sent. Time is linear
in the data, however they are cut: no byte is looked at more than a few times, and no pattern can match a text in two
ways (`*+` and `++` never go back). Source: Go 1.26, encoding/json/{scanner,decode,stream}.go.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Generator
from dataclasses import dataclass
from typing import Final, TypeAlias, cast

from quorate.base.gotext import quote

MAX_DEPTH: Final = 10_000
MAX_VALUES: Final = 250_000
"""How many names and values there may be in one: more than the largest transaction has."""

MAX_SCALARS: Final = 10_000
"""How many elements or members one of them may have that are no objects or lists: to let go of more takes long."""

SPACE: Final = b" \t\r\n"


@dataclass(eq=False)
class Value:
    """A value, and where it begins in the data.

    `raw` is a scalar as it was sent, with the quotes of a string; of an object or a list it is the opening bracket, and
    `inside` are the elements, or names and values in turn.
    """

    raw: bytes
    at: int
    inside: list[Value]


NOTHING: Final[list[Value]] = []
"""What is inside a scalar."""


class JsonError(Exception):
    """What is not JSON; the text is Go's."""


class NeedMoreError(Exception):
    """The value is not complete yet."""


class Decoder:
    """Takes data as they come, and gives the values in them, one after another."""

    def __init__(self, data: bytes = b"", ended: bool = False) -> None:
        self._data = bytearray(data)
        self._taken = 0  # bytes at its beginning that the last value was made of
        self._ended = ended
        self._reading: Generator[None, None, Value] | None = None  # the value that the data broke off in

    def feed(self, data: bytes | bytearray) -> None:
        self._data += data

    def end(self) -> None:
        self._ended = True

    def close(self) -> None:
        """Drop the data. An unfinished value refers back to the decoder, which would wait for the garbage collector."""
        self._reading = None
        self._data = bytearray()
        self._taken = 0

    def waiting_bytes(self) -> int:
        """Return the size of the data that no value was made of yet."""
        return len(self._data) - self._taken

    def value(self) -> Value | None:
        """Return the next value, None when the data ended before it; what follows it is not looked at.

        Raises NeedMoreError when it is not complete yet, and JsonError.
        """
        reading = self._reading
        if reading is None:
            del self._data[: self._taken]
            self._taken = 0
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
        """Return the line and column, from 1, of what is in the last value; space before that does not count."""
        before = self._data[: value.at].lstrip(SPACE)
        line = before.count(b"\n") + 1
        column = len(before[before.rfind(b"\n") + 1 :].decode(errors="replace")) + 1
        return f"line {line}:{column}"

    def _read(self) -> Generator[None, None, Value]:
        """Read a value; yields when it needs more data."""
        data = self._data
        at = start = count = 0
        around: list[Value] = []  # what we are in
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
                    count += 1 - len(inside)
                    end = _read_run(around[-1], data, at)
                    count += len(inside)
                    if count > MAX_VALUES:
                        raise JsonError(f"more than {MAX_VALUES} names and values")
                    if end > at:
                        if len(inside) > MAX_SCALARS:
                            raise JsonError(f"more than {MAX_SCALARS} elements or members")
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
    """Take the elements or members that begin at `at`, as long as each is a scalar with a comma; return where they end.

    This is for speed alone: Python's steps are slow, its patterns are not.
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

_Matcher: TypeAlias = Callable[[bytearray, int], re.Match[bytes]]


def _matcher(pattern: bytes) -> _Matcher:
    """Return what matches a pattern that matches everywhere, nothing if need be."""
    return cast(_Matcher, re.compile(pattern).match)


_SPACE: Final = rb"[ \t\r\n]*+"
_CHARS: Final = rb'(?:[^"\\\x00-\x1f]++|\\(?:["\\/bfnrt]|u[0-9A-Fa-f]{4}))*+'
_SCALAR: Final = rb'"%b"|-?(?:0|[1-9][0-9]*+)(?:\.[0-9]++)?+(?:[eE][+-]?[0-9]++)?+|true|false|null' % _CHARS
_ELEMENT: Final = re.compile(rb"%b(%b)%b," % (_SPACE, _SCALAR, _SPACE))
_ELEMENTS: Final = _matcher(rb"(?:%b)*+" % _ELEMENT.pattern)
_MEMBER: Final = re.compile(rb'%b("%b")%b:%b(%b)%b,' % (_SPACE, _CHARS, _SPACE, _SPACE, _SCALAR, _SPACE))
_MEMBERS: Final = _matcher(rb"(?:%b)*+" % _MEMBER.pattern)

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
"""Where a run of simple elements or members may begin, and the state behind it."""
_SCALAR_END: Final = "scalar end"
_CLOSE: Final = "close"

_STATES: Final[dict[str, tuple[_Matcher, dict[int, str], str]]] = {}
"""What is passed over, where each character leads that may follow, and what is said of others.

Where nothing is said, the other character stands behind a number.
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
