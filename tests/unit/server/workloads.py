"""Requests that several tests apply to a simulated member."""

import random

from quorate.base.protowire import BYTES, message_field, varint
from quorate.proto.rpc_pb2 import (
    CompactionRequest,
    Compare,
    DeleteRangeRequest,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from quorate.server.shared.entry import (
    COMPACTION,
    DELETE_RANGE,
    LEASE_GRANT,
    LEASE_REVOKE,
    PUT,
    TXN,
)


def workload() -> list[tuple[int, object]]:
    rng = random.Random(1)
    requests: list[tuple[int, object]] = [(LEASE_GRANT, LeaseGrantRequest(ID=5, TTL=10_000))]
    for number in range(45):
        key = b"k%d" % rng.randrange(6)
        kind = rng.randrange(10)
        if kind < 5:
            requests.append((PUT, PutRequest(key=key, value=b"%d" % number * 30, lease=rng.choice([0, 5]))))
        elif kind < 7:
            requests.append((DELETE_RANGE, DeleteRangeRequest(key=key, range_end=rng.choice([b"", b"k3"]))))
        else:
            ops = [
                RequestOp(request_put=PutRequest(key=b"t%d" % part, value=b"%d" % number, ignore_lease=False))
                for part in range(3)
            ]
            ops.append(RequestOp(request_delete_range=DeleteRangeRequest(key=key)))
            requests.append((TXN, TxnRequest(success=ops)))
        if number % 15 == 14:
            requests.append((COMPACTION, CompactionRequest(revision=number - 8)))
        if number == 20:
            requests.append((LEASE_REVOKE, LeaseRevokeRequest(ID=5)))
            requests.append((LEASE_GRANT, LeaseGrantRequest(ID=5, TTL=10_000)))
    return requests


REQUESTS = workload()


def deep_txn(levels: int, put: PutRequest | None = None) -> bytes:
    """Return an encoded txn nested `levels` deep. Each level has a compare and a range; the innermost has a put."""
    innermost = RequestOp(request_put=PutRequest(key=b"k", value=b"v") if put is None else put)
    raw = TxnRequest(success=[innermost]).SerializeToString()
    beside = RequestOp(request_range=RangeRequest(key=b"r")).SerializeToString()
    # This compare is false, so each level runs its failure branch, which holds the nested txn.
    compare = Compare(key=b"c", result=Compare.GREATER).SerializeToString()
    around = [raw]  # Collect the levels from the inside out, to avoid quadratic copying.
    size = len(raw)
    for _ in range(levels - 1):
        nested = message_head(4, size)
        head = message_field(1, compare) + message_field(2, beside) + message_head(3, len(nested) + size) + nested
        around.append(head)
        size += len(head)
    return b"".join(reversed(around))


def message_head(number: int, size: int) -> bytes:
    return varint(number << 3 | BYTES) + varint(size)
