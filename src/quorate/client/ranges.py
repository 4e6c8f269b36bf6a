"""Converts keys, ranges and prefixes to the `key` and `range_end` fields of a request."""

from __future__ import annotations

Data = bytes | str


def as_bytes(data: Data) -> bytes:
    """Encode a str as UTF-8, and return bytes unchanged."""
    return data.encode() if isinstance(data, str) else data


def span(key: Data, end: Data | None, prefix: bool, from_key: bool = False) -> tuple[bytes, bytes]:
    """Return the key and range_end of a request; the empty prefix means all keys."""
    start = as_bytes(key)
    if prefix:
        return (start, prefix_end(start)) if start else (b"\0", b"\0")
    if from_key:
        return start or b"\0", b"\0"
    return start, b"" if end is None else as_bytes(end)


def prefix_end(prefix: bytes) -> bytes:
    """Return the end of the range of all keys with a prefix; b"\\0", meaning no end, when there is no greater key."""
    for at in range(len(prefix) - 1, -1, -1):
        if prefix[at] < 0xFF:
            return prefix[:at] + bytes([prefix[at] + 1])
    return b"\0"


def range_text(key: bytes, end: bytes) -> str:
    """Return a key range in words, such as `prefix "/registry/pods/"`. It is safe to print."""
    first, last = (f'"{printable(each.decode(errors="backslashreplace"))}"' for each in (key, end))
    if not end:
        return first
    if end == b"\0":
        return "all keys" if key == b"\0" else f"keys from {first}"
    return f"prefix {first}" if end == prefix_end(key) else f"keys from {first} to {last}"


def printable(text: str) -> str:
    """Escape the characters that a terminal would not show as text."""
    return "".join([each if each.isprintable() else each.encode("unicode_escape").decode() for each in text])
