"""The fast path for reading one key gives the same response and metrics as the general path."""

import random
from collections.abc import Callable

from quorate.errors import RpcError
from quorate.mvcc.store import Store
from quorate.proto.rpc_pb2 import RangeRequest
from quorate.server.kv.ranges import run_get, run_range
from quorate.server.shared.encode import Headers
from tests.unit.mvcc.fakes import Member

HEADERS = Headers(1, 2)
KEYS = [b"a", b"b", b"c"]


def fast_path(store: Store, request: RangeRequest) -> bytes:
    return run_get(store, HEADERS, request, request.key)


def general_path(store: Store, request: RangeRequest) -> bytes:
    answer = run_range(store, request)
    return HEADERS.header(answer.rev) + answer.fields


def outcome(run: Callable[[Store, RangeRequest], bytes], store: Store, request: RangeRequest) -> tuple[object, int]:
    before = store.counts.ranges
    try:
        return run(store, request), store.counts.ranges - before
    except RpcError as error:
        return error, store.counts.ranges - before


def random_request(rng: random.Random, rev: int) -> RangeRequest:
    request = RangeRequest(key=rng.choice(KEYS))
    revisions = [-1, 1, rev - 1, rev, rev + 1]
    choices: dict[str, list[int]] = {"limit": [-1, 1, 2], "sort_order": [1, 2], "sort_target": [1, 2, 3, 4]}
    choices |= {"keys_only": [True], "count_only": [True], "revision": revisions}
    choices |= {f"{bound}_{kind}_revision": revisions for bound in ("min", "max") for kind in ("mod", "create")}
    for name in rng.sample(sorted(choices), rng.randrange(3)):
        setattr(request, name, rng.choice(choices[name]))
    return request


def test_single_key_fast_path_matches_the_general_range_path() -> None:
    rng = random.Random(1)
    store = Member().store
    for _ in range(300):
        txn = store.begin()
        if rng.random() < 0.7:
            txn.put(rng.choice(KEYS), rng.randbytes(rng.choice([0, 5, 3000])), 0, False)
        else:
            txn.delete_range(rng.choice(KEYS), b"", False)
        paused = rng.random() < 0.3
        (txn.pause if paused else txn.end)()
        for _ in range(10):
            request = random_request(rng, store.current_rev)
            assert outcome(fast_path, store, request) == outcome(general_path, store, request), request
        if paused:
            txn.end()
