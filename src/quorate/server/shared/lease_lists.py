"""Builds the list of all leases, and the list of one lease's keys, sorting and encoding them in steps.

Both become fields of a response, and a long list is charged to the budget `responses` while it is built. A list shows
the leases or keys that exist at its first step, which is repeated if the list must wait (see `response_queue`).
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from heapq import merge
from itertools import islice
from typing import Final

from quorate.base.protowire import message_fields, varint_field
from quorate.errors import CANCELED, INTERNAL, RpcError
from quorate.lease.lessor import Lease, Lessor
from quorate.sched.limits import SHORT_RESPONSE_BYTES
from quorate.sched.scheduler import BLOCKED, DONE, MORE
from quorate.sched.supervisor import REQUEST, Supervisor
from quorate.sched.thresholds import thresholds
from quorate.server.shared.encode import portions
from quorate.server.shared.response_queue import ResponseQueue, WaitingRead

_SORTED_BYTES: Final = 16  # charged for each element of a batch while it is sorted
_CANCELED: Final = RpcError(CANCELED, "context canceled")

_KEY: Final = 5  # of a LeaseTimeToLiveResponse
_STATUS: Final = 2  # of a LeaseLeasesResponse
_ID: Final = 1


@dataclass
class LeaseView:
    """The leader's view of a lease. Times are in seconds.

    `keys` holds the lease's keys as encoded fields of a LeaseTimeToLiveResponse. It is empty unless they were
    requested.
    """

    ttl_s: int
    remaining_s: int
    keys: list[bytes]


def key_fields(lease: Lease) -> Iterator[bytes]:
    """Yield a lease's keys as encoded fields, in order. Yields b"" for each step of sorting."""
    runs: list[list[bytes]] = []
    for run in portions(list(lease.keys)):
        runs.append(sorted(run))
        yield b""
    for part in portions(merge(*runs)):
        yield message_fields(_KEY, part)


def status_fields(lessor: Lessor, refusal: Callable[[list[Lease]], RpcError | None]) -> Iterator[bytes]:
    """Yield all leases by ascending expiry, like `key_fields`. Raises the error that `refusal` returns for a batch."""
    unsorted, count = lessor.leases(), thresholds().list_step_elements
    runs: list[list[Lease]] = []
    while unsorted:
        some = unsorted[-count:]
        del unsorted[-count:]
        error = refusal(some)
        if error is not None:
            raise error
        runs.append(sorted(some, key=_by_expiry))
        yield b""
    leases = merge(*runs, key=_by_expiry)
    part = list(islice(leases, count))
    while part:
        yield message_fields(_STATUS, [varint_field(_ID, lease.id) for lease in part])
        part = list(islice(leases, count))


def _by_expiry(lease: Lease) -> tuple[int, int]:
    return lease.expiry_ns, lease.id


class ListJob(WaitingRead):
    """Builds a list from what `begin` yields, and calls `then` with its parts, or with an error.

    `begin` is called again if the list has had to wait in the queue. `canceled` tells whether the client has gone.
    """

    def __init__(
        self,
        supervisor: Supervisor,
        client: str,
        queue: ResponseQueue,
        begin: Callable[[], Iterator[bytes]],
        then: Callable[[list[bytes], RpcError | None], None],
        canceled: Callable[[], bool],
    ) -> None:
        self.client = client
        self._supervisor = supervisor
        self._queue = queue
        self._begin = begin
        self._then = then
        self._canceled = canceled
        self._parts: Iterator[bytes] | None = None
        self._made: list[bytes] = []
        self._length = 0
        self._held = 0

    def is_canceled(self) -> bool:
        return self._canceled()

    def step(self) -> int:
        if self.is_canceled():
            return self._end(_CANCELED)
        try:
            if self._length > SHORT_RESPONSE_BYTES and not self._charge():
                if self._queue.first is self:
                    return BLOCKED
                self._free()
                self._queue.add(self)
                return DONE
            if self._parts is None:
                self._parts = self._begin()
            part = next(self._parts, None)
        except RpcError as error:
            error.__traceback__ = None
            return self._end(error)
        if part is None:
            return self._end(None)
        self._length += len(part) or _SORTED_BYTES * thresholds().list_step_elements
        if part:
            self._made.append(part)
        return MORE

    def on_exception(self, error: Exception) -> None:
        if self._supervisor.failed(REQUEST, "failing the request", error):
            self._end(RpcError(INTERNAL, "internal error"))

    def _charge(self) -> bool:
        """Charge what the last step has added."""
        if not self._queue.retake(self, self._length - self._held, self._held):
            return False
        self._held = self._length
        return True

    def _free(self) -> None:
        self._queue.memory.release(self.client, self._held)
        self._parts = None
        self._made = []
        self._length = self._held = 0

    def _end(self, error: RpcError | None) -> int:
        """Release the budget and pass the list on. The code that sends the response charges it again."""
        made = self._made if error is None else []
        self._free()
        self._queue.leave(self)
        self._then(made, error)
        return DONE
