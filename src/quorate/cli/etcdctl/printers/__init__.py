"""The output formats: etcd's five, and yaml.

A command hands over a kind ("get", "member-list", ...) and the answer; a format that cannot print a kind fails with
status 4, as etcd's do, after the call took effect.
"""

from __future__ import annotations

import sys

from quorate._typing import Any
from quorate.cli.framework.program import BAD_FEATURE, ExitError

ALARMS = {0: "NONE", 1: "NOSPACE", 2: "CORRUPT"}


class Printer:
    """Prints answers."""

    name = ""
    keys_only = False  # what was asked for: the values are left out

    def __init__(self, hexadecimal: bool) -> None:
        self.hexadecimal = hexadecimal

    def show(self, kind: str, answer: Any, *extra: Any) -> None:
        """Print an answer; the simple format wants some of the request with it."""
        raise NotImplementedError

    def unsupported(self) -> ExitError:
        """Return the error of a kind this format cannot print."""
        return ExitError(BAD_FEATURE, f"{self.name} not supported as output format")


def write(data: bytes) -> None:
    sys.stdout.buffer.write(data)
    sys.stdout.flush()


def lease_id(number: int) -> str:
    """Return a lease's id as Go's %016x prints an int64."""
    return f"{number:016x}" if number >= 0 else f"-{-number:015x}"
