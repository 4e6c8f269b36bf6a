"""A mapping from keys that is split into many dictionaries, so that it grows without long pauses.

A dictionary copies all its entries when it is full, which takes 355 ms at 2.8 million keys. Here each key belongs to
one of 251 shards, and only that shard is copied. Python's hash of bytes is salted, so a client cannot choose keys that
all fall into one shard. For the same reason, the order of iteration differs between processes.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Final, Generic, TypeVar

from quorate.mvcc.untracked import untracked

V = TypeVar("V")

SHARDS: Final = 251  # a prime, because each dictionary uses the low bits of the same hash


class KeyMap(Generic[V]):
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
