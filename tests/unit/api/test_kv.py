"""Tests of the KV service: valid requests succeed, and invalid requests fail its checks in the right order."""

import pytest

from quorate import errors
from quorate.proto import rpc_pb2 as pb
from quorate.server.shared.config import ServerConfig
from tests.unit.api.fakes import ApiHarness, text_of

RANGE, PUT, DELETE = "/etcdserverpb.KV/Range", "/etcdserverpb.KV/Put", "/etcdserverpb.KV/DeleteRange"
TXN, COMPACT = "/etcdserverpb.KV/Txn", "/etcdserverpb.KV/Compact"


def put_op(key=b"k", **fields):
    return pb.RequestOp(request_put=pb.PutRequest(key=key, **fields))


@pytest.mark.parametrize(
    ("path", "request_", "error"),
    [
        (RANGE, pb.RangeRequest(), errors.EMPTY_KEY),
        (RANGE, pb.RangeRequest(key=b"k", sort_order=3), errors.INVALID_SORT_OPTION),
        (RANGE, pb.RangeRequest(key=b"k", revision=9), errors.FUTURE_REV),
        (PUT, pb.PutRequest(), errors.EMPTY_KEY),
        (
            PUT,
            pb.PutRequest(key=b"k", value=b"v", ignore_value=True, lease=1, ignore_lease=True),
            errors.VALUE_PROVIDED,
        ),
        (PUT, pb.PutRequest(key=b"k", lease=1, ignore_lease=True), errors.LEASE_PROVIDED),
        (PUT, pb.PutRequest(key=b"k", lease=12345), errors.LEASE_NOT_FOUND),
        (PUT, pb.PutRequest(key=b"k", ignore_value=True), errors.KEY_NOT_FOUND),
        (DELETE, pb.DeleteRangeRequest(), errors.EMPTY_KEY),
        (TXN, pb.TxnRequest(success=[pb.RequestOp()]), errors.KEY_NOT_FOUND),
        (TXN, pb.TxnRequest(success=[put_op()] * 129), errors.TOO_MANY_OPS),
        (TXN, pb.TxnRequest(failure=[put_op(), put_op()]), errors.DUPLICATE_KEY),
        (COMPACT, pb.CompactionRequest(revision=9), errors.FUTURE_REV),
    ],
)
def test_invalid_kv_requests_fail_with_etcd_errors(path, request_, error):
    api = ApiHarness()
    assert api.error(path, request_) == text_of(error)


def test_nospace_is_checked_before_validation_and_only_for_puts():
    api = ApiHarness()
    api.server.has_space = False
    full = text_of(errors.NO_SPACE)
    assert api.error(PUT, pb.PutRequest()) == full
    assert api.error(TXN, pb.TxnRequest(success=[put_op(b"")])) == full
    assert api.call(TXN, pb.TxnRequest()).error is None
    assert api.call(DELETE, pb.DeleteRangeRequest(key=b"k")).error is None
    assert api.call(RANGE, pb.RangeRequest(key=b"k")).error is None


def test_put_responds_only_after_it_is_applied():
    api = ApiHarness()
    api.server.hold = True
    call = api.call(PUT, pb.PutRequest(key=b"k", value=b"v", prev_kv=True))
    assert not call.ended
    api.server.release()
    response = call.take(pb.PutResponse)[0]
    assert (response.header.revision, response.header.raft_term, response.HasField("prev_kv")) == (2, 2, False)


def test_put_delete_range_compact_and_txn_succeed():
    api = ApiHarness()
    assert [api.put(b"a"), api.put(b"b"), api.put(b"c")] == [2, 3, 4]
    assert api.delete(b"b") == 5
    found = api.answer(RANGE, pb.RangeRequest(key=b"a", range_end=b"z"), pb.RangeResponse)
    assert [kv.key for kv in found.kvs] == [b"a", b"c"]
    assert api.answer(COMPACT, pb.CompactionRequest(revision=4), pb.CompactionResponse).header.revision == 5
    response = api.answer(TXN, pb.TxnRequest(success=[put_op(b"d")]), pb.TxnResponse)
    assert response.succeeded
    assert response.responses[0].response_put.header.revision == 6


def test_explicitly_empty_range_end_selects_a_single_key():
    """etcd 3.5.1 differs: it treats an explicitly empty range_end as "all keys from this key on"."""
    api = ApiHarness()
    for key in (b"a", b"b", b"c"):
        api.put(key)
    assert pb.RangeResponse.FromString(api.call(RANGE, b"\x0a\x01b\x12\x00").messages[0]).count == 1
    assert pb.RangeResponse.FromString(api.call(RANGE, b"\x0a\x01b\x12\x01c\x12\x00").messages[0]).count == 1
    assert pb.RangeResponse.FromString(api.call(RANGE, b"\x0a\x02\x12\x00").messages[0]).count == 0
    assert pb.DeleteRangeResponse.FromString(api.call(DELETE, b"\x0a\x01b\x12\x00").messages[0]).deleted == 1


def test_max_txn_ops_and_quota_apply_to_fast_path_transactions():
    def guarded(then):
        compare = pb.Compare(key=b"k", target=pb.Compare.MOD, mod_revision=0)
        get = pb.RequestOp(request_range=pb.RangeRequest(key=b"k"))
        return pb.TxnRequest(compare=[compare], success=[then], failure=[get])

    assert ApiHarness(ServerConfig(max_txn_ops=0)).call(TXN, guarded(put_op())).error is errors.TOO_MANY_OPS
    api = ApiHarness()
    api.server.has_space = False
    assert api.call(TXN, guarded(put_op())).error is errors.NO_SPACE
    delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=b"k"))
    assert api.call(TXN, guarded(delete)).error is None
