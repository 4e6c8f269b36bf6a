"""Writes Raft entries to the in-memory log and the WAL, whose write and fsync are one job in the WAL thread.

While recent fsyncs have been fast, the loop waits for the next one, but for no longer than `sync_inline_ns`. An fsync
that ends in that time is called inline. Nothing is added to the WAL while an fsync runs.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.errors import LostEntriesError
from quorate.interfaces import Done
from quorate.raft.types import Entry, HardState, Snapshot
from quorate.server.consensus.periods import Periods
from quorate.server.shared.components import ServerComponents
from quorate.storage.wal_record import WalSnapshot

# The weight of the latest fsync in the moving average of their durations: 1/8.
_AVERAGE_SHIFT: Final = 3


class DurableLog:
    """`durable_index` is the last entry that would survive a crash."""

    def __init__(self, components: ServerComponents) -> None:
        config = components.config
        self._loop = components.loop
        self._wal = components.wal
        self._storage = components.raft_storage
        self._stats = components.stats
        self._syncing = False
        self._sync_ns = 0  # moving average
        self._inline_ns = config.sync_inline_ns
        self._inline_entries = config.sync_inline_entries
        self._inline_bytes = config.sync_inline_bytes
        self.fsyncs = Periods()
        self.durable_index = components.raft_storage.last_index()

    def check_end(self, seen: int) -> None:
        """Refuse to lead with a truncated log, because new entries would reuse indexes that were already applied."""
        last = self._storage.last_index()
        if last < seen:
            text = (
                f"the Raft log ends at index {last}, but the database has applied entries up to {seen}; "
                "replace this member"
            )
            raise LostEntriesError("raft log", -1, text)

    def save(self, state: HardState | None, entries: list[Entry]) -> None:
        """Add new state and entries in memory. The next `sync` writes them and makes them durable."""
        assert not self._syncing, "the WAL thread is using the WAL"
        if entries:
            self.durable_index = min(self.durable_index, entries[0].index - 1)
            self._stats.entries_total += len(entries)
        self._wal.buffer(state, entries)
        if state is not None:
            self._storage.set_hard_state(state)
        if entries:
            self._storage.append(entries)

    def save_snapshot(self, record: WalSnapshot, done: Done[int]) -> bool:
        """Write a snapshot's record, unless the leader has sent a newer one meanwhile. Returns as `sync` does."""
        if record.index < self._storage.snapshot().index:
            return True
        return self._start(partial(self._timed_sync, record), [], done)

    def restart_after_snapshot(self, snapshot: Snapshot, state: HardState | None, entries: list[Entry]) -> None:
        """Restart the in-memory log after a snapshot from the leader. All arguments are already durable in the WAL."""
        self._storage.apply_snapshot(snapshot)
        if state is not None:
            self._storage.set_hard_state(state)
        self._storage.append(entries)
        self.durable_index = self._storage.last_index()

    def _is_short(self, entries: list[Entry]) -> bool:
        """Return whether an fsync of these entries is likely to be so fast that the loop should wait for it."""
        if self._sync_ns >= self._inline_ns or self._wal.cut_due or len(entries) > self._inline_entries:
            return False
        size = 0
        for entry in entries:
            data = entry.data
            if data is not None:
                size += len(data)
        return size <= self._inline_bytes

    def sync(self, entries: list[Entry], done: Done[int]) -> bool:
        """Make everything durable; `entries` were saved last. Return whether that has finished.

        If it has not, `done` later gets the duration, for `synced`, or the error.
        """
        return self._start(self._timed_sync, entries, done)

    def _start(self, job: Callable[[], int], entries: list[Entry], done: Done[int]) -> bool:
        started_ns = self.fsyncs.started_ns = self._loop.monotonic_ns()
        inline = self._is_short(entries)
        if inline:
            inline = self._loop.sync_within(self._inline_ns, job, done)
        else:
            self._loop.sync(job, done)
        if inline:
            self.synced(entries, self._loop.monotonic_ns() - started_ns)
            self._stats.syncs_inline_total += 1
        else:
            self._syncing = True
            self._stats.syncs_worker_total += 1
        return inline

    def _timed_sync(self, record: WalSnapshot | None = None) -> int:
        started_ns = self._loop.monotonic_ns()
        if record is None:
            self._wal.sync()
        else:
            self._wal.save_snapshot(record)
        return self._loop.monotonic_ns() - started_ns

    def synced(self, entries: list[Entry], took_ns: int) -> None:
        self._syncing = False
        started_ns = self.fsyncs.started_ns
        self.fsyncs.add(started_ns, started_ns + took_ns)
        now_ns = self._loop.monotonic_ns()
        self._loop.scheduler.pacer.note_delay(now_ns, now_ns - started_ns)  # with the loop's own delay
        self._sync_ns += (took_ns - self._sync_ns) >> _AVERAGE_SHIFT
        if entries:
            self.durable_index = entries[len(entries) - 1].index

    def is_durable(self) -> bool:
        """Return whether all saved entries would survive a crash."""
        return not self._syncing and self.durable_index == self._storage.last_index()

    def syncing(self) -> bool:
        """Return whether an fsync is running in the WAL thread."""
        return self._syncing
