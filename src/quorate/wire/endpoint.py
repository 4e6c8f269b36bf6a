"""The interface between a socket in the runtime and the sans-IO state of its connection, for any protocol."""

from quorate._typing import Callable, Final
from quorate.sched.budget import Budgets, Holder
from quorate.sched.limit_actions import CLOSED
from quorate.sched.limit_table import Limit
from quorate.sched.limits import Limits
from quorate.wire.pieces import PieceQueue
from quorate.wire.traffic import Traffic

UNUSED: Final = 0  # no request has been received
IDLE: Final = 1
BUSY: Final = 2  # a request is in flight


class TransportStats:
    """Counters and budgets shared by a listener's connections. As in etcd's metrics, bytes are message payloads."""

    def __init__(self, budgets: Budgets | None = None) -> None:
        """Use the member's `budgets`, or create separate ones."""
        budgets = budgets or Budgets()
        self.actions = budgets.actions
        self.requests = budgets.requests
        self.unsent = budgets.unsent
        self.proposals = budgets.proposals
        self.received_bytes = 0
        self.sent_bytes = 0
        self.compressed_bytes = 0  # of responses, since output was last taken
        self.connections = 0
        self.handler_errors = 0
        self.late = False  # the iteration's deadline has passed: further input waits for the next iteration


class Endpoint(Holder):
    """One connection: bytes enter through `receive`, leave through `take_output`, and time passes through `tick`.

    No method blocks, and no input from the peer makes one raise. When `closed` is set, the owner writes the remaining
    output and closes the socket.
    """

    def __init__(self) -> None:
        super().__init__()
        self.peer = ""  # the client's "host:port"
        self.secure = False  # whether the connection has TLS
        self.common_name: str | None = None  # from the client's verified certificate
        self.as_root = False  # whether the calls of this connection need no permission
        self.traffic = Traffic()
        self.closed = False
        self.close_text = ""  # why the connection was closed; empty after a clean close
        self.reading_paused = False  # the endpoint wants no more bytes for now
        # No later than the earliest deadline that needs millisecond precision; 0 if one tick per second is enough.
        self.deadline_ns = 0
        self.wants_write: Callable[[Endpoint], None] | None = None
        """Called once when output first appears after `take_output`, and when the endpoint has closed."""
        self.reading_changed: Callable[[Endpoint], None] | None = None
        """Called when `reading_paused` has changed."""
        self.handler_failed: Callable[[bytes, Exception], None] | None = None
        """Called with the path and exception when a service or handler raises. The peer is sent an error."""
        self._signalled = False

    def signal(self) -> None:
        """Ask the owner to write the output or close the socket, unless that request is already pending."""
        if not self._signalled:
            self._signalled = True
            if self.wants_write is not None:
                self.wants_write(self)

    def pause_reading(self, paused: bool) -> None:
        """Pause or resume reading from the socket."""
        if self.reading_paused != paused:
            self.reading_paused = paused
            if self.reading_changed is not None:
                self.reading_changed(self)

    def receive(self, data: bytes) -> None:
        """Process bytes from the peer, in chunks of any size."""
        raise NotImplementedError

    def receive_eof(self) -> None:
        """The peer will send no more."""
        raise NotImplementedError

    def lost(self) -> None:
        """Handle the loss of the socket: end everything that is open, drop the output and release the owner."""
        raise NotImplementedError

    def detach(self) -> None:
        """Break the reference cycle with the owner, because the garbage collector may not run for a long time."""
        self.wants_write = None
        self.reading_changed = None

    def take_output(self) -> bytes:
        """Return everything queued; the caller must write it."""
        raise NotImplementedError

    def has_output(self) -> bool:
        """Return whether `take_output` would return any bytes."""
        raise NotImplementedError

    def backlog(self) -> int:
        """Return the number of unsent bytes, or 0 if this endpoint does not count them."""
        return 0

    def tick(self, now_ns: int) -> None:
        """Run the timers. Called every second, and every few milliseconds while `deadline_ns` is set."""
        raise NotImplementedError

    def eviction_priority(self) -> int:
        """Return UNUSED, IDLE or BUSY. The higher the value, the more it would cost the peer to be disconnected."""
        return BUSY

    def drain(self) -> None:
        """Refuse new requests, finish the open ones, then close."""
        raise NotImplementedError


class Sender(Endpoint):
    """An endpoint that accounts for the responses that its peer has not read."""

    def __init__(self, limits: Limits, stats: TransportStats) -> None:
        super().__init__()
        self.limits = limits
        self.stats = stats
        self.queued_bytes = 0
        self.unread_bytes = 0  # total size of the queued pieces; one unread byte keeps its whole piece in memory

    def backlog(self) -> int:
        """Return the number of unsent bytes."""
        return self.queued_bytes

    def note(self, limit: Limit, action: str) -> None:
        """Count an action of a limit on this client."""
        self.stats.actions.note(limit, action, self.peer)

    def over_budget(self) -> bool:
        """Return whether the budget for unsent responses is exhausted and this peer holds more than its reserve."""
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
                    return f"client is not reading its responses: {budget.reject(self.peer, CLOSED).text}"
        return ""
