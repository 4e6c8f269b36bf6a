"""The peer room, but each of raft's messages travels by itself: it may be lost, repeated and late.

Raft must stand all that, and more of it happens here than over real connections. A message for which there is no room
is dropped, as it is there; a member's own proposal must never be, for nobody repeats it.

Everything else that members say to each other, snapshots too, goes over connections, as in `wires`. The seed decides
whether raft's messages do.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.base.units import MICROSECOND
from quorate.interfaces import Timer
from quorate.raft.codec import decode_message, encode_message
from quorate.raft.types import ENTRY_NORMAL, MSG_APP, MSG_PROP, MSG_SNAP, Message
from quorate.server.shared.parts import ServerParts
from quorate.sim.node import Node
from quorate.sim.wires import PeerRoom
from quorate.sim.world import World

_BYTE_NS: Final = 10 * MICROSECOND  # until a byte that waits has left
_ROOMY: Final = 8  # a proposal finds room while no more than this part of the buffer is full


class PeerNet(PeerRoom):
    """A member's end of the network to its peers."""

    def __init__(self, world: World, node: Node, parts: ServerParts) -> None:
        super().__init__(world, node, parts)
        self._empty_ns: dict[int, int] = {}  # when all that waits for a member has left
        self._waiting: Timer | None = None  # for whoever waits for room

    def send(self, messages: list[Message]) -> None:
        """Send raft messages as bytes. There is room for all or for none to a member."""
        world, node = self.world, self.node
        sizes: dict[int, int] = {}
        now_ns = node.loop.monotonic_ns()
        for message in messages:
            target = world.node_of(message.to)
            if message.type == MSG_SNAP:
                super().send([message])
                continue
            world.observer.promised(node, message)
            if target is None or message.to not in self.peers:
                continue
            data = encode_message(message)
            world.clock.note(data)
            if message.type in (MSG_APP, MSG_PROP):
                if self._drops(message):
                    continue
                sizes[message.to] = sizes.get(message.to, 0) + len(data)
            if not target.alive or (node.name, target.name) in world.network.cut:
                self.unreachable(message.to)
            arrive = partial(_arrive, target, data)
            world.network.send(node.name, target.name, arrive, now_ns, repeatable=message.type != MSG_PROP)
        for member_id, size in sizes.items():
            self._empty_ns[member_id] = max(now_ns, self._empty_ns.get(member_id, 0)) + size * _BYTE_NS

    def _drops(self, message: Message) -> bool:
        """Tell whether there is no room for a message."""
        limit = self.world.network.faults.buffer_bytes
        if limit == 0 or self._waiting_bytes(message.to) <= limit:
            return False
        own = message.type == MSG_PROP and message.frm == self.node.member_id
        if own and message.entries[0].type == ENTRY_NORMAL:
            self.world.history.problems.append(f"{self.node.name} drops a proposal for want of room")
        self.unreachable(message.to)
        return True

    def _waiting_bytes(self, member_id: int) -> int:
        return max(0, self._empty_ns.get(member_id, 0) - self.node.loop.monotonic_ns()) // _BYTE_NS

    def has_capacity(self, leader_id: int, then: Callable[[], None]) -> bool:
        """Tell whether there is room for proposals to the leader; if not, call `then` when there is."""
        limit = self.world.network.faults.buffer_bytes
        too_many = self._waiting_bytes(leader_id) - limit // _ROOMY
        if limit == 0 or too_many <= 0:
            return True
        if self._waiting is not None:
            self._waiting.cancel()
        self._waiting = self.node.loop.later(too_many * _BYTE_NS, then)
        return False


def _arrive(target: Node, data: bytes) -> None:
    """A raft message is at the other end. It reaches whatever process lives there now."""

    def step() -> None:
        if target.parts is not None:
            message = decode_message(data)
            assert isinstance(target.parts.transport, PeerNet)
            target.parts.transport.received(message.frm, [message])

    if target.alive:
        target.loop.call(step)
