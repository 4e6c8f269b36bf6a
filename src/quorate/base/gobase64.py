"""Decodes base64 with the rules of Go's encoding/base64.

Python's `b64decode(validate=True)` accepts surplus padding, and how much depends on the Python version. The syntax is
therefore checked here, and Python only converts valid text. As in Go, line breaks are ignored wherever they are, and so
are the unused bits of the last character.
"""

import binascii
import re
from typing import Final

_PADDED: Final = re.compile(rb"[A-Za-z0-9+/]*+={0,2}")
_FROM_URL: Final = bytes.maketrans(b"-_+/=", b"+/   ")  # the last three are invalid in this form, as a space is


def decode_standard(text: bytes) -> bytes:
    """Decode as Go's StdEncoding does: padding is required. Raises ValueError."""
    text = text.translate(None, b"\r\n")
    if len(text) % 4 or not _PADDED.fullmatch(text):
        raise ValueError("illegal base64 data")
    return binascii.a2b_base64(text)


def decode_raw_url(text: bytes) -> bytes:
    """Decode as Go's RawURLEncoding does: the URL-safe alphabet, without padding. Raises ValueError."""
    text = text.translate(_FROM_URL, b"\r\n")
    return decode_standard(text + b"=" * (-len(text) % 4))
