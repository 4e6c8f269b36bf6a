"""Base64 decoding for the gateway: standard or URL-safe alphabet, optional padding, and line breaks allowed."""

import binascii
import re
from typing import Final

_CLEAN: Final = re.compile(rb"[A-Za-z0-9+/]*+={0,2}")
_URL_SAFE: Final = bytes.maketrans(b"-_+/", b"+/  ")


def decode(text: bytes) -> bytes | None:
    """Decode base64; return None if it is invalid. Padding is allowed only if the length is a multiple of four."""
    padded = len(text) % 4 == 0
    if b"-" in text or b"_" in text:
        text = text.translate(_URL_SAFE)
    if b"\n" in text or b"\r" in text:
        text = text.translate(None, b"\r\n")
    if not padded:
        if b"=" in text:
            return None
        text += b"=" * (-len(text) % 4)
    return binascii.a2b_base64(text) if len(text) % 4 == 0 and _CLEAN.fullmatch(text) else None
