"""Keeps any failure from causing snapshot uploads in a loop."""

from __future__ import annotations

from typing import Final

BURST: Final = 3
INTERVAL_S: Final = 300
REPAIRS: Final = ("first", "gap", "verify")  # the reasons that a failure can cause again and again


class SnapshotLimit:
    """A token bucket for each reason, so that a loop of one kind does not delay the snapshots of another.

    Every upload takes a token. The caller returns it if the upload has succeeded and was not among the REPAIRS.
    """

    def __init__(self) -> None:
        self._full_at_s: dict[str, float] = {}

    def wait_s(self, reason: str, now_s: float) -> float:
        """Return how long it takes until there is a token, or 0."""
        return max(self._full_at_s.get(reason, now_s) - (BURST - 1) * INTERVAL_S - now_s, 0)

    def take(self, reason: str, now_s: float) -> None:
        """Count an upload that begins."""
        self._full_at_s[reason] = max(self._full_at_s.get(reason, now_s), now_s) + INTERVAL_S

    def refund(self, reason: str) -> None:
        """Undo `take`."""
        self._full_at_s[reason] -= INTERVAL_S
