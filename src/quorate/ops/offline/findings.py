"""The report of `etcdutl verify`: facts about the files, and findings with their location and advice."""

from dataclasses import dataclass
from typing import Final

from quorate.errors import CorruptError
from quorate.interfaces import Disk

NOTE: Final = "note"
BAD: Final = "bad"


@dataclass
class Finding:
    """One finding. `offset` is a byte offset in the file, or -1 if the finding has no single location."""

    level: str
    path: str
    offset: int
    text: str
    advice: str


class VerifyReport:
    """The facts and findings of one run."""

    def __init__(self, disk: Disk) -> None:
        self.disk = disk
        self.facts: list[tuple[str, str]] = []
        self.findings: list[Finding] = []

    @property
    def corrupt(self) -> bool:
        """Whether any finding is BAD."""
        return any(finding.level == BAD for finding in self.findings)

    def fact(self, name: str, text: str) -> None:
        self.facts.append((name, text))

    def add(self, level: str, path: str, offset: int, text: str, advice: str) -> None:
        self.findings.append(Finding(level, path, offset, text, advice))

    def add_error(self, error: Exception, path: str, advice: str) -> None:
        """Add an exception from a reader as a BAD finding."""
        if isinstance(error, CorruptError):
            self.add(BAD, error.path, error.offset, error.text, advice)
        else:
            self.add(BAD, path, -1, str(error), advice)
