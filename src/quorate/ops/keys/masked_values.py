"""Format and compare stored values with their secrets masked."""

from typing import Final

from quorate.ops.keys.kubernetes import ENCRYPTED, UnreadableError, decompress, read_json, read_value
from quorate.ops.keys.linediff import changes
from quorate.ops.keys.redact import KUBERNETES_SECRETS, masked, redact, with_repeated
from quorate.ops.keys.rendering import CONTEXT_LINES, TEXT, Rendered, difference, render
from quorate.ops.keys.secret_text import has_kubernetes_secret

HIDDEN_CHANGE: Final = "the values differ only in formatting or in fields that are not shown"


def render_masked(key: bytes, value: bytes) -> Rendered:
    """Format a value without its secrets. If it cannot be decoded, they cannot be located, so all of it is masked."""
    found = render(value, lambda decoded: redact(decoded, key.decode(errors="replace")))
    if found.note and not value.startswith(ENCRYPTED):
        return Rendered(TEXT, masked(value) + "\n", found.note)
    return found


def has_secrets(key: bytes, value: bytes) -> bool:
    """Return whether a value must not be shown as it is stored."""
    try:
        readings = [read_value(value)]
        if isinstance(readings[0], dict | list) and (stored := decompress(value)).lstrip()[:1] in (b"{", b"["):
            readings.append(read_json(stored.decode(), with_repeated))  # a duplicate field may hide a secret
        return any(redact(each, key.decode(errors="replace")) != each for each in readings)
    except UnreadableError, RecursionError:
        return not value.startswith(ENCRYPTED)


def is_kubernetes_secret(key: bytes, value: bytes) -> bool:
    """Return whether a value is a Secret or a list with one, by its key or by its text."""
    if key.startswith(KUBERNETES_SECRETS.encode()):
        return True
    if not has_kubernetes_secret(text := value.decode(errors="replace")):
        return False
    try:
        return read_json(text)["kind"] in ("Secret", "SecretList", "List")
    except ValueError, RecursionError, LookupError, TypeError:
        return True


def masked_difference(key: bytes, old: bytes, new: bytes, old_name: str, new_name: str) -> list[str]:
    """Like `rendering.difference`, with secrets masked."""
    if old == new:
        return []
    if not (has_secrets(key, old) or has_secrets(key, new)):
        return difference(old, new, old_name, new_name)
    lines = changes(render_masked(key, old).text, render_masked(key, new).text, CONTEXT_LINES)
    return [f"--- {old_name}", f"+++ {new_name}", *(lines or [HIDDEN_CHANGE])]
