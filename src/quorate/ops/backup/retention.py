"""`backup prune`: deletes the objects of a history that a retention policy no longer needs.

The decision is recorded before anything is deleted. An interrupted run therefore leaves nothing that looks like damage,
and the next run finishes it.
"""

from __future__ import annotations

import io
from dataclasses import dataclass
from typing import Final

from quorate.ops.backup.archive import Archive
from quorate.ops.backup.catalog import History, load_history
from quorate.ops.backup.errors import DamagedError
from quorate.ops.backup.objects import CHANGES, SNAPSHOTS, Snapshot, now_us, parse_name, snapshot_named
from quorate.ops.backup.policy import Policy, horizon_for
from quorate.ops.backup.records import WRITERS, Horizon, encode_record, head_name, horizon_name
from quorate.ops.backup.store import is_abandoned

DELETE_BATCH: Final = 1000


@dataclass
class Pruned:
    """What was deleted from a history. Everything from the snapshot `base` on is kept."""

    history: str
    base: Snapshot | None = None
    snapshots: int = 0
    segments: int = 0
    size: int = 0


def prune(archive: Archive, name: str, policy: Policy, dry_run: bool = False, time_us: int = 0) -> Pruned:
    """Apply a policy to a history, as of `time_us` or now. Raises ArchiveError."""
    store = archive.store
    history = load_history(store, name, lambda _: False)  # the segments are not kept in memory
    horizon = _decide(archive, history, policy, time_us or now_us())
    base = snapshot_named(horizon.base)
    result = Pruned(name, base)
    if base is None:
        return result
    if horizon != history.horizon and not dry_run:
        store.put(horizon_name(name), io.BytesIO(encode_record(horizon)))
    expired: list[str] = []
    writers = {history.head.writer}

    def delete() -> None:
        if expired and not dry_run:
            store.delete(expired)
        expired.clear()

    for folder in (CHANGES, SNAPSHOTS, WRITERS):
        for entry in store.entries(f"{name}/{folder}"):
            item = parse_name(entry.name, entry.size)
            if item is not None and not horizon.expires(item):
                writers.add(item.writer)
            elif item is not None or is_abandoned(entry):
                expired.append(entry.name)
                result.snapshots += folder == SNAPSHOTS and item is not None
                result.segments += folder == CHANGES and item is not None
                result.size += entry.size
                if len(expired) >= DELETE_BATCH:
                    delete()
    expired += [
        head_name(name, h.writer) for h in history.heads if h.writer not in writers and h.time_us < base.time_us
    ]
    delete()
    return result


def _decide(archive: Archive, history: History, policy: Policy, time_us: int) -> Horizon:
    """Return the new horizon. Its base is a snapshot that has just been read back, unless nothing is to be deleted."""
    snapshots = [each for each in history.snapshots if not history.horizon.expires(each)]
    while snapshots:
        horizon = horizon_for(snapshots, policy, time_us)
        base = next(each for each in snapshots if each.name == horizon.base)
        previous = snapshot_named(history.horizon.base)
        if previous is not None and base.name != previous.name and base < previous:
            break  # a longer policy does not bring back what is deleted
        if horizon == history.horizon or (previous is None and base is snapshots[0]):
            break
        try:
            archive.download(base, len)
        except DamagedError:
            snapshots.remove(base)
        else:
            return horizon
    return history.horizon
