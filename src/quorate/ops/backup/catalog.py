"""What an archive holds, as far as its listing and its JSON objects show. No identity is needed for this.

An archive has one or more histories. A history is the sequence of revisions of one cluster; a cluster that was restored
from the archive starts the next one. A window is a range of revisions that can each be restored: it starts at a
snapshot and extends as far as segments follow without a gap.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from itertools import pairwise
from typing import Final

from quorate.ops.backup.errors import ArchiveError, DamagedError, MissingError
from quorate.ops.backup.objects import (
    CHANGES,
    ENCRYPTED,
    HISTORY,
    SECOND_US,
    SNAPSHOTS,
    WRITER,
    Segment,
    Snapshot,
    history_number,
    now_us,
    parse_name,
    snapshot_named,
)
from quorate.ops.backup.records import RECORD_BYTES_MAX, WRITERS, Head, Horizon, Record, decode_record, horizon_name
from quorate.ops.backup.store import DirectoryStore, Store

READERS: Final = 8  # concurrent downloads
HEADS_READ: Final = 8  # how many of the latest heads are read to find the tip
WATCH_MIN_S, WATCH_MAX_S = 2, 5
CLOCK_SKEW_US: Final = 60 * SECOND_US
COMPACTED: Final = "compacted"
EXPIRED: Final = "expired"
MISSING: Final = "missing"
GAP_REASONS: Final = {
    COMPACTED: "the cluster compacted them before an agent had read them",
    EXPIRED: "the retention policy keeps only snapshots from that time",
    MISSING: "objects are missing from the archive",
}
_HEAD: Final = re.compile(rf".*/{WRITER}\.json")


@dataclass
class Window:
    """Revisions `first` to `last`, which were current from `start_us` to `end_us`."""

    first: int
    last: int
    start_us: int
    end_us: int
    reason: str  # why its first snapshot was taken


@dataclass(frozen=True)
class Gap:
    """Revisions that cannot be restored. `reason` is a key of GAP_REASONS. `end_us` is 0 if no window follows."""

    first: int
    last: int
    start_us: int
    end_us: int
    reason: str


@dataclass
class History:
    """The objects of one history. `snapshots` and `segments` are sorted."""

    name: str
    snapshots: list[Snapshot] = field(default_factory=list)
    segments: list[Segment] = field(default_factory=list)
    heads: list[Head] = field(default_factory=list)
    horizon: Horizon = field(default_factory=Horizon)
    damaged: list[DamagedError] = field(default_factory=list)  # JSON objects that could not be read

    @property
    def head(self) -> Head:
        """The head of the writer that has got furthest."""
        return newest_head(self.heads) or Head()

    @property
    def revision(self) -> int:
        """The newest revision that was archived, even if it cannot be restored."""
        named = [snapshot_named(self.head.snapshot), *self.snapshots[-1:]]
        return max([self.head.revision, *[each.revision for each in named if each], *[s.last for s in self.segments]])

    def without(self, names: Collection[str]) -> History:
        """Return the history as it would be without some snapshots and segments."""
        snapshots = [each for each in self.snapshots if each.name not in names]
        return replace(self, snapshots=snapshots, segments=[each for each in self.segments if each.name not in names])

    def windows(self) -> list[Window]:
        """Return the restorable windows, oldest first."""
        found: list[Window] = []
        at = 0
        for snapshot in self.snapshots:
            if not found or snapshot.revision > found[-1].last:
                revision, time_us = snapshot.revision, snapshot.time_us
                found.append(Window(revision, revision, time_us, time_us, snapshot.reason))
            window = found[-1]
            window.end_us = max(window.end_us, snapshot.time_us)
            while at < len(self.segments) and (segment := self.segments[at]).first <= window.last + 1:
                if segment.last >= window.first:
                    window.last, window.end_us = max(window.last, segment.last), max(window.end_us, segment.end_us)
                at += 1
        ends = {window.last: window for window in found}
        for head in self.heads:
            if head.revision in ends:
                ends[head.revision].end_us = max(ends[head.revision].end_us, head.time_us)
        return found

    def gaps(self, windows: list[Window]) -> list[Gap]:
        """Return the gaps between the windows, and the gap after the last one if newer revisions were archived."""
        base = snapshot_named(self.horizon.base)
        found = []
        for before, after in pairwise(windows):
            reason = COMPACTED if after.reason == "gap" else MISSING
            if base is not None and after.first <= base.revision:
                reason = EXPIRED
            if after.first > before.last + 1:
                found.append(Gap(before.last + 1, after.first - 1, before.end_us, after.start_us, reason))
        if windows and (newest := self.revision) > windows[-1].last:
            reason = COMPACTED if self.heads and not self.head.snapshot else MISSING
            found.append(Gap(windows[-1].last + 1, newest, windows[-1].end_us, 0, reason))
        return found


def newest_head(heads: Collection[Head]) -> Head | None:
    """Return the head that has got furthest."""
    return max(heads, key=lambda head: (head.revision, head.time_us), default=None)


def history_names(store: Store) -> list[str]:
    """Return the names of the histories, oldest first."""
    return sorted(filter(HISTORY.fullmatch, store.folders()), key=lambda name: (history_number(name), name))


def load_histories(store: Store, wanted: Callable[[Segment], bool] | None = None) -> list[History]:
    """List an archive, oldest history first. Raises ArchiveError if there is none."""
    names = history_names(store)
    if not names:
        absent = isinstance(store, DirectoryStore) and not os.path.isdir(store.url)
        if WRITERS in store.folders():
            raise ArchiveError(f"{store.url} is one history of an archive; give its parent, and --history if needed")
        raise ArchiveError(
            f"no backup archive at {store.url}: {'no such directory' if absent else 'it has no history'}"
        )
    return [load_history(store, name, wanted) for name in names]


def load_history(store: Store, name: str, wanted: Callable[[Segment], bool] | None = None) -> History:
    """List one history. `wanted` selects the segments to include.

    An agent may be writing, so each kind of object is listed before those that it refers to.
    """
    history = History(name)
    history.heads = read_heads(store, name, history.damaged)
    history.segments = sorted(filter(wanted, segments_of(store, name)))
    for entry in store.entries(f"{name}/{SNAPSHOTS}"):
        if isinstance(item := parse_name(entry.name, entry.size), Snapshot):
            history.snapshots.append(item)
    history.snapshots.sort()
    try:
        history.horizon = read_record(store, Horizon, horizon_name(name))
    except DamagedError as error:
        history.damaged.append(error)
    return history


def segments_of(store: Store, history: str) -> Iterator[Segment]:
    """Iterate over the segments of a history, in any order."""
    for entry in store.entries(f"{history}/{CHANGES}"):
        if isinstance(item := parse_name(entry.name, entry.size), Segment):
            yield item


def read_heads(store: Store, history: str, damaged: list[DamagedError], limit: int | None = None) -> list[Head]:
    """Return the heads of a history, or the `limit` most recently written ones. Add the corrupt ones to `damaged`."""
    entries = [each for each in store.entries(f"{history}/{WRITERS}") if _HEAD.fullmatch(each.name)]
    entries.sort(key=lambda each: -each.modified_s)

    def read(name: str) -> Head | None:
        try:
            return read_record(store, Head, name)
        except MissingError:  # pruned since the listing
            return None
        except DamagedError as error:
            damaged.append(error)
            return None

    with ThreadPoolExecutor(READERS) as pool:
        return [head for head in pool.map(read, [each.name for each in entries[:limit]]) if head is not None]


def read_tip(store: Store, history: str) -> Head:
    """Return the head of the writer that has got furthest. If none can be read, derive one from the listing."""
    head = newest_head(read_heads(store, history, [], HEADS_READ))
    if head is None:
        listed = load_history(store, history)
        encrypted = any(each.name.endswith(ENCRYPTED) for each in listed.snapshots[-1:])
        head = Head(revision=listed.revision, recipients=["an unknown key"] if encrypted else [])
    return head


def is_written(store: Store, history: str) -> bool:
    """Return whether an agent is writing to a history. Unless its head is old, this watches it for a few seconds."""
    tip = read_tip(store, history)
    for waited_s in range(WATCH_MAX_S):
        # The writer's clock may be behind, so a head that looks slightly stale is watched too, but not as long.
        if now_us() > tip.time_us + (CLOCK_SKEW_US if waited_s < WATCH_MIN_S else WATCH_MAX_S * SECOND_US):
            break
        time.sleep(1)
        if read_tip(store, history) != tip:
            return True
    return False


def read_record(store: Store, kind: type[Record], name: str) -> Record:
    """Download and parse a JSON object. Raises DamagedError or another ArchiveError."""
    content = b""
    for chunk in store.read(name):
        content += chunk
        if len(content) > RECORD_BYTES_MAX:
            raise DamagedError(name, f"is corrupt: it is larger than {RECORD_BYTES_MAX} bytes")
    return decode_record(kind, name, content)
