"""A batch of uncommitted changes, and helpers that combine it with the file's content for reads.

A batch maps each bucket to its changes: a key to its new value, or to None if the key was deleted. `overlay` and
`merge` apply such changes to pairs read from the file.
"""

from bisect import bisect_left
from itertools import islice

from quorate.storage.schema import KEY

Changes = dict[bytes, bytes | None]


class Batch:
    """Changes by bucket. `revisions` are those of the bucket `key`; they mostly come in ascending order."""

    def __init__(self) -> None:
        self.revisions: Changes = {}
        self.buckets: dict[bytes, Changes] = {KEY: self.revisions}
        self.created: list[bytes] = []
        # Each bucket's sorted keys. Keys are never removed from a batch, so the list is current if its length matches.
        self._sorted: dict[bytes, list[bytes]] = {}

    def changes(self, bucket: bytes) -> Changes:
        """Return a bucket's changes, which the caller may add to."""
        found = self.buckets.get(bucket)
        if found is None:
            found = self.buckets[bucket] = {}
        return found

    def sorted_keys(self, bucket: bytes) -> list[bytes]:
        """Return a bucket's changed keys in order. The caller must not modify the list."""
        changes = self.buckets.get(bucket)
        if not changes:
            return []
        keys = self._sorted.get(bucket, [])
        if len(keys) != len(changes):
            new = list(islice(reversed(changes), len(changes) - len(keys)))
            place = bisect_left(keys, min(new))
            keys[place:] = sorted(keys[place:] + new)
            self._sorted[bucket] = keys
        return keys

    def shrink(self, limit: int) -> bool:
        """Free `limit` revisions of a discarded batch. Return False when only a few are left."""
        self._sorted.clear()
        revisions = self.revisions
        if len(revisions) <= limit:
            return False
        for _ in range(limit):
            revisions.popitem()
        return True


def first_beyond(batches: list[Batch], bucket: bytes, start: bytes, end: bytes, limit: int) -> bytes:
    """Return a bound, at most `end`, such that no batch has more than `limit` changes in [start, bound)."""
    for batch in batches:
        keys = batch.sorted_keys(bucket)
        place = bisect_left(keys, start) + limit
        if place < len(keys) and (not end or keys[place] < end):
            end = keys[place]
    return end


def overlay(batches: list[Batch], bucket: bytes, start: bytes, end: bytes) -> Changes:
    """Return the changes with start <= key < end (b"": no end). Later batches override earlier ones."""
    found: Changes = {}
    for batch in batches:
        keys = batch.sorted_keys(bucket)
        if not keys:
            continue
        low = bisect_left(keys, start) if start else 0
        high = bisect_left(keys, end) if end else len(keys)
        changes = batch.buckets[bucket]
        for key in keys[low:high]:
            found[key] = changes[key]
    return found


def merge(rows: list[tuple[bytes, bytes]], changes: Changes) -> list[tuple[bytes, bytes]]:
    """Return `rows` with the changes applied, in ascending order."""
    merged = [row for row in rows if row[0] not in changes]
    for key, value in changes.items():
        if value is not None:
            merged.append((key, value))
    merged.sort()
    return merged
