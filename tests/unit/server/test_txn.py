"""Compare transactions and ranges with the simulator's reference model, and test their edge cases."""

import random

import pytest

from quorate import errors
from quorate.errors import RpcError
from quorate.proto.raft_internal_pb2 import InternalRaftRequest
from quorate.proto.rpc_pb2 import (
    CompactionRequest,
    Compare,
    LeaseGrantRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
    TxnResponse,
)
from quorate.server.kv.deleted_keys import DeletedKeys
from quorate.server.kv.ranges import run_range
from quorate.server.kv.txn import is_read_only, is_serializable
from quorate.server.shared.config import ServerConfig
from quorate.sim.auth_model import Refused
from quorate.sim.model import Model
from tests.support.node import Node
from tests.support.tiers import quick_first
from tests.unit.server.readers import txn_at_once

KEYS = [b"a", b"b", b"bb", b"c", b"d"]
ENDS = [b"", b"", b"\0", b"bb", b"c", b"zz"]


def random_put(rng: random.Random) -> PutRequest:
    request = PutRequest(key=rng.choice(KEYS), prev_kv=rng.random() < 0.3, lease=rng.choice([0, 0, 7, 7, 8, 9]))
    mode = rng.randrange(8)
    if mode == 0:
        request.ignore_value = True
    else:
        request.value = rng.choice([b"", b"x", b"yy", b"zzz"])
    if mode == 1:
        request.ignore_lease = True
        request.lease = 0
    if request.lease == 9 and rng.random() < 0.8:
        request.lease = 0
    return request


def random_range(rng: random.Random, rev: int) -> RangeRequest:
    request = RangeRequest(key=rng.choice(KEYS), range_end=rng.choice(ENDS), limit=rng.choice([0, 0, 1, 2, -1]))
    if rng.random() < 0.3:
        request.revision = rng.choice([rev, rev - 1, rev - 2, 1, -1, rev + 1])
    if rng.random() < 0.3:
        request.sort_target = rng.choice(
            [RangeRequest.KEY, RangeRequest.VERSION, RangeRequest.CREATE, RangeRequest.MOD]
        )
        request.sort_order = rng.choice([RangeRequest.NONE, RangeRequest.ASCEND, RangeRequest.DESCEND])
    if rng.random() < 0.2:
        field = rng.choice(["min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"])
        setattr(request, field, rng.randrange(1, rev + 2))
    request.keys_only = rng.random() < 0.2
    request.count_only = rng.random() < 0.1
    return request


def random_compare(rng: random.Random, rev: int) -> Compare:
    compare = Compare(key=rng.choice(KEYS), range_end=rng.choice([b"", b"", b"", b"\0", b"c"]))
    compare.target = rng.randrange(5)
    compare.result = rng.randrange(4)
    union = rng.randrange(7)
    number = rng.choice([0, 0, 1, 2, rev, rev - 1])
    if union < 5:
        field = ["version", "create_revision", "mod_revision", "value", "lease"][union]
        setattr(compare, field, rng.choice([b"", b"x", b"yy"]) if field == "value" else number)
    return compare


def random_txn(rng: random.Random, rev: int, depth: int = 0) -> TxnRequest:
    request = TxnRequest()
    for _ in range(rng.choice([0, 1, 1, 2])):
        request.compare.append(random_compare(rng, rev))
    for branch in (request.success, request.failure):
        for _ in range(rng.randrange(4)):
            op = RequestOp()
            kind = rng.randrange(10)
            if kind < 4:
                op.request_put.CopyFrom(random_put(rng))
            elif kind < 7:
                op.request_range.CopyFrom(random_range(rng, rev))
            elif kind < 9:
                op.request_delete_range.key = rng.choice(KEYS)
                op.request_delete_range.range_end = rng.choice([b"", b"", b"c"])
                op.request_delete_range.prev_kv = rng.random() < 0.3
            elif depth < 2:
                op.request_txn.CopyFrom(random_txn(rng, rev, depth + 1))
            else:
                op.request_put.key = b"deep"
            branch.append(op)
    return request


@pytest.fixture(scope="module")
def node() -> Node:
    node = Node().start()
    node.grant(7, 1000)
    node.grant(8, 1000)
    return node


def apply(model: Model, **request: object) -> object:
    """Apply one request to the model, and return its response or its error."""
    applied = model.apply(model.index + 1, 1, InternalRaftRequest(**request).SerializeToString(), True, 0)
    return applied.error or applied.response


@pytest.mark.parametrize("seed", quick_first(range(12)))
def test_random_transactions_match_the_reference_model(seed: int) -> None:
    rng = random.Random(seed)
    parts = ServerConfig(range_part_rows=seed % 3 + 1, write_part_keys=(1, 2, 5, 2_000)[seed % 4])
    node = Node(config=parts).start()
    model = Model(min_ttl_s=1)
    for lease_id in (7, 8):
        node.grant(lease_id, 100_000)
        apply(model, lease_grant=LeaseGrantRequest(ID=lease_id, TTL=100_000))
    executor = node.server.applier.machine
    for number in range(150):
        request = random_txn(rng, model.rev)
        want = apply(model, txn=request)
        got: TxnResponse | RpcError
        try:
            if is_read_only(request):
                got = TxnResponse.FromString(node.read_txn(request))
            else:
                got = TxnResponse.FromString(txn_at_once(executor, request))
            got.header.ClearField("cluster_id")
            got.header.ClearField("member_id")
            got.header.ClearField("raft_term")
        except RpcError as error:
            got = error
        assert got == want, f"seed {seed}, step {number}: {request}"
        plain = random_range(rng, model.rev)
        check_range(node, model, plain)
        if number % 40 == 39:
            rev = rng.randrange(max(2, model.compact_rev + 1), model.rev + 1)
            node.server.store.compact(rev, None)
            apply(model, compaction=CompactionRequest(revision=rev))
    for kv in model.select(b"\0", b"\0", model.rev):
        assert node.server.lessor.lease_of(kv.key) == kv.lease
        assert not kv.lease or kv.key in node.server.lessor.lookup(kv.lease).keys  # type: ignore[union-attr]


def check_range(node: Node, model: Model, request: RangeRequest) -> None:
    try:
        model.check_revision(max(request.revision, 0))  # outside a transaction, a negative revision means 0
    except Refused as refused:
        with pytest.raises(RpcError, match=refused.error.text):
            run_range(node.server.store, request)
        return
    answer = run_range(node.server.store, request)
    want = model.range(request, model.rev)
    assert answer.rev == model.rev
    assert type(want).FromString(answer.fields) == want, request


def txn(*success: RequestOp, failure: tuple[RequestOp, ...] = (), compare: tuple[Compare, ...] = ()) -> TxnRequest:
    return TxnRequest(compare=compare, success=success, failure=failure)


def put_op(key: bytes, value: bytes = b"", **fields: object) -> RequestOp:
    return RequestOp(request_put=PutRequest(key=key, value=value, **fields))  # type: ignore[arg-type]


def range_op(key: bytes, **fields: object) -> RequestOp:
    return RequestOp(request_range=RangeRequest(key=key, **fields))  # type: ignore[arg-type]


def error_of(node: Node, request: TxnRequest) -> RpcError:
    with pytest.raises(RpcError) as caught:
        node.txn(request)
    return caught.value


def test_failed_txn_changes_nothing(node: Node) -> None:
    node.put(b"k", b"before")
    rev = node.server.store.current_rev
    assert error_of(node, txn(put_op(b"k", b"after"), put_op(b"other", lease=99))) is errors.LEASE_NOT_FOUND
    assert error_of(node, txn(put_op(b"k", b"x"), put_op(b"absent", ignore_value=True))) is errors.KEY_NOT_FOUND
    assert error_of(node, txn(put_op(b"k", b"x"), range_op(b"k", revision=10**6))) is errors.FUTURE_REV
    # A missing lease is reported before a missing key.
    both = put_op(b"absent", ignore_value=True, lease=99)
    assert error_of(node, txn(both)) is errors.LEASE_NOT_FOUND
    with pytest.raises(RpcError) as caught:
        node.put(b"absent", b"", ignore_value=True, lease=99)
    assert caught.value is errors.LEASE_NOT_FOUND
    assert node.server.store.current_rev == rev
    assert node.get(b"k") == b"before"


def test_compare_handles_unknown_enums_and_missing_keys_like_etcd(node: Node) -> None:
    def succeeded(compare: Compare) -> bool:
        return TxnResponse.FromString(node.txn(txn(put_op(b"enum"), compare=(compare,)))).succeeded

    node.put(b"present", b"v")
    assert succeeded(Compare(key=b"present", target=9, result=Compare.EQUAL))
    assert not succeeded(Compare(key=b"present", target=9, result=Compare.NOT_EQUAL))
    assert succeeded(Compare(key=b"present", target=Compare.VERSION, result=9, version=77))
    assert not succeeded(Compare(key=b"nope", target=Compare.VALUE, result=Compare.NOT_EQUAL, value=b"x"))
    assert succeeded(Compare(key=b"nope", target=Compare.LEASE, result=Compare.EQUAL, lease=0))
    # If the compare's value field does not match its target, the value is treated as zero.
    assert succeeded(Compare(key=b"present", target=Compare.MOD, result=Compare.GREATER, value=b"zzz"))


def test_nested_txn_response_headers_match_etcd(node: Node) -> None:
    inner = txn(put_op(b"n1"))
    response = TxnResponse.FromString(node.txn(txn(RequestOp(request_txn=inner), range_op(b"n1"))))
    rev = response.header.revision
    assert response.responses[0].response_txn.HasField("header")
    assert response.responses[0].response_txn.header.revision == 0
    assert response.responses[0].response_txn.responses[0].response_put.header.revision == rev
    assert response.responses[1].response_range.header.revision == rev
    assert response.responses[1].response_range.header.member_id == 0
    assert response.header.member_id == node.server.member_id


def test_transactions_are_classified_as_read_only_and_serializable() -> None:
    assert is_read_only(TxnRequest())
    assert is_serializable(TxnRequest())
    assert is_read_only(txn(range_op(b"a")))
    assert not is_serializable(txn(range_op(b"a", serializable=True), failure=(range_op(b"b"),)))
    assert is_serializable(txn(range_op(b"a", serializable=True), failure=(range_op(b"b", serializable=True),)))
    assert not is_read_only(txn(range_op(b"a"), failure=(put_op(b"b"),)))
    assert not is_read_only(txn(RequestOp(request_txn=txn(range_op(b"a")))))
    assert not is_read_only(txn(RequestOp()))


@pytest.mark.parametrize("count", [999, 1000, 1001, 2000])
def test_a_compare_looks_at_every_key_of_its_range(node: Node, count: int) -> None:
    puts = [RequestOp(request_put=PutRequest(key=b"many/%04d" % number, value=b"v")) for number in range(count)]
    node.txn(TxnRequest(success=puts))
    all_v = Compare(target=Compare.CompareTarget.VALUE, key=b"many/", range_end=b"many0", value=b"v")
    assert TxnResponse.FromString(node.txn(TxnRequest(compare=[all_v]))).succeeded
    node.put(b"many/%04d" % (count - 1), b"w")
    assert not TxnResponse.FromString(node.txn(TxnRequest(compare=[all_v]))).succeeded
    node.delete(b"many/", b"many0")


@pytest.mark.parametrize("seed", range(200))
def test_tracking_of_keys_deleted_within_a_txn_matches_a_set_based_model(seed: int) -> None:
    rng = random.Random(seed)
    keys = [bytes([byte]) * length for byte in b"abc\xff" for length in (1, 2, 70)]
    deleted, gone = DeletedKeys(), set[bytes]()
    for _ in range(40):
        start, end = rng.choice(keys), rng.choice([*keys, *[b""] * 6, b"\0"])
        if rng.random() < 0.5:
            deleted.put(start)
            gone.discard(start)
        else:
            deleted.delete(start, end)
            gone |= {key for key in keys if (key == start if not end else start <= key and (end == b"\0" or key < end))}
        assert {key for key in keys if key in deleted} == gone
