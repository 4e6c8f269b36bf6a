"""Decides how many concurrent streams a client may have, which the server announces in SETTINGS.

etcd allows any number. Here a flood of short calls waits in the client, where it costs the member nothing. But lasting
streams, such as watches and waiting locks, must not take the place of further calls. So unless --max-concurrent-streams
is set, the allowance grows with them, in steps. When they end, it shrinks again. But only streams beyond the highest
allowance are refused, because the client may have sent many before it learns of that.

Streams beyond STREAMS_BASE are charged to the budget for requests. The allowance grows only if that has room for the
others too, because they can take much of a small member's memory.
"""

from typing import Final

from quorate.sched.budget import Budget
from quorate.sched.limits import STREAM_BYTES, STREAMS_BASE, Limits
from quorate.wire.flow import Stream

STEP: Final = STREAMS_BASE // 2


class StreamAllowance:
    """The allowance of one connection."""

    def __init__(self, limits: Limits, budget: Budget) -> None:
        self.count = limits.max_concurrent_streams
        self.highest = self.count
        self._grows = limits.streams_grow
        self._budget = budget
        self._charged = 0
        self._last_id = 0  # the highest stream ID at the previous update

    def update(self, streams: dict[int, Stream], last_id: int) -> bool:
        """Call about once a second. Return whether `count` has changed."""
        before = self.count
        self.charge(len(streams))
        if self._grows:
            self.count = min(self.count, _allowance(len(streams)))
            if self.count < _allowance(len(streams)):
                lasting = sum([1 for each in streams.values() if each.bidi or each.id <= self._last_id])
                needed = (self.count + STEP) * STREAM_BYTES - self._charged
                if self.count < _allowance(lasting) and self._budget.has_room(needed):
                    self.count += STEP
                    self.highest = max(self.highest, self.count)
        self._last_id = last_id
        return self.count != before

    def charge(self, streams: int) -> None:
        """Set the charge to that of so many streams."""
        size = max(streams - STREAMS_BASE, 0) * STREAM_BYTES
        self._budget.used += size - self._charged
        self._charged = size


def _allowance(lasting: int) -> int:
    return STREAMS_BASE + lasting // STEP * STEP
