"""Removes credentials from flags, for the log and the debug routes."""

lazy from collections.abc import Sequence

REDACTED = "[redacted]"


def redact(name: str, text: str) -> str:
    """Return the value of a flag without the credentials in it."""
    if text and name.endswith(("password", "jwt-token")):
        return REDACTED
    if ":" in text and name.endswith("user"):
        return f"{text.partition(':')[0]}:{REDACTED}"
    if "@" in text and name in ("discovery", "discovery-proxy"):
        return f"{REDACTED}@{text.rpartition('@')[2]}"
    if name.startswith("backup-") and "AGE-SECRET-KEY-" in text.upper():
        return REDACTED
    if name == "backup-url" and "://" in text:  # such a URL is refused, but only after it has been logged
        options = {option.partition("=")[0] for option in text.partition("?")[2].split("&")}
        if "@" in text or options - {"", "endpoint", "region", "account"}:
            return REDACTED
    return text


def without_secrets(argv: Sequence[str]) -> list[str]:
    """Return a command line with secrets redacted in both `--flag=value` and `--flag value`."""
    shown = []
    for previous, word in zip(["", *argv], argv, strict=False):
        flag, equals, value = word.partition("=")
        # Only the flag's type tells whether the next word is its value or another flag, so redact it as both.
        if flag.startswith("-") and equals:
            word = f"{flag}={redact(flag.lstrip('-'), value)}"
        if previous.startswith("-") and "=" not in previous:
            word = redact(previous.lstrip("-"), word)
        shown.append(word)
    return shown
