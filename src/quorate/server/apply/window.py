"""Limits the bytes that a member has proposed but not applied, so that a flood waits outside the Raft log.

Every write and linearizable read in the cluster waits for the entries before it. The window therefore holds only what
the cluster applies within a target latency. As in TCP Vegas, it is resized once per round trip:

    target = QUEUE_NS + BASE_FACTOR * base latency
    size   = bytes in flight * target / measured latency, but at most twice and at least half the previous size

The base latency is that of a round with few bytes in flight, so a slow disk or a long link gets a larger window. Under
load, a round is kept small to measure it again: rarely, or as soon as all recent rounds have missed the target.

- If such a round has waited for other members' entries, its latency is scaled down to that of few bytes. Otherwise
  flooded members would take each other's queues for the base latency, and their windows would grow without limit.
- Overdue proposals keep a round from being small. If the latency then stays above twice the target, half of it becomes
  the base latency: either the disks are slower now, or the flood is too deep to be kept out of the log. A smaller
  excess may be another member's queue. So a flood through all members may not regain its full rate after a slowdown.

Smaller batches cost throughput. So LONE_QUEUE_NS applies instead while nobody else is seen to wait for these entries.
It is still a bound, because a follower does not see the other members' reads.

Each proposal has a position: the bytes admitted up to its end. An applied one acknowledges all earlier positions, so
proposals that were lost on their way to the leader do not keep the window closed.
"""

from typing import Final

from quorate.base.units import MILLISECOND, SECOND

QUEUE_NS: Final = 30 * MILLISECOND  # with less, the members of a flooded cluster are idle between batches
FORWARDED_QUEUE_NS: Final = 2 * QUEUE_NS  # on a follower, whose batches pass through the leader first
LONE_QUEUE_NS: Final = 150 * MILLISECOND
SHARED_NS: Final = 15 * SECOND  # another client is remembered for longer than a kubelet pauses between lease updates
BASE_FACTOR: Final = 3  # under load, an entry also waits for the fsyncs that are in progress
PROBE_ROUNDS: Final = 128  # slow rounds between two small ones, each of which costs about one round's throughput
RECENT_ROUNDS: Final = 8  # the base latency is at most that of each of these, because a single stall says little
INITIAL_FACTOR: Final = 16


class Window:
    """A pure state machine. Other classes only read the attributes."""

    def __init__(self, smallest: int) -> None:
        self.size = INITIAL_FACTOR * smallest
        self.position = 0
        self._round_end = 0  # the position whose latency is being measured, or 0
        self._smallest = smallest
        self._proposed = 0
        self._forwards = False
        self._acknowledged = 0
        self._reserve = smallest
        self._rounds = 0
        self._recent_ns = [SECOND] * RECENT_ROUNDS  # their latencies
        self._base_ns = SECOND  # until it is measured
        self._slow_rounds = 0  # since it was measured
        self._round_ns = 0  # when the latest round began
        self._round_bytes = 0
        self._round_is_small = False
        self._last_cost = 0
        self._foreign_bytes = 0  # in this round, like the next two
        self._has_overdue = False
        self._is_shared = False
        self._lone_from_ns = 0
        self._queue_ns = LONE_QUEUE_NS

    def is_open(self) -> bool:
        """Return whether another proposal may be admitted, however large it is."""
        size = self.size if self._slow_rounds < PROBE_ROUNDS else self._smallest
        return self.in_flight() < size

    def in_flight(self) -> int:
        return self.position - self._acknowledged

    def admit(self, cost: int) -> int:
        """Return the position of a new proposal."""
        self.position += cost
        self._last_cost = cost
        return self.position

    def note_other_client(self) -> None:
        """Note a linearizable read, or a write of another connection or member."""
        if self.in_flight() > 0:
            self._is_shared = True
            if self._queue_ns != QUEUE_NS:
                lone_target_ns, self._queue_ns = self._target_ns(), QUEUE_NS
                self.size = max(self.size * self._target_ns() // lone_target_ns, self._smallest)

    def note_foreign(self, cost: int) -> None:
        """Note that an entry of another member was applied. As in a small round, a single entry counts as few bytes."""
        self._foreign_bytes += min(cost, self._smallest)
        self.note_other_client()

    def note_overdue(self) -> None:
        """Note that a proposal is admitted regardless of the window."""
        self._has_overdue = True

    def use_reserve(self, cost: int) -> bool:
        """Take from the bytes that each round has in addition to the window. Return whether they sufficed."""
        if cost > self._reserve:
            return False
        self._reserve -= cost
        return True

    def proposed(self, position: int, now_ns: int, forwarded: bool = False) -> None:
        """Begin a round, unless one is in progress: Raft has accepted the proposals up to a position."""
        if position <= self._proposed:
            return  # one from the reserve, or a repeated one: this position has had a head start
        self._proposed, self._forwards = position, forwarded
        if not self._round_end:
            self._round_end, self._round_ns = position, now_ns
            self._round_bytes, self._foreign_bytes = position - self._acknowledged, 0
            self._round_is_small = self._round_bytes - self._last_cost < self._smallest

    def acknowledge(self, position: int) -> bool:
        """Free the window up to a position. If this returns True, call `end_round`."""
        self._acknowledged = max(self._acknowledged, position)
        return 0 < self._round_end <= position

    def end_round(self, now_ns: int) -> None:
        """Resize the window, and refill the reserve."""
        latency_ns = max(now_ns - self._round_ns, 1)
        self._round_end, self._reserve = 0, self._smallest
        self._update_base(latency_ns)
        if self._is_shared:
            self._is_shared, self._lone_from_ns = False, now_ns + SHARED_NS
        elif now_ns >= self._lone_from_ns:
            self._queue_ns = LONE_QUEUE_NS
        fitting = self._round_bytes * self._target_ns() // latency_ns
        if fitting > self.size:
            self.size = min(fitting, 2 * self.size)
        elif fitting < self._round_bytes and not self._round_is_small:
            self.size = max(fitting, self.size // 2, self._smallest)

    def _update_base(self, latency_ns: int) -> None:
        self._rounds += 1
        self._recent_ns[self._rounds % RECENT_ROUNDS] = latency_ns
        self._base_ns, lowest_ns = min(self._base_ns, latency_ns), min(self._recent_ns)
        if self._round_is_small:
            few = 2 * self._smallest
            own_ns = lowest_ns * few // max(few, self._smallest + self._foreign_bytes)
            self._base_ns, self._slow_rounds = max(self._base_ns, own_ns), 0
        elif self._has_overdue:
            self._slow_rounds = 0
            if lowest_ns > 2 * self._target_ns():
                self._base_ns = lowest_ns // 2
        elif lowest_ns > self._target_ns():
            self._slow_rounds = PROBE_ROUNDS
        elif latency_ns > QUEUE_NS:
            self._slow_rounds += 1
        self._has_overdue = False

    def _target_ns(self) -> int:
        return max(self._queue_ns, FORWARDED_QUEUE_NS if self._forwards else 0) + BASE_FACTOR * self._base_ns
