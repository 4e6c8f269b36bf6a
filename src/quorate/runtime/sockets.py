"""Moves bytes between sockets and the `Endpoint`s of `wire`.

A `Socket` connects one socket to one endpoint. A `SocketGroup` holds the sockets of a listener or dialer. At the end of
each loop iteration it writes their queued output, with one write per socket. It also calls `tick`, and charges the
sockets' time to the scheduler. After the iteration's deadline, further input waits in the endpoints.

Backpressure: while a socket's write buffer is full, no output is taken from the endpoint, whose queues are bounded.
Requests are still read, because a client may wait for a response before it reads a stream's backlog. A server stops
reading only if headers and trailers accumulate, because flow control does not limit those.

Closing: a socket first sends its remaining output, for as long as the client keeps reading. It then shuts down its
sending side and briefly discards input. Closing with unread input would make the kernel send a reset, and the client
would lose the final GOAWAY or response.
"""

import asyncio
from collections.abc import Callable
from typing import Final, cast

from quorate.base.units import SECOND
from quorate.runtime.bind import address_text
from quorate.runtime.loop import UvLoop
from quorate.runtime.steps import NOTABLE_NS
from quorate.runtime.transports import prepare_socket, write
from quorate.sched.budget import Budgets
from quorate.sched.limit_actions import CLOSED
from quorate.sched.limit_table import HANDSHAKE, Limit
from quorate.sched.limits import BULK_WRITE_BYTES, ITERATION_NS, Limits
from quorate.sched.scheduler import CLIENT
from quorate.sched.supervisor import CONNECTION
from quorate.wire.client_table import ClientTable
from quorate.wire.endpoint import Endpoint, TransportStats
from quorate.wire.http1 import Http1Connection
from quorate.wire.server import ServerConnection

FINE_TICK_NS: Final = 10_000_000
LINGER_NS: Final = SECOND
LINGER_BYTES: Final = 16 << 20
WRITE_HIGH_BYTES: Final = 256 << 10


class Socket:
    """One socket and its endpoint. It has the methods of `asyncio.Protocol`, from which it cannot inherit compiled."""

    def __init__(self, group: SocketGroup, endpoint: Endpoint | None) -> None:
        self.group = group
        self.endpoint = endpoint
        self.transport: asyncio.Transport | None = None
        self.detect: Callable[[Socket, bytes], bytes] | None = None
        """Gets the input while there is no endpoint. It calls `adopt` when it can, and returns the endpoint's input."""
        self.fd = -1  # set if writes go directly to the socket
        self.started_ns = group.loop.monotonic_ns()
        self.dirty = False
        self.write_paused = False
        self.read_paused = False
        self.eof = False
        self.secure = False  # the transport is a TLS pipe, which does the eager writes itself
        self.finished = False  # the endpoint has closed, and all its output was passed to the transport
        self.dropped_bytes = 0  # input discarded since `finished` was set
        # After the endpoint has closed: the unsent bytes at the last tick, and when that number last changed.
        self.unsent_bytes = -1
        self.unsent_changed_ns = 0
        if endpoint is not None:
            self.adopt(endpoint)

    def adopt(self, endpoint: Endpoint) -> None:
        """Attach an endpoint to this socket."""
        self.endpoint = endpoint
        endpoint.wants_write = self._wants_write
        endpoint.reading_changed = self._reading_changed
        endpoint.handler_failed = self.group.loop.supervisor.request_failed
        if self.group.clients is not None:
            try:
                self.group.clients.opened(endpoint, self.started_ns)
            except Exception as error:
                self.group.clients_part.fail(error)
        if self.transport is not None:
            self.group.mark(self)  # an HTTP/2 connection sends its SETTINGS immediately

    def protocol(self) -> asyncio.Protocol:
        """Return this object, typed for asyncio."""
        return cast(asyncio.Protocol, self)

    # Called by asyncio

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.transport.set_write_buffer_limits(high=WRITE_HIGH_BYTES)
        self.secure = transport.get_extra_info("ssl_object") is not None
        fd = prepare_socket(transport)
        self.fd = fd if self.group.eager and not self.secure else -1
        self.group.add(self)
        if self.endpoint is not None:
            self.group.mark(self)

    def data_received(self, data: bytes) -> None:
        if self.endpoint is None and self.detect is not None:
            data = self.detect(self, data)
        endpoint = self.endpoint
        if endpoint is None:
            return
        if self.finished:
            self.dropped_bytes += len(data)
            if self.dropped_bytes > LINGER_BYTES:
                self.abort()
            return
        group = self.group
        loop = group.loop
        started_ns = loop.monotonic_ns()
        try:
            endpoint.receive(data)
        except Exception as error:
            group.on_exception(self, error)
            return
        took_ns = loop.monotonic_ns() - started_ns
        if loop.scheduler.charge(group.priority, took_ns):
            group.stats.late = True
        if took_ns > NOTABLE_NS:
            loop.steps.took(
                "serving client requests" if group.priority == CLIENT else "receiving from a member", took_ns
            )
        if endpoint.deadline_ns:
            group.arm(self)
        if self.write_paused:
            self._update_reading()

    def eof_received(self) -> bool:
        """Handle the peer's half-close. Returning True keeps the sending side open."""
        self.eof = True
        if self.endpoint is None or self.finished:
            return False
        self.endpoint.receive_eof()
        return self.transport is not None and self.transport.can_write_eof()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002
        self.transport = None
        if self.endpoint is not None:
            self.endpoint.lost()  # before `remove`, so that a stopping member cleans up the calls before it exits
            if self.group.clients is not None:
                try:
                    self.group.clients.lost(self.endpoint, self.group.loop.monotonic_ns())
                except Exception as error:
                    self.group.clients_part.fail(error)
        self.group.remove(self)

    def pause_writing(self) -> None:
        self.write_paused = True

    def resume_writing(self) -> None:
        self.write_paused = False
        self.group.mark(self)
        self._update_reading()

    # Called by the endpoint and the group

    def _wants_write(self, _: Endpoint) -> None:
        self.group.mark(self)

    def _reading_changed(self, endpoint: Endpoint) -> None:
        self._update_reading()
        if endpoint.deadline_ns:
            self.group.arm(self)  # for the deadlines of calls that started since the last read

    def _update_reading(self) -> None:
        endpoint = self.endpoint
        if endpoint is None or self.transport is None:
            return
        pause = endpoint.reading_paused
        if self.write_paused and not pause:
            pause = (
                isinstance(endpoint, ServerConnection) and endpoint.out_bytes > 2 * endpoint.limits.output_high_bytes
            )
        if pause != self.read_paused:
            self.read_paused = pause
            if pause:
                self.transport.pause_reading()
            else:
                self.transport.resume_reading()

    def flush(self) -> int:
        """Write the endpoint's queued output, and close if the endpoint is done. Return the number of bytes."""
        endpoint = self.endpoint
        transport = self.transport
        if endpoint is None or transport is None or self.write_paused or self.finished:
            return 0
        data = endpoint.take_output()
        if data:
            write(transport, self.fd, data)
        if self.read_paused and endpoint.deadline_ns:
            self.group.arm(self)  # postponed input may have set it
        if endpoint.closed and not endpoint.has_output():
            self._finish(transport)
        return len(data)

    def _finish(self, transport: asyncio.Transport) -> None:
        self.finished = True
        if self.eof or not transport.can_write_eof():
            transport.close()
            return
        transport.write_eof()
        if self.read_paused:
            self.read_paused = False
            transport.resume_reading()  # to see the peer's EOF, and to discard its remaining input

    def tick(self, now_ns: int) -> None:
        endpoint = self.endpoint
        if endpoint is None:
            if now_ns - self.started_ns > self.group.limits.handshake_ns:
                self.note(HANDSHAKE, CLOSED)
                self.abort()
            return
        endpoint.tick(now_ns)
        if self.group.clients is not None and self.group.clients_part.running:
            try:
                endpoint.traffic.tick(now_ns)
            except Exception as error:
                self.group.clients_part.fail(error)
        if endpoint.closed and self.transport is not None:
            self._linger(self.transport.get_write_buffer_size() + endpoint.backlog(), endpoint, now_ns)

    def _linger(self, unsent_bytes: int, endpoint: Endpoint, now_ns: int) -> None:
        """Wait for the peer to close. After a clean close, keep waiting while it reads the remaining output."""
        if unsent_bytes != self.unsent_bytes:
            self.unsent_bytes = unsent_bytes
            self.unsent_changed_ns = now_ns
            return
        timeout_ns = self.group.limits.partial_ns if unsent_bytes and not endpoint.close_text else LINGER_NS
        if now_ns - self.unsent_changed_ns >= timeout_ns:
            self.abort()

    def note(self, limit: Limit, action: str) -> None:
        """Count an action of a limit on this socket's client."""
        if self.transport is not None:
            self.group.stats.actions.note(limit, action, address_text(self.transport.get_extra_info("peername")))

    def drain(self) -> None:
        if self.endpoint is not None:
            self.endpoint.drain()
        else:
            self.abort()

    def abort(self) -> None:
        if self.transport is not None:
            self.transport.abort()


class SocketGroup:
    """The sockets of one listener or dialer."""

    def __init__(self, loop: UvLoop, limits: Limits, budgets: Budgets | None = None) -> None:
        self.loop = loop
        self.limits = limits
        self.stats = TransportStats(budgets)
        self.sockets: dict[Socket, None] = {}
        self.emptied: Callable[[], None] | None = None
        self.eager = False
        """Write directly in `flush`. Otherwise uvloop buffers the writes until the end of its iteration."""
        self.priority = CLIENT
        self.clients: ClientTable | None = None  # set for client ports

        self._dirty: list[Socket] = []
        self._flush_call = self.flush
        self._armed: dict[Socket, None] = {}
        self._fine: asyncio.TimerHandle | None = None
        self._fine_ns = 0  # the deadline for which `_fine` is set
        self._coarse: asyncio.TimerHandle | None = None
        self.clients_part = loop.supervisor.part("diagnostics", self._reset_clients)
        """While it is down, connections still enter and leave `clients`, so that none stays there forever."""

    def _reset_clients(self) -> None:
        if self.clients is not None:
            self.clients.reset()

    def add(self, sock: Socket) -> None:
        self.sockets[sock] = None
        self.stats.connections += 1
        if self._coarse is None:
            self._coarse = self.loop.aio.call_later(1.0, self._tick_all)

    def remove(self, sock: Socket) -> None:
        if sock in self.sockets:
            del self.sockets[sock]
            self.stats.connections -= 1
        self._armed.pop(sock, None)
        if not self.sockets:
            if self._coarse is not None:
                self._coarse.cancel()
                self._coarse = None
            if self.emptied is not None:
                self.emptied()

    def mark(self, sock: Socket) -> None:
        """Schedule a flush of the socket at the end of the loop iteration."""
        if not sock.dirty:
            sock.dirty = True
            if not self._dirty:
                self.loop.at_iteration_end(self._flush_call)
            self._dirty.append(sock)

    def flush(self) -> None:
        """Write the sockets' queued output now, instead of at the end of the loop iteration."""
        if self._dirty:
            self._flush()

    def _flush(self) -> None:
        """Write queued output, and let endpoints process deferred input while the time slice lasts.

        Connections with a backlog share BULK_WRITE_BYTES. Those that miss out on bytes or time go first next time.
        """
        dirty = self._dirty
        self._dirty = []
        self.stats.late = False
        end_ns = self.loop.scheduler.slice_end(self.priority, ITERATION_NS)
        served, bulk, high = 0, 0, self.limits.output_high_bytes
        skipped: list[Socket] = []
        for sock in dirty:
            if bulk >= BULK_WRITE_BYTES and sock.endpoint is not None and sock.endpoint.backlog() >= high:
                skipped.append(sock)
                continue
            sock.dirty = False
            try:
                bulk += sock.flush()
            except Exception as error:
                self.on_exception(sock, error)
            if not self.stats.late and self.loop.monotonic_ns() > end_ns:
                self.stats.late = True
                served = len(self._dirty)
        if skipped and not self._dirty:
            self.loop.at_iteration_end(self._flush_call)
        if served or skipped:
            self._dirty = skipped + self._dirty[served:] + self._dirty[:served]
        self.stats.late = False

    def arm(self, sock: Socket) -> None:
        """Schedule a tick of the socket at its endpoint's deadline."""
        self._armed[sock] = None
        if sock.endpoint is not None and (self._fine is None or sock.endpoint.deadline_ns < self._fine_ns):
            self._schedule_tick(sock.endpoint.deadline_ns)

    def _schedule_tick(self, deadline_ns: int) -> None:
        if self._fine is not None:
            self._fine.cancel()
        self._fine_ns = deadline_ns
        delay_ns = max(deadline_ns - self.loop.monotonic_ns(), FINE_TICK_NS)
        self._fine = self.loop.aio.call_later(delay_ns / SECOND, self._tick_armed)

    def _tick_armed(self) -> None:
        self._fine = None
        now_ns = self.loop.monotonic_ns()
        next_ns = 0
        for sock in list(self._armed):
            endpoint = sock.endpoint
            if endpoint is not None and 0 < endpoint.deadline_ns <= now_ns:
                self._tick(sock, now_ns)
            if endpoint is None or endpoint.closed or endpoint.deadline_ns == 0:
                self._armed.pop(sock, None)
            elif next_ns == 0 or endpoint.deadline_ns < next_ns:
                next_ns = endpoint.deadline_ns
        if next_ns:
            self._schedule_tick(next_ns)

    def _tick_all(self) -> None:
        self._coarse = self.loop.aio.call_later(1.0, self._tick_all)
        now_ns = self.loop.monotonic_ns()
        for sock in list(self.sockets):
            self._tick(sock, now_ns)

    def _tick(self, sock: Socket, now_ns: int) -> None:
        try:
            sock.tick(now_ns)
        except Exception as error:
            self.on_exception(sock, error)

    def on_exception(self, sock: Socket, error: Exception) -> None:
        """Handle an unexpected exception on a socket: abort that connection, and keep serving the others."""
        self.loop.supervisor.failed(CONNECTION, "closing the connection", error, remote_addr=self._peer_of(sock))
        sock.abort()

    def _peer_of(self, sock: Socket) -> str:
        endpoint = sock.endpoint
        return endpoint.peer if isinstance(endpoint, (ServerConnection, Http1Connection)) else ""

    def abort_all(self) -> None:
        for sock in list(self.sockets):
            sock.abort()
