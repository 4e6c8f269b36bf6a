"""Simulated clients. Each is a generator that runs one operation at a time and yields what it waits for.

    yield 5 * MILLISECOND   sleep
    yield op                wait until the call completes

Values are unique, so a value identifies its write. A call that times out has an unknown outcome. Calls are never
retried, because a retry would be another write.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Generator

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from quorate.base.units import MILLISECOND, SECOND
from quorate.proto import rpc_pb2
from quorate.proto.rpc_pb2 import (
    CompactionRequest,
    Compare,
    DeleteRangeRequest,
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    TxnRequest,
)
from quorate.sim.calls import Rpc
from quorate.sim.history import Op
from quorate.sim.node import Node
from quorate.sim.world import World

Script = Generator["int | Op", None, None]

_REST_NS = 200 * MILLISECOND
PREFIX = b"k"
PREFIX_END = b"l"
LEASED = b"z"

_METHODS = {
    method.input_type.name: (f"/{service.full_name}/{method.name}".encode(), GetMessageClass(method.output_type))
    for service in rpc_pb2.DESCRIPTOR.services_by_name.values()
    for method in service.methods
    if method.name != "RangeStream"  # which asks as Range does
}
"""The method path and response class for each request type."""


class Task:
    """Runs a script."""

    def __init__(self, world: World, script: Script, rests: bool = True) -> None:
        """If `rests` is set, the script pauses while `world.resting` is set."""
        self._world = world
        self._script = script
        self._rests = rests
        self.advance()

    def advance(self) -> None:
        """Run the script until its next wait."""
        if self._rests and self._world.resting:
            self._world.clock.later(_REST_NS, self.advance)
            return
        try:
            wait = next(self._script)
        except StopIteration:
            return
        if isinstance(wait, int):
            self._world.clock.later(wait, self.advance)
        elif wait.done:
            self._world.clock.later(0, self.advance)
        else:
            wait.then = self.advance


class Client:
    """A client that is pinned to one member or picks a member for each call."""

    def __init__(self, world: World, name: str, pinned: Node | None) -> None:
        self.world = world
        self.name = name
        self.rng: random.Random = world.stream(f"client {name}")
        self.pinned = pinned
        self.serial = 0
        self.seen_rev = 1

    def node(self) -> Node:
        """Choose the member to call."""
        pinned = self.pinned
        if pinned is not None and not pinned.gone and (pinned.alive or self.rng.random() < 0.5):
            return pinned
        nodes = [node for node in self.world.nodes.values() if not node.gone]
        living = [node for node in nodes if node.alive and node.server is not None]
        return self.rng.choice(living or nodes)

    def value(self) -> bytes:
        """Return a unique value."""
        self.serial += 1
        filler = b"x" * self.rng.randrange(self.world.plan.value_bytes + 1)
        return f"{self.name}.{self.serial}.".encode() + filler

    def key(self) -> bytes:
        """Return one of the common keys."""
        return b"%s%02d" % (PREFIX, self.rng.randrange(self.world.plan.keys))

    def call(
        self, request: Message, node: Node | None = None, timeout_ns: int = 0, headers: dict[bytes, bytes] | None = None
    ) -> Op:
        """Start a call and record it in the history."""
        node = node or self.node()
        world = self.world
        op = Op(self.name, node.name, request, world.clock.now_ns)
        world.history.ops.append(op)
        path, answer = _METHODS[request.DESCRIPTOR.name]
        rpc = Rpc(world, self.name, path)
        rpc.headers.update(headers or {})

        def end() -> None:
            op.returned_ns = world.clock.now_ns
            op.error = rpc.error
            if rpc.error is None and rpc.response is not None:
                op.response = answer.FromString(rpc.response)
                self.seen_rev = max(self.seen_rev, op.rev)
            if op.then is not None:
                op.then()

        rpc.on_end = end
        rpc.start(node, request.SerializeToString(deterministic=True), timeout_ns or world.plan.timeout_ns)
        return op

    def put(self, key: bytes, lease: int = 0) -> PutRequest:
        """Return the write of a new value."""
        return PutRequest(key=key, value=self.value(), lease=lease, prev_kv=self.rng.random() < 0.3)

    def delete(self, key: bytes, end: bytes = b"") -> DeleteRangeRequest:
        return DeleteRangeRequest(key=key, range_end=end, prev_kv=self.rng.random() < 0.3)


def put_op(key: bytes, value: bytes, lease: int = 0) -> RequestOp:
    """Return a put within a transaction."""
    return RequestOp(request_put=PutRequest(key=key, value=value, lease=lease))


def get_op(key: bytes, end: bytes = b"") -> RequestOp:
    """Return a read within a transaction."""
    return RequestOp(request_range=RangeRequest(key=key, range_end=end))


def kv_script(client: Client) -> Script:
    """Put, read, list, delete, compare and swap, for ever."""
    rng, world = client.rng, client.world
    mods: dict[bytes, int] = {}
    requests: list[tuple[int, Callable[[], Message]]] = [
        (rng.randrange(1, 40), lambda: client.put(client.key())),
        (rng.randrange(0, 12), lambda: client.delete(client.key())),
        (rng.randrange(0, 3), lambda: client.delete(PREFIX, PREFIX_END)),
        (rng.randrange(1, 20), lambda: _one(client)),
        (rng.randrange(0, 10), lambda: _list(client)),
        (rng.randrange(0, 4), lambda: _old(client)),
        (rng.randrange(0, 15), lambda: _swap(client, mods)),
        (rng.randrange(0, 8), lambda: _several(client)),
        (rng.randrange(0, 4), lambda: _look(client)),
    ]
    weights = [weight for weight, _ in requests]
    while world.active:
        op = client.call(rng.choices(requests, weights)[0][1]())
        yield op
        if isinstance(op.response, RangeResponse):
            mods.update((kv.key, kv.mod_revision) for kv in op.response.kvs)
        yield 1 + int(rng.expovariate(1 / world.plan.think_ns))


def _one(client: Client) -> RangeRequest:
    return RangeRequest(key=client.key(), serializable=client.rng.random() < 0.3)


def _list(client: Client) -> RangeRequest:
    rng = client.rng
    form = rng.randrange(4)
    return RangeRequest(
        key=PREFIX,
        range_end=PREFIX_END,
        serializable=rng.random() < 0.3,
        limit=rng.randrange(1, 5) if form == 1 else 0,
        keys_only=form == 2,
        count_only=form == 3,
    )


def _old(client: Client) -> RangeRequest:
    rev = max(1, client.seen_rev - client.rng.randrange(-2, 60))
    return RangeRequest(key=PREFIX, range_end=PREFIX_END, revision=rev, limit=5, serializable=client.rng.random() < 0.5)


def _swap(client: Client, mods: dict[bytes, int]) -> TxnRequest:
    key = client.key()
    compare = Compare(key=key, target=Compare.MOD, result=Compare.EQUAL, mod_revision=mods.get(key, 0))
    return TxnRequest(compare=[compare], success=[put_op(key, client.value())], failure=[get_op(key)])


def _several(client: Client) -> TxnRequest:
    rng = client.rng
    keys = sorted({client.key() for _ in range(4)})
    ops = [put_op(key, client.value()) for key in keys]
    extra = RequestOp(request_delete_range=DeleteRangeRequest(key=PREFIX + b"~", range_end=PREFIX_END))
    compare = Compare(key=client.key(), target=Compare.VERSION, result=Compare.GREATER, version=rng.randrange(3))
    other = RequestOp(request_delete_range=DeleteRangeRequest(key=client.key(), prev_kv=True))
    return TxnRequest(
        compare=[compare],
        success=[*ops, get_op(PREFIX, PREFIX_END), extra],
        failure=[get_op(client.key()), other, put_op(PREFIX + b"~", client.value())],
    )


def _look(client: Client) -> TxnRequest:
    compare = Compare(key=client.key(), target=Compare.CREATE, result=Compare.LESS, create_revision=client.seen_rev)
    return TxnRequest(compare=[compare], success=[get_op(client.key())], failure=[get_op(PREFIX, PREFIX_END)])


def compact_script(client: Client) -> Script:
    """Compact at random intervals, sometimes at a compacted or future revision."""
    rng, world = client.rng, client.world
    last = 1
    while world.active:
        yield int(rng.uniform(0.2, 2.0) * SECOND)
        yield client.call(RangeRequest(key=PREFIX, count_only=True))
        rev = rng.randrange(last, max(last + 1, client.seen_rev + 3))
        op = client.call(CompactionRequest(revision=rev, physical=rng.random() < 0.3))
        yield op
        if op.response is not None:
            last = rev


def lease_script(client: Client) -> Script:
    """Grant, attach, keep alive, and then revoke or abandon."""
    rng, world = client.rng, client.world
    while world.active:
        lease_id = rng.getrandbits(62) + 1
        grant = client.call(LeaseGrantRequest(ID=lease_id, TTL=rng.randrange(1, 5)))
        yield grant
        if grant.response is None:
            yield 100 * MILLISECOND
            continue
        ttl_s = int(grant.response.TTL)  # type: ignore[attr-defined]
        for number in range(rng.randrange(3)):
            yield client.call(client.put(b"%s%x.%d" % (LEASED, lease_id, number), lease_id))
        if rng.random() < 0.4:
            yield client.call(client.put(client.key(), lease_id))
        for _ in range(rng.randrange(6)):
            yield int(ttl_s * rng.uniform(0.2, 0.9) * SECOND)
            yield client.call(LeaseKeepAliveRequest(ID=lease_id))
            if rng.random() < 0.2:
                yield client.call(LeaseTimeToLiveRequest(ID=lease_id, keys=True))
        if rng.random() < 0.4:
            yield client.call(LeaseRevokeRequest(ID=lease_id))
            if rng.random() < 0.5:
                yield client.call(LeaseKeepAliveRequest(ID=lease_id))
        yield int(rng.uniform(0.05, 1.0) * SECOND)
