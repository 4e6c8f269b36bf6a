"""Keeps any failure from causing snapshot uploads in a loop."""

from typing import Final

PAUSE_MAX_S: Final = 300
REPAIRS: Final = ("first", "gap", "verify")  # the reasons that a failure can cause again and again


class SnapshotLimit:
    """An exponential backoff for each reason, so that a loop of one kind does not delay the snapshots of another."""

    def __init__(self) -> None:
        self._pauses: dict[str, tuple[float, float]] = {}  # the length and the end of the last one

    def wait_s(self, reason: str, now_s: float) -> float:
        """Return how long the next snapshot must wait, or 0."""
        return max(self._pauses.get(reason, (0, now_s))[1] - now_s, 0)

    def count(self, reason: str, begun_s: float, now_s: float) -> None:
        """Count an upload that has failed, or was one of the REPAIRS. A quiet PAUSE_MAX_S before it ends the series."""
        length_s, end_s = self._pauses.get(reason, (0, now_s))
        length_s = min(2 * length_s, PAUSE_MAX_S) if length_s and begun_s < end_s + PAUSE_MAX_S else 1
        self._pauses[reason] = length_s, now_s + length_s
