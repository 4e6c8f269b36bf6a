"""Raft snapshots: when the log is cut, and in which order that reaches the disk.

    state at index i  ->  backend commit (consistent index >= i)  ->  .snap file, synced  ->  record in the WAL, synced
                      ->  WAL segments before i released, raft's log compacted (but for entries that followers may need)

A snapshot from the leader goes the same way, after the peer room has put its database beside ours:

    .snap file, synced  ->  its record, hard state and entries in the WAL, synced  ->  raft goes on, but for applying
                        ->  leases and keys loaded from <index>.snap.db, in slices, while the old state answers reads
                        ->  <index>.snap.db renamed to db
                        ->  new leases, keys, alarms, members in force, watchers left to catch up  ->  applying goes on
                        ->  the old keys and leases taken apart, in slices

One that is sent to a follower consists of the membership and a view of the database, both as of the last applied entry.
While the database is further than that (`Applier.behind`), no snapshot of either kind is taken: its index, its
configuration and its database must be of one state.

A crash between any two steps leaves an older snapshot in force and the log that goes with it. The .snap file holds no
keys, only the membership; the keys are in the backend. Old files are purged every `purge_interval_ns`.

Source: etcd server/etcdserver/server.go (snapshotIfNeededAndCompactRaftLog), server/storage/storage.go (SaveSnap).
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.raft.tracker import REPLICATE
from quorate.raft.types import NO_LIMIT, Entry, HardState, Snapshot
from quorate.server.apply.applier import Applier
from quorate.server.apply.membership import told_by
from quorate.server.consensus.received_snapshot import ReceivedSnapshot, shrink
from quorate.server.shared.parts import ServerParts
from quorate.storage import schema, snapfile
from quorate.storage.purge import Purge
from quorate.storage.view import ReadView
from quorate.storage.wal_record import WalSnapshot

_CALLER: Final = "etcdserver/server.go"

# For followers that are far behind, the log grows up to so many times `snapshot_log_bytes`. Beyond that they will need
# another snapshot: a slow link must not cost the leader all its memory.
HELD_LOGS: Final = 2
_ENTRY_BYTES: Final = 256  # what an entry takes beside its data

BuiltCallback = Callable[[Snapshot, ReadView], None]


class Snapshots:
    """Takes snapshots and purges old files."""

    on_written: Callable[[WalSnapshot], None]
    """A snapshot of our own is on the disk: its record belongs into the WAL, and then `recorded` is to be called."""

    on_stored: Callable[[], None]
    """The leader's last snapshot is durable, with what came with it: raft can go on."""

    on_loaded: Callable[[Callable[[], None]], None]
    """All that takes time is done: the call, which puts the snapshot's database in the place of ours, may be made."""

    on_adopted: Callable[[], None]
    """That is done."""

    on_installed: Callable[[], None]
    """The state is that of the leader's last snapshot."""

    def __init__(self, parts: ServerParts, applier: Applier) -> None:
        self._parts = parts
        self._loop = parts.loop
        self._disk = parts.disk
        self._log = parts.log
        self._config = parts.config
        self._storage = parts.raft_storage
        self._wal = parts.wal
        self._backend = parts.backend
        self._cluster = parts.cluster
        self._transport = parts.transport
        self._applier = applier
        self.index = parts.raft_storage.snapshot().index  # of the newest snapshot, done or under way
        self.busy = False
        self.wanted = False  # one is to be taken however few entries have been applied
        self._purging = 0  # purges under way
        self._closed = False
        self._waiting: list[BuiltCallback] = []  # who waits for a view
        self._serving: list[BuiltCallback] = []  # those whose view the commit under way gives, and what goes with it
        self._postponed: list[BuiltCallback] = []  # who waits until we are not behind
        self._made = Snapshot()
        self._appended_bytes = 0  # to the log, before the newest snapshot
        self._received: list[ReceivedSnapshot] = []  # the first is being installed, others wait for that
        self.times = snapfile.SaveTimes(parts.loop.monotonic_ns)

    def applied(self) -> None:
        """Take a snapshot when enough entries have been applied since the last one."""
        applier = self._applier
        if applier.behind():
            return
        if self._postponed:
            postponed, self._postponed = self._postponed, []
            for then in postponed:
                self.make(then)
        config = self._config
        grown = self._storage.appended_bytes - self._appended_bytes
        due = applier.applied_index - self.index > config.snapshot_count or grown > config.snapshot_log_bytes
        if due or self.wanted:
            self._begin()

    def _begin(self) -> None:
        applier = self._applier
        if self.busy or applier.applied_index <= self.index:
            return
        self.wanted = False
        self.busy = True
        self.index = applier.applied_index
        self._appended_bytes = self._storage.appended_bytes
        data = self._cluster.snapshot_data()
        snapshot = self._storage.create_snapshot(self.index, applier.membership.conf_state, data)
        fields = {"local-member-id": f"{self._cluster.local_id:x}", "local-member-applied-index": self.index}
        self._log.info(_CALLER, "triggering snapshot", **fields)
        self._backend.commit(lambda: self._loop.work(partial(self._write, snapshot), partial(self._written, snapshot)))

    def _write(self, snapshot: Snapshot) -> None:
        """In the storage thread: the file, and away with databases that an older snapshot came with."""
        directory = self._config.snap_dir
        snapfile.save(self._disk, directory, snapshot, self._log, self.times)
        snapfile.release_snap_dbs(self._disk, directory, snapshot.index, self._log)

    def _written(self, snapshot: Snapshot, _result: object, error: BaseException | None) -> None:
        if error is not None:
            self._loop.fatal(error)
        else:
            self.on_written(WalSnapshot(snapshot.index, snapshot.term, snapshot.conf_state))

    def recorded(self, record: WalSnapshot) -> None:
        """Drop what the snapshot makes superfluous."""
        self._wal.release_to(record.index)
        self._log.info(_CALLER, "saved snapshot", **{"snapshot-index": record.index})
        compact_index = self._compact_index(record.index)
        if compact_index >= self._storage.first_index():
            self._storage.compact(compact_index)
            self._log.info(_CALLER, "compacted Raft logs", **{"compact-index": compact_index})
        self.busy = False

    def _compact_index(self, index: int) -> int:
        """Return the last entry that the log can spare behind a snapshot at `index`."""
        storage = self._storage
        size = storage.held_bytes + _ENTRY_BYTES * (storage.last_index() + 1 - storage.first_index())
        spared = self._usually_spared(index)
        if size > HELD_LOGS * self._config.snapshot_log_bytes:
            return spared
        return min(spared, self._known_to_followers())

    def _known_to_followers(self) -> int:
        """Return up to where no member in touch needs the log: also none that a snapshot is on its way to, or was.

        Cut off from what follows that, it would need the next snapshot, and so on, as long as writes go on.
        """
        storage = self._storage
        common = storage.last_index()
        for member_id, progress in self._parts.node.status().progress.items():
            known = progress.match if progress.state == REPLICATE else progress.next - 1
            if known + 1 >= storage.first_index() and self._transport.active_since_ns(member_id) != 0:
                common = min(common, known)
        return common

    def _usually_spared(self, index: int) -> int:
        """Return the last entry that the log can spare; members that were away for a moment get the others."""
        config, storage = self._config, self._storage
        spared = max(index - config.snapshot_catchup_entries, storage.first_index() - 1)
        if spared >= index:
            return spared
        size = 0
        for entry in reversed(storage.entries(spared + 1, index + 1, NO_LIMIT)):
            size += len(entry.data or b"")
            if size > config.snapshot_log_bytes:
                return entry.index
        return spared

    # -- To a follower

    def make(self, then: BuiltCallback) -> None:
        """Give a snapshot of the state as applied, and the view that belongs to it."""
        if self._applier.behind():
            self._postponed.append(then)
        else:
            self._waiting.append(then)
            self._backend.snapshot_view(self._viewed)

    def before_commit(self) -> None:
        """A commit begins: views that were asked for before will show exactly the present state."""
        waiting, self._waiting = self._waiting, []
        if not waiting:
            return
        applier = self._applier
        if applier.behind():  # since a snapshot was installed, after they had asked
            self._postponed += waiting
            return
        data = self._cluster.snapshot_data()
        self._made = Snapshot(data, applier.applied_index, applier.applied_term, applier.membership.conf_state)
        self._serving = waiting

    def _viewed(self, view: ReadView) -> None:
        if self._serving:
            self._serving.pop(0)(self._made, view)
        else:
            view.close()  # of one who was postponed

    # -- From the leader

    @property
    def installs(self) -> int:
        """How many snapshots from the leader are on their way into force."""
        return len(self._received)

    def install(self, snapshot: Snapshot, state: HardState | None, entries: list[Entry]) -> None:
        """Replace everything by a snapshot whose database has been received.

        It may come while another one is being installed. It is made durable at once, as raft waits for that.
        """
        fields = {"current-snapshot-index": self.index, "current-applied-index": self._applier.applied_index}
        fields["incoming-leader-snapshot-index"] = snapshot.index
        fields["incoming-leader-snapshot-term"] = snapshot.term
        self._log.info(_CALLER, "applying snapshot", **fields)
        received = ReceivedSnapshot(self._parts, snapshot, self._stored, self._loaded)
        self._received.append(received)
        received.start(state, entries, self.times)

    def _stored(self) -> None:
        """The last one is durable."""
        if len(self._received) == 1:
            self._received[0].load()
        self.on_stored()  # last, for raft may have the next snapshot ready

    def _loaded(self, path: str) -> None:
        self.on_loaded(partial(self._backend.adopt, path, self._adopted))

    def _adopted(self) -> None:
        """The backend is the received one: go on with what was loaded from it."""
        self._log.info(_CALLER, "applySnapshot: opened snapshot backend")
        try:
            self._load(self._received[0])
        except Exception as error:
            self._loop.fatal(error)
            return
        self.on_adopted()
        self._received = self._received[1:][-1:]  # the newest of those that came meanwhile
        if not self._received:
            self.on_installed()
        elif self._received[0].durable:
            self._received[0].load()

    def _load(self, received: ReceivedSnapshot) -> None:
        parts, snapshot, backend = self._parts, received.snapshot, self._backend
        for bucket in schema.BUCKETS:
            backend.create_bucket(bucket)
        self._cluster.load(backend)  # first, for the applier completes it
        self._applier.start(snapshot)
        assert received.loading is not None
        leases = parts.lessor.replace(received.leases)
        index = parts.store.restore_from(backend, received.loading)
        shrink(self._loop, index, leases)
        parts.alarms.recover()
        if snapshot.data:
            self._cluster.adopt(told_by(snapshot))
        self._applier.membership.note_removal()
        self.index = max(self.index, snapshot.index)
        self._wal.release_to(snapshot.index)
        self._transport.reset_peers({member.id: member.peer_urls for member in self._cluster.member_list()})
        self._log.info(_CALLER, "applied snapshot", **{"snapshot-index": snapshot.index})

    # -- Old files

    def idle(self) -> bool:
        """Tell whether nothing is under way, neither a snapshot nor a purge."""
        return not self.busy and self._purging == 0

    def close(self) -> None:
        """Begin no purge any more: it takes whatever is not locked, and the WAL is about to give up its locks."""
        self._closed = True
        for received in self._received:
            received.dropped = True

    def purge(self) -> None:
        """Remove the oldest .snap and .wal files, unless the last purge is still at it."""
        if self._purging > 0 or self._closed:
            return
        config = self._config
        self._purging = 2
        Purge(self._loop, self._disk, config.snap_dir, ".snap", config.max_snapshots, self._log).start(self._purged)
        Purge(self._loop, self._disk, config.wal_dir, ".wal", config.max_wals, self._log).start(self._purged)

    def _purged(self) -> None:
        self._purging -= 1
