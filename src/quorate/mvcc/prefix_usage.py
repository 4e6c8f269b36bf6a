"""Space usage per key prefix: the number of keys, their bytes, the bytes of their history, and the largest value.

The statistics are computed from the history on demand, so they cost nothing until a client asks for them. The first
query sums the existing data. A later query counts each change since then against the record that it replaced.

A pin keeps unread history from being compacted. During a query and shortly after it, a waiting compaction makes the
scan catch up. At other times, or if it would wait long, a compaction discards the statistics.

    /registry/pods/a/web-0      b""  <-  /  <-  /registry/  <-  /registry/pods/  <-  /registry/pods/a/

A *level* is a prefix that ends with a slash. A key belongs to its deepest level, and also counts for the levels above.
If there are more than LEVELS_MAX levels, the deepest are merged into their parents. Each level holds a copy of its
name, so names are limited to LEVEL_NAME_MAX. Each level counts its own values by size, so that the new maximum is known
when the largest value is deleted. A 2 GB database can hold at most 65,000 distinct sizes.
"""

from typing import Final

from mypy_extensions import mypyc_attr

from quorate.base.units import SECOND
from quorate.mvcc.pins import Pin, ScannedRevision
from quorate.mvcc.record import key_and_value_length, key_and_value_length_in
from quorate.mvcc.revision import is_tombstone, main_of, revision_key, sub_of
from quorate.mvcc.store import Store
from quorate.proto import LEVEL_NAME_MAX
from quorate.sched.scheduler import CLIENT
from quorate.storage.bolt.cursor import Cursor
from quorate.storage.read_ahead import ReadAhead
from quorate.storage.schema import KEY

LEVELS_MAX: Final = 20_000
DEPTH_MAX: Final = 32
FOLLOWED_MAX: Final = 100_000  # if the scan lags by more revisions than this, it starts over instead of catching up
RESULT_LEVELS_MAX: Final = 10_000
RESULT_BYTES_MAX: Final = 2 << 20  # of the names of the levels in one result
STEP: Final = 100
EVICT_BYTES: Final = 8 << 20  # after reading this much, release the mapped pages, or the whole file would stay resident
QUERY_IDLE_NS: Final = 10 * SECOND  # after this long without a query, no client is assumed to be waiting
_ABSENT: Final = -1
_UNKNOWN: Final = -1


@mypyc_attr(acyclic=True)
class Level:
    """All keys with one prefix. Levels point only to their parents, so the garbage collector need not track them."""

    def __init__(self, name: bytes, above: Level | None, depth: int) -> None:
        self.name = name
        self.above = above
        self.depth = depth
        self.keys = 0
        self.size = 0  # bytes of keys and values
        self.history = 0  # bytes of their earlier versions and tombstones
        self.largest = 0  # bytes of the largest value; updated for each query
        self._largest = 0  # of the values directly in this level; _UNKNOWN if it must be recomputed
        self._values: dict[int, int] = {}  # how many of those values have each size

    def add_value(self, size: int, count: int) -> None:
        """Count `count` more values of this size directly in this level."""
        self._values[size] = self._values.get(size, 0) + count
        if self._largest != _UNKNOWN and size > self._largest:
            self._largest = size

    def drop_value(self, size: int) -> None:
        """Remove one value of this size."""
        left = self._values[size] - 1
        if left:
            self._values[size] = left
        else:
            del self._values[size]
            if size == self._largest:
                self._largest = _UNKNOWN

    def own_largest(self) -> int:
        """Return the bytes of the largest value directly in this level."""
        if self._largest == _UNKNOWN:
            self._largest = max(self._values, default=0)
        return self._largest

    def merge_into_parent(self) -> None:
        """Move this level's value sizes to its parent."""
        assert self.above is not None
        for size, count in self._values.items():
            self.above.add_value(size, count)


class _Follower(Pin):
    """Pins the history that has not been counted yet."""

    def __init__(self, usage: PrefixUsage, rev: int) -> None:
        super().__init__(rev)
        self._usage = usage

    def on_compaction_waiting(self) -> None:
        """A compaction waits."""
        self._usage.part.run(self._usage.on_compaction_waiting)

    def on_restored(self) -> None:
        """Discard the statistics, which describe the old history."""
        self._usage.part.run(self._usage.let_go)

    def deleted(self, rows: list[ScannedRevision]) -> None:
        """A compaction has deleted some revisions."""
        self._usage.part.run(self._usage.deleted, rows)


class PrefixUsage:
    """The statistics of one store. Call `ask`, then `step` until it returns False; `levels` is then up to date."""

    def __init__(self, store: Store, levels_max: int = LEVELS_MAX, followed_max: int = FOLLOWED_MAX) -> None:
        self._store = store
        self._levels_max = levels_max
        self._followed_max = followed_max
        self._top = Level(b"", None, 0)
        self._levels: dict[bytes, Level] = {}  # by name; parents precede their children
        self._depth_max = DEPTH_MAX  # the deepest level that is tracked separately
        self._pin: _Follower | None = None
        self._base = 0  # the revision at which the existing data is summed
        self._next = b""  # the first revision that has not been counted
        self._asked_ns = store.loop.monotonic_ns() - QUERY_IDLE_NS
        self._ahead = ReadAhead(store.loop)
        self._catching_up = False
        self._read_bytes = 0  # since the mapped pages were last released
        self.part = store.loop.supervisor.part("diagnostics", self._reset)

    def _reset(self) -> None:
        self.let_go()
        self._catching_up = False

    def ask(self) -> None:
        """Start a query. If the statistics lag too far, they are discarded and rebuilt."""
        if self._lag() > self._followed_max:
            self.let_go()

    def ready(self) -> bool:
        """Return whether the pages for the next step are cached. If not, they are being read."""
        if self._pin is None or self._pin.lost:
            self._begin()
        return self._ahead.ready(self._store.backend.tx, self._next)

    def step(self, limit: int) -> bool:
        """Count up to `limit` more revisions for a query. Return whether there are more."""
        self._asked_ns = self._store.loop.monotonic_ns()
        return self._read(limit)

    def _read(self, limit: int) -> bool:
        store = self._store
        if self._pin is None or self._pin.lost:
            self._begin()
        pin, now = self._pin, store.current_rev
        assert pin is not None
        building = self._building()
        end = revision_key((self._base if building else now) + 1, 0)
        if self._next >= end:
            return False
        cursor = store.backend.cursor(KEY, self._next, end, limit)
        rest = self._add(cursor) if building else self._follow(cursor)
        self._next = rest or end
        if self._read_bytes > EVICT_BYTES and not self._catching_up:  # the compaction reads them next, and then evicts
            self._read_bytes = 0
            store.backend.evict_map()
        pin.rev = max(main_of(self._next) - 1, self._base)
        return main_of(self._next) <= now

    def levels(self, prefix: bytes, depth: int) -> list[Level] | None:
        """Return the level of a prefix (b"" or ending in a slash) and the levels below it, parents first.

        `depth` counts from the first level at which the keys diverge. The result is shallower if deeper levels are not
        tracked or are too many to return. It is None if that applies to the first level.
        """
        top = self._levels.get(prefix)
        if top is None:
            kept_apart = len(prefix) <= LEVEL_NAME_MAX and prefix.count(b"/") <= self._depth_max
            return [Level(prefix, None, 0)] if kept_apart else None
        inside = [level for level in self._levels.values() if level.name.startswith(prefix)]
        for level in inside:
            level.largest = level.own_largest()
        below: dict[bytes, list[Level]] = {}
        for level in reversed(inside[1:]):
            above = level.above
            assert above is not None
            above.largest = max(above.largest, level.largest)
            below.setdefault(above.name, []).append(level)
        found = [top]
        while len(below.get(top.name, ())) == 1 and below[top.name][0].keys == top.keys:
            top = below[top.name][0]
            found.append(top)
        row = [top]
        name_bytes = 0
        for number in range(depth):
            kept_apart = row[0].depth < self._depth_max
            row = [each for level in row for each in below.get(level.name, ())]
            name_bytes += sum([len(each.name) for each in row])
            if not kept_apart or len(found) + len(row) > RESULT_LEVELS_MAX or name_bytes > RESULT_BYTES_MAX:
                return found if number else None
            if not row:
                break
            found += row
        return found

    def let_go(self) -> None:
        """Discard the statistics and release the pin."""
        if self._pin is not None:
            self._store.pins.remove(self._pin)
            self._pin = None
        self._levels = {}

    # Compactions

    def _idle(self) -> bool:
        """Return whether there has been no recent query."""
        return self._store.loop.monotonic_ns() - self._asked_ns > QUERY_IDLE_NS

    def on_compaction_waiting(self) -> None:
        """Catch up quickly because a compaction is waiting, or discard the statistics."""
        if self._catching_up:
            return
        if self._idle() or self._lag() > self._followed_max:
            self.let_go()
        else:
            self._catching_up = True
            self._store.loop.scheduler.submit(CLIENT, self.part.guard(self._catch_up))

    def _catch_up(self) -> None:
        if self._pin is not None and self._read(STEP):
            self._store.loop.scheduler.submit(CLIENT, self.part.guard(self._catch_up))
        else:
            self._catching_up = False

    # Counting

    def _building(self) -> bool:
        """Return whether the data at the base revision is still being summed."""
        return main_of(self._next) <= self._base

    def _lag(self) -> int:
        """Return how many revisions have not been counted yet."""
        return 0 if self._pin is None else self._store.current_rev - self._pin.rev

    def _begin(self) -> None:
        """Start over from the current revision."""
        self.let_go()
        store = self._store
        self._top = Level(b"", None, 0)
        self._levels = {b"": self._top}
        self._depth_max = DEPTH_MAX
        self._base = store.current_rev
        self._next = revision_key(1, 0)
        self._ahead = ReadAhead(store.loop)
        self._pin = _Follower(self, self._base)
        store.pins.put(self._pin)

    def _add(self, cursor: Cursor) -> bytes:
        """Count what is there at the base revision. Return the key to resume at."""
        index, base = self._store.index, self._base
        while cursor.next():
            revision = cursor.key()
            key, value = key_and_value_length_in(cursor.data, cursor.value_at, cursor.end_at)
            self._read_bytes += cursor.end_at - cursor.key_at
            if not is_tombstone(revision):
                main, sub = index.at(key, base)
                if main == main_of(revision) and sub == sub_of(revision):
                    self._change(key, _ABSENT, value, 0)
                    continue
            self._change(key, _ABSENT, _ABSENT, len(key) + value)
        return cursor.rest

    def _follow(self, cursor: Cursor) -> bytes:
        """Count each change against the record that it replaced, until a page of replaced records has been read.

        Return the key to resume at.
        """
        left = self._store.options.page_bytes
        while cursor.next():
            revision = cursor.key()
            if left <= 0:
                return revision
            key, value = key_and_value_length_in(cursor.data, cursor.value_at, cursor.end_at)
            main, sub = self._store.index.before(key, main_of(revision), sub_of(revision))
            old, history = _ABSENT, len(key) if is_tombstone(revision) else 0
            if main:
                old = key_and_value_length(self._store.stored(main, sub))[1]
                history += len(key) + old
                left -= old
            self._read_bytes += cursor.end_at - cursor.key_at + history
            self._change(key, old, _ABSENT if is_tombstone(revision) else value, history)
        return cursor.rest

    def deleted(self, rows: list[ScannedRevision]) -> None:
        """Subtract revisions that a compaction has deleted. None of them is a key's current revision."""
        if self._idle():
            self.let_go()
            return
        for row in rows:
            if row.revision < self._next:
                self._change(row.key, _ABSENT, _ABSENT, -len(row.key) - row.value_length)

    def _change(self, key: bytes, old: int, new: int, history: int) -> None:
        """Count a value whose size changed from `old` to `new`, and `history` more bytes of history."""
        if not key:
            return  # the empty record that `snapshot restore --bump-revision` writes
        keys = size = 0
        level = self._levels.get(key[: key.rfind(b"/", 0, LEVEL_NAME_MAX) + 1]) or self._level(key)
        if old != _ABSENT:
            keys -= 1
            size -= len(key) + old
            level.drop_value(old)
        if new != _ABSENT:
            keys += 1
            size += len(key) + new
            level.add_value(new, 1)
        part: Level | None = level
        while part is not None:
            part.keys += keys
            part.size += size
            part.history += history
            if part.keys == 0 and part.history == 0 and part.above is not None:
                del self._levels[part.name]
            part = part.above

    def _level(self, key: bytes) -> Level:
        """Return the deepest level for a key, creating levels as needed."""
        level, at = self._top, 0
        while level.depth < self._depth_max:
            at = key.find(b"/", at, LEVEL_NAME_MAX) + 1
            if at == 0:
                break
            below = self._levels.get(key[:at])
            if below is None:
                below = Level(key[:at], level, level.depth + 1)
                self._levels[below.name] = below
            level = below
        if len(self._levels) <= self._levels_max:
            return level
        self._flatten()
        return self._level(key)

    def _flatten(self) -> None:
        """Merge the deepest levels into their parents."""
        deepest = max([level.depth for level in self._levels.values()])
        for level in [level for level in self._levels.values() if level.depth == deepest]:
            level.merge_into_parent()
            del self._levels[level.name]
        self._depth_max = deepest - 1
