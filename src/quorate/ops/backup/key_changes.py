"""Lists the changes of a key or a prefix in an archive, as `quorate.ops.keys` does in a cluster.

Segments are read from the newest to the oldest, until enough changes are found. Snapshots are not searched, because
they have no times. Segments of several writers may overlap; the writer that saw a revision first has its time.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import groupby, takewhile

from quorate.mvcc.record import key_value_fields
from quorate.ops.backup.archive import Archive, SegmentContent
from quorate.ops.backup.catalog import ArchiveHistory
from quorate.ops.backup.errors import DamagedError, IdentityError
from quorate.ops.backup.frames import EVENTS, changes_in
from quorate.ops.backup.objects import FOREVER, SECOND_US, show_revisions, show_time
from quorate.ops.keys.changes import Change
from quorate.ops.keys.history import DELETE, PUT, Revision


@dataclass
class Seen:
    """One revision that changed the key or the prefix."""

    change: Change
    time_us: int  # when an agent saw it
    unobserved_us: tuple[int, ...]  # if the agent read it late: the period in which it was written
    step: Revision | None = None  # only for a single key
    deleted_near_keys: bool = False  # the revision deleted other keys that begin with the single key

    @property
    def written_s(self) -> float | None:
        """When it was written, if that is known."""
        return None if self.unobserved_us else self.time_us / SECOND_US


@dataclass
class Found:
    """The changes in the revisions `first` to `last`, newest first. `notes` say what the archive cannot show."""

    first: int
    last: int
    seen: list[Seen] = field(default_factory=list)
    more: bool = False  # older changes were left out because of the limit
    has_near_keys: bool = False  # other keys that begin with the single key were changed
    notes: list[str] = field(default_factory=list)


def search(
    archive: Archive, history: ArchiveHistory, key: bytes, *, prefix: bool, limit: int, since: int, until: int = FOREVER
) -> Found:
    """Return the last `limit` changes from the revision `since` to `until`. Raises ArchiveError."""
    segments = (s for s in takewhile(lambda s: s.last >= since, history.changes_backward()) if s.first <= until)
    total, done = sum(each.size for each in history.load_segments() if each.last >= since), 0
    found = Found(min(until, history.revision) + 1, min(until, history.revision))
    by_revision: dict[int, Seen] = {}
    try:
        for segment, content in archive.segments(segments):
            if len(by_revision) > limit and segment.last < found.first:
                break
            done += segment.size
            archive.progress("Searching the archive", done, total)
            if isinstance(content, DamagedError):
                found.notes.append(str(content))
                continue
            if segment.last + 1 < found.first:
                found.notes.append(_gap(history, segment.last + 1, found.first - 1))
            found.first = min(found.first, max(segment.first, since))
            found.last = max(found.last, min(segment.last, until))
            for seen in _matches(content, key, prefix):
                revision = seen.change.revision
                if not prefix and seen.step is None:
                    found.has_near_keys = True
                    continue
                if since <= revision <= until and seen.time_us <= by_revision.get(revision, seen).time_us:
                    by_revision[revision] = seen
        if len(by_revision) <= limit and found.first > max(since, 2):
            found.notes.append(_before(history, found.first))
    except IdentityError as error:  # older segments may be encrypted to an earlier key
        if not done:
            raise
        found.notes.append(f"the search stopped before revision {found.first}: {error}")
    found.seen = [by_revision[revision] for revision in sorted(by_revision, reverse=True)[:limit]]
    found.more = len(by_revision) > limit
    found.notes += _untimed(found.seen)
    found.notes += _clock_steps(history, found.first)
    return found


def _matches(content: SegmentContent, key: bytes, prefix: bool) -> Iterator[Seen]:
    """Yield the revisions that changed a key that begins with `key`. Without `prefix`, only `key` itself is counted."""
    period = tuple(content.unobserved_us)
    for frame in content.frames:
        if frame.kind != EVENTS or key not in frame.payload:
            continue
        events = (each for each in changes_in(frame.payload) if each.key.startswith(key))
        for revision, group in groupby(events, lambda each: each.revision):
            change = Change(revision, b"")
            seen = Seen(change, frame.time_us, period if period and frame.time_us <= period[1] else ())
            for event in group:
                if not prefix and event.key != key:
                    seen.deleted_near_keys |= event.deleted
                    continue
                change.key = change.key or event.key
                change.deletes += event.deleted
                change.puts += not event.deleted
                if not prefix:
                    _, created, _, version, value, lease = key_value_fields(event.record)
                    seen.step = Revision(DELETE if event.deleted else PUT, revision, version, created, lease, value)
            yield seen


def _clock_steps(history: ArchiveHistory, first: int) -> list[str]:
    return [str(each) for each in history.head.jumps if each.is_step and each.revision + 1 >= first]


def _gap(history: ArchiveHistory, first: int, last: int) -> str:
    text = f"the archive lacks the changes of {show_revisions(first, last)}"
    gaps = [gap for gap in history.gaps(history.windows()) if gap.first <= last and first <= gap.last]
    return f"{text}, after {show_time(gaps[0].start_us)}: {gaps[0].explanation}" if gaps else text


def _before(history: ArchiveHistory, first: int) -> str:
    """Describe the part of a history that precedes its oldest segment."""
    older = [each for each in history.snapshots if each.revision < first]
    if not older:
        return f"the archive has nothing before revision {first}"
    return (
        f"before revision {first} the archive has only snapshots, back to revision {older[0].revision} "
        f"({show_time(older[0].time_us)}); they were not searched"
    )


def _untimed(seen: list[Seen]) -> Iterator[str]:
    for period, group in groupby(seen, lambda each: each.unobserved_us):
        if period:
            revisions = [each.change.revision for each in group]
            start, end = map(show_time, period)
            which = show_revisions(revisions[-1], revisions[0])
            yield f"{which}: written between {start} and {end}, while no agent was watching"
