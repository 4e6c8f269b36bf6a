"""Lists of leases, and of the keys of one: however long they are, they are sorted and encoded in slices.

Both become fields of a response, and count against the memory for responses from their first part on. What is listed is
taken when a list begins: in its client's first turn.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from heapq import merge
from itertools import islice
from typing import Final

from quorate.base.protowire import message_fields, varint_field
from quorate.errors import RpcError
from quorate.lease.lessor import Lease, Lessor
from quorate.sched.budget import Budget
from quorate.sched.limits import SHORT_RESPONSE_BYTES
from quorate.sched.scheduler import DONE, MORE, Job
from quorate.server.shared.encode import AT_ONCE, portions

SORTED_BYTES: Final = 16 * AT_ONCE  # what is held while that many are sorted

_KEY: Final = 5  # of a LeaseTimeToLiveResponse
_STATUS: Final = 2  # of a LeaseLeasesResponse
_ID: Final = 1


@dataclass
class LeaseView:
    """What the leader says of a lease, whose times are in seconds.

    `keys`: its keys as fields of a LeaseTimeToLiveResponse, in parts; none when nobody has asked for them.
    """

    ttl_s: int
    remaining_s: int
    keys: list[bytes]


def key_fields(lease: Lease) -> Iterator[bytes]:
    """Give a lease's keys, in order, in parts; empty ones while they are sorted."""
    runs: list[list[bytes]] = []
    for run in portions(list(lease.keys)):
        runs.append(sorted(run))
        yield b""
    for part in portions(merge(*runs)):
        yield message_fields(_KEY, part)


def status_fields(lessor: Lessor, refusal: Callable[[list[Lease]], RpcError | None]) -> Iterator[bytes]:
    """Give all leases, those that end first first, as `key_fields` does. Raises what `refusal` says of some of them."""
    unsorted = lessor.leases()
    runs: list[list[Lease]] = []
    while unsorted:
        some = unsorted[-AT_ONCE:]
        del unsorted[-AT_ONCE:]
        error = refusal(some)
        if error is not None:
            raise error
        runs.append(sorted(some, key=_by_expiry))
        yield b""
    leases = merge(*runs, key=_by_expiry)
    part = list(islice(leases, AT_ONCE))
    while part:
        yield message_fields(_STATUS, [varint_field(_ID, lease.id) for lease in part])
        part = list(islice(leases, AT_ONCE))


def _by_expiry(lease: Lease) -> tuple[int, int]:
    return lease.expiry_ns, lease.id


class ListJob(Job):
    """Makes a list; `then` is given its parts, or the error that they raise, or that there is no memory for them."""

    def __init__(
        self, client: str, memory: Budget, parts: Iterator[bytes], then: Callable[[list[bytes], RpcError | None], None]
    ) -> None:
        self.client = client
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
            self._hold(len(part) or SORTED_BYTES)
        except RpcError as error:
            error.__traceback__ = None
            self._made = []
            return self._end(error)
        if part:
            self._made.append(part)
        return MORE

    def _hold(self, size: int) -> None:
        """Hold memory, unless the list is short."""
        self._length += size
        if self._length > SHORT_RESPONSE_BYTES:
            if not self._memory.take(self.client, size, self._memory.limit // 2):
                raise self._memory.reject()
            self._held += size

    def _end(self, error: RpcError | None) -> int:
        """Give memory and list back: whoever answers with it holds what he needs."""
        self._memory.release(self.client, self._held)
        self._then(self._made, error)
        return DONE
