r"""Decode Kubernetes objects from the API server's storage format into what `kubectl get -o json` shows.

    b"k8s\0" + Unknown{1: TypeMeta{1: apiVersion, 2: kind}, 2: the object's own message}

Field names and omission rules come from a table that tools/gen_kubernetes.py generates from the Go sources. The table
maps each kind to the index of its message, and lists the fields of each message:

    [number, name in JSON, type and marks, index of the field's message]

The types are s string, i integer, b bool, f double, y bytes, m message and l list of strings. These types have their
own JSON form: t Time, u MicroTime, q Quantity, o IntOrString, r raw JSON. In OpenAPI schemas, B, A and S are either a
schema or, respectively, a bool, a list of schemas or a list of strings. The marks are [ repeated, { map with string
keys, * pointer, ? omitempty, 0 omitzero.

A field without a name is embedded: its fields are merged into the parent.

Since Kubernetes 1.38, a value may be in a compression frame (k8s.io/apiserver: storage/value/compression/format.go):

    b"\0k8s" + algorithm + CRC32C of all other bytes, little-endian + body

The body is the value itself (algorithm 0), or its length as a varint and a raw DEFLATE stream (algorithm 1).
"""

import base64
import gzip
import json
import re
import struct
import zlib
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import cache
from importlib.resources import files
from typing import Any, Final

from google_crc32c import extend

from quorate.base.protowire import FieldScanner, read_varint, signed

PROTOBUF: Final = b"k8s\0"
ENCRYPTED: Final = b"k8s:enc:"
JSON_SPACES: Final = " \t\r\n"

_FRAME: Final = b"\0k8s"
_STORED: Final = _FRAME + b"\0"
_DEFLATED: Final = _FRAME + b"\1"
_CRC_AT: Final = 5
_BODY_AT: Final = 9
_INFLATED_MAX: Final = (1536 - 64) << 10  # the API server's MaxPlaintextBytes

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
# A JSON escape sequence. A match without group 1 is a lone surrogate.
_ESCAPE: Final = re.compile(
    r"(\\[^u]|\\u(?i:d[89ab][0-9a-f]{2})\\u(?i:d[c-f][0-9a-f]{2}))|\\u(?i:d[89a-f][0-9a-f]{2})", re.S
)
_Raw = bytes | int

NODES_MAX: Final = 100_000
"""The most elements to format. A few stored bytes can expand to a large object, because absent fields are shown too."""

TOO_MANY: Final = f"more than {NODES_MAX:,} elements"


class UnreadableError(Exception):
    """A value cannot be decoded. The message says why."""


def read_value(value: bytes) -> Any:
    """Decode a stored value into a Kubernetes object, a JSON object or list, text, or bytes.

    Raises UnreadableError if an object is encrypted, corrupt, too large, or of an unknown kind.
    """
    if value.startswith(ENCRYPTED):
        provider, version, key = [*_text(value[len(ENCRYPTED) : 200]).split(":"), "", "", ""][:3]
        raise UnreadableError(f"encrypted by the API server: provider {provider} {version}, key {key}")
    value = decompress(value)
    if value.startswith(PROTOBUF):
        try:
            return _Reader().envelope(value[len(PROTOBUF) :])
        except (ValueError, RecursionError, struct.error) as error:
            raise UnreadableError(f"corrupt Kubernetes object: {error}") from None
    text = text_or_bytes(value)
    if isinstance(text, str) and text.lstrip(JSON_SPACES)[:1] in ("{", "["):
        try:
            return read_json(text)
        except ValueError:
            return text
        except RecursionError:
            raise UnreadableError("JSON that is nested too deeply") from None
    return text


def decompress(value: bytes) -> bytes:
    """Return the content of a compression frame, and any other value unchanged. Raises UnreadableError."""
    if not value.startswith(_FRAME):
        return value
    head, body = value[:_CRC_AT], value[_BODY_AT:]
    if value[_CRC_AT:_BODY_AT] != struct.pack("<I", extend(extend(0, head), body)):
        raise UnreadableError("corrupt compressed Kubernetes object: checksum mismatch")
    if head == _STORED:
        return body
    if head != _DEFLATED:
        raise UnreadableError(f"cannot decode Kubernetes object: the compression algorithm {head[-1]} is not known")
    try:
        return _inflate(body)
    except (ValueError, zlib.error) as error:
        raise UnreadableError(f"corrupt compressed Kubernetes object: {error}") from None


def _inflate(body: bytes) -> bytes:
    size, at = read_varint(body, 0)
    if not 0 < size <= _INFLATED_MAX:
        raise ValueError(f"invalid length {size}")
    stream = zlib.decompressobj(-zlib.MAX_WBITS)
    content = stream.decompress(body[at:], size + 1)
    if len(content) != size or not stream.eof or stream.unused_data:
        raise ValueError("the data does not match its declared length")
    return content


def decompressed_size(value: bytes) -> int:
    """Return an upper bound on the length of `decompress(value)`, without decompressing."""
    if value.startswith(_DEFLATED):
        with suppress(ValueError):
            return max(len(value), min(read_varint(value, _BODY_AT)[0], _INFLATED_MAX))
    return len(value)


def text_or_bytes(value: bytes) -> str | bytes:
    """Return the value as text if it is valid UTF-8, and unchanged otherwise."""
    try:
        return value.decode()
    except UnicodeDecodeError:
        return value


def read_json(text: str, fields: Callable[[list[tuple[str, Any]]], Any] | None = None) -> Any:
    """Parse JSON, replacing lone surrogates as Go does. Raises ValueError or RecursionError.

    `fields` is the `object_pairs_hook` of `json.loads`.
    """
    return json.loads(_ESCAPE.sub(lambda escape: escape[1] or "\\ufffd", text), object_pairs_hook=fields)


def final_version(version: str, kind: str) -> str:
    """Return "GROUP/v1" if this version of the kind has the same message as v1, and otherwise the version itself."""
    kinds = _table()["kinds"]
    final = f"{version.partition('/')[0]}/v1"
    index = kinds.get(f"{version}/{kind}")
    return final if index is not None and index == kinds.get(f"{final}/{kind}") else version


@cache
def _table() -> Any:
    return json.loads(gzip.decompress(files(__package__).joinpath("kubernetes.json.gz").read_bytes()))


def _scan(data: bytes) -> dict[int, list[_Raw]]:
    """Return a message's values by field number, in wire order."""
    found: dict[int, list[_Raw]] = {}
    scanner = FieldScanner(data)
    while scanner.next():
        raw = scanner.value if scanner.wire == 0 else data[scanner.start : scanner.end]
        found.setdefault(scanner.number, []).append(raw)
    return found


def _last(fields: dict[int, list[_Raw]], number: int) -> bytes:
    """Return the bytes of a field that may be absent."""
    return _bytes(fields.get(number, [b""])[-1])


class _Reader:
    """Decodes one stored object of at most NODES_MAX elements."""

    def __init__(self) -> None:
        self._messages = _table()["messages"]
        self._left = NODES_MAX

    def envelope(self, data: bytes) -> Any:
        """Return an object with its kind."""
        fields = _scan(data)
        names = _scan(_last(fields, 1))
        version, kind = (_text(_last(names, number)) for number in (1, 2))
        group, slash, short = version.rpartition("/")
        index = _table()["kinds"].get(f"{group if slash else ''}/{short}/{kind}")
        if index is None:
            raise UnreadableError(f"cannot decode Kubernetes object: the kind {version} {kind} is not known")
        return {"apiVersion": version, "kind": kind, **self._message(index, _last(fields, 2))}

    def _message(self, index: int, data: bytes) -> dict[str, Any]:
        """Decode a message into its JSON form, omitting the fields that Go omits."""
        found = _scan(data)
        shown: dict[str, Any] = {}
        for number, name, form, *inner in self._messages[index]:
            letter, marks = form[0], form[1:]
            raws = found.get(number, [])
            if not raws and form == "m?":
                continue  # structs are always written, so the writer's version did not have this field
            value: Any = None
            if "[" in marks:
                value = [self._value(letter, raw, inner) for raw in raws] or None
            elif "{" in marks:
                value = dict([self._entry(letter, raw, inner) for raw in raws]) or None
            elif raws or "*" not in marks:
                value = self._value(letter, raws[-1] if raws else _ABSENT.get(letter, b""), inner)
            if not name:
                shown |= value or {}
            elif not ("?" in marks and _empty(letter, marks, value)) and not ("0" in marks and not any(raws)):
                shown[name] = value
        self._left -= 1 + len(shown)
        if self._left < 0:
            raise UnreadableError(TOO_MANY)
        return shown

    def _entry(self, letter: str, raw: _Raw, inner: list[int]) -> tuple[str, Any]:
        """Return key and value of a map's entry."""
        fields = _scan(_bytes(raw))
        value = self._value(letter, fields.get(2, [_ABSENT.get(letter, b"")])[-1], inner)
        return _text(_last(fields, 1)), value

    def _value(self, letter: str, raw: _Raw, inner: list[int]) -> Any:
        """Decode one value into its JSON form."""
        if isinstance(raw, int):
            if letter not in "ib":
                raise ValueError("unexpected varint field")
            return bool(raw) if letter == "b" else signed(raw)
        if letter in "ib":
            raise ValueError("expected a varint field")
        if letter == "m":
            return self._message(inner[0], raw)
        if letter in "BAS":
            return self._schema(letter, raw, inner[0])
        if letter == "r":
            return self._raw_json(raw)
        return _READERS[letter](raw)

    def _schema(self, letter: str, raw: bytes, index: int) -> Any:
        """Decode a field that is either a schema or a bool, a list of schemas, or a list of strings."""
        fields = _scan(raw)
        number = 2 if letter == "B" else 1
        props = next(inner[0] for _, _, form, *inner in self._messages[index] if form[0] == "m")
        if letter == "A" and 2 in fields:
            return [self._message(props, _bytes(each)) for each in fields[2]]
        if letter == "S" and 2 in fields:
            return [_text(_bytes(each)) for each in fields[2]]
        if number in fields:
            return self._message(props, _last(fields, number))
        return fields.get(1) == [1] if letter == "B" else None

    def _raw_json(self, raw: bytes) -> Any:
        data = _last(_scan(raw), 1)
        if data.startswith(PROTOBUF):
            return self.envelope(data[len(PROTOBUF) :])
        return read_json(data.decode()) if data else None


def _empty(letter: str, marks: str, value: Any) -> bool:
    """Return whether `omitempty` omits a value. It never omits a struct, and omits a pointer only if it is nil."""
    if set(marks) & set("*[{"):
        return value is None
    return letter in "sibfyl" and value in (None, "", 0, [])


def _bytes(raw: _Raw) -> bytes:
    if isinstance(raw, int):
        raise ValueError("unexpected varint field")  # noqa: TRY004 - the data is invalid, not the caller's type
    return raw


def _text(raw: bytes) -> str:
    return raw.decode(errors="replace")


def _time(raw: bytes, micro: bool = False) -> str | None:
    if not raw:
        return None
    fields = _scan(raw)
    seconds, nanos = (fields.get(number, [0])[-1] for number in (1, 2))
    if not isinstance(seconds, int) or not isinstance(nanos, int):
        raise ValueError("invalid timestamp")  # noqa: TRY004
    try:
        when = _EPOCH + timedelta(seconds=signed(seconds), microseconds=nanos // 1000)
    except OverflowError:
        raise ValueError("timestamp out of range") from None
    return when.replace(tzinfo=None).isoformat(timespec="microseconds" if micro else "seconds") + "Z"


def _int_or_string(raw: bytes) -> int | str:
    fields = _scan(raw)
    if fields.get(1, [0])[-1] == 1:
        return _text(_last(fields, 3))
    number = fields.get(2, [0])[-1]
    return signed(number) if isinstance(number, int) else 0


_ABSENT: Final[dict[str, _Raw]] = {"i": 0, "b": 0, "f": b"\0" * 8}
_READERS: Final[dict[str, Callable[[bytes], Any]]] = {
    "s": _text,
    "y": lambda raw: base64.b64encode(raw).decode(),
    "f": lambda raw: struct.unpack("<d", raw)[0],
    "l": lambda raw: [_text(_bytes(each)) for each in _scan(raw).get(1, [])],
    "t": _time,
    "u": lambda raw: _time(raw, micro=True),
    "q": lambda raw: _text(_last(_scan(raw), 1)) or "0",
    "o": _int_or_string,
}
