"""Asks the user before a change that is hard to undo."""

import sys

from quorate.cli.framework.program import ERROR, ExitError


def confirm(question: str) -> None:
    """Ask on the terminal. Raises ExitError unless the answer is yes."""
    if not sys.stdin.isatty():
        raise ExitError(ERROR, "nothing was changed, because there is no terminal to confirm on; add --yes")
    sys.stderr.write(f"{question} [y/N] ")
    sys.stderr.flush()
    if sys.stdin.buffer.readline().strip().lower() not in (b"y", b"yes"):
        raise ExitError(ERROR, "canceled; nothing was changed")
