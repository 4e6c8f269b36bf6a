"""A timer queue for leases. Time is divided into slots, and each slot holds the leases that are due in it.

Adding, moving or dropping a lease takes constant time and leaves no stale entry for it. A heap of times (etcd:
server/lease/lease_queue.go) accumulates stale entries until it is rebuilt in one long step.
"""

from heapq import heapify, heappop, heappush
from itertools import islice
from typing import Final

from quorate.sched.thresholds import thresholds

SLOT_NS: Final = 250_000_000


class LeaseQueue:
    """Lease IDs ordered by time. The caller remembers each lease's time, and passes it again to drop the lease."""

    def __init__(self) -> None:
        self._slots: dict[int, dict[int, None]] = {}
        self._order: list[int] = []  # a heap of all slot numbers, including some of removed slots

    def add(self, lease_id: int, at_ns: int) -> None:
        """Schedule a lease at `at_ns`."""
        number = at_ns // SLOT_NS
        slot = self._slots.get(number)
        if slot is None:
            slot = {}
            self._slots[number] = slot
            heappush(self._order, number)
        slot[lease_id] = None

    def drop(self, lease_id: int, at_ns: int) -> None:
        """Remove a lease that was scheduled at `at_ns`. Does nothing if it was not."""
        number = at_ns // SLOT_NS
        slot = self._slots.get(number)
        if slot is None:
            return
        slot.pop(lease_id, None)
        if not slot:
            del self._slots[number]
            if len(self._order) > 2 * len(self._slots) + thresholds().lease_stale_slots:
                self._order = list(self._slots)
                heapify(self._order)

    def due(self, now_ns: int, limit: int) -> list[int]:
        """Return up to `limit` leases from the slots that have begun, earliest slot first.

        The leases stay in the queue. Those in the current slot may be due slightly later.
        """
        found: list[int] = []
        passed: list[int] = []
        last = now_ns // SLOT_NS
        while self._order and self._order[0] <= last and len(found) < limit:
            number = heappop(self._order)
            slot = self._slots.get(number)
            if slot is not None and (not passed or passed[-1] != number):
                passed.append(number)
                found += islice(slot, limit - len(found))
        for number in passed:
            heappush(self._order, number)
        return found

    def behind(self, now_ns: int) -> bool:
        """Return whether any lease is scheduled before the current slot."""
        while self._order and self._order[0] not in self._slots:
            heappop(self._order)
        return bool(self._order) and self._order[0] < now_ns // SLOT_NS

    def __len__(self) -> int:
        return sum([len(slot) for slot in self._slots.values()])
