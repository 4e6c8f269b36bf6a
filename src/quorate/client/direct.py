"""A connection on a blocking socket, for short-lived programs such as etcdctl.

Importing asyncio takes longer than a whole `etcdctl get`, and even `socket` is slow because it builds enums. So this
module drives the sans-IO `ClientConnection` itself: `pump` writes queued output, waits for the socket, and feeds the
connection, which runs the callbacks. Several calls may be open at once, such as a watch and a lease keepalive. Waiting
for one of them serves all.

This module does not retry. `DirectCall.unprocessed` tells the caller whether a retry is safe.
"""

import _socket
import select
import time
lazy import socket
lazy import ssl

from quorate._typing import deque
from quorate.client.errors import GreetingError
from quorate.client.target import Target, TlsOptions
from quorate.errors import RpcError
from quorate.sched.limits import Limits
from quorate.wire import grpc
from quorate.wire.client import ClientCall, ClientConnection
from quorate.wire.endpoint import TransportStats
from quorate.wire.headers import Field
lazy from quorate.client.method import Message, Method

READ_BYTES = 256 << 10
TICK_S = 0.5


class DirectCall:
    """One call: the messages received so far, and its final status."""

    def __init__(self, conn: DirectConnection, path: bytes, headers: list[Field], timeout_ns: int) -> None:
        self.conn = conn
        self.messages: deque[bytes] = deque()
        self.ended = False
        self.error: RpcError | None = None
        self.call: ClientCall = conn.http.call(path, headers, None, self.messages.append, self._end, timeout_ns)

    def _end(self, error: RpcError | None, _: list[Field]) -> None:
        self.ended = True
        self.error = error

    @property
    def unprocessed(self) -> bool:
        """Whether the server is known not to have processed the call."""
        return self.call.unprocessed

    def send(self, message: Message, last: bool = False) -> None:
        data = message.SerializeToString()
        if last:
            self.call.send_last(data)
        else:
            self.call.send(data)

    def next(self, until_s: float | None) -> bytes | None:
        """Wait for the next message; None at the end. Raises RpcError, grpc.DEADLINE at monotonic `until_s`."""
        while not self.messages:
            if self.ended:
                if self.error is not None:
                    raise self.error
                return None
            self.conn.pump(until_s)
            if until_s is not None and time.monotonic() >= until_s and not self.messages and not self.ended:
                self.call.cancel()
                raise grpc.DEADLINE
        return self.messages.popleft()


class DirectConnection:
    """One connection to one endpoint."""

    def __init__(self, target: Target, tls: TlsOptions | None, limits: Limits, timeout_s: float) -> None:
        """Connect and wait for the server preface, so that a failure here never leaves a call's outcome unknown.

        Raises OSError, which includes ssl.SSLError.
        """
        self.target = target
        self.http = ClientConnection(
            limits, time.monotonic_ns, TransportStats(), target.authority, b"https" if target.tls else b"http"
        )
        self.sock: _socket.socket | ssl.SSLSocket = _open(target, tls, timeout_s)
        self._poll = select.poll()
        self._poll.register(self.sock, select.POLLIN)
        self._greeted = False
        self._read_error: OSError | None = None  # the error that ended reading
        self.http.ready = self._ready
        until_s = time.monotonic() + timeout_s
        while not self._greeted:
            self.pump(until_s)
            if self.http.closed or time.monotonic() >= until_s:
                self.sock.close()
                raise GreetingError(self._read_error if self.http.closed else TimeoutError("i/o timeout"))

    def _ready(self) -> None:
        self._greeted = True

    def start[Answer](self, method: Method[Answer], headers: list[Field], timeout_ns: int = 0) -> DirectCall:
        """Start a call. A timeout of 0 means none."""
        return DirectCall(self, method.path, headers, timeout_ns)

    def pump(self, until_s: float | None, step_s: float = TICK_S) -> None:
        """Write queued output, then read once, waiting at most `step_s` seconds and not beyond `until_s`."""
        self._flush()
        if self.http.closed:
            self.http.lost()
            return
        wait_s = step_s if until_s is None else max(0.0, min(step_s, until_s - time.monotonic()))
        pending = getattr(self.sock, "pending", None)
        if (pending is not None and pending()) or self._poll.poll(wait_s * 1000):
            try:
                data = self.sock.recv(READ_BYTES)
            except TimeoutError:
                return  # an incomplete TLS record
            except OSError as error:
                self._read_error = error
                data = b""
            if data:
                self.http.receive(data)
            else:
                self.http.lost()
        self.http.tick(time.monotonic_ns())
        self._flush()

    def _flush(self) -> None:
        while self.http.has_output():
            data = self.http.take_output()
            try:
                self.sock.sendall(data)
            except OSError:
                self.http.lost()
                return

    def close(self) -> None:
        self.http.close()
        self._flush()
        self.sock.close()


def _open(target: Target, tls: TlsOptions | None, timeout_s: float) -> _socket.socket | ssl.SSLSocket:
    sock = _connected(target, timeout_s)
    if not target.tls:
        return sock
    full = socket.socket(fileno=sock.detach())
    full.settimeout(timeout_s)
    options = tls if tls is not None else TlsOptions()
    return target.tls_context(options).wrap_socket(full, server_hostname=options.server_name or target.full_host)


def _plain(host: str) -> str | bytes:
    """Return an ASCII host name as bytes, which avoids importing the slow IDNA codec."""
    return host.encode() if host.isascii() else host


def _connected(target: Target, timeout_s: float) -> _socket.socket:
    """Return a socket connected to the first reachable address of the target."""
    if (proxy := target.proxy()) is not None:
        tunnel = proxy.connect((target.full_host, target.dialled_port()), timeout_s)
        tunnel.setsockopt(_socket.IPPROTO_TCP, _socket.TCP_NODELAY, 1)
        return tunnel
    addresses: list[tuple[int, str | tuple[object, ...]]] = [(_socket.AF_UNIX, target.path)]
    if not target.path:
        found = _socket.getaddrinfo(_plain(target.lookup_name()), target.dialled_port(), type=_socket.SOCK_STREAM)
        addresses = [(family, address) for family, _, _, _, address in found]
    problem: OSError | None = None
    for family, address in addresses:
        sock = _socket.socket(family, _socket.SOCK_STREAM)
        sock.settimeout(timeout_s)
        try:
            sock.connect(address)
        except OSError as error:
            sock.close()
            problem = problem or error
            continue
        if not target.path:
            sock.setsockopt(_socket.IPPROTO_TCP, _socket.TCP_NODELAY, 1)
        return sock
    assert problem is not None
    raise problem
