"""The result type of the checks."""

from collections.abc import Iterator
from dataclasses import dataclass

WARNING, ERROR = "warning", "error"

Found = Iterator[tuple[str, str, str]]  # severity, problem with its evidence, advice


@dataclass(frozen=True)
class Finding:
    """A problem that a check found, and how to fix it."""

    check: str
    severity: str
    text: str
    advice: str
    runbook: str  # the command that prints the runbook


@dataclass(frozen=True)
class Note:
    """Advice that does not change doctor's exit status."""

    check: str
    text: str
    advice: str
