"""What a writer must report although other processes have recorded it. This takes a few short listings."""

from dataclasses import dataclass
from typing import Final

from quorate.ops.backup import journal
from quorate.ops.backup.catalog import history_names, load_history
from quorate.ops.backup.records import Head
from quorate.ops.backup.store import Store
from quorate.ops.backup.succession import SETTLED_US, conflicts

OTHERS_MAX: Final = 5  # only the histories with the highest numbers are looked at


@dataclass(frozen=True)
class Survey:
    """The findings of an archive."""

    disagreements: list[str]  # also of other histories, because a restore inherits damage
    acknowledged: set[str]
    conflicts: list[str]  # the signs that another cluster uses the archive


def survey(store: Store, history: str, head: Head) -> Survey:
    """Look at the archive for the writer of a history. Raises ArchiveError."""
    others = [name for name in history_names(store) if name != history][-OTHERS_MAX:]
    disagreements: list[str] = []
    acknowledged: set[str] = set()
    for name in [*others, history]:
        acknowledged |= journal.read_acknowledged(store, name)
        disagreements += map(str, journal.read_disagreements(store, name, acknowledged).values())
    return Survey(disagreements, acknowledged, _conflicts(store, history, head, others))


def _conflicts(store: Store, history: str, head: Head, others: list[str]) -> list[str]:
    since_us = max(head.begun_us, head.resumed_us, head.seen_us - SETTLED_US)
    if written := [name for name in others if any(journal.list_records(store, name, journal.HEADS, since_us))]:
        return conflicts([load_history(store, name) for name in [*written, history]])
    return [str(each) for each in journal.read_refusals(store, history, head, []) if each.is_concurrent]
