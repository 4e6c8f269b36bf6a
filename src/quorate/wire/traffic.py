"""What the client of one connection has done, for `quorate clients`: totals, recent rates, waits and large lists.

A request only increments counters. Rates come from copies of the counters, taken every RATE_NS by the connection's
timer. Bytes are those of the protobuf messages, as in etcd's metrics.
"""

from quorate._typing import Final

RATE_NS: Final = 10_000_000_000  # rates cover between one and two such periods
LISTS_NS: Final = 60_000_000_000  # lists are remembered for this long
LARGE_BYTES: Final = 64 << 10  # a range with a response of this size counts as a list
RANGES_MAX: Final = 8  # listed ranges per client
KEY_BYTES_MAX: Final = 256  # a longer key is cut

_SECOND: Final = 1_000_000_000
_SLOT_NS: Final = 5_000_000_000  # lists are added up in slots of this length


class Counts:
    """A copy of a connection's counters."""

    def __init__(
        self, at_ns: int, requests: int = 0, received: int = 0, sent: int = 0, waits: int = 0, waited_ns: int = 0
    ) -> None:
        self.at_ns = at_ns
        self.requests = requests
        self.received = received
        self.sent = sent
        self.waits = waits
        self.waited_ns = waited_ns

    def plus(self, other: Counts) -> Counts:
        """Return the sum, with the time of this copy."""
        return Counts(
            self.at_ns,
            self.requests + other.requests,
            self.received + other.received,
            self.sent + other.sent,
            self.waits + other.waits,
            self.waited_ns + other.waited_ns,
        )


class Listed:
    """The recent lists that end at one key. The pages of a list have the same end, and each begins at a later key."""

    def __init__(self, key: bytes) -> None:
        self.key = key  # the lowest first key
        self.slots: dict[int, tuple[int, int]] = {}  # lists and bytes, by the start of the time slot

    def add(self, slot_ns: int, count: int, size: int) -> None:
        """Add lists and bytes to a time slot."""
        before = self.slots.get(slot_ns, (0, 0))
        self.slots[slot_ns] = (before[0] + count, before[1] + size)

    def count(self) -> int:
        """Return the number of lists."""
        return sum([slot[0] for slot in self.slots.values()])

    def size(self) -> int:
        """Return the bytes of all lists."""
        return sum([slot[1] for slot in self.slots.values()])


class StreamMeter:
    """Observes one long-lived stream of a connection."""

    def poll(self, now_ns: int) -> None:
        """Called about once per second."""
        raise NotImplementedError


class Traffic:
    """The activity of one connection, or the sum of several closed ones."""

    def __init__(self) -> None:
        self.requests = 0  # unary calls, and messages of streams
        self.received = 0
        self.sent = 0
        self.waiting = 0  # writes that wait for admission now
        self.waits = 0  # such waits that have ended
        self.waited_ns = 0  # their sum
        self.user = ""  # of the latest authenticated request
        self.gateway = ""  # "json" or "websocket", once it has used the gateway
        self.opened_ns = 0
        self.streams: dict[StreamMeter, None] = {}
        self.lists: dict[bytes, Listed] = {}  # by range end
        self._older = self._newer = Counts(0)

    def open(self, now_ns: int) -> None:
        """Start the clock."""
        self.opened_ns = now_ns
        self._older = self._newer = Counts(now_ns)

    def tick(self, now_ns: int) -> None:
        """Advance the periods, and poll the streams."""
        periods = (now_ns - self._newer.at_ns) // RATE_NS
        if periods > 0:
            at_ns = self._newer.at_ns + periods * RATE_NS
            self._older = self._newer if periods == 1 else self._counts(at_ns - RATE_NS)
            self._newer = self._counts(at_ns)
            self.forget_lists(now_ns)
        for stream in self.streams:
            stream.poll(now_ns)

    def _counts(self, at_ns: int) -> Counts:
        return Counts(at_ns, self.requests, self.received, self.sent, self.waits, self.waited_ns)

    def rates(self, now_ns: int) -> tuple[float, float, float]:
        """Return the recent requests, received bytes and sent bytes per second, averaged over at least a second."""
        older = self._older
        seconds = self._recent_seconds(now_ns)
        return (
            (self.requests - older.requests) / seconds,
            (self.received - older.received) / seconds,
            (self.sent - older.sent) / seconds,
        )

    def recent_waits(self, now_ns: int) -> tuple[float, int]:
        """Return how many waits for admission have recently ended per second, and their mean in nanoseconds."""
        waits = self.waits - self._older.waits
        return waits / self._recent_seconds(now_ns), (self.waited_ns - self._older.waited_ns) // max(waits, 1)

    def _recent_seconds(self, now_ns: int) -> float:
        return max(now_ns - self._older.at_ns, _SECOND) / _SECOND

    def add_closed(self, other: Traffic, now_ns: int) -> None:
        """Add a connection that has just closed. Only its recent activity counts toward the rates."""
        self.tick(now_ns)
        if self.requests == 0:
            self.opened_ns = other.opened_ns
            self._older = Counts(other._older.at_ns)
        self.requests += other.requests
        self.received += other.received
        self.sent += other.sent
        self.waits += other.waits
        self.waited_ns += other.waited_ns
        self._older = self._older.plus(other._older)
        self._newer = self._newer.plus(other._older)
        other.forget_lists(now_ns)
        for end, listed in other.lists.items():
            own = self._listed(listed.key, end)
            for slot_ns, slot in listed.slots.items():
                # With a new connection for every page, only the first page begins a list.
                own.add(slot_ns, slot[0] if listed.key == own.key else 0, slot[1])

    # Lists

    def note_list(self, key: bytes, end: bytes, size: int, now_ns: int) -> None:
        """Count a large response to a range."""
        key = key[:KEY_BYTES_MAX]
        listed = self._listed(key, end[:KEY_BYTES_MAX])
        listed.add(now_ns - now_ns % _SLOT_NS, 1 if key == listed.key else 0, size)

    def _listed(self, key: bytes, end: bytes) -> Listed:
        """Return the record of a range. If there are too many, a new one replaces the one with the fewest bytes."""
        listed = self.lists.get(end)
        if listed is None:
            if len(self.lists) >= RANGES_MAX:
                del self.lists[min([(each.size(), name) for name, each in self.lists.items()])[1]]
            listed = self.lists[end] = Listed(key)
        listed.key = min(listed.key, key)
        return listed

    def forget_lists(self, now_ns: int) -> None:
        """Drop the lists that are older than LISTS_NS."""
        for end, listed in list(self.lists.items()):
            listed.slots = {at_ns: slot for at_ns, slot in listed.slots.items() if now_ns - at_ns < LISTS_NS}
            if not listed.slots:
                del self.lists[end]
