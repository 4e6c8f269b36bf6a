"""A whole terminal for a while, with the standard library and the codes that all terminals know.

A line is a list of spans: text, and how it looks. Text from the cluster may hold anything; what would move the cursor
is shown as a dot, and wide letters count twice.
"""

from __future__ import annotations

import os
import sys
import termios
import tty
import unicodedata
from collections.abc import Iterable, Sequence

from quorate.cli.framework.terminal import clean

SIZE = (80, 24)  # of a terminal that does not say
Span = tuple[str, str]
Line = Sequence[Span]

# The other screen, and no cursor; and back.
_ENTER, _LEAVE = "\x1b[?1049h\x1b[?25l", "\x1b[0m\x1b[?25h\x1b[?1049l"


def width(text: str) -> int:
    """Return how many cells a text takes."""
    if text.isascii():
        return len(text)
    return sum([_cells(letter) for letter in text])


def _cells(letter: str) -> int:
    if unicodedata.combining(letter):
        return 0
    return 2 if unicodedata.east_asian_width(letter) in "WF" else 1


def cut(text: str, room: int) -> str:
    """Return as much of a text as fits, with an ellipsis where something is missing."""
    if width(text) <= room:
        return text
    kept, left = "", room - 1
    for letter in text:
        left -= _cells(letter)
        if left < 0:
            break
        kept += letter
    return kept + "…" if room > 0 else ""


class Screen:
    """The terminal of stdin and stdout, from `open` until `close`."""

    def __init__(self) -> None:
        self._before: list[object] | None = None
        self._open = False

    def open(self) -> None:
        """Take the terminal, once: keys come one by one and unseen. Ctrl-C and the like remain signals."""
        if self._open:
            return
        if sys.stdin.isatty():
            self._before = termios.tcgetattr(sys.stdin)
            tty.setcbreak(sys.stdin)
        self._open = True
        self._write(_ENTER)

    def close(self) -> None:
        """Leave the terminal as it was. It may be closed twice."""
        if self._open:
            self._open = False
            # Not through sys.stdout, which takes nothing from a signal's handler amid a write.
            os.write(sys.stdout.fileno(), _LEAVE.encode())
        if self._before is not None:
            termios.tcsetattr(sys.stdin, termios.TCSADRAIN, self._before)  # type: ignore[arg-type]
            self._before = None

    def size(self) -> tuple[int, int]:
        """Return how many columns and lines there are."""
        try:
            found = os.get_terminal_size(sys.stdout.fileno())
        except OSError:
            return SIZE
        return (found.columns, found.lines) if found.columns and found.lines else SIZE

    def draw(self, lines: Iterable[Line]) -> None:
        """Show lines from the top on, cut where the terminal ends."""
        columns, rows = self.size()
        shown = [_painted(line, columns) for line in lines][:rows]
        # Behind a full line the cursor still stands in it, where "clear to the end" would take its last letter.
        ends = [text if full else text + "\x1b[K" for text, full in shown]
        self._write("\x1b[H" + "\r\n".join(ends) + ("\r\n\x1b[J" if len(shown) < rows else ""))

    def _write(self, text: str) -> None:
        sys.stdout.write(text)
        sys.stdout.flush()


def _painted(line: Line, columns: int) -> tuple[str, bool]:
    """Return a line with its colours, and whether it fills its row."""
    out, left = "", columns
    for text, look in line:
        shown = cut(clean(text), left)
        left -= width(shown)
        out += f"\x1b[{look}m{shown}\x1b[0m" if look and shown and not os.environ.get("NO_COLOR") else shown
    return out, left <= 0
