"""A logger for the server tests."""

from typing import Any

from quorate.interfaces import NullLog


class Lines(NullLog):
    def __init__(self) -> None:
        self.lines: list[tuple[str, str, dict[str, Any]]] = []

    def info(self, caller: str, msg: str, **fields: object) -> None:
        self.lines.append(("info", msg, fields))

    def warn(self, caller: str, msg: str, **fields: object) -> None:
        self.lines.append(("warn", msg, {name: str(value) for name, value in fields.items()}))
