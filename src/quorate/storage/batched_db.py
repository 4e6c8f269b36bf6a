"""A database file with buffered writes: writing, reading and committing (etcd: batch_tx.go, read_tx.go).

    put, delete, append_revision ---> open batch --freeze--> batch in flight --commit--> file
    get, range <------------------------- first --------------- second ------------------ last

A commit begins `batch_interval` after the first change, after `batch_limit` changes, or on request. It always begins at
the end of an event-loop iteration, so a Raft entry is never partly committed. `before_commit` first adds the consistent
index, which is therefore in the same transaction as the effects of its entries. Pages are built on the event loop, in
time slices if there are many, and written in the storage thread. Reads see the frozen batch until its commit has
finished. Only one commit runs at a time; requests that arrive meanwhile join the next one.

    state (attributes)                   event                              next state
    -----------------------------------  ---------------------------------  -----------------------------------------
    idle                                 `_begin`, with changes             building
                                         `_begin`, without changes          idle; the callbacks are called
                                         `_begin`, while blocked            idle; sets `_postponed`
    building (`_in_flight`, `_builder`)  the last page is built             writing
    writing (`_in_flight`, `_commit`)    `_written`                         idle; the callbacks are called
    building or writing                  `_begin`                           unchanged; sets `_postponed`
    any                                  `fail` or `Backend.close`          stopped (`_stopped`), which is final

Three independent flags block new commits: `_suspended`, `_held` and `adopting`. A postponed commit is requested again
when one of them is cleared, or when the commit in flight ends.

A failed commit is fatal (`loop.fatal`) and is never retried, because the state of the disk is unknown until the next
start. Corruption in the file is fatal too. Nothing is committed after a fatal error.
"""

from collections.abc import Callable
from typing import Final

from mypy_extensions import mypyc_attr

from quorate.base.histogram import DISK_SECONDS, Histogram
from quorate.errors import CorruptError
from quorate.interfaces import Disk, Log, Loop, Timer
from quorate.sched.limits import JOB_SLICE_NS
from quorate.sched.scheduler import BACKGROUND
from quorate.sched.thresholds import thresholds
from quorate.storage.batch import Batch, first_beyond, merge, overlay
from quorate.storage.bolt.cursor import Cursor, ListCursor, TreeCursor
from quorate.storage.bolt.db import Db
from quorate.storage.bolt.residency import Residency
from quorate.storage.bolt.tx import Commit, ReadTx
from quorate.storage.commit_builder import CommitBuilder
from quorate.storage.nosync import NoSyncDisk
from quorate.storage.purge import Eraser
from quorate.storage.schema import KEY
from quorate.storage.view import ReadView

BATCH_INTERVAL_NS: Final = 100_000_000
BATCH_LIMIT: Final = 10_000

_CALLER: Final = "backend/backend.go"
_NEVER: Final = 1 << 60
_ALL: Final = 1 << 60


class BackendOptions:
    """The settings of a backend."""

    def __init__(
        self,
        batch_interval_ns: int = BATCH_INTERVAL_NS,
        batch_limit: int = BATCH_LIMIT,
        unsafe_no_fsync: bool = False,
        build_steps: int = _ALL,
        defrag_slice_pairs: int = 2048,
        defrag_short_pass_pairs: int = 5000,
    ) -> None:
        self.batch_interval_ns: int = batch_interval_ns
        self.batch_limit: int = batch_limit
        self.unsafe_no_fsync: bool = unsafe_no_fsync
        self.build_steps: int = build_steps  # limits a time slice if the clock stands still, as in the simulator
        self.defrag_slice_pairs: int = defrag_slice_pairs  # the most pairs that are copied per step
        # after a pass of at most this many pairs comes the last pass, which holds commits
        self.defrag_short_pass_pairs: int = defrag_short_pass_pairs


@mypyc_attr(allow_interpreted_subclasses=True)
class BatchedDb:
    """An open file and its open batch. Keys and values are bytes. Reads see every write immediately.

    Metrics: `commit_seconds` covers a whole commit. Its parts are `rebalance_seconds` (changing the trees) and
    `spill_seconds` (building pages) on the event loop, and `write_seconds` in the storage thread. There are also
    `commits` and `open_read_txs`.
    """

    def __init__(self, loop: Loop, disk: Disk, path: str, log: Log, options: BackendOptions, search: bool) -> None:
        """Open or create the file, waiting while another process has it locked. Raises CorruptError, OSError."""
        self.before_commit: Callable[[], None] | None = None
        self.on_freeze: Callable[[Batch], None] | None = None  # called with the batch of each commit
        self.path: str = path
        self.adopting: bool = False  # a received database is replacing this one: `Backend.adopt` to `_adopted`
        self.commits: int = 0
        self.commit_seconds: Histogram = Histogram(DISK_SECONDS)
        self.rebalance_seconds: Histogram = Histogram(DISK_SECONDS)
        self.spill_seconds: Histogram = Histogram(DISK_SECONDS)
        self.write_seconds: Histogram = Histogram(DISK_SECONDS)
        self.options: BackendOptions = options
        self._viewed_key: bytes = b""  # the last revision in the first of the views that have been open without a break
        self._added_bytes: int = 0  # of data, since that view was opened
        self._loop: Loop = loop
        self._disk: Disk = disk
        self._log: Log = log
        self._db: Db = open_db(disk, path, log, self.options.unsafe_no_fsync, search)
        self.tx: ReadTx = self._db.begin_read()  # the committed state; valid until the next commit finishes
        self._retired: list[Db] = []  # replaced files that still have readers
        self._batch: Batch = Batch()
        self._revisions: dict[bytes, bytes | None] = self._batch.revisions
        self._in_flight: Batch | None = None
        self._pending: int = 0  # changes in the open batch
        self._wake_at: int = 1  # at this many changes, `_wake` sets the timer or requests a commit
        self._timer: Timer | None = None
        self._scheduled: bool = False  # from `_request` until `_begin`
        self._postponed: bool = False  # `_begin` could not start a commit
        self._held: bool = False  # a defragmentation is replacing the file: `hold` to `release`, and only when idle
        self._suspended: bool = False  # a large transaction is partly written: `suspend` to `resume`
        self._stopped: bool = False  # set by `fail` and `Backend.close`
        self._closing: bool = False  # set by `Backend.close`; a write in flight closes the files when it ends
        self._waiters: list[Callable[[], None]] = []
        self._views: list[Callable[[ReadView], None]] = []
        self._builder: CommitBuilder | None = None  # builds the pages of the batch in flight
        self._commit: Commit | None = None
        self._commit_waiters: list[Callable[[], None]] = []
        self._commit_views: list[Callable[[ReadView], None]] = []
        self._size_of_data: int = 0  # before the commit in flight
        self._started_ns: int = 0
        self._prepared_ns: int = 0

    # -- writing

    def append_revision(self, key: bytes, value: bytes) -> None:
        """Put a pair into the `key` bucket. This is the hot path; ascending keys are the fastest to commit."""
        self._revisions[key] = value
        self._pending += 1
        if self._pending >= self._wake_at:
            self._wake()

    def append_revisions(self, keys: list[bytes], values: list[bytes]) -> None:
        """Like `append_revision`, for many pairs."""
        self._revisions.update(zip(keys, values, strict=True))
        self._pending += len(keys)
        if self._pending >= self._wake_at:
            self._wake()

    def put(self, bucket: bytes, key: bytes, value: bytes) -> None:
        """Set a key of a bucket that exists."""
        self._batch.changes(bucket)[key] = value
        self._changed()

    def delete(self, bucket: bytes, key: bytes) -> None:
        """Remove a key; nothing happens when it is absent."""
        self._batch.changes(bucket)[key] = None
        self._changed()

    def create_bucket(self, bucket: bytes) -> None:
        """Make a bucket, if it is absent."""
        if self.tx.bucket(bucket) is None and bucket not in self._batch.created:
            self._batch.created.append(bucket)
            self._changed()

    def _changed(self) -> None:
        self._pending += 1
        if self._pending >= self._wake_at:
            self._wake()

    def _wake(self) -> None:
        if self._pending >= self.options.batch_limit:
            self._wake_at = _NEVER
            self._request()
        else:
            self._wake_at = self.options.batch_limit
            self._timer = self._loop.later(self.options.batch_interval_ns, self._request)

    # -- reading

    def get(self, bucket: bytes, key: bytes) -> bytes | None:
        """Return a value, None when there is none."""
        changes = self._batch.buckets.get(bucket)
        if changes and key in changes:
            return changes[key]
        batch = self._in_flight
        if batch is not None:
            changes = batch.buckets.get(bucket)
            if changes and key in changes:
                return changes[key]
        tree = self.tx.bucket(bucket)
        return None if tree is None else tree.get(key, self.tx.file)

    def get_many(self, bucket: bytes, keys: list[bytes], residency: Residency | None = None) -> list[bytes | None]:
        """Return the values of ascending keys, None for those that are absent. See `Tree.get_many`."""
        tree = self.tx.bucket(bucket)
        values: list[bytes | None] = [None] * len(keys) if tree is None else tree.get_many(keys, residency)
        for batch in (self._in_flight, self._batch):
            changes = batch.buckets.get(bucket) if batch is not None else None
            if changes and not changes.keys().isdisjoint(keys):
                for place, key in enumerate(keys):
                    if key in changes:
                        values[place] = changes[key]
        return values

    def range(self, bucket: bytes, start: bytes, end: bytes, limit: int = 0) -> list[tuple[bytes, bytes]]:
        """Return the pairs with start <= key < end (b"": no end), ascending, at most `limit` of them (0: all)."""
        changes = overlay(self.uncommitted(), bucket, start, end)
        tree = self.tx.bucket(bucket)
        if not changes:
            return [] if tree is None else tree.range(start, end or None, limit)
        rows: list[tuple[bytes, bytes]] = []
        if tree is not None:
            # Each change may delete one of the file's pairs, so fetch that many more.
            rows = tree.range(start, end or None, limit + len(changes) if limit else 0)
        merged = merge(rows, changes)
        return merged[:limit] if limit else merged

    def part(self, bucket: bytes, start: bytes, end: bytes, limit: int) -> tuple[list[tuple[bytes, bytes]], bytes]:
        """Return the first pairs of a range and the key to resume at (b"" at the end); see `Tree.part`.

        The list may be empty before the end, if an uncommitted batch has deleted the pairs that were read from the
        file.
        """
        rows: list[tuple[bytes, bytes]] = []
        rest = b""
        tree = self.tx.bucket(bucket)
        if tree is not None:
            rows, rest = tree.part(start, end or None, limit)
        stop = first_beyond(self.uncommitted(), bucket, start, rest or end, limit)
        if stop != (rest or end):
            rest = stop
            rows = [row for row in rows if row[0] < stop]
        changes = overlay(self.uncommitted(), bucket, start, stop)
        if changes:
            rows = merge(rows, changes)
            if len(rows) > limit:
                del rows[limit:]
                rest = rows[-1][0] + b"\x00"
        return rows, rest

    def cursor(self, bucket: bytes, start: bytes, end: bytes, limit: int) -> Cursor:
        """Like `part`, without an object for each key and value: see `bolt.cursor`.

        The file is read in place up to the first uncommitted change. The next cursor, which begins there, uses `part`.
        """
        tree = self.tx.bucket(bucket)
        stop = first_beyond(self.uncommitted(), bucket, start, end, 0)
        if tree is None or (stop and stop <= start):
            rows, rest = self.part(bucket, start, end, limit)
            return ListCursor(rows, rest)
        return TreeCursor(tree, start, stop, limit, b"" if stop == end else stop)

    def uncommitted(self) -> list[Batch]:
        """Return the batches whose changes are not in the file yet, the older one first."""
        return [self._batch] if self._in_flight is None else [self._in_flight, self._batch]

    def read_view(self, done: Callable[[ReadView], None]) -> None:
        """Commit, then call `done` with a pinned view that includes at least all writes so far."""
        self._views.append(done)
        self._request()

    def size(self) -> int:
        """Return the bytes allocated in the file."""
        return self._db.size

    def size_in_use(self) -> int:
        """Return the bytes in use in the file."""
        return self._db.size_in_use

    def size_of_data(self) -> int:
        """Return the bytes in use, less the pages that only open views need."""
        return self._db.size_of_data

    def size_unprotected(self) -> int:
        """Return the bytes of the pages in use that have no checksums."""
        return self._db.unprotected

    def added_after_views(self, end: bytes) -> int:
        """Return about how many bytes below the revision `end` are newer than the open views, erring on the high side.

        Deleting those frees pages at once. Older pages stay in use until the views close.
        """
        return self._added_bytes if self.open_read_txs > 1 and end > self._viewed_key else 0

    @property
    def open_read_txs(self) -> int:
        """The number of open read transactions, including the backend's own."""
        return self._db.open_read_txs + sum([old.open_read_txs for old in self._retired])

    # -- committing

    def commit(self, done: Callable[[], None] | None = None) -> None:
        """Commit at the end of this iteration, or after the commit in flight. Call `done` once the data is durable."""
        if done is not None:
            self._waiters.append(done)
        self._request()

    def suspend(self) -> None:
        """Begin no commit until `resume`, because a transaction is partly written."""
        self._suspended = True

    def resume(self) -> None:
        """Let commits begin again."""
        self._suspended = False
        if self._postponed:
            self._postponed = False
            self._request()

    def _request(self) -> None:
        if not self._scheduled:
            self._scheduled = True
            self._loop.soon(self._begin)

    def _begin(self) -> None:
        self._scheduled = False
        if self._stopped:
            return
        if self._in_flight is not None or self._held or self._suspended or self.adopting:
            self._postponed = True
            return
        try:
            if self.before_commit is not None:
                self.before_commit()
        except (CorruptError, OSError, ValueError) as error:
            self.fail(error)
            return
        self._commit_waiters, self._waiters = self._waiters, []
        self._commit_views, self._views = self._views, []
        if self._freeze():
            self._build()
        else:
            self._notify()

    def _freeze(self) -> bool:
        """Start a new batch and prepare to commit the old one. Return False if there are no changes."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._wake_at = 1
        if self._pending == 0:
            return False
        self._started_ns = self._loop.monotonic_ns()
        self._size_of_data = self._db.size_of_data
        batch = self._batch
        self._in_flight = batch
        self._batch = Batch()
        self._revisions = self._batch.revisions
        self._pending = 0
        if self.on_freeze is not None:
            self.on_freeze(batch)
        self._builder = CommitBuilder(self._db, batch, self._loop.monotonic_ns)
        return True

    def _build(self) -> None:
        """Build pages of the batch in flight for one time slice, then reschedule or start the write."""
        if self._builder is None or self._stopped:
            return  # already built by `build_rest`, or never will be
        behind = self._pending // max(1, self.options.batch_limit)
        if self._build_for(self.options.build_steps, JOB_SLICE_NS * (1 + behind)):  # longer if writes outpace commits
            self._loop.scheduler.submit(BACKGROUND, self._build)

    def _build_for(self, steps: int, slice_ns: int) -> bool:
        """Build pages for one time slice. Return whether there are more to build."""
        try:
            commit = self._build_some(steps, slice_ns)
        except (CorruptError, OSError, ValueError) as error:
            self.fail(error)
            return False
        if commit is None:
            return True
        self._commit = commit
        self._loop.work(commit.write, self._written)
        return False

    def build_rest(self) -> None:
        """Build the remaining pages of the batch in flight without yielding."""
        if self._builder is not None:
            self._build_for(_ALL, _NEVER)

    def _build_some(self, steps: int, slice_ns: int) -> Commit | None:
        builder = self._builder
        assert builder is not None
        commit = builder.run(steps, slice_ns)
        if commit is not None:
            self._builder = None
            self._prepared_ns = self._loop.monotonic_ns()
            self.rebalance_seconds.observe(builder.fill_ns / 1e9)
            self.spill_seconds.observe(builder.spill_ns / 1e9)
        return commit

    def _written(self, _result: object, error: BaseException | None) -> None:
        commit, self._commit = self._commit, None
        assert commit is not None
        if self._closing:
            self._close_files()
        elif error is not None:
            self.fail(error)
        else:
            self._finish(commit)
            self._notify()

    def _finish(self, commit: Commit) -> None:
        self._db.finish(commit)
        self._added_bytes += max(0, self._db.size_of_data - self._size_of_data)
        if self._in_flight is not None:
            _OldBatch(self._loop, self._in_flight).shrink()
        self._in_flight = None
        self._renew_read()
        self.commits += 1
        now_ns = self._loop.monotonic_ns()
        self.write_seconds.observe((now_ns - self._prepared_ns) / 1e9)
        self.commit_seconds.observe((now_ns - self._started_ns) / 1e9)

    def _notify(self) -> None:
        """Call the callbacks of the finished commit, then request the next commit if one is pending."""
        assert self._in_flight is None, "the batch is not durable yet"
        waiters, self._commit_waiters = self._commit_waiters, []
        views, self._commit_views = self._commit_views, []
        try:
            for waiter in waiters:
                waiter()
            for callback in views:
                view = ReadView(self._db.begin_read(), self._reap)
                if self.open_read_txs == 2:
                    self._viewed_key, self._added_bytes = view.last_key(KEY), 0
                callback(view)
        except CorruptError as error:
            self.fail(error)
            return
        if self._postponed and not self._held and not self._suspended:
            self._postponed = False
            self._request()

    def _renew_read(self) -> None:
        self.tx.close()
        self.tx = self._db.begin_read()

    def fail(self, error: BaseException) -> None:
        """Stop permanently, because the disk cannot be trusted."""
        self._stopped = True
        self._loop.fatal(error)

    # -- replacing the file

    def hold(self) -> None:
        """Begin no commit until `release`."""
        assert self._in_flight is None, "a commit is in flight"
        self._held = True

    def release(self) -> None:
        """Let commits begin again."""
        self._held = False
        if self._postponed:
            self._postponed = False
            self._request()

    def replace(self, db: Db) -> None:
        """Switch to another file while commits are held. Open views keep showing the old one."""
        assert self._held, "commits must be held"
        assert self._in_flight is None, "a commit is in flight"
        self.tx.close()
        self._retired.append(self._db)
        self._db = db
        self.tx = db.begin_read()
        self.tx.file.advise_random()
        self._reap()

    def _reap(self) -> None:
        kept: list[Db] = []
        for old in self._retired:
            if old.open_read_txs:
                kept.append(old)
            else:
                Eraser(self._loop, old.detach()).start()
        self._retired = kept

    def _close_files(self) -> None:
        self.tx.close()
        self._db.close()
        for old in self._retired:
            old.close()
        self._retired = []


class _OldBatch:
    """Frees a committed batch in steps. Freeing a large one at once would block the event loop."""

    def __init__(self, loop: Loop, batch: Batch) -> None:
        self._loop: Loop = loop
        self._batch: Batch = batch

    def shrink(self) -> None:
        """Free one part, and reschedule until the batch is almost empty."""
        if self._batch.shrink(thresholds().db_free_changes):
            self._loop.scheduler.submit(BACKGROUND, self.shrink)


def open_db(disk: Disk, path: str, log: Log, unsafe_no_fsync: bool, search: bool = True) -> Db:
    """Open a database, waiting while it is locked. For `search` see `Db.open`. Raises CorruptError, OSError."""
    db_disk = NoSyncDisk(disk) if unsafe_no_fsync else disk
    try:
        db = Db.open(db_disk, path, log, wait=False, search=search)
    except BlockingIOError:
        log.info(_CALLER, "db file is flocked by another process, taking too long", path=path)
        db = Db.open(db_disk, path, log, wait=True, search=search)
    if not unsafe_no_fsync:
        # Without this, a power failure could lose the directory entry, and with it all later commits. The file may be
        # new, or the previous process may have been killed before it fsynced the directory.
        disk.sync_dir(path.rpartition("/")[0] or ".")
    return db
