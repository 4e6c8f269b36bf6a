"""The escapes of Go's strconv.Quote. The loop has its own module so that it can be compiled, for long binary values."""

from typing import Final

LETTERS: Final = {"a": 7, "b": 8, "f": 12, "n": 10, "r": 13, "t": 9, "v": 11, "\\": 92, '"': 34}
"""The bytes that a backslash and one character stand for."""

_INVALID: Final = 0xDC00  # a byte that is not UTF-8 is represented by this code point plus its value
_NAMED: Final = {byte: "\\" + letter for letter, byte in LETTERS.items()}
_BYTES: Final = [_NAMED.get(byte, "" if 0x20 <= byte < 0x7F else f"\\x{byte:02x}") for byte in range(256)]


def escape(chars: str) -> str:
    """Return what Go prints between the quotes."""
    parts: list[str] = []
    start = 0
    for at in range(len(chars)):
        escaped = _escaped(ord(chars[at]))
        if escaped:
            if start < at:
                parts.append(chars[start:at])
            parts.append(escaped)
            start = at + 1
    parts.append(chars[start:])
    return "".join(parts)


def _escaped(code: int) -> str:
    """Return the escape of a code point, or "" if it needs none."""
    if code < 0x80:
        return _BYTES[code]
    if _INVALID + 0x80 <= code <= _INVALID + 0xFF:
        return _BYTES[code - _INVALID]
    if chr(code).isprintable():
        return ""
    return f"\\u{code:04x}" if code <= 0xFFFF else f"\\U{code:08x}"
