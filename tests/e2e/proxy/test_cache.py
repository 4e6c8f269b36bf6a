"""The size and age limits of the gRPC proxy's range cache."""

import pytest

from quorate.proto.rpc_pb2 import RangeRequest
from quorate.proxy import cache
from quorate.proxy.cache import Cache, name_of


def test_cache_evicts_oldest_responses_above_byte_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cache, "MAX_BYTES", 10_000)
    monkeypatch.setattr(cache, "clock_s", lambda: 0)
    kept = Cache()
    requests = [RangeRequest(key=b"%d" % number, revision=number % 2) for number in range(9)]
    names = [name_of(request) for request in requests]
    for name, request in zip(names, requests, strict=True):
        kept.add(name, request, b"x" * 3000, 0)
    assert [kept.get(name) is not None for name in names] == [False] * 6 + [True] * 3
    kept.add(names[0], requests[0], b"x" * 10_001, 0)
    assert len(kept) == 0
    kept.add(names[0], requests[0], b"x" * 9000, 0)
    kept.invalidate(b"0", b"")
    kept.add(names[1], requests[1], b"x" * 9000, 0)
    assert len(kept) == 1


@pytest.mark.parametrize("revision", [0, 5])
def test_response_expires_a_second_after_its_request_was_sent(monkeypatch: pytest.MonkeyPatch, revision: int) -> None:
    now_s = 100.5
    monkeypatch.setattr(cache, "clock_s", lambda: now_s)
    kept = Cache()
    request, other = RangeRequest(key=b"k", revision=revision), RangeRequest(key=b"other")
    kept.add(name_of(request), request, b"old", 100)
    now_s = 100.99
    assert kept.get(name_of(request)) == b"old"
    now_s = 101
    assert kept.get(name_of(request)) is None
    kept.add(name_of(other), other, b"new", now_s)
    assert len(kept) == 1
