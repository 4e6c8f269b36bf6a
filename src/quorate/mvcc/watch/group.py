"""Finds the watchers of a key, for the watch hub.

Watchers are indexed by the shape of their range. Looking up a key costs:
    one key                    a dictionary                              O(1)
    a short prefix [p, p + 1)  a dictionary for each length of p in use  O(lengths in use), at most 64
    any other range            a `RangeTree`                             O(log n), and as much for each match
Watchers of the same range share one entry. Matches have a fixed order: by index as listed above, and within an entry in
the order in which the watchers were added.
"""

from __future__ import annotations

from bisect import insort

from quorate.mvcc.watch.range_tree import RangeTree
from quorate.mvcc.watch.watcher import FROM_KEY, ONE_KEY, Watcher
from quorate.sched.thresholds import thresholds

"""Longer prefixes are ranges like any other: each length costs a lookup for each key that changes."""


def prefix_end(prefix: bytes) -> bytes:
    """Return the end of the range of all keys with that prefix; b"\\0" when there is no key above them."""
    stem = prefix.rstrip(b"\xff")
    if not stem:
        return FROM_KEY
    return stem[:-1] + bytes((stem[-1] + 1,))


_Place = dict[int, Watcher]


def _serial(watcher: Watcher) -> int:
    return watcher.serial


def _is_short_prefix(watcher: Watcher) -> bool:
    return (
        len(watcher.key) <= thresholds().watch_prefix_length
        and watcher.end != FROM_KEY
        and watcher.end == prefix_end(watcher.key)
    )


class WatcherGroup:
    """A set of watchers that can be searched by key."""

    def __init__(self) -> None:
        self.size = 0
        self._keys: dict[bytes, _Place] = {}
        self._prefixes: dict[int, dict[bytes, _Place]] = {}
        self._lengths: list[int] = []  # of _prefixes, ascending
        self._ranges = RangeTree()

    def add(self, watcher: Watcher) -> None:
        """Add a watcher that is not in the group."""
        self.size += 1
        key = watcher.key
        if watcher.end == ONE_KEY:
            self._join(self._keys, key, watcher)
        elif _is_short_prefix(watcher):
            places = self._prefixes.get(len(key))
            if places is None:
                places = {}
                self._prefixes[len(key)] = places
                insort(self._lengths, len(key))
            self._join(places, key, watcher)
        else:
            self._ranges.add(watcher)

    def remove(self, watcher: Watcher) -> None:
        """Remove a watcher that is in the group."""
        self.size -= 1
        key = watcher.key
        if watcher.end == ONE_KEY:
            self._leave(self._keys, key, watcher)
        elif _is_short_prefix(watcher):
            places = self._prefixes[len(key)]
            self._leave(places, key, watcher)
            if not places:
                del self._prefixes[len(key)]
                self._lengths.remove(len(key))
        else:
            self._ranges.remove(watcher)

    def match(self, key: bytes) -> list[Watcher]:
        """Return the watchers whose range holds the key."""
        found: list[Watcher] = []
        place = self._keys.get(key)
        if place is not None:
            found.extend(place.values())
        for length in self._lengths:
            if length > len(key):
                break
            place = self._prefixes[length].get(key[:length])
            if place is not None:
                found.extend(place.values())
        self._ranges.match(key, found)
        return found

    def members(self) -> list[Watcher]:
        """Return all watchers, in the order in which they were created."""
        found: list[Watcher] = []
        for place in self._keys.values():
            found.extend(place.values())
        for places in self._prefixes.values():
            for place in places.values():
                found.extend(place.values())
        self._ranges.members(found)
        found.sort(key=_serial)
        return found

    def _join(self, places: dict[bytes, _Place], key: bytes, watcher: Watcher) -> None:
        place = places.get(key)
        if place is None:
            places[key] = {watcher.serial: watcher}
        else:
            place[watcher.serial] = watcher

    def _leave(self, places: dict[bytes, _Place], key: bytes, watcher: Watcher) -> None:
        place = places[key]
        del place[watcher.serial]
        if not place:
            del places[key]
