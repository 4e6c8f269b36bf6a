"""Tests for the containers that hold many keys without one huge dictionary or long garbage collection pauses."""

import gc
import random
import sys

import pytest

from quorate.mvcc.key_index import KeyIndex
from quorate.mvcc.key_map import KeyMap, KeySet
from quorate.mvcc.untracked import untracked
from quorate.sched.thresholds import thresholds


def test_key_map_agrees_with_a_dict() -> None:
    rng = random.Random(1)
    actual: KeyMap[int] = KeyMap()
    reference: dict[bytes, int] = {}
    for number in range(5_000):
        key = b"%d" % rng.randrange(2_000)
        assert actual.get(key) == reference.get(key)
        if rng.random() < 0.7:
            actual.shard(key)[key] = reference[key] = number
        else:
            assert actual.shard(key).pop(key, None) == reference.pop(key, None)
    assert {key: actual[key] for key in actual} == reference
    popped = actual.pop_some(700)
    assert (len(popped), len(actual)) == (700, len(reference) - 700)
    assert dict(popped + actual.pop_some(5_000)) == reference
    assert not actual


def test_key_set_matches_a_builtin_set_before_and_after_it_splits_into_shards() -> None:
    rng = random.Random(1)
    actual, reference = KeySet(), set[bytes]()
    assert not actual
    for _ in range(3 * thresholds().key_set_split_keys):
        key = b"%d" % rng.randrange(2 * thresholds().key_set_split_keys)
        assert (key in actual) == (key in reference)
        for each in (actual, reference):
            (each.discard if key.endswith(b"7") and key in each else each.add)(key)
    assert len(actual) == len(reference) > thresholds().key_set_split_keys
    assert sorted(actual) == sorted(reference)
    assert max(map(len, actual._shards)) < len(reference) // 100


def test_keys_with_a_common_prefix_and_suffix_spread_over_the_shards() -> None:
    keys = [b"/registry/pods/%06d/status" % number for number in range(20_000)]
    actual: KeyMap[int] = KeyMap()
    for key in keys:
        actual.shard(key)[key] = 1
    assert max(len(actual.shard(key)) for key in keys) < len(keys) // 100


def test_container_hidden_from_garbage_collector_still_frees_its_elements() -> None:
    key = bytes(100)
    before = sys.getrefcount(key)
    containers = [untracked([key]), untracked({key}), untracked(untracked({key: key}))]
    assert not any(map(gc.is_tracked, containers))
    del containers
    assert sys.getrefcount(key) == before


@pytest.mark.tier("ci")
def test_the_garbage_collector_visits_few_of_the_sorted_keys() -> None:
    keys = [b"gc-%05d" % (number * 7919 % 20_000) for number in range(20_000)]
    index = KeyIndex()
    for number, key in enumerate(keys[:10_000]):
        index.load(key, number + 2, 0, False, number + 2, 1)
    index.finish_loading(10_001)
    for number, key in enumerate(keys[10_000:]):
        index.put(key, number + 10_002, 0)
    index.tombstones(sorted(keys[::2]), 30_000, 0)
    ids = set(map(id, keys))
    lists = [each for each in gc.get_objects() if type(each) is list and each is not keys]
    # A slice, because another thread may empty one of its lists at any time.
    assert sum(len(each) for each in lists for last in each[-1:] if id(last) in ids) < 2_000


def test_loading_a_large_index_separates_live_and_deleted_keys() -> None:
    keys = [b"%05d" % number for number in range(thresholds().load_run_keys + 10)]
    index = KeyIndex()
    for number, key in enumerate(keys):
        index.load(key, number + 2, 0, False, number + 2, 1)
    index.load(keys[0], 50_000, 0, True, 0, 0)
    index.load(keys[-1], 50_001, 0, True, 0, 0)
    index.load(keys[0], 50_002, 0, False, 50_002, 1)
    index.finish_loading(50_002)
    assert (index.live.page(b"", b"", 0), index.dead.page(b"", b"", 0)) == (keys[:-1], keys[-1:])
