"""Keys and commands as text that is safe to print, and to paste into a shell."""

from __future__ import annotations

import shlex
from collections.abc import Iterable

from quorate.base.gotext import encode, quote
from quorate.cli.etcdctl.context import Context

KEY_LENGTH_MAX = 200
_NOT_REPEATED = ("password", "auth-jwt-token", "write-out", "hex", "debug")


def show_key(key: bytes) -> str:
    """Return a key as it is, or quoted if it has unprintable characters. A very long key is shortened."""
    text = key.decode("utf-8", "surrogateescape")
    text, rest = text[:KEY_LENGTH_MAX], "..." if len(text) > KEY_LENGTH_MAX else ""
    return (text if text.isprintable() and text == text.strip() else quote(text)) + rest


def undo_command(context: Context, flags: Iterable[tuple[str, str | None]]) -> str:
    """Return a `quorate undo` command line with `flags` and this run's connection flags, except for secrets."""
    given = list(flags)
    for flag in context.path[0].flags:
        if flag.name in context.changed and flag.name not in _NOT_REPEATED:
            value = context.value(flag.name)
            text = ",".join(value) if isinstance(value, list) else flag.show(value)
            given.append((flag.name, text.partition(":")[0] if flag.name == "user" else text))
    words = [f"--{name}" if text is None else f"--{name}={_shell_word(text)}" for name, text in given]
    return " ".join(["quorate", "undo", *words])


def _shell_word(text: str) -> str:
    if text.isprintable():
        return shlex.quote(text)
    escaped = [chr(byte) if 32 <= byte < 127 and byte not in b"'\\!" else f"\\x{byte:02x}" for byte in encode(text)]
    return f"$'{''.join(escaped)}'"
