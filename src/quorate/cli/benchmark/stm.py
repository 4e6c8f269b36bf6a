"""The stm benchmark: optimistic transactions at four isolation levels, optionally inside a lock.

The levels are those of etcd's client/v3/concurrency/stm.go:
- `c` checks nothing.
- `r` checks that the keys it read are unchanged.
- `s` also reads all keys at the revision of the first read.
- `ss` also checks that the keys it writes have not changed since that revision.

With `s` and `ss`, a failed commit returns the values for the next attempt.
"""

import asyncio
import random
import time
from collections.abc import Iterator

from quorate.cli.benchmark.context import Context, RefusedError, ShowUsageError, numbered_key
from quorate.cli.benchmark.load import Rate
from quorate.cli.benchmark.pool import Conn, Pool
from quorate.cli.framework.terminal import Bar
from quorate.cli.shared.formats import public_text
from quorate.client import methods, ops
from quorate.client.method import Method
from quorate.client.queueing import before_request, join_request, joined_at
from quorate.errors import RpcError
from quorate.proto import rpc_pb2 as pb
from quorate.proto import v3lock_pb2
from quorate.proto.kv_pb2 import Event, KeyValue

KEY_BYTES = 16
LOCK_NAME = b"stmlock"
SESSION_TTL_S = 60
_LOCK = Method("/v3lockpb.Lock/Lock", v3lock_pb2.LockResponse.FromString)
_UNLOCK = Method("/v3lockpb.Lock/Unlock", v3lock_pb2.UnlockResponse.FromString)


class Attempts:
    """One optimistic transaction, from its first attempt to its commit."""

    def __init__(self, pool: Pool, conn: Conn, isolation: str) -> None:
        self._pool = pool
        self._conn = conn
        self._isolation = isolation
        self._ahead: dict[bytes, KeyValue | None] = {}
        self._ahead_revision = 0
        self._restart()

    def _restart(self) -> None:
        self._reads: dict[bytes, KeyValue | None] = {}
        self._writes: dict[bytes, bytes] = {}
        self._revision = 0

    async def get(self, key: bytes) -> None:
        """Read a key. Raises RpcError."""
        if key in self._writes or key in self._reads:
            return
        serial = self._isolation in ("s", "ss")
        if serial and key in self._ahead:
            self._reads[key] = self._ahead[key]
            self._revision = self._revision or self._ahead_revision
            return
        request = pb.RangeRequest(key=key, revision=self._revision if serial else 0)
        found = await self._pool.ask(self._conn, methods.RANGE, request)
        self._revision = self._revision or found.header.revision
        self._reads[key] = found.kvs[0] if found.kvs else None

    def put(self, key: bytes, value: bytes) -> None:
        """Write a key at the commit."""
        self._writes[key] = value

    async def commit(self) -> bool:
        """Try to commit. On a conflict, reset for the next attempt and return False. Raises RpcError."""
        compare = []
        if self._isolation != "c":
            compare = [ops.mod_revision(key, "=", kv.mod_revision if kv else 0) for key, kv in self._reads.items()]
        if self._isolation == "ss" and self._revision:
            compare += [ops.mod_revision(key, "<", self._revision + 1) for key in self._writes]
        puts = [ops.put(key, value) for key, value in self._writes.items()]
        gets = [ops.get(key) for key in self._reads] if self._isolation in ("s", "ss") else []
        request = pb.TxnRequest(compare=compare, success=puts, failure=gets)
        answer = await self._pool.ask(self._conn, methods.TXN, request)
        if answer.succeeded:
            return True
        found = zip(self._reads, answer.responses, strict=False)
        self._ahead = {key: next(iter(each.response_range.kvs), None) for key, each in found}
        self._ahead_revision = answer.header.revision
        self._restart()
        return False


class Locker:
    """The lock around each transaction, with its lease. This base class takes no lock."""

    leased = False
    lease = 0
    key = b""

    def __init__(self, pool: Pool, conn: Conn) -> None:
        self.pool = pool
        self.conn = conn
        self._keeping: asyncio.Task[None] | None = None

    async def open(self) -> None:
        """Grant the lease and keep it alive. Raises RpcError."""
        if self.leased:
            granted = await self.pool.ask(self.conn, methods.LEASE_GRANT, pb.LeaseGrantRequest(TTL=SESSION_TTL_S))
            self.lease = granted.ID
            self._keeping = asyncio.create_task(self._keep())

    async def lock(self) -> None:
        """Take the lock. Raises RpcError."""

    async def unlock(self) -> None:
        """Release the lock. Raises RpcError."""

    async def close(self) -> None:
        """Revoke the lease. Raises RpcError."""
        if self._keeping is not None:
            self._keeping.cancel()
            await self.pool.ask(self.conn, methods.LEASE_REVOKE, pb.LeaseRevokeRequest(ID=self.lease))

    async def _keep(self) -> None:
        while True:
            await asyncio.sleep(SESSION_TTL_S / 3)
            await self.pool.ask(self.conn, methods.LEASE_KEEP_ALIVE, pb.LeaseKeepAliveRequest(ID=self.lease))


class RpcLocker(Locker):
    """Locks through the server's lock service."""

    leased = True

    async def lock(self) -> None:
        request = v3lock_pb2.LockRequest(name=LOCK_NAME, lease=self.lease)
        self.key = (await self.pool.ask(self.conn, _LOCK, request)).key

    async def unlock(self) -> None:
        await self.pool.ask(self.conn, _UNLOCK, v3lock_pb2.UnlockRequest(key=self.key))


class ClientLocker(Locker):
    """Locks as the client library does: put a key in a queue, and watch the key ahead of it."""

    leased = True

    async def lock(self) -> None:
        self.key = LOCK_NAME + b"/%x" % self.lease
        answer = await self.pool.ask(self.conn, methods.TXN, join_request(self.key, b"", self.lease))
        before = before_request(LOCK_NAME + b"/", joined_at(answer))
        while (found := await self.pool.ask(self.conn, methods.RANGE, before)).kvs:
            await self._gone(found.kvs[0].key, found.header.revision + 1)

    async def _gone(self, key: bytes, revision: int) -> None:
        stream = await self.pool.stream(self.conn, methods.WATCH.path)
        try:
            request = pb.WatchCreateRequest(key=key, start_revision=revision)
            stream.send(pb.WatchRequest(create_request=request).SerializeToString())
            while (data := await stream.next()) is not None:
                if any(event.type == Event.DELETE for event in methods.WATCH.decode(data).events):
                    return
        finally:
            stream.cancel()

    async def unlock(self) -> None:
        await self.pool.ask(self.conn, methods.DELETE_RANGE, pb.DeleteRangeRequest(key=self.key))


LOCKERS = {"stm": Locker, "lock-client": ClientLocker, "lock-rpc": RpcLocker}


async def stm(context: Context) -> None:
    keys, percent, each = (context.number(name) for name in ("keys", "txn-wr-percent", "keys-per-txn"))
    if keys <= 0:
        raise RefusedError(f"expected positive --keys, got ({keys})")
    if not 0 <= percent <= 100:
        raise RefusedError(f"expected [0, 100] --txn-wr-percent, got ({percent})")
    if not 0 <= each <= keys:
        raise RefusedError(f"expected --keys-per-txn between 0 and {keys}, got ({each})")
    isolation = context.text("isolation")
    if isolation not in ("c", "r", "s", "ss"):
        raise ShowUsageError
    kind = LOCKERS.get(context.text("stm-locker"))
    if kind is None:
        raise RefusedError(f'unexpected stm locker "{context.text("stm-locker")}"')
    total, size = context.number("total"), context.number("val-size")
    rate, report, progress = Rate(context.number("rate")), context.report(), Bar(total)

    def chosen() -> Iterator[list[bytes]]:
        for _ in range(total):
            yield [numbered_key(number, KEY_BYTES) for number in random.sample(range(keys), each)]

    requests = chosen()

    async def client(number: int) -> None:
        pool, conn = context.pool, context.pool.conn(number)
        locker = kind(pool, conn)
        await locker.open()
        for names in requests:
            began = time.perf_counter()
            await locker.lock()
            try:
                attempts = Attempts(pool, conn, isolation)
                committed = False
                while not committed:
                    await rate.wait()
                    for at, name in enumerate(names):
                        await attempts.get(name)
                        if at < len(names) * percent // 100:
                            attempts.put(name, random.randbytes(size))
                    committed = await attempts.commit()
            except RpcError as error:
                report.fail(public_text(error))
            else:
                report.add(began, time.perf_counter())
            await locker.unlock()
            progress.add()
        await locker.close()

    await asyncio.gather(*[client(number) for number in range(context.clients)])
    progress.finish()
    context.print(context.finished(report))
