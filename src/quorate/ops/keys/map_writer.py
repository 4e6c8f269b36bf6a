"""Write the file of `quorate export`: a YAML map between a header and an end marker, which are comments.

PyYAML's emitters are not used, because their output differs with and without libyaml. The character classes are
spelled out, because Python's change with its Unicode version. Only the header and the end marker have "#" in column 1.
"""

import re
from base64 import b64encode
from string import ascii_letters, digits
from typing import Final

HEADER: Final = "# quorate export:"
END_MARKER: Final = "# end of quorate export"
SIMPLE_KEY_BYTES: Final = 1000  # YAML allows 1,024 characters; a longer key needs "?"
BINARY_LINE_BYTES: Final = 57  # 76 characters of base64

# Characters that YAML forbids or takes for line breaks, and those that hide or reorder text in an editor.
_HIDDEN: Final = r"\x00-\x08\x0b-\x1f\x7f-\x9f\u200b\u2028-\u202e\u2066-\u2069\ufeff\ufffe\uffff"
_NOT_IN_BLOCK: Final = re.compile(rf"[{_HIDDEN}]|[ \t]$", re.MULTILINE)  # editors strip trailing spaces
_NOT_IN_SINGLE_QUOTES: Final = re.compile(rf"[{_HIDDEN}\t\n]")
_ESCAPED: Final = re.compile(rf'[{_HIDDEN}\t\n"\\]')
_ESCAPES: Final = {"\t": r"\t", "\n": r"\n", "\r": r"\r", '"': r"\"", "\\": r"\\"}
_PLAIN_BYTES: Final = f"{ascii_letters}{digits}-_./@+=,: ".encode()
_PLAIN_START: Final = re.compile(r"[A-Za-z/]")
_NOT_STRINGS: Final = frozenset(("y", "n", "yes", "no", "on", "off", "true", "false", "null"))
_LINE: Final = re.compile(r"[^\n]*\n|[^\n]+")


def header(key: bytes, is_prefix: bool) -> str:
    """Return the first line, which names what was exported as a JSON string or in base64."""
    text = text_of(key)
    return f"{HEADER} {'prefix' if is_prefix else 'key'} {_binary(key) if text is None else _quoted(text)}\n"


def entry(key: bytes, value: bytes) -> str:
    """Return the lines of one key."""
    text = text_of(key)
    name = _binary(key) if text is None else _one_line(text, _special(key))
    if len(name.encode()) > SIMPLE_KEY_BYTES:
        name = f"? {name}\n"
    return f"{name}: {_value(value)}\n"


def ending(has_keys: bool) -> str:
    """Return what follows the last key."""
    return f"{END_MARKER}\n" if has_keys else f"{{}}\n{END_MARKER}\n"


def text_of(data: bytes) -> str | None:
    """Return the text of a key or value, or None if it is binary."""
    try:
        return None if b"\0" in data else data.decode()
    except UnicodeDecodeError:
        return None


def _value(value: bytes) -> str:
    text = text_of(value)
    if text is None:
        if len(value) <= BINARY_LINE_BYTES:
            return _binary(value)
        return "!!binary |\n  " + b64encode(value, wrapcol=BINARY_LINE_BYTES // 3 * 4).replace(b"\n", b"\n  ").decode()
    special = _special(value)
    if '"' in special and not _NOT_IN_SINGLE_QUOTES.search(special):  # such as JSON
        return "'" + text.replace("'", "''") + "'"
    if "\n" not in special or not text.strip(" \t\n"):
        return _one_line(text, special)
    if not _NOT_IN_BLOCK.search(text):
        return _block(text)
    # An escaped line break adds nothing to the value, and neither do the spaces after it.
    lines = (_quoted(line)[1:-1] for line in _LINE.findall(text))
    return '"' + "\\\n  ".join(f"\\{line}" if line.startswith(" ") else line for line in lines) + '"'


def _block(text: str) -> str:
    indentation = "2" if text.lstrip("\n")[0] in " \t" else ""
    chomping = "+" if text.endswith("\n\n") else "" if text.endswith("\n") else "-"
    lines = text.removesuffix("\n").split("\n")
    return f"|{indentation}{chomping}" + "".join(f"\n  {line}" if line else "\n" for line in lines)


def _special(data: bytes) -> str:
    """Return the characters of a text that may need quotes. Regular expressions are slow on the whole text."""
    return data.translate(None, _PLAIN_BYTES).decode()


def _one_line(text: str, special: str) -> str:
    """Quote a text unless every YAML reader takes it for a string."""
    is_plain = not special and _PLAIN_START.match(text) and not text.endswith((":", " "))
    if is_plain and (":" not in text or ": " not in text) and text[:6].lower() not in _NOT_STRINGS:
        return text
    return _quoted(text) if _ESCAPED.search(special) else f'"{text}"'


def _quoted(text: str) -> str:
    return '"' + _ESCAPED.sub(lambda found: _ESCAPES.get(found[0]) or f"\\u{ord(found[0]):04x}", text) + '"'


def _binary(data: bytes) -> str:
    return f"!!binary {b64encode(data).decode()}"
