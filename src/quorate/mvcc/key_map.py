"""A mapping and a set of keys that are split into shards, so that they grow without long pauses.

A dictionary copies all its entries when it is full, which takes 355 ms at 2.8 million keys. Here each key belongs to
one of 1,021 shards, and only that shard is copied. Python's hash of bytes is salted, so a client cannot choose keys
that all fall into one shard. For the same reason, the order of iteration differs between processes.
"""

from collections.abc import Iterator
from itertools import chain
from typing import Final

from mypy_extensions import mypyc_attr

from quorate.mvcc.untracked import untracked
from quorate.sched.thresholds import thresholds

SHARDS: Final = 1021  # a prime, because each dictionary uses the low bits of the same hash


class KeyMap[V]:
    """Values by key. A value is never None and never refers to the map."""

    def __init__(self) -> None:
        self._shards: list[dict[bytes, V]] = [untracked({}) for _ in range(SHARDS)]

    def shard(self, key: bytes) -> dict[bytes, V]:
        """Return the dictionary that holds the key, or would hold it. Changes are made through it."""
        return self._shards[hash(key) % SHARDS]

    def get(self, key: bytes) -> V | None:
        """Return the key's value, None if there is none."""
        return self._shards[hash(key) % SHARDS].get(key)

    def pop_some(self, limit: int) -> list[tuple[bytes, V]]:
        """Remove and return any `limit` entries, or all if there are fewer."""
        popped: list[tuple[bytes, V]] = []
        for shard in self._shards:
            while shard and len(popped) < limit:
                popped.append(shard.popitem())
        return popped

    def __getitem__(self, key: bytes) -> V:
        return self.shard(key)[key]

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(self._shards)

    def __len__(self) -> int:
        return sum([len(shard) for shard in self._shards])


def _new_set() -> set[bytes]:
    return untracked(set())


@mypyc_attr(acyclic=True)
class KeySet:
    """A set of keys. It has one shard until it reaches `key_set_split_keys`, because there may be many small sets."""

    def __init__(self) -> None:
        self._shards: list[set[bytes]] = untracked([_new_set()])

    def add(self, key: bytes) -> None:
        """Add a key if it is absent."""
        shard = self._shard(key)
        shard.add(key)
        if len(self._shards) == 1 and len(shard) == thresholds().key_set_split_keys:
            self._shards = [_new_set() for _ in range(SHARDS)]
            for each in shard:
                self._shard(each).add(each)

    def discard(self, key: bytes) -> None:
        """Remove a key if it is present."""
        self._shard(key).discard(key)

    def _shard(self, key: bytes) -> set[bytes]:
        shards = self._shards
        return shards[0] if len(shards) == 1 else shards[hash(key) % SHARDS]

    def __bool__(self) -> bool:
        return any(self._shards)

    def __contains__(self, key: object) -> bool:
        return isinstance(key, bytes) and key in self._shard(key)

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(self._shards)

    def __len__(self) -> int:
        return sum([len(shard) for shard in self._shards])
