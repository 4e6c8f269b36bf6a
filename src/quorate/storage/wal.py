"""The write-ahead log (WAL), in etcd's format (etcd: server/storage/wal/wal.go).

`Wal.create` creates a WAL, and `Wal.open` reads one and continues it. `buffer` frames a batch in memory, and `sync`
writes it in one call and makes it durable. Nothing that depends on a batch may leave the member before that. As in
etcd, a hard state that changes only the commit index is held in memory until the next write.

Threads: every method except `buffer` blocks on the disk, so a serving member calls them in worker threads. Only
`release_to` may run at the same time as another method. When a segment is full, `sync` also cuts it: it ends the
segment and starts the next one. This takes several times as long as a plain fsync, and `cut_due` announces it. A
segment can exceed SEGMENT_BYTES by what is saved before the next `sync`.

Errors: after any OSError the WAL rejects further calls. It is unknown what the failed call wrote, and a second
fdatasync may succeed although the first one lost pages. The member must stop, and recovers at the next start.

Invariants:
- Every segment but the last is fsynced and ends with its last record.
- A segment's directory entry is durable before anything in the segment is acknowledged.
- A committed entry is never overwritten. Term and commit index never decrease, and a vote stays until the term ends.
- A segment is released only if a durable snapshot record covers its entries.
- The next segment is preallocated as `0.tmp` or `1.tmp`.

Preallocated space reads as zeros, but the first write to each of its blocks changes the file's metadata, which the next
fdatasync must write too. Small writes therefore write zeros ahead of the records. On ext4 that takes a third off the
time of an fdatasync.
"""

import errno
from collections.abc import Callable
from typing import Final

from quorate.base.histogram import DISK_SECONDS, Histogram
from quorate.base.units import SECOND
from quorate.errors import LocalDamageError, storage_error
from quorate.interfaces import DISK_FULL, LOCK_OFD, Disk, File, Log
from quorate.raft.types import NO_LIMIT, Entry, HardState
from quorate.sched.thresholds import thresholds
from quorate.storage.wal_reader import RecordReader, WalContents, list_segments, read_log, select_segments
from quorate.storage.wal_record import (
    METADATA,
    SEGMENT_BYTES,
    SNAPSHOT,
    Framer,
    WalSnapshot,
    encode_wal_snapshot,
    parse_wal_name,
    wal_name,
)

_SLOW_SYNC_NS: Final = 1 * SECOND
_CALLER: Final = "wal/wal.go"
_PIPELINE: Final = "wal/file_pipeline.go"
_REPAIR: Final = "wal/repair.go"
_SPARE_NAMES: Final = ("0.tmp", "1.tmp")
_NO_STATE: Final = HardState()


def no_clock() -> int:
    """The default clock, for when durations are not measured."""
    return 0


class WalOptions:
    """The settings of a WAL. `clock` returns monotonic nanoseconds, and is called in the thread that calls `sync`."""

    def __init__(
        self,
        clock: Callable[[], int] = no_clock,
        unsafe_no_fsync: bool = False,
        segment_bytes: int = SEGMENT_BYTES,
    ) -> None:
        self.clock: Callable[[], int] = clock
        self.unsafe_no_fsync: bool = unsafe_no_fsync
        self.segment_bytes: int = segment_bytes


class Wal:
    """An open WAL. Use `create` or `open` to get one.

    `fsync_seconds`, `write_seconds` (per batch of records) and `bytes_written` are metrics.
    """

    def __init__(self, disk: Disk, path: str, metadata: bytes, log: Log, options: WalOptions) -> None:
        self.path: str = path
        self.fsync_seconds: Histogram = Histogram(DISK_SECONDS)
        self.write_seconds: Histogram = Histogram(DISK_SECONDS)
        self.bytes_written: int = 0
        self._disk: Disk = disk
        self._log: Log = log
        self._options: WalOptions = options
        self._metadata: bytes = metadata
        self._state: HardState = _NO_STATE
        # The highest index of any record. Segments are named after it, so that readers can find the records for an
        # index. If a crash kept a leader's snapshot from taking effect, its record precedes entries with lower indexes.
        self._last_index: int = 0
        self._snapshot_index: int = 0  # of the newest snapshot record that is known to be durable
        self._framer: Framer = Framer(0)
        self._segments: list[File] = []  # locked, ascending; the last one is written to
        self._tail_number: int = 0
        self.offset: int = 0  # where the next record goes in the last segment
        self._zeroed: int = 0  # the end of the zeros that were written to the last segment
        self._spare: File | None = None
        self._spares: int = 0
        self._failed: bool = False
        self._closed: bool = False

    # -- opening and closing

    @staticmethod
    def create(disk: Disk, path: str, metadata: bytes, log: Log, options: WalOptions | None = None) -> Wal:
        """Create a WAL in the directory `path`, which must not contain one. Raises OSError.

        The directory may exist, hold other files, or be a mount point or symlink, so it is never replaced. The first
        segment is written under a temporary name and renamed once it is durable. A crash leaves a complete WAL or none.
        """
        existed = disk.exists(path)
        if has_segments(disk, path):
            raise FileExistsError(errno.EEXIST, "file exists", path)
        disk.make_dirs(path, 0o700)
        wal = Wal(disk, path, metadata, log, WalOptions() if options is None else options)
        segment = wal._make_spare()
        wal._segments.append(segment)
        try:
            wal._framer.add_crc()
            wal._framer.add(METADATA, metadata)
            wal._framer.add(SNAPSHOT, encode_wal_snapshot(WalSnapshot()))
            wal._flush()
            wal._sync_tail()
            first = f"{path}/{wal_name(0, 0)}"
            disk.rename(segment.path, first)
            segment.path = first
            disk.sync_dir(path)
            if not existed:
                disk.sync_dir(_parent(path))
        except BaseException:
            wal._close_files()
            raise
        wal._spares = 0
        wal._prepare_spare()
        return wal

    @staticmethod
    def open(
        disk: Disk,
        path: str,
        start: WalSnapshot,
        log: Log,
        options: WalOptions | None = None,
        load_bytes: int = NO_LIMIT,
    ) -> tuple[Wal, WalContents]:
        """Read the WAL from the snapshot `start`, and prepare to append after its last valid record.

        A torn tail is truncated, and a copy of the original segment is kept as `.broken`. Raises CorruptError for
        corruption, BlockingIOError if another process has the WAL open, and OSError.

        Entries beyond `load_bytes` are read from their segments when they are needed, until those are released.
        """
        names = select_segments(list_segments(disk, path, log), path, start.index)
        wal = Wal(disk, path, b"", log, WalOptions() if options is None else options)
        try:
            for name in names:
                segment = disk.open(f"{path}/{name}")
                wal._segments.append(segment)
                # The caller already holds the database lock. The locks of a killed process are released one by one, and
                # its WAL locks may be the last.
                if not segment.inherit(LOCK_OFD):
                    raise _locked(segment)
            reader = RecordReader(wal._segments)
            contents, last_index, torn = read_log(reader, path, start, load_bytes)
            if torn:
                wal._repair(reader.valid)
            wal._resume(reader, contents, last_index)
            wal._snapshot_index = start.index
        except BaseException:
            wal._close_files()
            raise
        wal._prepare_spare()
        return wal, contents

    def _resume(self, reader: RecordReader, contents: WalContents, last_index: int) -> None:
        tail = self._segments[-1]
        number = parse_wal_name(tail.path.rpartition("/")[2])
        if number is None:
            raise LocalDamageError(tail.path, -1, "wal: bad wal name")
        self._tail_number = number[0]
        self._metadata = contents.metadata
        self._state = contents.hard_state
        self._last_index = last_index
        self._framer = Framer(reader.crc)
        self.offset = reader.valid
        self._remove_spares()
        # The last batch may exist only in the page cache, because a failed fsync leaves its pages marked clean. Write
        # it again, because the member now relies on everything that it has read.
        _copy(tail, tail, reader.synced, self.offset)
        # Data that a crash left after the end must never be mistaken for records. Erase it durably before the next
        # write, or old and new sectors could mix.
        length = max(tail.size(), self._options.segment_bytes)
        tail.truncate(self.offset)
        tail.allocate(length)
        self._sync_tail()
        if not self._options.unsafe_no_fsync:
            self._disk.sync_dir(self.path)  # the previous process may have been killed before it did this

    def _repair(self, valid: int) -> None:
        tail = self._segments[-1]
        self._log.info(_REPAIR, "repairing", path=tail.path)
        try:
            self._keep_broken(tail)
        except OSError as error:
            if error.errno not in DISK_FULL:
                raise
            # The copy is only for diagnosis. A full disk can cause the torn write, and must not prevent startup.
            self._log.warn(_REPAIR, "failed to copy", **{"from": tail.path, "error": str(error)})
            if self._disk.exists(tail.path + ".broken"):
                self._disk.remove(tail.path + ".broken")
        tail.truncate(valid)
        self._sync_tail()
        self._log.info(_REPAIR, "repaired", path=tail.path, error="unexpected EOF")

    def _keep_broken(self, tail: File) -> None:
        """Copy a torn segment as it is."""
        broken = self._disk.open(tail.path + ".broken", create=True, mode=0o600)
        try:
            broken.truncate(0)
            _copy(tail, broken, 0, tail.size())
            broken.sync()
        finally:
            broken.close()
        self._disk.sync_dir(self.path)

    def close(self) -> None:
        """Write and fsync buffered records unless the WAL has failed, then release files and locks. Raises OSError."""
        if self._closed:
            return
        self._closed = True
        try:
            if not self._failed:
                self._flush()
                self._sync_tail()
        finally:
            spare, self._spare = self._spare, None
            if spare is not None:
                self._disk.remove(spare.path)
                spare.close()
            self._close_files()

    def _close_files(self) -> None:
        for segment in self._segments:
            segment.close()
        self._segments.clear()

    def _lock(self, segment: File) -> None:
        if not segment.lock(LOCK_OFD, wait=False):
            raise _locked(segment)

    # -- writing

    @property
    def cut_due(self) -> bool:
        """Whether the next `sync` will cut the segment."""
        return self.offset + self._framer.size >= self._options.segment_bytes

    def tail(self) -> File:
        """Return the segment that is written to. Unlike the other methods, this may be called during a `sync`."""
        return self._segments[-1]

    def buffer(self, state: HardState | None, entries: list[Entry]) -> None:
        """Append entries, then the hard state if it is not empty, in memory. Durable after the next `sync`.

        After entries, call `sync` before appending more. Otherwise readers may mistake a torn tail for corruption (see
        `wal_tail`). Raises OSError if the WAL has failed.
        """
        self._check()
        last = self._state
        if entries:
            assert entries[0].index > last.commit, f"entry {entries[0].index} is already committed: {last!r}"
            self._framer.add_entries(entries)
            self._last_index = max(self._last_index, entries[len(entries) - 1].index)
        if state is not None and not state.is_empty():
            assert _may_follow(last, state), f"{state!r} cannot follow {last!r}"
            self._state = state
            self._framer.add_state(state)

    def save(self, state: HardState | None, entries: list[Entry]) -> None:
        """Like `buffer`, but write at once, unless only the commit index has changed. Raises OSError."""
        last = self._state
        self.buffer(state, entries)
        if entries or self._state.term != last.term or self._state.vote != last.vote:
            self._flush()

    def sync(self) -> None:
        """Make everything saved durable; cut when the segment is full. Raises OSError."""
        self._check()
        self._flush()
        if self.cut_due:
            self._cut()
        else:
            self._sync_tail()

    def save_snapshot(self, snapshot: WalSnapshot) -> None:
        """Append the record of a snapshot, and sync. Raises OSError, ValueError without a ConfState."""
        self._check()
        self._framer.add(SNAPSHOT, encode_wal_snapshot(snapshot))
        if self._last_index < snapshot.index:
            self._last_index = snapshot.index
        self._flush()
        self._sync_tail()
        self._snapshot_index = max(self._snapshot_index, snapshot.index)

    def _check(self) -> None:
        if self._failed or self._closed:
            raise storage_error(OSError(errno.EIO, "wal: unusable after close or a failed write or fsync", self.path))

    def _flush(self) -> None:
        size = self._framer.size
        if size == 0:
            return
        clock = self._options.clock
        start = clock()
        self._failed = True  # stays set if the write fails
        parts = self._framer.take_parts()
        end = self.offset + size
        if end > self._zeroed and size <= thresholds().wal_small_write_bytes and end < self._options.segment_bytes:
            self._zeroed = min(end + thresholds().wal_zeros_bytes, self._options.segment_bytes)
            parts.append(bytes(self._zeroed - end))
            end = self._zeroed
        length = end - self.offset
        if length > thresholds().wal_join_bytes * len(parts):
            self._segments[-1].write_parts(parts, length, self.offset)
        else:
            self._segments[-1].write_at(b"".join(parts), self.offset)
        self._failed = False
        self.write_seconds.observe((clock() - start) / 1e9)
        self.offset += size
        self.bytes_written += size

    def _sync_tail(self) -> None:
        if self._options.unsafe_no_fsync:
            return
        clock = self._options.clock
        self._failed = True
        start = clock()
        self._segments[-1].sync()
        took = clock() - start
        self._failed = False
        self.fsync_seconds.observe(took / 1e9)
        if took > _SLOW_SYNC_NS:
            self._log.warn(_CALLER, "slow fdatasync", **{"took": f"{took / 1e9:.6f}s", "expected-duration": "1s"})

    # -- segments

    def _cut(self) -> None:
        self._segments[-1].truncate(self.offset)
        self._sync_tail()
        self._segments[-1].drop_cache()  # leaves the page cache to the database
        self._failed = True
        segment = self._spare
        if segment is None:
            segment = self._make_spare()
        self._spare = None
        self._segments.append(segment)
        self._tail_number += 1
        self.offset = self._zeroed = 0
        assert self._framer.size == 0, "records were buffered during a cut, and would be lost"
        framer = Framer(self._framer.crc)
        self._framer = framer
        framer.add_crc()
        framer.add(METADATA, self._metadata)
        if not self._state.is_empty():
            framer.add_state(self._state)
        self._flush()
        self._sync_tail()
        self._failed = True
        path = f"{self.path}/{wal_name(self._tail_number, self._last_index + 1)}"
        self._disk.rename(segment.path, path)
        segment.path = path
        self._disk.sync_dir(self.path)
        self._failed = False
        self._log.info(_CALLER, "created a new WAL segment", path=path)
        self._prepare_spare()

    def _remove_spares(self) -> None:
        """Remove the spare segments of an earlier run, whose space may be needed."""
        for name in self._disk.list_dir(self.path):
            if name in _SPARE_NAMES:
                self._disk.remove(f"{self.path}/{name}")

    def _prepare_spare(self) -> None:
        # If the disk is full now, `_cut` tries again when the current segment is full.
        try:
            self._spare = self._make_spare()
        except OSError as error:
            self._log.error(_PIPELINE, "failed to preallocate space when creating a new WAL", error=str(error))

    def _make_spare(self) -> File:
        # Alternate between two names, so that the next spare never collides with the one being renamed.
        path = f"{self.path}/{_SPARE_NAMES[self._spares % 2]}"
        self._spares += 1
        spare = self._disk.open(path, create=True, mode=0o600)
        locked = False
        try:
            self._lock(spare)
            locked = True
            spare.truncate(0)  # it may be the leftover of an earlier run, and not empty
            spare.allocate(self._options.segment_bytes)
        except OSError:
            spare.close()
            if locked:
                self._disk.remove(path)  # release any space that was partly allocated
            raise
        return spare

    def release_to(self, index: int) -> None:
        """Unlock the segments that are not needed for entries from `index` on, so that `purge` may remove them.

        The last segment that starts before `index` is kept, with all later ones. A segment that still has its temporary
        name, because a cut is in progress, starts after any possible `index`.
        """
        assert index <= self._snapshot_index, f"no durable snapshot covers index {index}"
        keep = len(self._segments) - 1
        for place, segment in enumerate(self._segments):
            parsed = parse_wal_name(segment.path.rpartition("/")[2])
            if parsed is None or parsed[1] >= index:
                keep = place - 1
                break
        if keep <= 0:
            return
        released = self._segments[:keep]
        del self._segments[:keep]
        for segment in released:
            segment.close()


def has_segments(disk: Disk, path: str) -> bool:
    """Return whether a directory holds a WAL segment. Other files, even those that end in .wal, do not count."""
    try:
        return disk.exists(path) and any(parse_wal_name(name) is not None for name in disk.list_dir(path))
    except FileNotFoundError:  # a symlink into a volume that is not mounted
        return False


def _may_follow(last: HardState, state: HardState) -> bool:
    keeps_vote = state.term == last.term and last.vote in (0, state.vote)
    return state.commit >= last.commit and (state.term > last.term or keeps_vote)


def _locked(segment: File) -> OSError:
    return storage_error(BlockingIOError(errno.EAGAIN, "fileutil: file already locked", segment.path))


def _copy(source: File, target: File, start: int, end: int) -> None:
    for offset in range(start, end, thresholds().wal_copy_bytes):
        target.write_at(source.read_at(min(thresholds().wal_copy_bytes, end - offset), offset), offset)


def _parent(path: str) -> str:
    return path.rpartition("/")[0] or ("/" if path.startswith("/") else ".")
