"""The cases of the anchor, the listing lag and the snapshot limit that the archive's model does not reach."""

from __future__ import annotations

import io
import math
import random

import pytest

from quorate.ops.backup.agent import listing_lag
from quorate.ops.backup.agent.anchor import AnchoredStore
from quorate.ops.backup.agent.snapshot_limit import SnapshotLimit
from quorate.ops.backup.errors import ReplacedError, StoreError
from tests.support.fakes.store import MemoryStore


@pytest.fixture
def bucket():
    store = MemoryStore()
    store.page_size = 1000
    return store


def test_bucket_that_cannot_be_read_gets_uploads_but_no_deletions(bucket):
    def deny(_name):
        raise StoreError("access denied")

    store, bucket.read = AnchoredStore(bucket, "h/heads/1"), deny
    store.put("h/heads/2", io.BytesIO())
    with pytest.raises(StoreError, match="denied"):
        store.delete(["h/heads/2"])
    assert (list(bucket.objects), store.anchor) == (["h/heads/2"], "h/heads/1")


def test_locked_bucket_in_the_archives_place_gets_only_one_object(bucket):
    store, bucket.locked_s = AnchoredStore(bucket, "h/heads/1"), 60
    for name in ("h/heads/2", "h/heads/3"):
        with pytest.raises(ReplacedError, match="h/heads/1 is missing"):
            store.put(name, io.BytesIO())
    assert list(bucket.objects) == ["h/heads/2"]


def test_object_that_is_never_listed_is_an_error_and_a_deleted_one_is_not(bucket, monkeypatch):
    monkeypatch.setattr(listing_lag, "LAG_MAX_S", 0)
    bucket.lag_s = lambda: math.inf
    bucket.add("h/changes/2", b"")
    listing_lag.wait_until_listed(bucket, ["h/changes/1"])
    with pytest.raises(StoreError, match="has not listed h/changes/2"):
        listing_lag.wait_until_listed(bucket, ["h/changes/1", "h/changes/2"])


@pytest.mark.parametrize("seed", range(5))
def test_snapshot_limit_allows_three_uploads_and_then_one_every_five_minutes(seed):
    rng, limit, now_s, counted = random.Random(seed), SnapshotLimit(), 0, []
    for _ in range(300):
        now_s += rng.choice([0, 1, 1, 30, 30, 700])
        is_allowed = all(len(counted) - at < 3 + (now_s - each) // 300 for at, each in enumerate(counted))
        assert (limit.wait_s("gap", now_s) == 0) == is_allowed
        assert limit.wait_s("auth", now_s) == 0
        if is_allowed:
            limit.take("gap", now_s)
            if rng.random() < 0.2:
                limit.refund("gap")
            else:
                counted.append(now_s)
