"""v3lockpb.Lock: a mutex whose callers wait in a `lock_queue`. The first in the queue holds the lock.

A caller without a lease gets one with a TTL of 60 s, which is not renewed. Locking again with the holder's lease
succeeds immediately.

Source: etcd's server/etcdserver/api/v3lock/lock.go and client/v3/concurrency/mutex.go.
"""

from typing import Final

from quorate import errors
from quorate.api.check import Guard, add_unary
from quorate.api.kv import KVService
from quorate.api.lock_queue import LockQueue
from quorate.api.procedures import Ask, Procedure, Task, counted
from quorate.auth.needs import CHECKS_REQUEST
from quorate.errors import UNKNOWN, RpcError
from quorate.proto.rpc_pb2 import DeleteRangeRequest, DeleteRangeResponse
from quorate.proto.v3lock_pb2 import LockRequest, LockResponse, UnlockRequest, UnlockResponse
from quorate.server.core import Server
from quorate.server.shared.entry import DELETE_RANGE
from quorate.wire.rpc import Router, ServerCall

_EXPIRED: Final = RpcError(UNKNOWN, "mutex: session is expired")


class LockService:
    """The Lock service over a server."""

    def __init__(self, server: Server, kv: KVService) -> None:
        self._server = server
        self._queue = LockQueue(server, kv)

    def register(self, router: Router, guard: Guard) -> None:
        add_unary(router, guard, "/v3lockpb.Lock/Lock", LockRequest, self.lock, need=CHECKS_REQUEST)
        add_unary(router, guard, "/v3lockpb.Lock/Unlock", UnlockRequest, self.unlock, need=CHECKS_REQUEST)

    def lock(self, call: ServerCall, request: LockRequest) -> None:
        Task(call, counted(self._server, call, request, self._lock(call, request)))

    def unlock(self, call: ServerCall, request: UnlockRequest) -> None:
        Task(call, self._unlock(call, request.key))

    def _unlock(self, call: ServerCall, key: bytes) -> Procedure:
        if not key:
            raise RpcError(UNKNOWN, errors.EMPTY_KEY.text)
        request = DeleteRangeRequest(key=key)
        raw = request.SerializeToString()
        deleted = Ask(DeleteRangeResponse, lambda done: self._server.proposer.submit(DELETE_RANGE, request, raw, done))
        yield deleted
        call.complete(UnlockResponse(header=deleted.response.header).SerializeToString())

    def _lock(self, call: ServerCall, request: LockRequest) -> Procedure:
        entry = yield from self._queue.wait(call, request.name, request.lease, b"", _EXPIRED)
        call.complete(LockResponse(header=entry.reached, key=entry.key).SerializeToString())
