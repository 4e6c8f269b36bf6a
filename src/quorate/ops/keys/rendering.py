"""Format values for display: Kubernetes objects as kubectl shows them, indented JSON, text, or a hex dump."""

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
LEVELS_MAX = 100  # maximum nesting to indent; deeper JSON is shown as stored
_ROW_BYTES = 16
# Strings that Go's YAML library quotes, because it or another parser would read them as numbers, booleans or times.
_NOT_TEXT = re.compile(
    r"""(?ix) [yn~]? | yes | no | on | off | true | false | null | [-+]? \.inf | \.nan | <<
    | [-+]? ( 0x [\da-f_]+ | 0b [01_]+ | 0o? [0-7_]+ | ( \.\d+ | \d[\d_]* ( \.[\d_]* )? ) ( e[-+]?\d+ )? )
    | [-+]? \d[\d_]* ( : [0-5]?\d )+ ( \.[\d_]* )?
    | \d{4} - \d\d? - \d\d? ( ( t | \ ) \d\d? : \d\d? : \d\d? ( \.\d+ )? ( z | [-+]\d\d:\d\d )? )?"""
)

# Bidirectional control characters, which make text appear in a different order than it is stored.
_BIDI_CONTROLS = re.compile("[\\u202a-\\u202e\\u2066-\\u2069]")


@dataclass(frozen=True)
class Rendered:
    """A formatted value. `text` ends with a newline unless it is empty. If decoding failed, `note` says why."""

    form: str  # YAML, JSON, TEXT or HEX
    text: str
    note: str = ""


def render(value: bytes, change: Callable[[Any], Any] = lambda found: found) -> Rendered:
    """Format a value in the most suitable form. `change` can transform the decoded value, for example to redact it."""
    return _render(value, lambda found: _suited(change(as_shown(found))))


def document(value: bytes, revision: int = 0) -> str:
    """Format a value as a YAML document, with a comment if it could not be decoded."""
    shown = _render(value, lambda found: Rendered(YAML, as_yaml(as_shown(found, revision))))
    if shown.form == YAML:
        return shown.text
    return comment(shown.note) + (as_yaml(value.decode()) if shown.form == TEXT else "")


def comment(text: str) -> str:
    """Return a one-line YAML comment. Unprintable characters are escaped."""
    chars = [char if char.isprintable() else char.encode("unicode_escape").decode() for char in text]
    return f"# {''.join(chars)}\n"


def _render(value: bytes, show: Callable[[Any], Rendered]) -> Rendered:
    """Decode and format a value. If that fails for any reason, fall back to the stored text or bytes.

    Values are untrusted, and one bad value must not prevent others from being shown.
    """
    try:
        found = read_value(value)
        _check_size(found)
        return show(found)
    except UnreadableError as error:
        note = str(error)
    except Exception as error:
        note = f"failed to decode the value: {type(error).__name__}"  # the exception's message may contain a secret
    return replace(_suited(text_or_bytes(value)), note=note)


def _check_size(found: Any) -> None:
    """Raise UnreadableError if a value has too many elements to format quickly, or is nested too deeply to indent."""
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
    """Format a decoded value in the most suitable form."""
    if isinstance(found, dict) and "apiVersion" in found and "kind" in found:
        return Rendered(YAML, as_yaml(found))
    if isinstance(found, (dict, list)):
        return Rendered(JSON, in_order(json.dumps(found, indent=2, ensure_ascii=False)) + "\n")
    if isinstance(found, str) and all(char.isprintable() or char in "\n\r\t" for char in found):
        return Rendered(TEXT, found if found.endswith("\n") or not found else found + "\n")
    return Rendered(HEX, hex_lines(found.encode() if isinstance(found, str) else found))


def in_order(text: str) -> str:
    """Escape bidirectional control characters in JSON, or in YAML that has them inside double quotes."""
    return _BIDI_CONTROLS.sub(lambda char: f"\\u{ord(char[0]):04x}", text)


def difference(old: bytes, new: bytes, old_name: str = "", new_name: str = "") -> list[str]:
    """Return the unified diff of two values as lines without newlines, or [] if they are equal.

    If different values are formatted identically (for example, JSON that differs only in whitespace), they are compared
    with hidden fields included, then as plain text, then as bytes.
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
    """Format bytes as `xxd` does: the offset, 16 bytes, and their printable characters."""
    lines = []
    for at in range(0, len(value), _ROW_BYTES):
        row = value[at : at + _ROW_BYTES]
        chars = "".join([chr(byte) if 0x20 <= byte < 0x7F else "." for byte in row])
        lines.append(f"{at:08x}: {row.hex(' ', -2):39}  {chars}\n")
    return "".join(lines)


class _Dumper(getattr(yaml, "CSafeDumper", yaml.SafeDumper)):  # type: ignore[misc]
    """Writes strings as kubectl does: multi-line ones as blocks, and ambiguous ones in double quotes."""

    def ignore_aliases(self, data: Any) -> bool:  # noqa: ARG002
        return True


def _text(dumper: Any, text: str) -> yaml.ScalarNode:
    style = None
    if _BIDI_CONTROLS.search(text):
        style = '"'
    elif "\n" in text:
        style = "|"
    elif _NOT_TEXT.fullmatch(text):
        style = '"'
    node: yaml.ScalarNode = dumper.represent_scalar("tag:yaml.org,2002:str", text, style)
    return node


def _float(dumper: Any, number: float) -> yaml.ScalarNode:
    """Represent a float as kubectl does: an integral one with all its digits, any other like Go's %g."""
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
    """Format the result of `read_value` as YAML."""
    text: str = yaml.dump(shown, Dumper=_Dumper, default_flow_style=False, allow_unicode=True)
    return in_order(text.removesuffix("...\n") if text.endswith("\n...\n") else text)
