"""A client of etcd clusters, ours or real ones: `Client` for asyncio, `BlockingClient` for everything else.

Reading order: `aio` and `keys` (what can be done), `channel` (connections, failover, repetition), `link` and `direct`
(sockets), `watch`, `lease`, `mirror`, `recipes` and `queueing`, `ops` (transactions), `methods`, `policy` and `retry`,
`target`, `errors`, `snapshot`. `blocking` is made of `aio` and its companions by `twins`. `etcdctl` has `direct`, and
`kv_codec` in the place of protobuf.

Names are loaded when they are first used, for etcdctl starts from here and needs neither asyncio nor the recipes.
"""

from __future__ import annotations

from quorate._typing import TYPE_CHECKING, import_module

if TYPE_CHECKING:
    from quorate.client.aio import Client
    from quorate.client.blocking import (
        BlockingBarrier,
        BlockingClient,
        BlockingElection,
        BlockingLease,
        BlockingLock,
        BlockingMirror,
        BlockingTransaction,
        BlockingTransactions,
        BlockingWatcher,
    )
    from quorate.client.errors import (
        ClosedError,
        CompactedError,
        DeadlineError,
        EtcdError,
        LeaseLostError,
        NoLeaderError,
        PermissionDeniedError,
        SnapshotError,
    )
    from quorate.client.lease import Lease
    from quorate.client.mirror import Mirror
    from quorate.client.recipes import (
        Barrier,
        Election,
        Lock,
        Transaction,
        Transactions,
    )
    from quorate.client.target import TlsOptions
    from quorate.client.watch import WatchBatch, Watcher
    from quorate.proto.kv_pb2 import Event, KeyValue

__all__ = [
    "Barrier",
    "BlockingBarrier",
    "BlockingClient",
    "BlockingElection",
    "BlockingLease",
    "BlockingLock",
    "BlockingMirror",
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
    "SnapshotError",
    "TlsOptions",
    "Transaction",
    "Transactions",
    "WatchBatch",
    "Watcher",
]


_MODULES = ("errors", "target", "watch", "recipes", "aio", "blocking")  # which have all of them, the quickest first


def __getattr__(name: str) -> object:
    for module in _MODULES if name in __all__ else ():
        found = getattr(import_module(f"{__name__}.{module}"), name, None)
        if found is not None:
            return found
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
