"""Which objects of a history come from the same cluster. A history's name does not show that.

A cluster that is created again with the same flags has the same ID. If its agent began a history in another store, and
the stores were then swapped or copied together, one folder has the objects of both clusters.

A writer follows one cluster, and continues another writer only after checking that its cluster has the same data. A
lineage is a set of writers that have continued each other. Lineages let a listing, which reads no segment, report a
mixture and keep its clusters apart. Which changes a restore applies to a snapshot is decided by `descent`.

Several lineages are no fault: an archive may have been emptied, and its old objects copied back. A history is mixed
only if two lineages contradict each other (see `find_mixture`).

No contradiction shows if all objects of one cluster are at or above the other's last revision, or if a rollback has the
same history ID, no higher Raft term and only objects below the original's. The lower lineage then counts as the past of
the higher one. With a wrong clock, two lineages of one cluster can look like a mixture.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice, permutations
from typing import Final

from quorate.ops.backup.clock import TOLERANCE_US
from quorate.ops.backup.errors import DamagedError
from quorate.ops.backup.journal import HEADS, list_records, newest_head, read_record
from quorate.ops.backup.objects import Segment, Snapshot, objects_named, parse_name
from quorate.ops.backup.records import Head
from quorate.ops.backup.runs import NEAR_REVISIONS, entries_between, start_for
from quorate.ops.backup.store import Store
from quorate.ops.backup.times import SteadyUs, WallUs

UNKNOWN_IDS: Final = frozenset(["", "0-0000000000000000"])  # all migrated clusters can have the second history ID
OLD_HEADS_LISTED: Final = 1000  # a locked bucket can keep millions


@dataclass(eq=False)
class Lineage:
    """Writers that have continued each other."""

    heads: list[Head] = field(default_factory=list)
    writers: set[str] = field(default_factory=set)
    tip: Head = field(default_factory=Head)  # the head that has got furthest
    inherited: list[Snapshot | Segment] = field(default_factory=list)  # in a `split`: where its writers began
    is_chosen: bool = False  # in a `split`: the operator has decided for this side

    def inherits(self, item: Snapshot | Segment) -> bool:
        """Return whether another writer's object is from before the split."""
        return any(type(each) is type(item) and _end_of(item) <= _end_of(each) for each in self.inherited)

    @property
    def begun_us(self) -> SteadyUs:
        """When the first writer began the history. 0 in format 1."""
        return self.heads[0].begun_us

    @property
    def history_ids(self) -> set[str]:
        """The history ID of the cluster, if it is known."""
        return {each.history_id for each in self.heads} - UNKNOWN_IDS

    def began_with(self, head: Head) -> bool:
        """Return whether a head has this lineage's beginning. After format 1, that is the time of a snapshot."""
        return any(
            head.begun_us == h.begun_us if h.begun_us else WallUs(head.begun_us) <= h.time_us for h in self.heads
        )

    def has_cluster_of(self, other: Lineage) -> bool:
        """Return whether two lineages share a history ID or a change, or come from agents that started together."""
        changes = {(each.revision, each.change_hash) for each in self.heads if each.change_hash}
        return (
            bool(self.history_ids & other.history_ids)
            or any((each.revision, each.change_hash) in changes for each in other.heads)
            or abs(self.begun_us - other.begun_us) <= TOLERANCE_US
        )


def _end_of(item: Snapshot | Segment) -> tuple[int, int]:
    return item.revision, item.steady_us if isinstance(item, Snapshot) else item.end_us


def read_lineages(store: Store, history: str, heads: list[Head]) -> list[Lineage]:
    """Return the lineages, oldest first. Only if there are several, this reads the last heads of earlier writers."""
    if len(lineages := _group(heads)) < 2:
        return lineages
    known = {(each.steady_us, each.writer) for each in heads}
    last = {each.author: each for each in islice(list_records(store, history, HEADS), OLD_HEADS_LISTED)}
    earlier = []
    for record in last.values():
        if (record.number, record.author) not in known:
            with suppress(DamagedError):  # retention deletes these heads
                earlier.append(read_record(store, Head, record.name))
    return _group([*heads, *earlier])


def _group(heads: list[Head]) -> list[Lineage]:
    by_writer: dict[str, list[Head]] = {}
    for head in sorted(heads, key=lambda each: (each.begun_us > 0, each.clock_us)):
        by_writer.setdefault(head.writer, []).append(head)
    lineages: list[Lineage] = []
    for writer, own in by_writer.items():
        named = {item.writer for head in own for item in objects_named([head.segment, head.snapshot])}
        possible = [each for each in lineages if not any(_contradiction(each.tip, head) for head in own)]
        continued = [each for each in reversed(possible) if named & each.writers]
        continued += [each for each in possible if each.began_with(own[0])]
        lineage = continued[0] if continued else Lineage()
        if not continued:
            lineages.append(lineage)
        lineage.heads += own
        lineage.writers |= {writer, *named.difference(by_writer)}
        lineage.tip = newest_head([lineage.tip, *own])
    return lineages


def _contradiction(earlier: Head, later: Head) -> str:
    """Return why one cluster cannot have had both heads, or ""."""
    if len({earlier.history_id, later.history_id} - UNKNOWN_IDS) > 1:
        return "they have different history IDs"
    if earlier.revision == later.revision and len({earlier.change_hash, later.change_hash} - {""}) > 1:
        return f"they have different changes at revision {later.revision}"
    # Neither is enough alone: a clock can be wrong, and a head's term is read before its revision.
    is_later = later.raft.term > earlier.raft.term > 0 and later.time_us > earlier.clock_us
    if not earlier.begun_us and not later.begun_us:  # format 1: a writer that continues another inherits its window
        is_later |= later.window_start_us > max(earlier.time_us, earlier.window_start_us, earlier.gap_start_us)
    if is_later and 0 < later.raft.revision < earlier.raft.revision:
        return f"the revision went back from {earlier.raft.revision} to {later.raft.revision}"
    return ""


def find_mixture(store: Store, history: str, lineages: Sequence[Lineage], snapshots: Sequence[Snapshot]) -> str:
    """Return what shows that a history has the objects of several clusters, or ""."""
    for earlier, later in permutations(lineages, 2):
        for head in later.heads:
            if sign := _contradiction(earlier.tip, head):
                return sign
    for later in lineages[1:]:
        if sign := _began_behind(store, history, later, lineages, snapshots):
            return sign
    return ""


def _began_behind(
    store: Store, history: str, later: Lineage, lineages: Sequence[Lineage], snapshots: Sequence[Snapshot]
) -> str:
    """Describe how a lineage began below a revision that was archived before it began, or return "".

    The names of objects still show that after retention has deleted the heads.
    """
    seen = [(each.writer, each.revision, each.time_us) for each in snapshots]
    seen += [(h.writer, h.revision, h.clock_us) for each in lineages for h in each.heads if h.revision]
    if not (own := [revision for writer, revision, _ in seen if writer in later.writers]):
        return ""
    for entry in islice(entries_between(store, history, start_for(store, history, min(own))), 2 * NEAR_REVISIONS):
        if isinstance(segment := parse_name(entry.name), Segment):
            seen.append((segment.writer, segment.last, segment.end_us))
            if segment.writer in later.writers:
                own.append(segment.first - 1)
    begun_us = WallUs(later.begun_us)  # in a store of its own, its steady time has started from the wall clock
    for earlier in lineages:
        if earlier.begun_us + TOLERANCE_US >= later.begun_us:
            continue
        before = [r for writer, r, time_us in seen if writer in earlier.writers and time_us < begun_us]
        if min(own) >= max(before, default=0):
            continue
        # With a wrong clock, one cluster can have had both lineages in the opposite order, or at the same time.
        is_order_doubtful = max(own) <= min(before) or earlier.tip.clock_us > begun_us
        if not (is_order_doubtful and earlier.has_cluster_of(later)):
            return f"the revision went back from {max(before)} to {min(own)}"
    return ""
