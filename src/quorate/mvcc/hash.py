"""HashKV: a checksum of the `key` bucket up to a revision R (etcd: server/storage/mvcc/hash.go).

It is equal on all members, however far their background compactions have progressed. It is the CRC-32C of the bytes
"key", followed by each entry's key and value in order. These entries are skipped:
- Entries with main > R.
- Entries up to the compact revision that a compaction at R would not keep, because deletion runs in the background. If
  a compaction at R would keep nothing, etcd hashes every entry that still exists. Once its deletion has finished, those
  are the entries that the last compaction kept. Quorate always hashes exactly those, or members whose deletions have
  progressed differently would appear corrupt. For this purpose etcd does not count a key as kept if the transaction at
  R deleted it and put it again.
- Tombstones exactly at the compact revision, which etcd before 3.5.16 deleted.

etcd first collects the kept revisions of all keys. Quorate reads a pinned view in steps and looks up each affected
entry in the index, so neither memory nor the length of a step grows with the store. This is correct as long as the
index still covers R. Revisions after R do not change the result, and compactions that are requested later wait
(`Pins.hashing`). A compaction that is already running deletes nothing that is hashed, so it never waits for hashes that
start after it.
"""

from collections.abc import Callable
from typing import Final

from google_crc32c import extend, value

from quorate.base.units import MINUTE
from quorate.errors import CorruptError
from quorate.interfaces import Completion
from quorate.mvcc.key_index import KeyIndex
from quorate.mvcc.reader import StoreReader
from quorate.mvcc.record import key_of
from quorate.mvcc.revision import is_tombstone, main_of, revision_key, sub_of
from quorate.sched.scheduler import CLIENT
from quorate.sched.thresholds import thresholds
from quorate.storage.bolt.cursor import Cursor
from quorate.storage.read_ahead import ReadAhead
from quorate.storage.schema import KEY
from quorate.storage.view import ReadView

HASHES_KEPT: Final = 10
PACED_PERIOD_NS: Final = MINUTE  # short, because the next step of a check waits for the hash


class RevisionHash:
    """A finished hash, with the revision that it covers and the compact revision at that time."""

    def __init__(self, hash_value: int, rev: int, compact_rev: int) -> None:
        self.hash = hash_value
        self.rev = rev
        self.compact_rev = compact_rev


class RevisionHasher:
    """Hashes entries, fed in ascending order, up to `rev` as of `compact_rev`."""

    def __init__(self, index: KeyIndex, rev: int, compact_rev: int, keeps_any: bool) -> None:
        self._index = index
        self._rev = rev
        self.any_older = False  # whether the hash includes entries up to the compact revision
        self._compact_rev = compact_rev
        self._kept_at = rev if keeps_any else compact_rev
        self._crc: int = value(KEY)
        # The bytes that are not in `_crc` yet. A page stores keys and values in hash order, so one call hashes many.
        self._data = b""
        self._start = 0
        self._end = 0

    def add(self, entry: Cursor, revision: bytes, key: bytes | None) -> None:
        """Add the current entry of a cursor. `key` is that of its record, if known. Raises ValueError."""
        main = main_of(revision)
        if main > self._rev:
            return
        if main <= self._compact_rev:
            if self._index.at(key or key_of(entry.value()), self._kept_at) != (main, sub_of(revision)):
                return
            if main == self._compact_rev and is_tombstone(revision):
                return
        self.add_kept(entry, main)

    def add_kept(self, entry: Cursor, main: int) -> None:
        """Like `add`, for an entry that is known to be hashed, such as the current put of a key."""
        if main <= self._compact_rev:
            self.any_older = True
        if entry.data is not self._data or entry.key_at != self._end:
            self._flush()
            self._data = entry.data
            self._start = entry.key_at
        self._end = entry.end_at

    def add_all(self, cursor: Cursor) -> bytes:
        """Add all entries of a cursor, and return the key to resume at. Raises CorruptError, ValueError."""
        while cursor.next():
            self.add(cursor, cursor.key(), None)
        self._flush()
        self._data = b""  # many hashes may be waiting for their next step
        return cursor.rest

    def finish(self) -> RevisionHash:
        self._flush()
        return RevisionHash(self._crc, self._rev, self._compact_rev)

    def _flush(self) -> None:
        data = self._data
        whole = self._end - self._start == len(data)  # compiled code copies even a slice of everything
        self._crc = extend(self._crc, data if whole else data[self._start : self._end])
        self._start = self._end


class HashJob:
    """A HashKV in progress, up to the revision `asked` (0: the current one)."""

    def __init__(
        self, store: StoreReader, asked: int, done: Callable[[int, int, int], None], call: Completion, awaited: bool
    ) -> None:
        self._pace = store.loop.scheduler.pace(PACED_PERIOD_NS, holds_space=True, awaited=awaited)
        self._store = store
        self._index = store.index
        self._asked = asked
        rev = asked if asked != 0 else store.current_rev
        self._rev = rev
        self._done = done
        self._call = call
        self._now = store.current_rev
        self._compact_rev = store.compact_rev
        self._started_ns = store.loop.monotonic_ns()
        self._hasher: RevisionHasher | None = None
        self._view: ReadView | None = None
        self._next = b""
        self._ahead = ReadAhead(store.loop)

    def start(self, view: ReadView) -> None:
        """Start hashing a view that contains everything up to the revision."""
        self._view = view
        self._run()

    def _begin_again(self) -> None:
        """A snapshot has replaced the store: hash what is there now."""
        store = self._store
        self._release()
        if 0 < self._asked < store.compact_rev:
            self._done(0, store.current_rev, store.compact_rev)
        else:
            hash_pinned(store, self._asked, self._done, self._call, self._pace.awaited)

    def _run(self) -> None:
        try:
            self._slice()
        except CorruptError as damage:
            self._release()
            self._call.on_exception(damage)
        except ValueError as error:
            self._store.loop.fatal(error)

    def _release(self) -> None:
        assert self._view is not None
        self._view.close()
        self._store.pins.hashing.remove(self._compact_rev)

    def _slice(self) -> None:
        view = self._view
        assert view is not None
        if self._store.index is not self._index:
            self._begin_again()
            return
        if self._store.compact_rev != self._compact_rev:  # that compaction waits
            self._pace.awaited = True
        limit, hasher, keeps_any = self._store.options.hash_batch, self._hasher, False
        if self._pace.share(self._store.loop.monotonic_ns()) < 1:
            limit = min(limit, thresholds().db_paced_pairs)
        if hasher is None:
            if self._compact_rev >= 0:
                keeps_any, self._next = self._index.any_kept_part(self._next, self._rev, limit)
                if self._next:
                    self._store.loop.scheduler.submit_paced(self._pace, CLIENT, self._run)
                    return
            hasher = self._hasher = RevisionHasher(self._index, self._rev, self._compact_rev, keeps_any)
        if self._rev >= 0:
            if not self._ahead.ready(view.tx, self._next, self._run):
                return
            self._next = hasher.add_all(view.cursor(KEY, self._next, revision_key(self._rev + 1, 0), limit))
            if self._next:
                self._store.loop.scheduler.submit_paced(self._pace, CLIENT, self._run)
                return
        self._release()
        result = hasher.finish()
        self._store.hash_rev_seconds.observe((self._store.loop.monotonic_ns() - self._started_ns) / 1e9)
        self._done(result.hash, self._now, result.compact_rev)


def hash_stored(store: StoreReader) -> RevisionHash:
    """Hash the whole backend in one blocking call, for a member that has restored its store but is not serving yet."""
    rev, limit = store.current_rev, store.options.hash_batch
    keeps_any = store.compact_rev >= 0 and store.index.any_kept(rev)
    hasher = RevisionHasher(store.index, rev, store.compact_rev, keeps_any)
    start, end = b"", revision_key(rev + 1, 0)
    ahead = ReadAhead(store.loop)
    while True:
        ahead.wait(store.backend.tx, start)
        start = hasher.add_all(store.backend.cursor(KEY, start, end, limit))
        if not start:
            return hasher.finish()


def hash_pinned(
    store: StoreReader, asked: int, done: Callable[[int, int, int], None], call: Completion, awaited: bool
) -> None:
    """Hash up to `asked` (0: the current revision) on a pinned view. Later compactions wait until it is done."""
    job = HashJob(store, asked, done, call, awaited)
    store.pins.hashing.append(store.compact_rev)
    store.backend.read_view(job.start)
