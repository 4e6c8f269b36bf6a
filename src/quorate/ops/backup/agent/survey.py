"""What a writer must report although other processes have recorded it. This takes a few short listings."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from quorate.ops.backup import journal
from quorate.ops.backup.catalog import history_names
from quorate.ops.backup.store import Store

OTHERS_MAX: Final = 5  # only the histories with the highest numbers are looked at


@dataclass(frozen=True)
class Survey:
    """The findings of an archive."""

    disagreements: list[str]  # also of other histories, because a restore inherits damage
    acknowledged: set[str]


def survey(store: Store, history: str) -> Survey:
    """Look at the archive for the writer of a history. Raises ArchiveError."""
    others = [name for name in history_names(store) if name != history][-OTHERS_MAX:]
    disagreements: list[str] = []
    acknowledged: set[str] = set()
    for name in [*others, history]:
        acknowledged |= journal.read_acknowledged(store, name)
        disagreements += map(str, journal.read_disagreements(store, name, acknowledged).values())
    return Survey(disagreements, acknowledged)
