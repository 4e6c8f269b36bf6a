"""A bbolt database: opening the file, tracking its current state, and ordering commits.

The event loop's thread owns a `Db`. Other threads may only call `Commit.write` and read pinned states. There is one
write transaction at a time, and none while a commit is in flight:

    tx = db.begin_write()
    ...                          changes, in memory
    commit = tx.prepare()        on the loop: page images
    commit.write()               in the worker: disk
    db.finish(commit)            on the loop: the new state becomes the current one

A commit whose write failed cannot be finished, so the Db accepts no more write transactions. The content of the disk is
unknown, an fsync error must not be retried, and the member must stop.

Crash safety: commit T writes only pages that neither state T-1 nor any open reader uses. After an fsync it overwrites
the meta page of T-2. Whichever unsynced writes survive a crash, one meta page points to a complete state, T-1 or T.

As in etcd, the freelist is not stored in the file (bbolt: NoFreelistSync). Opening for writing rebuilds it by visiting
every page. A freelist left by an older writer is compared with the reachable pages, and dropped by the next commit.
This module never repairs a file; it raises CorruptError.
"""

import errno
from collections.abc import Iterator

from quorate.base.gil import let_threads_run
from quorate.errors import CorruptError, LocalDamageError
from quorate.interfaces import LOCK_FLOCK, LOCK_FLOCK_SHARED, Disk, File, Log
from quorate.sched.thresholds import thresholds
from quorate.storage.bolt.check import check_state
from quorate.storage.bolt.freelist import USED, Freelist
from quorate.storage.bolt.page import (
    FREELIST,
    HEADER,
    LEAF,
    MAX_PAGE_SIZE,
    META_SIZE,
    MIN_PAGE_SIZE,
    NO_FREELIST,
    PAGE_HEADER_SIZE,
    PAGE_SIZE,
    Meta,
    Pages,
    parse_meta,
    read_freelist,
)
from quorate.storage.bolt.reach import Reach
from quorate.storage.bolt.tx import Commit, Readers, ReadTx, WriteTx

INITIAL_PAGES = 4
BOTH_METAS_INVALID = "both meta pages are invalid"  # `ops.offline.files.explain` looks for this text
_SOURCE = "storage/bolt"  # the caller field of log lines


class Db:
    """An open bbolt file. Made by `Db.open`."""

    def __init__(self, path: str, file: File, meta: Meta, freelist: Freelist | None) -> None:
        self.path = path
        self.meta = meta  # the current state
        self.pages = Pages(path, file.map(), meta.page_size, meta.high_water)
        self.freelist = freelist  # None: open for reading only
        self.file_size = file.size()
        self.unprotected = 0  # bytes of the pages in use that have no checksums; known after `search_free`
        self._lacks_sums = bytearray()  # as in `Reach`
        self._file = file
        self._readers = Readers()
        self._writer: WriteTx | None = None

    @staticmethod
    def open(
        disk: Disk,
        path: str,
        log: Log,
        read_only: bool = False,
        wait: bool = True,
        page_size: int = PAGE_SIZE,
        search: bool = True,
    ) -> Db:
        """Open a file and lock it as bbolt does. A missing or partly initialized file is created with `page_size`.

        With `read_only` the lock is shared, nothing is created, and free pages are not searched for. If `search` is
        False, a writer must call `search_free` itself. Raises BlockingIOError if the file is locked and `wait` is
        False, OSError, and CorruptError.
        """
        file = _open_locked(disk, path, read_only, wait)
        opened = False
        try:
            fresh = not read_only and _never_used(file, page_size)
            if fresh:
                _initialize(file, page_size)
            meta = _choose_meta(file, path, log)
            _check_bounds(file, path, meta)
            if not read_only and not fresh:
                _make_durable(file, meta)
            db = Db(path, file, meta, None)
            if search and not read_only:
                db.search_free(Reach(db.pages, meta), log)
            opened = True
            return db
        finally:
            if not opened:
                file.close()

    def search_free(self, reach: Reach, log: Log) -> None:
        """Complete a traversal of the current state. Nothing can be written before that. Raises CorruptError."""
        while reach.step(thresholds().db_search_pages):
            let_threads_run()
        self.freelist = _freelist_of(reach.states, self.pages, self.meta, log)
        self.unprotected, self._lacks_sums = reach.unprotected, reach.lacks_sums

    @property
    def size(self) -> int:
        """Bytes allocated up to the high-water mark (what etcd reports as the database size)."""
        return self.meta.high_water * self.meta.page_size

    @property
    def size_in_use(self) -> int:
        """Bytes allocated less free pages; pages that wait for readers count as used, as in etcd."""
        free = self.freelist.free_count if self.freelist is not None else 0
        return self.size - free * self.meta.page_size

    @property
    def size_of_data(self) -> int:
        """Bytes in use, less the pages that wait for readers."""
        waiting = self.freelist.waiting_count if self.freelist is not None else 0
        return self.size_in_use - waiting * self.meta.page_size

    @property
    def open_read_txs(self) -> int:
        """How many read transactions are open."""
        return self._readers.total

    def begin_read(self) -> ReadTx:
        """Return a view of the current state, pinned until it is closed."""
        return ReadTx(self.pages, self.meta, self._readers, self._file)

    def begin_write(self) -> WriteTx:
        """Return the write transaction. None other may be open, and no commit in flight."""
        assert self.freelist is not None, f"{self.path} is open for reading only"
        assert self._in_flight() is None, "a commit is in flight"
        assert self._writer is None or self._writer.ended, "a write transaction is open"
        assert max(self.freelist.freed, default=0) <= self.meta.txid, "pages of the current state would be reused"
        self.freelist.release(list(self._readers.counts))
        self._writer = WriteTx(self.pages, self.meta, self.freelist, self._readers, self._file, self.file_size)
        return self._writer

    def finish(self, commit: Commit) -> None:
        """Make a written commit the current state."""
        assert commit is self._in_flight(), "not the commit in flight"
        assert commit.written, "the commit was not written"
        self._writer = None
        self.meta = commit.meta
        view = self.pages.view
        if commit.view is not None:
            self.file_size = commit.grow_to
            view = commit.view
        branches, leaf_bytes = self.pages.branches, self.pages.leaf_bytes
        if branches:
            for image in commit.images:
                if image.pgid in branches:
                    branches.pop(image.pgid, None)
        self.pages = Pages(self.path, view, self.meta.page_size, self.meta.high_water)
        self.pages.branches, self.pages.leaf_bytes = branches, leaf_bytes
        if self.unprotected and self.freelist is not None:
            self._count_rewritten(self.freelist.freed.get(self.meta.txid, []))

    def _count_rewritten(self, freed: list[int]) -> None:
        """Take the pages that a commit has freed out of `unprotected`. For `freed` see `Freelist`."""
        lacks_sums = self._lacks_sums
        for at in range(0, len(freed), 3):
            pgid = freed[at]
            if pgid < len(lacks_sums) and lacks_sums[pgid]:
                lacks_sums[pgid] = 0
                self.unprotected -= freed[at + 1] * self.meta.page_size

    def evict_map(self) -> None:
        """Release the resident memory of the mapping. This blocks, and may run in any thread."""
        self._file.evict_map()

    def check(self, states: bytearray | None = None) -> Iterator[str]:
        """Yield every inconsistency of the current state; see `check_state`. Nothing may be committed meanwhile."""
        assert self._in_flight() is None, "a commit is in flight"
        freed: bytearray | None = None
        if self.freelist is not None:
            freed = self.freelist.state
        elif self.meta.freelist != NO_FREELIST:
            freed = bytearray(self.meta.high_water)
            try:
                for pgid in read_freelist(self.pages, self.meta.freelist)[0]:
                    freed[pgid] = 1
            except CorruptError:
                freed = None  # `check_state` reports this
        yield from check_state(self.pages, self.meta, freed, states)

    def move(self, disk: Disk, path: str) -> None:
        """Rename the file to `path` durably, keeping it locked throughout. Raises OSError.

        This blocks. It may run in the storage thread if the event loop does not use this Db meanwhile.
        """
        disk.rename(self.path, path)
        disk.sync_dir(path.rpartition("/")[0] or ".")
        self.path = self.pages.path = path
        self._file.renamed(path)

    def detach(self) -> File:
        """Retire this Db and return its file, still open and locked. Reading its pages fails from then on."""
        # Accessing a truncated part of the mapping would kill the process.
        self.pages.view.release()
        return self._file

    def _in_flight(self) -> Commit | None:
        return self._writer.commit if self._writer is not None else None

    def close(self) -> None:
        """Close the file and release the lock. Its views must not be used afterwards."""
        self._file.close()


def _open_locked(disk: Disk, path: str, read_only: bool, wait: bool) -> File:
    """Open and lock the file, and make sure that `path` still refers to it once it is locked.

    The previous lock holder may have replaced the file, as defragmentation does. A reader can use the old file.
    """
    while True:
        file = disk.open(path, create=not read_only, read_only=read_only, mode=0o600)
        ready = False
        try:
            if not file.lock(LOCK_FLOCK_SHARED if read_only else LOCK_FLOCK, wait):
                raise BlockingIOError(errno.EWOULDBLOCK, "the file is locked by another process", path)
            ready = read_only or file.named()
        finally:
            if not ready:
                file.close()
        if ready:
            return file


def _never_used(file: File, page_size: int) -> bool:
    """Return whether a file is empty or its initialization was interrupted. So few pages cannot hold a commit."""
    size = file.size()
    if not 0 < size <= INITIAL_PAGES * page_size:
        return size == 0
    offset = 0
    while offset <= MAX_PAGE_SIZE:
        # Try every possible offset of the second meta page, because the file may have another page size.
        meta = parse_meta(file.read_at(PAGE_HEADER_SIZE + META_SIZE, offset))
        if isinstance(meta, Meta) and (meta.txid > 1 or meta.high_water != INITIAL_PAGES):
            return False
        offset = max(MIN_PAGE_SIZE, 2 * offset)
    return True


def _initialize(file: File, page_size: int) -> None:
    """Write the four pages of a new file as bbolt does."""
    pages = [Meta(page_size, 3, 0, 2, INITIAL_PAGES, txid).page(txid, txid) for txid in (0, 1)]
    for pgid, flags in ((2, FREELIST), (3, LEAF)):
        pages.append(HEADER.pack(pgid, flags, 0, 0) + bytes(page_size - PAGE_HEADER_SIZE))
    file.write_at(b"".join(pages), 0)
    file.sync()


def _choose_meta(file: File, path: str, log: Log) -> Meta:
    """Return the valid meta with the higher transaction; raise CorruptError when both are invalid."""
    length = PAGE_HEADER_SIZE + META_SIZE
    first = parse_meta(file.read_at(length, 0))
    second: Meta | str = "no meta page found at any page size"
    if isinstance(first, Meta):
        second = parse_meta(file.read_at(length, first.page_size))
        if isinstance(second, Meta) and second.page_size != first.page_size:
            second = f"page size {second.page_size} differs from that of the first meta page"
    else:
        # The page size is unknown without the first meta page, so try each size.
        page_size = MIN_PAGE_SIZE
        while page_size <= MAX_PAGE_SIZE:
            found = parse_meta(file.read_at(length, page_size))
            if isinstance(found, Meta) and found.page_size == page_size:
                second = found
                break
            page_size *= 2
    if isinstance(first, Meta) and isinstance(second, Meta):
        return first if first.txid >= second.txid else second
    if isinstance(first, str) and isinstance(second, str):
        raise LocalDamageError(path, 0, f"{BOTH_METAS_INVALID}: {first}; {second}")
    if isinstance(first, Meta):
        log.warn(_SOURCE, "ignored an invalid meta page", path=path, page=1, error=str(second))
        return first
    assert isinstance(second, Meta)
    log.warn(_SOURCE, "ignored an invalid meta page", path=path, page=0, error=str(first))
    return second


def _make_durable(file: File, meta: Meta) -> None:
    """Rewrite the current meta page and fsync it.

    The previous writer may have been killed before its fsync. Or the fsync failed, after which the page cache treats
    the unwritten page as clean. The pages that the meta page points to were fsynced before it. The next commit
    overwrites pages of the previous state, so that state must not be the only one on disk.
    """
    for offset in (0, meta.page_size):
        page = file.read_at(PAGE_HEADER_SIZE + META_SIZE, offset)
        found = parse_meta(page)
        if isinstance(found, Meta) and found.txid == meta.txid:
            file.write_at(page, offset)
    file.sync()


def _check_bounds(file: File, path: str, meta: Meta) -> None:
    at = (meta.txid % 2) * meta.page_size + PAGE_HEADER_SIZE
    size = file.size()
    if meta.high_water * meta.page_size > size:
        raise LocalDamageError(
            path, size, f"the file is truncated: expected {meta.high_water} pages of {meta.page_size} bytes"
        )
    if not 2 <= meta.root < meta.high_water:
        raise LocalDamageError(path, at, f"the root page {meta.root} is out of bounds: 2 to {meta.high_water - 1}")
    if meta.freelist != NO_FREELIST and not 2 <= meta.freelist < meta.high_water:
        raise LocalDamageError(
            path, at, f"the freelist page {meta.freelist} is out of bounds: 2 to {meta.high_water - 1}"
        )


def _freelist_of(states: bytearray, pages: Pages, meta: Meta, log: Log) -> Freelist:
    """Return the freelist of a state. Unreachable pages that a persisted freelist lacks are logged, and are free."""
    freelist = Freelist(states)
    if meta.freelist != NO_FREELIST:
        ids, _ = read_freelist(pages, meta.freelist)
        for pgid in ids:
            if states[pgid] == USED:
                at = meta.freelist * meta.page_size
                raise pages.fault(at, f"the freelist contains page {pgid}, which is in use")
        if len(ids) != freelist.free_count:
            leaked = freelist.free_count - len(ids)
            log.warn(_SOURCE, "found free pages that are missing from the freelist", path=pages.path, pages=leaked)
    return freelist
