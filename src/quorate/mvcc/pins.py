"""Pinned revisions: a compaction delays its deletions while a reader still needs them.

It waits for COMPACTION_WAIT_NS at most. A reader that has not finished by then reads its rest into memory, or fails as
compacted. A compaction that a client waits for is *urgent*. It gives watchers only STALLED_WATCH_NS, which is enough
for those that lag just because of a burst. After that time, a range reads its rest into memory if there is room.
"""

from mypy_extensions import mypyc_attr

from quorate.sched.limits import COMPACTION_WAIT_NS, STALLED_WATCH_NS


@mypyc_attr(acyclic=True)
class ScannedRevision:
    """What a compaction needs of an entry of the `key` bucket. The record itself is not copied."""

    def __init__(self, revision: bytes, key: bytes, value_length: int, record_length: int) -> None:
        self.revision = revision
        self.key = key
        self.value_length = value_length
        self.record_length = record_length


class Pin:
    """A revision that a reader still needs. `lost` is set if a compaction has stopped waiting for it."""

    def __init__(self, rev: int) -> None:
        self.rev = rev
        self.lost = False

    def on_compaction_waiting(self) -> None:
        """Called repeatedly while a compaction waits for this pin."""

    def on_urgent(self) -> bool:
        """Called repeatedly once an urgent compaction has waited for STALLED_WATCH_NS. Return True to keep the pin."""
        return True

    def on_overdue(self) -> bool:
        """Called repeatedly once the wait is over. Return True while the reader finishes without its client."""
        return False

    def on_evicted(self) -> None:
        """Called when a compaction stops waiting for this pin."""
        self.lost = True

    def on_restored(self) -> None:
        """Called when a snapshot from the leader replaces the history and the key index."""

    def deleted(self, rows: list[ScannedRevision]) -> None:
        """Called with the revisions that a compaction has just deleted."""


class Pins:
    """The pinned revisions, and how far back the history is complete."""

    def __init__(self) -> None:
        self.deleted_rev = -1
        """Compaction has started to delete history before this revision; -1 if there was no compaction."""
        self.hashing: list[int] = []
        """The compact revision of each HashKV in progress. Later compactions wait for these hashes."""
        self._pins: dict[Pin, None] = {}

    def put(self, pin: Pin) -> None:
        """Pin the revision `pin.rev`, which may increase, until `remove`."""
        self._pins[pin] = None

    def remove(self, pin: Pin) -> None:
        self._pins.pop(pin, None)

    def deleted(self, rows: list[ScannedRevision]) -> None:
        """Notify the pins of the revisions that a compaction has deleted. A pin may remove itself."""
        for pin in list(self._pins):
            pin.deleted(rows)

    def restored(self) -> None:
        """Notify the pins that a snapshot replaces the store. A pin may remove itself."""
        for pin in list(self._pins):
            pin.on_restored()

    def has(self, pin: Pin) -> bool:
        return pin in self._pins

    def __len__(self) -> int:
        return len(self._pins)

    def hold(self, rev: int, waited_ns: int, urgent: bool = False) -> bool:
        """Return whether a compaction at `rev`, which has waited for `waited_ns`, must keep delaying its deletions."""
        if min(self.hashing, default=rev) < rev:
            return True
        asked = [pin for pin in self._pins if pin.rev < rev]
        for pin in asked:
            pin.on_compaction_waiting()  # which may move or remove it
        older = [pin for pin in asked if pin.rev < rev and pin in self._pins]
        if waited_ns >= COMPACTION_WAIT_NS:
            awaited = [pin for pin in older if pin.on_overdue()]
        elif urgent and waited_ns >= STALLED_WATCH_NS:
            awaited = [pin for pin in older if pin.on_urgent()]
        else:
            awaited = older
        if awaited:
            return True
        for pin in older:
            self.remove(pin)
            pin.on_evicted()
        return False
