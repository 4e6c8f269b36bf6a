"""Limits on what an HTTP/2 peer can cost: memory for its requests, control frames, and unfinished frames.

`hold` charges partly received and queued requests to the budget, `charge` takes control frames from a token bucket, and
`tick` enforces the time limits.
"""

from quorate._typing import Callable, Final
from quorate.base.units import SECOND
from quorate.sched.limit_actions import CLOSED
from quorate.sched.limit_table import CONTROL_FRAMES, HANDSHAKE, PARTIAL_INPUT
from quorate.sched.limits import RESERVE_BYTES, Limits
from quorate.wire import frames
from quorate.wire.endpoint import TransportStats
from quorate.wire.flow import FlowControl, Stream
from quorate.wire.frames import Http2Error

KEEPALIVE_PING: Final = b"keepaliv"
IDLE_PING_NS: Final = 2 * 3600 * SECOND  # grpc-go: defaultPingTimeout, without calls


class AbuseLimits(FlowControl):
    """The layer of an HTTP/2 connection that enforces limits on its peer."""

    def __init__(self, limits: Limits, clock: Callable[[], int], stats: TransportStats) -> None:
        super().__init__(limits, stats)
        self.clock = clock
        self._is_holder = False  # it is in `Budget.holders`; `held_bytes` is the sum of Stream.held over all streams
        self.opened = 0  # calls that the peer has started
        self._excused = 0  # control frames that were not charged, because calls and responses account for them
        self._controls = Bucket(limits.control_burst, limits.controls_per_second, clock)
        self._settled = False  # the peer's first SETTINGS frame has arrived
        self._active = True  # bytes have arrived since the last tick
        self._active_ns = clock()
        self._started_ns = self._active_ns
        self._ping_ns = 0  # when the unacknowledged keepalive ping was sent; 0 = none
        self._partial_ns = 0  # since when a frame or header block has been incomplete

    def fail(self, code: int, text: str) -> None:
        """End the connection with a GOAWAY."""
        raise NotImplementedError

    def shut(self, text: str) -> None:
        """Close the connection, and abort every open stream exactly once."""
        raise NotImplementedError

    # Memory

    def hold(self, stream: Stream, size: int) -> bool:
        """Charge bytes that a stream buffers. Return False if the connection is over its budget."""
        stream.held += size
        self.held_bytes += size
        budget = self.stats.requests
        budget.used += size
        if self.held_bytes > RESERVE_BYTES and not self._is_holder:
            self._is_holder = True
            budget.holders[self] = None
        return budget.may_hold(self.held_bytes, size, self.limits)

    def release(self, stream: Stream) -> None:
        """Release all bytes that were charged for a stream."""
        self.held_bytes -= stream.held
        self.stats.requests.used -= stream.held
        stream.held = 0
        if self._is_holder and self.held_bytes <= RESERVE_BYTES:
            self._is_holder = False
            del self.stats.requests.holders[self]

    # Frames

    def charge(self, count: int = 1) -> None:
        """Charge control frames, beyond those that calls and responses account for. Raises Http2Error."""
        if count == 1 and self._excused < self.limits.controls_per_frame * self.sent_frames + 2 * self.opened:
            self._excused += 1
        elif not self._controls.take(count):
            raise Http2Error(frames.ENHANCE_YOUR_CALM, "too many control frames", CONTROL_FRAMES)

    def charge_reset(self) -> None:
        """Charge a stream that is reset before any response was sent. Server only."""

    # Time

    def set_deadline(self, stream: Stream, deadline_ns: int) -> None:
        """Have `stream.expired()` called by the first tick after the deadline."""
        stream.deadline_ns = deadline_ns
        if self.deadline_ns == 0 or deadline_ns < self.deadline_ns:
            self.deadline_ns = deadline_ns

    def tick(self, now_ns: int) -> None:
        """Enforce deadlines, keepalive and timeouts. Called every second, or sooner while `deadline_ns` is set."""
        self.copy_views()
        if self.closed:
            return
        if self.deadline_ns and now_ns >= self.deadline_ns:
            self._expire(now_ns)
        if not self._settled:
            if now_ns - self._started_ns > self.limits.handshake_ns and not self.reading_paused:
                self.note(HANDSHAKE, CLOSED)
                self.shut("timed out waiting for the connection preface")
            return
        if self.is_partial():
            if self._partial_ns == 0:
                self._partial_ns = now_ns
            elif now_ns - self._partial_ns > self.limits.partial_ns:
                self.note(PARTIAL_INPUT, CLOSED)
                self.fail(frames.ENHANCE_YOUR_CALM, "unfinished frame")
                return
        backlogged = self.streams.values() if self.queued_bytes else ()
        reason = self.eviction([stream.queue for stream in backlogged if stream.queue is not None], now_ns)
        if reason:
            self.fail(frames.ENHANCE_YOUR_CALM, reason)
            return
        self._keep_alive(now_ns)

    def is_partial(self) -> bool:
        """Return whether the peer has sent an incomplete frame or header block."""
        raise NotImplementedError

    def _expire(self, now_ns: int) -> None:
        self.deadline_ns = 0
        for stream in list(self.streams.values()):
            deadline_ns = stream.deadline_ns
            if deadline_ns == 0 or stream.done:
                continue
            if deadline_ns <= now_ns:
                stream.deadline_ns = 0
                stream.expired()
            else:
                self.set_deadline(stream, deadline_ns)

    def _keep_alive(self, now_ns: int) -> None:
        limits = self.limits
        if self._active:
            self._active = False
            self._active_ns = now_ns
            self._ping_ns = 0
        elif self._ping_ns:
            if now_ns - self._ping_ns >= limits.keepalive_timeout_ns:
                self.shut("keepalive ping not answered in time")
        elif limits.keepalive_ns and now_ns - self._active_ns >= limits.keepalive_ns and self.keepalive_wanted():
            self._ping_ns = now_ns
            self.put(frames.PING_HEAD + KEEPALIVE_PING)

    def keepalive_wanted(self) -> bool:
        """Return whether to send a keepalive ping when the connection is idle."""
        return True


class Bucket:
    """A token bucket that reads the clock only when it runs empty."""

    def __init__(self, burst: int, per_second: int, clock: Callable[[], int]) -> None:
        self.tokens = burst
        self.burst = burst
        self.per_second = per_second
        self.clock = clock
        self.filled_ns = clock()

    def take(self, count: int = 1) -> bool:
        """Take `count` tokens. Return False if there are not enough."""
        if self.tokens >= count:
            self.tokens -= count
            return True
        now_ns = self.clock()
        earned = self.tokens + (now_ns - self.filled_ns) * self.per_second // SECOND
        if earned < count:
            return False
        self.filled_ns = now_ns
        self.tokens = min(self.burst, earned) - count
        return True


class PingPolicy:
    """Enforces the minimum interval between a client's pings (grpc-go: handlePing)."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._last_ns = 0
        self._strikes = 0
        self._sent_frames = 0

    def pinged(self, now_ns: int, sent_frames: int, calls: bool) -> None:
        """Check a ping. `sent_frames` counts the HEADERS and DATA frames sent so far. Raises Http2Error."""
        last_ns = self._last_ns
        self._last_ns = now_ns
        if sent_frames != self._sent_frames:
            # Frames were sent since the last ping, so this one is allowed: it may be a bandwidth probe.
            self._sent_frames = sent_frames
            self._strikes = 0
            return
        limits = self._limits
        idle = not calls and not limits.ping_without_calls
        if last_ns and now_ns - last_ns < (IDLE_PING_NS if idle else limits.min_ping_interval_ns):
            self._strikes += 1
            if self._strikes > limits.max_ping_strikes:
                raise Http2Error(frames.ENHANCE_YOUR_CALM, "too_many_pings")
