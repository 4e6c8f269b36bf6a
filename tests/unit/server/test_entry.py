"""Encoding, recognizing and parsing Raft entries."""

from typing import cast

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.base.protowire import BYTES, message_field, varint, varint_size
from quorate.errors import CorruptError
from quorate.proto.etcdserver_pb2 import Request
from quorate.proto.raft_internal_pb2 import InternalRaftRequest
from quorate.proto.rpc_pb2 import (
    AuthUserGetRequest,
    AuthUserGrantRoleRequest,
    PutRequest,
    ResponseHeader,
    TxnRequest,
)
from quorate.sched.limits import MAX_TXN_LEVELS
from quorate.server.shared import entry
from quorate.server.shared.encode import Headers, revision_header
from quorate.server.shared.entry import RequestIds, entry_data, parse_entry
from tests.unit.server.workloads import deep_txn

DAY_NS = 86_400 * 1_000_000_000


def test_module_docstring_example_encodes_as_documented() -> None:
    ids = RequestIds(0x1234, 1_000_000 - 1)
    ids._counter = 0xFF
    raw = PutRequest(key=b"k").SerializeToString()
    data = entry_data(entry.PUT, raw, ids.next_suffix())
    parsed = InternalRaftRequest.FromString(data)
    assert parsed.header.ID == 0x1234_0000_0000_0100
    assert parsed.put.key == b"k"


@given(st.integers(0, 2**64 - 1), st.integers(0, 40_000 * DAY_NS), st.integers(0, 40_000))
def test_request_ids_have_fixed_width_and_are_consecutive(member_id: int, now_ns: int, skip: int) -> None:
    ids = RequestIds(member_id, now_ns)
    ids._counter = (ids._counter + skip) & ((1 << 48) - 1)
    ids._high = ids._encode_high()
    seen = []
    for _ in range(3):
        suffix = ids.next_suffix()
        assert len(suffix) == ids.suffix_bytes
        seen.append(InternalRaftRequest.FromString(suffix).header.ID)
    assert seen[0] >> 48 == member_id & 0xFFFF
    assert (seen[1] - seen[0]) % (1 << 48) == 1
    assert ids.next_id() & 0xFFFF_FFFF_FFFF == (seen[2] + 1) & 0xFFFF_FFFF_FFFF


def test_request_ids_stay_consecutive_when_their_cached_high_bytes_change() -> None:
    ids = RequestIds(0xABCD, 1_700_000_000 * 1_000_000_000)
    last = 0
    for number in range(40_000):
        decoded = InternalRaftRequest.FromString(ids.next_suffix()).header.ID
        assert number == 0 or decoded == last + 1
        last = decoded


@given(st.integers(-(2**63), 2**64 - 1))
def test_varint_encoding_matches_protobuf(value: int) -> None:
    header = ResponseHeader.FromString(b"\x08" + varint(value))
    assert header.cluster_id == value % 2**64
    if value >= 0:
        assert varint_size(value) == len(varint(value))


@given(st.integers(0, 2**64 - 1), st.integers(0, 2**64 - 1), st.integers(0, 2**62), st.integers(0, 2**62))
def test_response_header_encoding_matches_protobuf(cluster_id: int, member_id: int, revision: int, term: int) -> None:
    headers = Headers(cluster_id, member_id)
    headers.set_term(term)
    want = ResponseHeader(cluster_id=cluster_id, member_id=member_id, revision=revision, raft_term=term)
    for _ in range(2):
        body = want.SerializeToString()
        assert headers.header(revision) == b"\n" + varint(len(body)) + body
    body = ResponseHeader(revision=revision).SerializeToString()
    assert revision_header(revision) == b"\n" + varint(len(body)) + body


def test_v2_requests_are_distinguished_from_v3_requests() -> None:
    attributes = Request(
        ID=7587858588, Method="PUT", Path="/0/members/97e6743b0e6fffb3/attributes", Val='{"name":"m1"}', Dir=False
    )
    parsed = parse_entry(attributes.SerializeToString(), 5)
    assert parsed.kind == entry.V2
    assert parsed.request.Path == "/0/members/97e6743b0e6fffb3/attributes"  # type: ignore[attr-defined]
    # These bytes are a v2 request as etcd 3.5.1 encodes it, which includes fields that have their default values.
    raw = (
        b"\x08\x9c\x97\x93\xa2\x1c\x12\x03PUT\x1a\x0a/0/version\x22\x053.5.0"
        b"\x28\x00\x32\x00\x38\x00\x48\x00\x50\x00\x58\x00\x60\x00\x68\x00\x70\x00\x78\x00\x80\x01\x00"
    )
    parsed = parse_entry(raw, 6)
    assert parsed.kind == entry.V2
    assert parsed.request.Val == "3.5.0"  # type: ignore[attr-defined]
    wrapped = InternalRaftRequest(v2=Request(ID=1, Method="PUT", Path="/0/version", Val="3.5.0"))
    assert parse_entry(wrapped.SerializeToString(), 7).kind == entry.V2


def test_v2_request_keys_and_values_may_be_invalid_utf8() -> None:
    raw = Request(ID=1, Method="PUT", Path="/1/key", Val="value").SerializeToString()
    parsed = parse_entry(raw.replace(b"key", b"k\xe5y").replace(b"value", b"v\xe5lue"), 5)
    assert parsed.kind == entry.V2
    assert parsed.request.Path == "/1/k\ufffdy"  # type: ignore[attr-defined]
    assert parsed.request.Val == "v\ufffdlue"  # type: ignore[attr-defined]
    with pytest.raises(CorruptError):
        parse_entry(raw.replace(b"PUT", b"PU\xe5"), 6)


@pytest.mark.parametrize("levels", [1, MAX_TXN_LEVELS, MAX_TXN_LEVELS + 1, 128, 4999])
def test_deeply_nested_transaction_is_parsed(levels: int) -> None:
    data = entry_data(entry.TXN, deep_txn(levels), RequestIds(1, DAY_NS).next_suffix())
    parsed = parse_entry(data, 5)
    assert parsed.kind == entry.TXN
    txn = cast(TxnRequest, parsed.request)
    for _ in range(levels - 1):
        assert txn.compare[0].key == b"c"
        assert txn.success[0].request_range.key == b"r"
        txn = txn.failure[0].request_txn
    assert txn.success[0].request_put.value == b"v"


def test_deeply_nested_unknown_fields_are_accepted() -> None:
    # An upstream etcd leader copies unknown fields from client requests into the Raft log.
    groups = b"\x9b\x06" * 200 + b"\x9c\x06" * 200
    suffix = RequestIds(1, DAY_NS).next_suffix()
    put = PutRequest(key=b"k", value=b"v")
    parsed = parse_entry(entry_data(entry.PUT, groups + put.SerializeToString(), suffix), 5)
    assert parsed.kind == entry.PUT
    assert parsed.request == put
    raw = b""
    for _ in range(200):
        raw = message_field(2, message_field(4, raw) + message_field(99, b"x"))
    txn = cast(TxnRequest, parse_entry(entry_data(entry.TXN, raw, suffix), 6).request)
    for _ in range(199):
        txn = txn.success[0].request_txn
    assert txn.success[0].HasField("request_txn")


@pytest.mark.parametrize("number", [3, 4, 99])
def test_field_that_upstream_logs_as_unknown_is_ignored_even_if_its_length_is_padded(number: int) -> None:
    # Go takes a wrong wire type for an unknown field. The protobuf library refuses a length of more than five bytes.
    put = PutRequest(key=b"k", value=b"v", lease=7)
    padded = varint(number << 3 | BYTES) + b"\x81\x80\x80\x80\x80\x80\x00x"
    raw = put.SerializeToString() + padded + b"\x08\x01"
    assert parse_entry(entry_data(entry.PUT, raw, RequestIds(1, DAY_NS).next_suffix()), 5).request == put


def test_user_names_from_older_leaders_may_be_invalid_utf8() -> None:
    suffix = RequestIds(1, DAY_NS).next_suffix()
    asked = parse_entry(entry_data(entry.AUTH_USER_GET, message_field(1, b"\xff"), suffix), 5)
    assert (asked.kind, cast(AuthUserGetRequest, asked.request).name) == (entry.AUTH_USER_GET, "\\xff")
    raw = message_field(1, b"m\xfcller") + message_field(2, b"dev")
    granted = cast(
        AuthUserGrantRoleRequest, parse_entry(entry_data(entry.AUTH_USER_GRANT_ROLE, raw, suffix), 6).request
    )
    assert (granted.user, granted.role) == ("m\\xfcller", "dev")


def test_unparsable_entry_raises_corrupt_error() -> None:
    assert parse_entry(b"", 1).kind == entry.EMPTY
    put = PutRequest(key=b"k", value=b"v").SerializeToString()
    for kind in (entry.PUT, entry.TXN, entry.LEASE_GRANT):
        data = entry_data(kind, b"\x0a\x05" + put, RequestIds(1, DAY_NS).next_suffix())
        with pytest.raises(CorruptError, match="not a valid v3 or v2 request"):
            parse_entry(data, 8)
    with pytest.raises(CorruptError, match="entry 9"):
        parse_entry(b"\xff\xff", 9)
    with pytest.raises(CorruptError, match="unknown kind"):
        parse_entry(InternalRaftRequest(ID=1).SerializeToString(), 9)


@given(st.binary(max_size=60))
def test_arbitrary_bytes_parse_or_raise_corrupt_error(data: bytes) -> None:
    try:
        parse_entry(data, 1)
    except CorruptError:
        pass
