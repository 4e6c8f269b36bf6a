"""Tests that the key index, its sorted key list and the value cache match simple models and stay efficient."""

import random
import tracemalloc
from bisect import bisect_left

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.mvcc import key_index
from quorate.mvcc.key_count_log import KeyCountLog
from quorate.mvcc.key_index import KeyIndex
from quorate.mvcc.sorted_keys import SortedKeys
from quorate.mvcc.value_cache import ENTRY_OVERHEAD, ValueCache
from quorate.sched.thresholds import thresholds

NAME = st.binary(min_size=1, max_size=2)


def compare(actual: SortedKeys, reference: list[bytes], start: bytes, end: bytes, limit: int) -> None:
    low = bisect_left(reference, start)
    high = bisect_left(reference, end) if end else len(reference)
    inside = reference[low : max(low, high)]
    assert actual.length == len(reference)
    assert actual.rank(start) == low
    assert actual.count(start, end) == len(inside)
    assert actual.page(start, end, limit) == (inside[:limit] if limit > 0 else inside)


@pytest.mark.tier("ci")
@settings(derandomize=True, deadline=None)
@given(st.sets(NAME, max_size=300), st.lists(st.tuples(NAME, NAME, st.one_of(st.just(b""), NAME), st.integers(-1, 40))))
def test_sorted_keys_and_a_sorted_list_agree(initial: set[bytes], steps: list[tuple[bytes, bytes, bytes, int]]) -> None:
    actual = SortedKeys()
    reference = sorted(initial)
    actual.load(reference)
    reference = list(reference)
    for key, start, end, limit in steps:
        place = bisect_left(reference, key)
        if place < len(reference) and reference[place] == key:
            actual.remove(key)
            del reference[place]
        else:
            actual.add(key)
            reference.insert(place, key)
        compare(actual, reference, start, end, limit)


@pytest.mark.parametrize("seed", range(8))
def test_bulk_add_and_remove_match_a_sorted_list(seed: int) -> None:
    rng = random.Random(seed)
    names = [b"%05d" % number for number in range(10 * thresholds().index_chunk_keys)]
    actual, reference = SortedKeys(), set[bytes]()
    for _ in range(12):
        low, high = sorted(rng.sample(range(len(names)), 2))
        share = rng.choice([0.01, 0.5, 1.0])
        some = [name for name in names[low:high] if rng.random() < share]
        if rng.random() < 0.5:
            actual.add_all([name for name in some if name not in reference])
            reference.update(some)
        else:
            actual.remove_all([name for name in some if name in reference])
            reference.difference_update(some)
        compare(
            actual, sorted(reference), rng.choice(names), rng.choice([b"", rng.choice(names)]), rng.choice([0, 700])
        )
        assert max(map(len, actual._chunks)) <= thresholds().index_chunk_keys
    for name in rng.sample(names, 300):  # single adds and removes must still work after the bulk operations
        (actual.remove if name in reference else actual.add)(name)
        reference ^= {name}
    compare(actual, sorted(reference), b"", b"", 0)


@pytest.mark.parametrize("order", ["ascending", "descending", "mixed"])
def test_sorted_keys_stay_correct_when_chunks_are_split_and_emptied(order: str) -> None:
    keys = [b"%06d" % n for n in range(5 * thresholds().index_chunk_keys)]
    arriving = {"ascending": keys, "descending": keys[::-1], "mixed": keys[::3] + keys[1::3] + keys[2::3]}[order]
    actual = SortedKeys()
    for key in arriving:
        actual.add(key)
    for start, end, limit in ((b"", b"", 0), (b"000900", b"004321", 0), (b"0012345", b"", 2000), (b"9", b"", 0)):
        compare(actual, keys, start, end, limit)
    for key in arriving[: len(keys) * 3 // 4]:
        actual.remove(key)
    left = sorted(arriving[len(keys) * 3 // 4 :])
    compare(actual, left, b"", b"", 0)
    compare(actual, left, b"0021", b"0044", 7)
    for key in left:
        actual.remove(key)
    compare(actual, [], b"", b"", 0)
    actual.add(b"x")
    compare(actual, [b"x"], b"a", b"y", 1)


def test_index_matches_example_in_etcds_key_index_go() -> None:
    """Replay the example from the comment at the top of etcd's key_index.go.

    The example is put(1.0), put(2.0), tombstone(3.0), put(4.0), tombstone(5.0), where 1.0 is a main.sub revision.
    """
    index = KeyIndex()
    assert index.put(b"foo", 1, 0) == (1, 1)
    assert index.put(b"foo", 2, 0) == (1, 2)
    index.tombstone(b"foo", 3, 0)
    assert index.put(b"foo", 4, 0) == (4, 1)
    index.tombstone(b"foo", 5, 0)
    assert [index.at(b"foo", rev) for rev in range(7)] == [(0, 0), (1, 0), (2, 0), (0, 0), (4, 0), (0, 0), (0, 0)]
    after = {2: [2, 3, 4, 5], 3: [3, 4, 5], 4: [4, 5], 5: [5], 6: []}
    for rev, mains in after.items():
        index.compact(b"foo", rev)
        assert [main for main, _, _ in index.revisions(b"foo")] == mains
    assert not index.entries
    assert index.dead.length == 0


def test_key_compacted_to_its_create_revision_is_stored_as_plain_integer() -> None:
    index = KeyIndex()
    index.put(b"a", 2, 0)
    index.tombstone(b"a", 3, 0)
    index.put(b"a", 4, 0)
    assert not isinstance(index.entries[b"a"], int)
    index.compact(b"a", 4)
    assert index.entries[b"a"] == 4
    assert index.put(b"a", 5, 0) == (4, 2)


def test_compacting_a_key_again_does_not_copy_its_history() -> None:
    # A compaction calls `index.compact` once for each old revision of a key, so repeated calls must be cheap.
    index = KeyIndex()
    for main in range(2, 100):
        index.put(b"counter", main, 0)
    index.compact(b"counter", 50)
    entry = index.entries[b"counter"]
    assert isinstance(entry, key_index.KeyRevisions)
    older = entry.older
    index.compact(b"counter", 50)
    assert entry.older is older
    index.compact(b"counter", 60)
    assert entry.older is older
    assert [main for main, _, _ in index.revisions(b"counter")] == list(range(60, 100))


def test_only_the_last_sub_revision_of_a_transaction_is_readable() -> None:
    index = KeyIndex()
    for sub in range(3):
        index.put(b"a", 2, sub)
    assert index.current(b"a") == index.at(b"a", 2) == (2, 2)
    index.put(b"a", 3, 0)
    assert index.at(b"a", 2) == (2, 2)
    index.compact(b"a", 2)
    assert index.revisions(b"a") == [(2, 2, False), (3, 0, False)]


@settings(derandomize=True, deadline=None, max_examples=60)
@given(
    st.lists(st.tuples(NAME, st.booleans()), max_size=60),
    st.tuples(NAME, st.one_of(st.just(b""), NAME)),
    st.tuples(st.integers(1, 9), st.integers(1, 9)),
    st.integers(0, 60),
)
def test_key_counts_at_old_revisions_match_a_full_scan(
    steps: list[tuple[bytes, bool]], bounds: tuple[bytes, bytes], key_count_log: tuple[int, int], compacted: int
) -> None:
    start, end = bounds
    index = KeyIndex()
    index.key_count_log = KeyCountLog(*key_count_log)
    main = 1
    counts = [0, 0]
    for key, put in steps:
        main += 1
        if put:
            index.put(key, main, 0)
        elif index.current(key)[0]:
            index.tombstone(key, main, 0)
        inside = [k for k in index.entries if index.current(k)[0] and k >= start and (not end or k < end)]
        counts.append(len(inside))
    for key in list(index.entries):
        index.compact(key, min(compacted, main))
    for rev in range(max(1, min(compacted, main)), main + 1):
        if rev >= index.key_count_log.since:
            now = index.live.count(start, end)
            assert now - index.key_count_log.net_creates(start, end, rev) == counts[rev]
        assert index.count_at(start, end, rev) == counts[rev]
        whole = index.page_at(start, end, rev, 0)
        assert len(whole) == counts[rev]
        in_parts: list[bytes] = []
        count, at = 0, start
        while at:
            part, at = index.part_at(at, end, rev, *key_count_log)
            assert len(part) <= key_count_log[0]
            in_parts += part
        assert in_parts == whole
        at = start
        while at:
            number, at = index.count_part(at, end, rev, key_count_log[0])
            count += number
        assert count == counts[rev]


class CountingBound(bytes):
    """A range bound that counts how often keys are compared with it."""

    compared = 0

    def __lt__(self, other: bytes) -> bool:
        self.compared += 1
        return bytes(self) < other

    def __le__(self, other: bytes) -> bool:
        self.compared += 1
        return bytes(self) <= other

    def __gt__(self, other: bytes) -> bool:
        self.compared += 1
        return bytes(self) > other

    def __ge__(self, other: bytes) -> bool:
        self.compared += 1
        return bytes(self) >= other


@pytest.mark.tier("ci")
def test_count_at_old_revision_needs_few_comparisons_despite_many_later_writes() -> None:
    index = KeyIndex()
    main = 1
    for number in range(100_000):
        main += 1
        index.put(b"%05d" % (number * 7919 % 100_000), main, 0)
        if number % 5 == 4:
            main += 1
            index.tombstone(b"%05d" % (number * 7919 % 100_000), main, 0)
    for rev in (1, 2, 30_000, main - 10):
        start = CountingBound(b"20000")
        wanted = len(index.page_at(b"20000", b"70000", rev, 0))
        assert index.quick_count_at(start, b"70000", rev) == wanted
        assert start.compared < 6_000


def test_limited_range_at_old_revision_does_not_scan_all_keys() -> None:
    index = KeyIndex()
    for n in range(20_000):
        index.put(b"%05d" % n, 2 + n, 0)
    for n in range(50):
        index.put(b"new%d" % n, 30_000 + n, 0)

    assert len(index.page_at(b"1", b"", 29_000, 500)) == 500
    assert index.count_at(b"0", b"", 29_000) == 20_000
    assert 500 <= index.looked < 1_100


def test_value_cache_keeps_recently_used_records_within_its_size_limit() -> None:
    entry = 100 + 5 + ENTRY_OVERHEAD
    cache = ValueCache(20 * entry)
    for n in range(1000):
        cache.add(b"k%04d" % n, b"%0100d" % n)
        assert cache.get(b"k0000") == b"%0100d" % 0
        assert cache.size() <= 22
    assert cache.get(b"k0999") == b"%0100d" % 999
    assert cache.get(b"k0500") is None
    cache.put(b"k0999", b"new")
    assert cache.get(b"k0999") == b"new"
    cache.drop(b"k0999")
    assert cache.get(b"k0999") is None
    for key in (b"k0000", b"never"):
        cache.drop(key)
    assert cache.get(b"k0000") is None


def test_a_write_adds_no_record_to_the_value_cache() -> None:
    cache = ValueCache(1 << 20)
    cache.put(b"key", b"record")
    assert cache.get(b"key") is None


def test_value_cache_never_returns_a_stale_record() -> None:
    cache = ValueCache(8 * (ENTRY_OVERHEAD + 6))
    current: dict[bytes, bytes] = {}
    for n in range(500):
        key = b"%d" % (n * 7 % 11)
        if n % 5 == 4:
            cache.drop(key)
            current.pop(key, None)
        else:
            current[key] = b"%d" % n
            cache.put(key, current[key])
            if n % 3 and cache.get(key) is None:
                cache.add(key, current[key])
        for known in (b"%d" % m for m in range(11)):
            found = cache.get(known)
            assert found is None or found == current[known]


def test_key_count_log_of_long_keys_uses_bounded_memory() -> None:
    log = KeyIndex().key_count_log
    tracemalloc.start()
    try:
        for number in range(100):
            key = b"%03d" % number + bytes(1_000_000)
            log.add(key, (2 * number + 2) * 2 + 1)
            log.add(key, (2 * number + 3) * 2)
        held, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert held < 40_000_000
    for rev in range(log.since, 202):
        assert log.net_creates(b"", b"", rev) == (0 if rev % 2 else -1)
    assert 0 < log.since < 190


def test_compaction_frees_deleted_keys_and_keeps_the_counts_of_later_revisions() -> None:
    index = KeyIndex()
    index.key_count_log = KeyCountLog(1000, 4)
    tracemalloc.start()
    try:
        keys = [b"%03d" % number + bytes(10_000) for number in range(100)]
        for number, key in enumerate(keys):
            index.put(key, 2 * number + 2, 0)
            index.tombstone(key, 2 * number + 3, 0)
        while keys:
            index.compact(keys.pop(), 190)
        held, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert len(index.entries) == 6
    assert held < 200_000  # of 1 MB
    assert index.key_count_log.since <= 190
    for rev in range(index.key_count_log.since, 202):
        assert index.key_count_log.net_creates(b"", b"", rev) == (0 if rev % 2 else -1)


def test_key_history_preserves_63_bit_revisions_through_puts_and_compactions() -> None:
    rng = random.Random(1)
    index = KeyIndex()
    wanted: list[tuple[int, int, bool]] = []
    for main in sorted({rng.getrandbits(rng.randrange(8, 64)) | 2 for _ in range(400)}):
        sub = rng.getrandbits(rng.choice([0, 8, 63]))
        index.put(b"k", main, sub)
        wanted.append((main, sub, False))
        if rng.random() < 0.05:
            del wanted[: rng.randrange(len(wanted))]
            index.compact(b"k", wanted[0][0])
        assert index.revisions(b"k") == wanted
        some = rng.choice(wanted)
        assert index.at(b"k", some[0]) == some[:2]


def test_compaction_keeps_the_tombstone_of_a_key_that_its_revision_puts_again() -> None:
    for later in ([], [(5, 0, False)]):
        index = KeyIndex()
        index.put(b"k", 2, 0)
        index.tombstone(b"k", 3, 0)
        index.put(b"k", 3, 1)
        for main, sub, _ in later:
            index.put(b"k", main, sub)
        assert [index.keeps(b"k", *each, 3) for each in ((2, 0), (3, 0), (3, 1))] == [False, True, True]
        index.compact(b"k", 3)
        assert index.revisions(b"k") == [(3, 0, True), (3, 1, False), *later]
        index.compact(b"k", 4)
        assert index.revisions(b"k") == [(3, 1, False), *later]
