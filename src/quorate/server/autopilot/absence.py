"""Finds the members that are down, so that the leader can end NOSPACE without them.

Only Raft's messages count. A member that misses polls but applies entries would raise its alarm again at once.
A leader without quorum steps down within two election timeouts, so the members that are down are a minority.
"""

from typing import Final

from quorate.base.units import SECOND

DOWN_NS: Final = 5 * SECOND


class Absence:
    """The leader's view during one term."""

    def __init__(self, election_ns: int) -> None:
        self.down: list[int] = []
        self._limit_ns = max(DOWN_NS, 2 * election_ns)
        self._heard_ns: dict[int, int] = {}

    def note(self, now_ns: int, active: dict[int, bool]) -> None:
        """Note which members Raft has recently heard from, by ID. Those that are left out are forgotten."""
        self._heard_ns = {each: now_ns if heard else self._heard_ns.get(each, now_ns) for each, heard in active.items()}
        self.down = [each for each, heard_ns in self._heard_ns.items() if now_ns - heard_ns >= self._limit_ns]
