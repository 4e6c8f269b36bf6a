"""The slow steps of installing a snapshot from the leader: making it durable, and loading it beside the current state.

They run in the storage thread or in time slices. `snapshots` orders them and switches to the new state.
"""

from collections.abc import Callable
from functools import partial

from quorate.errors import CorruptError
from quorate.interfaces import Disk, Log, Loop
from quorate.lease.lessor import LeaseTable
from quorate.mvcc.key_index import KeyIndex
from quorate.mvcc.loading import Loading
from quorate.raft.types import Entry, HardState, Snapshot
from quorate.sched.scheduler import BACKGROUND, CONSENSUS
from quorate.sched.thresholds import thresholds
from quorate.server.apply.shadow import stored_membership
from quorate.server.apply.v2_entries import note_v2_keys
from quorate.server.shared.components import ServerComponents
from quorate.storage import snapfile
from quorate.storage.bolt.reach import Reach
from quorate.storage.progress import Progress
from quorate.storage.read_ahead import ReadAhead
from quorate.storage.received import ReceivedDb
from quorate.storage.wal import Wal
from quorate.storage.wal_record import WalSnapshot


def save_received(
    disk: Disk,
    directory: str,
    wal: Wal,
    log: Log,
    snapshot: Snapshot,
    state: HardState | None,
    entries: list[Entry],
    times: snapfile.SaveTimes,
) -> None:
    """Write a received snapshot's .snap file, and then its WAL records. Runs in the storage thread."""
    if stored_membership(snapshot).user_keys:
        note_v2_keys(disk, directory.rpartition("/")[0])
    snapfile.save(disk, directory, snapshot, log, times)
    wal.save_snapshot(WalSnapshot(snapshot.index, snapshot.term, snapshot.conf_state))
    if state is not None:
        # Write this before the entries that follow the snapshot, so that a crash cannot leave a gap in the log.
        wal.save(HardState(state.term, state.vote, snapshot.index), [])
    wal.save(state, entries)
    wal.sync()


class ReceivedSnapshot:
    """A snapshot from the leader, until it can replace the state. Its slow work runs in a thread or in time slices.

    `start` makes it durable and then calls `stored`. `load` fills `leases` and `loading` and then calls `loaded`.
    """

    def __init__(
        self,
        components: ServerComponents,
        snapshot: Snapshot,
        stored: Callable[[], None],
        loaded: Callable[[str, Reach], None],
    ) -> None:
        """`loaded` is given the path of the database, and its traversal."""
        config = components.config
        self.snapshot = snapshot
        self.durable = False
        self.dropped = False  # the member is stopping
        self.leases = LeaseTable(config.min_lease_ttl_s)
        self.loading: Loading | None = None
        self._loop = components.loop
        self._components = components
        self._slice = config.load_slice
        self._stored = stored
        self._loaded = loaded
        self.path = f"{config.snap_dir}/{snapfile.snap_db_name(snapshot.index)}"
        self._received = ReceivedDb(components.disk, self.path, components.log)
        self._next_lease = b""

    def start(self, state: HardState | None, entries: list[Entry], times: snapfile.SaveTimes) -> None:
        """Make the snapshot durable, with the hard state and entries that came with it."""
        components = self._components
        directory = components.config.snap_dir
        job = partial(
            save_received,
            components.disk,
            directory,
            components.wal,
            components.log,
            self.snapshot,
            state,
            entries,
            times,
        )
        self._loop.work(job, self._recorded)

    def _recorded(self, _result: object, error: BaseException | None) -> None:
        if error is not None:
            self._loop.fatal(error)
            return
        self.durable = True
        self._stored()

    def load(self) -> None:
        """Load leases and keys from its database."""
        self._loop.work(self._received.open, self._opened)

    def _opened(self, _result: object, error: BaseException | None) -> None:
        if error is not None:
            self._loop.fatal(error)
        else:
            loop, tx = self._loop, self._received.view().tx
            progress = Progress(loop, self._components.log, "loading the leader's snapshot", tx.size)
            self._load(progress, ReadAhead.of_load(loop, tx, self._components.config.memory_bytes))

    def _load(self, progress: Progress, ahead: ReadAhead) -> None:
        """Load a slice of the leases, then of the keys."""
        if self.dropped:
            self._received.close(self._loop)
            return
        view, loading, again = self._received.view(), self.loading, partial(self._load, progress, ahead)
        more = True
        try:
            if loading is None:
                self._next_lease = self.leases.load(view, self._next_lease, self._slice)
                if not self._next_lease:
                    self.loading = Loading(view, self.leases)
            elif ahead.ready(view.tx, loading.position, again):
                more = loading.step(self._slice)
                progress.report(loading.size)
            else:
                return
        except (CorruptError, ValueError) as error:
            self._loop.fatal(error)
            return
        if more or loading is None:
            self._loop.scheduler.submit(CONSENSUS, again)
        else:
            self._received.close(self._loop)
            self._loaded(self._received.path, loading.reach)


def shrink(loop: Loop, index: KeyIndex, leases: LeaseTable) -> None:
    """Free the replaced keys and leases in steps, because freeing millions at once would block the loop."""
    if leases.shrink(thresholds().index_free_keys) or index.shrink(thresholds().index_free_keys):
        loop.scheduler.submit(BACKGROUND, partial(shrink, loop, index, leases))
