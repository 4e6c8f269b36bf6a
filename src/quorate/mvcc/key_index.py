"""The in-memory index of each key's revisions (etcd: server/storage/mvcc/key_index.go, index.go).

The index holds exactly the revisions in the `key` bucket. A key's revisions form generations: a tombstone ends one, and
the next put begins another. etcd stores them as nested lists. Quorate stores a flat history, because reads need only
this rule:

    a key exists at R  iff  its latest revision with main <= R is a put,  and that revision is the one to read

    put 2, put 4, delete 6, put 8          at 1: -    2,3: 2    4,5: 4    6,7: -    8..: 8

The current generation's create_revision and version are stored with the latest revision, for the next put.

There may be millions of keys, and most are written once or rarely, so an entry has two forms:
    int            the key has one revision, the put at (main, 0) that created it. Only its main revision is stored.
    KeyRevisions   anything else. Earlier revisions are packed, 16 bytes each.
The entries are in a `KeyMap`, which grows without long pauses. Python's cyclic garbage collector visits neither the
entries (a KeyRevisions only when interpreted) nor the containers of keys (see `untracked`).

Live keys, and deleted keys that still have history, are kept in two sorted sets. At the current revision, a count is a
difference of ranks and a page is a slice. At an older revision R, a page scans both sets until it is full, and a count
is the current count corrected by the creates and deletes in the range since R. `key_count_log` holds up to 131,000
recent ones, which keeps the later pages of a list as cheap as the first. If that log does not reach back to R, the
range is scanned.
"""

from bisect import bisect_left
from typing import Final

from mypy_extensions import mypyc_attr

from quorate.mvcc.key_count_log import KeyCountLog
from quorate.mvcc.key_map import KeyMap
from quorate.mvcc.record import plain_mod_revision
from quorate.mvcc.revision import revision_key, sub_of, tombstone_key
from quorate.mvcc.sorted_keys import SortedKeys
from quorate.mvcc.superseded import Superseded
from quorate.mvcc.untracked import untracked
from quorate.mvcc.value_cache import ValueCache
from quorate.sched.thresholds import thresholds

_ALL: Final = 1 << 60

# An earlier revision is two little-endian u64: main, and sub * 2 + 1 for a tombstone or sub * 2 for a put.
_SIZE: Final = 16


def _number(packed: bytearray, at: int) -> int:
    """Return the little-endian u64 at an offset. Compiled, this allocates nothing, unlike `Struct.unpack_from`."""
    number = 0
    for place in range(at + 7, at - 1, -1):
        number = number << 8 | packed[place]
    return number


def _store(packed: bytearray, at: int, number: int) -> None:
    """Write a little-endian u64 over zeros. Compiled, this allocates nothing, unlike `Struct.pack`."""
    while number:
        packed[at] = number & 0xFF
        number >>= 8
        at += 1


def _revision(packed: bytearray, place: int) -> tuple[int, int]:
    """Return main and sub * 2 (+ 1 for a tombstone) of the packed revision at a position."""
    return _number(packed, place * _SIZE), _number(packed, place * _SIZE + 8)


def _first_tombstone(packed: bytearray, count: int, rev: int) -> int:
    """Return the position of the first tombstone at `rev`, or -1. `count` revisions have main <= rev."""
    found = -1
    while count > 0 and _number(packed, (count - 1) * _SIZE) == rev:
        count -= 1
        if packed[count * _SIZE + 8] & 1:
            found = count
    return found


@mypyc_attr(acyclic=True)
class KeyRevisions:
    """The revisions of one key; `main`, `sub` and `dead` describe the latest."""

    def __init__(self, create: int, version: int, main: int, sub: int, dead: bool) -> None:
        self.main = main
        self.sub = sub
        self.dead = dead
        self.create = create  # of the current generation; meaningless when dead
        self.version = version
        self.older: bytearray | None = None  # packed, ascending, followed by zeros for later ones
        self.count = 0  # of the revisions in `older`

    def push(self, main: int, sub: int, dead: bool) -> None:
        """Make (main, sub) the latest revision."""
        older = self.older
        at = self.count * _SIZE
        if older is None:
            older = self.older = bytearray(_SIZE)
        elif at == len(older):
            older += bytes((1 + self.count // 4) * _SIZE)
        _store(older, at, self.main)
        _store(older, at + 8, self.sub * 2 + 1 if self.dead else self.sub * 2)
        self.count += 1
        self.main = main
        self.sub = sub
        self.dead = dead

    def latest(self, rev: int) -> tuple[int, int]:
        """Return main and sub * 2 (+ 1 for a tombstone) of the latest revision with main <= rev, or (0, 0)."""
        if self.main <= rev:
            return self.main, self.sub * 2 + 1 if self.dead else self.sub * 2
        older = self.older
        if older is None:
            return 0, 0
        place = self._count_up_to(older, rev)
        if place == 0:
            return 0, 0
        return _revision(older, place - 1)

    def before(self, main: int, sub: int) -> tuple[int, int]:
        """Return main and sub * 2 (+ 1 for a tombstone) of the revision before (main, sub), or (0, 0)."""
        if self.main < main or (self.main == main and self.sub < sub):
            return self.main, self.sub * 2 + 1 if self.dead else self.sub * 2
        older = self.older
        if older is None:
            return 0, 0
        place = self._count_up_to(older, main)
        while place > 0:
            place -= 1
            earlier, packed_sub = _revision(older, place)
            if earlier < main or packed_sub >> 1 < sub:
                return earlier, packed_sub
        return 0, 0

    def first_from(self, main: int, sub: int) -> tuple[int, int]:
        """Return main and sub * 2 (+ 1 for a tombstone) of the first revision from (main, sub) on, or (0, 0)."""
        if self.main < main or (self.main == main and self.sub < sub):
            return 0, 0
        older = self.older
        if older is not None:
            for place in range(self._count_up_to(older, main - 1), self.count):
                later, packed_sub = _revision(older, place)
                if later > main or packed_sub >> 1 >= sub:
                    return later, packed_sub
        return self.latest(self.main)

    def deleted_by(self, main: int, sub: int) -> bool:
        """Return whether one of the earlier revisions is a tombstone at `main`, with at most this sub revision."""
        older = self.older
        if older is None:
            return False
        place = _first_tombstone(older, self._count_up_to(older, main), main)
        return place >= 0 and _revision(older, place)[1] >> 1 <= sub

    def forget(self, rev: int) -> int:
        """Compact at `rev` and return how many revisions remain: see KeyIndex.compact."""
        older = self.older
        if older is None:
            return 0 if self.dead and self.main < rev else 1
        place = self.count if self.main <= rev else self._count_up_to(older, rev)
        tombstone = _first_tombstone(older, place, rev)
        if tombstone >= 0:
            place = tombstone
        elif self.main <= rev:
            self.count = 0
            self.older = None
            return 0 if self.dead and self.main < rev else 1
        elif place > 0 and _revision(older, place - 1)[1] & 1 == 0:
            place -= 1
        # A compaction calls this once per old revision, so usually nothing is left to remove.
        if place > 0:
            del older[self.count * _SIZE :]
            del older[: place * _SIZE]
            self.count -= place
        if self.count == 0:
            self.older = None
        return 1 + self.count

    def _count_up_to(self, older: bytearray, rev: int) -> int:
        """Return how many of the earlier revisions have main <= rev."""
        low = 0
        high = self.count
        while low < high:
            middle = (low + high) // 2
            if _number(older, middle * _SIZE) <= rev:
                low = middle + 1
            else:
                high = middle
        return low


class PastPage:
    """The records of a read at an older revision. The cache has those of unchanged keys; the others are b"" so far."""

    def __init__(self, cache: ValueCache) -> None:
        self.cache = cache
        self.records: list[bytes] = []
        self.cached_bytes = 0


class KeyIndex:
    """All keys and their revisions. An `end` of b"" means: no upper bound. Revisions only ever grow."""

    def __init__(self) -> None:
        self.entries: KeyMap[int | KeyRevisions] = KeyMap()
        self.live = SortedKeys()
        self.dead = SortedKeys()
        self.superseded = Superseded()  # the compaction removes each revision that it deletes
        self.looked = 0  # keys examined by reads at older revisions
        self.key_count_log = KeyCountLog(thresholds().count_log_blocks, thresholds().count_log_block_keys)
        self._runs: list[list[bytes]] = []  # while loading: the keys in the order of their first revisions
        self._loaded_dead = 0  # while loading: how many keys are deleted

    # Writing

    def put(self, key: bytes, main: int, sub: int) -> tuple[int, int]:
        """Add a put. Return the record's create_revision and version."""
        shard = self.entries.shard(key)
        entry = shard.get(key)
        if entry is None:
            shard[key] = main if sub == 0 else KeyRevisions(main, 1, main, sub, False)
            self._note_create(key, main)
            return main, 1
        if isinstance(entry, int):
            history = KeyRevisions(entry, 2, entry, 0, False)
            shard[key] = history
        else:
            history = entry
            if history.dead:
                history.create = main
                history.version = 1
                self.dead.remove(key)
                self._note_create(key, main)
            else:
                history.version += 1
        self._push(history, main, sub, False)
        return history.create, history.version

    def tombstone(self, key: bytes, main: int, sub: int) -> None:
        """Add a deletion of a key that exists."""
        self._note_delete(key, main, sub)
        self.live.remove(key)
        self.dead.add(key)

    def tombstones(self, keys: list[bytes], main: int, sub: int) -> None:
        """Add deletions of many ascending keys that exist, under the sub revisions from `sub` on."""
        for place, key in enumerate(keys):
            self._note_delete(key, main, sub + place)
        self.live.remove_all(keys)
        self.dead.add_all(keys)

    def _note_delete(self, key: bytes, main: int, sub: int) -> None:
        shard = self.entries.shard(key)
        entry = shard[key]
        if isinstance(entry, int):
            history = KeyRevisions(entry, 1, entry, 0, False)
            shard[key] = history
        else:
            history = entry
            assert not history.dead, key
        self._push(history, main, sub, True)
        self.key_count_log.add(key, main * 2)

    def _push(self, history: KeyRevisions, main: int, sub: int, dead: bool) -> None:
        if not history.dead:
            self.superseded.add(history.main)
        if dead:
            self.superseded.add(main)
        history.push(main, sub, dead)

    def compact(self, key: bytes, rev: int) -> None:
        """Drop the key's revisions that no read at `rev` or later needs.

        Of the revisions with main <= rev, the latest is kept if it is a put. So is everything from a tombstone exactly
        at rev on, which a watch needs. The key may be compacted already, or may not exist.
        """
        self.key_count_log.compact(rev)
        shard = self.entries.shard(key)
        entry = shard.get(key)
        if entry is None or isinstance(entry, int):
            return
        remaining = entry.forget(rev)
        if remaining == 0:
            del shard[key]
            self.dead.remove(key)
        elif remaining == 1 and not entry.dead and entry.version == 1 and entry.sub == 0 and entry.create == entry.main:
            shard[key] = entry.main

    # Reading

    def current(self, key: bytes) -> tuple[int, int]:
        """Return the (main, sub) to read the key at now, (0, 0) when it does not exist."""
        entry = self.entries.get(key)
        if entry is None:
            return 0, 0
        if isinstance(entry, int):
            return entry, 0
        if entry.dead:
            return 0, 0
        return entry.main, entry.sub

    def head(self, key: bytes) -> tuple[int, int, int]:
        """Return create_revision, mod_revision and version of a key that exists."""
        entry = self.entries[key]
        if isinstance(entry, int):
            return entry, entry, 1
        return entry.create, entry.main, entry.version

    def at(self, key: bytes, rev: int) -> tuple[int, int]:
        """Return the (main, sub) to read the key at `rev`, (0, 0) when it does not exist then."""
        entry = self.entries.get(key)
        if entry is None:
            return 0, 0
        if isinstance(entry, int):
            return (entry, 0) if entry <= rev else (0, 0)
        main, packed_sub = entry.latest(rev)
        if packed_sub & 1:
            return 0, 0
        return main, packed_sub >> 1

    def before(self, key: bytes, main: int, sub: int) -> tuple[int, int]:
        """Return the (main, sub) that the key's revision (main, sub) replaced, or (0, 0) if the key did not exist."""
        entry = self.entries.get(key)
        if entry is None or isinstance(entry, int):
            return 0, 0
        earlier, packed_sub = entry.before(main, sub)
        if packed_sub & 1:
            return 0, 0
        return earlier, packed_sub >> 1

    def first_from(self, key: bytes, main: int, sub: int) -> bytes:
        """Return the bucket key of the key's first revision from (main, sub) on, b"" if there is none."""
        entry = self.entries.shard(key).get(key, 0)
        if isinstance(entry, int):
            return revision_key(entry, 0) if entry > main or (entry == main and sub == 0) else b""
        later, packed_sub = entry.first_from(main, sub)
        if not later:
            return b""
        return tombstone_key(later, packed_sub >> 1) if packed_sub & 1 else revision_key(later, packed_sub >> 1)

    def keeps(self, key: bytes, main: int, sub: int, rev: int) -> bool:
        """Return whether a compaction at `rev` keeps the key's revision (main, sub), which is not above `rev`."""
        entry = self.entries.get(key)
        if entry is None:
            return False
        if isinstance(entry, int):
            return entry == main and sub == 0
        if main == rev and entry.deleted_by(main, sub):
            return True
        latest, packed_sub = entry.latest(rev)
        return latest == main and packed_sub >> 1 == sub and (packed_sub & 1 == 0 or main == rev)

    def revisions(self, key: bytes) -> list[tuple[int, int, bool]]:
        """Return all of the key's revisions as (main, sub, is tombstone), ascending. For tests and inspection."""
        entry = self.entries.get(key)
        if entry is None:
            return []
        if isinstance(entry, int):
            return [(entry, 0, False)]
        older = entry.older
        packed = [] if older is None else [_revision(older, place) for place in range(entry.count)]
        result = [(main, packed_sub >> 1, packed_sub & 1 == 1) for main, packed_sub in packed]
        result.append((entry.main, entry.sub, entry.dead))
        return result

    def page_at(self, start: bytes, end: bytes, rev: int, limit: int, page: PastPage | None = None) -> list[bytes]:
        """Return the bucket keys of the first `limit` records that [start, end) has at `rev`; 0 means all.

        With `page`, each record gets a place in it, and the result omits those that the cache has.
        """
        return self.part_at(start, end, rev, limit, _ALL, page)[0]

    def part_at(
        self, start: bytes, end: bytes, rev: int, limit: int, looks: int, page: PastPage | None = None
    ) -> tuple[list[bytes], bytes]:
        """Like `page_at`, but stop after about `looks` keys. Also return the key to resume at, b"" at the end."""
        found: list[bytes] = []
        count = 0
        step_max = thresholds().index_walk_keys
        step = min(limit, step_max) if limit > 0 else step_max
        while looks > 0:
            step = min(step, looks)
            keys = self.walk(start, end, step)
            for key in keys:
                if self.add_at(key, rev, found, page):
                    count += 1
                    if count == limit:
                        return found, key + b"\x00"
            if len(keys) < step:
                return found, b""
            start = keys[-1] + b"\x00"
            looks -= len(keys)
            step = min(step * 2, step_max)
        return found, start

    def add_at(self, key: bytes, rev: int, found: list[bytes], page: PastPage | None) -> bool:
        """Return whether a key exists at `rev`. If so, add it to `page`, and to `found` unless it is cached."""
        record = None if page is None else page.cache.get(key)
        if page is not None and record is not None and 0 < plain_mod_revision(record) <= rev:
            page.records.append(record)
            page.cached_bytes += len(record)
            return True
        main, sub = self.at(key, rev)
        if main:
            found.append(revision_key(main, sub))
            if page is not None:
                page.records.append(b"")
        return main > 0

    def count_part(self, start: bytes, end: bytes, rev: int, looks: int) -> tuple[int, bytes]:
        """Count how many of about the next `looks` keys exist at `rev`. Also return the key to resume at."""
        keys = self.walk(start, end, looks)
        count = 0
        for key in keys:
            if self.at(key, rev)[0]:
                count += 1
        return count, b"" if len(keys) < looks else keys[-1] + b"\x00"

    def count_at(self, start: bytes, end: bytes, rev: int) -> int:
        """Return how many keys of [start, end) exist at `rev`."""
        count = self.quick_count_at(start, end, rev)
        return count if count >= 0 else len(self.page_at(start, end, rev, 0))

    def quick_count_at(self, start: bytes, end: bytes, rev: int) -> int:
        """Return how many keys of [start, end) exist at `rev`, or -1 if counting them requires a scan."""
        now = self.live.count(start, end)
        key_count_log = self.key_count_log
        looks = key_count_log.looks(rev)
        if rev >= key_count_log.since and looks <= now + self.dead.count(start, end):
            self.looked += looks
            return now - key_count_log.net_creates(start, end, rev)
        return -1

    def any_kept(self, rev: int) -> bool:
        """Return whether a key exists at `rev` that was not deleted and put again at `rev`. See `mvcc.hash`."""
        found, rest = self.any_kept_part(b"", rev, thresholds().index_walk_keys)
        while rest:
            found, rest = self.any_kept_part(rest, rev, thresholds().index_walk_keys)
        return found

    def any_kept_part(self, start: bytes, rev: int, limit: int) -> tuple[bool, bytes]:
        """Like `any_kept`, for about `limit` keys from `start` on. Also return the key to resume at, b"" if final."""
        found, rest = self.part_at(start, b"", rev, 1, limit)
        if not found:
            return False, b"" if not start and self.quick_count_at(b"", b"", rev) == 0 else rest
        entry = self.entries[rest[:-1]]  # the scan resumes directly after the key that it has found
        if isinstance(entry, int) or not entry.deleted_by(rev, sub_of(found[0])):
            return True, b""
        return False, rest

    # Loading

    def load(self, key: bytes, main: int, sub: int, dead: bool, create: int, version: int) -> bool:
        """Add a revision read from disk. Revisions must ascend, and `finish_loading` makes the index usable.

        Return False if the revision is not a valid successor of the key's previous one. A key's first revision is valid
        if it is version 1, created at that revision. The caller ignores the result up to the compact revision.
        """
        shard = self.entries.shard(key)
        entry = shard.get(key)
        first = not dead and create == main and version == 1
        if dead:
            self._loaded_dead += 1
        if entry is None:
            if first and sub == 0:
                shard[key] = main
            else:
                shard[key] = KeyRevisions(create, version, main, sub, dead)
            if dead:
                self.superseded.add(main)
            if not self._runs or len(self._runs[-1]) == thresholds().load_run_keys:
                self._runs.append(untracked([]))
            self._runs[-1].append(key)
            return first
        if isinstance(entry, int):
            history = KeyRevisions(entry, 1, entry, 0, False)
            shard[key] = history
        else:
            history = entry
        if history.dead:
            self._loaded_dead -= 1
            follows = first
        else:
            follows = dead or (create == history.create and version == history.version + 1)
        self._push(history, main, sub, dead)
        history.create = create
        history.version = version
        return follows

    def finish_loading(self, rev: int) -> None:
        """Build the ordered sets; `rev` is the store's current revision."""
        live: list[bytes] = []
        dead: list[bytes] = []
        while self._runs:
            more_live, more_dead = self.take_run()
            live += more_live
            dead += more_dead
        live.sort()
        dead.sort()
        self.live.load(live)
        self.dead.load(dead)
        self.key_count_log.since = rev

    def take_run(self) -> tuple[list[bytes], list[bytes]]:
        """Return the next run of the loaded keys, split into live and deleted ones. At the end both are empty.

        Keys that were created one after another are adjacent in memory and often in order, so they sort quickly.
        """
        keys = self._runs.pop() if self._runs else []
        if self._loaded_dead == 0:
            return keys, []
        live: list[bytes] = untracked([])
        dead: list[bytes] = untracked([])
        entries = self.entries
        for key in keys:
            entry = entries[key]
            if isinstance(entry, KeyRevisions) and entry.dead:
                dead.append(key)
            else:
                live.append(key)
        return live, dead

    def finish_chunks(self, live: list[list[bytes]], dead: list[list[bytes]], rev: int) -> None:
        """Install the sorted sets of all keys, in chunks (see `SortedKeys.take`). `rev` is the current revision."""
        self.live.take(live)
        self.dead.take(dead)
        self.key_count_log.since = rev

    def shrink(self, limit: int) -> bool:
        """Free about `limit` keys of a discarded index. Return False when none are left.

        Dropping the last reference instead would free millions of objects at once, and block the event loop.
        """
        return len(self.entries.pop_some(limit)) == limit or self.live.shrink(limit) or self.dead.shrink(limit)

    # Helpers

    def _note_create(self, key: bytes, main: int) -> None:
        self.live.add(key)
        self.key_count_log.add(key, main * 2 + 1)

    def walk(self, start: bytes, end: bytes, step: int) -> list[bytes]:
        """Return a run of at least `step` live and dead keys from `start` on, ascending; fewer at the range's end."""
        keys = self.live.page(start, end, step)
        dead = self.dead.page(start, end, step)
        self.looked += len(keys) + len(dead)
        if not dead:
            return keys
        bound = b""
        if len(keys) == step:
            bound = keys[-1]
        if len(dead) == step and (not bound or dead[-1] < bound):
            bound = dead[-1]
        keys += dead
        keys.sort()
        if bound:
            del keys[bisect_left(keys, bound) + 1 :]
        return keys
