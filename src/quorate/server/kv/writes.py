"""Writes that run in steps, so that a write to many keys does not block the loop."""

from collections.abc import Iterator
from heapq import merge
from itertools import islice

from quorate.base.protowire import varint_field
from quorate.lease.lessor import Lease, Lessor
from quorate.mvcc.store import Deletion, WriteTxn
from quorate.sched.thresholds import thresholds
from quorate.server.shared.encode import MessageBuilder, prevs_fields


class Change:
    """An executed operation, for the audit log: a put if `deleted` is negative, else a deletion of that many keys."""

    def __init__(self, key: bytes, end: bytes, lease: int, deleted: int) -> None:
        self.key = key
        self.end = end
        self.lease = lease
        self.deleted = deleted


class Write:
    """One write. When it is done, `response` holds the response's fields after the header."""

    def __init__(self, response_max: int) -> None:
        """`response_max` is the maximum length of the response in bytes."""
        self.response = MessageBuilder(response_max)
        self.changes: list[Change] | None = None  # if set, the write adds its operations

    def step(self, limit: int) -> int:
        """Process about `limit` keys. Return 0 when done. If this raises an RpcError, nothing has changed."""
        raise NotImplementedError

    def delete(self, deletion: Deletion, limit: int) -> int:
        """Delete at most `limit` keys, adding their records to the response if requested. Return how many remain."""
        left = deletion.step(limit)
        if deletion.prevs:
            self.response.add(prevs_fields(deletion.prevs))
            deletion.prevs = []
        return left


class RangeDeletion(Write):
    """Executes a DeleteRangeRequest."""

    def __init__(self, deletion: Deletion, response_max: int) -> None:
        super().__init__(response_max)
        self._deletion = deletion
        self.response.add(varint_field(2, deletion.count))

    def step(self, limit: int) -> int:
        return self.delete(self._deletion, limit)


class LeaseRevocation(Write):
    """Executes a LeaseRevokeRequest: deletes the lease's keys in order, then the lease. The response has no fields."""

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
            count = thresholds().lease_sort_keys
            self._runs.append(sorted(self._unsorted[-count:]))
            del self._unsorted[-count:]
            if self._unsorted:
                return len(self._unsorted)
            self._keys = merge(*self._runs)
        keys = list(islice(self._keys, limit))
        self._txn.delete_each(keys)
        if self.changes is not None:
            self.changes.extend([Change(key, b"", self._lease.id, 1) for key in keys])
        if len(keys) >= limit:
            return 1
        self._lessor.revoke(self._lease.id)
        return 0
