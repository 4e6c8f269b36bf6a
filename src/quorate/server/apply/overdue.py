"""Finds the proposals that have waited too long for admission. Only the clock and their deadlines decide that.

Due times are rounded down to slots, and each slot has one timer, so that the cost of a proposal is constant.
"""

from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.base.units import MILLISECOND
from quorate.interfaces import Loop
from quorate.sched.limits import ADMISSION_DEADLINE_DIVISOR
from quorate.server.apply.pending import Pending

SLOT_NS: Final = 10 * MILLISECOND


class Overdue:
    """Holds each waiting proposal, first in its slot, and then among the overdue ones."""

    def __init__(self, loop: Loop, max_wait_ns: int) -> None:
        self.on_due: Callable[[], None] | None = None
        self._loop = loop
        self._max_wait_ns = max_wait_ns
        self._slots: dict[int, dict[Pending, None]] = {}  # by due time
        self._overdue: OrderedDict[Pending, None] = OrderedDict()

    def add(self, pending: Pending) -> None:
        """Begin the wait of a proposal that has just arrived."""
        now_ns, deadline_ns, wait_ns = pending.arrived_ns, pending.done.deadline_ns(), self._max_wait_ns
        if deadline_ns:
            wait_ns = min(wait_ns, max(deadline_ns - now_ns, 0) // ADMISSION_DEADLINE_DIVISOR)
        due_ns = pending.due_ns = (now_ns + wait_ns) // SLOT_NS * SLOT_NS
        slot = self._slots.get(due_ns)
        if slot is None:
            slot = self._slots[due_ns] = {}
            self._loop.later(max(due_ns - now_ns, 0), partial(self._expire, due_ns))
        if wait_ns:
            slot[pending] = None
        else:
            self._overdue[pending] = None

    def remove(self, pending: Pending) -> None:
        if pending in self._overdue:
            del self._overdue[pending]
        else:
            del self._slots[pending.due_ns][pending]

    def first(self) -> Pending | None:
        """Return the proposal that has been overdue the longest."""
        return next(iter(self._overdue)) if self._overdue else None

    def _expire(self, due_ns: int) -> None:
        for pending in self._slots.pop(due_ns):
            self._overdue[pending] = None
        if self._overdue and self.on_due is not None:
            self.on_due()
