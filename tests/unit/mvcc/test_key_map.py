"""The structures that grow with the number of keys: no large dictionary, and little for the garbage collector."""

from __future__ import annotations

import gc
import random
import sys

from quorate.mvcc.key_index import RUN_KEYS, KeyIndex
from quorate.mvcc.key_map import SPLIT_KEYS, KeyMap, KeySet
from quorate.mvcc.untracked import untracked


def test_key_map_agrees_with_a_dict() -> None:
    dice = random.Random(1)
    fast: KeyMap[int] = KeyMap()
    slow: dict[bytes, int] = {}
    for number in range(5_000):
        key = b"%d" % dice.randrange(2_000)
        assert fast.get(key) == slow.get(key)
        if dice.random() < 0.7:
            fast.shard(key)[key] = slow[key] = number
        else:
            assert fast.shard(key).pop(key, None) == slow.pop(key, None)
    assert {key: fast[key] for key in fast} == slow
    popped = fast.pop_some(700)
    assert (len(popped), len(fast)) == (700, len(slow) - 700)
    assert dict(popped + fast.pop_some(5_000)) == slow
    assert not fast


def test_key_set_agrees_with_a_set_before_and_after_it_splits() -> None:
    dice = random.Random(1)
    fast, slow = KeySet(), set[bytes]()
    assert not fast
    for _ in range(3 * SPLIT_KEYS):
        key = b"%d" % dice.randrange(2 * SPLIT_KEYS)
        assert (key in fast) == (key in slow)
        for each in (fast, slow):
            (each.discard if key.endswith(b"7") and key in each else each.add)(key)
    assert len(fast) == len(slow) > SPLIT_KEYS
    assert sorted(fast) == sorted(slow)
    assert max(map(len, fast._shards)) < len(slow) // 100


def test_keys_with_a_common_prefix_and_suffix_spread_over_the_shards() -> None:
    keys = [b"/registry/pods/%06d/status" % number for number in range(20_000)]
    fast: KeyMap[int] = KeyMap()
    for key in keys:
        fast.shard(key)[key] = 1
    assert max(len(fast.shard(key)) for key in keys) < len(keys) // 100


def test_an_untracked_container_still_frees_its_elements() -> None:
    key = bytes(100)
    before = sys.getrefcount(key)
    containers = [untracked([key]), untracked({key}), untracked(untracked({key: key}))]
    assert not any(map(gc.is_tracked, containers))
    del containers
    assert sys.getrefcount(key) == before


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
    lists = [each for each in gc.get_objects() if type(each) is list and each and each is not keys]
    assert sum(len(each) for each in lists if id(each[-1]) in ids) < 2_000


def test_loading_splits_several_runs_into_live_and_deleted_keys() -> None:
    keys = [b"%05d" % number for number in range(RUN_KEYS + 10)]
    index = KeyIndex()
    for number, key in enumerate(keys):
        index.load(key, number + 2, 0, False, number + 2, 1)
    index.load(keys[0], 50_000, 0, True, 0, 0)
    index.load(keys[-1], 50_001, 0, True, 0, 0)
    index.load(keys[0], 50_002, 0, False, 50_002, 1)
    index.finish_loading(50_002)
    assert (index.live.page(b"", b"", 0), index.dead.page(b"", b"", 0)) == (keys[:-1], keys[-1:])
