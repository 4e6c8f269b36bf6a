"""From what is on disk to the parts of a server: the first start of a member, and every later one.

First start: the directories, identity from the initial cluster and its token, a new WAL whose metadata holds that
identity, and the cluster's first entries. Later starts:

    newest snapshot that the WAL knows -> `db`, or the received database that the snapshot belongs to -> membership ->
    WAL from the snapshot on -> raft, with everything behind the snapshot to be delivered again

A database below storage version 3.6 does not hold the whole membership: the .snap file of a snapshot, and the entries
behind that, complete it. From 3.6 on no .snap file is read. They are written all the same: for a return to 3.6, and as
a sign that a record of the WAL counts, for `--force-new-cluster` gives up those of the old cluster.

Which of the two it is decides the presence of a WAL segment, not of any other file. What is read is checked before it
is believed: CorruptError names the file (and the offset, where one place is to blame) and nothing is half loaded.

The lock on `db` is the lock on all files of the member; nothing is listed, removed or read before it is held.

Order matters for crashes: nothing refers to a file before that file is durable. A crash between the creation of the WAL
and its first entries leaves a WAL that names a member and holds nothing; the next start writes the entries then.

A member that joins a running cluster begins with an empty log; the others send it everything. So does one that died
after such a start and before it heard from anybody.
Source: etcd's server/etcdserver/bootstrap.go, server/config/config.go, server/storage/backend.go.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import Final

from quorate.base.start_error import StartError
from quorate.errors import CorruptError
from quorate.interfaces import Disk, Log, Loop
from quorate.lease.lessor import Lessor
from quorate.membership.cluster import MEMBERS_BUCKET, Cluster
from quorate.membership.member import format_initial_cluster, hex_id, parse_initial_cluster
from quorate.membership.v2store import Membership, decode_v2store
from quorate.membership.version import V3_6
from quorate.mvcc.store import Store, StoreOptions
from quorate.mvcc.watch.hub import WatchHub
from quorate.proto.etcdserver_pb2 import Metadata
from quorate.raft.storage import MemoryStorage
from quorate.raft.types import Entry, HardState, Snapshot
from quorate.server.boot.corruption_check import check_history
from quorate.server.boot.db import check_storage_version, configuration, stored_version
from quorate.server.boot.dirs import make_path_durable, refuse_half_restored, touch_directory
from quorate.server.boot.initial_cluster import check_initial, has_duplicate
from quorate.server.boot.initial_entries import (
    filling_entries,
    first_entries,
    isolating_entries,
    named_members,
    removes,
)
from quorate.server.boot.join import (
    RESOLVE_LIMIT_NS,
    DiscoveryError,
    DiscoveryFailedError,
    PeerProbe,
    Registry,
    check_not_bootstrapped,
    join,
)
from quorate.server.boot.raft_config import make_raft
from quorate.server.boot.restored_db import refuse_old_wal
from quorate.server.boot.wal import check_commit, newest_recorded, raise_commit, read_metadata
from quorate.server.shared.alarm import Alarms
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.parts import ServerParts
from quorate.server.shared.transport import Transport
from quorate.storage.backend import Backend, BackendOptions
from quorate.storage.bolt import Db
from quorate.storage.purge import Purge
from quorate.storage.schema import BUCKETS, CONSISTENT_INDEX, MEMBERS_REMOVED, META, TERM, decode_u64, member_key
from quorate.storage.snapfile import clean_up, load_newest, release_snap_dbs, remove_beyond, snap_db_name, snap_name
from quorate.storage.wal import Wal, WalOptions, has_segments
from quorate.storage.wal_reader import WalContents, valid_snapshots
from quorate.storage.wal_record import WalSnapshot

FILLED_ENTRIES_MAX: Final = 100_000

_CALLER: Final = "etcdserver/bootstrap.go"


@dataclass
class BootstrapOptions:
    """What only the start of a member needs to know."""

    initial_cluster: dict[str, list[str]] = field(default_factory=dict)
    """Peer URLs by member name."""

    initial_cluster_token: str = "etcd-cluster"
    peer_urls: list[str] = field(default_factory=list)
    """The peer URLs that this member advertises."""

    new_cluster: bool = True
    force_new_cluster: bool = False
    unsafe_no_fsync: bool = False
    registry: Registry | None = None
    """A discovery service that knows the members of a new cluster; `initial_cluster` is then this one alone."""

    backend: BackendOptions = field(default_factory=BackendOptions)
    store: StoreOptions = field(default_factory=StoreOptions)


class Bootstrap:
    """One start of one member. `run` returns the parts; when it raises, everything opened has been closed again."""

    def __init__(
        self,
        loop: Loop,
        disk: Disk,
        log: Log,
        config: ServerConfig,
        options: BootstrapOptions,
        probe: PeerProbe | None = None,
    ) -> None:
        self.probe = probe or PeerProbe()
        self.first_peers: dict[int, list[str]] = {}
        self.loop = loop
        self.disk = disk
        self.log = log
        self.config = config
        self.options = options
        self.wal: Wal
        self.backend: Backend
        self._opened = ExitStack()
        self.storage = MemoryStorage()
        self.db_path = f"{config.snap_dir}/db"

    def run(self) -> ServerParts:
        """Open or create everything. Raises StartError, CorruptError, OSError."""
        with self._opened:
            parts = self._run()
            self._opened.pop_all()
            return parts

    def _run(self) -> ServerParts:
        config = self.config
        refuse_half_restored(self.disk, config.data_dir)
        touch_directory(self.disk, config.data_dir, self.log, "cannot access data directory")
        touch_directory(self.disk, f"{config.data_dir}/member", self.log, "cannot access member directory")
        touch_directory(self.disk, config.snap_dir, self.log, "cannot access snapshot directory")
        # The lock on the database is that on everything: until we have it, another process may be at work here, whose
        # files are not ours to remove, and whose list of them is not yet the last one.
        index = self._open_backend()
        clean_up(self.disk, config.snap_dir, self.log)
        known = has_segments(self.disk, config.wal_dir)
        if known:
            touch_directory(self.disk, config.wal_dir, self.log, "cannot write to WAL directory")
        check_storage_version(self.backend, self.log)
        cluster = self._restart(index) if known else self._first_start(index)
        release_snap_dbs(self.disk, config.snap_dir, self.storage.snapshot().index + 1, self.log, starting=True)
        parts = self._parts(cluster)
        if known and config.initial_corrupt_check:
            check_history(parts.store, cluster, self.probe, config.request_timeout_ns, self.log)
        return parts

    # -- The first start

    def _first_start(self, index: int) -> Cluster:
        config = self.config
        initial = self._initial_cluster()
        local_id = self._local_id(initial)
        if index > 0:
            # etcd would go on, and silently pass over as many new entries as the old file has seen.
            raise StartError(f"database file ({self.db_path}) has data, but there is no WAL in {config.wal_dir}")
        metadata = Metadata(NodeID=local_id, ClusterID=initial.cluster_id).SerializeToString(deterministic=True)
        touch_directory(self.disk, config.wal_dir, self.log, "cannot write to WAL directory")
        self.wal = Wal.create(self.disk, config.wal_dir, metadata, self.log, self._wal_options())
        self._opened.callback(self.wal.close)
        self._make_paths_durable()
        if self.options.new_cluster:
            self._write_first_entries(initial)
        else:
            # The others send everything, from the first entry or a snapshot on.
            self._fill_storage(None, HardState(), [])
        self._note_peers(initial)
        fields: dict[str, object] = {"local-member-id": hex_id(local_id), "cluster-id": hex_id(initial.cluster_id)}
        self.log.info("etcdserver/raft.go", "starting local member", **fields)
        return self._empty_cluster(local_id, initial.cluster_id)

    def _note_peers(self, initial: Cluster) -> None:
        self.first_peers = {member.id: member.peer_urls for member in initial.member_list()}

    def _empty_cluster(self, local_id: int, cluster_id: int) -> Cluster:
        # The first entries fill it, in the same transaction in which they are applied.
        cluster = Cluster(self.log, self.config.max_learners)
        cluster.set_id(local_id, cluster_id)
        cluster.attach(self.backend)
        return cluster

    def _initial_cluster(self) -> Cluster:
        options, config = self.options, self.config
        urls = options.initial_cluster
        check_initial(
            config.name,
            urls,
            options.peer_urls if options.new_cluster else None,
            self.probe.resolver(RESOLVE_LIMIT_NS),
        )
        initial = self._cluster_of(urls)
        if not options.new_cluster:
            return join(initial, self._local_id(initial), self.probe, self.log)
        if len(urls) > 1:
            check_not_bootstrapped(initial, self._local_id(initial), self.probe)
        if options.registry is not None:
            return self._discovered(options.registry, self._local_id(initial))
        return initial

    def _cluster_of(self, urls: dict[str, list[str]]) -> Cluster:
        try:
            return Cluster.from_initial(self.log, urls, self.options.initial_cluster_token, self.config.max_learners)
        except ValueError as error:
            raise StartError(str(error)) from None

    def _discovered(self, registry: Registry, local_id: int) -> Cluster:
        own = format_initial_cluster(self.options.initial_cluster)
        try:
            text = registry.join(local_id, own, self.log)
        except DiscoveryError as error:
            raise DiscoveryFailedError(error) from None
        try:
            urls = parse_initial_cluster(text)
        except ValueError as error:
            raise StartError(str(error)) from None
        if has_duplicate(urls):
            raise StartError(f"discovery cluster {format_initial_cluster(urls)} has duplicate url")
        found = self._cluster_of(urls)
        if local_id not in found.members:
            raise StartError(f"discovery cluster {text} does not have this member, {own}")
        return found

    def _local_id(self, initial: Cluster) -> int:
        member = initial.member_by_name(self.config.name)
        assert member is not None, self.config.name
        return member.id

    def _make_paths_durable(self) -> None:
        """Before anything is acknowledged; also for an earlier first start, which may have been cut short."""
        if not self.options.unsafe_no_fsync:
            make_path_durable(self.disk, self.db_path)
            make_path_durable(self.disk, self.config.wal_dir)

    def _write_first_entries(self, initial: Cluster) -> None:
        state, entries = first_entries(initial)
        self.wal.save(state, entries)
        self.wal.sync()
        self._fill_storage(None, state, entries)

    # -- Every later start

    def _restart(self, index: int) -> Cluster:
        config = self.config
        records = valid_snapshots(self.disk, config.wal_dir, self.log)
        complete = stored_version(self.backend) >= V3_6
        snapshot = newest_recorded(records, self.disk.list_dir(config.snap_dir), index) if complete else None
        if snapshot is not None and not snapshot.conf_state.voters:
            complete = False  # etcd before 3.5 has written the record, without the configuration
        if not complete:
            snapshot = load_newest(self.disk, config.snap_dir, records, self.log)
        if snapshot is None or not self.disk.exists(f"{config.snap_dir}/{snap_db_name(snapshot.index)}"):
            refuse_old_wal(self.backend, index, records, config.wal_dir)
        membership = Membership({}, set(), None)
        if snapshot is None:
            self.log.info(_CALLER, "No snapshot found. Recovering WAL from scratch!")
        else:
            fields: dict[str, object] = {"snapshot-index": snapshot.index, "walSnaps-count": len(records)}
            self.log.info(_CALLER, "constructed a snapshot from WAL record", **fields)
            if not complete:
                membership = self._membership_of(snapshot)
            if index < snapshot.index:
                index = self._adopt_received(snapshot, index)
        start = WalSnapshot() if snapshot is None else WalSnapshot(snapshot.index, snapshot.term, snapshot.conf_state)
        self.wal, contents = Wal.open(self.disk, config.wal_dir, start, self.log, self._wal_options())
        self._opened.callback(self.wal.close)
        Purge(self.loop, self.disk, config.wal_dir, ".wal", config.max_wals, self.log).at_once()
        local_id, cluster_id = read_metadata(contents.metadata, config.wal_dir)
        if snapshot is None and self._is_unfinished(contents, index):
            if index > 0:
                raise StartError(f"database file ({self.db_path}) has data, but the log in {config.wal_dir} is empty")
            return self._finish_first_start(local_id, cluster_id)
        check_commit(contents, start.index, config.wal_dir)
        self._fill_log(snapshot, contents, index, local_id)
        if self.options.force_new_cluster:
            self._force_new_cluster(snapshot, contents, index, local_id, cluster_id)
        else:
            raise_commit(contents, index, decode_u64(self.backend.get(META, TERM)))
            # Before the record of any snapshot that is taken there: the log believes in none beyond its commit index.
            self.wal.save(contents.hard_state, [])
            fields = {
                "cluster-id": hex_id(cluster_id),
                "local-member-id": hex_id(local_id),
                "commit-index": contents.hard_state.commit,
            }
            self.log.info(_CALLER, "restarting local member", **fields)
        if snapshot is not None and complete:
            snapshot.conf_state = configuration(self.backend, self.log)
        self._fill_storage(snapshot, contents.hard_state, contents.entries)
        return self._load_cluster(membership, local_id, cluster_id)

    def _is_unfinished(self, contents: WalContents, index: int) -> bool:
        """Tell whether a crash has cut the first start short: the log lacks what is written then, or a part of it.

        A new cluster's first entries are committed by the hard state behind them.
        """
        state = contents.hard_state
        if not contents.entries:
            return state.is_empty()
        return self.options.new_cluster and index == 0 and (state.term, state.vote, state.commit) == (1, 0, 0)

    def _finish_first_start(self, local_id: int, cluster_id: int) -> Cluster:
        """Do what a crash has kept an earlier first start from doing."""
        self._make_paths_durable()
        if not self.options.new_cluster:
            # The ids are known, and the leader has our address: what --initial-cluster says may be out of date by now.
            self._fill_storage(None, HardState(), [])
            return self._empty_cluster(local_id, cluster_id)
        initial = self._initial_cluster()
        if (local_id, cluster_id) != (self._local_id(initial), initial.cluster_id):
            raise StartError(
                f"{self.config.wal_dir} was made for member {hex_id(local_id)} of cluster {hex_id(cluster_id)}, which "
                "never started, and --initial-cluster describes another one; if it was to join a running cluster, "
                "start it with --initial-cluster-state=existing"
            )
        self._write_first_entries(initial)
        self._note_peers(initial)
        return self._empty_cluster(local_id, cluster_id)

    def _membership_of(self, snapshot: Snapshot) -> Membership:
        path = f"{self.config.snap_dir}/{snap_name(snapshot.term, snapshot.index)}"
        try:
            return decode_v2store(snapshot.data or b"")
        except ValueError as error:
            raise CorruptError(path, -1, str(error)) from error

    def _adopt_received(self, snapshot: Snapshot, index: int) -> int:
        """Put the database that came with a leader's snapshot in its place, before which a crash came.

        Takes the consistent index of the one that is there, and returns that of the new one.
        """
        fields: dict[str, object] = {"consistent-index": index, "snapshot-index": snapshot.index}
        self.log.info("storage/backend.go", "Recovering from snapshot backend", **fields)
        received = f"{self.config.snap_dir}/{snap_db_name(snapshot.index)}"
        if not self.disk.exists(received):
            raise CorruptError(
                self.db_path,
                -1,
                f"database file ({self.db_path} index {index}) does not match with snapshot (index {snapshot.index}): "
                "failed to find database snapshot file (snap: snapshot file doesn't exist)",
            )
        # An empty one would be taken for a database that is yet to be made.
        Db.open(self.disk, received, self.log, read_only=True).close()
        self.backend.adopt_blocking(received)
        index = self._consistent_index()
        if 0 < index < snapshot.index:
            text = f"index {index} does not match with snapshot (index {snapshot.index})"
            raise CorruptError(self.db_path, -1, text)
        return index

    def _open_backend(self) -> int:
        """Open the db, or make it, and return its consistent index; wait while another process has it."""
        start = self.loop.monotonic_ns()
        self.backend = Backend(self.loop, self.disk, self.db_path, self.log, self.options.backend)
        self._opened.callback(self.backend.close)
        took = f"{(self.loop.monotonic_ns() - start) / 1e6:.6f}ms"
        self.log.info("etcdserver/backend.go", "opened backend db", path=self.db_path, took=took)
        return self._consistent_index()

    def _consistent_index(self) -> int:
        """Return the db's consistent index, and make the buckets that it lacks."""
        for bucket in BUCKETS:
            self.backend.create_bucket(bucket)
        try:
            return decode_u64(self.backend.get(META, CONSISTENT_INDEX))
        except ValueError as error:
            raise CorruptError(self.db_path, -1, f"bucket meta: consistent_index: {error}") from error

    def _fill_log(self, snapshot: Snapshot | None, contents: WalContents, index: int, local_id: int) -> None:
        """Bring a log that ends before the database up to it, if nobody else can send what it lacks.

        Files that were copied while the member ran are like that when the log came first. What is missing has been
        applied; but entries that would now be written at the same indexes would be taken for it and passed over, which
        is what etcd does.
        """
        start = 0 if snapshot is None else snapshot.index
        last = contents.entries[-1].index if contents.entries else start
        if index <= last:
            return
        if not self.options.force_new_cluster:
            voters = [member_id for member_id, votes in named_members(snapshot, contents.entries).items() if votes]
            if voters != [local_id]:
                return
        path = self.config.wal_dir
        what = f"the log ends at {last}, and the database ({self.db_path}) has seen entries up to {index}"
        if index - last > FILLED_ENTRIES_MAX:
            raise CorruptError(path, -1, f"{what}: too many are lost")
        stored = Cluster(self.log)
        stored.load(self.backend)
        if not self.options.force_new_cluster and {member.id for member in stored.voters()} - {local_id}:
            raise CorruptError(path, -1, f"{what}: what is lost has changed the membership")
        state = contents.hard_state
        term = max(state.term, decode_u64(self.backend.get(META, TERM)))
        added = filling_entries(last, index, term)
        contents.hard_state = HardState(term, state.vote if term == state.term else 0, index)
        contents.entries = contents.entries + added
        self.wal.save(contents.hard_state, added)
        self.wal.sync()
        self.log.warn(_CALLER, "filled the log up to the database with empty entries", path=path, entries=len(added))

    def _force_new_cluster(
        self, snapshot: Snapshot | None, contents: WalContents, index: int, local_id: int, cluster_id: int
    ) -> None:
        """Make this member a cluster of its own: drop what is not committed, remove everybody else."""
        state = contents.hard_state
        old_commit = state.commit
        last = contents.entries[-1].index if contents.entries else 0
        # A commit index alone is not written to the WAL, so the db may know of a later one.
        commit = min(max(old_commit, index), max(last, old_commit))
        entries = [entry for entry in contents.entries if entry.index <= commit]
        if self.backend.get(MEMBERS_REMOVED, member_key(local_id)) is not None or removes(entries, local_id):
            raise StartError(
                f"member {hex_id(local_id)} was removed from its cluster and cannot become one of its own; "
                f"its data can: etcdutl snapshot restore {self.db_path} --skip-hash-check --data-dir NEW"
            )
        # A leader's snapshot that a crash kept from coming into force would do so when our own log reaches its index.
        remove_beyond(self.disk, self.config.snap_dir, commit)
        added = isolating_entries(named_members(snapshot, entries), local_id, state.term, commit)
        self.wal.save(None, added)
        self.wal.sync()
        contents.entries = entries + added
        contents.hard_state = HardState(state.term, state.vote, commit + len(added))
        fields: dict[str, object] = {
            "cluster-id": hex_id(cluster_id),
            "local-member-id": hex_id(local_id),
            "wal-commit-index": old_commit,
            "commit-index": contents.hard_state.commit,
        }
        self.log.info(_CALLER, "forcing restart member", **fields)

    def _load_cluster(self, membership: Membership, local_id: int, cluster_id: int) -> Cluster:
        """Return the cluster as of the db's consistent index."""
        cluster = Cluster(self.log, self.config.max_learners)
        cluster.set_id(local_id, cluster_id)
        if self.backend.range(MEMBERS_BUCKET, b"", b"\xff", 1):
            cluster.load(self.backend)
            cluster.adopt(membership)
        elif membership.members:
            cluster.replace(membership, self.backend)
        else:
            cluster.attach(self.backend)
        return cluster

    # -- Common

    def _wal_options(self) -> WalOptions:
        clock: Callable[[], int] = self.loop.monotonic_ns
        return WalOptions(clock, self.options.unsafe_no_fsync)

    def _fill_storage(self, snapshot: Snapshot | None, state: HardState, entries: list[Entry]) -> None:
        if snapshot is not None:
            self.storage.apply_snapshot(snapshot)
        self.storage.set_hard_state(state)
        self.storage.append(entries)

    def _parts(self, cluster: Cluster) -> ServerParts:
        config, backend = self.config, self.backend
        lessor = Lessor(
            backend,
            config.min_lease_ttl_s,
            config.request_timeout_ns,
            config.lease_checkpoint,
            config.lease_checkpoint_persist,
        )
        lessor.recover()
        budgets = config.budgets()
        hub = WatchHub(budgets, config.watch_step_cost, config.fragment_bytes)
        store = Store(backend, lessor, hub, self.options.store, self.loop, self.log)
        store.restore()
        alarms = Alarms(backend)
        alarms.recover()
        return ServerParts(
            loop=self.loop,
            disk=self.disk,
            log=self.log,
            config=config,
            member_id=cluster.local_id,
            cluster=cluster,
            node=make_raft(self.loop, self.log, config, cluster.local_id, self.storage),
            raft_storage=self.storage,
            wal=self.wal,
            backend=backend,
            lessor=lessor,
            budgets=budgets,
            watch_hub=hub,
            store=store,
            alarms=alarms,
            transport=Transport(),
            first_peers=self.first_peers,
        )
