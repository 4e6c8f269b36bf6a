"""Escape Unicode text that would freeze a browser or make a diff misleading."""

import re
from itertools import groupby
from unicodedata import category

from quorate.ops.keys.rendering import in_order

STACKED_MARKS = 100  # combining marks on one character; a browser takes seconds to draw tens of thousands
_POSSIBLY_STACKED = re.compile(rf"[^\w\s\0-\x7f]{{{STACKED_MARKS},}}")


def escape_stacked_marks(text: str) -> str:
    """Replace long runs of combining marks with escape sequences."""

    def escape(found: re.Match[str]) -> str:
        parts = [(mark, "".join(part)) for mark, part in groupby(found[0], lambda each: category(each) in ("Mn", "Me"))]
        return "".join([ascii(part)[1:-1] if mark and len(part) >= STACKED_MARKS else part for mark, part in parts])

    return _POSSIBLY_STACKED.sub(escape, text)


def escape_for_diff(old: str, new: str) -> tuple[str, str]:
    """Escape both sides of a diff so that it is displayed faithfully.

    This covers characters that only Python treats as line breaks, bidirectional controls and stacked combining marks.
    """

    def escape(text: str) -> str:
        text = re.sub("[\v\f\x1c-\x1e\x85\u2028\u2029]", lambda found: ascii(found[0])[1:-1], text)
        return in_order(escape_stacked_marks(text))

    escaped = escape(old), escape(new)
    if escaped == (old, new):
        return escaped
    # Double the literal backslashes, so that they cannot be mistaken for escapes.
    return escape(old.replace("\\", r"\\")), escape(new.replace("\\", r"\\"))
