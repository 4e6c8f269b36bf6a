"""What a check of `etcdctl doctor` finds."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

WARNING, ERROR = "warning", "error"

Found = Iterator[tuple[str, str, str]]  # severity, what is wrong with its evidence, what to do


@dataclass(frozen=True)
class Finding:
    """Something to mend."""

    check: str
    severity: str
    text: str
    advice: str
