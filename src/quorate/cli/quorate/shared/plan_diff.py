"""The values that --diff of `undo` and `import` shows. The lines are safe to print, and to keep in a job's log."""

import json
import re
from typing import Final

from quorate.base.gotext import quote
from quorate.cli.quorate.shared.hints import plural
from quorate.ops.keys.linediff import changes
from quorate.ops.keys.map_writer import text_of
from quorate.ops.keys.rendering import CONTEXT_LINES

_SECRETS: Final = b"/registry/secrets/"
_SECRET_KINDS: Final = ("Secret", "SecretList", "List")  # the last one only if it names that kind
_SECRET_KIND: Final = re.compile(rb"""kind["']? *: *["']?Secret""")
_LOOKS_QUOTED: Final = re.compile(r'"(.* |.*\\.*)"')


def diff_lines(key: bytes, old: bytes | None, new: bytes | None) -> list[str]:
    """Return a line diff of two values, or sizes for those that are not shown. None stands for an absent key."""
    if old == new:
        return ["same value, other lease"]
    is_secret = key.startswith(_SECRETS) or _is_secret(old) or _is_secret(new)
    (old_text, old_note), (new_text, new_note) = _shown("old", old, is_secret), _shown("new", new, is_secret)
    lines = changes(old_text, new_text, CONTEXT_LINES)
    is_whole = not (old_text and new_text) or "\n" not in old_text + new_text
    return [*old_note, *(lines[1:] if is_whole else lines), *new_note]


def _shown(name: str, value: bytes | None, is_secret: bool) -> tuple[str, list[str]]:
    """Return a value's escaped text, or else a note about it."""
    if value is None:
        return "", []
    if not value:
        return "", [f"{name} value: empty"]
    if is_secret or (text := text_of(value)) is None:
        return "", [f"{name} value: {'Kubernetes Secret' if is_secret else 'binary'}, {plural(len(value), 'byte')}"]
    return "\n".join(map(_escaped, text.split("\n"))), []


def _escaped(line: str) -> str:
    """Quote a line that has invisible characters, or that could be taken for such a quoted line."""
    return line if line.isprintable() and not line.endswith(" ") and not _LOOKS_QUOTED.fullmatch(line) else quote(line)


def _is_secret(value: bytes | None) -> bool:
    """Recognize a Secret that is stored as text under any key. If the text is not JSON, naming the kind is enough."""
    if not value or not _SECRET_KIND.search(value):
        return False
    try:
        return json.loads(value)["kind"] in _SECRET_KINDS
    except ValueError, RecursionError, LookupError, TypeError:
        return True
