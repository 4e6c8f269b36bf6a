"""Deletes compacted revisions in the background (etcd: server/storage/mvcc/kvstore_compaction.go).

A compaction at revision C keeps what reads at C or later need: all revisions after C, and each key's latest revision up
to C if that is a put. It also keeps tombstones exactly at C, so that a watch from C misses no deletion.

Compactions run one at a time. Each scans the `key` bucket up to C in steps of at most `batch_limit` entries, or
fewer if values are large. A step deletes the revisions that are not kept, and compacts the index entries of their keys.
Every indexed revision is in the bucket, so this compacts the whole index without a separate long scan.

Steps are paced (`sched.pacing`). The next compaction is expected after the same time as this one came after the last.
If `sleep_ns` is set, a compaction instead sleeps that long after every `batch_limit` entries, as in etcd.

A commit writes each changed page to a new place before the old one is free, so deletions can grow the file. A
compaction therefore waits for a commit whenever the records that it kept between its deletions reach a share of the
space that is left below the quota. Far from the quota, that rarely or never happens. An open view, such as a
snapshot download, keeps the old pages in use, so near the quota a compaction also waits for it to close. But pages that
were written after the view are free as soon as they are replaced, so it does not wait if it, or a compaction queued
after it, may free many of those.

Progress is stored for crash recovery:
    meta/scheduledCompactRev     written when a compaction is accepted
    meta/finishedCompactRev      written with the last step
If scheduled > finished at startup, the compaction runs again, and finds only the revisions that are not deleted yet.

A compaction also computes the HashKV at C, as of the previous compaction. The last ten hashes are kept so that members
can compare them later (etcd: hash.go, hashStorage). The hash is not kept after an interrupted compaction, which has not
seen every entry. It is also not kept if no key counts as kept at C (see `hash`) and the hash includes entries that the
previous compaction left: etcd skips those entries here, but not on a member that has not compacted yet, so the hashes
could differ.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.base.gotext import format_duration
from quorate.base.histogram import Histogram, exponential
from quorate.base.units import MILLISECOND, SECOND
from quorate.errors import CorruptError, LocalDamageError
from quorate.interfaces import Log, Loop, Timer
from quorate.mvcc.hash import HASHES_KEPT, RevisionHash, RevisionHasher
from quorate.mvcc.key_index import KeyIndex
from quorate.mvcc.pins import Pins, ScannedRevision
from quorate.mvcc.record import key_and_value_length_in, key_of
from quorate.mvcc.revision import PUT_LENGTH, check_key, main_of, revision_in, revision_key, sub_of
from quorate.sched.limits import ITERATION_NS, STALLED_WATCH_NS
from quorate.sched.pacing import PERIOD_NS, SHARE_MAX
from quorate.sched.scheduler import BACKGROUND
from quorate.sched.thresholds import thresholds
from quorate.storage.backend import Backend
from quorate.storage.bolt.cursor import Cursor
from quorate.storage.progress import Progress
from quorate.storage.read_ahead import ReadAhead
from quorate.storage.schema import FINISHED_COMPACT_REV, KEY, META, SCHEDULED_COMPACT_REV
from quorate.storage.view import ReadView

BATCH_LIMIT: Final = 1000  # etcd's default

_SPACE_SHARES: Final = 6  # a commit rewrites up to two shares of the remaining space, on pages that may be half empty
_QUOTA_SHARES: Final = 1000  # the smallest share is this part of the quota, which bounds the number of commits
_PIN_POLL_NS: Final = 5 * MILLISECOND
_UNLIMITED: Final = 1 << 60


def read_meta_revision(backend: Backend | ReadView, name: bytes) -> int:
    """Return the main revision stored in the meta bucket, -1 when there is none. Raises CorruptError."""
    stored = backend.get(META, name)
    if stored is None:
        return -1
    if len(stored) != PUT_LENGTH:
        raise LocalDamageError("db", -1, f"meta key {name.decode()}: {stored!r} is not a valid revision")
    check_key(stored)
    return main_of(stored)


def _scanned(entry: Cursor) -> ScannedRevision:
    """Parse the current entry of a cursor. Raises CorruptError only if not even the record's key can be read."""
    try:
        key, value_length = key_and_value_length_in(entry.data, entry.value_at, entry.end_at)
    except ValueError:
        try:
            key, value_length = key_of(entry.value()), 0
        except ValueError as error:
            raise LocalDamageError("db", -1, f"revision {entry.key().hex()}: {error}") from error
    return ScannedRevision(entry.key(), key, value_length, entry.end_at - entry.value_at)


class _Job:
    def __init__(
        self,
        backend: Backend,
        index: KeyIndex,
        rev: int,
        before: int,
        complete: bool,
        done: Callable[[], None] | None,
        loop: Loop,
        log: Log,
    ) -> None:
        self.pace = loop.scheduler.pace(PERIOD_NS, holds_space=True)
        self.backend = backend
        self.index = index
        self.rev = rev
        self.before = before  # the previous compact revision
        self.complete = complete  # the previous compaction had finished
        self.done = done
        self.next = b""
        self.end = revision_key(rev + 1, 0)
        self.ahead = ReadAhead(loop, self.end)
        self.progress = Progress(loop, log, "compacting", backend.size_in_use())
        self.new_bytes = backend.added_after_views(revision_key(rev, 0))  # that it may free despite open views
        self.read_bytes = 0
        self.since_pause = 0  # entries
        self.slice_bytes = 0  # of the records that the current slice has read and not deleted
        self.waiting = False  # for a commit, or for pages to be read
        self.hasher: RevisionHasher | None = None
        self.keeps_any = False  # see `KeyIndex.any_kept`
        self.due_ns = loop.monotonic_ns()  # when it was scheduled
        self.urgent = False  # see `pins`
        self.delayed = False  # it has paused for clients, or waited for a reader or behind a compaction that did
        self.started_ns = 0
        self.index_ns = 0  # time spent deciding what to keep


class Compactor:
    """Runs compactions, first in, first out."""

    def __init__(self, batch_limit: int, sleep_ns: int, loop: Loop, log: Log, pins: Pins) -> None:
        self.hashes: list[RevisionHash] = []  # of the last compactions, ascending
        self.keys_deleted = 0
        self.bytes_deleted = 0
        self.last_time_s = 0  # Unix time at which the last compaction finished
        self.pause_ms = Histogram(exponential(1, 2, 13))
        self.index_pause_ms = Histogram(exponential(0.5, 2, 14))  # of the index alone, summed over the slices
        self.total_ms = Histogram(exponential(100, 2, 14))
        self.owed = 0  # entries that should be scanned soon; until they are, steps last up to ITERATION_NS
        self.quota_bytes = -1  # of the database file; negative if there is none
        self._rewritten_bytes = 0  # of the records kept between deletions, since the last wait for a commit
        self._batch_limit = batch_limit or BATCH_LIMIT
        self._has_flags = bool(batch_limit or sleep_ns)
        self._sleep_ns = sleep_ns
        self._loop = loop
        self._log = log
        self._pins = pins
        self._jobs: list[_Job] = []
        self._scheduled_ns = loop.monotonic_ns() - PERIOD_NS  # of the latest compaction
        self._timer: Timer | None = None
        self._held = False  # the last step had to wait, and for longer than an urgent compaction waits for watchers
        self._armed = False  # a step is scheduled, directly or by the timer

    def schedule(
        self, backend: Backend, index: KeyIndex, rev: int, before: int, done: Callable[[], None] | None
    ) -> None:
        """Schedule a compaction at `rev`; the previous one was at `before`. Call `done` once the result is durable."""
        scheduled = read_meta_revision(backend, SCHEDULED_COMPACT_REV)
        complete = scheduled == read_meta_revision(backend, FINISHED_COMPACT_REV)
        backend.put(META, SCHEDULED_COMPACT_REV, revision_key(rev, 0))
        backend.commit()
        now_ns = self._loop.monotonic_ns()
        job = _Job(backend, index, rev, before, complete, done, self._loop, self._log)
        job.pace.period_ns, self._scheduled_ns = min(now_ns - self._scheduled_ns, PERIOD_NS), now_ns
        for late in self._jobs:
            late.pace.awaited = True
            job.delayed = late.delayed
        self._jobs.append(job)
        self._arm(0)

    def busy(self) -> bool:
        """Return whether a compaction is in progress."""
        return bool(self._jobs)

    def is_unpaced(self) -> bool:
        """Return whether a compaction is in progress, and takes more than a small share of the time."""
        if not self._jobs:
            return False
        return self._sleep_ns > 0 or self._jobs[0].pace.share(self._loop.monotonic_ns()) > SHARE_MAX

    def hurry(self) -> None:
        """Make the scheduled compactions urgent: they stop waiting for slow watchers, and pausing for clients."""
        for job in self._jobs:
            job.urgent = job.pace.awaited = True
        self._held = False  # until the next step shows otherwise

    def is_catching_up(self) -> bool:
        """Return whether urgent compactions have been delayed, and nothing holds them up for long any more."""
        if not any(job.urgent and job.delayed for job in self._jobs):
            return False
        return not self._held

    def abandon(self) -> None:
        """Drop all compactions and call their callbacks, because the backend is being replaced."""
        jobs = self._jobs
        self._jobs = []
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            self._armed = False
        for job in jobs:
            if job.done is not None:
                self._loop.soon(job.done)

    def _arm(self, delay_ns: int) -> None:
        """Schedule a step after `delay_ns`, unless one is already scheduled."""
        if self._armed:
            return
        self._armed = True
        if delay_ns:
            self._timer = self._loop.later(delay_ns, self._submit)
        else:
            self._submit()

    def _submit(self) -> None:
        self._timer = None
        self._loop.scheduler.submit(BACKGROUND, self._step)

    def _step(self) -> None:
        self._armed = False
        if not self._jobs or self._jobs[0].waiting:
            return
        job, now_ns = self._jobs[0], self._loop.monotonic_ns()
        held = self._pins.hold(job.rev, now_ns - job.due_ns, job.urgent) or self._waits_for_views(job.backend)
        self._held = held and now_ns - job.due_ns >= STALLED_WATCH_NS
        if held:
            for each in self._jobs:
                each.delayed = True
            self._arm(max(self._sleep_ns, _PIN_POLL_NS))
        else:
            try:
                self._slice()
                while self.owed > 0 and self._jobs and self._jobs[0] is job and not job.waiting:
                    if self._loop.monotonic_ns() - now_ns > ITERATION_NS:
                        break
                    self._slice()
            except CorruptError as error:
                self._loop.fatal(error)

    def _waits_for_views(self, backend: Backend) -> bool:
        """Return whether the quota is near, and compacting would use space instead of freeing it, because of views."""
        quota = self.quota_bytes
        if quota < 0 or backend.open_read_txs == 1 or self._jobs[-1].new_bytes > quota // 100:
            return False
        if backend.size() >= quota - quota // 100:
            return False  # writes are about to be refused, and only a defragmentation after the compaction helps
        used = backend.size_in_use()
        return used > quota - quota // 10 and used - backend.size_of_data() > quota // 100

    def _slice(self) -> None:
        """Do one slice of the first job."""
        job = self._jobs[0]
        started_ns = self._loop.monotonic_ns()
        hasher = job.hasher
        if hasher is None:
            job.started_ns = job.started_ns or started_ns
            job.keeps_any, job.next = job.index.any_kept_part(job.next, job.rev, self._batch_limit)
            if job.next:
                self._arm(self._pause_ns(job, 0))
                return
            hasher = RevisionHasher(job.index, job.rev, job.before, job.keeps_any)
            job.hasher = hasher
            self._pins.deleted_rev = job.rev
        share_bytes = self._share_bytes(job.backend)
        if self._rewritten_bytes >= share_bytes:
            job.waiting = True
            job.backend.commit(partial(self._committed, job))
            return
        if not job.ahead.ready(job.backend.tx, job.next, partial(self._resume, job)):
            job.waiting = True
            return
        rows: list[ScannedRevision] = []
        count = self._read(job, hasher, rows, share_bytes)
        job.read_bytes += job.slice_bytes
        job.progress.report(job.read_bytes)
        self.owed -= min(self.owed, count)
        index_started_ns = self._loop.monotonic_ns()
        self._delete_superseded(job, rows)
        job.index_ns += self._loop.monotonic_ns() - index_started_ns
        if job.next:
            self._arm(self._pause_ns(job, count))
        else:
            self._finish(job, hasher)
        self.pause_ms.observe((self._loop.monotonic_ns() - started_ns) // MILLISECOND)  # whole milliseconds, as in etcd

    def _pause_ns(self, job: _Job, count: int) -> int:
        """Return the pause after a slice that has read `count` entries."""
        if not self._sleep_ns:
            pause_ns = 0 if self.owed else job.pace.pause_ns(self._loop.monotonic_ns())
            job.delayed = job.delayed or pause_ns > 0
            return pause_ns
        job.since_pause = (job.since_pause + count) % self._batch_limit
        return self._sleep_ns if count and not job.since_pause else 0

    def _share_bytes(self, backend: Backend) -> int:
        """Return how many bytes of records may be rewritten before the compaction waits for a commit."""
        quota = self.quota_bytes
        if quota < 0 or backend.size() >= quota:  # such a file needs a defragmentation in any case
            return _UNLIMITED
        reusable = (backend.size() - backend.size_in_use()) // 2  # large records need adjacent free pages
        return max((quota - backend.size() + reusable) // _SPACE_SHARES, quota // _QUOTA_SHARES)

    def _committed(self, job: _Job) -> None:
        self._rewritten_bytes = 0
        self._resume(job)

    def _resume(self, job: _Job) -> None:
        job.waiting = False
        self._arm(0)

    def _read(self, job: _Job, hasher: RevisionHasher, rows: list[ScannedRevision], limit_bytes: int) -> int:
        """Hash the next entries and return their number. Add those that may have to be deleted to `rows`."""
        limit = self._batch_limit - job.since_pause
        if not self._has_flags and job.pace.share(self._loop.monotonic_ns()) < 1:
            limit = min(limit, thresholds().db_paced_pairs)
        cursor = job.backend.cursor(KEY, job.next, job.end, limit)
        count = job.slice_bytes = 0
        while cursor.next():
            if job.slice_bytes >= limit_bytes:
                job.next = cursor.key()
                return count
            count += 1
            job.slice_bytes += cursor.end_at - cursor.key_at
            main = revision_in(cursor.data, cursor.key_at, cursor.value_at)[0]
            if job.index.superseded.may_contain(main):
                row = _scanned(cursor)
                hasher.add(cursor, row.revision, row.key)
                rows.append(row)
            else:
                hasher.add_kept(cursor, main)
        job.next = cursor.rest
        return count

    def _delete_superseded(self, job: _Job, rows: list[ScannedRevision]) -> None:
        index = job.index
        deleted: list[ScannedRevision] = []
        for row in rows:
            if not index.keeps(row.key, main_of(row.revision), sub_of(row.revision), job.rev):
                index.compact(row.key, job.rev)
                index.superseded.remove(main_of(row.revision))
                job.backend.delete(KEY, row.revision)
                deleted.append(row)
                self.bytes_deleted += row.record_length
                job.slice_bytes -= len(row.revision) + row.record_length
        if deleted:
            self._rewritten_bytes += job.slice_bytes
        self.keys_deleted += len(deleted)
        self._pins.deleted(deleted)

    def _finish(self, job: _Job, hasher: RevisionHasher) -> None:
        result = hasher.finish()
        job.backend.put(META, FINISHED_COMPACT_REV, revision_key(job.rev, 0))
        took_ns = self._loop.monotonic_ns() - job.started_ns
        self.total_ms.observe(took_ns // MILLISECOND)
        self.index_pause_ms.observe(job.index_ns // MILLISECOND)
        self.last_time_s = self._loop.time_ns() // SECOND
        self._log.info(
            "mvcc/kvstore_compaction.go",
            "finished scheduled compaction",
            **{"compact-revision": job.rev, "took": format_duration(took_ns), "hash": result.hash},
        )
        if job.complete:
            if job.keeps_any or not hasher.any_older:
                self._keep_hash(result)
        else:
            self._log.info("mvcc/kvstore.go", "previous compaction was interrupted, skip storing compaction hash value")
        job.backend.commit(job.backend.evict_map)  # not earlier, because the commit reads the changed pages again
        if job.done is not None:
            job.backend.commit(job.done)
        del self._jobs[0]
        if self._jobs:
            self._arm(0)

    def _keep_hash(self, result: RevisionHash) -> None:
        self._log.info(
            "mvcc/hash.go",
            "storing new hash",
            **{"hash": result.hash, "revision": result.rev, "compact-revision": result.compact_rev},
        )
        # Modify the list in place, because the store and the /members/hashkv handler share it.
        self.hashes.append(result)
        del self.hashes[:-HASHES_KEPT]
