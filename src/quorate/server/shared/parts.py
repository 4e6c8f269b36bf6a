"""What a start makes, and the node is composed of: the constructors in this room take what they need from here."""

from __future__ import annotations

from dataclasses import dataclass, field

from quorate.interfaces import Disk, Log, Loop
from quorate.lease.lessor import Lessor
from quorate.membership.cluster import Cluster
from quorate.mvcc.store import Store
from quorate.mvcc.watch.hub import WatchHub
from quorate.raft.node import RawNode
from quorate.raft.storage import MemoryStorage
from quorate.sched.budget import Budgets
from quorate.server.shared.alarm import Alarms
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.stats import ServerStats
from quorate.server.shared.timeouts import Ticks
from quorate.server.shared.transport import Transport
from quorate.storage.backend import Backend
from quorate.storage.wal import Wal


@dataclass
class ServerParts:
    """What a member is put together from (by server.bootstrap, or by a test).

    `backend` is open and its buckets exist; `lessor.recover()`, `store.restore()` and `alarms.recover()` have been
    called (in this order). `cluster` is loaded from the backend and attached to it. `raft_storage` holds the snapshot,
    hard state and entries of the WAL, and `node` was made over it with `applied` = the snapshot's index, so that it
    delivers every later entry again. The server takes over: backend.before_commit is its own from now on.
    """

    loop: Loop
    disk: Disk
    log: Log
    config: ServerConfig
    member_id: int
    cluster: Cluster
    node: RawNode
    raft_storage: MemoryStorage
    wal: Wal
    backend: Backend
    lessor: Lessor
    budgets: Budgets
    watch_hub: WatchHub
    store: Store
    alarms: Alarms
    transport: Transport
    first_peers: dict[int, list[str]] = field(default_factory=dict)
    """Peer URLs by id, this member's among them, which a first start knows before the log tells."""

    stats: ServerStats = field(default_factory=ServerStats)
    ticks: Ticks = field(default_factory=Ticks)

    def close(self) -> None:
        """Let go of the files, before there is a server."""
        self.wal.close()
        self.backend.close()
