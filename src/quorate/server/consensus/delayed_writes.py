"""Delays the writes that do not fit the quota during a defragmentation, because the new file may have room for them.

etcd delays all writes while it defragments. Here, only the later requests of the same connection wait too, so that they
keep their order. A compaction never waits, because it may be what makes room.

A write waits until it fits, the defragmentation ends, NOSPACE is raised, its call ends, or the request timeout passes.
Delayed writes are charged to the budget for proposals, and leave half of it to the requests that can free space.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from quorate import errors
from quorate.base.units import MILLISECOND
from quorate.errors import RpcError
from quorate.interfaces import Completion
from quorate.proto.rpc_pb2 import PutRequest, TxnRequest
from quorate.sched.limits import JOB_SLICE_NS, PENDING_WRITE_BYTES
from quorate.server.kv.key_write import KeyWrite
from quorate.server.kv.quota import Quota, cost_of
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.entry import COMPACTION, PUT, TXN

_POLL_NS: Final = 20 * MILLISECOND
_CALLER: Final = "server/consensus/delayed_writes.py"


class DelayedWrite:
    """A validated request. A parsed put or transaction can be many times larger than its bytes, and is not kept."""

    def __init__(self, kind: int, request: object, raw: bytes, done: Completion, deadline_ns: int) -> None:
        self.kind = kind
        self.raw = raw
        self.done = done
        self.deadline_ns = deadline_ns
        self.cost = cost_of(request)
        self.size = PENDING_WRITE_BYTES + len(raw)
        self._request: object = None if kind in (PUT, TXN) and not isinstance(request, KeyWrite) else request

    def request(self) -> object:
        if self._request is not None:
            return self._request
        return PutRequest.FromString(self.raw) if self.kind == PUT else TxnRequest.FromString(self.raw)


class DelayedWrites:
    """While `active` is set, the proposer passes each request to `hold`. `release` gets those that have waited."""

    def __init__(self, components: ServerComponents, quota: Quota) -> None:
        self.active = False
        self._components = components
        self._quota = quota
        self._budget = components.budgets.proposals
        self._queues: dict[str, deque[DelayedWrite]] = {}  # by connection; none is empty

    def may_wait(self) -> bool:
        """Return whether a write that does not fit is delayed instead of refused."""
        return self._quota.defragmentations > 0 and not self._components.alarms.no_space

    def activate(self, release: Callable[[DelayedWrite], None]) -> None:
        """Set `active` until no write may wait any more."""
        if not self.active:
            self.active = True
            self._components.log.warn(_CALLER, "writes that exceed the quota wait for the defragmentation")
            self._components.loop.later(_POLL_NS, lambda: self._poll(release))

    def hold(self, kind: int, request: object, raw: bytes, done: Completion) -> bool:
        """Return whether the request has to wait. If so, keep it, or refuse it for lack of memory."""
        components, budget, connection = self._components, self._budget, done.peer()
        deadline_ns = components.loop.monotonic_ns() + components.config.request_timeout_ns
        write = DelayedWrite(kind, request, raw, done, deadline_ns)
        if kind == COMPACTION or not (connection in self._queues or self._is_blocked(write)):
            return False
        needed = write.size + budget.limit // 2
        if budget.used + needed <= budget.limit or (budget.pool is not None and budget.pool.lends(needed)):
            budget.used += write.size
            self._queues.setdefault(connection, deque()).append(write)
        else:
            budget.note_rejection(connection)
            done.fail(errors.TOO_MANY_REQUESTS)
        return True

    def fail_all(self, error: RpcError) -> None:
        for connection in list(self._queues):
            while connection in self._queues:
                self._pop(connection).done.resolve(error)

    def _is_blocked(self, write: DelayedWrite) -> bool:
        return self.may_wait() and not self._quota.fits(write.cost)

    def _pop(self, connection: str) -> DelayedWrite:
        queue = self._queues[connection]
        write = queue.popleft()
        if len(queue) == 0:
            del self._queues[connection]
        self._budget.used -= write.size
        return write

    def _poll(self, release: Callable[[DelayedWrite], None]) -> None:
        finished = self._end_waits(release)
        self.active = len(self._queues) > 0 or self.may_wait()
        if self.active:
            self._components.loop.later(_POLL_NS if finished else 0, lambda: self._poll(release))

    def _end_waits(self, release: Callable[[DelayedWrite], None]) -> bool:
        """Release or fail the writes whose wait is over. Return False if the time slice has ended first."""
        loop = self._components.loop
        now_ns = loop.monotonic_ns()
        for connection in list(self._queues):
            while connection in self._queues:
                write = self._queues[connection][0]
                if not self._is_blocked(write) and not write.done.is_canceled():
                    write.done.guarded(release)(self._pop(connection))
                elif write.done.is_canceled() or now_ns >= write.deadline_ns:
                    self._pop(connection).done.resolve(errors.TIMEOUT)
                else:
                    break
                if loop.monotonic_ns() - now_ns > JOB_SLICE_NS:
                    return False
        return True
