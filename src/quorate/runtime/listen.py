"""Accepts connections on one listening socket, and detects HTTP/2 or HTTP/1.1 from their first bytes.

A listener and its `siblings` together hold at most `max_connections`, which leaves file descriptors for storage and
peers. At the limit they evict a connection that has never sent a request, or else an idle one, or else one that is
still in its TLS handshake. If all are busy, the new connection is refused. (At its limit, etcd makes new clients wait
even if others are idle.)
"""

import asyncio
import itertools
import socket
import time
from collections.abc import Callable
from typing import Final, cast

from quorate.base.units import SECOND
from quorate.runtime.bind import BACKLOG, address_text
from quorate.runtime.loop import UvLoop
from quorate.runtime.sockets import Socket, SocketGroup
from quorate.runtime.tls.serve import ServerPipe, TlsGate
from quorate.sched.budget import Budgets
from quorate.sched.limit_actions import CLOSED, REFUSED, LimitActions
from quorate.sched.limit_table import CONNECTIONS
from quorate.sched.limits import Limits
from quorate.wire.endpoint import BUSY, IDLE, UNUSED
from quorate.wire.frames import PREFACE
from quorate.wire.http1 import Http1Connection
from quorate.wire.rpc import Router
from quorate.wire.server import ServerConnection
from quorate.wire.web import FunctionHandler, HttpHandler, HttpReply, HttpRequest

EVICTION_SCAN_MAX: Final = 256
_UNNAMED: Final = itertools.count(1)


class Listener:
    """One listening socket that serves gRPC by `router` and everything else by `handler`."""

    def __init__(
        self,
        loop: UvLoop,
        router: Router,
        handler: HttpHandler | None = None,
        limits: Limits | None = None,
        budgets: Budgets | None = None,
    ) -> None:
        self.loop = loop
        self.router = router
        self.handler = handler if handler is not None else FunctionHandler(_not_found)
        self.limits = limits if limits is not None else Limits()
        self.group = SocketGroup(loop, self.limits, budgets)
        self.gate: TlsGate | None = None
        self.max_connections = 0  # 0 means no limit
        self.siblings: list[Listener] = []  # the listeners whose connections also count against that limit
        self.min_connections = 0  # accepted even if the siblings have used up the limit
        self.on_refused: Callable[[], None] | None = None
        self.closing = False  # since `drain` or `close`
        self._server: asyncio.Server | None = None
        self._date = b""
        self._date_s = 0
        self._limit_timer: asyncio.TimerHandle | None = None

    async def serve(self, sock: socket.socket, gate: TlsGate | None = None) -> None:
        """Start accepting on a listening socket. With `gate`, connections use TLS."""
        self.gate = gate
        aio = self.loop.aio
        make = aio.create_unix_server if sock.family == socket.AF_UNIX else aio.create_server
        self._server = await make(self.protocol, sock=sock, backlog=BACKLOG)

    def protocol(self) -> asyncio.Protocol:
        """Return the protocol for a newly accepted connection."""
        if self._is_full() and not self._evict():
            if self.on_refused is not None:
                self.on_refused()
            return ExcessConnection(self.group.stats.actions)
        if self.gate is None:
            return self._socket()
        return cast(asyncio.Protocol, ServerPipe(self.gate, self._socket, self.group))

    def _socket(self) -> asyncio.Protocol:
        sock = Socket(self.group, None)
        sock.detect = _Detector(self)
        return sock.protocol()

    def connections(self) -> int:
        """Count this listener's connections, including those in their TLS handshake."""
        return len(self.group.sockets) + (len(self.gate.waiting) if self.gate is not None else 0)

    def _is_full(self) -> bool:
        own = self.connections()
        total = own + sum(each.connections() for each in self.siblings)
        return own >= self.min_connections and 0 < self.max_connections <= total

    def _evict(self) -> bool:
        """Close one connection to make way for a new one, preferably on the fullest port. False if all are busy."""
        listeners = [self, *[each for each in self.siblings if each.connections() > each.min_connections]]
        listeners.sort(key=Listener.connections, reverse=True)
        candidates = [sock for each in listeners if (sock := each._eviction_candidate()) is not None]
        if candidates:
            candidate = min(candidates, key=lambda sock: _eviction_priority(sock) != UNUSED)
            candidate.note(CONNECTIONS, CLOSED)
            candidate.abort()
            candidate.group.remove(candidate)
            return True
        for each in listeners:
            if each.gate is not None and each.gate.waiting:
                pipe = next(iter(each.gate.waiting))
                self.group.stats.actions.note(CONNECTIONS, CLOSED, pipe.remote)
                pipe.refuse("too many connections")
                return True
        return False

    def _eviction_candidate(self) -> Socket | None:
        """Return a socket to evict: one that was never used, or else an idle one.

        Examines the oldest EVICTION_SCAN_MAX sockets. Busy ones move to the end, so that the next scan sees others.
        """
        sockets = self.group.sockets
        idle: Socket | None = None
        for sock in list(itertools.islice(sockets, EVICTION_SCAN_MAX)):
            eviction_priority = _eviction_priority(sock)
            if eviction_priority == UNUSED:
                return sock
            if eviction_priority == IDLE and idle is None:
                idle = sock
            elif eviction_priority == BUSY:
                del sockets[sock]
                sockets[sock] = None
        return idle

    def http2(self, peer: str) -> ServerConnection:
        conn = ServerConnection(self.router, self.limits, self.loop.monotonic_ns, peer, self.group.stats)
        conn.http = self.handler
        return conn

    def http1(self, peer: str) -> Http1Connection:
        conn = Http1Connection(self.handler, self.limits, self.loop.monotonic_ns, peer, self.group.stats)
        conn.date = self._http_date
        return conn

    def _http_date(self) -> bytes:
        now_s = self.loop.time_ns() // SECOND
        if now_s != self._date_s:
            self._date_s = now_s
            self._date = http_date(now_s)
        return self._date

    def drain(self, limit_ns: int, done: Callable[[], None]) -> None:
        """Stop accepting, finish the calls in flight, and call `done` when all connections are closed.

        Bidirectional streams are ended immediately. Connections that remain after `limit_ns` are aborted.
        """
        self.closing = True
        self.stop_accepting()
        self.group.emptied = lambda: self._drained(done)
        if not self.group.sockets:
            self.loop.soon(lambda: self._drained(done))
            return
        self._limit_timer = self.loop.aio.call_later(limit_ns / SECOND, self.group.abort_all)
        for sock in list(self.group.sockets):
            sock.drain()
        for sock in list(self.group.sockets):
            if isinstance(sock.endpoint, ServerConnection):
                sock.endpoint.end_streams()

    def stop_accepting(self) -> None:
        if self._server is not None:
            self._server.close()
        if self.gate is not None:
            self.gate.close()

    def _drained(self, done: Callable[[], None]) -> None:
        self.group.emptied = None
        if self._limit_timer is not None:
            self._limit_timer.cancel()
            self._limit_timer = None
        done()

    def close(self) -> None:
        self.closing = True
        self.stop_accepting()
        self.group.abort_all()


class _Detector:
    """Selects the endpoint of an accepted socket by the client's first bytes."""

    def __init__(self, listener: Listener) -> None:
        self._listener = listener
        self._first = b""

    def __call__(self, sock: Socket, data: bytes) -> bytes:
        data = self._first + data
        transport = sock.transport
        if transport is None or (PREFACE.startswith(data) and len(data) < 4):
            self._first = data  # "P" and "PR" could also begin an HTTP/1.1 method
            return b""
        # Clients of a Unix socket have no address, so each gets a unique number.
        peer = address_text(transport.get_extra_info("peername")) or f"@{next(_UNNAMED)}"
        # A socket joins the group one iteration after it was accepted, so `drain` and `close` can miss it.
        if self._listener.closing or not data[:1].isalpha():
            sock.abort()
            return b""
        endpoint = self._listener.http2(peer) if data[:4] == PREFACE[:4] else self._listener.http1(peer)
        endpoint.secure = sock.secure
        endpoint.common_name = transport.get_extra_info("common_name") if sock.secure else None
        if sock.secure and isinstance(endpoint, ServerConnection) and not endpoint.limits.checks_tls_pings:
            endpoint.pings = None
        sock.detect = None
        sock.adopt(endpoint)
        return data


class ExcessConnection(asyncio.Protocol):
    """Aborts a connection that exceeds the listener's limit."""

    def __init__(self, actions: LimitActions) -> None:
        self._actions = actions

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._actions.note(CONNECTIONS, REFUSED, address_text(transport.get_extra_info("peername")))
        cast(asyncio.Transport, transport).abort()


def _eviction_priority(sock: Socket) -> int:
    return sock.endpoint.eviction_priority() if sock.endpoint is not None else UNUSED


def _not_found(_: HttpRequest, reply: HttpReply) -> None:
    """Respond like Go's ServeMux."""
    reply.error(404, "404 page not found")


def http_date(seconds: int) -> bytes:
    """Format a Unix time for the Date header, without `email.utils`, which is slow to import."""
    weekday, month, day, clock, year = time.asctime(time.gmtime(seconds)).split()  # strftime depends on the locale
    return f"{weekday}, {day:0>2} {month} {year} {clock} GMT".encode()
