"""A peer transport that delivers each Raft message separately, so that it may be lost, duplicated or delayed.

Raft must tolerate all of this, and it happens more often here than over TCP. As in the production transport, a message
is dropped if the send buffer is full. A member's own proposal must never be dropped that way, because nothing retries
it.

All other peer traffic, including snapshots, uses the connections of `wires`. The seed decides whether a run uses this
transport or sends Raft messages over connections too.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.base.units import MICROSECOND
from quorate.interfaces import Timer
from quorate.peer.exchange import Dialer
from quorate.peer.versions import Identity
from quorate.raft.codec import decode_message, encode_message
from quorate.raft.types import ENTRY_NORMAL, MSG_APP, MSG_PROP, MSG_SNAP, Message
from quorate.sim.node import Node
from quorate.sim.wires import Port, WireTransport

_BYTE_NS: Final = 10 * MICROSECOND  # time to send one buffered byte
_PROPOSAL_DIVISOR: Final = 8  # proposals are accepted while at most 1/8 of the buffer is used


class PeerNet(WireTransport):
    """A member's end of the network to its peers."""

    def __init__(self, port: Port, dialer: Dialer, identity: Identity) -> None:
        super().__init__(port, dialer, identity)
        self._empty_ns: dict[int, int] = {}  # when each member's send buffer will be empty
        self._waiting: Timer | None = None  # fires when the buffer has capacity again

    def send(self, messages: list[Message]) -> None:
        """Encode and send Raft messages. For each member, the buffer accepts either the whole batch or none of it."""
        world, node = self.world, self.node
        sizes: dict[int, int] = {}
        now_ns = node.loop.monotonic_ns()
        for message in messages:
            target = world.node_of(message.to)
            if message.type == MSG_SNAP:
                super().send([message])
                continue
            world.observer.record_sent(node, message)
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
            arrive = partial(_arrive, target, data, node.url)
            world.network.send(node.name, target.name, arrive, now_ns, repeatable=message.type != MSG_PROP)
        for member_id, size in sizes.items():
            self._empty_ns[member_id] = max(now_ns, self._empty_ns.get(member_id, 0)) + size * _BYTE_NS

    def _drops(self, message: Message) -> bool:
        """Return whether a message is dropped because the send buffer is full."""
        limit = self.world.network.faults.buffer_bytes
        if limit == 0 or self._waiting_bytes(message.to) <= limit:
            return False
        own = message.type == MSG_PROP and message.frm == self.node.member_id
        if own and message.entries[0].type == ENTRY_NORMAL:
            self.world.history.problems.append(f"{self.node.name} dropped its own proposal: send buffer full")
        self.unreachable(message.to)
        return True

    def _waiting_bytes(self, member_id: int) -> int:
        return max(0, self._empty_ns.get(member_id, 0) - self.node.loop.monotonic_ns()) // _BYTE_NS

    def has_capacity(self, leader_id: int, then: Callable[[], None]) -> bool:
        """Return whether the buffer to the leader can accept proposals. If not, call `then` when it can."""
        limit = self.world.network.faults.buffer_bytes
        too_many = self._waiting_bytes(leader_id) - limit // _PROPOSAL_DIVISOR
        if limit == 0 or too_many <= 0:
            return True
        if self._waiting is not None:
            self._waiting.cancel()
        self._waiting = self.node.loop.later(too_many * _BYTE_NS, then)
        return False


def _arrive(target: Node, data: bytes, sender_url: str) -> None:
    """Deliver a Raft message to the target's current process. As in POST /raft, an unknown sender is registered."""

    def step() -> None:
        if target.components is not None:
            message = decode_message(data)
            assert isinstance(target.components.transport, PeerNet)
            if message.is_marked() and target.components.transport.plain:
                return  # it was sent on a stream, which has ended with the process that announced the extensions
            if message.frm not in target.components.cluster.removed:
                target.components.transport.add_remote(message.frm, [sender_url])
            target.components.transport.received(message.frm, [message])

    if target.alive:
        target.loop.call(step)
