"""Count keys and bytes under each prefix, as `du` does for directories. A level is a prefix that ends with a slash.

Quorate members keep these counts, including each level's history, and serve them through quorate.Insight. With upstream
etcd, all keys are read page by page at one revision. History is then known only for the whole database, as the size in
use minus the live keys. Members do not count single keys, so the largest keys outside the levels are always read.
A backup has the history of each key.
"""

import asyncio
import time
from bisect import insort
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import batched

from quorate.client.aio import Client
from quorate.client.errors import EtcdError
from quorate.client.paging import Ranges
from quorate.client.ranges import prefix_end, span
from quorate.errors import DEADLINE_EXCEEDED, PERMISSION_DENIED, RESOURCE_EXHAUSTED, UNIMPLEMENTED
from quorate.ops.keys.indexed import IndexedClient
from quorate.ops.keys.paging import MOST, Pager
from quorate.proto import LEVEL_NAME_MAX, insight_pb2, rpc_pb2

LEVELS_MAX = 100_000  # levels tracked separately; keys under further levels count toward their parent
# In a database this small no page can be too large, so pages may have more keys.
SMALL_BYTES, MOST_OF_SMALL = 100_000_000, 10_000
DOMINANT_SHARE = 0.95  # a level with this share of all bytes is replaced by its children
DOMINANT_LEVELS = 2  # the usual number of such levels: "/" and "/registry/" in Kubernetes
NAMED_KEYS = 5  # how many of the keys outside the levels are named
SEARCH_KEYS, SEARCH_BYTES = 100_000, 128 << 20  # the search for them ends after reading this much
DEPTH_MAX = 2**31 - 1  # the largest depth that a request can carry
COUNT_TIMEOUT_S = 600.0  # the member may have to read its whole database
_NO_COUNTS = (UNIMPLEMENTED, RESOURCE_EXHAUSTED, PERMISSION_DENIED)  # upstream etcd, too deep, or not permitted
_TOO_LARGE = (DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED)  # errors that can mean that a page was too large


@dataclass
class Level:
    """The totals of all keys that share a prefix ending with a slash."""

    name: bytes
    keys: int = 0
    size: int = 0  # bytes of keys and values
    history: int = 0  # bytes of old revisions that are not compacted yet
    largest: int = 0  # bytes of the largest value
    below: dict[bytes, Level] = field(default_factory=dict)

    @property
    def whole(self) -> int:
        """Bytes including history."""
        return self.size + self.history

    def without(self, parts: list[Level]) -> Level:
        """Return the totals of the keys that are in none of these levels."""
        return Level(
            self.name,
            self.keys - sum(each.keys for each in parts),
            self.size - sum(each.size for each in parts),
            self.history - sum(each.history for each in parts),
        )

    def own(self) -> Level:
        """Return the totals of the keys that are in no child level."""
        return self.without(list(self.below.values()))

    def sorted(self) -> list[Level]:
        """Return the child levels, largest first."""
        return _sorted(self.below.values())


class Usage:
    """The space used by the keys under a prefix, as a tree of levels."""

    def __init__(self, prefix: bytes) -> None:
        self._prefix = prefix
        self.top = Level(prefix)
        self.expected = 0  # the total number of keys, once known
        self.has_history = False  # whether history is known per level
        self.in_use = 0  # size in use of the whole database; set if history is not known per level
        self.searched = 0  # how many keys outside the levels were read
        self._largest: list[tuple[int, bytes]] = []  # of those keys: the negative size, and the key
        self._rewritten = (0, b"", 0)  # of those keys: the estimated bytes of old versions, the key, its version
        self._histories: list[tuple[int, bytes, int]] = []  # the largest: negative bytes, the key, its old records
        self._levels = 1
        self._deepest = 0  # the most slashes in a level's name

    def add(self, key: bytes, value_bytes: int, history: int = 0, records: int = 0) -> None:
        """Count a key, which is deleted if `value_bytes` is negative, and the bytes and records of its history."""
        level, at = self.top, len(self._prefix)
        exists = value_bytes >= 0
        size = len(key) + value_bytes if exists else 0
        if history:
            insort(self._histories, (-history, key, records))
            del self._histories[NAMED_KEYS:]
        while True:
            level.keys += exists
            level.size += size
            level.history += history
            level.largest = max(level.largest, value_bytes)
            at = key.find(b"/", at, LEVEL_NAME_MAX) + 1
            if at == 0:
                if level is self.top and exists:
                    self.rank(key, value_bytes)
                return
            name = key[:at]
            if name not in level.below:
                if self._levels >= LEVELS_MAX:
                    return
                self._levels += 1
                level.below[name] = Level(name)
            level = level.below[name]

    def rank(self, key: bytes, value_bytes: int, version: int = 1) -> None:
        """Consider a key that is in no child level for `largest_keys` and `most_rewritten`."""
        self._rewritten = max(self._rewritten, ((len(key) + value_bytes) * (version - 1), key, version))
        self.searched += 1
        insort(self._largest, (-len(key) - value_bytes, key))
        del self._largest[NAMED_KEYS:]

    def keys_to_search(self) -> int:
        """Return how many keys are in no child level, or 0 if they take too little space to be named."""
        own = self.top.own()
        return own.keys if own.whole >= (1 - DOMINANT_SHARE) * self.top.whole else 0

    def largest_keys(self) -> list[tuple[bytes, int]]:
        """Return the largest keys that are in no child level, each with the bytes of the key and its value."""
        return [(key, -size) for size, key in self._largest] if self.keys_to_search() else []

    def most_history(self) -> list[tuple[bytes, int, int]]:
        """Return the keys with the most history, each with its bytes and records. Only a backup has them."""
        return [(key, -size, records) for size, key, records in self._histories]

    def most_rewritten(self) -> tuple[bytes, int] | None:
        """If the keys in no child level are mostly history, return a key that can explain it, and its version."""
        own, (size, key, version) = self.top.own(), self._rewritten
        return (key, version) if own.size < own.history <= 2 * size else None

    def rows(self, depth: int) -> Iterator[Level]:
        """Yield the levels down to `depth`, largest first, each followed by its children."""
        first = self.parted()
        yield from _below(first, depth) if first else [self.top]

    def fill(self, levels: Iterable[insight_pb2.Level]) -> None:
        """Load the counts that a member reported for the level that contains the prefix. Parents precede their
        children.
        """
        name = self.top.name
        known = {
            each.name: Level(each.name, each.keys, each.size, each.history, each.largest)
            for each in levels
            if each.name.startswith(name)
        }
        self.top = top = known.get(name) or Level(name)
        for level in known.values():
            if level is not top:
                known.get(level.name[: level.name.rfind(b"/", 0, -1) + 1], top).below[level.name] = level
        if name not in known:
            for level in top.below.values():
                top.keys += level.keys
                top.size += level.size
                top.history += level.history
                top.largest = max(top.largest, level.largest)
        self.expected = top.keys
        self.has_history = bool(known)
        self._deepest = max([each.count(b"/") for each in known], default=0)

    def gaps(self) -> Ranges:
        """Return the key ranges that no child level covers."""
        start, end = span(self.top.name, None, prefix=True)
        found = []
        for name in sorted(self.top.below):
            found.append((start, name))
            start = prefix_end(name)
        return [*found, (start, end)]

    def lacks(self, depth: int) -> bool:
        """Return whether showing `depth` levels needs deeper levels than `fill` received, if any exist."""
        first = self.parted()
        if first and first[0].whole > DOMINANT_SHARE * self.top.whole:  # it would be replaced by its children
            depth += 1
        return any(level.name.count(b"/") + depth - 1 > self._deepest for level in first)

    def parted(self) -> list[Level]:
        """Return the first levels to show, largest first. A level whose children hold nearly everything is replaced by
        them.
        """
        found = self.top.sorted()
        while found and sum(each.whole for each in found[0].below.values()) > DOMINANT_SHARE * self.top.whole:
            found = _sorted([*found[0].below.values(), *found[1:]])
        return found


async def measure(
    client: Client, usage: Usage, depth: int, *, gentle: bool = False, advance: Callable[[], None] | None = None
) -> None:
    """Fill an empty `usage` to at least `depth` levels. Raises EtcdError.

    If keys must be read in pages, `advance` is called after each page, and `usage` has the totals so far. `gentle`
    pauses after each page for as long as the page took.
    """
    if isinstance(client, IndexedClient):
        await _from_index(client, usage)
        return
    status = await client.status()  # fail fast if the member is down, instead of waiting COUNT_TIMEOUT_S
    try:
        await _ask(client, usage, depth)
    except EtcdError as error:
        if not usage.has_history and error.code not in _NO_COUNTS:  # with history, only deeper levels are missing
            raise
    name = usage.top.name
    most = MOST_OF_SMALL if 0 < status.dbSizeInUse <= SMALL_BYTES else MOST
    if usage.has_history and name[-1:] in (b"", b"/"):
        with suppress(EtcdError):  # the totals are complete, and `searched` shows how far the search got
            await _search(client, usage, most, gentle)
        return
    start, end = span(name, None, prefix=True)
    usage.expected = (await client.range(start, end, count_only=True, serializable=True)).count
    if usage.top.keys < usage.expected:
        async for page in _pages(client, usage.gaps(), most, gentle):
            for pair in page.kvs:
                usage.add(pair.key, len(pair.value))
            if advance is not None:
                advance()
    if not name:
        usage.in_use = status.dbSizeInUse


async def _from_index(client: IndexedClient, usage: Usage) -> None:
    usage.has_history = True
    for rows in batched(client.sizes(usage.top.name), MOST_OF_SMALL, strict=False):
        for row in rows:
            usage.add(*row)
        await asyncio.sleep(0)  # the console serves other requests meanwhile
    usage.expected = usage.top.keys


async def _ask(client: Client, usage: Usage, depth: int) -> None:
    """Fetch the counts from a Quorate member."""
    around = usage.top.name[: usage.top.name.rfind(b"/") + 1]
    asked, received = min(depth + DOMINANT_LEVELS, DEPTH_MAX), 0
    while True:
        levels = (await client.space(around, depth=asked, timeout_s=COUNT_TIMEOUT_S)).levels
        usage.fill(levels)
        if len(levels) == received or asked == DEPTH_MAX or not usage.lacks(depth):
            return
        asked, received = min(2 * asked, DEPTH_MAX), len(levels)


async def _search(client: Client, usage: Usage, most: int, gentle: bool) -> None:
    """Find the largest of the keys that the member has counted in no child level."""
    wanted, read_bytes = min(usage.keys_to_search(), SEARCH_KEYS), 0
    async for page in _pages(client, usage.gaps() if wanted else [], most, gentle):
        for pair in page.kvs:
            usage.rank(pair.key, len(pair.value), pair.version)
        read_bytes += page.ByteSize()
        if usage.searched >= wanted or read_bytes >= SEARCH_BYTES:
            return


async def _pages(client: Client, ranges: Ranges, most: int, gentle: bool) -> AsyncIterator[rpc_pb2.RangeResponse]:
    """Read ranges, with at most `most` keys per page.

    All pages are read at one revision. If it is compacted meanwhile, the scan continues at the current revision.
    """
    pager = Pager(ranges, follow=True, most=most)
    while pager.rest:
        begun_s = time.monotonic()
        try:
            page = await pager.next_page(client, serializable=True)
        except EtcdError as error:
            if pager.limit == 1 or error.code not in _TOO_LARGE:
                raise
            pager.limit = max(pager.limit // 10, 1)
            continue
        yield page
        if gentle and pager.rest:
            await asyncio.sleep(time.monotonic() - begun_s)


def _sorted(levels: Iterable[Level]) -> list[Level]:
    return sorted(levels, key=lambda level: (-level.whole, level.name))


def _below(levels: list[Level], depth: int) -> Iterator[Level]:
    """Yield levels and their descendants. This is iterative because a key can have any number of slashes."""
    rows = [iter(levels)]
    while rows:
        level = next(rows[-1], None)
        if level is None:
            rows.pop()
            continue
        yield level
        if len(rows) < depth:
            rows.append(iter(level.sorted()))
