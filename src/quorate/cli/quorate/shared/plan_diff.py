"""The values that --diff of `undo` and `import` shows. The lines are safe to print, and to keep in a job's log."""

import re
from typing import Final

from quorate.base.gotext import quote
from quorate.cli.quorate.shared.hints import plural
from quorate.ops.keys.kubernetes import UnreadableError, read_value
from quorate.ops.keys.linediff import changes
from quorate.ops.keys.map_writer import text_of
from quorate.ops.keys.masked_values import (
    HIDDEN_CHANGE,
    has_secrets,
    is_kubernetes_secret,
    masked_difference,
    render_masked,
)
from quorate.ops.keys.redact import redact
from quorate.ops.keys.rendering import CONTEXT_LINES, HEX

_LOOKS_QUOTED: Final = re.compile(r'"(.* |[^\\]*+\\.*)"')


def diff_lines(key: bytes, old: bytes | None, new: bytes | None) -> list[str]:
    """Return a line diff of two values, or sizes for those that are not shown. None stands for an absent key."""
    if old == new:
        return ["same value, other lease"]
    if any(_is_encoded_object(value) for value in (old, new) if value):
        return [
            line[0] + _escaped(line[1:]) for line in masked_difference(key, old or b"", new or b"", "", "")[2:]
        ] or [HIDDEN_CHANGE]
    values = [value for value in (old, new) if value]
    is_secret = any(is_kubernetes_secret(key, value) for value in values)
    is_masked = not is_secret and any(text_of(value) and has_secrets(key, value) for value in values)
    old_text, old_note = _shown("old", key, old, is_secret, is_masked)
    new_text, new_note = _shown("new", key, new, is_secret, is_masked)
    lines = changes(old_text, new_text, CONTEXT_LINES)
    is_whole = not (old_text and new_text) or "\n" not in old_text + new_text
    return [*old_note, *(lines[1:] if is_whole else lines), *new_note] or [HIDDEN_CHANGE]


def _is_encoded_object(value: bytes) -> bool:
    """Return whether a value is a Kubernetes object that is not stored as text."""
    try:
        return text_of(value) is None and isinstance(read_value(value), dict)
    except UnreadableError:
        return False


def _shown(name: str, key: bytes, value: bytes | None, is_secret: bool, is_masked: bool) -> tuple[str, list[str]]:
    """Return a value's escaped text, or else a note about it. With `is_masked`, it is formatted as in the console."""
    if value is None:
        return "", []
    if not value:
        return "", [f"{name} value: empty"]
    if is_secret or (text := text_of(value)) is None:
        return "", [f"{name} value: {'Kubernetes Secret' if is_secret else 'binary'}, {plural(len(value), 'byte')}"]
    if is_masked:
        found, end = render_masked(key, value), "" if text.endswith("\n") else "\n"
        text = redact(text, key.decode(errors="replace")) if found.form == HEX else found.text.removesuffix(end)
    return "\n".join(map(_escaped, text.split("\n"))), []


def _escaped(line: str) -> str:
    """Quote a line that has invisible characters, or that could be taken for such a quoted line."""
    return line if line.isprintable() and not line.endswith(" ") and not _LOOKS_QUOTED.fullmatch(line) else quote(line)
