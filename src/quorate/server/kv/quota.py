"""The backend quota: estimates the cost of a write and checks whether it fits.

Contract: each write is checked twice, before it is proposed and when it is applied. The second check decides only the
response, never whether the entry is executed, so its result may differ between members.

During a defragmentation, the first check counts only the data, because the copy keeps writes from reusing free pages,
and the file is about to be replaced. The second check is waived, because etcd would make it only after the copy.

Source: etcd server/storage/quota.go.
"""

from typing import Final

from quorate.proto.rpc_pb2 import LeaseGrantRequest, PutRequest, TxnRequest
from quorate.server.kv.key_write import KeyWrite
from quorate.storage.backend import Backend

LEASE_COST: Final = 64
KEY_COST: Final = 256
_COST_A_BYTE: Final = KEY_COST // 4 + 1  # the maximum cost per request byte: a put takes at least 4 bytes


def cost_of_put(request: PutRequest) -> int:
    """Return the estimated bytes that a put adds."""
    return KEY_COST + len(request.key) + len(request.value)


def cost_of_key_write(write: KeyWrite) -> int:
    """Return the estimated bytes that a scanned put or transaction adds."""
    return 0 if write.deletes else KEY_COST + len(write.key) + write.value_end - write.value_start


def cost_of_txn(request: TxnRequest) -> int:
    """Return the estimated bytes that a transaction adds: those of its costlier branch, including nested ones.

    This is iterative, because entries from upstream etcd can nest too deep for recursion.
    """
    txns = [request]
    homes = [0]  # for each transaction, the branch that contains it
    costs = [0]  # of branches: 0 holds the outermost transaction, 2n + 1 and 2n + 2 are those of txns[n]
    place = 0
    while place < len(txns):
        for ops in (txns[place].success, txns[place].failure):
            cost = 0
            for op in ops:
                if op.HasField("request_put"):
                    cost += cost_of_put(op.request_put)
                elif op.HasField("request_txn"):
                    txns.append(op.request_txn)
                    homes.append(len(costs))
            costs.append(cost)
        place += 1
    while place > 0:
        place -= 1
        costs[homes[place]] += max(costs[2 * place + 1], costs[2 * place + 2])
    return costs[0]


def cost_of(request: object) -> int:
    """Return the estimated bytes that any request adds."""
    if isinstance(request, KeyWrite):
        return cost_of_key_write(request)
    if isinstance(request, PutRequest):
        return cost_of_put(request)
    if isinstance(request, TxnRequest):
        return cost_of_txn(request)
    return LEASE_COST if isinstance(request, LeaseGrantRequest) else 0


class Quota:
    """Checks writes against the quota. A negative limit disables it."""

    def __init__(self, backend: Backend, limit_bytes: int) -> None:
        self._backend = backend
        self.limit_bytes = limit_bytes
        self.refused_cost = 0  # of the last write that did not fit
        self.defragmentations = 0  # in progress; see `maintenance.defragment`
        self.deleted_before_copy = 0  # the compactor's `bytes_deleted` when their latest copy began

    def available(self, cost: int) -> bool:
        """Like `fits`, and remember the cost of a write that does not fit."""
        if self.fits(cost):
            return True
        self.refused_cost = cost
        return False

    def fits(self, cost: int) -> bool:
        """Return whether a write of this cost fits. A write that costs nothing always fits."""
        if cost == 0 or self.limit_bytes < 0 or self._backend.size() + cost < self.limit_bytes:
            return True
        return self.defragmentations > 0 and self._backend.size_of_data() + cost < self.limit_bytes

    def is_waived(self) -> bool:
        """Return whether the second check passes regardless."""
        return self.defragmentations > 0

    def available_for_txn(self, request: TxnRequest, size: int) -> bool:
        """Return whether a transaction of `size` bytes fits. Its exact cost is computed only near the limit."""
        return self.fits(_COST_A_BYTE * size) or self.available(cost_of_txn(request))
