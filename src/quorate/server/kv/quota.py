"""The backend's quota: what a write costs, and whether there is room.

Contract: asked twice a write, by the services before it is proposed and by `apply` when it is executed. The second
answer only decides what the client hears, never whether the entry is applied, so members may differ in it.
Source: etcd server/storage/quota.go.
"""

from __future__ import annotations

from typing import Final

from quorate.proto.rpc_pb2 import PutRequest, TxnRequest
from quorate.storage.backend import Backend

LEASE_COST: Final = 64
KEY_COST: Final = 256
_COST_A_BYTE: Final = KEY_COST // 4 + 1  # at most, of a transaction: a put takes four bytes


def cost_of_put(request: PutRequest) -> int:
    """Return the estimated bytes that a put adds."""
    return KEY_COST + len(request.key) + len(request.value)


def cost_of_txn(request: TxnRequest) -> int:
    """Return the estimated bytes that a transaction adds: those of its dearer branch, nested ones included.

    Transactions in the log of a real leader may nest too deep for recursion.
    """
    txns = [request]
    homes = [0]  # for each: the branch that it is in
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


class Quota:
    """The room that is left below the limit; a negative limit means no limit."""

    def __init__(self, backend: Backend, limit_bytes: int) -> None:
        self._backend = backend
        self.limit_bytes = limit_bytes

    def available(self, cost: int) -> bool:
        """Tell whether a write of this cost fits. One that costs nothing always does."""
        return cost == 0 or self.limit_bytes < 0 or self._backend.size() + cost < self.limit_bytes

    def available_for_txn(self, request: TxnRequest, size: int) -> bool:
        """Tell whether a transaction of so many bytes fits. It is walked, which takes long, only near the limit."""
        return self.available(_COST_A_BYTE * size) or self.available(cost_of_txn(request))
