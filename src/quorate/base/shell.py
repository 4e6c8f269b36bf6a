"""Quoting for the commands that messages suggest."""

import shlex

from quorate.base.gotext import encode


def shell_word(text: str) -> str:
    """Return a word that is safe to print, and to paste into a shell."""
    if text.isprintable():
        return shlex.quote(text)
    escaped = [chr(byte) if 32 <= byte < 127 and byte not in b"'\\!" else f"\\x{byte:02x}" for byte in encode(text)]
    return f"$'{''.join(escaped)}'"
