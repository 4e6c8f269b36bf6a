"""Render values and diffs for the pages. These functions do no I/O, and can run in worker threads."""

import json
from dataclasses import replace
from itertools import product
from typing import Any

from quorate.base import child_bugs
from quorate.client import KeyValue
from quorate.console.escaping import escape_for_diff, escape_stacked_marks
from quorate.console.urls import quote_key
from quorate.ops.keys.kubernetes import decompress, read_json
from quorate.ops.keys.linediff import changes
from quorate.ops.keys.masked_values import render_masked
from quorate.ops.keys.redact import masked, redact, with_repeated
from quorate.ops.keys.rendering import HEX, JSON, TEXT, YAML, Rendered, hex_lines, in_order, render

SHOWN_CHARACTERS = 200_000  # of a value, unless the request asks for the whole value
CONTEXT_LINES = 2
DIFF_LINES = 5000  # of a diff in a key's history or in a review
HIDDEN_CHANGE = " The text differs only in its formatting. Show secrets to see how."


def metadata(pair: KeyValue) -> dict[str, Any]:
    """Return a key's metadata for JSON."""
    return {
        "key": quote_key(pair.key),
        "size": len(pair.value),
        "version": pair.version,
        "created": pair.create_revision,
        "mod": pair.mod_revision,
        "lease": f"{pair.lease & (1 << 64) - 1:x}" if pair.lease else "",
    }


def kind_of(deleted: bool, version: int) -> str:
    """Return the label for a key event."""
    return "deleted" if deleted else "changed" if version > 1 else "created"


def shorten_key(key: bytes, limit: int) -> bytes:
    """Drop the middle of a key that has more than `limit` characters, because keys often differ only at the end."""
    text = key.decode(errors="surrogateescape")
    if len(text) <= limit:
        return key
    return f"{text[: limit // 2]}...{text[-(limit // 2) :]}".encode(errors="surrogateescape")


def render_value(key: bytes, data: bytes, reveal: bool) -> Rendered:
    """Render a value. If rendering raises, fall back to hex or a mask, so that the other values are still shown."""
    try:
        found = _readable(key, data, reveal)
        return replace(found, text=escape_stacked_marks(found.text))
    except Exception as error:
        if not isinstance(error, RecursionError | MemoryError):  # a value may be too deep or too large
            child_bugs.report("console", "showing a value without formatting", error)
        note = f"failed to render this value: {type(error).__name__}"
        return Rendered(HEX, hex_lines(data), note) if reveal else Rendered(TEXT, masked(data) + "\n", note)


def _readable(key: bytes, data: bytes, reveal: bool) -> Rendered:
    def hide(found: Any) -> Any:
        return found if reveal else redact(found, key.decode(errors="replace"))

    found = render(data) if reveal else render_masked(key, data)
    if found.form != JSON:
        return found
    plain, stored = render(data).text, decompress(data).decode()
    if _exact(stored) == _exact(plain):
        return found
    every = read_json(stored, with_repeated)
    if found.text == plain and hide(every) == every:
        return Rendered(JSON, in_order(stored.strip()) + "\n")
    return replace(
        found, note="while secrets are hidden, numbers or duplicate fields may look different from the stored value"
    )


def _exact(text: str) -> Any:
    """Parse JSON, keeping duplicate fields and the exact spelling of numbers."""
    return json.loads(text, parse_int=str, parse_float=str, parse_constant=str, object_pairs_hook=tuple)


def _is_veiled(key: bytes, data: bytes, found: Rendered) -> bool:
    """Return whether a value that was rendered without `reveal` has a masked part."""
    return found.text != render_value(key, data, reveal=True).text


def shown(pair: KeyValue, reveal: bool, whole: bool) -> dict[str, Any]:
    """Render a value for JSON. Secrets are masked unless `reveal` is set; long text is cut unless `whole` is set."""
    found = render_value(pair.key, pair.value, reveal)
    return {
        "form": found.form,
        "text": found.text if whole else found.text[:SHOWN_CHARACTERS],
        "cut": not whole and len(found.text) > SHOWN_CHARACTERS,
        "note": found.note,
        "veiled": not reveal and _is_veiled(pair.key, pair.value, found),
        "editable": is_text(pair.value),
    }


def is_text(data: bytes) -> bool:
    """Return whether the editor can display a value quickly and return it unchanged."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return False
    return "\0" not in text and escape_stacked_marks(text) == text


def json_warning(old: str, new: str) -> str:
    """Return a warning if `old` is valid JSON and `new` is not, and otherwise "".

    A bare number or word counts as plain text, so that a change from `1.2` to `1.2.1` causes no warning.
    """
    if old.lstrip().startswith(("{", "[", '"')) and (error := _json_error(new)) and not _json_error(old):
        return f"the stored value is valid JSON, but the new value is not. {error}"
    return ""


def _json_error(text: str) -> str:
    """Return why a text cannot be parsed as JSON, or "" if it can."""
    constants: list[str] = []  # Python also accepts NaN and Infinity
    try:
        json.loads(text, parse_int=str, parse_constant=constants.append)
    except json.JSONDecodeError as error:
        return f"{error.msg.removesuffix(' at')} at line {error.lineno}, column {error.colno}"
    except RecursionError:
        return "It is nested too deeply to parse"
    return f"JSON does not allow {constants[0]}" if constants else ""


def difference(old: str, new: str, limit: int) -> list[str]:
    """Return the lines of a unified diff, without the header. Lines beyond `limit` are replaced by their count."""
    lines = changes(old, new, CONTEXT_LINES)
    return lines if len(lines) <= limit else [*lines[:limit], f" ... and {len(lines) - limit} more lines"]


def compare(key: bytes, old: bytes, new: bytes, reveal: bool, limit: int) -> dict[str, Any]:
    """Return the `diff` of two stored values for JSON, and whether it is `veiled`. Only equal values have no diff."""
    found = [render_value(key, each, reveal) for each in (old, new)]
    texts = [each.text for each in found]
    veiled = not reveal and (_is_veiled(key, old, found[0]) or _is_veiled(key, new, found[1]))
    if old != new and texts[0] == texts[1]:
        if veiled or (not reveal and found[0].form == YAML):  # YAML leaves out fields, which are not searched
            return {"diff": [HIDDEN_CHANGE], "veiled": True}
        texts = [each.decode() if is_text(old) and is_text(new) else hex_lines(each) for each in (old, new)]
    return {"diff": difference(*escape_for_diff(*texts), limit), "veiled": veiled}


def review(old: str, new: str, limit: int) -> dict[str, Any]:
    """Return the diffs of an edit for JSON.

    `lines` is the diff of the exact texts. If `old` is one line of JSON, `formatted` is the diff of the texts as the
    History tab formats them. Formatting can hide a change, so `complete` says whether that diff is enough on its own.
    """
    found: dict[str, Any] = {"lines": difference(*escape_for_diff(old, new), limit)}
    if "\n" in old.strip():
        return found
    before, after = render(old.encode()), render(new.encode())
    if not {before.form, after.form} <= {JSON, YAML}:
        return found
    lines = difference(*escape_for_diff(before.text, after.text), limit)
    complete = 0 < len(lines) <= limit and bool(_styles(old, before) & _styles(new, after))
    return found | {"formatted": lines, "complete": complete}


def _styles(text: str, formatted: Rendered) -> set[tuple[object, ...]]:
    """Return the styles of one-line JSON that turn a formatted value back into exactly `text`.

    If two texts have a style in common, they differ only where their formatted values differ.
    """
    if formatted.form != JSON:
        return set()
    value = json.loads(formatted.text)
    return {
        (separators, escaped, end)
        for separators, escaped, end in product([(",", ":"), (", ", ": ")], [False, True], ["", "\n"])
        if json.dumps(value, separators=separators, ensure_ascii=escaped) + end == text
    }
