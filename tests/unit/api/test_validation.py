"""Validation of KV requests returns etcd's errors in etcd's order."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate import errors
from quorate.api.validation import Validator
from quorate.proto import rpc_pb2 as pb
from quorate.proto.raft_internal_pb2 import InternalRaftRequest
from quorate.sched.limits import MAX_TXN_LEVELS
from quorate.server.shared.config import ServerConfig

VALIDATOR = Validator(ServerConfig())


def put(key=b"k", **fields):
    return pb.RequestOp(request_put=pb.PutRequest(key=key, **fields))


def delete(key=b"k", end=b""):
    return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key, range_end=end))


def get(key=b"k", **fields):
    return pb.RequestOp(request_range=pb.RangeRequest(key=key, **fields))


def txn(success=(), failure=()):
    return pb.RequestOp(request_txn=pb.TxnRequest(success=success, failure=failure))


def check_txn(request, max_ops):
    return Validator(ServerConfig(max_txn_ops=max_ops)).examine_txn(request).error


def overlaps(ops):
    """Return whether the operations have a duplicate key, and check that both txn branches give the same result."""
    first = VALIDATOR.examine_txn(pb.TxnRequest(success=ops)).duplicate
    assert first == VALIDATOR.examine_txn(pb.TxnRequest(failure=ops)).duplicate
    return first


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        (pb.RangeRequest(key=b"k"), None),
        (pb.RangeRequest(sort_order=9), errors.EMPTY_KEY),
        (pb.RangeRequest(key=b"k", sort_order=3), errors.INVALID_SORT_OPTION),
        (pb.RangeRequest(key=b"k", sort_order=-1), errors.INVALID_SORT_OPTION),
        (pb.RangeRequest(key=b"k", sort_target=5), errors.INVALID_SORT_OPTION),
        (pb.RangeRequest(key=b"k", sort_order=2, sort_target=4), None),
    ],
)
def test_range_rejects_empty_key_and_invalid_sort_options(request_, error):
    assert VALIDATOR.check_range(request_) is error


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        (pb.PutRequest(key=b"k"), None),
        (pb.PutRequest(value=b"v", ignore_value=True), errors.EMPTY_KEY),
        (pb.PutRequest(key=b"k", value=b"v", ignore_value=True, lease=1, ignore_lease=True), errors.VALUE_PROVIDED),
        (pb.PutRequest(key=b"k", lease=1, ignore_lease=True), errors.LEASE_PROVIDED),
        (pb.PutRequest(key=b"k", ignore_lease=True, ignore_value=True), None),
    ],
)
def test_put_rejects_empty_key_and_conflicting_ignore_flags(request_, error):
    assert VALIDATOR.check_put(request_) is error


def test_txn_is_validated_depth_first_and_in_order():
    bad_compare = pb.Compare()
    assert check_txn(pb.TxnRequest(compare=[bad_compare], success=[get(sort_order=7)]), 128) is errors.EMPTY_KEY
    request = pb.TxnRequest(success=[txn([get(sort_order=7)])], failure=[put(b"")])
    assert check_txn(request, 128) is errors.INVALID_SORT_OPTION
    assert check_txn(pb.TxnRequest(success=[put()], failure=[pb.RequestOp()]), 128) is errors.KEY_NOT_FOUND
    assert check_txn(pb.TxnRequest(success=[delete(b"")]), 128) is errors.EMPTY_KEY
    assert check_txn(pb.TxnRequest(), 128) is None


def test_nested_txns_share_the_max_txn_ops_limit():
    def nested(inner):
        return pb.TxnRequest(success=[get()] * 99 + [txn([get()] * inner)])

    assert check_txn(nested(28), 128) is None
    assert check_txn(nested(29), 128) is errors.TOO_MANY_OPS
    assert check_txn(pb.TxnRequest(failure=[get()] * 129), 128) is errors.TOO_MANY_OPS
    assert check_txn(pb.TxnRequest(compare=[pb.Compare(key=b"k")] * 129), 128) is errors.TOO_MANY_OPS


def test_too_many_operations_are_detected_before_parsing():
    def exceeds(request):
        return VALIDATOR.has_too_many_operations(request if isinstance(request, bytes) else request.SerializeToString())

    most = [put(value=b"v", lease=1)] * 8192
    assert not exceeds(pb.TxnRequest(success=most, failure=most))
    assert exceeds(pb.TxnRequest(success=most, failure=[*most, get()]))
    deep = txn()
    for _ in range(MAX_TXN_LEVELS):
        deep = txn([deep])
    assert not exceeds(pb.TxnRequest(success=[deep], compare=[pb.Compare()] * 32_000))
    for request in (
        pb.TxnRequest(success=[deep, *most], failure=most),
        pb.TxnRequest(success=[txn(most), txn([], most), get()]),
    ):
        assert exceeds(request)
        assert VALIDATOR.examine_txn(request).error is errors.TOO_MANY_OPS
    # This request starts with fields of the wrong wire type, which must not stop the counting of operations.
    assert exceeds(b"\x12\x02\x20\x01" + b"\x10\x01" + b"\x0a\x00" * 40_000)
    assert exceeds(b"\x0a\x00" * 40_000 + b"\xff")
    assert not exceeds(b"\xff")


def test_txn_nested_beyond_the_protobuf_depth_limit_is_rejected():
    request = pb.TxnRequest(success=[put()])
    for _ in range(MAX_TXN_LEVELS - 1):
        request = pb.TxnRequest(failure=[pb.RequestOp(request_txn=request)])
    assert check_txn(request, 10**6) is None
    entry = InternalRaftRequest(txn=request)
    assert InternalRaftRequest.FromString(entry.SerializeToString()) == entry
    assert check_txn(pb.TxnRequest(success=[pb.RequestOp(request_txn=request)]), 10**6) is errors.TOO_MANY_OPS


K, Z = b"k", b"\0"

# The expected results were recorded from etcd 3.5.1.
OVERLAPS = {
    "same put twice": ([put(), put()], True),
    "put and delete": ([put(), delete()], True),
    "put inside a deleted range": ([put(), delete(b"a", b"l")], True),
    "put at the end of a deleted range": ([put(), delete(b"a", b"k")], False),
    "put after a deleted key": ([put(b"k\0"), delete()], False),
    "delete from the key on": ([put(), delete(K, Z)], False),
    "delete from a lower key on": ([put(), delete(b"a", Z)], False),
    "several deletes without an end": ([put(), delete(b"a", Z), delete(K, Z), delete(b"z", Z)], False),
    "an inverted range": ([put(), delete(K, b"a")], False),
    "an empty range": ([put(), delete(K, K)], False),
    "deletes may overlap": ([delete(), delete(b"a", b"z")], False),
    "ranges do not count": ([put(), get()], False),
    "both branches of a nested txn": ([txn([put()], [put()])], False),
    "two nested txns": ([txn([put()]), txn([put()])], True),
    "success, then failure of another": ([txn([put()]), txn([], [put()])], True),
    "then-put with else-delete": ([txn([put()], [delete()])], False),
    "nested delete, then nested put": ([txn([delete()]), txn([put()])], True),
    "nested put, then nested delete": ([txn([put()]), txn([delete()])], False),
    "delete above a nested put": ([delete(), txn([put()])], True),
    "put above a nested delete": ([put(), txn([delete()])], True),
    "put above a nested put": ([put(), txn([put()])], True),
}


@pytest.mark.parametrize("name", OVERLAPS)
def test_duplicate_key_detection_matches_etcd(name):
    ops, expected = OVERLAPS[name]
    assert overlaps(ops) is expected


KEYS = st.sampled_from([b"a", b"b", b"c", b"d", b"e"])
RANGES = st.lists(st.tuples(KEYS, st.one_of(st.just(b""), KEYS)), max_size=6)


@given(RANGES, KEYS)
def test_put_and_delete_overlap_check_matches_brute_force(ranges, key):
    naive = any(key == start if not end else start <= key < end for start, end in ranges)
    assert overlaps([put(key), *(delete(start, end) for start, end in ranges)]) is naive
    nested = [txn([delete(start, end)]) for start, end in ranges]
    assert overlaps([*nested, put(key)]) is naive
