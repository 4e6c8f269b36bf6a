"""Terminal input and output: colours, tables, password prompts and progress bars.

The commands that upstream etcd has print the same bytes on a terminal as in a pipe, because scripts also run them on
terminals (`kubectl exec -it`). So only Quorate's own commands use colours. $NO_COLOR turns colours off.
"""

import os
import shutil
import signal
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TextIO
lazy import termios

from quorate.base.gotext import format_duration

PLAIN, BOLD, DIM, REVERSE, RED, GREEN, YELLOW, CYAN = "", "1", "2", "7", "31", "32", "33", "36"
DIFF_COLOURS = {"+": GREEN, "-": RED, "@": CYAN}  # by a line's first character
PERIOD_S = 0.2
END_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)


def is_ansi_terminal(stream: TextIO) -> bool:
    """Return whether the stream is a terminal that supports escape sequences."""
    return stream.isatty() and os.environ.get("TERM") != "dumb"


def paint(text: str, colour: str, stream: TextIO) -> str:
    """Colour a text, if the stream shows colours."""
    if text and colour and is_ansi_terminal(stream) and not os.environ.get("NO_COLOR"):
        return f"\x1b[{colour}m{text}\x1b[0m"
    return text


def clean(text: str) -> str:
    """Replace unprintable characters with dots. Names from a cluster may contain terminal escape sequences."""
    return text if text.isprintable() else "".join([letter if letter.isprintable() else "." for letter in text])


def columns(rows: Sequence[Sequence[str]], sides: str) -> str:
    """Return the rows in aligned columns. `sides` has "<" (left) or ">" (right) for each column."""
    widths = [max(len(row[column]) for row in rows) for column in range(len(sides))]
    lines = [
        "  ".join([f"{cell:{side}{width}}" for cell, side, width in zip(row, sides, widths, strict=True)]).rstrip()
        for row in rows
    ]
    return "\n".join(lines) + "\n"


def grid(header: list[str], rows: list[list[str]]) -> str:
    """Return a table as Go's tablewriter draws it, with centred titles and right-aligned cells."""
    titles = [name.replace("_", " ").upper() for name in header]
    cells = [[cell.rstrip(" ") for cell in row] for row in rows]
    widths = [max([len(row[column]) for row in (titles, *cells)]) for column in range(len(titles))]
    centred = [" " * ((width - len(title)) // 2) + title for title, width in zip(titles, widths, strict=True)]
    lines = ["─" * (width + 2) for width in widths]
    out = f"┌{'┬'.join(lines)}┐\n"
    out += "│" + "│".join([f" {title:{width}} " for title, width in zip(centred, widths, strict=True)]) + "│\n"
    out += f"├{'┼'.join(lines)}┤\n"
    for row in cells:
        out += "│" + "│".join([f" {cell:>{width}} " for cell, width in zip(row, widths, strict=True)]) + "│\n"
    return f"{out}└{'┴'.join(lines)}┘\n"


@contextmanager
def restoring(restore: Callable[[], None]) -> Iterator[None]:
    """Call `restore` when the block ends, or before a signal terminates the process. Used for terminal modes."""
    before = {number: signal.getsignal(number) for number in END_SIGNALS}

    def end(number: int, _: object) -> None:
        restore()
        signal.signal(number, before[signal.Signals(number)])
        signal.raise_signal(number)

    for number, handler in before.items():
        if handler != signal.SIG_IGN:
            signal.signal(number, end)
    try:
        yield
    finally:
        restore()
        for number, handler in before.items():
            signal.signal(number, handler)


def ask(prompt: str) -> str:
    """Prompt on stdout and read a password without echo. If stdin is not a terminal, read a line."""
    sys.stdout.write(prompt)
    sys.stdout.flush()
    if sys.stdin.isatty():
        handle = sys.stdin.fileno()
        before = termios.tcgetattr(handle)
        silent = list(before)
        silent[3] &= ~termios.ECHO
        with restoring(lambda: termios.tcsetattr(handle, termios.TCSADRAIN, before)):
            termios.tcsetattr(handle, termios.TCSADRAIN, silent)
            line = sys.stdin.readline()
    else:
        line = sys.stdin.readline()
    sys.stdout.write("\n")
    sys.stdout.flush()
    return line.rstrip("\r\n")


def name_and_password(user: str, prompt: str = "Password: ") -> tuple[str, str]:
    """Split "name:password". Prompts for the password if there is no colon."""
    name, colon, password = user.partition(":")
    return name, password if colon else ask(prompt)


class Bar:
    """A progress bar on stderr, redrawn at most every 200 ms. It is drawn only if stderr is a terminal.

        1272 / 10000   12.72% 00m01s        then         10000 / 10000  100.00% 1s

    `amount` formats a number of work units.
    """

    def __init__(self, total: int, amount: Callable[[int], str] = str) -> None:
        self.done = 0
        self.shown = sys.stderr.isatty()
        self._total = total
        self._amount = amount
        self._begun_s = time.monotonic()
        self._next_s = 0.0
        self._width = 0

    def start(self) -> Bar:
        """Draw the line at 0%."""
        self.show(0)
        return self

    def add(self, amount: int = 1) -> None:
        self.show(self.done + amount)

    def show(self, done: int) -> None:
        self.done = done
        if self.shown and (now_s := time.monotonic()) >= self._next_s:
            self._next_s = now_s + PERIOD_S
            self._draw(self._left(now_s - self._begun_s))

    def finish(self) -> None:
        self.done = self._total
        if self.shown:
            seconds = int(time.monotonic() - self._begun_s)
            self._draw(f" {format_duration(seconds * 10**9)}", "\n")

    def _left(self, passed_s: float) -> str:
        if not self.done:
            return ""
        left = int(passed_s / self.done * max(self._total - self.done, 0))
        return f" {left // 60:02}m{left % 60:02}s" if left else ""

    def _draw(self, when: str, end: str = "") -> None:
        share = self.done / self._total if self._total else 1.0
        head, tail = f" {self._amount(self.done)} / {self._amount(self._total)} ", f"{share * 100:7.2f}%{when}"
        bar_width = min(shutil.get_terminal_size().columns - len(head) - len(tail) - 4, 60)
        filled = int(bar_width * min(share, 1.0))
        if bar_width > 9:
            head += f"[{'=' * filled}{'>' if filled < bar_width else ''}{' ' * (bar_width - filled - 1)}] "
        line = head + tail
        sys.stderr.write("\r" + line.ljust(self._width) + end)
        sys.stderr.flush()
        self._width = len(line) if not end else 0
