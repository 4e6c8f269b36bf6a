"""The read side of the store. Current data comes from the sorted keys and the cache, and history from the backend.

    range       index: keys or revisions in order -> cache, else backend -> records, never decoded

Range requests, `watch` and `hash` need only `StoreReader`. `Store` adds writes. It is a separate class because it
imports `watch` and `hash`. Long reads fetch one page at a time and pin their revision (see `index_cursor`, `pins`).
"""

from collections.abc import Callable

from quorate.base.histogram import HASH_SECONDS, Histogram
from quorate.errors import COMPACTED, FUTURE_REV, LocalDamageError
from quorate.interfaces import Loop
from quorate.mvcc.key_index import KeyIndex, PastPage
from quorate.mvcc.key_leases import KeyLeases
from quorate.mvcc.pins import Pins
from quorate.mvcc.record import encode_key_value, without_value
from quorate.mvcc.revision import revision_key
from quorate.mvcc.value_cache import ValueCache
from quorate.sched.thresholds import thresholds
from quorate.storage.backend import Backend
from quorate.storage.bolt.residency import Residency
from quorate.storage.schema import KEY


class StoreOptions:
    """Sizes and intervals. The defaults are etcd's, for the settings that etcd has, unless noted."""

    def __init__(
        self,
        cache_bytes: int = 16 << 20,
        compaction_batch_limit: int = 0,  # see `compaction.BATCH_LIMIT`
        compaction_sleep_ns: int = 0,  # compactions are paced instead
        hash_batch: int = 2000,
        bulk_keys: int = 100,
        page_bytes: int = 256 << 10,
    ) -> None:
        self.cache_bytes = cache_bytes
        self.compaction_batch_limit = compaction_batch_limit
        self.compaction_sleep_ns = compaction_sleep_ns
        self.hash_batch = hash_batch
        self.bulk_keys = bulk_keys  # deletions of at least this many keys update the sorted sets in bulk
        self.page_bytes = page_bytes  # the approximate limit on record bytes read in one step


class StoreCounts:
    """The counters for the metrics etcd_mvcc_* and etcd_debugging_mvcc_*, since startup."""

    def __init__(self) -> None:
        self.ranges = 0
        self.puts = 0  # keys written, those in transactions, too
        self.deletes = 0  # delete_range calls
        self.txns = 0  # transactions of more than one operation
        self.put_bytes = 0  # keys and values


class RangeResult:
    """The outcome of a range: records in key order, the count that ignores the limit, and the store's revision."""

    def __init__(self, kvs: list[bytes], count: int, rev: int) -> None:
        self.kvs = kvs
        self.count = count
        self.rev = rev


class StoreReader:
    """The readable side of a store."""

    def __init__(self, backend: Backend, leases: KeyLeases, options: StoreOptions, loop: Loop) -> None:
        self.current_rev = 1
        """The main revision of the last transaction that changed something; 1 in an empty store."""
        self.compact_rev = -1
        """The revision of the last compaction; -1 when there was none."""
        self.pins = Pins()
        """The revisions that readers still need. Compactions delay their deletions for them."""
        self.backend = backend
        self.leases = leases
        self.options = options
        self.loop = loop
        self.counts = StoreCounts()
        self.read_bytes = 0  # total bytes of records read in batches
        self.hash_rev_seconds = Histogram(HASH_SECONDS)
        self.index = KeyIndex()
        self.cache = ValueCache(options.cache_bytes)
        self.residency: Residency | None = None  # while set, reads raise NotResidentError instead of waiting
        self.paused = False  # a transaction is paused, so the index holds changes that are not visible yet
        self.leases_known = True  # the lessor knows every key's lease: no record refers to a missing lease

    def range(self, key: bytes, end: bytes, rev: int, limit: int, count_only: bool) -> RangeResult:
        """Return the keys of the range at `rev` (0 or less: now), ascending, at most `limit` of them (0 or less: all).

        `end` b"" means the one key, b"\\0" all keys from `key` on. Raises COMPACTED and FUTURE_REV.
        """
        self.counts.ranges += 1
        return self.read_range(key, end, rev, limit, count_only, self.current_rev)

    def page(self, start: bytes, end: bytes, limit: int, keep: bool) -> tuple[list[bytes], bytes]:
        """Return the first current records of [start, end) (b"": no end), and the key to resume at (b"" at the end).

        It returns at most `limit` records and about `page_bytes`. With `keep`, small records are added to the cache.
        """
        keys = self.index.live.page(start, end, limit)
        records = self.some_records(keys, keep)
        if len(records) == len(keys) < limit:
            return records, b""
        return records, keys[len(records) - 1] + b"\x00"

    def bare_page(self, start: bytes, end: bytes, limit: int) -> tuple[list[bytes], bytes]:
        """Like `page`, without values. This normally needs only the index."""
        if not self.leases_known:
            records, rest = self.page(start, end, limit, False)
            return [without_value(record) for record in records], rest
        keys = self.index.live.page(start, end, limit)
        index, leases = self.index, self.leases
        records = []
        for key in keys:
            create, main, version = index.head(key)
            records.append(encode_key_value(key, create, main, version, b"", leases.lease_of(key)))
        return records, b"" if len(keys) < limit else keys[-1] + b"\x00"

    def page_at(self, start: bytes, end: bytes, rev: int, limit: int, looks: int) -> tuple[list[bytes], bytes]:
        """Like `page`, at an uncompacted revision, examining about `looks` keys.

        The list may be empty before the end, because the examined keys may not have existed at `rev`.
        """
        index, before = self.index, self.read_bytes
        last_look = index.looked + looks
        records: list[bytes] = []
        step = 1
        # Only the keys of each step are looked up, because a page of large records ends long before `limit`.
        while step > 0 and index.looked < last_look:
            page = PastPage(self.cache)
            found, start = index.part_at(start, end, rev, step, last_look - index.looked, page)
            records += self._completed(page, found)
            if not start:
                break
            step = min(self._next_step(len(records), self.read_bytes - before), limit - len(records))
        return records, start

    def some_records_at(self, keys: list[bytes], rev: int) -> list[bytes]:
        """Return the records at `rev` for a prefix of `keys`, up to about `page_bytes`.

        The keys must have existed at `rev`, which must not be compacted.
        """
        return self._within_a_page(len(keys), lambda first, last: self._records_at(keys[first:last], rev))

    def some_records(self, keys: list[bytes], keep: bool = False) -> list[bytes]:
        """Return the current records for a prefix of `keys`, which must exist, up to about `page_bytes`."""
        return self._within_a_page(len(keys), lambda first, last: self._current_records(keys[first:last], keep))

    def revisions_at(self, keys: list[bytes], rev: int) -> list[bytes]:
        """Return the keys in the bucket `key` of the records that `keys` have at `rev`."""
        revisions: list[bytes] = []
        for key in keys:
            main, sub = self.index.at(key, rev)
            revisions.append(revision_key(main, sub))
        return revisions

    def record_at(self, key: bytes, rev: int) -> bytes | None:
        """Return the key's record at `rev`, or None if the key did not exist or compaction may have deleted it."""
        if rev < self.pins.deleted_rev:
            return None
        main, sub = self.index.at(key, rev)
        return self._record(key, main, sub) if main else None

    def read_range(self, key: bytes, end: bytes, rev: int, limit: int, count_only: bool, now: int) -> RangeResult:
        """Like `range`, with `now` as the current revision. A transaction's revision may be ahead of the store's."""
        if rev > now:
            raise FUTURE_REV.with_traceback(None)
        if rev <= 0:
            rev = now
        if rev < self.compact_rev:
            raise COMPACTED.with_traceback(None)
        present = rev == now and not (self.paused and now == self.current_rev)
        if not end:
            return self._range_one(key, rev, count_only, now, present)
        if end == b"\x00":
            end = b""
        elif end <= key:
            return RangeResult([], 0, now)
        index = self.index
        if not present:
            if count_only:
                return RangeResult([], index.count_at(key, end, rev), now)
            page = PastPage(self.cache)
            records = self._completed(page, index.page_at(key, end, rev, limit, page))
            count = index.count_at(key, end, rev) if 0 < limit <= len(records) else len(records)
            return RangeResult(records, count, now)
        if count_only:
            return RangeResult([], index.live.count(key, end), now)
        keys = index.live.page(key, end, limit)
        count = index.live.count(key, end) if 0 < limit <= len(keys) else len(keys)
        return RangeResult(self._current_records(keys, len(keys) <= thresholds().cached_range_keys), count, now)

    def _range_one(self, key: bytes, rev: int, count_only: bool, now: int, present: bool) -> RangeResult:
        record: bytes | None
        if present:
            record = self.current_record(key)
        else:
            main, sub = self.index.at(key, rev)
            record = self._record(key, main, sub) if main else None
        if record is None:
            return RangeResult([], 0, now)
        return RangeResult([] if count_only else [record], 1, now)

    def current_record(self, key: bytes) -> bytes | None:
        """Return the key's current record, None when it does not exist."""
        record = self.cache.get(key)
        if record is None:
            main, sub = self.index.current(key)
            if main:
                record = self.stored(main, sub)
                self.cache.add(key, record)
        return record

    def _current_records(self, keys: list[bytes], keep: bool) -> list[bytes]:
        """Return the current records of keys that exist, and `keep` the small ones in the cache if asked to."""
        cache = self.cache
        index = self.index
        records: list[bytes] = []
        missing: list[int] = []  # positions in `records`
        revisions: list[bytes] = []
        size = 0
        for place, key in enumerate(keys):
            record = cache.get(key)
            if record is None:
                main, sub = index.current(key)
                missing.append(place)
                revisions.append(revision_key(main, sub))
                record = b""
            size += len(record)
            records.append(record)
        self.read_bytes += size
        if missing:
            for number, stored in enumerate(self._records(revisions)):
                place = missing[number]
                records[place] = stored
                if keep and len(stored) <= thresholds().cached_record_bytes:
                    cache.add(keys[place], stored)
        return records

    def _records_at(self, keys: list[bytes], rev: int) -> list[bytes]:
        """Return the records that keys have at `rev`."""
        page = PastPage(self.cache)
        found: list[bytes] = []
        for key in keys:
            self.index.add_at(key, rev, found, page)
        return self._completed(page, found)

    def _completed(self, page: PastPage, revisions: list[bytes]) -> list[bytes]:
        """Return the records of a page, given the bucket keys of those that the cache lacks."""
        stored = self._records(revisions) if revisions else []
        if page.cached_bytes == 0:
            return stored
        self.read_bytes += page.cached_bytes
        records, number = page.records, 0
        for place in range(len(records) if stored else 0):
            if not records[place]:
                records[place] = stored[number]
                number += 1
        return records

    def _records(self, revisions: list[bytes]) -> list[bytes]:
        """Read the records of indexed puts from the backend, given their bucket keys."""
        records = [b""] * len(revisions)
        places = list(range(len(revisions)))
        if len(places) > 1:
            places.sort(key=revisions.__getitem__)  # adjacent revisions share pages
        stored = self.backend.get_many(KEY, [revisions[place] for place in places], self.residency)
        for number, place in enumerate(places):
            record = stored[number]
            if record is None:
                revision = revisions[place].hex()
                raise LocalDamageError("db", -1, f"revision {revision} is in the index but not in the key bucket")
            records[place] = record
            self.read_bytes += len(record)
        return records

    def _record(self, key: bytes, main: int, sub: int) -> bytes:
        """Return the record of a put that the index knows."""
        if self.index.current(key) == (main, sub):
            record = self.cache.get(key)
            if record is not None:
                return record
        return self.stored(main, sub)

    def lookup(self, revision: bytes) -> bytes | None:
        """Return an entry of the bucket `key`."""
        if self.residency is None:
            return self.backend.get(KEY, revision)
        return self.backend.get_many(KEY, [revision], self.residency)[0]

    def stored(self, main: int, sub: int) -> bytes:
        """Return the record of a put that the index knows, from the backend."""
        record = self.lookup(revision_key(main, sub))
        if record is None:
            raise LocalDamageError("db", -1, f"revision {main}_{sub} is in the index but not in the key bucket")
        return record

    def _within_a_page(self, count: int, read: Callable[[int, int], list[bytes]]) -> list[bytes]:
        """Return the first of `count` records, up to about `page_bytes`. `read(first, last)` fetches some of them."""
        before = self.read_bytes
        records: list[bytes] = []
        step = 1
        while len(records) < count and step > 0:
            records += read(len(records), len(records) + step)
            step = self._next_step(len(records), self.read_bytes - before)
        return records

    def _next_step(self, count: int, size: int) -> int:
        """Return how many more records to read for a page that has `count` records of `size` bytes; 0 if it is full."""
        space = self.options.page_bytes - size
        if space <= 0:
            return 0
        return max(1, min(3 * count, space * count // max(size, 1)))
