"""Which segments descend from a snapshot. No clock or Raft term decides that.

A writer follows one cluster. Two writers are *linked* at a revision if their clusters had the same changes there:

- One names an object of the other that ends at that revision, in a segment's header or in a head. A writer continues
  another only after checking that its cluster has that revision's changes.
- Their objects overlap at that revision, and are equal. Agents that began together name nothing of each other.

A segment descends from a snapshot if links at the snapshot's revision or later lead from its writer to the snapshot's.
An earlier link does not count, because two copies of a cluster can continue the same writer.

A link by name rests on 32 bits of one revision's hash, and a restore does not check that the versions of keys continue
each other. So it can mix a copy with its original if the segments in which they differ are lost.
"""

from collections.abc import Iterable
from contextlib import suppress

from quorate.mvcc.record import encode_tombstone
from quorate.ops.backup.archive import SegmentContent
from quorate.ops.backup.frames import EVENTS, changes_in
from quorate.ops.backup.objects import Segment, Snapshot, objects_named
from quorate.ops.backup.records import Head


class Descent:
    """Admits the segments for one snapshot. `last_record` is what that has stored at its revision, if anything."""

    def __init__(self, snapshot: Snapshot, last_record: bytes, heads: Iterable[Head], trusted: Iterable[str]) -> None:
        self._snapshot = snapshot
        self._last_record = last_record
        self.writers = {snapshot.writer, *trusted}  # those that are admitted so far
        self._links: dict[str, set[str]] = {}
        self.waiting: dict[str, tuple[Segment, SegmentContent]] = {}  # the last segment of each other writer
        for head in heads:
            self._link_named(head.writer, head.segment, head.snapshot)

    def admit(self, segment: Segment, content: SegmentContent, equal: str) -> list[tuple[Segment, SegmentContent]]:
        """Call for each segment in order. Return those to apply now: a later one can admit an earlier one.

        `equal` is another writer that has the same changes where the segment overlaps its own, or "".
        """
        writer = segment.writer
        self._link_named(writer, content.previous, content.snapshot)
        if equal:
            self._link(writer, equal)
        if writer not in self.writers and self._has_last_record(segment, content):
            self._link(writer, self._snapshot.writer)
        admitted = [self.waiting.pop(each) for each in list(self.waiting) if each in self.writers]
        if writer in self.writers:
            return [*admitted, (segment, content)]
        self.waiting[writer] = segment, content
        return admitted

    def _link_named(self, writer: str, *names: str) -> None:
        for item in objects_named(name for name in names if f"-{writer}-" not in name):  # most are its own
            if item.revision >= self._snapshot.revision:
                self._link(writer, item.writer)

    def _link(self, writer: str, other: str) -> None:
        self._links.setdefault(writer, set()).add(other)
        self._links.setdefault(other, set()).add(writer)
        reached = {writer, other} if not self.writers.isdisjoint((writer, other)) else set()
        while reached := reached - self.writers:
            self.writers |= reached
            reached = {linked for each in reached for linked in self._links[each]}

    def _has_last_record(self, segment: Segment, content: SegmentContent) -> bool:
        revision, record = self._snapshot.revision, b""
        if segment.first <= revision <= segment.last:
            with suppress(ValueError):  # a restore reports a malformed event if it needs that event
                frame = next(each for each in content.frames if each.kind == EVENTS and each.revision >= revision)
                for change in changes_in(frame.payload):
                    if change.revision == revision:
                        record = encode_tombstone(change.key) if change.deleted else change.record
        return record == self._last_record != b""
