"""The TCP proxy of `etcd gateway`. It relays each connection, byte for byte, to one of the endpoints.

Endpoints are used round-robin. Among SRV records, the proxy picks by weight within the best active priority. An
endpoint that is unreachable on all its addresses is deactivated and probed every `retry_s`, but a local resource
shortage does not count against it. While no endpoint is active, each new connection tries the inactive ones. If none
accepts, the client's connection is closed. When either side stops sending, both are closed. Source: etcd's
server/proxy/tcpproxy/userspace.go.
"""

import asyncio
import errno
import os
import random
import socket
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, cast

from quorate.base.dns import LookupFailedError, Names, dial_error, join_host_port
from quorate.base.gotext import format_duration
from quorate.client.link import race
from quorate.errors import reason_of
from quorate.interfaces import Log
from quorate.runtime.bind import enable_tcp_keepalive, listen_at
from quorate.runtime.signals import wake_on_signals

_CALLER: Final = "tcpproxy/userspace.go"
_RARE: Final = 100  # if some records have a weight, those without get one connection in this many
DIAL_S: Final = 5.0  # for the addresses of one endpoint
HIGH_BYTES: Final = 256 << 10
SHORTAGES: Final = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)


class Remote:
    """One endpoint. Priority and weight come from its SRV record, and are 0 for an explicit endpoint."""

    def __init__(self, host: str, port: int, priority: int = 0, weight: int = 0) -> None:
        self.host = host
        self.port = port
        self.priority = priority
        self.weight = weight
        self.active = True
        self.address = f"{host}:{port}"


class _Side(asyncio.Protocol):
    """One socket of a pair. What it receives is written to the other."""

    def __init__(self) -> None:
        self.transport: asyncio.Transport | None = None
        self.other: _Side | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.transport.set_write_buffer_limits(high=HIGH_BYTES)
        plain = transport.get_extra_info("socket")
        if plain is not None:
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def data_received(self, data: bytes) -> None:
        if self.other is not None and self.other.transport is not None:
            self.other.transport.write(data)

    def connection_lost(self, exc: Exception | None) -> None:
        self.transport = None
        other = self.other
        if other is not None and other.transport is not None:
            if exc is not None:
                other.transport.abort()
            else:
                other.transport.close()

    def pause_writing(self) -> None:
        if self.other is not None and self.other.transport is not None:
            self.other.transport.pause_reading()

    def resume_writing(self) -> None:
        if self.other is not None and self.other.transport is not None:
            self.other.transport.resume_reading()


class _Accepted(_Side):
    def __init__(self, proxy: TcpProxy) -> None:
        super().__init__()
        self.proxy = proxy

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        cast(asyncio.Transport, transport).pause_reading()  # until the upstream connection exists
        self.proxy.spawn(self)


class _Dialed(_Side):
    def __init__(self, accepted: _Accepted) -> None:
        super().__init__()
        self.other = accepted
        accepted.other = self

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if self.other is not None and self.other.transport is not None:
            self.other.transport.resume_reading()
        else:  # the client has left
            transport.close()


class TcpProxy:
    """The gateway. It runs on the current event loop."""

    def __init__(self, remotes: Sequence[Remote], retry_s: float, log: Log) -> None:
        self.remotes = list(remotes)
        self.retry_s = retry_s or 300.0
        self.log = log
        self._picks = 0
        self._short = False  # a shortage has been logged since the last successful connection
        self._tasks: set[asyncio.Task[None]] = set()
        self._random = random.Random()

    async def run(self, sock: socket.socket, ready: Callable[[], None]) -> None:
        """Serve on a listening socket. Never returns."""
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(self._failed)
        wake_on_signals(loop)
        server = await loop.create_server(lambda: _Accepted(self), sock=sock)
        ready()
        self.log.info(_CALLER, "ready to proxy client requests", endpoints=[each.address for each in self.remotes])
        async with server:
            await self._monitor()

    def _failed(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Handle the loop's unhandled exceptions, without logging each of the repeated failures of accept()."""
        if not self._is_shortage(context.get("exception")):
            loop.default_exception_handler(context)

    def _is_shortage(self, error: BaseException | None) -> bool:
        """Tell whether an error means that this process or machine is out of resources. Logs the first one."""
        if not isinstance(error, OSError) or error.errno not in SHORTAGES:
            return False
        if not self._short:
            self.log.warn(_CALLER, "cannot accept connection: out of resources", error=reason_of(error))
        self._short = True
        return True

    def spawn(self, side: _Accepted) -> None:
        """Find an endpoint for a new connection."""
        task = asyncio.get_running_loop().create_task(self._connect(side))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _connect(self, side: _Accepted) -> None:
        sock = await self._dial_any()
        if sock is not None:
            self._short = False
            enable_tcp_keepalive(sock)
            await asyncio.get_running_loop().create_connection(partial(_Dialed, side), sock=sock)
        elif side.transport is not None:
            side.transport.close()

    async def _dial_any(self) -> socket.socket | None:
        """Connect to the next active endpoint, or else to any inactive one. Return None if none accepts."""
        inactive = [each for each in self.remotes if not each.active]
        while (remote := self.pick()) is not None:
            try:
                return await dial(remote)
            except OSError as error:
                if self._is_shortage(error):
                    return None
                remote.active = False
                self._log_failure("deactivated endpoint", remote, error)
        sock, _ = await race([partial(self._activate, each) for each in inactive], socket.socket.close)
        return sock

    def pick(self) -> Remote | None:
        """Return the endpoint for the next connection, None when none is active."""
        active = [each for each in self.remotes if each.active]
        if not active:
            return None
        best = min(each.priority for each in active)
        weighted = [each for each in active if each.priority == best and each.weight > 0]
        unweighted = [each for each in active if each.priority == best and each.weight == 0]
        if weighted and not (unweighted and self._random.randrange(_RARE) == 1):
            return self._random.choices(weighted, [each.weight for each in weighted])[0]
        # Rotate over all endpoints, so that deactivating one does not shift the order of the others.
        while True:
            remote = self.remotes[self._picks % len(self.remotes)]
            self._picks += 1
            if remote in unweighted:
                return remote

    async def _monitor(self) -> None:
        while True:
            await asyncio.sleep(self.retry_s)
            for remote in [each for each in self.remotes if not each.active]:
                try:
                    (await self._activate(remote)).close()
                except OSError as error:
                    self._log_failure("failed to activate endpoint (stay inactive for another interval)", remote, error)

    async def _activate(self, remote: Remote) -> socket.socket:
        """Connect to an inactive endpoint, and activate it. Raises OSError."""
        sock = await dial(remote)
        if not remote.active:
            remote.active = True
            self.log.info(_CALLER, "activated", address=remote.address)
        return sock

    def _log_failure(self, text: str, remote: Remote, error: OSError) -> None:
        interval = format_duration(round(self.retry_s * 1e9))
        self.log.warn(_CALLER, text, address=remote.address, interval=interval, error=dial_error(remote.address, error))


async def dial(remote: Remote) -> socket.socket:
    """Connect to any address of an endpoint. Raises OSError."""
    addresses = await asyncio.get_running_loop().run_in_executor(None, lookup_host, remote.host)
    try:
        async with asyncio.timeout(DIAL_S):
            attempts = [partial(_dial_address, each, remote.port) for each in addresses]
            sock, failures = await race(attempts, socket.socket.close)
    except TimeoutError:
        raise OSError("i/o timeout") from None
    if sock is None:
        raise failures[0]
    return sock


async def _dial_address(address: str, port: int) -> socket.socket:
    sock = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)
    try:
        sock.setblocking(False)
        await asyncio.get_running_loop().sock_connect(sock, (address, port))
    except BaseException:
        sock.close()
        raise
    return sock


def lookup_host(host: str) -> list[str]:
    """Return the addresses of a host. Raises OSError."""
    try:
        return Names().addresses(host or "localhost")
    except LookupFailedError as error:
        os.close(os.dup(0))  # raises EMFILE if that was the cause, which the resolver does not report
        raise OSError(str(error)) from None


def listen_tcp(host: str, port: str) -> socket.socket:
    """Return a listening socket. Raises OSError with Go's text."""
    address = join_host_port(host, port)
    if port.isdigit() and int(port) > 65535:
        raise OSError(f"listen tcp: address {port}: invalid port")
    try:
        infos = socket.getaddrinfo(host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        family, _, _, _, where = infos[0]
        return listen_at(family, where)
    except socket.gaierror:
        raise OSError(f"listen tcp: lookup {host}: no such host") from None
    except OSError as error:
        raise OSError(f"listen tcp {address}: bind: {reason_of(error)}") from None
