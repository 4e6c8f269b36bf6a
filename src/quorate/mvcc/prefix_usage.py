"""What a store's keys take, by the levels of their names: number, bytes, history, and the largest value.

A put pays nothing for it: the tally reads the history behind it. First it adds up what there is, then what has changed
since, each change against what it has replaced. It does so while little is written, in short steps with pauses
(`start_background_refresh`), so that whoever asks finds it done, or nearly. What it has not seen may not be compacted:
a pin says so, and a compaction that waits makes it hurry. When much is written, or a compaction would wait long, it
lets go instead, and begins anew in quieter times, or for the next question.

    /registry/pods/a/web-0      b""  <-  /  <-  /registry/  <-  /registry/pods/  <-  /registry/pods/a/

A key is found at the deepest level by its name, and each level counts for those above it. When there are more than
LEVELS_MAX, the deepest ones are given up; there is none with a name above LEVEL_NAME_MAX, for each has a copy. Each
level knows how many of its own values have which size, so that the largest is known when the largest goes; a database
of 2 GB has room for 65,000 different sizes at most.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import mypyc_attr

from quorate.base.units import SECOND
from quorate.errors import is_fatal
from quorate.mvcc.pins import Pin
from quorate.mvcc.record import key_and_value_length
from quorate.mvcc.revision import is_tombstone, main_of, revision_key, sub_of
from quorate.mvcc.store import Store
from quorate.proto import LEVEL_NAME_MAX
from quorate.sched.scheduler import CLIENT
from quorate.storage.schema import KEY

LEVELS_MAX: Final = 20_000
DEPTH_MAX: Final = 32
FOLLOWED_MAX: Final = 100_000  # revisions that are looked at again for a compaction rather than let go
TOLD_MAX: Final = 10_000
TOLD_BYTES_MAX: Final = 2 << 20  # of their names
STEP: Final = 100
PAUSE_NS: Final = 10_000_000  # between two steps that nobody waits for,
POLL_INTERVAL_NS: Final = 1 * SECOND  # and between two looks whether there is something to do
BUSY: Final = 500  # puts between two looks that are too many to follow without being asked
GONE_NS: Final = 10 * SECOND  # whoever has not asked for so long is gone
_ABSENT: Final = -1
_UNKNOWN: Final = -1


@mypyc_attr(acyclic=True)
class Level:
    """All keys whose names begin alike, up to a slash. The collector does not look at it: it points upwards only."""

    def __init__(self, name: bytes, above: Level | None, depth: int) -> None:
        self.name = name
        self.above = above
        self.depth = depth
        self.keys = 0
        self.size = 0  # bytes of keys and values
        self.history = 0  # the same of what they were before, and of deletions
        self.largest = 0  # bytes of the largest value; brought up to date for each question
        self._largest = 0  # of the values that are in no level below; _UNKNOWN: to be looked for
        self._values: dict[int, int] = {}  # how many of them have a size

    def add_value(self, size: int, count: int) -> None:
        """There are some more values of a size directly in this level."""
        self._values[size] = self._values.get(size, 0) + count
        if self._largest != _UNKNOWN and size > self._largest:
            self._largest = size

    def drop_value(self, size: int) -> None:
        """There is one less."""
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

    def give_up(self) -> None:
        """Let the level above have the values."""
        assert self.above is not None
        for size, count in self._values.items():
            self.above.add_value(size, count)


class _Follower(Pin):
    """Keeps the history that the tally has not seen."""

    def __init__(self, usage: PrefixUsage, rev: int) -> None:
        super().__init__(rev)
        self._usage = usage

    def on_compaction_waiting(self) -> None:
        """A compaction waits."""
        self._usage.on_compaction_waiting()

    def deleted(self, rows: list[tuple[bytes, bytes]]) -> None:
        """A compaction has deleted some revisions."""
        self._usage.deleted(rows)


class PrefixUsage:
    """The tally of one store. `ask`, then `step` until it returns False; what `levels` says then is the present."""

    def __init__(self, store: Store, levels_max: int = LEVELS_MAX, followed_max: int = FOLLOWED_MAX) -> None:
        self._store = store
        self._levels_max = levels_max
        self._followed_max = followed_max
        self._index = store.index
        self._top = Level(b"", None, 0)
        self._levels: dict[bytes, Level] = {}  # by name, each behind the one above it
        self._depth_max = DEPTH_MAX  # of the levels that are kept apart
        self._pin: _Follower | None = None
        self._base = 0  # of the history up to here, it is known what is still there at this revision
        self._next = b""  # where the history begins that was not seen
        self._asked_ns = store.loop.monotonic_ns() - GONE_NS
        self._hurrying = False
        self._glance_ns = store.loop.monotonic_ns()  # when it was looked last how much is written,
        self._glance_puts = store.counts.puts  # and how much that was
        self._busy = False
        self._failed = False

    def ask(self) -> None:
        """Somebody wants to know."""
        if self._behind() > self._followed_max:
            self.let_go()

    def step(self, limit: int) -> bool:
        """Look at the next revisions, `limit` at most, for somebody who asks; return whether there are more."""
        self._asked_ns = self._store.loop.monotonic_ns()
        return self._advance(limit)

    def _advance(self, limit: int) -> bool:
        try:
            return self._read(limit)
        except BaseException:
            self.let_go()  # what is half counted is no basis for more
            raise

    def _read(self, limit: int) -> bool:
        store = self._store
        if self._pin is None or self._pin.lost or store.index is not self._index:
            self._begin()
        pin, now = self._pin, store.current_rev
        assert pin is not None
        building = self._building()
        end = revision_key((self._base if building else now) + 1, 0)
        if self._next >= end:
            return False
        rows, rest = store.backend.part(KEY, self._next, end, limit)
        if building:
            self._add(rows)
        else:
            rest = self._follow(rows) or rest
        self._next = rest or end
        pin.rev = max(main_of(self._next) - 1, self._base)
        return main_of(self._next) <= now

    def levels(self, prefix: bytes, depth: int) -> list[Level] | None:
        """Return the level of a prefix (b"" or up to a slash) and those below it, each behind the one that it is in.

        `depth` counts from the first that parts the keys. They are fewer where so many are not kept apart, or too many
        to tell; None when that is true of the first.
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
        told = 0
        for number in range(depth):
            kept_apart = row[0].depth < self._depth_max
            row = [each for level in row for each in below.get(level.name, ())]
            told += sum([len(each.name) for each in row])
            if not kept_apart or len(found) + len(row) > TOLD_MAX or told > TOLD_BYTES_MAX:
                return found if number else None
            if not row:
                break
            found += row
        return found

    def let_go(self) -> None:
        """Forget everything."""
        if self._pin is not None:
            self._store.pins.remove(self._pin)
            self._pin = None
        self._levels = {}

    # While nobody asks

    def start_background_refresh(self) -> None:
        """Keep count from now on, as long as nothing goes wrong with it."""
        if not self._failed:
            self._store.loop.later(POLL_INTERVAL_NS, self._glance)

    def _glance(self) -> None:
        """See how much is written, and go on if that is little."""
        store = self._store
        now_ns = store.loop.monotonic_ns()
        written = store.counts.puts - self._glance_puts
        self._busy = written * POLL_INTERVAL_NS > BUSY * (now_ns - self._glance_ns)
        self._glance_ns, self._glance_puts = now_ns, store.counts.puts
        if self._busy or self._hurrying:
            self.start_background_refresh()
        else:
            store.loop.scheduler.submit(CLIENT, self._work)

    def _work(self) -> None:
        loop = self._store.loop
        if not self._try_advance():
            self.start_background_refresh()
        elif loop.monotonic_ns() - self._glance_ns > POLL_INTERVAL_NS:
            self._glance()
        else:
            loop.later(PAUSE_NS, self._resume)

    def _resume(self) -> None:
        self._store.loop.scheduler.submit(CLIENT, self._work)

    def on_compaction_waiting(self) -> None:
        """Come to the present, for which a compaction waits, or let go."""
        if self._hurrying:
            return
        alone = self._store.loop.monotonic_ns() - self._asked_ns > GONE_NS
        if (alone and self._busy) or self._behind() > self._followed_max:
            self.let_go()
        else:
            self._hurrying = True
            self._store.loop.scheduler.submit(CLIENT, self._hurry)

    def _hurry(self) -> None:
        if self._pin is not None and self._try_advance():
            self._store.loop.scheduler.submit(CLIENT, self._hurry)
        else:
            self._hurrying = False

    def _try_advance(self) -> bool:
        """Make a step that nobody has asked for; return whether there are more."""
        try:
            return self._advance(STEP)
        except Exception as error:
            if is_fatal(error):
                raise
            self._failed = True  # a member does not stop for want of a figure; the next question says what is wrong
            return False

    # Counting

    def _building(self) -> bool:
        """Tell whether what there is at the base revision is still being counted."""
        return main_of(self._next) <= self._base

    def _behind(self) -> int:
        """Return how many revisions were written since those that the tally knows."""
        return 0 if self._pin is None else self._store.current_rev - self._pin.rev

    def _begin(self) -> None:
        """Begin anew, with what is there now."""
        self.let_go()
        store = self._store
        self._index = store.index
        self._top = Level(b"", None, 0)
        self._levels = {b"": self._top}
        self._depth_max = DEPTH_MAX
        self._base = store.current_rev
        self._next = revision_key(1, 0)
        self._pin = _Follower(self, self._base)
        store.pins.put(self._pin)

    def _add(self, rows: list[tuple[bytes, bytes]]) -> None:
        """Count what is there at the base revision."""
        index, base = self._index, self._base
        for revision, record in rows:
            key, value = key_and_value_length(record)
            if not is_tombstone(revision):
                main, sub = index.at(key, base)
                if main == main_of(revision) and sub == sub_of(revision):
                    self._change(key, _ABSENT, value, 0)
                    continue
            self._change(key, _ABSENT, _ABSENT, len(key) + value)

    def _follow(self, rows: list[tuple[bytes, bytes]]) -> bytes:
        """Count changes, each against the record that it replaced, until a page of those has been read.

        Return the first revision that was not counted, b"" if all were.
        """
        left = self._store.options.page_bytes
        for revision, record in rows:
            if left <= 0:
                return revision
            key, value = key_and_value_length(record)
            main, sub = self._index.before(key, main_of(revision), sub_of(revision))
            old, history = _ABSENT, len(key) if is_tombstone(revision) else 0
            if main:
                old = key_and_value_length(self._store.stored(main, sub))[1]
                history += len(key) + old
                left -= old
            self._change(key, old, _ABSENT if is_tombstone(revision) else value, history)
        return b""

    def deleted(self, rows: list[tuple[bytes, bytes]]) -> None:
        """A compaction has deleted some revisions, nobody's present ones."""
        if self._store.index is self._index:
            for revision, record in rows:
                if revision < self._next:
                    key, value = key_and_value_length(record)
                    self._change(key, _ABSENT, _ABSENT, -len(key) - value)

    def _change(self, key: bytes, old: int, new: int, history: int) -> None:
        """A key's value had `old` bytes and now has `new`, and there are so many bytes more of its history."""
        if not key:
            return  # etcdutl's record of a revision that was skipped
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
        """Return the deepest level that a key counts for; it may be new."""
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
        """Give up the deepest levels."""
        deepest = max([level.depth for level in self._levels.values()])
        for level in [level for level in self._levels.values() if level.depth == deepest]:
            level.give_up()
            del self._levels[level.name]
        self._depth_max = deepest - 1
