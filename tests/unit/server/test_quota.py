"""How writes are checked against the backend quota."""

from collections.abc import Iterable

from hypothesis import given
from hypothesis import strategies as st

from quorate.proto.rpc_pb2 import DeleteRangeRequest, PutRequest, RequestOp, TxnRequest
from quorate.server.kv.quota import Quota, cost_of_txn
from quorate.storage.backend import Backend

PUTS = st.builds(
    lambda key, value: RequestOp(request_put=PutRequest(key=key, value=value)),
    st.binary(max_size=3),
    st.binary(max_size=300),
)
DELETES = st.builds(lambda key: RequestOp(request_delete_range=DeleteRangeRequest(key=key)), st.binary(max_size=3))
TXNS = st.recursive(
    st.builds(TxnRequest, success=st.lists(PUTS | DELETES, max_size=5), failure=st.lists(PUTS, max_size=5)),
    lambda inner: st.builds(
        lambda ops, txns: TxnRequest(success=[*ops, *(RequestOp(request_txn=txn) for txn in txns)]),
        st.lists(PUTS, max_size=3),
        st.lists(inner, max_size=3),
    ),
    max_leaves=5,
)


class Sized(Backend):
    """A fake backend that reports a fixed database size."""

    def __init__(self, size_bytes: int) -> None:
        self.size_bytes = size_bytes

    def size(self) -> int:
        return self.size_bytes


def naive_cost(ops: Iterable[RequestOp]) -> int:
    """Return the bytes that a transaction branch is charged against the quota."""
    cost = 0
    for op in ops:
        if op.HasField("request_put"):
            cost += 256 + len(op.request_put.key) + len(op.request_put.value)
        elif op.HasField("request_txn"):
            cost += max(naive_cost(op.request_txn.success), naive_cost(op.request_txn.failure))
    return cost


@given(TXNS, st.integers(-1, 1) | st.integers(1, 1 << 20))
def test_txn_passes_quota_check_only_if_its_larger_branch_fits(txn: TxnRequest, spare: int) -> None:
    cost = cost_of_txn(txn)
    assert cost == max(naive_cost(txn.success), naive_cost(txn.failure))
    quota = Quota(Sized(1_000), 1_000 + cost + spare)
    assert quota.available_for_txn(txn, txn.ByteSize()) == quota.available(cost) == (cost == 0 or spare > 0)
