"""The blocking client: the asyncio client's methods, run on a private event loop in a thread of its own.

What a method does and takes is said where the asyncio one is. A client may be used from several threads.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Self

from quorate.client.aio import Client
from quorate.client.keys import KeyClient
from quorate.client.lease import Lease
from quorate.client.mirror import Mirror
from quorate.client.recipes import Barrier, Election, Lock, Mutex, Transaction, Transactions
from quorate.client.runner import Runner
from quorate.client.sync_wrapper import Block, Twin, ends, gives, reads, same, waits
from quorate.client.target import TlsOptions
from quorate.client.termination import TERMINATION, unwind
from quorate.client.watch import WatchBatch, Watcher


class BlockingWatcher(Block[Watcher]):
    """An iterator of WatchBatch. It ends when it is closed, or when nobody has it any more."""

    ready = waits(Watcher.ready)
    next = waits(Watcher.next, undo=Watcher._take_back)
    request_progress = waits(Watcher.request_progress)
    close = ends(Watcher.close)
    revision: int = reads(Watcher.revision)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> WatchBatch:
        batch = self.next()
        if batch is None:
            raise StopIteration
        return batch


class BlockingLease(Block[Lease]):
    """A granted lease. As a context manager it is revoked at the end."""

    wait_lost = waits(Lease.wait_lost)
    revoke = ends(Lease.revoke)
    leave = ends(Lease.leave)
    close = ends(Lease.close)
    id: int = reads(Lease.id)
    ttl_s: int = reads(Lease.ttl_s)
    left_s: float = reads(Lease.left_s)
    lost: bool = reads(Lease.lost)


class BlockingMirror(Block[Mirror], Mapping[bytes, bytes]):
    """The keys of a prefix and their values, always current. Reading it raises EtcdError when it cannot be kept so.

    `with client.mirror("config/") as live:`; keys may be given as text.
    """

    snapshot = same(Mirror.snapshot)
    wait_for = waits(Mirror.wait_for)
    revision: int = reads(Mirror.revision)

    get = same(Mirror.get)  # type: ignore[assignment]
    __getitem__ = same(Mirror.__getitem__)
    __iter__ = same(Mirror.__iter__)
    __len__ = same(Mirror.__len__)


class BlockingMutex(Block[Any]):
    """Something that one thread at a time can take: a place in the queue under a name. SIGTERM ends its blocks."""

    _inner: Lock | Election
    wait_lost = waits(Mutex.wait_lost)
    key: bytes = reads(Mutex.key)
    revision: int = reads(Mutex.revision)
    held: bool = reads(Mutex.held)
    lost: bool = reads(Mutex.lost)

    def __enter__(self) -> Self:
        TERMINATION.enter(unwind)
        try:
            return super().__enter__()
        except BaseException:
            TERMINATION.leave(unwind)
            raise

    def __exit__(self, *error: Any) -> None:
        try:
            super().__exit__(*error)
        finally:
            TERMINATION.leave(unwind)


class BlockingLock(BlockingMutex):
    """A mutual exclusion among all clients of the cluster.

    `with client.lock("jobs") as lock:`. A body that comes to its end has held the lock all the time; else
    LeaseLostError is raised. Hand `revision` to what the lock protects, as a fencing token.
    """

    acquire = waits(Lock.acquire, undo=lambda lock, _: lock._leave())
    release = ends(Lock.release)


class BlockingElection(BlockingMutex):
    """A choice of one leader among all candidates of a name."""

    campaign = waits(Election.campaign, undo=lambda election, _: election._leave())
    proclaim = waits(Election.proclaim)
    resign = ends(Election.resign)
    leader = waits(Election.leader)
    wait_leader = waits(Election.wait_leader)


class BlockingBarrier(Twin[Barrier]):
    """Something to wait behind: `hold` it, others `wait` until it is released."""

    hold = waits(Barrier.hold)
    release = ends(Barrier.release)
    wait = waits(Barrier.wait)


class BlockingTransaction(Twin[Transaction]):
    """One attempt at an optimistic transaction: reads are remembered, writes are kept until the end."""

    get = waits(Transaction.get)
    put = same(Transaction.put)
    delete = same(Transaction.delete)
    commit = waits(Transaction.commit)


class BlockingTransactions(Twin[Transactions]):
    """Attempts at an optimistic transaction until one is committed.

        for attempt in client.transactions():
            attempt.put("n", str(int(attempt.get("n") or 0) + 1))

    The body runs again when another client changed what it has read. Leaving the loop early commits nothing.
    """

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> BlockingTransaction:
        try:
            return BlockingTransaction(self._runner, self._runner.run(self._inner.__anext__()))
        except StopAsyncIteration:
            raise StopIteration from None


class BlockingKeyClient(Twin[KeyClient]):
    """What a client can do with keys."""

    get = waits(KeyClient.get)
    range = waits(KeyClient.range)
    put = waits(KeyClient.put)
    delete = waits(KeyClient.delete)
    txn = waits(KeyClient.txn)
    compact = waits(KeyClient.compact)
    watch = gives(BlockingWatcher, KeyClient.watch)


class BlockingClient(BlockingKeyClient):
    """A client of an etcd cluster.

    `endpoints`: host:port or URLs, comma-separated or a list. `tls`: TlsOptions when the members want TLS. `user`,
    `password`: log in, and again when the token has run out. `token`: one that was signed for us, instead of a user.
    `timeout_s`: the limit of each call that names none. `keepalive_s`: an idle connection is tried after so long, and
    given up `keepalive_timeout_s` later. `max_receive_bytes`: the largest message that is taken.
    """

    _inner: Client

    # The parameters are those of `Client`, written out for editors.
    def __init__(
        self,
        endpoints: str | Sequence[str] = "127.0.0.1:2379",
        *,
        tls: TlsOptions | None = None,
        user: str = "",
        password: str = "",
        token: str = "",
        timeout_s: float = 5.0,
        connect_timeout_s: float = 2.0,
        keepalive_s: float = 10.0,
        keepalive_timeout_s: float = 6.0,
        max_receive_bytes: int = 2**31 - 1,
    ) -> None:
        inner = Client(
            endpoints,
            tls=tls,
            user=user,
            password=password,
            token=token,
            timeout_s=timeout_s,
            connect_timeout_s=connect_timeout_s,
            keepalive_s=keepalive_s,
            keepalive_timeout_s=keepalive_timeout_s,
            max_receive_bytes=max_receive_bytes,
        )
        super().__init__(Runner(inner.close), inner)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close all connections and end the private loop; calls of other threads end, too."""
        self._runner.stop()

    def lease(self, ttl_s: int, *, lease_id: int = 0, timeout_s: float | None = None) -> BlockingLease:
        """Grant a lease and keep it alive until it is revoked or closed."""

        async def grant() -> BlockingLease:
            return BlockingLease(self._runner, await self._inner.lease(ttl_s, lease_id=lease_id, timeout_s=timeout_s))

        return self._runner.run(grant(), lambda granted: granted._inner.leave())

    mirror = gives(BlockingMirror, Client.mirror)
    lease_grant = waits(Client.lease_grant)
    lease_revoke = waits(Client.lease_revoke)
    lease_time_to_live = waits(Client.lease_time_to_live)
    leases = waits(Client.leases)
    lock = gives(BlockingLock, Client.lock)
    election = gives(BlockingElection, Client.election)
    lead = gives(BlockingElection, Client.lead)
    barrier = gives(BlockingBarrier, Client.barrier)
    transactions = gives(BlockingTransactions, Client.transactions)
    members = waits(Client.members)
    sync = waits(Client.sync)
    member_add = waits(Client.member_add)
    member_remove = waits(Client.member_remove)
    member_update = waits(Client.member_update)
    member_promote = waits(Client.member_promote)
    status = waits(Client.status)
    alarms = waits(Client.alarms)
    alarm_disarm = waits(Client.alarm_disarm)
    defragment = waits(Client.defragment)
    hash_kv = waits(Client.hash_kv)
    move_leader = waits(Client.move_leader)
    snapshot = waits(Client.snapshot)
    space = waits(Client.space)
    revision_at = waits(Client.revision_at)
    times_of = waits(Client.times_of)
    auth_enable = waits(Client.auth_enable)
    auth_disable = waits(Client.auth_disable)
    auth_status = waits(Client.auth_status)
    user_add = waits(Client.user_add)
    user_get = waits(Client.user_get)
    users = waits(Client.users)
    user_delete = waits(Client.user_delete)
    user_change_password = waits(Client.user_change_password)
    user_grant_role = waits(Client.user_grant_role)
    user_revoke_role = waits(Client.user_revoke_role)
    role_add = waits(Client.role_add)
    role_get = waits(Client.role_get)
    roles = waits(Client.roles)
    role_delete = waits(Client.role_delete)
    role_grant = waits(Client.role_grant)
    role_revoke = waits(Client.role_revoke)
