"""Reading much of one revision, some at a time, while the store goes on changing.

A `IndexCursor` shows a range as it was when it began, or at the older revision that was asked for. While nothing is
written it reads the present state; afterwards the history, which knows the same. What it needs may not be deleted
meanwhile: from its first pause on it is pinned, and compactions wait for it with their deletions, for a minute at most
(see `pins`). After that, or when a snapshot replaces the store whose history does not reach back as far, it ends with
COMPACTED.
"""

from __future__ import annotations

from typing import Final

from quorate.errors import COMPACTED, FUTURE_REV
from quorate.mvcc.pins import Pin
from quorate.mvcc.record import key_value_fields, without_value
from quorate.mvcc.select import Best
from quorate.mvcc.store import Store

BYTES_A_RECORD: Final = 4096  # to read so much of a long record takes as long as to read another one
_KEYS_A_RECORD: Final = 10  # so many can be looked up in the index while one record is read


class IndexCursor:
    """The records of the keys in [key, end), as `Store.range` takes them, at `rev` (0 or less: now), in key order.

    `now` is the present revision where that is not the store's: of a write transaction, which is `writing`, or of a
    walk that is pinned. `work` tells how many records could have been read in the time that all has taken, about.

    Raises COMPACTED and FUTURE_REV, at the beginning; COMPACTED in `step`, too. `close` must follow a `pause`.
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
        self._store = store
        self._writing = writing
        self._index = store.index
        self._pin: Pin | None = None
        self.go_to(key, end)

    def go_to(self, key: bytes, end: bytes) -> None:
        """Go on with another range."""
        self.at = key  # where the rest begins
        self.finished = bool(end) and end != b"\x00" and end <= key
        self._key = key
        self._end = key + b"\x00" if not end else b"" if end == b"\x00" else end

    def pause(self) -> None:
        """Keep what is still to be read."""
        if self._pin is None:
            self._pin = self._store.pins.add(self.rev)

    def close(self) -> None:
        """Read nothing more."""
        self.finished = True
        if self._pin is not None:
            self._store.pins.remove(self._pin)
            self._pin = None

    def step(self, limit: int, bare: bool = False, part: int = 0) -> list[bytes]:
        """Return the next records, `limit` of them at most, perhaps none; `finished` tells the end.

        `bare`: without values. To find them may take as long as it takes to read `part` records, if that is more.
        """
        store = self._store
        self.check()
        before = store.read_bytes
        if self._is_present():
            if bare:
                records, self.at = store.bare_page(self.at, self._end, limit)
            else:
                keep = self._pin is None and not self._writing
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
        """Offer the next keys, in the time that about `limit` records take; return how many existed."""
        self.check()
        if not self._is_present():
            before = self._store.read_bytes
            records = self._past(limit, limit)
            for record in records:
                fields = key_value_fields(record)
                best.offer(fields[0], fields[1], fields[2], fields[3])
            self.finished = not self.at
            self._note_read(len(records), before)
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
        """Return the records of the first ones of some keys that have been offered, a page or less."""
        self.check()
        return self._store.some_records_at(keys, self.rev)

    def skip(self, limit: int) -> int:
        """Go on without reading, for the time that `limit` records take; return how many keys existed."""
        self.check()
        looked = self._index.looked
        count, self.at = self._index.count_part(self.at, self._end, self.rev, limit * _KEYS_A_RECORD)
        self._note_looks(looked)
        if not self.at:
            self.finished = True
        return count

    def count(self) -> int:
        """Return how many keys the range has, wherever the walk is; -1 when only walking through it could tell."""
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
        """Add to the work that so many records were read since the store had read `before` bytes."""
        self.work += count + (self._store.read_bytes - before) // BYTES_A_RECORD

    def _note_looks(self, looked: int) -> None:
        """Add to the work how many keys the index has looked at since it had `looked` at so many."""
        self.work += (self._index.looked - looked) // _KEYS_A_RECORD

    def _is_present(self) -> bool:
        """Tell whether the store's present state is what is wanted."""
        if self._writing:
            return self.rev == self.now
        return self.rev == self._store.current_rev and not self._store.paused

    def check(self) -> None:
        """See that the history is still there. Raises COMPACTED."""
        store, pin = self._store, self._pin
        if pin is None:
            return
        if store.index is not self._index:
            self._index = store.index
            if self.rev < store.compact_rev:
                pin.lost = True
        if pin.lost:
            raise COMPACTED.with_traceback(None)
