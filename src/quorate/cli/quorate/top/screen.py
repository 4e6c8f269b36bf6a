"""Full-screen terminal output, using only the standard library and common ANSI escape sequences.

A line is a list of spans, each a text and a style. Text from the cluster is untrusted, so control characters are shown
as dots. Wide characters take two cells.
"""

import os
import sys
import termios
import tty
import unicodedata
from collections.abc import Iterable, Sequence

from quorate.cli.framework.terminal import clean

SIZE = (80, 24)  # used if the terminal does not report its size
Span = tuple[str, str]
Line = Sequence[Span]

# Switch to the alternate screen and hide the cursor, and the reverse.
_ENTER, _LEAVE = "\x1b[?1049h\x1b[?25l", "\x1b[0m\x1b[?25h\x1b[?1049l"


def width(text: str) -> int:
    """Return the number of terminal cells that a text takes."""
    if text.isascii():
        return len(text)
    return sum([_cells(char) for char in text])


def _cells(char: str) -> int:
    if unicodedata.combining(char):
        return 0
    return 2 if unicodedata.east_asian_width(char) in "WF" else 1


def cut(text: str, cells: int) -> str:
    """Truncate a text to `cells`, with an ellipsis if it does not fit."""
    if width(text) <= cells:
        return text
    kept, left = "", cells - 1
    for char in text:
        left -= _cells(char)
        if left < 0:
            break
        kept += char
    return kept + "…" if cells > 0 else ""


class Screen:
    """Controls the terminal on stdin and stdout between `open` and `close`."""

    def __init__(self) -> None:
        self._before: list[object] | None = None
        self._open = False

    def open(self) -> None:
        """Enter full-screen mode, with unbuffered input and no echo. Ctrl-C and Ctrl-Z still send signals."""
        if self._open:
            return
        if sys.stdin.isatty():
            self._before = termios.tcgetattr(sys.stdin)
            tty.setcbreak(sys.stdin)
        self._open = True
        self._write(_ENTER)

    def close(self) -> None:
        """Restore the terminal. Calling this twice is safe."""
        if self._open:
            self._open = False
            # Bypass sys.stdout, which is not reentrant if a signal handler interrupts a write.
            os.write(sys.stdout.fileno(), _LEAVE.encode())
        if self._before is not None:
            termios.tcsetattr(sys.stdin, termios.TCSADRAIN, self._before)  # type: ignore[arg-type]
            self._before = None

    def size(self) -> tuple[int, int]:
        """Return the number of columns and rows."""
        try:
            found = os.get_terminal_size(sys.stdout.fileno())
        except OSError:
            return SIZE
        return (found.columns, found.lines) if found.columns and found.lines else SIZE

    def draw(self, lines: Iterable[Line]) -> None:
        """Draw lines from the top, clipped to the terminal."""
        columns, rows = self.size()
        shown = [_painted(line, columns) for line in lines][:rows]
        # After a full line the cursor is still on its last character, which "erase to end of line" would remove.
        ends = [text if full else text + "\x1b[K" for text, full in shown]
        self._write("\x1b[H" + "\r\n".join(ends) + ("\r\n\x1b[J" if len(shown) < rows else ""))

    def _write(self, text: str) -> None:
        sys.stdout.write(text)
        sys.stdout.flush()


def _painted(line: Line, columns: int) -> tuple[str, bool]:
    """Return a line with its color codes, and whether it fills the row."""
    out, left = "", columns
    for text, style in line:
        shown = cut(clean(text), left)
        left -= width(shown)
        out += f"\x1b[{style}m{shown}\x1b[0m" if style and shown and not os.environ.get("NO_COLOR") else shown
    return out, left <= 0
