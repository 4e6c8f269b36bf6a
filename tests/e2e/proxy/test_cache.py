"""The size limit of the gRPC proxy's range cache."""

from __future__ import annotations

import pytest

from quorate.proto.rpc_pb2 import RangeRequest
from quorate.proxy import cache
from quorate.proxy.cache import Cache, name_of


def test_cache_evicts_oldest_responses_above_byte_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cache, "MAX_BYTES", 10_000)
    kept = Cache()
    requests = [RangeRequest(key=b"%d" % number, revision=number % 2) for number in range(9)]
    names = [name_of(b"", request) for request in requests]
    for name, request in zip(names, requests, strict=True):
        kept.add(name, request, b"x" * 3000)
    assert [kept.get(name) is not None for name in names] == [False] * 6 + [True] * 3
    kept.add(names[0], requests[0], b"x" * 10_001)
    assert len(kept) == 0
    kept.add(names[0], requests[0], b"x" * 9000)
    kept.invalidate(b"0", b"")
    kept.add(names[1], requests[1], b"x" * 9000)
    assert len(kept) == 1
