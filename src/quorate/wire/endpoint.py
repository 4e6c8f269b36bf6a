"""What the runtime holds for a socket: the sans-IO side of one connection, whatever it speaks."""

from __future__ import annotations

from quorate._typing import Callable, Final
from quorate.sched.budget import Budgets
from quorate.sched.limits import Limits
from quorate.wire.pieces import PieceQueue

UNUSED: Final = 0  # nothing was ever asked for
IDLE: Final = 1
BUSY: Final = 2  # something is under way


class TransportStats:
    """What the connections of a listener share. Byte counts are of message payloads, as in etcd's metrics."""

    def __init__(self, budgets: Budgets | None = None) -> None:
        """Without a member's `budgets`, these connections have their own."""
        budgets = budgets or Budgets()
        self.requests = budgets.requests
        self.unsent = budgets.unsent
        self.received_bytes = 0
        self.sent_bytes = 0
        self.compressed_bytes = 0  # of responses, since output was last taken
        self.connections = 0
        self.goaways = 0  # connections closed for a violation
        self.handler_errors = 0
        self.late = False  # the iteration's deadline has passed: further input waits for the next iteration


class Endpoint:
    """Bytes in by `receive`, bytes out by `take_output`, time by `tick`. Nothing blocks, and no peer can make it raise.

    When `closed` is set, the owner writes what `take_output` still gives and closes the socket.
    """

    def __init__(self) -> None:
        self.peer = ""  # "host:port" of whoever has connected to us
        self.common_name: str | None = None  # of the verified certificate that came with it
        self.closed = False
        self.close_text = ""  # why, for logs; empty after a clean end
        self.reading_paused = False  # the endpoint wants no more bytes for now
        # No later than the first thing that is due by the millisecond; 0 = a tick a second will do.
        self.deadline_ns = 0
        self.wants_write: Callable[[Endpoint], None] | None = None
        """Called once when output first appears after `take_output`, and when the endpoint has closed."""
        self.reading_changed: Callable[[Endpoint], None] | None = None
        """Called when `reading_paused` has changed."""
        self.handler_failed: Callable[[bytes, Exception], None] | None = None
        """Told when a service or handler raised: its path and the exception. The peer got an error already."""
        self._signalled = False

    def signal(self) -> None:
        """Ask to be written or closed; nothing happens when that has been asked already."""
        if not self._signalled:
            self._signalled = True
            if self.wants_write is not None:
                self.wants_write(self)

    def pause_reading(self, paused: bool) -> None:
        """Say whether more bytes are wanted."""
        if self.reading_paused != paused:
            self.reading_paused = paused
            if self.reading_changed is not None:
                self.reading_changed(self)

    def receive(self, data: bytes) -> None:
        """Take bytes from the peer, in pieces of any size."""
        raise NotImplementedError

    def receive_eof(self) -> None:
        """The peer will send no more."""
        raise NotImplementedError

    def lost(self) -> None:
        """The socket is gone: everything open ends, and nothing is kept of the owner nor of what it was to write."""
        raise NotImplementedError

    def part(self) -> None:
        """Let go of the owner, who refers to us in turn: the collector may not come by for long."""
        self.wants_write = None
        self.reading_changed = None

    def take_output(self) -> bytes:
        """Return everything queued; the caller must write it."""
        raise NotImplementedError

    def has_output(self) -> bool:
        """Tell whether `take_output` would give anything."""
        raise NotImplementedError

    def backlog(self) -> int:
        """Return how many bytes wait to be sent, where that is counted."""
        return 0

    def tick(self, now_ns: int) -> None:
        """Do what is due. Called every second, and every few milliseconds while `deadline_ns` is set."""
        raise NotImplementedError

    def eviction_priority(self) -> int:
        """Return what closing would cost the peer: UNUSED, IDLE or BUSY."""
        return BUSY

    def drain(self) -> None:
        """Take nothing new, finish what is open, then close."""
        raise NotImplementedError


class Sender(Endpoint):
    """An endpoint that counts what its peer has not read."""

    def __init__(self, limits: Limits, stats: TransportStats) -> None:
        super().__init__()
        self.limits = limits
        self.stats = stats
        self.queued_bytes = 0
        self.unread_bytes = 0  # of the pieces that these belong to: one unread byte keeps its whole piece in memory

    def backlog(self) -> int:
        """Return how many bytes wait to be sent."""
        return self.queued_bytes

    def over_budget(self) -> bool:
        """Tell whether the budget for unsent responses is exhausted, and this peer holds more than its reserve."""
        return self.stats.unsent.exhausted() and self.unread_bytes > self._reserve()

    def _reserve(self) -> int:
        return min(self.limits.reserve_bytes, self.stats.unsent.limit // (self.stats.connections or 1))

    def eviction(self, queues: list[PieceQueue], now_ns: int) -> str:
        """Return the reason to disconnect a peer whose stalled queues hold an exhausted budget, or ""."""
        stalled = [queue for queue in queues if queue.stalled(now_ns, self.limits)]
        if sum([queue.size for queue in stalled]) > self._reserve():
            for queue in stalled:
                budget = queue.exhausted_budget()
                if budget is not None:
                    return f"responses are not read: {budget.reject().text}"
        return ""
