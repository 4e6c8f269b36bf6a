"""Connections between members: the production peer transport and its HTTP, over simulated TCP.

    Network (peer) -> Dialer -> End <-> End (ordered bytes) -> Http1Connection -> PeerHandler (peer)

Like TCP, a connection retransmits lost data. On a cut link it either goes silent, so that both ends rely on their own
timeouts, or breaks at random. A dial reaches the process that listens at the URL. After a member was replaced, that may
be the new member or still the old one.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from quorate.base.units import MILLISECOND, SECOND
from quorate.peer.exchange import Dialer, Dialled
from quorate.peer.network import Network
from quorate.peer.renewals import MSG_RENEW
from quorate.peer.versions import EXTENSIONS, Identity
from quorate.raft.types import Message
from quorate.sched.limits import Limits
from quorate.server.cluster.leasing import RenewCallback
from quorate.sim.environment import Violation
from quorate.sim.network import Link
from quorate.sim.node import Node
from quorate.sim.world import World
from quorate.wire.endpoint import Endpoint, TransportStats
from quorate.wire.http1 import Http1Connection
from quorate.wire.web import HttpHandler

_RETRANSMIT_NS: Final = 200 * MILLISECOND  # retransmission delay
_DIAL_NS: Final = 2 * SECOND
_KEEPALIVE_NS: Final = 30 * SECOND  # as in runtime/bind.py
_TICK_NS: Final = 500 * MILLISECOND
_WINDOW: Final = 512 << 10  # bytes in flight before the socket blocks
_SEGMENT_BYTES: Final = 64 << 10  # connections take turns on a link of limited bandwidth


class End:
    """One end of a connection."""

    def __init__(self, port: Port, endpoint: Endpoint) -> None:
        self.port = port
        self.endpoint = endpoint
        self.other: End = self
        self.over = False
        self._sent = 0  # sequence number of the next segment
        self._due = 0
        self._early: dict[int, bytes] = {}  # segments that arrived out of order
        self._in_flight = 0
        self._unsent: deque[bytes] = deque()  # segments that wait for such a link
        port.ends[self] = None
        endpoint.wants_write = self._wanted

    def _wanted(self, _endpoint: Endpoint) -> None:
        self.port.want(self)

    def pump(self) -> None:
        """Send the endpoint's pending output, and close if the endpoint has closed."""
        if self.over:
            return
        if self._in_flight < _WINDOW:
            data = self.endpoint.take_output()
            if data:
                self._in_flight += len(data)
                self._write(data)
        if self.endpoint.closed and not self.endpoint.has_output():
            self._write(b"")
            self.leave()

    def _write(self, data: bytes) -> None:
        if not self.port.world.network.faults.bytes_per_s:
            self._send_next(data)
            return
        idle = not self._unsent
        self._unsent += [data[at : at + _SEGMENT_BYTES] for at in range(0, len(data) or 1, _SEGMENT_BYTES)]
        if idle:
            self._transmit()

    def _transmit(self) -> None:
        def transmitted() -> None:
            self._send_next(self._unsent.popleft())
            if self._unsent and not self.other.over:
                self._transmit()

        link = self.port.node.name, self.other.port.node.name
        self.port.world.network.transmit(link, len(self._unsent[0]), transmitted)

    def _send_next(self, data: bytes) -> None:
        self._sent += 1
        self._send(self._sent - 1, data)

    def _send(self, number: int, data: bytes) -> None:
        port, other = self.port, self.other
        world = port.world
        network = world.network
        world.clock.note(data)

        def again() -> None:
            if not other.over and not port.loop.dead:
                self._send(number, data)

        def lost() -> None:
            if port.node.rng.random() < 0.2:
                self.cut()
            else:
                network.clock.later(_RETRANSMIT_NS, again)

        def arrive() -> None:
            if other.port.loop.dead and other.port.node.alive:
                self._call(self.broken)  # the machine has restarted and resets the unknown connection
            else:
                other.port.loop.call(lambda: other.arrived(number, data))

        when_ns = port.loop.monotonic_ns()
        network.send(port.node.name, other.port.node.name, arrive, when_ns, lost=lost)

    def arrived(self, number: int, data: bytes) -> None:
        """Receive a segment. An empty segment means EOF."""
        self._early[number] = data
        while self._due in self._early and not self.over:
            piece = self._early.pop(self._due)
            self._due += 1
            other = self.other
            other.taken(len(piece))
            if piece:
                self.endpoint.receive(piece)
            else:
                self.endpoint.receive_eof()
                self.leave()
                self.endpoint.lost()

    def taken(self, size: int) -> None:
        """Free window space after the other end has read `size` bytes."""
        full = self._in_flight >= _WINDOW
        self._in_flight -= size
        if full and not self.over:
            self._call(self.pump)

    def leave(self) -> None:
        self.over = True
        self.port.ends.pop(self, None)

    def cut(self) -> None:
        """Break the connection and notify both ends."""
        for end in (self, self.other):
            end._call(end.broken)

    def keep_alive(self) -> None:
        """Probe the other end, which has lost power, until its restarted machine resets the connection."""
        world, other = self.port.world, self.other.port.node

        def probe() -> None:
            if self.over:
                return
            if other.alive and world.network.linked(self.port.node.name, other.name):
                self._call(self.broken)
            else:
                self.keep_alive()

        world.clock.later(_KEEPALIVE_NS, probe)

    def _call(self, call: Callable[[], None]) -> None:
        """Call in this end's process as a separate event, never nested in the current one."""
        loop = self.port.loop
        loop.clock.later(0, lambda: loop.call(call))

    def broken(self) -> None:
        if not self.over:
            self.leave()
            self.endpoint.lost()


class Port(Dialer):
    """A process's sockets to other members, dialled and accepted."""

    def __init__(self, world: World, node: Node, handler: Callable[[], HttpHandler]) -> None:
        self.world = world
        self.node = node
        self.loop = node.loop
        self.ends: dict[End, None] = {}
        self._handler = handler
        self._wanting: dict[End, None] = {}
        self.loop.later(_TICK_NS, self._tick)

    def want(self, end: End) -> None:
        """Pump an end after this event-loop iteration."""
        self._wanting[end] = None
        if len(self._wanting) == 1:
            self.loop.soon(self.flush)

    def flush(self) -> None:
        wanting = self._wanting
        self._wanting = {}
        for end in wanting:
            end.pump()

    def _tick(self) -> None:
        self.loop.later(_TICK_NS, self._tick)
        now_ns = self.loop.monotonic_ns()
        for end in list(self.ends):
            end.endpoint.tick(now_ns)

    def dial(self, url: str, dialled: Dialled) -> None:
        """Connect to the process that listens at the URL."""
        node = self.node
        world = self.world
        target = world.listener(url)
        clock = world.clock

        def refused(reason: str) -> None:
            self.loop.call(lambda: dialled.refused(reason))

        trip_ns = 2 * world.network.faults.delay_ns
        if target is not None and not world.network.linked(node.name, target.name):
            if (node.name, target.name) in world.network.refusing:
                clock.later(trip_ns, lambda: refused("connection refused"))
            else:
                clock.later(_DIAL_NS, lambda: refused("i/o timeout"))
            return

        def connected() -> None:
            port = self.port_at(url)
            if port is None:
                refused("connection refused")
            elif not dialled.closed:
                port.incoming(self, dialled)

        clock.at(self.loop.monotonic_ns() + trip_ns, connected)

    def port_at(self, url: str) -> Port | None:
        """Return the port that accepts connections at a URL."""
        node = self.world.listener(url)
        transport = None if node is None or node.components is None else node.components.transport
        return transport.port if isinstance(transport, WireTransport) else None

    def incoming(self, caller: Port, dialled: Dialled) -> None:
        """Accept a connection when the process is free."""
        self.loop.call(lambda: self.accept(caller, dialled))

    def accept(self, caller: Port, dialled: Dialled) -> None:
        name = caller.node.name
        connection = Http1Connection(self._handler(), Limits(), self.loop.monotonic_ns, f"{name}:1", TransportStats())
        connection.handler_failed = self.loop.supervisor.request_failed
        accepted, dialing = End(self, connection), End(caller, dialled)
        accepted.other, dialing.other = dialing, accepted
        caller.loop.call(dialing.pump)

    def die(self, silently: bool) -> None:
        """Close the sockets of a dead process. With `silently`, as after a power cut, the peers are not notified."""
        for end in list(self.ends):
            end.over = True
            if silently:
                end.other.keep_alive()
            else:
                end.other.cut()
        self.ends.clear()


class WireTransport(Network):
    """The production peer transport, with outgoing Raft messages reported to the observer.

    A `plain` process treats its peers as upstream etcd does: it announces no extensions, uses none, and ignores marks.
    """

    def __init__(self, port: Port, dialer: Dialer, identity: Identity) -> None:
        self.port, world, node = port, port.world, port.node
        self.plain = world.plan.plain_share > 0 and node.rng.random() < world.plan.plain_share
        if self.plain:
            identity.headers.remove(EXTENSIONS)
        super().__init__(node.loop, node.lines, dialer, identity)
        self.world = world
        self.node = node

    def send(self, messages: list[Message]) -> None:
        for message in messages:
            self.world.observer.record_sent(self.node, message)
        super().send(messages)

    def obeys_marks(self, leader_id: int) -> bool:
        return not self.plain and super().obeys_marks(leader_id)

    def renew_lease(self, leader_id: int, lease_id: int, limit_ns: int, then: RenewCallback) -> None:
        (self._post_renewal if self.plain else super().renew_lease)(leader_id, lease_id, limit_ns, then)

    def deliver(self, message: Message) -> None:
        if self.plain and message.type == MSG_RENEW:
            raise Violation(f"{self.node.name} got renewals, although it has not announced the extensions")
        if self.plain and message.is_marked():
            message.log_term = 0
        super().deliver(message)


def reset_connections(node: Node, others: list[str]) -> None:
    """Break a member's connections with the named members."""
    transport = None if node.components is None else node.components.transport
    if isinstance(transport, WireTransport):
        for end in list(transport.port.ends):
            if end.other.port.node.name in others:
                end.cut()


def refuse_connections(world: World, node: Node, others: list[str]) -> list[Link]:
    """Make a running member look dead to `others`, as a rejecting firewall does. Return the links that were cut."""
    links = world.network.isolate(node.name, others)
    world.network.refusing.update(links)
    reset_connections(node, others)
    return links
