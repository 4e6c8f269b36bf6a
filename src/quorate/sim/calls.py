"""A simulated RPC from a client, over the virtual network, to the method in a node's router.

    client                     network                     node
    Rpc.start  ----------------- request ----------------> ServerEnd, router.methods[path]
    on_message, on_end <-------- messages, status -------- ServerEnd.send / complete / fail

The messages of one call stay in order and are never lost individually. A cut link or a dead process breaks the whole
call, and the client gets UNAVAILABLE after a delay, unless its deadline expires first. For a slow client,
`queued_bytes` stays high until the client reads what has arrived.
"""

import math
from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.base.units import MILLISECOND
from quorate.errors import DEADLINE_EXCEEDED, UNAVAILABLE, RpcError
from quorate.sim.clock import Event
from quorate.sim.environment import Environment
from quorate.sim.history import Write
from quorate.sim.node import Node
from quorate.wire.rpc import NEVER_NS, ServerCall

BROKEN: Final = RpcError(UNAVAILABLE, "connection lost")
REFUSED: Final = RpcError(UNAVAILABLE, "connection refused")
EXPIRED: Final = RpcError(DEADLINE_EXCEEDED, "context deadline exceeded")
_SLOW_BYTES: Final = 400 << 10  # the size counted per message for a slow client; three messages fill its buffer
_PUT: Final = b"/etcdserverpb.KV/Put"
_PORTION_BYTES: Final = 100
_READ_NS: Final = 2_000_000
_DRAIN_POLL_NS: Final = 10 * MILLISECOND
_NOTICE_NS: Final = 200 * MILLISECOND  # until a client notices that a connection is gone


def drain(node: Node, end_ns: int, then: Callable[[], None]) -> None:
    """As a listener does, end a stopping member's bidirectional streams at once, and its other calls at `end_ns`."""
    for call in list(node.calls):
        assert isinstance(call, ServerEnd)
        if node.loop.monotonic_ns() >= end_ns or node.router.methods[call.path].kind == "bidi_stream":
            call.break_off()
    node.loop.later(_DRAIN_POLL_NS, partial(drain, node, end_ns, then) if node.calls else then)


class Rpc:
    """The client's end of a call."""

    def __init__(self, world: Environment, client: str, path: bytes) -> None:
        self.world = world
        self.client = client
        self.path = path
        self.done = False
        self.broken = False  # the connection is gone; the client does not know yet
        self.headers: dict[bytes, bytes] = {}
        self.common_name: str | None = None  # of the client's certificate
        self.slow = False
        self.deadline_ns = 0
        self.error: RpcError | None = None
        self.response: bytes | None = None
        self.on_message: Callable[[bytes], None] | None = None
        self.on_end: Callable[[], None] | None = None
        self._server_end: ServerEnd | None = None
        self._deadline: Event | None = None

    def start(self, node: Node, request: bytes | None, timeout_ns: int = 0) -> None:
        """Call a node; without `request` it is a stream, whose messages come by `send`."""
        if timeout_ns:
            self.deadline_ns = self.world.clock.now_ns + timeout_ns
            self._deadline = self.world.clock.later(timeout_ns, self.cancel)
        if not node.alive or not self.world.network.linked(self.client, node.name):
            self.world.clock.later(_NOTICE_NS // 20, lambda: self.end(REFUSED))
            return
        end = ServerEnd(self, node)
        self._server_end = end
        node.calls[end] = end.break_off
        self._send(lambda: end.open(request))

    def send(self, message: bytes) -> None:
        end = self._server_end
        if end is not None and not self.done:
            self._send(lambda: end.receive(message))

    def _send(self, deliver: Callable[[], None]) -> None:
        end = self._server_end
        assert end is not None

        def arrive() -> None:
            if end.loop.dead:
                end.break_off()
            else:
                end.loop.call(deliver)

        self.world.network.send(self.client, end.node.name, arrive, self.world.clock.now_ns, lost=end.break_off)

    def ended(self, error: RpcError | None) -> None:
        if not self.broken:
            self.end(error)

    def cancel(self) -> None:
        self.end(EXPIRED)

    def take(self) -> None:
        """Read what has arrived, which empties a slow client's buffer."""
        end = self._server_end
        if end is not None and not self.done:
            end.node.loop.call(end.drain)

    def stop_throttling(self) -> None:
        """Stop being a slow client."""
        if self._server_end is not None:
            self._server_end.slow = False
        self.take()

    def end(self, error: RpcError | None) -> None:
        """Complete the call on the client's side."""
        if self.done:
            return
        self.done = True
        self.error = error
        if self._deadline is not None:
            self._deadline.cancel()
        end = self._server_end
        if end is not None and not end.ended:
            node = end.node
            self.world.clock.later(MILLISECOND, lambda: node.loop.call(end.reset))
        if self.on_end is not None:
            self.on_end()

    def arrived(self, message: bytes) -> None:
        if self.done or self.broken:
            return
        if self.on_message is not None:
            self.on_message(message)
        else:
            self.response = message


class ServerEnd(ServerCall):
    """The node's end of a call."""

    def __init__(self, rpc: Rpc, node: Node) -> None:
        self.path = rpc.path
        self.ended = False
        self.on_message = None
        self.on_half_close = None
        self.on_end = None
        self.on_drain = None
        self.rpc = rpc
        self.node = node
        self.loop = node.loop
        self.slow = rpc.slow
        self._waiting = 0
        self._parts: list[bytes] = []  # of a long response
        self._length = 0
        self._request_bytes = 0
        self._write: Write | None = None

    def open(self, request: bytes | None) -> None:
        """The call has reached the node."""
        if self.ended:
            return
        if self.node.server is None or self.node.stopping:
            self.break_off()
            return
        method = self.node.router.methods[self.path]
        if method.unary is not None:
            assert request is not None
            self._request_bytes = len(request)
            method.unary(self, request)
            return
        assert method.stream is not None
        method.stream(self)
        if request is not None:
            self.receive(request)
            if self.on_half_close is not None and not self.ended:
                self.on_half_close()

    def receive(self, message: bytes) -> None:
        if not self.ended and not self.rpc.broken and self.on_message is not None:
            self.on_message(message)

    def reset(self) -> None:
        """The client has gone."""
        if not self.ended:
            self._over()
            if self.on_end is not None:
                self.on_end()

    def break_off(self) -> None:
        """The connection is gone; both sides notice."""
        rpc = self.rpc
        world = rpc.world
        if rpc.broken:
            return
        rpc.broken = True
        self.node.calls.pop(self, None)
        if not self.loop.dead:
            world.clock.later(0, lambda: self.loop.call(self.reset))
        world.clock.later(_NOTICE_NS, lambda: rpc.end(BROKEN))

    def drain(self) -> None:
        """The client has read what was waiting."""
        if self._waiting and not self.ended:
            self._waiting = 0
            if self.on_drain is not None:
                self.on_drain()

    def _over(self) -> None:
        self.ended = True
        self.node.calls.pop(self, None)

    def _record_write(self) -> Write:
        history = self.rpc.world.history
        step = next(history.steps)
        write = Write(self.rpc.client, self._request_bytes, step, step)
        history.writes.setdefault((self.node.name, self.node.starts), []).append(write)
        return write

    # -- ServerCall

    def waits(self, now_ns: int) -> None:
        super().waits(now_ns)
        self._write = self._record_write() if self.path == _PUT else None  # another call may be a read

    def admitted(self, now_ns: int) -> None:
        super().admitted(now_ns)
        self._write = self._write or self._record_write()
        self._write.left = math.inf if now_ns == NEVER_NS else next(self.rpc.world.history.steps)
        if now_ns == NEVER_NS:
            self._write.deadline_ns, self._write.arrived_ns = self.rpc.deadline_ns, self.waiting_ns
        self._write.left_ns = now_ns

    def deadline_ns(self) -> int:
        return self.rpc.deadline_ns

    def metadata(self, name: bytes) -> bytes | None:
        return self.rpc.headers.get(name)

    def common_name(self) -> str | None:
        return self.rpc.common_name

    def peer(self) -> str:
        return f"{self.rpc.client}:1"

    def complete(self, response: bytes) -> None:
        def answer() -> None:
            self.rpc.arrived(response)
            self.rpc.ended(None)

        if self._write is not None:
            self._write.succeeded = True
        if not self.ended:
            self._over()
            self._respond(answer)

    def portion(self) -> int:
        """Return a small chunk size, so that all but the shortest responses are sent in chunks."""
        return _PORTION_BYTES

    def start_response(self, length: int) -> None:
        self._length = length

    def send_part(self, fields: bytes) -> None:
        self._parts.append(fields)
        self._waiting += len(fields)
        self.loop.later(_READ_NS, self.drain)

    def end_response(self) -> None:
        response = b"".join(self._parts)
        assert len(response) == self._length, (len(response), self._length)
        self.complete(response)

    def fail(self, error: RpcError) -> None:
        if not self.ended:
            self._over()
            self._respond(lambda: self.rpc.ended(error))

    def send(self, message: bytes) -> None:
        if not self.ended:
            if self.slow:
                self._waiting += _SLOW_BYTES
            self._respond(lambda: self.rpc.arrived(message))

    def finish(self) -> None:
        if not self.ended:
            self._over()
            self._respond(lambda: self.rpc.ended(None))

    def queued_bytes(self) -> int:
        return self._waiting

    def _respond(self, deliver: Callable[[], None]) -> None:
        network, when_ns = self.rpc.world.network, self.loop.monotonic_ns()
        network.send(self.node.name, self.rpc.client, deliver, when_ns, lost=self.break_off)
