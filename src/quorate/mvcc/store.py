"""The multi-version store (etcd: server/storage/mvcc/kvstore.go, kvstore_txn.go). Reads are in `reader`.

Every transaction that changes something gets the next main revision, and its changes get sub revisions from 0. Each
change adds one record to the backend's `key` bucket and one revision to the key index. Old revisions stay readable
until they are compacted.

    put         index: create_revision, version -> record -> backend, cache, lease -> watchers

All methods are called on the event loop, and transactions never overlap. A transaction's writes go straight into the
index and the backend's open batch, so its later reads see them. `current_rev` advances when it ends. Requests are
validated beforehand (keys are not empty, leases exist), so execution cannot fail.

A transaction that changes many keys may pause (`WriteTxn.pause`) to let other work run. Until it ends, readers see the
previous revision through the history, the backend commits nothing, and no other transaction begins.

Invariants:
- The index and the `key` bucket hold the same revisions, except during a compaction.
- compact_rev <= current_rev, and neither ever decreases, even across a restart. The last transaction's records may have
  been compacted, so startup takes the greatest of the last record's revision and both compaction revisions.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.base.gil import let_threads_run
from quorate.errors import COMPACTED, FUTURE_REV
from quorate.interfaces import Completion, Log, Loop
from quorate.mvcc.compaction import Compactor
from quorate.mvcc.hash import RevisionHash, hash_pinned
from quorate.mvcc.key_index import KeyIndex
from quorate.mvcc.key_leases import KeyLeases
from quorate.mvcc.loading import Loading
from quorate.mvcc.prefetcher import Prefetcher
from quorate.mvcc.reader import RangeResult, StoreCounts, StoreOptions, StoreReader
from quorate.mvcc.record import encode_key_value, encode_tombstone
from quorate.mvcc.revision import revision_key, tombstone_key
from quorate.mvcc.value_cache import ValueCache
from quorate.mvcc.watch.hub import WatchHub
from quorate.mvcc.watch.watcher import Watcher
from quorate.sched.thresholds import thresholds
from quorate.storage.backend import Backend
from quorate.storage.progress import Progress
from quorate.storage.read_ahead import ReadAhead

__all__ = ["KeyLeases", "RangeResult", "Store", "StoreCounts", "StoreOptions", "WriteTxn"]

_NO_WATCHERS: Final[list[Watcher]] = []


class Store(StoreReader):
    """The store. Pass it to `WatchHub.attach`, and call `restore`, before anything else."""

    def __init__(
        self, backend: Backend, leases: KeyLeases, watch: WatchHub, options: StoreOptions, loop: Loop, log: Log
    ) -> None:
        super().__init__(backend, leases, options, loop)
        self.watch = watch
        self.compactor = Compactor(options.compaction_batch_limit, options.compaction_sleep_ns, loop, log, self.pins)
        self.hashes: list[RevisionHash] = self.compactor.hashes
        self.write_prefetcher = Prefetcher(self, for_apply=True)  # of the transaction in progress
        self._log = log

    # Start

    def restore(self, memory_bytes: int = 0) -> None:
        """Build the index from the backend, attach keys to their leases, and resume an unfinished compaction.

        The lessor must be recovered first. `memory_bytes` is the member's memory limit, if it has one. Raises
        CorruptError if the `key` bucket holds an invalid record.
        """
        backend = self.backend
        loading, ahead = Loading(backend, self.leases), ReadAhead.of_load(self.loop, backend.tx, memory_bytes)
        progress = Progress(self.loop, self._log, "loading the database", backend.size())
        more = True
        while more:
            ahead.wait(backend.tx, loading.position)
            more = loading.step(thresholds().load_step_records)
            progress.report(loading.size)
            let_threads_run()
        backend.search_free(loading.reach)
        self._take(loading)

    def restore_from(self, backend: Backend, loaded: Loading) -> KeyIndex:
        """Switch to a backend that was received as a snapshot. `loaded` is its index; the leases are already loaded.

        Watchers catch up from the new history. Callbacks that wait for a compaction of the old backend are called.
        Return the old index, which the caller frees in steps.
        """
        seen, old = self.current_rev, self.index
        self.compactor.abandon()
        self.pins.restored()
        self.backend = backend
        self.cache = ValueCache(self.options.cache_bytes)
        self.compact_rev = -1
        self._take(loaded)
        self.watch.restored(seen)
        return old

    def _take(self, loaded: Loading) -> None:
        """Install the index and revisions that were loaded from the backend."""
        finished, scheduled = loaded.finished, loaded.scheduled
        if finished >= 0:
            self.compact_rev = finished
            self._log.info(
                "mvcc/kvstore.go",
                "restored last compact revision",
                **{"meta-bucket-name-key": "finishedCompactRev", "restored-compact-revision": finished},
            )
        self.pins.deleted_rev = max(scheduled, finished)
        self.index = loaded.index
        self.current_rev = loaded.current_rev
        self.leases_known = not loaded.unattached
        for lease in loaded.unattached:
            self._log.error("mvcc/kvstore.go", "failed to attach a lease", **{"lease-id": f"{lease:016x}"})
        self._log.info("mvcc/kvstore.go", "kvstore restored", **{"current-rev": self.current_rev})
        if scheduled > finished:
            self._start_compaction(scheduled, None)
            self._log.info(
                "mvcc/kvstore.go", "resume scheduled compaction", **{"scheduled-compact-revision": scheduled}
            )

    # Writing

    def put(self, key: bytes, value: bytes | memoryview, lease: int, want_prev: bool) -> bytes | None:
        """Put one key in its own transaction. With `want_prev`, return the previous record if there was one."""
        main = self.current_rev + 1
        watch = self.watch
        watchers = watch.synced.match(key) if watch.synced.size else _NO_WATCHERS
        if want_prev:  # etcd counts a read, and two operations as a transaction
            self.counts.ranges += 1
            self.counts.txns += 1
        prev = self.current_record(key) if want_prev else watch.previous(watchers, key)
        record = self._put(key, value, lease, main, 0)
        if watchers:
            watch.collect(watchers, key, record, prev)
        self.current_rev = main
        watch.publish()
        return prev if want_prev else None

    def begin(self) -> WriteTxn:
        """Begin a transaction; call `end`, or `pause`, before anything else is done with the store."""
        return WriteTxn(self)

    def _put(self, key: bytes, value: bytes | memoryview, lease: int, main: int, sub: int) -> bytes:
        """Write a put at (main, sub) and return its record."""
        counts = self.counts
        counts.puts += 1
        counts.put_bytes += len(key) + len(value)
        create, version = self.index.put(key, main, sub)
        record = encode_key_value(key, create, main, version, value, lease)
        self.backend.append_revision(revision_key(main, sub), record)
        self.cache.put(key, record)
        if version == 1:
            if lease != 0:
                self.leases.attach(lease, key)
        else:
            before = self.leases.lease_of(key)
            if before != lease:
                if before != 0:
                    self.leases.detach(before, key)
                if lease != 0:
                    self.leases.attach(lease, key)
        return record

    def _delete(self, keys: list[bytes], main: int, sub: int) -> None:
        """Write tombstones for ascending keys that exist, the first at (main, sub)."""
        records = [encode_tombstone(key) for key in keys]
        revisions = [tombstone_key(main, sub + place) for place in range(len(keys))]
        if len(keys) < self.options.bulk_keys:
            for place, key in enumerate(keys):
                self.index.tombstone(key, main, sub + place)
        else:
            self.index.tombstones(keys, main, sub)
        self.backend.append_revisions(revisions, records)
        cache, leases = self.cache, self.leases
        for key in keys:
            cache.drop(key)
            lease = leases.lease_of(key)
            if lease != 0:
                leases.detach(lease, key)

    # Maintenance

    def compact(self, rev: int, done: Callable[[], None] | None) -> None:
        """Compact the history before `rev`: immediately for readers and watchers, and in the background on disk.

        `done` is called when the deletion is finished and durable. Raises COMPACTED and FUTURE_REV.
        """
        if rev <= self.compact_rev:
            raise COMPACTED.with_traceback(None)
        if rev > self.current_rev:
            raise FUTURE_REV.with_traceback(None)
        self._start_compaction(rev, done)

    def hash_by_rev(
        self, rev: int, done: Callable[[int, int, int], None], call: Completion | None = None, awaited: bool = True
    ) -> None:
        """Compute the HashKV up to `rev` (0: the current revision). Raises COMPACTED and FUTURE_REV.

        `done` may be called before this returns. It gets the hash, the revision that was current at the call, and the
        hash's compact revision. If that is greater than a nonzero `rev`, a snapshot has replaced the store meanwhile,
        and the caller must respond with COMPACTED. Damage goes to `call.on_exception`. Unless the hash is `awaited`,
        it is paced.
        """
        now = self.current_rev
        for known in self.hashes:
            if known.rev == rev != 0:  # a compaction at 0, which may be the first, has a hash too
                self.hash_rev_seconds.observe(0.0)
                done(known.hash, now, known.compact_rev)
                return
        if 0 < rev < self.compact_rev:
            raise COMPACTED.with_traceback(None)
        if rev > now:
            raise FUTURE_REV.with_traceback(None)
        hash_pinned(self, rev, done, call or Completion(), awaited)

    def _start_compaction(self, rev: int, done: Callable[[], None] | None) -> None:
        before = self.compact_rev
        self.compact_rev = rev
        self.compactor.schedule(self.backend, self.index, rev, before, done)


class WriteTxn:
    """A transaction: operations that take effect as one revision. Each operation sees the effects of earlier ones.

    `rev` is the revision at which it began. Its writes are at rev + 1.
    """

    def __init__(self, store: Store) -> None:
        self.rev = store.current_rev
        self.changed = False
        self.size = 0  # bytes of the records that it has read and written, excluding deletions
        self._store = store
        self._sub = 0
        self._operations = 0
        self._paused = False

    def put(self, key: bytes, value: bytes, lease: int, want_prev: bool) -> bytes | None:
        """Put a key. With `want_prev`, return the previous record as this transaction sees it, if there was one."""
        self._operations += 1
        store = self._store
        if want_prev:  # which etcd counts as a read
            store.counts.ranges += 1
            self._operations += 1
        prev = store.current_record(key) if want_prev else None
        watch = store.watch
        watchers = watch.synced.match(key) if watch.synced.size else _NO_WATCHERS
        before = watch.previous(watchers, key)
        record = store._put(key, value, lease, self.rev + 1, self._sub)
        self.size += len(record) + len(prev or before or b"")
        self._sub += 1
        self.changed = True
        if watchers:
            # If this transaction has deleted the key, this put creates it, and a creation has no previous record.
            created = before is not None and store.index.head(key)[0] > self.rev
            watch.collect(watchers, key, record, None if created else before)
        return prev

    def delete_range(self, key: bytes, end: bytes, want_prev: bool) -> tuple[int, list[bytes]]:
        """Delete a range (see `Store.range`). Return the number of keys and, with `want_prev`, their records by key."""
        deletion = self.deletion(key, end, want_prev)
        while deletion.step(deletion.count):
            pass
        return deletion.count, deletion.prevs

    def deletion(self, key: bytes, end: bytes, want_prev: bool) -> Deletion:
        """Return the deletion of a range, to be done in parts."""
        self._operations += 1
        store = self._store
        store.counts.deletes += 1
        if want_prev:  # which etcd counts as a read
            store.counts.ranges += 1
            self._operations += 1
        return Deletion(self, self._existing(key, end), want_prev)

    def delete_each(self, keys: list[bytes]) -> None:
        """Delete each of the ascending `keys` that exists. Each key counts as one operation."""
        index = self._store.index
        self._delete([key for key in keys if index.current(key)[0]])
        self._operations += len(keys)
        self._store.counts.deletes += len(keys)

    def _delete(self, keys: list[bytes]) -> None:
        """Delete ascending keys that exist."""
        if not keys:
            return
        store = self._store
        if store.watch.synced.size:
            if len(keys) == 1:
                self._collect_deletions(keys)
            else:  # if a previous value is not cached, the watchers read the events from the history later
                store.write_prefetcher.cached_only(partial(self._collect_deletions, keys))
        store._delete(keys, self.rev + 1, self._sub)
        self._sub += len(keys)
        self.changed = True

    def _collect_deletions(self, keys: list[bytes]) -> None:
        watch = self._store.watch
        for key in keys:
            watchers = watch.synced.match(key)
            if watchers:
                watch.collect(watchers, key, None, watch.previous(watchers, key))

    def range(self, key: bytes, end: bytes, rev: int, limit: int, count_only: bool) -> RangeResult:
        """Read as `Store.range` does; without a revision it sees what the transaction has written so far."""
        self._operations += 1
        self._store.counts.ranges += 1
        found = self._store.read_range(key, end, rev, limit, count_only, self.latest())
        for record in found.kvs:
            self.size += len(record)
        return found

    def latest(self) -> int:
        """Return the revision that this transaction reads at."""
        return self.rev + 1 if self.changed else self.rev

    def count_cursor_read(self) -> int:
        """Count a range that an `IndexCursor` reads as an operation, and return `latest()`."""
        self._operations += 1
        return self.latest()

    def pause(self) -> None:
        """Hide this transaction's changes so that other work can run before it continues."""
        store = self._store
        if not self.changed:
            return  # there is nothing to hide
        if not self._paused:
            self._paused = store.paused = True
            store.watch.defer()
            store.backend.suspend()

    def end(self) -> None:
        """Finish the transaction: make the new revision current and notify watchers. It must not be used afterwards."""
        store = self._store
        if self._paused:
            store.paused = False
            store.backend.resume()
        if self._operations > 1:
            store.counts.txns += 1
        if self.changed:
            store.current_rev = self.rev + 1
            store.watch.publish()

    def _existing(self, key: bytes, end: bytes) -> list[bytes]:
        index = self._store.index
        if not end:
            return [key] if index.current(key)[0] else []
        return index.live.page(key, b"" if end == b"\x00" else end, 0)


class Deletion:
    """Deletes existing keys in steps. With `want_prev`, `prevs` collects their records in key order.

    The caller may remove the records from `prevs` after each step.
    """

    def __init__(self, txn: WriteTxn, keys: list[bytes], want_prev: bool) -> None:
        self.count = len(keys)
        self.prevs: list[bytes] = []
        self._txn = txn
        self._keys = keys
        self._want_prev = want_prev
        self._done = 0

    def step(self, limit: int) -> int:
        """Delete `limit` keys at most, fewer if large or uncached records are wanted; return how many are left."""
        keys = self._keys
        if self._done or limit < self.count:
            keys = keys[self._done : self._done + limit]
        if self._want_prev:
            records = self._records(keys) or []
            keys = keys[: len(records)]
            self.prevs += records
        self._txn._delete(keys)
        self._done += len(keys)
        return self.count - self._done

    def _records(self, keys: list[bytes]) -> list[bytes] | None:
        store, rev = self._txn._store, self._txn.latest()
        keys = keys[: store.write_prefetcher.window]
        return store.write_prefetcher.attempt(lambda: store.some_records(keys), lambda: store.revisions_at(keys, rev))
