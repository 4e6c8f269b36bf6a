"""`backup prune`: deletes the objects of a history that a retention policy no longer needs.

The decision is recorded before anything is deleted, unless the store is full. An interrupted run therefore leaves
nothing that looks like damage, and the next run finishes it. So does a run that a bucket's retention lock has stopped.

For example, with `all:2d,daily:30d` at noon on Friday, and a snapshot every twelve hours:

    snapshots   Mon 9h   Mon 21h   Tue 9h   Tue 21h   Wed 9h   Wed 21h   Thu 9h   Thu 21h   Fri 9h
                delete   keep      delete   keep      BASE     keep      keep     keep      keep
    segments    ------------- delete -----------------|----------------- keep -------------------

The base is the last snapshot that is older than two days, so every point of those days depends on it or on a later one.
Those of Monday and Tuesday evening were the newest at a midnight. `verified_base` and `snapshots_to_keep` decide this,
and `_assert_expendable` checks the result by a simpler rule before anything is recorded or deleted.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import filterfalse, islice, pairwise, takewhile
from typing import Final

from quorate.ops.backup import journal
from quorate.ops.backup.archive import Archive
from quorate.ops.backup.catalog import ArchiveHistory
from quorate.ops.backup.clock import Instant
from quorate.ops.backup.errors import ArchiveError, DamagedError, FullError, LockedError
from quorate.ops.backup.objects import (
    CHANGES,
    DAY_US,
    FOREVER,
    SECOND_US,
    SNAPSHOTS,
    Segment,
    Snapshot,
    parse_name,
)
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


def archive_time(histories: Sequence[ArchiveHistory]) -> Instant:
    """Return the current time for a process that is not an agent."""
    return Instant(histories[0].store.host.now_us(), max(each.steady_us for each in histories))


def prune(archive: Archive, history: ArchiveHistory, policy: Policy, now: Instant, dry_run: bool = False) -> Pruned:
    """Apply a policy to a history. Raises ArchiveError."""
    refuse_mixed(history)
    store, horizon = archive.store, _decide(archive, history, policy, now)
    _assert_expendable(filter(horizon.expires, history.snapshots), history, horizon)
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


def refuse_mixed(history: ArchiveHistory) -> None:
    """Raise ArchiveError for a mixed history, in which one cluster's snapshot would expire the other's only backup."""
    if history.mixture:
        advice = "back up to a new URL, and delete this history's folder when you no longer need it"
        advice = history.choice_advice if history.is_split else advice
        raise ArchiveError(f"{history.mixture}, so nothing is deleted from it; {advice}")


def _with_evidence(history: ArchiveHistory, horizon: Horizon) -> Horizon:
    """Also keep the objects that `_note_changes` has just read, in case the store stays too full for the record."""
    kept, changes = list(horizon.kept), {}
    for snapshot, following in pairwise(history.snapshots):
        if snapshot.name in horizon.until_us and snapshot.name not in history.horizon.until_us:
            kept.append(following.name)
            changes[snapshot.name] = [snapshot.revision + 1] * 2
    return replace(horizon, kept=kept, kept_changes=changes | horizon.kept_changes)


def _decide(archive: Archive, history: ArchiveHistory, policy: Policy, now: Instant) -> Horizon:
    """Return the new horizon."""
    previous, present = history.horizon, _unexpired(history)
    lost = replace(history, acknowledged=set()).lost_snapshots()  # an acknowledged one still needs its substitute
    known = sorted([*present, *lost])
    # The newest changes descend from the head's snapshot, and may have no link to a later one of another writer.
    named = next((each for each in present if each.name == history.head.snapshot), None)
    candidates = [each for each in present if named is None or each <= named]
    base, corrupt = verified_base(archive, previous, known, candidates, policy, now)
    intact = [each for each in present if each.name not in corrupt]
    kept = snapshots_to_keep(known, intact, base, history, policy, now)
    horizon = Horizon(base.name if base else "", kept)
    horizon.kept_changes = {name: each for name, each in previous.kept_changes.items() if name in horizon.kept}
    horizon.until_us = {name: each for name, each in previous.until_us.items() if name in horizon.kept}
    if base is not None and base.name != previous.base:
        assert base in intact, "segments expire only before a snapshot that has just been read back"
        oldest = previous.base_snapshot or intact[0]
        _note_changes(history, [each for each in intact if oldest <= each <= base], horizon)
        _keep_disputed_changes(history, oldest, base, horizon)
    return _with_ends(horizon, known, corrupt)


def _unexpired(history: ArchiveHistory) -> list[Snapshot]:
    return [each for each in history.snapshots if not history.horizon.expires(each)]


def verified_base(
    archive: Archive, previous: Horizon, known: list[Snapshot], present: list[Snapshot], policy: Policy, now: Instant
) -> tuple[Snapshot | None, set[str]]:
    """Return the snapshot from which everything is kept, and the names of the corrupt ones. A new base is read back.

    `known` are the snapshots that should exist, and `present` those of them that do and may be the base.
    """
    corrupt = set(previous.corrupt)
    while True:
        base = base_for([each for each in present if each.name not in corrupt], policy, now)
        # A longer policy does not bring back what is deleted.
        if base is None or base.name == previous.base or base <= (previous.base_snapshot or known[0]):
            return previous.base_snapshot, corrupt
        try:
            archive.download(base, len)
        except DamagedError:
            corrupt.add(base.name)
        else:
            return base, corrupt


def snapshots_to_keep(
    known: list[Snapshot],
    intact: list[Snapshot],
    base: Snapshot | None,
    history: ArchiveHistory,
    policy: Policy,
    now: Instant,
) -> list[str]:
    """Return the names of the snapshots that should exist from now on. Those in `known` may be lost or corrupt."""
    # A lost snapshot stays recorded for as long as the policy wants it, and the one before it takes its place.
    jumps, disputed = history.head.jumps, history.disputed()
    wanted = {*periodic(known, jumps, policy, now), *periodic(intact, jumps, policy, now), *intact[-1:], *disputed}
    lost_revisions = {each.revision for each in wanted.difference(intact)}
    wanted.update(each for each in known if each.revision in lost_revisions)  # a substitute may be lost too
    return [each.name for each in known if base is None or each >= base or each in wanted]


def _keep_disputed_changes(history: ArchiveHistory, oldest: Snapshot, base: Snapshot, horizon: Horizon) -> None:
    """Before the changes from `oldest` to `base` expire, keep those up to each disagreement."""
    for snapshot, revision in history.disputed().items():
        if oldest <= snapshot < base and revision > snapshot.revision:
            last = max([revision, *horizon.kept_changes.get(snapshot.name, [])])
            horizon.kept_changes[snapshot.name] = [snapshot.revision + 1, last]


def _with_ends(horizon: Horizon, known: list[Snapshot], corrupt: Collection[str]) -> Horizon:
    """Also keep the snapshot after kept changes, which shows for how long the last of them was current."""
    ends = {last for _, last in horizon.kept_changes.values()}
    kept = [each.name for each in known if each.name in horizon.kept or each.revision in ends]
    return replace(horizon, kept=kept, corrupt=[name for name in kept if name in corrupt])


def _assert_expendable(items: Iterable[Snapshot | Segment], history: ArchiveHistory, horizon: Horizon) -> None:
    """Whatever the policy, the newest intact snapshot and the disputed ones survive, with the changes after them."""
    previous, intact = history.horizon, [each for each in _unexpired(history) if each.name not in horizon.corrupt]
    needed = history.disputed() | dict.fromkeys(intact[-1:], FOREVER)
    for item in filterfalse(previous.expires, items):  # the others are left from an interrupted run
        for snapshot, last in needed.items():
            # The changes after a snapshot that is older than the base have expired, unless they were kept with it.
            has_changes = previous.base_snapshot is None or snapshot >= previous.base_snapshot
            is_change = isinstance(item, Segment) and max(item.first, snapshot.revision + 1) <= min(item.last, last)
            assert item != snapshot, f"retention would delete the snapshot {item.name}"
            assert not (is_change and has_changes), f"retention would delete {item.name}, which {snapshot.name} needs"


def _note_changes(history: ArchiveHistory, snapshots: list[Snapshot], horizon: Horizon) -> None:
    """Before the changes between snapshots expire, record when each kept snapshot stopped being current.

    If the next snapshot came late, as after failed uploads or an outage, only the changes have the states in between.
    They are then kept with the snapshot. So are changes that begin with a gap, so that a lost segment stays reported.
    """
    store, head = history.store, history.head
    start, splits = start_for(store, history.name, snapshots[0].revision), [each.revision for each in snapshots[1:-1]]
    expiring = replace(history, listed=list_runs(store, history.name, start, snapshots[-1].revision + 1, splits))
    for snapshot, following in pairwise(snapshots):
        revisions = [snapshot.revision + 1, following.revision]
        if snapshot.name not in horizon.kept:
            continue
        if snapshot.revision == following.revision:  # as after a change of users
            horizon.until_us[snapshot.name] = following.time_us - 1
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


def _delete_expired(history: ArchiveHistory, horizon: Horizon, result: Pruned, dry_run: bool) -> None:
    if base := horizon.base_snapshot:
        _delete_data(history, horizon, base, result, dry_run)
    if not dry_run:
        for names in [*journal.superseded(history.store, history.name, history.head), _leftovers(history, horizon)]:
            _delete(history.store, names)


def _delete_data(history: ArchiveHistory, horizon: Horizon, base: Snapshot, result: Pruned, dry_run: bool) -> None:
    store = history.store
    segments = (parse_name(each.name, each.size) for each in entries_between(store, history.name, 0, base.revision + 2))
    for items in (segments, history.snapshots):
        expired = (each for each in items if each is not None and horizon.expires(each))
        while batch := list(islice(expired, DELETE_BATCH)):
            _assert_expendable(batch, history, horizon)
            if not dry_run and not _delete(store, [each.name for each in batch]):
                result.locked = True
                break
            count = sum(isinstance(each, Snapshot) for each in batch)
            result.snapshots += count
            result.segments += len(batch) - count
            result.size += sum(each.size for each in batch)


def _leftovers(history: ArchiveHistory, horizon: Horizon) -> Iterator[str]:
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
            for each in takewhile(lambda e: "/." in e.name, entries):
                if is_abandoned(each, history.store.host.now_us() / SECOND_US):
                    yield each.name


def _delete(store: Store, names: Iterable[str]) -> bool:
    """Delete objects, oldest first. Return false at the first batch that the store has locked."""
    rest = iter(names)
    try:
        while batch := list(islice(rest, DELETE_BATCH)):
            store.delete(batch)
    except LockedError:
        return False
    return True
