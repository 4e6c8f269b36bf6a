"""Pinned revisions: a compaction delays its deletions while a reader still needs them.

It waits for COMPACTION_WAIT_NS at most. A reader that has not finished by then fails as compacted.
"""

from __future__ import annotations

from quorate.sched.limits import COMPACTION_WAIT_NS


class Pin:
    """A revision that somebody still reads; `lost` when a compaction would not wait any longer."""

    def __init__(self, rev: int) -> None:
        self.rev = rev
        self.lost = False

    def on_compaction_waiting(self) -> None:
        """A compaction waits, and asks again and again."""

    def on_evicted(self) -> None:
        """A compaction waits no longer."""
        self.lost = True

    def deleted(self, rows: list[tuple[bytes, bytes]]) -> None:
        """A compaction has deleted some revisions that nobody can read any more."""


class Pins:
    """The revisions that are being read, and how far back the history is whole."""

    def __init__(self) -> None:
        self.deleted_rev = -1
        """Below this a compaction has begun to delete what nobody can read any more; -1 when there was none."""
        self.hashing: list[int] = []
        """As of which compactions hashes are under way; later compactions wait for them."""
        self._pins: dict[Pin, None] = {}

    def add(self, rev: int) -> Pin:
        """Pin a revision until `remove`."""
        pin = Pin(rev)
        self.put(pin)
        return pin

    def put(self, pin: Pin) -> None:
        """Pin what `pin.rev` says, which may grow, until `remove`."""
        self._pins[pin] = None

    def remove(self, pin: Pin) -> None:
        self._pins.pop(pin, None)

    def deleted(self, rows: list[tuple[bytes, bytes]]) -> None:
        """Say what a compaction has deleted."""
        for pin in self._pins:
            pin.deleted(rows)

    def has(self, pin: Pin) -> bool:
        return pin in self._pins

    def __len__(self) -> int:
        return len(self._pins)

    def hold(self, rev: int, waited_ns: int) -> bool:
        """Tell whether a compaction at `rev`, which has waited so long, must still wait with its deletions."""
        if min(self.hashing, default=rev) < rev:
            return True
        asked = [pin for pin in self._pins if pin.rev < rev]
        for pin in asked:
            pin.on_compaction_waiting()  # which may move or remove it
        older = [pin for pin in asked if pin.rev < rev and pin in self._pins]
        if older and waited_ns < COMPACTION_WAIT_NS:
            return True
        for pin in older:
            self.remove(pin)
            pin.on_evicted()
        return False
