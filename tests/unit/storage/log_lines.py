"""A logger for the storage tests."""

from quorate.interfaces import Log


class Lines(Log):
    """A logger that records its messages."""

    def __init__(self) -> None:
        self.lines: list[tuple[str, dict[str, object]]] = []

    def debug(self, caller: str, msg: str, **fields: object) -> None:
        self.lines.append((msg, fields))

    info = warn = error = debug

    def texts(self) -> list[str]:
        return [text for text, _ in self.lines]
