"""Locks, elections, barriers and optimistic transactions, with the keys that etcd's own client library uses.

Who waits for a lock or leadership has a place in a queue (`queueing`), and waits for its predecessor only.
"""

from __future__ import annotations

import asyncio
import threading
from functools import partial
from types import TracebackType
from typing import TypedDict, Unpack

from quorate import errors
from quorate.client import methods, ops
from quorate.client.caller import Caller, current_caller
from quorate.client.errors import CompactedError, EtcdError, LeaseLostError, NoLeaderError
from quorate.client.keys import KeyClient
from quorate.client.lease import Guard, Lease, grant
from quorate.client.queueing import before_request, join_request, joined_at
from quorate.client.ranges import Data, as_bytes
from quorate.client.retry import insist
from quorate.client.termination import TERMINATION, Stop
from quorate.proto import rpc_pb2 as pb
from quorate.proto.kv_pb2 import Event, KeyValue


class QueueEntry:
    """A place in the queue under a name: a key, and the lease that holds it. The first place holds."""

    def __init__(self, client: KeyClient, prefix: bytes, lease: Lease) -> None:
        self.lease = lease
        self.key = prefix + b"%x" % lease.id
        self.revision = 0
        self.first = False
        self._client = client
        self._prefix = prefix
        self._witness: asyncio.Task[None] | None = None  # of our key, while we hold

    async def take(self, value: bytes) -> None:
        """Queue up; return when nobody is before us and our own key still stands. Raises LeaseLostError.

        These are two reads, for a transaction that only reads and is given up ends a member of etcd 3.5.1.
        """
        async with Guard(self.lease):
            await self._join(value)
            before = before_request(self._prefix, self.revision)
            while (found := await insist(lambda: self._client.channel.unary(methods.RANGE, before))).kvs:
                await wait_deleted(self._client, found.kvs[0].key, found.header.revision + 1)
            seen = await self._own_at()
        self._witness = self._client.channel.service(self._stand(seen))
        self.first = True

    async def leave(self, timeout_s: float | None = None) -> None:
        """Let the next one be first. A server that is away delays us for a moment only."""
        self.first = False
        if self._witness is not None:
            self._witness.cancel()
        await self.lease.leave(timeout_s=timeout_s)

    async def _join(self, value: bytes) -> None:
        request = join_request(self.key, value, self.lease.id)
        self.revision = joined_at(await insist(lambda: self._client.channel.unary(methods.TXN, request)))

    async def _own_at(self) -> int:
        """Return a revision at which our key stands. Raises LeaseLostError."""
        own = await insist(lambda: self._client.range(self.key))
        if not own.kvs or own.kvs[0].create_revision != self.revision:
            raise LeaseLostError
        return own.header.revision

    async def _stand(self, seen: int) -> None:
        """Count our lease as lost when somebody has deleted our key."""
        try:
            while True:
                await wait_deleted(self._client, self.key, seen + 1)
                seen = await self._own_at()
        except LeaseLostError:
            self.lease._end()
        except EtcdError:
            pass  # the lease's own clock judges


class Mutex:
    """Something that one task or thread at a time can take: a place in the queue under a name.

    Locks and elections are built on it. Others that share the object wait until it is given back.
    """

    # `_take` is the only way in, and each success of it ends with one `_leave`.

    def __init__(self, client: KeyClient, name: Data, ttl_s: int, timeout_s: float | None) -> None:
        self._client = client
        self._timeout_s = timeout_s
        self._prefix = as_bytes(name) + b"/"
        self._ttl_s = ttl_s
        self._taken = asyncio.Lock()
        self._owner: Caller | None = None
        self._patience: asyncio.Timeout | None = None  # of the owner while he waits
        self._place: QueueEntry | None = None  # the owner's, or the last one's
        self._guard: Guard | None = None  # of the owner's `with` block
        self._stop: Stop = bool  # what stops that block

    @property
    def key(self) -> bytes:
        """The key that stands for us; empty when none does."""
        return b"" if self._place is None or self.lost else self._place.key

    @property
    def revision(self) -> int:
        """The revision that created our key: a fencing token that only grows."""
        return 0 if self._place is None else self._place.revision

    @property
    def held(self) -> bool:
        """Whether it is ours at this moment."""
        return self._place is not None and self._place.first and not self._place.lease.lost

    @property
    def lost(self) -> bool:
        """Whether what we hold is not ours any more, because our lease is gone."""
        return self._place is None or self._place.lease.lost

    async def wait_lost(self, *, timeout_s: float | None = None) -> None:
        """Return when the lease that holds our place is lost. Raises TimeoutError."""
        if self._place is not None:
            await self._place.lease.wait_lost(timeout_s=timeout_s)

    async def _take(self, value: bytes, timeout_s: float | None) -> None:
        """Queue up and wait until we are first. When that fails, nothing is left of it."""
        caller = current_caller()
        if self._patience is None and self._guard is None and self.lost and (self._owner is caller or self._abandoned):
            await self._leave(0)  # what was lost needs no release
        if self._owner is caller:
            raise RuntimeError("this task or thread has taken it already")
        limit_s = self._timeout_s if timeout_s is None else timeout_s
        async with asyncio.timeout(limit_s) as patience:
            await self._taken.acquire()
            self._owner, self._patience, self._place = caller, patience, None
            try:
                # A cut connection is no reason to give up; a cluster that cannot be reached is one, without a limit.
                codes = (errors.UNAVAILABLE,) if limit_s is None else (errors.UNAVAILABLE, errors.DEADLINE_EXCEEDED)
                lease = await insist(lambda: grant(self._client.channel, self._ttl_s), codes)
                self._place = QueueEntry(self._client, self._prefix, lease)
                await self._place.take(value)
            except BaseException:
                await self._leave()
                raise
            self._patience = None

    async def _leave(self, timeout_s: float | None = None) -> None:
        """Give our place back, then let the next task of this program have the object."""
        self._owner = self._patience = None
        try:
            if self._place is not None:
                await self._place.leave(timeout_s)
        finally:
            self._taken.release()

    @property
    def _abandoned(self) -> bool:
        """Whether the task or thread that has it has ended."""
        owner = self._owner
        return owner is not None and (owner.done() if isinstance(owner, asyncio.Task) else not owner.is_alive())

    async def _give_back(self, timeout_s: float | None) -> None:
        """Do what `release` says. The turn of a `with` block still ends where the block does."""
        caller = current_caller()
        if self._owner is None:
            return
        if isinstance(caller, threading.Thread) and self._owner is not caller and not self._abandoned:
            raise RuntimeError("another thread has taken it")
        if self._guard is not None:
            if self._owner is caller:  # it may go on without, but the block of another task may not
                self._guard.disarm()
        elif self._patience is not None:  # the call that waits ends with TimeoutError, and ends the turn
            self._owner = None
            if not self._patience.expired():
                self._patience.reschedule(0)
        else:
            await self._leave(timeout_s)
            return
        if self._place is not None:
            await self._place.leave(timeout_s)

    async def _enter(self, value: bytes) -> None:
        """Begin a block that is cancelled when we lose what we hold, and at SIGTERM."""
        task = asyncio.current_task()
        assert task is not None
        stop = partial(asyncio.get_running_loop().call_soon_threadsafe, task.cancel)
        TERMINATION.enter(stop)
        try:
            await self._take(value, None)
        except BaseException:
            TERMINATION.leave(stop)
            raise
        assert self._place is not None
        self._stop = stop
        self._guard = Guard(self._place.lease)
        await self._guard.__aenter__()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        guard, self._guard = self._guard, None
        stop = self._stop
        assert guard is not None
        try:
            await guard.__aexit__(kind, error, trace)
        finally:
            try:
                await self._leave()
            finally:
                TERMINATION.leave(stop)


async def wait_deleted(client: KeyClient, key: bytes, revision: int) -> None:
    """Return once the key is deleted at or after the revision, or when that can only be seen by reading anew."""
    watcher = client.watch(key, start_revision=revision)
    try:
        async for batch in watcher:
            if any(event.type == Event.DELETE for event in batch.events):
                return
    except CompactedError:
        return
    finally:
        await watcher.close()


class Lock(Mutex):
    """A mutual exclusion among all clients of the cluster.

    `async with client.lock("jobs") as lock:`. A body that comes to its end has held the lock all the time; else
    LeaseLostError is raised. Hand `revision` to what the lock protects, as a fencing token.
    """

    async def acquire(self, timeout_s: float | None = None) -> None:
        """Wait for the lock. Raises TimeoutError and leaves the queue when it takes longer."""
        await self._take(b"", timeout_s)

    async def release(self, *, timeout_s: float | None = None) -> None:
        """Let the next one have it. A server that is away is waited for a moment only, or `timeout_s`."""
        await self._give_back(timeout_s)

    async def __aenter__(self) -> Lock:
        await self._enter(b"")
        return self


class _AfterRevision(TypedDict, total=False):
    """The second name of the first parameter of `Election.wait_leader`."""

    after_revision: int


class Election(Mutex):
    """A choice of one leader among all candidates of a name."""

    def __init__(self, client: KeyClient, name: Data, ttl_s: int, timeout_s: float | None, value: Data) -> None:
        super().__init__(client, name, ttl_s, timeout_s)
        self._value = as_bytes(value)

    async def campaign(self, value: Data, timeout_s: float | None = None) -> None:
        """Wait until we lead; others see `value`. Raises TimeoutError and withdraws when it takes longer."""
        await self._take(as_bytes(value), timeout_s)

    async def proclaim(self, value: Data, *, timeout_s: float | None = None) -> None:
        """Say something new while we lead. Raises LeaseLostError when we do not."""
        if self._place is None or not self.held:
            raise LeaseLostError
        place = self._place
        answer = await self._client.txn(
            [ops.create_revision(place.key, "=", place.revision)],
            [ops.put(place.key, value, lease=place.lease.id)],
            timeout_s=timeout_s,
        )
        if not answer.succeeded:
            raise LeaseLostError

    async def resign(self, *, timeout_s: float | None = None) -> None:
        """Lead no more, or withdraw. A server that is away is waited for a moment only, or `timeout_s`.

        A campaign that still waits ends with TimeoutError.
        """
        await self._give_back(timeout_s)

    async def __aenter__(self) -> Election:
        await self._enter(self._value)
        return self

    async def leader(self, *, timeout_s: float | None = None) -> KeyValue:
        """Return the leader's key and value. Raises NoLeaderError."""
        found = await self._oldest(timeout_s)
        if not found.kvs:
            raise NoLeaderError
        return found.kvs[0]

    async def wait_leader(
        self, known: KeyValue | int | None = None, *, timeout_s: float | None = None, **alias: Unpack[_AfterRevision]
    ) -> KeyValue:
        """Return the leader once there is one: another one than `known`, or the same with something new to say.

        If `known` is a revision, which may also be passed as `after_revision`, wait for a leader whose key was written
        after that revision. Raises TimeoutError.
        """
        if unknown := alias.keys() - {"after_revision"}:
            raise TypeError(f"wait_leader() got an unexpected keyword argument {min(unknown)!r}")
        after_revision = alias.get("after_revision", known if isinstance(known, int) else 0)
        async with asyncio.timeout(timeout_s):
            while True:
                found = await insist(lambda: self._oldest(None))
                if found.kvs and found.kvs[0] != known and found.kvs[0].mod_revision > after_revision:
                    return found.kvs[0]
                watcher = self._client.watch(self._prefix, prefix=True, start_revision=found.header.revision + 1)
                try:
                    await watcher.next()
                except CompactedError:
                    continue
                finally:
                    await watcher.close()

    async def _oldest(self, timeout_s: float | None) -> pb.RangeResponse:
        return await self._client.range(
            self._prefix, prefix=True, order="ascend", sort_by="create", limit=1, timeout_s=timeout_s
        )


class Barrier:
    """Something to wait behind: `hold` it, others `wait` until it is released."""

    def __init__(self, client: KeyClient, name: Data) -> None:
        self._client = client
        self._key = as_bytes(name)

    async def hold(self, lease: int = 0, *, timeout_s: float | None = None) -> bool:
        """Raise the barrier; False when it was there already."""
        missing = [ops.create_revision(self._key, "=", 0)]
        answer = await self._client.txn(missing, [ops.put(self._key, b"", lease=lease)], timeout_s=timeout_s)
        return answer.succeeded

    async def release(self, *, timeout_s: float | None = None) -> None:
        """Let everybody pass."""
        await self._client.delete(self._key, timeout_s=timeout_s)

    async def wait(self, timeout_s: float | None = None) -> None:
        """Return when the barrier is not there. Raises TimeoutError."""
        async with asyncio.timeout(timeout_s):
            while (found := await insist(lambda: self._client.range(self._key))).kvs:
                await wait_deleted(self._client, self._key, found.header.revision + 1)


class Transaction:
    """One attempt at an optimistic transaction: reads are remembered, writes are kept until the end."""

    def __init__(self, client: KeyClient) -> None:
        self._client = client
        self._reads: dict[bytes, KeyValue | None] = {}
        self._writes: dict[bytes, pb.RequestOp] = {}
        self._values: dict[bytes, bytes | None] = {}
        self._revision = 0

    async def get(self, key: Data, *, timeout_s: float | None = None) -> bytes | None:
        """Return a key's value as of the first read of this attempt, or as written in it; None when it is not there."""
        name = as_bytes(key)
        if name in self._values:
            return self._values[name]
        if name not in self._reads:
            found = await self._client.range(name, revision=self._revision, timeout_s=timeout_s)
            self._revision = self._revision or found.header.revision
            self._reads[name] = found.kvs[0] if found.kvs else None
        known = self._reads[name]
        return None if known is None else known.value

    def put(self, key: Data, value: Data, lease: int = 0) -> None:
        """Write a key at the end."""
        self._writes[as_bytes(key)] = ops.put(key, value, lease=lease)
        self._values[as_bytes(key)] = as_bytes(value)

    def delete(self, key: Data) -> None:
        """Delete a key at the end."""
        self._writes[as_bytes(key)] = ops.delete(key)
        self._values[as_bytes(key)] = None

    async def commit(self, *, timeout_s: float | None = None) -> bool:
        """Do it all if nothing that was read has changed; False when something has."""
        unchanged = [
            ops.mod_revision(name, "=", 0 if known is None else known.mod_revision)
            for name, known in self._reads.items()
        ]
        return (await self._client.txn(unchanged, list(self._writes.values()), timeout_s=timeout_s)).succeeded


class Transactions:
    """Attempts at an optimistic transaction until one is committed.

        async for attempt in client.transactions():
            attempt.put("n", str(int(await attempt.get("n") or 0) + 1))

    The body runs again when another client changed what it has read. Leaving the loop early commits nothing.
    """

    def __init__(self, client: KeyClient, attempts: int, timeout_s: float | None) -> None:
        self._client = client
        self._timeout_s = timeout_s
        self._left = attempts
        self._attempt: Transaction | None = None

    def __aiter__(self) -> Transactions:
        return self

    async def __anext__(self) -> Transaction:
        if self._attempt is not None and await self._attempt.commit(timeout_s=self._timeout_s):
            raise StopAsyncIteration
        if self._left == 0:
            raise EtcdError(errors.ABORTED, "too many conflicts")
        self._left -= 1
        self._attempt = Transaction(self._client)
        return self._attempt
