"""The backend: what the server writes to, and gives away as a whole (etcd: server/storage/backend/backend.go).

Writing, reading and committing is in `batched_db`. What is here concerns the file as a whole: snapshots and hashes of
it, a copy without gaps in its place (`defrag`), or another member's in its place (`adopt`).

What was not committed when the backend is closed is dropped; the write-ahead log brings it back.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from mypy_extensions import mypyc_attr

from quorate.base.histogram import DEFRAG_SECONDS, HASH_SECONDS, SNAPSHOT_SECONDS, Histogram
from quorate.errors import CorruptError
from quorate.interfaces import Disk, Log, Loop
from quorate.sched.scheduler import CLIENT
from quorate.storage.batch import Batch
from quorate.storage.batched_db import BackendOptions, BatchedDb, open_db
from quorate.storage.bolt.db import Db
from quorate.storage.defrag import CLOSED, REPLACED, Defragmentation
from quorate.storage.view import ReadView, ViewHash

__all__ = ["Backend", "BackendOptions"]

_HASH_PAGES: Final = 64  # leaf pages hashed at a time
_SEARCHED: Final = 256  # pages looked at in a step, for those that are free


@mypyc_attr(allow_interpreted_subclasses=True)
class Backend(BatchedDb):
    """An open database. For the metrics, beside those of `BatchedDb`: `hash_seconds`, `snapshot_seconds` (how long a
    `snapshot_view` was open), `defrag_seconds`, `defragmenting`.
    """

    def __init__(self, loop: Loop, disk: Disk, path: str, log: Log, options: BackendOptions | None = None) -> None:
        """Open the file at `path`, or make it; wait while another process has it. Raises CorruptError, OSError."""
        super().__init__(loop, disk, path, log, BackendOptions() if options is None else options)
        self.defrag_seconds: Histogram = Histogram(DEFRAG_SECONDS)
        self.hash_seconds: Histogram = Histogram(HASH_SECONDS)
        self.snapshot_seconds: Histogram = Histogram(SNAPSHOT_SECONDS)
        self._defrag: Defragmentation | None = None

    def snapshot_view(self, done: Callable[[ReadView], None]) -> None:
        """Give a view as `read_view` does, to send the whole database: how long it stays open is measured."""
        self.read_view(_SnapshotView(self._loop, self.snapshot_seconds, done).deliver)

    def hash(self, done: Callable[[int], None]) -> None:
        """Commit, then hash all buckets in slices, and call `done` (Maintenance.Hash)."""
        self.read_view(_HashRun(self._loop, self.hash_seconds, done).start)

    # -- defragmentation

    @property
    def defragmenting(self) -> bool:
        """Tell whether a defragmentation is under way."""
        return self._defrag is not None

    def defragment(self, done: Callable[[Exception | None], None]) -> None:
        """Rewrite the file without its free pages, in the background, and call `done`; see `defrag`.

        A call while one is under way waits for that one.
        """
        if self._defrag is None:
            self._defrag = Defragmentation(self, self._loop, self._disk, self._log, self._defragmented)
            self._defrag.start()
        self._defrag.dones.append(done)

    def _defragmented(self, error: Exception | None) -> None:
        defrag, self._defrag = self._defrag, None
        if error is None and defrag is not None:
            self.defrag_seconds.observe(defrag.took_ns / 1e9)

    # -- a database from elsewhere

    def adopt(self, path: str, done: Callable[[], None]) -> None:
        """Go on with the database file at `path`, which takes the place of ours, and call `done`.

        What was not committed is dropped; views keep showing the old file. A defragmentation is given up; one that is
        asked for meanwhile is of the new file. Until then no commit begins, and nothing may be written. Raises nothing:
        an error is loop.fatal.
        """
        self.adopting = True
        self.build_rest()
        if self._defrag is not None:
            self._defrag.cancel(REPLACED)
        adoption = _Adoption(self._disk, self._log, self.path, path, self.options)
        self._loop.work(adoption.step, _Adopted(self._loop, self, adoption, done).then)

    def adopt_blocking(self, path: str) -> None:
        """Do what `adopt` does and wait for the disk: for the start of a member. Raises CorruptError, OSError."""
        self.adopted(_Adoption(self._disk, self._log, self.path, path, self.options).run(), _nothing)

    def adopted(self, db: Db, done: Callable[[], None]) -> None:
        """The file is in place, and whatever was in flight before is over. For `adopt`."""
        if self._closing:
            db.close()
            return
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._batch = Batch()
        self._revisions = self._batch.revisions
        self._in_flight = None
        self._pending = 0
        self._wake_at = 1
        self._held = True
        self.replace(db)
        self._held = False
        self.adopting = False
        done()
        if self._again or self._waiters or self._views:
            self._again = False
            self._request()

    # -- the end

    def close(self) -> None:
        """Close without committing. A commit in flight ends first, in the background; nobody is called back."""
        if self._closing:
            return
        self._closing = True
        self._stopped = True
        if self._timer is not None:
            self._timer.cancel()
        if self._defrag is not None:
            self._defrag.cancel(CLOSED)
        if self._commit is None:
            self._close_files()


class _Adoption:
    """What the storage thread does to put another database in the place of ours.

    In steps: the loop stands still while free pages are looked for, though it is done in another thread.
    """

    def __init__(self, disk: Disk, log: Log, path: str, new_path: str, options: BackendOptions) -> None:
        self._disk: Disk = disk
        self._log: Log = log
        self._path: str = path
        self._new_path: str = new_path
        self._unsafe_no_fsync: bool = options.unsafe_no_fsync
        self._db: Db | None = None

    def step(self) -> Db | None:
        """Go on, and return the database if it is in its place now. Raises CorruptError, OSError."""
        if self._db is None:
            self._db = open_db(self._disk, self._new_path, self._log, self._unsafe_no_fsync, search=False)
            return None
        if self._db.search_free(_SEARCHED, self._log):
            return None
        self._db.move(self._disk, self._path)
        return self._db

    def run(self) -> Db:
        while True:
            db = self.step()
            if db is not None:
                return db


class _Adopted:
    """Sees an adoption through, and hands the database to the backend."""

    def __init__(self, loop: Loop, backend: Backend, adoption: _Adoption, done: Callable[[], None]) -> None:
        self._loop: Loop = loop
        self._backend: Backend = backend
        self._adoption: _Adoption = adoption
        self._done: Callable[[], None] = done

    def then(self, result: object, error: BaseException | None) -> None:
        """The storage thread has made a step."""
        if isinstance(result, Db):
            self._backend.adopted(result, self._done)
        elif error is not None:
            self._backend.fail(error)
        else:
            self._loop.work(self._adoption.step, self.then)


def _nothing() -> None:
    """Nobody waits."""


class _SnapshotView:
    """Measures how long a view is open."""

    def __init__(self, loop: Loop, seconds: Histogram, done: Callable[[ReadView], None]) -> None:
        self._loop: Loop = loop
        self._seconds: Histogram = seconds
        self._done: Callable[[ReadView], None] = done
        self._began_ns: int = 0

    def deliver(self, view: ReadView) -> None:
        self._began_ns = self._loop.monotonic_ns()
        view.on_close = self._closed
        self._done(view)

    def _closed(self) -> None:
        self._seconds.observe((self._loop.monotonic_ns() - self._began_ns) / 1e9)


class _HashRun:
    """A hash in slices."""

    def __init__(self, loop: Loop, seconds: Histogram, done: Callable[[int], None]) -> None:
        self._loop: Loop = loop
        self._seconds: Histogram = seconds
        self._began_ns: int = loop.monotonic_ns()
        self._done: Callable[[int], None] = done
        self._view: ReadView | None = None
        self._hash: ViewHash | None = None

    def start(self, view: ReadView) -> None:
        self._view = view
        self._hash = ViewHash(view, True)
        self._run()

    def _run(self) -> None:
        view, job = self._view, self._hash
        assert view is not None
        assert job is not None
        try:
            for _ in range(_HASH_PAGES):
                if job.step():
                    view.close()
                    self._seconds.observe((self._loop.monotonic_ns() - self._began_ns) / 1e9)
                    self._done(job.value)
                    return
        except CorruptError as error:
            self._loop.fatal(error)
            return
        self._loop.scheduler.submit(CLIENT, self._run)
