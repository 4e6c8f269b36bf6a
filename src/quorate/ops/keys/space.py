"""What fills a cluster: keys and bytes below each level of their names, as `du` shows files.

Members of ours know it (quorate.Insight), and how much history each level has. Of others all keys are read, page by
page, as of one revision; of their history there is only what the whole database takes beside the keys.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field

from quorate.client.aio import Client
from quorate.client.errors import CompactedError, EtcdError
from quorate.client.ranges import prefix_end, span
from quorate.errors import DEADLINE_EXCEEDED, PERMISSION_DENIED, RESOURCE_EXHAUSTED, UNIMPLEMENTED
from quorate.proto import LEVEL_NAME_MAX, insight_pb2
from quorate.proto import rpc_pb2 as pb

LEVELS_MAX = 100_000  # levels kept apart; what is below further ones counts for the level above
PAGE_BYTES = 4 << 20  # what a page should have: others wait for a larger one
FIRST, MOST = 10, 100  # keys in a page: all of them may have the largest value that members take, 1.5 MB mostly
SMALL_BYTES, MOST_OF_SMALL = 100_000_000, 10_000  # a database in which no page can be too large, and its keys in a page
PAGES = 20  # that a range may have: for each one a member counts all keys that are left of it
NEARLY = 0.95  # a level with so much of all bytes is passed over
PASSED = 2  # so many are mostly: "/" and "/registry/" of Kubernetes
DEPTH_MAX = 2**31 - 1  # what a request can say
COUNTED_S = 60.0  # the patience with a member that counts for the first time
_UNTOLD = (UNIMPLEMENTED, RESOURCE_EXHAUSTED, PERMISSION_DENIED)  # of another make, too deep, or not for who asks
_TOO_LARGE = (DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED)  # what a page may be that does not come

Ranges = list[tuple[bytes, bytes]]


@dataclass
class Level:
    """All keys whose names begin alike, up to a slash."""

    name: bytes
    keys: int = 0
    size: int = 0  # bytes of keys and values
    history: int = 0  # the same of what they were before, until that is compacted
    largest: int = 0  # bytes of the largest value
    below: dict[bytes, Level] = field(default_factory=dict)

    @property
    def whole(self) -> int:
        """Bytes with their history."""
        return self.size + self.history

    def sorted(self) -> list[Level]:
        """Return the levels below, the largest first."""
        return _sorted(self.below.values())


class Usage:
    """Adds up the keys of a range."""

    def __init__(self, prefix: bytes) -> None:
        self._prefix = prefix
        self.top = Level(prefix)
        self.expected = 0  # keys that there are in all, once that is known
        self.has_history = False  # for each level
        self.in_use = 0  # bytes of the whole database, where that is all that is known of the history
        self._levels = 1
        self._deepest = 0  # how many slashes the names of levels have

    def add(self, key: bytes, value_bytes: int) -> None:
        level, at = self.top, len(self._prefix)
        while True:
            level.keys += 1
            level.size += len(key) + value_bytes
            level.largest = max(level.largest, value_bytes)
            at = key.find(b"/", at, LEVEL_NAME_MAX) + 1
            if at == 0:
                return
            name = key[:at]
            if name not in level.below:
                if self._levels >= LEVELS_MAX:
                    return
                self._levels += 1
                level.below[name] = Level(name)
            level = level.below[name]

    def rows(self, depth: int) -> Iterator[Level]:
        """Give so many levels, the larger ones first, each before those below it."""
        first = self.parted()
        yield from _below(first, depth) if first else [self.top]

    def fill(self, levels: Iterable[insight_pb2.Level]) -> None:
        """Take what a member has counted of the level that has the range, each one behind that which it is in."""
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
        """Return the ranges of the keys that are in no level below."""
        start, end = span(self.top.name, None, prefix=True)
        found = []
        for name in sorted(self.top.below):
            found.append((start, name))
            start = prefix_end(name)
        return [*found, (start, end)]

    def lacks(self, depth: int) -> bool:
        """Tell whether so many levels would need more than `fill` got, if there is more."""
        first = self.parted()
        if first and first[0].whole > NEARLY * self.top.whole:  # it would be passed over
            depth += 1
        return any(level.name.count(b"/") + depth - 1 > self._deepest for level in first)

    def parted(self) -> list[Level]:
        """Return the first levels, the largest first; where those below one have nearly all, they take its place."""
        found = self.top.sorted()
        while found and sum(each.whole for each in found[0].below.values()) > NEARLY * self.top.whole:
            found = _sorted([*found[0].below.values(), *found[1:]])
        return found


async def measure(
    client: Client, usage: Usage, depth: int, *, gentle: bool = False, advance: Callable[[], None] | None = None
) -> None:
    """Add up what the keys of an empty usage's range take, at least `depth` levels of it. Raises EtcdError.

    Where that takes many pages, `advance` is called after each, and the usage has what was read so far. `gentle`: leave
    the member as much time for others as the pages take.
    """
    status = await client.status()  # else a member that is not there would get the patience for one that counts
    try:
        await _ask(client, usage, depth)
    except EtcdError as error:
        if not usage.has_history and error.code not in _UNTOLD:  # else only what is further below is missing
            raise
    name = usage.top.name
    if usage.has_history and name[-1:] in (b"", b"/"):
        return
    start, end = span(name, None, prefix=True)
    usage.expected = (await client.range(start, end, count_only=True, serializable=True)).count
    if usage.top.keys < usage.expected:
        most = MOST_OF_SMALL if 0 < status.dbSizeInUse <= SMALL_BYTES else MOST
        await _scan(client, usage, most, gentle, advance)
    if not name:
        usage.in_use = status.dbSizeInUse


async def _ask(client: Client, usage: Usage, depth: int) -> None:
    """Let a member of ours tell what it has counted."""
    around = usage.top.name[: usage.top.name.rfind(b"/") + 1]
    asked, told = min(depth + PASSED, DEPTH_MAX), 0
    while True:
        levels = (await client.space(around, depth=asked, timeout_s=COUNTED_S)).levels
        usage.fill(levels)
        if len(levels) == told or asked == DEPTH_MAX or not usage.lacks(depth):
            return
        asked, told = min(2 * asked, DEPTH_MAX), len(levels)


async def _scan(client: Client, usage: Usage, most: int, gentle: bool, advance: Callable[[], None] | None) -> None:
    """Add up the keys that are in no level yet, as of one revision, or of a later one when that is compacted meanwhile.

    `most`: how many may be in a page.
    """
    rest = usage.gaps()
    limit, revision = FIRST, 0
    while rest:
        begun_s = time.monotonic()
        start, end = rest[0]
        try:
            page = await client.range(start, end, limit=limit, revision=revision, serializable=True)
        except CompactedError:
            revision = 0
            continue
        except EtcdError as error:
            if limit == 1 or error.code not in _TOO_LARGE:
                raise
            limit = max(limit // 10, 1)
            continue
        revision = revision or page.header.revision
        for pair in page.kvs:
            usage.add(pair.key, len(pair.value))
        if advance is not None:
            advance()
        rest = [*behind(page, end), *rest[1:]]
        if page.more:
            limit = next_limit(limit, page, most)
        if gentle and rest:
            await asyncio.sleep(time.monotonic() - begun_s)


def next_limit(limit: int, page: pb.RangeResponse, most: int = MOST) -> int:
    """Return how many keys to ask for after a page that was full."""
    return max(1, min(limit * PAGE_BYTES // page.ByteSize(), 2 * limit, most))


def behind(page: pb.RangeResponse, end: bytes) -> Ranges:
    """Return what is left of a range up to `end` behind a page of it, what comes first first.

    Where that is much, the keys whose names begin as the last one's are ranges of their own: first those that have one
    letter more in common with it than the page has, then those that have one less, and so on.
    """
    if not page.more:
        return []
    first, last = page.kvs[0].key, page.kvs[-1].key
    start, found = last + b"\0", []
    if page.count > PAGES * len(page.kvs):
        for length in range(len(last), 0, -1):
            near = prefix_end(last[:length])
            if first.startswith(last[: length - 1]) and start < near and (near < end or end == b"\0"):
                found.append((start, near))
                start = near
    return [*found, (start, end)]


def _sorted(levels: Iterable[Level]) -> list[Level]:
    return sorted(levels, key=lambda level: (-level.whole, level.name))


def _below(levels: list[Level], depth: int) -> Iterator[Level]:
    """Give levels and those below them, without a call for each: names may have any number of slashes."""
    rows = [iter(levels)]
    while rows:
        level = next(rows[-1], None)
        if level is None:
            rows.pop()
            continue
        yield level
        if len(rows) < depth:
            rows.append(iter(level.sorted()))
