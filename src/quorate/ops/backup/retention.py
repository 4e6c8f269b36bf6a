"""`backup prune`: deletes the objects of a history that a retention policy no longer needs.

The decision is recorded before anything is deleted, unless the store is full. An interrupted run therefore leaves
nothing that looks like damage, and the next run finishes it. So does a run that a bucket's retention lock has stopped.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice, pairwise, takewhile
from typing import Final

from quorate.ops.backup import journal
from quorate.ops.backup.archive import Archive
from quorate.ops.backup.catalog import History
from quorate.ops.backup.clock import Instant
from quorate.ops.backup.errors import DamagedError, FullError, LockedError
from quorate.ops.backup.objects import CHANGES, DAY_US, SECOND_US, SNAPSHOTS, Snapshot, now_us, parse_name
from quorate.ops.backup.policy import Policy, base_for, periodic
from quorate.ops.backup.records import WRITERS, Horizon, head_name
from quorate.ops.backup.runs import entries_between, list_runs, start_for
from quorate.ops.backup.store import Store, is_abandoned

DELETE_BATCH: Final = 1000
LATE_US: Final = 900 * SECOND_US  # how long after the snapshot interval a snapshot counts as late


@dataclass
class Pruned:
    """What was deleted from a history. Everything from the snapshot `base` on is kept."""

    history: str
    base: Snapshot | None = None
    snapshots: int = 0
    segments: int = 0
    size: int = 0
    locked: bool = False  # the store keeps some expired objects for now


def archive_time(histories: Sequence[History]) -> Instant:
    """Return the current time for a process that is not an agent."""
    return Instant(now_us(), max(each.steady_us for each in histories))


def prune(archive: Archive, history: History, policy: Policy, now: Instant, dry_run: bool = False) -> Pruned:
    """Apply a policy to a history. Raises ArchiveError."""
    store, horizon = archive.store, _decide(archive, history, policy, now)
    result = Pruned(history.name, horizon.base_snapshot)
    if not dry_run and (horizon != history.horizon or history.damaged):
        try:
            journal.write_horizon(store, history.name, horizon)
        except FullError:
            cautious = _with_evidence(history, horizon)
            _delete_expired(history, cautious, result, dry_run)
            journal.write_horizon(store, history.name, horizon)
            history = replace(history, snapshots=[each for each in history.snapshots if not cautious.expires(each)])
    _delete_expired(history, horizon, result, dry_run)
    return result


def _with_evidence(history: History, horizon: Horizon) -> Horizon:
    """Also keep the objects that `_note_changes` has just read, in case the store stays too full for the record."""
    kept, changes = list(horizon.kept), {}
    for snapshot, following in pairwise(history.snapshots):
        if snapshot.name in horizon.until_us and snapshot.name not in history.horizon.until_us:
            kept.append(following.name)
            changes[snapshot.name] = [snapshot.revision + 1] * 2
    return replace(horizon, kept=kept, kept_changes=changes | horizon.kept_changes)


def _decide(archive: Archive, history: History, policy: Policy, now: Instant) -> Horizon:
    """Return the new horizon. If it has a new base, that snapshot has just been read back."""
    previous = history.horizon
    present = [each for each in history.snapshots if not previous.expires(each)]
    known, corrupt = sorted([*present, *history.lost_snapshots()]), set(previous.corrupt)
    while True:
        intact = [each for each in present if each.name not in corrupt]
        base = base_for(intact, policy, now)
        # A longer policy does not bring back what is deleted.
        if base is None or base.name == previous.base or base <= (previous.base_snapshot or known[0]):
            base = previous.base_snapshot
            break
        try:
            archive.download(base, len)
            break
        except DamagedError:
            corrupt.add(base.name)
    # A lost snapshot stays recorded for as long as the policy wants it, and the one before it takes its place.
    wanted = {*periodic(known, policy, now), *periodic(intact, policy, now), *intact[-1:]}
    replaced = {each.revision for each in wanted.difference(intact)}
    wanted.update(each for each in intact if each.revision in replaced)
    kept = [each.name for each in known if base is None or each >= base or each in wanted]
    horizon = Horizon(
        base.name if base else "",
        kept,
        {name: each for name, each in previous.kept_changes.items() if name in kept},
        {name: each for name, each in previous.until_us.items() if name in kept},
    )
    if base is not None and base.name != previous.base:
        oldest = previous.base_snapshot or intact[0]
        _note_changes(history, [each for each in intact if oldest <= each <= base], horizon)
    # The snapshot after kept changes shows for how long the last of them was current.
    ends = {last for _, last in horizon.kept_changes.values()}
    horizon.kept = [each.name for each in known if each.name in kept or each.revision in ends]
    horizon.corrupt = [name for name in horizon.kept if name in corrupt]
    return horizon


def _note_changes(history: History, snapshots: list[Snapshot], horizon: Horizon) -> None:
    """Before the changes between snapshots expire, record when each kept snapshot stopped being current.

    If the next snapshot came late, as after failed uploads or an outage, only the changes have the states in between.
    They are then kept with the snapshot. So are changes that begin with a gap, so that a lost segment stays reported.
    """
    store, head = history.store, history.head
    start, splits = start_for(store, history.name, snapshots[0].revision), [each.revision for each in snapshots[1:-1]]
    expiring = replace(history, listed=list_runs(store, history.name, start, snapshots[-1].revision + 1, splits))
    for snapshot, following in pairwise(snapshots):
        revisions = [snapshot.revision + 1, following.revision]
        if snapshot.name not in horizon.kept or snapshot.revision == following.revision:
            continue
        change = next(expiring.segments(*revisions), None)
        if change is None or change.first > revisions[0]:
            if not history.damaged:  # without the previous record, expired segments look lost
                horizon.kept_changes[snapshot.name] = revisions
            continue
        # Late changes arrive at the end of such a period. If the clock was ahead, others have times within it.
        late = [start for start, end in head.unobserved_us if max(start, end - DAY_US) < change.start_us <= end]
        until_us = min([change.start_us, *late])
        if change.first == revisions[0]:  # otherwise the segment began before the snapshot
            horizon.until_us[snapshot.name] = until_us - 1
        went_back = any(j.is_backward and snapshot.steady_us < j.steady_us <= following.steady_us for j in head.jumps)
        if went_back or abs(following.time_us - until_us) > head.snapshot_interval_us + LATE_US:
            horizon.kept_changes[snapshot.name] = revisions


def _delete_expired(history: History, horizon: Horizon, result: Pruned, dry_run: bool) -> None:
    if base := horizon.base_snapshot:
        _delete_data(history, horizon, base, result, dry_run)
    if not dry_run:
        for names in [*journal.superseded(history.store, history.name, history.head), _leftovers(history, horizon)]:
            _delete(history.store, names)


def _delete_data(history: History, horizon: Horizon, base: Snapshot, result: Pruned, dry_run: bool) -> None:
    store = history.store
    segments = (parse_name(each.name, each.size) for each in entries_between(store, history.name, 0, base.revision + 2))
    for items in (segments, history.snapshots):
        expired = (each for each in items if each is not None and horizon.expires(each))
        while batch := list(islice(expired, DELETE_BATCH)):
            if not dry_run and not _delete(store, [each.name for each in batch]):
                result.locked = True
                break
            count = sum(isinstance(each, Snapshot) for each in batch)
            result.snapshots += count
            result.segments += len(batch) - count
            result.size += sum(each.size for each in batch)


def _leftovers(history: History, horizon: Horizon) -> Iterator[str]:
    """Yield the first heads of writers whose objects have all expired, and the files of interrupted writes."""
    if base := horizon.base_snapshot:
        needed = {each.writer for each in history.snapshots if not horizon.expires(each)}
        needed |= {h.writer for h in history.heads if h.revision >= base.revision and h.steady_us >= base.steady_us}
        if unneeded := {each.writer for each in history.heads} - needed - {history.head.writer}:
            unneeded -= {each.writer for each in history.segments() if not horizon.expires(each)}
        yield from sorted(head_name(history.name, writer) for writer in unneeded)
    if not history.store.page_size:  # only a directory has temporary files, whose names begin with a dot
        for folder in (CHANGES, SNAPSHOTS, WRITERS, journal.HEADS, journal.CHECKPOINTS, journal.RETENTION):
            entries = history.store.entries(f"{history.name}/{folder}", ".")
            yield from (each.name for each in takewhile(lambda e: "/." in e.name, entries) if is_abandoned(each))


def _delete(store: Store, names: Iterable[str]) -> bool:
    """Delete objects, oldest first. Return false at the first batch that the store has locked."""
    rest = iter(names)
    try:
        while batch := list(islice(rest, DELETE_BATCH)):
            store.delete(batch)
    except LockedError:
        return False
    return True
