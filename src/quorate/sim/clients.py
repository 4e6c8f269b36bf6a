"""Simulated clients. Each is a generator that runs one operation at a time and yields what it waits for.

    yield 5 * MILLISECOND   sleep
    yield op                wait until the call completes

Values are unique, so a value identifies its write. A call that times out or is abandoned has an unknown outcome. Calls
are never retried, because a retry would be another write.

A client is root by its certificate, unless it is given another user. If a client with a password finds its token
refused, it logs in again at any member, and all clients of that user continue with the new token.
"""

import random
from collections.abc import Generator

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from quorate.base.units import MILLISECOND, SECOND
from quorate.errors import AUTH_OLD_REVISION, INVALID_AUTH_TOKEN, USER_EMPTY
from quorate.proto import rpc_pb2, v3lock_pb2
from quorate.proto.rpc_pb2 import (
    AuthenticateRequest,
    AuthenticateResponse,
    DeleteRangeRequest,
    PutRequest,
)
from quorate.sim.auth_model import ROOT
from quorate.sim.calls import Rpc
from quorate.sim.history import Op
from quorate.sim.node import Node
from quorate.sim.world import World

Script = Generator["int | Op"]

_REST_NS = 200 * MILLISECOND
_LOGIN_GAP_NS = 100 * MILLISECOND
_ABANDON_NS = 200 * MILLISECOND
PREFIX = b"k"
PREFIX_END = b"l"
LEASED = b"z"
LEASED_END = b"{"
PASSWORD = "secret"
_TOKEN_ERRORS = (USER_EMPTY, INVALID_AUTH_TOKEN, AUTH_OLD_REVISION)

METHODS = {
    method.input_type.name: (f"/{service.full_name}/{method.name}".encode(), GetMessageClass(method.output_type))
    for module in (rpc_pb2, v3lock_pb2)
    for service in module.DESCRIPTOR.services_by_name.values()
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
        self.user = ROOT
        self.has_certificate = True  # otherwise it has a password
        self._login_ns = 0

    def node(self) -> Node:
        """Choose the member to call."""
        pinned = self.pinned
        if pinned is not None and not pinned.gone and (pinned.alive or self.rng.random() < 0.5):
            return pinned
        nodes = [node for node in self.world.nodes.values() if not node.gone]
        living = [node for node in nodes if node.alive and node.server is not None]
        if living and self.rng.random() < self.world.plan.lagging_share:
            return min(living, key=lambda node: node.member()[0].applier.applied_index)
        return self.rng.choice(living or nodes)

    def rpc(self, path: bytes) -> Rpc:
        """Return a call with this client's credentials."""
        rpc = Rpc(self.world, self.name, path)
        if self.has_certificate:
            rpc.common_name = self.user
        elif self.user in self.world.tokens:
            rpc.headers[b"token"] = self.world.tokens[self.user]
        return rpc

    def log_in(self) -> None:
        """Request a new token, unless this client has a certificate or has just done so."""
        if not self.has_certificate and self.world.clock.now_ns > self._login_ns + _LOGIN_GAP_NS:
            self._login_ns = self.world.clock.now_ns
            nodes = [node for node in self.world.nodes.values() if not node.gone]
            request = AuthenticateRequest(name=self.user, password=PASSWORD)
            self.call(request, self.rng.choice(nodes), SECOND)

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
        path, answer = METHODS[request.DESCRIPTOR.name]
        rpc = self.rpc(path)
        rpc.headers.update(headers or {})

        def end() -> None:
            op.returned_ns = world.clock.now_ns
            op.error = rpc.error
            if rpc.error is None and rpc.response is not None:
                op.response = answer.FromString(rpc.response)
                self.seen_rev = max(self.seen_rev, op.rev)
            if isinstance(op.response, AuthenticateResponse):
                world.tokens[self.user] = op.response.token.encode()
            elif op.error in _TOKEN_ERRORS:
                self.log_in()
            if op.then is not None:
                op.then()

        rpc.on_end = end
        share = world.plan.abandoned_share
        if share and not timeout_ns and self.rng.random() < share:
            timeout_ns = self.rng.randrange(MILLISECOND, _ABANDON_NS)
        rpc.start(node, request.SerializeToString(deterministic=True), timeout_ns or world.plan.timeout_ns)
        return op

    def put(self, key: bytes, lease: int = 0) -> PutRequest:
        """Return the write of a new value."""
        return PutRequest(key=key, value=self.value(), lease=lease, prev_kv=self.rng.random() < 0.3)

    def delete(self, key: bytes, end: bytes = b"") -> DeleteRangeRequest:
        return DeleteRangeRequest(key=key, range_end=end, prev_kv=self.rng.random() < 0.3)
