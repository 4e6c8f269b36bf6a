"""Makes linearizable reads wait until this member has applied everything that was acknowledged before they arrived.

The reads that arrive in one iteration share one ReadIndex request. While it is in flight, later reads accumulate for
the next one. The response contains an index, and the reads run once that index is applied. A sole voter that has
committed an entry in its term needs no ReadIndex, and uses its own commit index.

A leader change does not fail reads, as it does in etcd. The new leader is asked again. The response to any of a batch's
requests is valid, because each was sent after all its reads had arrived.

Source: etcd server/etcdserver/v3_server.go, linearizableReadLoop.
"""

from typing import Final

from quorate.base.gotext import format_duration
from quorate.errors import TIMEOUT, RpcError
from quorate.interfaces import Callback, Completion
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.entry import RequestIds

RETRY_NS: Final = 500_000_000

_CALLER: Final = "etcdserver/v3_server.go"
_TIMED_OUT: Final = "timed out waiting for read index response (local node might have slow network)"
_OUT_OF_DATE: Final = (
    "ignored out-of-date read index response; local node read indexes queueing up and waiting to be in sync with leader"
)


class Read:
    """One waiting read: a request with its completion, or a callback."""

    def __init__(
        self, request: object, done: Completion | None, then: Callback | None, tick: int, arrived_ns: int = 0
    ) -> None:
        self.request = request
        self.done = done
        self.then = then
        self.tick = tick
        self.arrived_ns = arrived_ns

    def fail(self, error: RpcError) -> None:
        if self.then is not None:
            self.then(error)
        elif self.done is not None:
            self.done.resolve(error)


class ReadIndex:
    """The reads that wait, in three stages: gathered, asked (one batch), and confirmed but not yet applied."""

    def __init__(self, components: ServerComponents, ids: RequestIds) -> None:
        config = components.config
        self._tick_ns = config.tick_ns
        self._log = components.log
        self._stats = components.stats
        self._ticks = components.ticks
        self._newest = b""  # the context of the latest request
        self._ids = ids
        self._timeout_ticks = config.request_timeout_ticks
        self._retry_ticks = max(1, RETRY_NS // config.tick_ns)
        self.responses = 0  # how many have arrived, including late ones
        self.gathered: list[Read] = []
        self._asked: list[Read] = []
        self._contexts: set[bytes] = set()
        self._asked_tick = 0
        self._had_leader = False
        self._confirmed: list[tuple[int, list[Read]]] = []  # (index, reads), ascending

    def waiting(self) -> bool:
        return bool(self.gathered or self._asked or self._confirmed)

    def next_context(self, leader: int, again: bool = False) -> bytes:
        """Return the context for a ReadIndex request to send now, or b"" if none is due.

        With `again`, retry the batch in flight, because its request may have been lost or dropped.
        """
        if not self._asked:
            if not self.gathered:
                return b""
            self._asked = self.gathered
            self.gathered = []
            self._contexts = set()
            self._had_leader = leader != 0
        elif not again:
            if self._ticks.now - self._asked_tick < self._retry_ticks:
                return b""
            fields: dict[str, object] = {"sent-request-id": int.from_bytes(self._newest, "big")}
            fields["retry-timeout"] = format_duration(self._retry_ticks * self._tick_ns)
            self._log.warn(_CALLER, "waiting for ReadIndex response took too long, retrying", **fields)
        self._asked_tick = self._ticks.now
        self._had_leader = self._had_leader or leader != 0
        context = self._ids.next_id().to_bytes(8, "big")
        self._contexts.add(context)
        self._newest = context
        return context

    def confirm(self, context: bytes, index: int) -> None:
        """Handle a ReadIndex response. A response for an older batch is ignored."""
        self.responses += 1
        if context in self._contexts:
            self._confirmed.append((index, self._asked))
            self._asked = []
            self._contexts = set()
        else:
            self._stats.slow_read_indexes_total += 1
            if context == self._newest:  # a retry whose batch is already finished
                return
            fields: dict[str, object] = {"sent-request-id": int.from_bytes(self._newest, "big")}
            fields["received-request-id"] = int.from_bytes(context, "big")
            self._log.warn(_CALLER, _OUT_OF_DATE, **fields)

    def confirm_all(self, index: int) -> None:
        """Confirm all waiting reads at this index. Only a sole voter may do this."""
        reads = self._asked + self.gathered
        self._asked = []
        self._contexts = set()
        self.gathered = []
        if reads:
            self._confirmed.append((index, reads))

    def take_ready(self, applied_index: int) -> list[Read]:
        ready: list[Read] = []
        while self._confirmed and self._confirmed[0][0] <= applied_index:
            ready += self._confirmed.pop(0)[1]
        return ready

    def put_back(self, reads: list[Read]) -> None:
        """Requeue confirmed reads, so that they run first next time."""
        self._confirmed.insert(0, (0, reads))

    def leader_changed(self) -> None:
        """Count the request in flight as failed. Its reads keep waiting, because the next request asks again."""
        if self._asked and self._had_leader:
            self._stats.read_indexes_failed_total += 1

    def withdraw(self, then: Callback) -> None:
        """Drop the reads with this callback, without calling it."""
        self.gathered = [read for read in self.gathered if read.then is not then]
        self._asked = [read for read in self._asked if read.then is not then]
        kept = [(index, [read for read in reads if read.then is not then]) for index, reads in self._confirmed]
        self._confirmed = [(index, reads) for index, reads in kept if reads]

    def expire(self) -> None:
        oldest_tick = self._ticks.now - self._timeout_ticks
        expired = [read for read in self._asked if read.tick <= oldest_tick]
        expired += [read for read in self.gathered if read.tick <= oldest_tick]
        if expired:
            if self._asked:
                self._stats.slow_read_indexes_total += 1
                took = format_duration(self._timeout_ticks * self._tick_ns)
                self._log.warn(_CALLER, _TIMED_OUT, timeout=took)
            self._asked = [read for read in self._asked if read.tick > oldest_tick]
            self.gathered = [read for read in self.gathered if read.tick > oldest_tick]
            self._fail(expired, TIMEOUT)
        kept: list[tuple[int, list[Read]]] = []
        for index, reads in self._confirmed:
            expired = [read for read in reads if read.tick <= oldest_tick]
            if expired:
                reads = [read for read in reads if read.tick > oldest_tick]
                self._fail(expired, TIMEOUT)
            if reads:
                kept.append((index, reads))
        self._confirmed = kept

    def fail_all(self, error: RpcError) -> None:
        reads = self.gathered + self._asked
        for _, confirmed in self._confirmed:
            reads += confirmed
        self.gathered = []
        self._asked = []
        self._contexts = set()
        self._confirmed = []
        self._fail(reads, error)

    def _fail(self, reads: list[Read], error: RpcError) -> None:
        for read in reads:
            read.fail(error)
