"""The applications of the search for harm. They record each attempt's time and error, but not its data."""

from collections import deque
from collections.abc import Generator
from dataclasses import dataclass
from itertools import count
from typing import Any, Final

from google.protobuf.message import Message

from quorate.base.units import MILLISECOND, SECOND
from quorate.errors import LEASE_NOT_FOUND, RpcError
from quorate.proto import rpc_pb2 as pb
from quorate.proto.v3lock_pb2 import LockRequest, UnlockRequest
from quorate.sim.calls import Rpc
from quorate.sim.clients import METHODS, Script, Task
from quorate.sim.harm.plan import Load, time_limit_ns
from quorate.sim.history import Op
from quorate.sim.node import Node
from quorate.sim.workload.keys import put_op
from quorate.sim.world import World

_BACKOFF_NS: Final = 250 * MILLISECOND
_KEYS: Final = 4  # that a writer overwrites
_TTL_S: Final = 10

Call = Generator[int | Op, None, Any]
"""A part of a script that returns a response, or None after a failure."""


@dataclass
class Attempt:
    """One call. `limit_ns` is its deadline, or the member's own timeout if that is shorter."""

    load: Load
    request: str
    began_ns: int
    limit_ns: int
    took_ns: int = 0  # 0 while it is in flight
    error: RpcError | None = None


class Application:
    """Runs one load. Each kind of load is a method, which makes one operation."""

    def __init__(self, world: World, load: Load) -> None:
        self.load = load
        self.attempts: list[Attempt] = []
        self.nodes: list[Node] = list(world.nodes.values())
        self._world = world
        self._rng = world.stream(load.name)
        self._turns = count()
        self._numbers = count()
        self._created: deque[bytes] = deque()
        self._revoked: set[int] = set()  # a revocation can overtake a renewal that went to another member
        self._revision = 0

    def start(self) -> Script:
        load = self.load
        yield load.start_ms * MILLISECOND
        for worker in range(load.in_flight):
            Task(self._world, self._repeat(worker))
        workers = count()
        while self._world.active and not load.in_flight:
            Task(self._world, getattr(self, load.kind)(next(workers)))
            yield int(self._rng.uniform(0.5, 1.5) * SECOND / load.per_s)

    def _repeat(self, worker: int) -> Script:
        clock = self._world.clock
        while self._world.active:
            next_ns = clock.now_ns + int(self.load.in_flight * SECOND / self.load.per_s)
            yield from getattr(self, self.load.kind)(worker)
            yield max(next_ns - clock.now_ns, 0)

    # -- Calls

    def call(self, worker: int, request: Message) -> Call:
        for _ in range(1 + self.load.retries):
            op = self._attempt(worker, request)
            yield op
            if op.error is None:
                return op.response
            yield _BACKOFF_NS
            if op.error is LEASE_NOT_FOUND:
                break
        return None

    def _attempt(self, worker: int, request: Message) -> Op:
        load, clock = self.load, self._world.clock
        nodes = [node for node in self.nodes if node.alive] or self.nodes  # as etcd's Go client does
        node = nodes[next(self._turns) % len(nodes)] if load.endpoint < 0 else self.nodes[load.endpoint]
        connection = "app0-0" if load.shares_connection else f"{load.name}-{worker % load.connections}"
        attempt = Attempt(load, request.DESCRIPTOR.name, clock.now_ns, time_limit_ns(load.deadline_ms))
        self.attempts.append(attempt)
        path, response = METHODS[attempt.request]
        op, rpc = Op(connection, node.name, request, clock.now_ns), Rpc(self._world, connection, path)

        def end() -> None:
            rpc.on_end = None  # frees the request
            op.returned_ns, op.error, op.response = clock.now_ns, rpc.error, response.FromString(rpc.response or b"")
            if isinstance(op.response, pb.LeaseKeepAliveResponse) and self._has_expired(op.response):
                op.error = op.error or LEASE_NOT_FOUND
            attempt.took_ns, attempt.error = clock.now_ns - attempt.began_ns, op.error
            if op.then is not None:
                op.then()

        rpc.on_end = end
        rpc.start(node, request.SerializeToString(), load.deadline_ms * MILLISECOND)
        return op

    def _has_expired(self, renewal: pb.LeaseKeepAliveResponse) -> bool:
        return renewal.TTL <= 0 and renewal.ID not in self._revoked

    # -- Operations

    def _key(self, number: int) -> bytes:
        return b"/registry/%s/%08d" % (self.load.name.encode(), number)

    def create(self) -> pb.RequestOp:
        """Return the put of a new key."""
        self._created.append(self._key(next(self._numbers)))
        return put_op(self._created[-1], bytes(self.load.value_bytes))

    def delete_oldest(self, keys: int) -> pb.RequestOp:
        """Return the deletion of so many keys. It also covers those whose deletion has failed."""
        last = [self._created.popleft() for _ in range(keys)][-1]
        return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=self._key(0), range_end=last + b"\0"))

    def put(self, worker: int) -> Script:
        yield from self.call(worker, pb.PutRequest(key=self._key(worker % _KEYS), value=bytes(self.load.value_bytes)))

    def get(self, worker: int) -> Script:
        yield from self.call(worker, pb.RangeRequest(key=self._key(0)))

    def replace(self, worker: int) -> Script:
        """Delete the oldest key and create a new one, as a rollout does with Pods."""
        deletion = [self.delete_oldest(1)] if self._created else []
        yield from self.call(worker, pb.TxnRequest(success=[*deletion, self.create()]))

    def leak(self, worker: int) -> Script:
        yield from self.call(worker, pb.TxnRequest(success=[self.create()]))

    def lease(self, worker: int) -> Script:
        """Register a key under a lease, renew that, and revoke it."""
        if lease := (yield from self.call(worker, pb.LeaseGrantRequest(TTL=_TTL_S))):
            put = pb.PutRequest(key=self._key(next(self._numbers)), lease=lease.ID)
            yield from self._use_lease(worker, lease.ID, put)

    def lock(self, worker: int) -> Script:
        """Take the lock that all workers of the load want, and release it."""
        if lease := (yield from self.call(worker, pb.LeaseGrantRequest(TTL=_TTL_S))):
            yield from self._use_lease(worker, lease.ID, LockRequest(name=self._key(0), lease=lease.ID))

    def _use_lease(self, worker: int, lease_id: int, request: Message) -> Script:
        held = True

        def renew() -> Script:
            while held:
                Task(self._world, self.call(worker, pb.LeaseKeepAliveRequest(ID=lease_id)))
                yield _TTL_S * SECOND // 3

        Task(self._world, renew())
        response = yield from self.call(worker, request)
        if response and isinstance(request, LockRequest):
            yield from self.call(worker, UnlockRequest(key=response.key))
        held = False
        if (yield from self.call(worker, pb.LeaseKeepAliveRequest(ID=lease_id))):
            self._revoked.add(lease_id)
            yield from self.call(worker, pb.LeaseRevokeRequest(ID=lease_id))

    def compact(self, worker: int) -> Script:
        """Compact at the revision that the previous operation saw, as Kubernetes does."""
        response = yield from self.call(worker, pb.PutRequest(key=b"compact_rev_key"))
        if response:
            revision, self._revision = self._revision, response.header.revision
            if revision:
                yield from self.call(worker, pb.CompactionRequest(revision=revision))
