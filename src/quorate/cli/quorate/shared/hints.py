"""Keys, counts and commands as text that is safe to print, and to paste into a shell."""

import os
import sys
from collections.abc import Iterable, Sequence

from quorate.base.gotext import quote
from quorate.base.shell import shell_word
from quorate.cli.shared.context import Context
lazy from quorate.ops.keys.near import NearKeys

KEY_LENGTH_MAX = 200
_NOT_REPEATED = ("password", "auth-jwt-token", "write-out", "hex", "debug")


def show_key(key: bytes) -> str:
    """Return a key as it is, or quoted if it has unprintable characters. A very long key is shortened."""
    text = key.decode("utf-8", "surrogateescape")
    text, rest = text[:KEY_LENGTH_MAX], "..." if len(text) > KEY_LENGTH_MAX else ""
    return (text if text.isprintable() and text == text.strip() else quote(text)) + rest


def plural(count: int, noun: str) -> str:
    """Return a count and its noun."""
    return f"{count} {noun}{'' if count == 1 else 's'}"


def near_text(near: NearKeys) -> str:
    """Say what is known about the keys that begin with a missing key, or return ""."""
    if near.deleted_with:
        return f"revision {near.deleted_with} also deleted other keys with this prefix"
    if near.existing:
        return f"this key is missing, but is the prefix of {plural(near.existing, 'key')}"
    return f"keys with this prefix existed at revision {near.existed_at}, and were deleted" if near.existed_at else ""


def suggest_prefix(reason: str) -> None:
    """If there is a reason, print it on stderr, and suggest --prefix."""
    if reason:
        sys.stderr.write(f"Note: {reason}.\nTo select all keys with this prefix, add --prefix.\n")


def undo_command(context: Context, flags: Iterable[tuple[str, str | None]]) -> str:
    """Return a `quorate undo` command line with `flags` and this run's connection flags, except for secrets."""
    return command_line(context, ["undo"], flags)


def command_line(
    context: Context, args: Iterable[str], flags: Iterable[tuple[str, str | None]], endpoints: Sequence[str] = ()
) -> str:
    """Return a `quorate` command line with `flags` and this run's connection flags, except for secrets.

    `endpoints` replace this run's. They are set as a variable if it is in use, because a flag would conflict with it.
    """
    given, start = list(flags), []
    if endpoints and os.environ.get("ETCDCTL_ENDPOINTS"):
        start = [f"ETCDCTL_ENDPOINTS={shell_word(','.join(endpoints))}"]
    elif endpoints:
        given.append(("endpoints", ",".join(endpoints)))
    for flag in context.path[0].flags:
        if flag.name in context.changed and flag.name not in _NOT_REPEATED:
            if flag.name == "endpoints" and endpoints:
                continue
            value = context.value(flag.name)
            text = ",".join(value) if isinstance(value, list) else flag.show(value)
            given.append((flag.name, text.partition(":")[0] if flag.name == "user" else text))
    words = [f"--{name}" if text is None else f"--{name}={shell_word(text)}" for name, text in given]
    return " ".join([*start, "quorate", *map(shell_word, args), *words])
