"""Finding the watchers of a key gives the same result as a linear search, without scanning all watchers."""

from __future__ import annotations

import random
from typing import Any

import pytest

from quorate.mvcc.watch.group import PREFIX_MAX, WatcherGroup, prefix_end
from quorate.mvcc.watch.watcher import FROM_KEY, ONE_KEY, Watcher
from tests.unit.mvcc.model import in_range

MANY = 3000
FEW = 200


class Counted(bytes):
    """A key that counts how often one is compared or cut."""

    times = 0

    def __lt__(self, other: bytes) -> bool:
        Counted.times += 1
        return super().__lt__(other)

    def __gt__(self, other: bytes) -> bool:
        Counted.times += 1
        return super().__gt__(other)

    def __getitem__(self, place: Any) -> Any:
        Counted.times += 1
        return super().__getitem__(place)


def watcher(serial: int, key: bytes, end: bytes) -> Watcher:
    return Watcher(serial, 1, 0, key, end, 0, [], serial % 2 == 0)


def some_key(chance: random.Random) -> bytes:
    stem = b"a" * PREFIX_MAX if chance.random() < 0.3 else b""
    return stem + bytes(chance.choices(b"ab\xff", k=chance.randint(1, 4)))


def some_range(chance: random.Random) -> tuple[bytes, bytes]:
    key, other = some_key(chance), some_key(chance)
    shapes = [ONE_KEY, FROM_KEY, prefix_end(key)]
    if key != other:
        shapes += [max(key, other)] * 3
    end = chance.choice(shapes)
    return (min(key, other), end) if end == max(key, other) else (key, end)


@pytest.mark.parametrize("seed", range(6))
def test_a_group_finds_whom_a_plain_search_finds(seed: int) -> None:
    chance = random.Random(seed)
    group = WatcherGroup()
    members: list[Watcher] = []
    for serial in range(900):
        if members and chance.random() < (0.3 if serial < 500 else 0.8):
            group.remove(members.pop(chance.randrange(len(members))))
        else:
            members.append(watcher(serial, *some_range(chance)))
            group.add(members[-1])
        key = some_key(chance)
        found = [one.serial for one in group.match(key)]
        assert sorted(found) == [one.serial for one in members if in_range(key, one.key, one.end)]
        assert group.size == len(members)
    assert group.members() == members
    for member in members:
        group.remove(member)
    assert group.members() == []


@pytest.mark.parametrize("order", ["ascending", "descending", "random"])
@pytest.mark.parametrize("open_end", [False, True])
def test_a_change_among_many_ranges_costs_little(order: str, open_end: bool) -> None:
    group = WatcherGroup()
    numbers = list(range(MANY))
    if order == "descending":
        numbers.reverse()
    elif order == "random":
        random.Random(1).shuffle(numbers)
    members = [
        watcher(number, Counted(b"k%05d" % number), FROM_KEY if open_end else Counted(b"k%05d~~" % number))
        for number in numbers
    ]
    for member in members:
        group.add(member)
    for member in members[: MANY // 3]:
        group.remove(member)
    one = watcher(MANY, Counted(b"k01000"), Counted(b"k01000~"))
    Counted.times = 0
    group.add(one)
    assert group.match(Counted(b"a")) == []
    group.remove(one)
    assert Counted.times < FEW


def test_many_lengths_of_prefixes_cost_a_long_key_little() -> None:
    group = WatcherGroup()
    for length in range(1, MANY):
        group.add(watcher(length, Counted(b"b" * length), Counted(b"b" * (length - 1) + b"c")))
    Counted.times = 0
    assert group.match(Counted(b"a" * MANY)) == []
    assert Counted.times < FEW
    assert len(group.match(b"b" * 1000 + b"a")) == 1000
