"""Tests that a watcher group finds the same watchers for a key as a linear search, without checking every watcher."""

import random
from typing import Any

import pytest

from quorate.mvcc.watch.group import WatcherGroup, prefix_end
from quorate.mvcc.watch.watcher import FROM_KEY, ONE_KEY, Watcher
from quorate.sched.thresholds import thresholds
from tests.unit.mvcc.model import in_range

WATCHER_COUNT = 3000
MAX_OPERATIONS = 200


class CountingKey(bytes):
    """A key that counts comparisons and slicing operations."""

    times = 0

    def __lt__(self, other: bytes) -> bool:
        CountingKey.times += 1
        return super().__lt__(other)

    def __gt__(self, other: bytes) -> bool:
        CountingKey.times += 1
        return super().__gt__(other)

    def __getitem__(self, place: Any) -> Any:
        CountingKey.times += 1
        return super().__getitem__(place)


def watcher(serial: int, key: bytes, end: bytes) -> Watcher:
    return Watcher(serial, 1, 0, key, end, 0, [], serial % 2 == 0)


def random_key(rng: random.Random) -> bytes:
    stem = b"a" * thresholds().watch_prefix_length if rng.random() < 0.3 else b""
    return stem + bytes(rng.choices(b"ab\x9e\xff", k=rng.randint(1, 4)))


def random_range(rng: random.Random) -> tuple[bytes, bytes]:
    key, other = random_key(rng), random_key(rng)
    shapes = [ONE_KEY, FROM_KEY, prefix_end(key)]
    if key != other:
        shapes += [max(key, other)] * 3
    end = rng.choice(shapes)
    return (min(key, other), end) if end == max(key, other) else (key, end)


@pytest.mark.parametrize("seed", range(6))
def test_group_matches_the_same_watchers_as_a_linear_search(seed: int) -> None:
    rng = random.Random(seed)
    group = WatcherGroup()
    members: list[Watcher] = []
    for serial in range(900):
        if members and rng.random() < (0.3 if serial < 500 else 0.8):
            group.remove(members.pop(rng.randrange(len(members))))
        else:
            members.append(watcher(serial, *random_range(rng)))
            group.add(members[-1])
        key = random_key(rng)
        found = [one.serial for one in group.match(key)]
        assert sorted(found) == [one.serial for one in members if in_range(key, one.key, one.end)]
        assert group.size == len(members)
    assert group.members() == members
    for member in members:
        group.remove(member)
    assert group.members() == []


@pytest.mark.parametrize("order", ["ascending", "descending", "random"])
@pytest.mark.parametrize("open_end", [False, True])
def test_watcher_group_operations_need_few_key_comparisons_with_many_range_watchers(order: str, open_end: bool) -> None:
    group = WatcherGroup()
    numbers = list(range(WATCHER_COUNT))
    if order == "descending":
        numbers.reverse()
    elif order == "random":
        random.Random(1).shuffle(numbers)
    members = [
        watcher(number, CountingKey(b"k%05d" % number), FROM_KEY if open_end else CountingKey(b"k%05d~~" % number))
        for number in numbers
    ]
    for member in members:
        group.add(member)
    for member in members[: WATCHER_COUNT // 3]:
        group.remove(member)
    one = watcher(WATCHER_COUNT, CountingKey(b"k01000"), CountingKey(b"k01000~"))
    CountingKey.times = 0
    group.add(one)
    assert group.match(CountingKey(b"a")) == []
    group.remove(one)
    assert CountingKey.times < MAX_OPERATIONS


def test_finding_watchers_of_a_long_key_is_fast_despite_many_watched_prefix_lengths() -> None:
    group = WatcherGroup()
    for length in range(1, WATCHER_COUNT):
        group.add(watcher(length, CountingKey(b"b" * length), CountingKey(b"b" * (length - 1) + b"c")))
    CountingKey.times = 0
    assert group.match(CountingKey(b"a" * WATCHER_COUNT)) == []
    assert CountingKey.times < MAX_OPERATIONS
    assert len(group.match(b"b" * 1000 + b"a")) == 1000
