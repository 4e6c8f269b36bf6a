"""Compares the revisions that the segments of several writers have in common.

Two copies of one cluster can continue the same writer, so that both descend from its snapshot. Their changes differ.
"""

from contextlib import suppress
from itertools import islice
from typing import NamedTuple
from zlib import crc32

from quorate.ops.backup.frames import EVENTS, Frame, changes_in
from quorate.ops.backup.objects import FOREVER, Segment


class Conflict(NamedTuple):
    """Two writers have different changes at one revision."""

    revision: int
    writer: str
    other: str

    def __str__(self) -> str:
        return (
            f"the writers {self.writer} and {self.other} have archived different changes at revision {self.revision}, "
            "so the history mixes the backups of different clusters, or a member was corrupt"
        )


class Overlaps:
    """Compares the revisions `first` to `last` of each segment with the earlier segment that has got furthest."""

    def __init__(self, first: int = 0, last: int = FOREVER) -> None:
        self._revisions = range(first, last + 1)
        self._furthest: Segment | None = None
        self._events = b""  # of that segment
        self.equal = ""  # the writer whose changes the last segment has repeated, if any

    def compare(self, segment: Segment, frames: list[Frame]) -> Conflict | None:
        """Call for each segment in order. Return its first difference from the earlier ones."""
        earlier, known = self._furthest, self._events
        events = b"".join([each.payload for each in frames if each.kind == EVENTS])
        if earlier is None or segment.last > earlier.last:
            self._furthest, self._events = segment, events
        self.equal = ""
        if earlier is None or segment.first > min(earlier.last, segment.last):
            return None
        with suppress(ValueError):  # a restore reports a malformed event if it needs that event
            different = _differences(known, events)
            self.equal = "" if different else earlier.writer
            return next((Conflict(r, earlier.writer, segment.writer) for r in different if r in self._revisions), None)
        return None


def _differences(known: bytes, events: bytes) -> list[int]:
    """Return the revisions that both have, with different changes."""
    if _repeats(known, events) or not (expected := _hashes(known)):
        return []
    return [revision for revision, found in _hashes(events).items() if expected.get(revision, found) != found]


def _repeats(known: bytes, events: bytes) -> bool:
    """Return whether `events` begin inside `known`, and have its bytes from there. Decoding all is much slower."""
    second = next(islice(changes_in(events), 1, None), None)
    start = known.find(events[: second.offset] if second else events)
    return start >= 0 and events.startswith(memoryview(known)[start : start + len(events)])


def _hashes(events: bytes) -> dict[int, int]:
    """Return a hash of the changes of each revision."""
    hashes: dict[int, int] = {}
    for each in changes_in(events):
        hashes[each.revision] = crc32(each.key if each.deleted else each.record, hashes.get(each.revision, 0))
    return hashes
