"""Reads a large range at one revision, in steps, while the store keeps changing.

An `IndexCursor` shows a range at the revision where it began, or at a requested older one. It reads the current state
until something is written, and the history after that. From its first pause it pins its revision, so compactions delay
their deletions for up to a minute (see `pins`). After that it fails with COMPACTED. It also fails that way if a
snapshot replaces the store and the new history does not include its revision.
"""

from typing import Final

from quorate.errors import COMPACTED, FUTURE_REV
from quorate.mvcc.pins import Pin
from quorate.mvcc.prefetcher import Prefetcher
from quorate.mvcc.record import key_value_fields, without_value
from quorate.mvcc.select import Best
from quorate.mvcc.store import Store
from quorate.sched.thresholds import thresholds

BYTES_A_RECORD: Final = 4096  # reading this many bytes of a large record costs as much as reading one more record
_KEYS_A_RECORD: Final = 10  # this many index lookups cost as much as reading one record
_CACHE_SHARES: Final = 4  # a cursor fills at most one such share of the value cache, so a long range cannot flush it


class IndexCursor:
    """The records of [key, end) at `rev` (0 or less: the current revision), in key order. See `Store.range`.

    `now` overrides the store's current revision, for a write transaction (which sets `writing`) or for a read that is
    already pinned. `work` estimates the cost so far, in units of one record read.

    The constructor raises COMPACTED and FUTURE_REV, and `step` may raise COMPACTED. After `pause`, `close` must be
    called. If records are not in the page cache, a read returns none, and the caller waits for `prefetcher`.
    """

    def __init__(self, store: Store, key: bytes, end: bytes, rev: int, now: int = 0, writing: bool = False) -> None:
        now = now or store.current_rev
        if rev > now:
            raise FUTURE_REV.with_traceback(None)
        if rev <= 0:
            rev = now
        if rev < store.compact_rev and rev != now:
            raise COMPACTED.with_traceback(None)
        self.now = now
        self.rev = rev
        self.work = 0
        self.prefetcher = store.write_prefetcher if writing else Prefetcher(store)
        self._read_bytes = 0
        self._store = store
        self._writing = writing
        self._index = store.index
        self._pin: Pin | None = None
        self.go_to(key, end)

    def go_to(self, key: bytes, end: bytes) -> None:
        """Move to another range."""
        self.at = key  # the key to resume at
        self.finished = bool(end) and end != b"\x00" and end <= key
        self._key = key
        self._end = key + b"\x00" if not end else b"" if end == b"\x00" else end

    def pause(self, pin: Pin | None = None) -> None:
        """Pin the revision, with a plain pin by default, so that the remaining records are not deleted."""
        if self._pin is None:
            self._pin = pin or Pin(self.rev)
            self._store.pins.put(self._pin)

    def close(self) -> None:
        """Stop reading and release the pin."""
        self.finished = True
        if self._pin is not None:
            self._store.pins.remove(self._pin)
            self._pin = None

    def step(self, limit: int, bare: bool = False, part: int = 0) -> list[bytes]:
        """Return up to `limit` more records, possibly none. `finished` is set at the end of the range.

        `bare` omits the values. The search may cost as much as reading `limit` or `part` records, whichever is more.
        """
        self.check()
        rows = min(limit, self.prefetcher.window)
        return self.prefetcher.attempt(lambda: self._read(rows, bare, part), lambda: self._upcoming(rows)) or []

    def get(self, key: bytes) -> list[bytes]:
        """Return the record of any one key, or no record if the key does not exist. This may move the cursor."""
        self.check()
        # After a stall, only a completed `step` resets the prefetcher.
        record = self._store.cache.get(key) if self._is_present() and not self.prefetcher.stalls else None
        if record is None:
            self.go_to(key, b"")
            return self.step(1)
        self.work += 1 + len(record) // BYTES_A_RECORD
        return [record]

    def _upcoming(self, limit: int) -> list[bytes]:
        most = thresholds().range_prefetch_records
        return self._index.part_at(self.at, self._end, self.rev, min(limit, most), most * _KEYS_A_RECORD)[0]

    def _read(self, limit: int, bare: bool, part: int) -> list[bytes]:
        store = self._store
        before = store.read_bytes
        if self._is_present():
            if bare:
                records, self.at = store.bare_page(self.at, self._end, limit)
            else:
                keep = self._read_bytes < store.options.cache_bytes // _CACHE_SHARES and not self._writing
                records, self.at = store.page(self.at, self._end, limit, keep)
        else:
            records = self._past(limit, max(limit, part))
            if bare:
                records = [without_value(record) for record in records]
        if not self.at:
            self.finished = True
        self._note_read(len(records), before)
        return records

    def offer(self, best: Best, limit: int) -> int:
        """Offer the next keys to `best`, at the cost of reading about `limit` records. Return how many keys existed."""
        self.check()
        if not self._is_present():
            records = self.step(limit)
            for record in records:
                fields = key_value_fields(record)
                best.offer(fields[0], fields[1], fields[2], fields[3])
            return len(records)
        index = self._index
        keys = index.live.page(self.at, self._end, limit * _KEYS_A_RECORD)
        for key in keys:
            create, mod, version = index.head(key)
            best.offer(key, create, mod, version)
        self.work += len(keys) // _KEYS_A_RECORD
        if len(keys) < limit * _KEYS_A_RECORD:
            self.finished = True
        else:
            self.at = keys[-1] + b"\x00"
        return len(keys)

    def records(self, keys: list[bytes]) -> list[bytes]:
        """Return the records for a prefix of `keys`, which were offered earlier; at most about one page."""
        self.check()
        store, rev, keys = self._store, self.rev, keys[: self.prefetcher.window]
        found = self.prefetcher.attempt(lambda: store.some_records_at(keys, rev), lambda: store.revisions_at(keys, rev))
        return found or []

    def skip(self, limit: int) -> int:
        """Advance without reading, at the cost of reading `limit` records. Return how many keys existed."""
        self.check()
        looked = self._index.looked
        count, self.at = self._index.count_part(self.at, self._end, self.rev, limit * _KEYS_A_RECORD)
        self._note_looks(looked)
        if not self.at:
            self.finished = True
        return count

    def count(self) -> int:
        """Return the number of keys in the whole range, or -1 if counting them requires a scan."""
        self.check()
        if self._end and self._end <= self._key:
            return 0
        if self._is_present():
            return self._index.live.count(self._key, self._end)
        looked = self._index.looked
        count = self._index.quick_count_at(self._key, self._end, self.rev)
        self._note_looks(looked)
        return count

    def _past(self, limit: int, part: int) -> list[bytes]:
        """Return the next records of the history."""
        looked = self._index.looked
        records, self.at = self._store.page_at(self.at, self._end, self.rev, limit, part * _KEYS_A_RECORD)
        self._note_looks(looked)
        return records

    def _note_read(self, count: int, before: int) -> None:
        """Add the cost of reading `count` records to `work`. `before` is the store's earlier `read_bytes`."""
        size = self._store.read_bytes - before
        self._read_bytes += size
        self.work += count + size // BYTES_A_RECORD

    def _note_looks(self, looked: int) -> None:
        """Add the cost of index lookups to `work`. `looked` is the index's earlier counter."""
        self.work += (self._index.looked - looked) // _KEYS_A_RECORD

    def _is_present(self) -> bool:
        """Return whether the cursor's revision is the store's current state."""
        if self._writing:
            return self.rev == self.now
        return self.rev == self._store.current_rev and not self._store.paused

    def check(self) -> None:
        """Raise COMPACTED if the cursor's revision is no longer available."""
        store, pin = self._store, self._pin
        if pin is None:
            return
        if store.index is not self._index:
            self._index = store.index
            if self.rev < store.compact_rev:
                pin.lost = True
        if pin.lost:
            raise COMPACTED.with_traceback(None)
