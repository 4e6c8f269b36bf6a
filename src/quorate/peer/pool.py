"""A pool of persistent connections for short requests to other members.

    pool.ask(url, path, headers, body, limit_ns, then)     # then(status, body, error); status is 0 after an error

A request uses an idle connection, or else waits while up to DIALLING_MAX new ones are opened. A burst therefore opens
few connections if responses are fast, and up to CONNECTIONS_MAX if they are slow. A connection is closed after IDLE_NS
without use, long before the other side would close it.

The other side can still close an idle connection just as a request is sent. A request that fails on a reused connection
is therefore retried once, if the pool's requests are `idempotent`.

Source: etcd's client/pkg/transport/timeout_transport.go (1024 idle connections per member), Go's net/http/transport.go.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from quorate.base.units import SECOND
from quorate.interfaces import Loop
from quorate.peer.exchange import TOO_LONG, Dialer, Dialled, Exchange, Field, WholeReply, request_of

CONNECTIONS_MAX: Final = 256  # per URL
DIALLING_MAX: Final = 4
IDLE_NS: Final = 60 * SECOND
MAX_REPLY_BYTES: Final = 64 << 20

Callback = Callable[[int, bytes, str], None]


class ConnectionPool:
    """Pooled connections to any number of URLs."""

    def __init__(
        self, loop: Loop, dialer: Dialer, idempotent: bool = True, max_reply_bytes: int = MAX_REPLY_BYTES
    ) -> None:
        self._loop = loop
        self._max_reply_bytes = max_reply_bytes
        self._idempotent = idempotent
        self._dialer = dialer
        self._pools: dict[str, _UrlPool] = {}
        self._stopped = False

    def ask(self, url: str, path: str, headers: list[Field], body: bytes, limit_ns: int, then: Callback) -> None:
        """POST a request. The timeout `limit_ns` includes the wait for a connection."""
        if self._stopped:
            then(0, b"", "closed")
            return
        pool = self._pools.get(url)
        if pool is None:
            pool = _UrlPool(self._loop, self._dialer, url, self._max_reply_bytes)
            self._pools[url] = pool
        data = request_of(b"POST", url, path, headers, body)
        pool.ask(_Request(data, self._loop.monotonic_ns() + limit_ns, then, self._idempotent))

    def stop(self) -> None:
        self._stopped = True
        for pool in self._pools.values():
            pool.stop()


class _Request:
    """An encoded request with its deadline and callback."""

    def __init__(self, data: bytes, deadline_ns: int, then: Callback, may_retry: bool) -> None:
        self.data = data
        self.deadline_ns = deadline_ns
        self.then = then
        self.may_retry = may_retry


class _UrlPool:
    """The connections to one URL, and the requests that wait for one."""

    def __init__(self, loop: Loop, dialer: Dialer, url: str, max_reply_bytes: int) -> None:
        self.loop = loop
        self.max_reply_bytes = max_reply_bytes
        self._dialer = dialer
        self._url = url
        self._waiting: deque[_Request] = deque()
        self._all: dict[_Connection, None] = {}
        self._free: list[_Connection] = []  # the most recently used is last
        self._dialling = 0
        self._stopped = False

    def ask(self, request: _Request) -> None:
        """Send a request, or queue it until a connection is available."""
        self._waiting.append(request)
        self.resume()

    def resume(self) -> None:
        """Fail expired requests, send queued ones on idle connections, and dial more connections if needed."""
        now_ns = self.loop.monotonic_ns()
        while self._waiting and self._waiting[0].deadline_ns <= now_ns:
            self._waiting.popleft().then(0, b"", "i/o timeout")
        while self._waiting and self._free:
            self._free.pop().carry(self._waiting.popleft())
        if self._stopped:
            return
        while self._dialling < min(len(self._waiting), DIALLING_MAX) and len(self._all) < CONNECTIONS_MAX:
            connection = _Connection(self)
            self._all[connection] = None
            self._dialling += 1
            self._dialer.dial(self._url, connection)

    def connected(self, connection: _Connection) -> None:
        self._dialling -= 1
        self.free(connection)

    def free(self, connection: _Connection) -> None:
        """A connection can take a request."""
        self._free.append(connection)
        self.resume()

    def refused(self, connection: _Connection, reason: str) -> None:
        """Dialing has failed. Fail all queued requests too, and let their callers decide when to retry."""
        self._dialling -= 1
        self._all.pop(connection, None)
        waiting = self._waiting
        self._waiting = deque()
        for request in waiting:
            request.then(0, b"", reason)

    def gone(self, connection: _Connection) -> None:
        self._all.pop(connection, None)
        if connection in self._free:
            self._free.remove(connection)
        self.resume()

    def failed(self, request: _Request, served: bool, error: str) -> None:
        """A connection closed during a request. `served` is true if it had served earlier requests."""
        again = served and request.deadline_ns > self.loop.monotonic_ns() and error != TOO_LONG and not self._stopped
        if again:
            # The other idle connections are probably dead too, for example after a restart of the other member.
            free, self._free = self._free, []
            for connection in free:
                connection.close()
        if again and request.may_retry:
            request.may_retry = False
            self._waiting.appendleft(request)
        else:
            request.then(0, b"", error)
        self.resume()

    def stop(self) -> None:
        self._stopped = True
        for connection in list(self._all):
            connection.close()
        waiting = self._waiting
        self._waiting = deque()
        for request in waiting:
            request.then(0, b"", "closed")


class _Connection(Dialled):
    """A connection that carries one request at a time."""

    def __init__(self, pool: _UrlPool) -> None:
        super().__init__()
        self._pool = pool
        self._connected = False
        self._served = False
        self._exchange: Exchange | None = None
        self._request: _Request | None = None
        self._free_ns = 0  # when the connection became idle
        self._proxy: tuple[bytes, bytes] | None = None

    def use_proxy(self, origin: bytes, authorization: bytes) -> None:
        self._proxy = (origin, authorization)

    def carry(self, request: _Request) -> None:
        clock = self._pool.loop.monotonic_ns
        reply = WholeReply(self._pool.max_reply_bytes, self._answered)
        self._request = request
        self._exchange = Exchange(clock, request.data, reply, request.deadline_ns - clock())
        if self._proxy is not None:
            self._exchange.use_proxy(self._proxy[0], self._proxy[1])
        self.signal()

    def _answered(self, status: int, body: bytes, error: str) -> None:
        exchange, request = self._exchange, self._request
        self._exchange = self._request = None
        if exchange is None or request is None:
            return
        served, self._served = self._served, True
        if error:
            self.close()
            self._pool.failed(request, served, error)
            return
        # Release the connection before the callback, which often sends the next request immediately.
        if exchange.reusable:
            self._free_ns = self._pool.loop.monotonic_ns()
            self._pool.free(self)
        else:
            self.close()
        request.then(status, body, "")

    def close(self) -> None:
        """Close the connection. A request in flight fails."""
        self.refused("closed")

    def refused(self, reason: str) -> None:
        if self.closed:
            return
        self.closed = True
        if self._connected:
            self._pool.gone(self)
        else:
            self._pool.refused(self, reason)
        self.signal()
        if self._exchange is not None:
            self._exchange.refused(reason)

    # The socket's side

    def take_output(self) -> bytes:
        self._signalled = False
        if not self._connected and not self.closed:
            self._connected = True
            self._free_ns = self._pool.loop.monotonic_ns()
            self._pool.connected(self)
        return b"" if self._exchange is None else self._exchange.take_output()

    def has_output(self) -> bool:
        return self._exchange is not None and self._exchange.has_output()

    def receive(self, data: bytes) -> None:
        """Handle response bytes. Data without a pending request closes the connection."""
        if self._exchange is None:
            self.close()
        else:
            self._exchange.receive(data)

    def receive_eof(self) -> None:
        if self._exchange is not None:
            self._exchange.receive_eof()
        self.close()

    def lost(self) -> None:
        self.receive_eof()
        self.detach()

    def tick(self, now_ns: int) -> None:
        """Enforce the request timeout and the idle timeout."""
        self._pool.resume()
        if self._exchange is not None:
            self._exchange.tick(now_ns)
        elif self._connected and now_ns - self._free_ns > IDLE_NS:
            self.close()

    def drain(self) -> None:
        self.close()
