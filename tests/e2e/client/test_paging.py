"""Pages return every key once and in order, however the ranges are split, and cost the server little."""

import random
from bisect import bisect_left

import pytest

from quorate.client.paging import SPLITS, Pages
from quorate.proto import rpc_pb2 as pb


def read(keys: list[bytes], start: bytes, end: bytes, most: int) -> tuple[list[bytes], list[int]]:
    """Return the keys that the pages hold, and how many keys the server has counted for each page."""
    pages, found, counts = Pages([(start, end)], 0, most), [], []
    while pages.rest:
        request = pages.request(pb.RangeRequest())
        low = bisect_left(keys, request.key)
        high = len(keys) if request.range_end == b"\0" else bisect_left(keys, request.range_end)
        kvs = [{"key": key} for key in keys[low : min(high, low + request.limit)]]
        page = pb.RangeResponse(header={"revision": 5}, kvs=kvs, more=high - low > request.limit, count=high - low)
        found += [each.key for each in pages.take(page)]
        counts.append(page.count)
    return found, counts


@pytest.mark.parametrize("seed", range(20))
def test_pages_equal_one_range(seed: int) -> None:
    rng = random.Random(seed)
    keys = sorted({bytes(rng.choices(b"\0ab\xff", k=rng.randrange(1, 8))) for _ in range(600)})
    start, end = rng.choice(keys[:50]), rng.choice([b"\0", *keys[-50:]])
    expected = [key for key in keys if start <= key and (end == b"\0" or key < end)]
    assert read(keys, start, end, rng.choice([1, 2, 7, 1000]))[0] == expected


def test_server_counts_each_key_only_a_few_times() -> None:
    keys = [b"k/%05d" % number for number in range(20_000)]
    assert sum(read(keys, b"k/", b"k0", 20)[1]) < 25 * len(keys)  # 500 times without splitting


def test_long_shared_prefix_adds_a_bounded_number_of_requests() -> None:
    keys = [b"k" * 3000 + b"%03d" % number for number in range(300)]
    assert read(keys, b"k", b"l", 5)[1].count(0) < 2 * SPLITS


def test_pages_of_one_long_key_cost_about_one_request_each() -> None:
    keys = sorted(b"/jobs/%064x/status" % random.Random(number).getrandbits(256) for number in range(300))
    assert len(read(keys, b"/jobs/", b"/jobs0", 1)[1]) < 2 * len(keys)
