"""Values as people read them: Kubernetes objects as kubectl shows them, JSON in lines, text, else bytes in hex."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from decimal import Decimal
from typing import Any

import yaml

from quorate.ops.keys.kubectl import as_shown
from quorate.ops.keys.kubernetes import NODES_MAX, TOO_MANY, UnreadableError, read_value, text_or_bytes
from quorate.ops.keys.linediff import changes

YAML, JSON, TEXT, HEX = "yaml", "json", "text", "hex"
CONTEXT_LINES = 3
LEVELS_MAX = 100  # of what is shown in lines; deeper JSON is shown as it is stored
_ROW_BYTES = 16
# What Go's YAML takes for something else than text, or knows that others do: numbers, truth, times.
_NOT_TEXT = re.compile(
    r"""(?ix) [yn~]? | yes | no | on | off | true | false | null | [-+]? \.inf | \.nan | <<
    | [-+]? ( 0x [\da-f_]+ | 0b [01_]+ | 0o? [0-7_]+ | ( \.\d+ | \d[\d_]* ( \.[\d_]* )? ) ( e[-+]?\d+ )? )
    | [-+]? \d[\d_]* ( : [0-5]?\d )+ ( \.[\d_]* )?
    | \d{4} - \d\d? - \d\d? ( ( t | \ ) \d\d? : \d\d? : \d\d? ( \.\d+ )? ( z | [-+]\d\d:\d\d )? )?"""
)

# Letters that turn the direction of writing: what follows them is seen in another place than it has.
_TURNING = re.compile("[\\u202a-\\u202e\\u2066-\\u2069]")


@dataclass(frozen=True)
class Rendered:
    """A value's text, with a line end unless it is empty; `note` says why it is not shown as what it is."""

    form: str  # YAML, JSON, TEXT or HEX
    text: str
    note: str = ""


def render(value: bytes, change: Callable[[Any], Any] = lambda found: found) -> Rendered:
    """Return a value in the form that suits it; `change` may replace what was read, to hide some of it."""
    return _render(value, lambda found: _suited(change(as_shown(found))))


def document(value: bytes, revision: int = 0) -> str:
    """Return a value as a YAML document, with a comment where it is not shown as what it is."""
    shown = _render(value, lambda found: Rendered(YAML, as_yaml(as_shown(found, revision))))
    if shown.form == YAML:
        return shown.text
    return comment(shown.note) + (as_yaml(value.decode()) if shown.form == TEXT else "")


def comment(text: str) -> str:
    """Return a comment in YAML, of one line whatever the text holds."""
    letters = [letter if letter.isprintable() else letter.encode("unicode_escape").decode() for letter in text]
    return f"# {''.join(letters)}\n"


def _render(value: bytes, show: Callable[[Any], Rendered]) -> Rendered:
    """Show what a value holds; if that cannot be done, for whatever reason, the text or the bytes that are stored.

    Values are anybody's, and no single one may keep others from being shown.
    """
    try:
        found = read_value(value)
        _check_size(found)
        return show(found)
    except UnreadableError as error:
        note = str(error)
    except Exception as error:
        note = f"not what it seems to be: {type(error).__name__}"  # its text may hold a secret
    return replace(_suited(text_or_bytes(value)), note=note)


def _check_size(found: Any) -> None:
    """Raise UnreadableError for what would take long to show, or would be indents for the most part."""
    level, nodes = [found], 0
    for _ in range(LEVELS_MAX):
        nodes += len(level)
        if nodes > NODES_MAX:
            raise UnreadableError(TOO_MANY)
        level = [
            inner
            for each in level
            if isinstance(each, (dict, list))
            for inner in (each.values() if isinstance(each, dict) else each)
        ]
    if level:
        raise UnreadableError("nested too deeply")


def _suited(found: Any) -> Rendered:
    """Return what was found in a value in the form that suits it."""
    if isinstance(found, dict) and "apiVersion" in found and "kind" in found:
        return Rendered(YAML, as_yaml(found))
    if isinstance(found, (dict, list)):
        return Rendered(JSON, in_order(json.dumps(found, indent=2, ensure_ascii=False)) + "\n")
    if isinstance(found, str) and all(letter.isprintable() or letter in "\n\r\t" for letter in found):
        return Rendered(TEXT, found if found.endswith("\n") or not found else found + "\n")
    return Rendered(HEX, hex_lines(found.encode() if isinstance(found, str) else found))


def in_order(text: str) -> str:
    """Return JSON, or YAML that has them in double quotes, with escapes for letters that turn the direction."""
    return _TURNING.sub(lambda letter: f"\\u{ord(letter[0]):04x}", text)


def difference(old: bytes, new: bytes, old_name: str = "", new_name: str = "") -> list[str]:
    """Return what has changed between two values, as the lines of a unified diff without line ends; [] for nothing.

    Values that show alike and are not (JSON with other spaces, say) are compared with all that they hold, as text, or
    else as bytes.
    """
    for show in (_shown, _whole, _plain, hex_lines):
        found = changes(show(old), show(new), CONTEXT_LINES)
        if found:
            return [f"--- {old_name}", f"+++ {new_name}", *found]
    return []


def _shown(value: bytes) -> str:
    return render(value).text


def _whole(value: bytes) -> str:
    return _render(value, _suited).text


def _plain(value: bytes) -> str:
    return value.decode(errors="backslashreplace")


def hex_lines(value: bytes) -> str:
    """Return bytes as `xxd` shows them: the place, sixteen bytes, and the letters among them."""
    lines = []
    for at in range(0, len(value), _ROW_BYTES):
        row = value[at : at + _ROW_BYTES]
        letters = "".join([chr(byte) if 0x20 <= byte < 0x7F else "." for byte in row])
        lines.append(f"{at:08x}: {row.hex(' ', -2):39}  {letters}\n")
    return "".join(lines)


class _Dumper(getattr(yaml, "CSafeDumper", yaml.SafeDumper)):  # type: ignore[misc]
    """Writes text as kubectl does: in a block when it has lines, in double quotes when it looks like something else."""

    def ignore_aliases(self, data: Any) -> bool:  # noqa: ARG002
        return True


def _text(dumper: Any, text: str) -> yaml.ScalarNode:
    style = None
    if _TURNING.search(text):
        style = '"'
    elif "\n" in text:
        style = "|"
    elif _NOT_TEXT.fullmatch(text):
        style = '"'
    node: yaml.ScalarNode = dumper.represent_scalar("tag:yaml.org,2002:str", text, style)
    return node


def _float(dumper: Any, number: float) -> yaml.ScalarNode:
    """Represent a number as kubectl does: a whole one with all its digits, another one as Go's %g has it."""
    digits = Decimal(repr(number)).normalize()
    exponent = digits.adjusted()
    if not digits.is_finite():
        text = dumper.represent_float(number).value
    elif digits == digits.to_integral_value() and abs(digits) < 1 << 63:
        text = str(int(digits))
    elif -4 <= exponent < 6:
        text = f"{digits:f}"
    else:
        text = f"{digits.scaleb(-exponent):f}e{exponent:+03}"
    node: yaml.ScalarNode = dumper.represent_scalar(dumper.resolve(yaml.ScalarNode, text, (True, False)), text)
    return node


_Dumper.add_representer(str, _text)
_Dumper.add_representer(float, _float)


def as_yaml(shown: Any) -> str:
    """Return what `read_value` gave as YAML."""
    text: str = yaml.dump(shown, Dumper=_Dumper, default_flow_style=False, allow_unicode=True)
    return in_order(text.removesuffix("...\n") if text.endswith("\n...\n") else text)
