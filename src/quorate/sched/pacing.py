"""The rule that paces background work, in a member and in the backup agent. It is a pure state machine.

Work runs in short steps, and pauses after each, so that it gets a share of the time:

    situation                                              share
    -----------------------------------------------------  -----------------------------------------------------------
    no clients are active                                  all
    clients are active                                     between SHARE_MIN and SHARE_MAX: it falls quickly while
                                                           they are delayed more than usual, and rises slowly otherwise
    the work is awaited                                    all
    the work is late, or the database grows meanwhile      at least the cube of its `urgency`

A step lasts from the end of one pause to the start of the next. It therefore includes waits for the disk and for a
core, so a slow or busy machine gets longer pauses, and no rate has to be chosen.

The usual delay is a moving average that falls faster than it rises. It needs no time without background work, because
the share reaches its minimum long before the average has followed a delay that the work has caused.
"""

from quorate._typing import Final
from quorate.base.units import MILLISECOND, MINUTE, SECOND

SHARE_MIN: Final = 0.03
SHARE_MAX: Final = 0.25
SHARE_RISE: Final = 1.05  # the factor after a window without an unusual delay
SHARE_FALL: Final = 0.6  # after any other, so at most a tenth of the windows have one
WINDOW_NS: Final = 200 * MILLISECOND
TOLERANCE_NS: Final = 2 * MILLISECOND  # a delay is unusual if it exceeds twice the usual one by this much
ACTIVE_PER_S: Final = 10  # requests; health checks and the backup agent send fewer
STEP_MIN_NS: Final = MILLISECOND // 10  # in the simulator a step takes no time
PAUSE_MAX_NS: Final = 250 * MILLISECOND  # so work notices soon that it must hurry
PERIOD_NS: Final = 5 * MINUTE  # for work whose next time is unknown: Kubernetes' interval of compactions
GROWTH_PERCENT: Final = 5  # of the data
NEAR_QUOTA_PERCENT: Final = 80
PACED_HEADER: Final = b"quorate-paced"  # marks a HashKV request that nobody waits for

_USUAL_RISE: Final = 32
_USUAL_FALL: Final = 8


class Pacer:
    """Follows the clients' activity and delay, and the database's size. A new one counts as idle."""

    def __init__(self) -> None:
        self.used_bytes = 0
        self.is_near_quota = False
        self._share = SHARE_MIN
        self._recent = 0.0  # requests, of which ACTIVE_PER_S are forgotten each second
        self._requests = -1
        self._counted_ns = 0
        self._window_ns = 0  # when it began
        self._worst_ns = 0  # in the window
        self._usual_ns = 0

    def note_requests(self, now_ns: int, requests: int) -> None:
        """Take the total number of requests so far. Call this at least once a second."""
        if self._requests >= 0:
            left = max(0.0, self._recent - ACTIVE_PER_S * (now_ns - self._counted_ns) / SECOND)
            self._recent = min(left + max(0, requests - self._requests), 2.0 * ACTIVE_PER_S)
        self._requests, self._counted_ns = requests, now_ns
        if not self._worst_ns and now_ns - self._window_ns >= WINDOW_NS:  # such as with clients that only read
            self._window_ns, self._share = now_ns, min(SHARE_MAX, self._share * SHARE_RISE)

    def note_size(self, used_bytes: int, file_bytes: int, quota_bytes: int) -> None:
        """Take the database's sizes. A quota that is not positive is none."""
        self.used_bytes = used_bytes
        self.is_near_quota = 0 < quota_bytes * NEAR_QUOTA_PERCENT <= 100 * file_bytes

    def note_delay(self, now_ns: int, delay_ns: int) -> None:
        """Take the duration of something that clients wait for."""
        self._worst_ns = max(self._worst_ns, delay_ns)
        if now_ns - self._window_ns < WINDOW_NS:
            return
        worst_ns, usual_ns = self._worst_ns, self._usual_ns or self._worst_ns
        if worst_ns > 2 * usual_ns + TOLERANCE_NS:
            self._share = max(SHARE_MIN, self._share * SHARE_FALL)
        else:
            self._share = min(SHARE_MAX, self._share * SHARE_RISE)
        self._usual_ns = usual_ns + (worst_ns - usual_ns) // (_USUAL_RISE if worst_ns > usual_ns else _USUAL_FALL)
        self._window_ns, self._worst_ns = now_ns, 0

    def is_active(self) -> bool:
        """Return whether clients are active."""
        return self._recent > ACTIVE_PER_S

    def share(self) -> float:
        """Return the share of the time for work that need not hurry."""
        return self._share if self.is_active() else 1.0


class Pace:
    """The pace of one piece of work, which begins now and is due again after `period_ns`.

    `holds_space` says that the database cannot reuse its pages until the work ends.
    """

    def __init__(self, pacer: Pacer, now_ns: int, period_ns: int, holds_space: bool, awaited: bool = False) -> None:
        self.awaited = awaited
        self._pacer = pacer
        self._begun_ns = now_ns
        self.period_ns = period_ns
        self.holds_space = holds_space
        self._used_bytes = pacer.used_bytes
        self._steps = Steps(now_ns)

    def urgency(self, now_ns: int) -> float:
        """Return a number that reaches 1 after half of the period, or when the data has grown by GROWTH_PERCENT."""
        pacer = self._pacer
        if self.awaited or (self.holds_space and pacer.is_near_quota):
            return 1.0
        self._used_bytes = self._used_bytes or pacer.used_bytes  # the first size that is known
        late = 2 * (now_ns - self._begun_ns) / max(self.period_ns, 1)
        grown = 100 * (pacer.used_bytes - self._used_bytes) / max(GROWTH_PERCENT * self._used_bytes, 1)
        return min(1.0, max(late, grown if self.holds_space else 0.0))

    def share(self, now_ns: int) -> float:
        """Return the work's share of the time."""
        urgency = self.urgency(now_ns)
        return max(self._pacer.share(), urgency * urgency * urgency)

    def pause_ns(self, now_ns: int) -> int:
        """End a step, and return how long to pause before the next."""
        return self._steps.pause_ns(now_ns, self.share(now_ns))


class Steps:
    """Turns a share of the time into pauses."""

    def __init__(self, now_ns: int) -> None:
        self._resumed_ns = now_ns

    def length_ns(self, now_ns: int) -> int:
        """Return how long the current step has lasted."""
        return max(now_ns - self._resumed_ns, STEP_MIN_NS)

    def pause_ns(self, now_ns: int, share: float) -> int:
        """End a step, and return how long to pause before the next."""
        pause_ns = min(int(self.length_ns(now_ns) * (1 - share) / share), PAUSE_MAX_NS)
        self._resumed_ns = now_ns + pause_ns
        return pause_ns
