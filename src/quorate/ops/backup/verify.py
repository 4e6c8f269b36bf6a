"""`backup verify`: reads every object of an archive, finds the missing ones, and restores each history's newest state.

A missing object is found because another one names it. A head names its writer's newest segment and snapshot, a segment
names its predecessor and the snapshot before it, and every snapshot and segment names its writer.
"""

from __future__ import annotations

from contextlib import closing
from dataclasses import dataclass, field, replace

from quorate.errors import CorruptError
from quorate.ops.backup.archive import Archive, no_progress
from quorate.ops.backup.catalog import History, load_histories, read_record
from quorate.ops.backup.errors import ArchiveError, DamagedError, MissingError, StoreError
from quorate.ops.backup.objects import parse_name
from quorate.ops.backup.records import Horizon, head_name, horizon_name
from quorate.ops.backup.replay import open_snapshot
from quorate.ops.backup.restore import Restored, restore_file
from quorate.ops.backup.target import Target, locate


@dataclass
class Verdict:
    """The result for one history. `history` lacks the objects that are damaged."""

    history: History
    objects: int
    size: int
    problems: list[str] = field(default_factory=list)
    restored: Restored | None = None


def verify(archive: Archive) -> list[Verdict]:
    """Check all histories. Raises ArchiveError if the check itself cannot be made, and OSError."""
    histories = load_histories(archive.store)
    if not any(history.snapshots or history.head.snapshot for history in histories):
        raise ArchiveError("nothing can be restored yet: the archive has no snapshot")
    verdicts = [_verify_history(archive, history) for history in histories]
    if not histories[-1].snapshots:
        verdicts[-1].problems.append(f"the newest history, {histories[-1].name}, has no snapshot to restore from")
    return verdicts


def _verify_history(archive: Archive, history: History) -> Verdict:
    damaged = _still_expected(archive, history, _read_all(archive, history))
    sizes = [each.size for each in history.snapshots] + [each.size for each in history.segments]
    verdict = Verdict(history.without({each.name for each in damaged}), len(sizes), sum(sizes))
    verdict.problems = [str(each) for each in damaged]
    if history.snapshots:
        try:
            with archive.scratch.file() as file:
                verdict.restored = restore_file(archive, locate(archive, [history], Target()), file)
        except StoreError:
            raise
        except ArchiveError as error:
            verdict.problems.append(str(error))
    return verdict


def _read_all(archive: Archive, history: History) -> list[DamagedError]:
    damaged = list(history.damaged)
    named = {history.horizon.base, *history.horizon.kept}
    named |= {name for head in history.heads for name in (head.segment, head.snapshot)}
    total = sum(each.size for each in history.snapshots) + sum(each.size for each in history.segments)
    done = 0
    quiet = Archive(archive.store, archive.identities, archive.scratch, no_progress)
    for snapshot in history.snapshots:
        archive.progress("Reading all objects", done, total)
        try:
            with quiet.snapshot(snapshot) as file, closing(open_snapshot(file, snapshot)) as database:
                for bucket in database.bucket_names:
                    for _ in database.batches(bucket):
                        pass
        except DamagedError as error:
            damaged.append(error)
        except CorruptError as error:
            damaged.append(DamagedError(snapshot.name, f"is corrupt: {error.text}"))
        named.add(head_name(history.name, snapshot.writer))
        done += snapshot.size
    for segment, content in archive.segments(history.segments):
        if isinstance(content, DamagedError):
            damaged.append(content)
        else:
            named |= {content.previous, content.snapshot}
        named.add(head_name(history.name, segment.writer))
        done += segment.size
        archive.progress("Reading all objects", done, total)
    named -= {each.name for each in history.snapshots} | {each.name for each in history.segments}
    named -= {head_name(history.name, head.writer) for head in history.heads} | {each.name for each in damaged} | {""}
    return damaged + [MissingError(name) for name in sorted(named)]


def _still_expected(archive: Archive, history: History, damaged: list[DamagedError]) -> list[DamagedError]:
    """Leave out the missing objects that retention has deleted, or that an agent has written since the listing."""
    try:
        horizon = read_record(archive.store, Horizon, horizon_name(history.name))
    except DamagedError:  # reported itself; assume that it explains whatever is older than the oldest segment
        first = history.segments[0].first if history.segments else history.revision + 1
        oldest = [each.name for each in history.snapshots if each.revision >= first - 1][:1]
        horizon = replace(history.horizon, base="".join(oldest))

    def is_excused(error: DamagedError) -> bool:
        item = parse_name(error.name)
        expired = item is not None and horizon.expires(item)
        return isinstance(error, MissingError) and (expired or archive.store.exists(error.name))

    return [error for error in damaged if not is_excused(error)]
