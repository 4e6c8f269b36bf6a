"""Reads a run of Raft entries without applying it."""

from itertools import pairwise

from quorate.errors import CorruptError
from quorate.raft.codec import decode_conf_change
from quorate.raft.storage import UnloadedEntry
from quorate.raft.types import (
    ADD_LEARNER_NODE,
    ADD_NODE,
    ENTRY_CONF_CHANGE,
    REMOVE_NODE,
    UPDATE_NODE,
    ConfChange,
    Entry,
)


def loaded(entry: Entry) -> Entry:
    """Return the entry with its data, which may have been left in the WAL. Raises CorruptError and OSError."""
    return entry.load() if isinstance(entry, UnloadedEntry) else entry


def conf_change(entry: Entry) -> ConfChange:
    """Return the configuration change in an entry. Raises CorruptError."""
    if entry.type != ENTRY_CONF_CHANGE:
        raise CorruptError("raft log", -1, f"entry {entry.index}: unsupported type of configuration change")
    try:
        change = decode_conf_change(entry.data or b"")
    except ValueError as error:
        raise CorruptError("raft log", -1, f"entry {entry.index}: configuration change: {error}") from error
    if change.type not in (ADD_NODE, ADD_LEARNER_NODE, REMOVE_NODE, UPDATE_NODE):
        raise CorruptError("raft log", -1, f"entry {entry.index}: unknown ConfChange type {change.type}")
    return change


def conf_changes(entries: list[Entry]) -> list[ConfChange]:
    """Return the configuration changes among the entries. Raises CorruptError."""
    return [conf_change(entry) for entry in entries if entry.type == ENTRY_CONF_CHANGE]


def has_padding(entries: list[Entry]) -> bool:
    """Return whether any of these consecutive entries, except the first, may stand for an entry that was lost.

    A membership change that the leader dropped, because another was pending, looks the same.
    """
    return any(
        each.term == before.term and not each.data and not isinstance(each, UnloadedEntry)
        for before, each in pairwise(entries)
    )
