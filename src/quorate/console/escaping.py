"""Escape Unicode text that would freeze a browser or make a diff misleading."""

import re
from itertools import groupby
from unicodedata import category

STACKED_MARKS = 100  # combining marks on one character; a browser takes seconds to draw tens of thousands
# Python calls these printable, but they draw nothing: fillers, the grapheme joiner and the variation selectors.
_BLANK = re.compile(
    r"[\u034f\u115f\u1160\u17b4\u17b5\u180b-\u180f\u2800\u3164\ufe00-\ufe0f\uffa0\U000e0100-\U000e01ef]"
)
_POSSIBLY_STACKED = re.compile(rf"[^\w\s\0-\x7f]{{{STACKED_MARKS},}}")


def escape_stacked_marks(text: str) -> str:
    """Replace long runs of combining marks with escape sequences."""

    def escape(found: re.Match[str]) -> str:
        parts = [(mark, "".join(part)) for mark, part in groupby(found[0], lambda each: category(each) in ("Mn", "Me"))]
        return "".join([ascii(part)[1:-1] if mark and len(part) >= STACKED_MARKS else part for mark, part in parts])

    return _POSSIBLY_STACKED.sub(escape, text)


def escape_for_diff(old: str, new: str) -> tuple[str, str]:
    """Escape both sides of a diff so that it is displayed faithfully.

    This covers stacked combining marks, and every invisible character except the space, the tab and the line feed.
    """

    def escape(text: str) -> str:
        hidden = [each for each in set(text) - {"\t", "\n"} if not each.isprintable() or _BLANK.match(each)]
        return escape_stacked_marks(text.translate({ord(each): ascii(each)[1:-1] for each in hidden}))

    escaped = escape(old), escape(new)
    if escaped == (old, new):
        return escaped
    # Double the literal backslashes, so that they cannot be mistaken for escapes.
    return escape(old.replace("\\", r"\\")), escape(new.replace("\\", r"\\"))
