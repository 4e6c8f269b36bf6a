"""Finds the watchers of a key, for the watch hub.

Watchers are indexed by the shape of their range. Looking up a key costs:
    one key                    a dictionary                              O(1)
    a short prefix [p, p + 1)  a dictionary for each length of p in use  O(lengths in use), at most 64
    any other range            a `RangeTree`                             O(log n), and as much for each match
Watchers of the same range share one entry. Matches have a fixed order: by index as listed above, and within an entry in
the order in which the watchers were added.
"""

from bisect import insort
from typing import Final

from quorate.mvcc.watch.range_tree import RangeTree
from quorate.mvcc.watch.watcher import FROM_KEY, ONE_KEY, Watcher
from quorate.sched.thresholds import thresholds

_BITS: Final = 61  # a number with more bits is slow in compiled code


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
    """Longer prefixes are ranges like any other, because each length costs a check for each key that changes."""
    return (
        len(watcher.key) <= thresholds().watch_prefix_length
        and watcher.end != FROM_KEY
        and watcher.end == prefix_end(watcher.key)
    )


class _Prefixes:
    """The watched prefixes of one length.

    Most prefixes end with a separator, so one byte of a key usually shows that it has none of them.
    """

    def __init__(self, length: int) -> None:
        self.length = length
        self.places: dict[bytes, _Place] = {}
        self.last_bytes = 0  # a Bloom filter of the last bytes of current and former prefixes


def _length(prefixes: _Prefixes) -> int:
    return prefixes.length


class WatcherGroup:
    """A set of watchers that can be searched by key."""

    def __init__(self) -> None:
        self.size = 0
        self._keys: dict[bytes, _Place] = {}
        self._prefixes: dict[int, _Prefixes] = {}  # by length
        self._ascending: list[_Prefixes] = []
        self._ranges = RangeTree()

    def add(self, watcher: Watcher) -> None:
        """Add a watcher that is not in the group."""
        self.size += 1
        key = watcher.key
        if watcher.end == ONE_KEY:
            self._join(self._keys, key, watcher)
        elif _is_short_prefix(watcher):
            prefixes = self._prefixes.get(len(key))
            if prefixes is None:
                prefixes = self._prefixes[len(key)] = _Prefixes(len(key))
                insort(self._ascending, prefixes, key=_length)
            prefixes.last_bytes |= 1 << key[-1] % _BITS
            self._join(prefixes.places, key, watcher)
        else:
            self._ranges.add(watcher)

    def remove(self, watcher: Watcher) -> None:
        """Remove a watcher that is in the group."""
        self.size -= 1
        key = watcher.key
        if watcher.end == ONE_KEY:
            self._leave(self._keys, key, watcher)
        elif _is_short_prefix(watcher):
            prefixes = self._prefixes[len(key)]
            self._leave(prefixes.places, key, watcher)
            if not prefixes.places:
                del self._prefixes[len(key)]
                self._ascending.remove(prefixes)
        else:
            self._ranges.remove(watcher)

    def match(self, key: bytes) -> list[Watcher]:
        """Return the watchers whose range holds the key."""
        found: list[Watcher] = []
        place = self._keys.get(key)
        if place is not None:
            found.extend(place.values())
        for prefixes in self._ascending:
            length = prefixes.length
            if length > len(key):
                break
            if prefixes.last_bytes >> key[length - 1] % _BITS & 1:
                place = prefixes.places.get(key[:length])
                if place is not None:
                    for watcher in place.values():  # compiled, this is faster than `extend` for a few
                        found.append(watcher)
        self._ranges.match(key, found)
        return found

    def members(self) -> list[Watcher]:
        """Return all watchers, in the order in which they were created."""
        found: list[Watcher] = []
        for place in self._keys.values():
            found.extend(place.values())
        for prefixes in self._ascending:
            for place in prefixes.places.values():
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
