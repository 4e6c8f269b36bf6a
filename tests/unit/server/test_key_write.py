"""Compare the fast write path with the general path.

The fast path decodes puts and Kubernetes' transactions without the protobuf library.
"""

import random
from pathlib import Path

import pytest

from quorate import errors
from quorate.api.validation import Validator
from quorate.auth.store import AuthInfo
from quorate.base.protowire import message_field, varint_field
from quorate.errors import RpcError
from quorate.proto import rpc_pb2 as pb
from quorate.server.audit.origin import Origin
from quorate.server.kv.key_write import EntryScanner, KeyWrite
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import PUT, TXN, RequestIds, entry_data, parse_entry
from tests.unit.server.key_requests import (
    KEYS,
    Member,
    Request,
    guarded,
    kind_of,
    mutated,
    random_request,
    scan,
)


def rebuilt(write: KeyWrite) -> Request:
    """Rebuild a protobuf request from the fields that the fast path decoded."""
    put = pb.PutRequest(key=write.key, value=bytes(write.value()), lease=write.lease)
    if write.kind == PUT:
        return put
    delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=write.key))
    then = delete if write.deletes else pb.RequestOp(request_put=put)
    return guarded(write.key, write.target, write.expected, then, write.gets)


def small_request(rng: random.Random) -> Request:
    request = random_request(rng, rng.choice(KEYS[:3]), (1, 300, 1 << 62))
    return request if request.ByteSize() < 200 else small_request(rng)


def test_fast_path_accepts_only_valid_canonically_encoded_requests() -> None:
    rng, validator, accepted = random.Random(1), Validator(ServerConfig()), 0
    for _ in range(500):
        request = small_request(rng)
        kind, raw = kind_of(request), request.SerializeToString()
        write = scan(kind, raw)
        assert write is not None
        assert rebuilt(write) == write.message() == request
        for data in (mutated(rng, raw) for _ in range(40)):
            write = scan(kind, data)
            if write is not None:
                accepted += 1
                found = rebuilt(write)
                assert found.SerializeToString() == data
                assert write.key
                assert isinstance(found, pb.PutRequest) or validator.examine_txn(found).error is None
    assert 1000 < accepted < 15_000


_PUT_A = pb.RequestOp(request_put=pb.PutRequest(key=b"a"))


@pytest.mark.parametrize(
    "addition",
    [
        pb.TxnRequest(compare=[pb.Compare(key=b"a", version=0)]),
        pb.TxnRequest(success=[_PUT_A]),
        pb.TxnRequest(failure=[_PUT_A]),
        pb.TxnRequest(failure=[pb.RequestOp(request_range=pb.RangeRequest(key=b"b"))]),
        pb.TxnRequest(failure=[pb.RequestOp(request_range=pb.RangeRequest(key=b"a", keys_only=True))]),
        pb.TxnRequest(failure=[pb.RequestOp(request_range=pb.RangeRequest(key=b"a"))] * 2),
    ],
)
def test_transactions_with_extra_operations_do_not_use_the_fast_path(addition: pb.TxnRequest) -> None:
    request = guarded(b"a", 2, 5, _PUT_A, False)
    request.MergeFrom(addition)
    assert scan(TXN, request.SerializeToString()) is None


@pytest.mark.parametrize("rest", [b"\x12\0", b"\x12\x81\0v", b"\x18\0", b"\x18\x81\0", b"\x20\1", varint_field(3, -1)])
def test_unusually_encoded_puts_do_not_use_the_fast_path(rest: bytes) -> None:
    assert scan(PUT, b"\n\1a" + rest) is None


def test_fast_path_decodes_raft_entries_like_protobuf() -> None:
    rng, scanner, accepted = random.Random(2), EntryScanner(), 0
    origin = Origin(1, "c:1", "n", False).header + message_field(100, varint_field(2002, 1 << 40))
    for _ in range(500):
        request = small_request(rng)
        header = rng.choice([b"", origin]) + rng.choice([b"", AuthInfo("zoë", 300).header])
        header += RequestIds(rng.choice([0, 1, 0xFFFF]), 10**18).next_suffix()
        valid = entry_data(kind_of(request), request.SerializeToString(), header)
        assert scanner.scan(valid) is not None
        for data in (valid, *(mutated(rng, valid) or b"\0" for _ in range(40))):
            write = scanner.scan(data)
            if write is not None:
                accepted += 1
                parsed = parse_entry(data, 1)
                assert (write.kind, rebuilt(write)) == (parsed.kind, parsed.request)
                assert (scanner.username, scanner.auth_revision) == (parsed.username, parsed.auth_revision)
                assert parsed.header is not None
                assert scanner.origin == parsed.header.quorate_origin
                assert scanner.unix_ms == parsed.header.quorate_unix_ms
    assert 2000 < accepted < 15_000


@pytest.mark.tier("ci")
@pytest.mark.parametrize("auth", [False, True])
def test_fast_and_general_write_paths_have_the_same_effects(tmp_path: Path, auth: bool) -> None:
    rng = random.Random(auth)
    scanned, general = members = [Member(tmp_path / str(scans), scans, auth) for scans in (True, False)]
    outcomes = set()
    for _ in range(600):
        key, user = rng.choice(KEYS), rng.choice(["root", "alice"])
        request = random_request(rng, key, general.numbers(key))
        condition = rng.choice(["over quota", "over quota", "no space", "corrupt", *["normal"] * 12])
        execute = rng.choice([Member.own, Member.remote])
        answers = []
        for member in members:
            member.set_condition(condition)
            answers.append(execute(member, request, user))
        assert answers[0] == answers[1], request
        assert scanned.state() == general.state(), request
        if isinstance(answers[0], RpcError):
            outcomes.add(answers[0])
    denied = {errors.PERMISSION_DENIED_ERROR} if auth else set()
    assert outcomes == {errors.NO_SPACE, errors.CORRUPT, errors.LEASE_NOT_FOUND, *denied}
    assert scanned.events.seen == general.events.seen != []
    assert scanned.lines() == general.lines()
    assert scanned.server_log.lines == general.server_log.lines


def test_failed_compare_returns_the_same_large_value_on_fast_and_general_paths(tmp_path: Path) -> None:
    answers = []
    for scans in (True, False):
        member = Member(tmp_path / str(scans), scans, False)
        member.own(pb.PutRequest(key=b"a", value=bytes(1_200_000)), "")
        request = guarded(b"a", 2, 0, _PUT_A, True)
        machine, write = member.server.applier.machine, scan(TXN, request.SerializeToString())
        assert write is not None
        builder = machine.key_write(write, True) if scans else machine.txn(request, True)
        # A response this large is built in chunks, so join them for the comparison.
        answers.append(b"".join(builder.parts))
    assert answers[0] == answers[1]
