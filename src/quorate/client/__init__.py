"""A client for Quorate and upstream etcd: `Client` for asyncio, `BlockingClient` for threads.

Reading order:
- API: `keys` and `aio` (the methods), `ops` (transaction builders), `ranges`, `scan`, `errors`.
- Long-lived objects: `watch`, `lease`, `mirror`, `recipes` with `queueing`, `caller` and `termination`, `snapshot`.
- Calls: `method` and `methods` (the RPCs), `policy` (failover and retry rules), `channel` (connections and logins),
  `retry` (idempotent operations), `tracing`.
- Transport: `target` (endpoints and TLS), `link` (an asyncio connection).
- The blocking client: `blocking`, built by `sync_wrapper`, run by `runner`, with `callbacks` in other threads.
- The process: `fork`, and `process` (exit and green threads).
- For etcdctl: `direct` (a connection without asyncio), `kv_codec` (messages without protobuf).

Public names are imported on first use, because etcdctl imports this package and must not pay for asyncio.
"""

lazy from quorate.client.aio import Client
lazy from quorate.client.blocking import (
    BlockingBarrier,
    BlockingClient,
    BlockingElection,
    BlockingLease,
    BlockingLock,
    BlockingMirror,
    BlockingScan,
    BlockingTransaction,
    BlockingTransactions,
    BlockingWatcher,
)
lazy from quorate.client.errors import (
    ClosedError,
    CompactedError,
    DeadlineError,
    EtcdError,
    LeaseLostError,
    NoLeaderError,
    PermissionDeniedError,
    RestoredError,
    SnapshotError,
)
lazy from quorate.client.lease import Lease
lazy from quorate.client.mirror import Mirror
lazy from quorate.client.recipes import (
    Barrier,
    Election,
    Lock,
    Transaction,
    Transactions,
)
lazy from quorate.client.scan import Scan
lazy from quorate.client.target import TlsOptions
lazy from quorate.client.watch import WatchBatch, Watcher
lazy from quorate.proto.kv_pb2 import Event, KeyValue

__all__ = [
    "Barrier",
    "BlockingBarrier",
    "BlockingClient",
    "BlockingElection",
    "BlockingLease",
    "BlockingLock",
    "BlockingMirror",
    "BlockingScan",
    "BlockingTransaction",
    "BlockingTransactions",
    "BlockingWatcher",
    "Client",
    "ClosedError",
    "CompactedError",
    "DeadlineError",
    "Election",
    "EtcdError",
    "Event",
    "KeyValue",
    "Lease",
    "LeaseLostError",
    "Lock",
    "Mirror",
    "NoLeaderError",
    "PermissionDeniedError",
    "RestoredError",
    "Scan",
    "SnapshotError",
    "TlsOptions",
    "Transaction",
    "Transactions",
    "WatchBatch",
    "Watcher",
]
