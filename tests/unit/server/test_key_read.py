"""The fast path that reads one key without protobuf parsing, compared with the general path."""

import random
from pathlib import Path

import pytest

from quorate import errors
from quorate.proto import rpc_pb2 as pb
from quorate.server.kv.key_read import scan_range
from tests.unit.audit.harness import Call
from tests.unit.server.key_requests import KEYS, Member, mutated, random_request


def test_fast_path_decodes_reads_like_protobuf() -> None:
    rng, accepted = random.Random(1), 0
    for _ in range(300):
        request = pb.RangeRequest(key=rng.choice(KEYS), serializable=rng.random() < 0.5)
        raw = request.SerializeToString()
        assert scan_range(raw) is not None
        for data in (raw, *(mutated(rng, raw) for _ in range(30))):
            read = scan_range(data)
            if read is not None:
                accepted += 1
                assert read.key
                assert read.message().SerializeToString() == data
    assert 600 < accepted < 6000


@pytest.mark.parametrize("name", [field.name for field in pb.RangeRequest.DESCRIPTOR.fields])
def test_reads_with_extra_options_do_not_use_the_fast_path(name: str) -> None:
    request = pb.RangeRequest(key=b"a")
    setattr(request, name, b"b" if name in ("key", "range_end") else 1)
    assert (scan_range(request.SerializeToString()) is not None) == (name in ("key", "serializable"))


def test_fast_and_general_read_paths_give_the_same_responses(tmp_path: Path) -> None:
    rng = random.Random(2)
    scanned, general = members = [Member(tmp_path / str(scans), scans, True) for scans in (True, False)]
    outcomes = set()
    for _ in range(200):
        write = random_request(rng, rng.choice(KEYS), (0, 0, 0))
        request = pb.RangeRequest(key=rng.choice(KEYS), serializable=rng.random() < 0.3)
        user, waits = rng.choice(["root", "alice"]), rng.random() < 0.5
        calls = [Call(cert=user), Call(cert=user)]
        for member, call in zip(members, calls, strict=True):
            member.own(write, "root")
            reads, read = member.server.reads, scan_range(request.SerializeToString())
            assert read is not None
            if waits:
                reads.wait(read if member.scans else request, call, None)
            elif member.scans:
                reads.get(read, call)
            else:
                reads.range(request, call)
            member.loop.settle()
        answer = calls[0].answer
        assert answer == calls[1].answer
        assert scanned.state() == general.state()
        outcomes.add(pb.RangeResponse.FromString(answer).count if isinstance(answer, bytes) else answer)
    assert outcomes == {0, 1, errors.PERMISSION_DENIED_ERROR}
    assert scanned.server_log.lines == general.server_log.lines
    assert "read-only range" in str(scanned.server_log.lines)
