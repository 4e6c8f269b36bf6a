"""Builds the list of all leases, and the list of one lease's keys, sorting and encoding them in steps.

Both become fields of a response, and a long list is charged to the budget `responses` while it is built. A list shows
the leases or keys that exist at its first step.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from heapq import merge
from itertools import islice
from typing import Final

from quorate.base.protowire import message_fields, varint_field
from quorate.errors import INTERNAL, RpcError
from quorate.lease.lessor import Lease, Lessor
from quorate.sched.budget import Budget
from quorate.sched.limits import RESPONSES_SHARES, SHORT_RESPONSE_BYTES
from quorate.sched.scheduler import DONE, MORE, Job
from quorate.sched.supervisor import REQUEST, Supervisor
from quorate.sched.thresholds import thresholds
from quorate.server.shared.encode import portions

_SORTED_BYTES: Final = 16  # charged for each element of a batch while it is sorted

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


class ListJob(Job):
    """Builds a list, and calls `then` with its parts, or with an error from `parts` or from the budget."""

    def __init__(
        self,
        supervisor: Supervisor,
        client: str,
        memory: Budget,
        parts: Iterator[bytes],
        then: Callable[[list[bytes], RpcError | None], None],
    ) -> None:
        self.client = client
        self._supervisor = supervisor
        self._memory = memory
        self._parts = parts
        self._then = then
        self._made: list[bytes] = []
        self._length = 0
        self._held = 0

    def step(self) -> int:
        try:
            part = next(self._parts, None)
            if part is None:
                return self._end(None)
            self._charge(len(part) or _SORTED_BYTES * thresholds().list_step_elements)
        except RpcError as error:
            error.__traceback__ = None
            self._made = []
            return self._end(error)
        if part:
            self._made.append(part)
        return MORE

    def on_exception(self, error: Exception) -> None:
        if self._supervisor.failed(REQUEST, "failing the request", error):
            self._made = []
            self._end(RpcError(INTERNAL, "internal error"))

    def _charge(self, size: int) -> None:
        """Charge the budget, unless the list is short."""
        self._length += size
        if self._length > SHORT_RESPONSE_BYTES:
            if not self._memory.borrow(self.client, size, self._memory.limit // RESPONSES_SHARES):
                raise self._memory.reject(self.client)
            self._held += size

    def _end(self, error: RpcError | None) -> int:
        """Release the budget and pass the list on. The code that sends the response charges it again."""
        self._memory.release(self.client, self._held)
        self._held = 0
        self._then(self._made, error)
        return DONE
