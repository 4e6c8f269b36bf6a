"""Read and write an export: the JSON that `etcdctl get --prefix -w json` prints.

    {"header": {...}, "kvs": [{"key": BASE64, "value": BASE64, "lease": ID, ...}], "more": true, "count": N}

etcdctl omits empty and zero fields, so an empty value looks like one that --keys-only has left out. No number is
relied on: jq rounds 64-bit integers, and a filter leaves `count` as it was. Errors name their place as a jq path.
"""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from quorate.ops.keys.writer import Keys
from quorate.proto import rpc_pb2 as pb
from quorate.proto.kv_pb2 import KeyValue

BYTES_MAX: Final = 64 << 20  # a file is checked in memory
TOO_LARGE: Final = f"larger than the limit of {BYTES_MAX >> 20} MiB for an import; export smaller prefixes"
CLOSING: Final = "\n]}\n"

_EXPECTED: Final = "expected the output of `etcdctl get --prefix PREFIX -w json`"
_NUMBERS: Final = ("create_revision", "mod_revision", "version", "lease")
_ENTRY_FIELDS: Final = frozenset(("key", "value", *_NUMBERS))


class ExportError(Exception):
    """A file cannot be imported. The text is written for the operator."""


@dataclass
class Export:
    """The content of a file."""

    values: dict[bytes, bytes] = field(default_factory=dict)  # by destination key
    leased: Keys = field(default_factory=Keys)  # not in `values`
    outside: Keys = field(default_factory=Keys)  # of the source prefix; not in `values`
    is_partial: bool = False  # written with --limit
    lacks_values: bool = False  # written with --keys-only, or all values are empty


@dataclass
class _Repeated:
    """Replaces a JSON object that has a field twice, so that the error can name its place."""

    name: str


def read_export(data: bytes, source: bytes = b"", destination: bytes = b"") -> Export:
    """Check a whole file, and return its keys with the prefix `source` changed to `destination`. Raises ExportError."""
    document = _parse(data)
    entries, path = (document, ".") if isinstance(document, list) else (_entries_of(document), ".kvs")
    export = Export(is_partial=isinstance(document, dict) and bool(document.get("more")))
    first_index: dict[bytes, int] = {}
    for index, entry in enumerate(entries):
        place = f"{path}[{index}]"
        key, value, has_lease = content = _read_entry(entry, place)
        if (first := first_index.setdefault(key, index)) != index:
            if _read_entry(entries[first], place) != content:
                raise ExportError(f"{path}[{first}] and {place} differ, but have the same key {_show(key)}; remove one")
        elif not key.startswith(source):
            export.outside.add(key)
        elif has_lease:
            export.leased.add(key)
        elif renamed := destination + key[len(source) :]:
            export.values[renamed] = value
        else:
            raise ExportError(f"{place}: the key {_show(key)} would be empty without its prefix")
    if export.outside.count and not export.values and not export.leased.count:
        raise ExportError(f"no key has the prefix {_show(source)}; the first key is {_show(export.outside.named[0])}")
    export.lacks_values = bool(export.values) and all(entry.get("value") is None for entry in entries)
    return export


def _parse(data: bytes) -> Any:
    if len(data) > BYTES_MAX:
        raise ExportError(f"the file is {TOO_LARGE}")
    try:
        text = data.decode(json.detect_encoding(data)).lstrip("\ufeff")
        if not text or text.isspace():
            raise ExportError("the file is empty; check that the command that wrote it succeeded")
        return json.loads(text, object_pairs_hook=_object_of, parse_int=float)  # int() refuses very long numbers
    except UnicodeDecodeError as error:
        raise ExportError(f"byte {error.start}: invalid {error.encoding} text; {_EXPECTED}") from None
    except RecursionError:
        raise ExportError(f"the JSON is nested too deeply; {_EXPECTED}") from None
    except json.JSONDecodeError as error:
        raise ExportError(f"line {error.lineno}, column {error.colno}: {_explain(error)}") from None


def _explain(error: json.JSONDecodeError) -> str:
    if error.msg == "Extra data" and error.doc[error.pos] in "{[\ufeff":
        return (
            "a second JSON document begins; import each export separately, and filter with "
            "jq '.kvs |= map(select(...))', which prints one document"
        )
    if error.pos == len(error.doc) or error.msg.startswith("Unterminated"):
        return "the JSON is incomplete; the file may be truncated"
    return f"invalid JSON ({error.msg.removesuffix(' at')}); {_EXPECTED}"


def _object_of(pairs: list[tuple[str, Any]]) -> dict[str, Any] | _Repeated:
    fields = dict(pairs)
    return fields if len(fields) == len(pairs) else _Repeated(Counter(name for name, _ in pairs).most_common(1)[0][0])


def _fields_of(found: Any, place: str) -> dict[str, Any]:
    if isinstance(found, _Repeated):
        raise ExportError(f"{place} has the field {_show(found.name)} twice")
    if isinstance(found, str) and found.startswith("@{"):
        raise ExportError(f"{place} is not a JSON object; save the file with ConvertTo-Json -Depth 5")
    if not isinstance(found, dict):
        raise ExportError(f"{place} is not a JSON object; {_EXPECTED}")
    return found


def _entries_of(document: Any) -> list[Any]:
    fields = _fields_of(document, "the file")
    if "kvs" not in fields:
        if fields.get("count"):
            raise ExportError("the file has a count but no keys; export again without --count-only or revision filters")
        if fields.keys() - {"count", "more"} != {"header"}:
            raise ExportError(f"the file has no field 'kvs'; {_EXPECTED}")
    entries = fields.get("kvs")
    if isinstance(entries, list):
        return entries
    return [] if entries is None else [entries]  # a PowerShell pipeline unwraps a list of one


def _read_entry(entry: Any, place: str) -> tuple[bytes, bytes, bool]:
    """Return an entry's key, its value, and whether it has a lease."""
    fields = _fields_of(entry, place)
    if unknown := fields.keys() - _ENTRY_FIELDS:  # a misspelled "value" would otherwise empty the key
        raise ExportError(f"{place} has the unknown field {_show(min(unknown))}; {_EXPECTED}")
    key = _decode(fields.get("key"), f"{place}.key")
    if not key:
        raise ExportError(f"{place} has no key")
    value = _decode(fields.get("value"), f"{place}.value (key {_show(key)})")
    return key, value, fields.get("lease") not in (None, 0, "0", "")


def _decode(text: Any, place: str) -> bytes:
    """Decode base64, which may be wrapped. The error does not quote the text, because it may be a secret."""
    if text is None:
        return b""
    if isinstance(text, str):
        with suppress(ValueError):
            return b64decode(text.replace("\r", "").replace("\n", ""), validate=True)
    raise ExportError(f"{place} is not a base64 string; encode it, for example with jq's @base64")


def _show(name: bytes | str) -> str:
    text = name if isinstance(name, str) else name.decode(errors="replace")
    return repr(text[:200])


def opening(first_page: pb.RangeResponse) -> str:
    """Return the start of a file. `entries_text` and CLOSING follow it."""
    header = {each.name: value for each, value in first_page.header.ListFields()}
    return f'{{"header":{_compact(header)},"count":{first_page.count},"kvs":['


def entries_text(pairs: Iterable[KeyValue], is_first: bool) -> str:
    """Return one line for each key. Empty values are written too, so the file cannot be taken for --keys-only."""
    lines = []
    for pair in pairs:
        numbers = {name: number for name in _NUMBERS if (number := getattr(pair, name))}
        fields = {"key": b64encode(pair.key).decode(), **numbers, "value": b64encode(pair.value).decode()}
        lines.append(f",\n{_compact(fields)}")
    return "".join(lines).removeprefix("," if is_first else "")


def _compact(fields: dict[str, Any]) -> str:
    return json.dumps(fields, separators=(",", ":"))
