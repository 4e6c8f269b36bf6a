"""Writes to the keys, done in steps, so that others have their turn when one touches many."""

from __future__ import annotations

from collections.abc import Iterator
from heapq import merge
from itertools import islice
from typing import Final

from quorate.base.protowire import varint_field
from quorate.lease.lessor import Lease, Lessor
from quorate.mvcc.store import Deletion, WriteTxn
from quorate.server.shared.encode import Parts, prevs_fields

_SORTED_AT_ONCE: Final = 2_000  # keys


class Write:
    """One write. `response` has the response's fields after its header when all is done."""

    def __init__(self, response_max: int) -> None:
        """`response_max`: how long the response may be, in bytes."""
        self.response = Parts(response_max)

    def step(self, limit: int) -> int:
        """Touch some `limit` keys; return how much is left, 0 when all is done. An RpcError has changed nothing."""
        raise NotImplementedError

    def delete(self, deletion: Deletion, limit: int) -> int:
        """Delete `limit` keys at most, with their records into the response if they are wanted; return what is left."""
        left = deletion.step(limit)
        if deletion.prevs:
            self.response.add(prevs_fields(deletion.prevs))
            deletion.prevs = []
        return left


class RangeDeletion(Write):
    """A DeleteRangeRequest's."""

    def __init__(self, deletion: Deletion, response_max: int) -> None:
        super().__init__(response_max)
        self._deletion = deletion
        self.response.add(varint_field(2, deletion.count))

    def step(self, limit: int) -> int:
        return self.delete(self._deletion, limit)


class LeaseRevocation(Write):
    """A LeaseRevokeRequest's: the lease goes after its keys, which go in order. Its response has no fields."""

    def __init__(self, txn: WriteTxn, lessor: Lessor, lease: Lease) -> None:
        super().__init__(0)
        self._txn = txn
        self._lessor = lessor
        self._lease = lease
        self._unsorted = list(lease.keys)
        self._runs: list[list[bytes]] = []
        self._keys: Iterator[bytes] = iter(())

    def step(self, limit: int) -> int:
        """Sort keys, then delete them, then the lease."""
        if self._unsorted:
            self._runs.append(sorted(self._unsorted[-_SORTED_AT_ONCE:]))
            del self._unsorted[-_SORTED_AT_ONCE:]
            if self._unsorted:
                return len(self._unsorted)
            self._keys = merge(*self._runs)
        keys = list(islice(self._keys, limit))
        self._txn.delete_each(keys)
        if len(keys) >= limit:
            return 1
        self._lessor.revoke(self._lease.id)
        return 0
