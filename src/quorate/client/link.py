"""One connection of the asyncio client: moves bytes between a socket and `ClientConnection` on the user's loop."""

import asyncio
import ipaddress
import os
import socket
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, cast

from quorate._clock import monotonic_ns
from quorate.client.errors import GreetingError, Unprocessed
from quorate.client.fork import reset_after_fork
from quorate.client.policy import GRACE_S, STAGGER_S, Silence
from quorate.client.process import in_thread
from quorate.client.target import Target, TlsOptions
from quorate.errors import RpcError
from quorate.sched.limits import Limits
from quorate.wire import grpc
from quorate.wire.client import ClientCall, ClientConnection
from quorate.wire.endpoint import Endpoint, TransportStats
from quorate.wire.headers import Field

TICK_S: Final = 1.0
QUEUE_HIGH: Final = 64  # unread messages of a stream before flow control stops the server
QUEUE_BYTES: Final = 4 << 20  # the same limit in bytes


class Link(asyncio.Protocol):
    """A connection and its socket."""

    def __init__(self, http: ClientConnection, target: Target, loop: asyncio.AbstractEventLoop) -> None:
        self.http = http
        self.target = target
        self.greeted: asyncio.Future[None] = loop.create_future()
        self.gone: asyncio.Future[None] = loop.create_future()
        self.lasting = 0  # number of open long-lived streams
        self.silence = Silence()
        self.heard_s = loop.time()  # when data last arrived
        self._loop = loop
        self._transport: asyncio.Transport | None = None
        self._flushing = False
        self._paused = False
        self._timer: asyncio.TimerHandle | None = None
        http.wants_write = self._wants_write
        http.ready = self._ready
        reset_after_fork(self)

    def _after_fork(self) -> None:
        """Drop the child's copy of the socket. A placeholder takes its descriptor, which the transport still owns."""
        transport, self._transport = self._transport, None
        if transport is not None and (inherited := transport.get_extra_info("socket")) is not None:
            with suppress(OSError), socket.socket() as placeholder:
                os.dup2(placeholder.fileno(), inherited.fileno(), inheritable=False)

    @property
    def usable(self) -> bool:
        """Whether new calls may start on this connection."""
        return not self.http.closed and not self.http.draining

    @property
    def near_stream_limit(self) -> bool:
        """Whether long-lived streams use half of the server's stream limit. The other half is kept for calls."""
        return self.lasting > 0 and self.http.max_streams <= 2 * self.lasting

    def _ready(self) -> None:
        if not self.greeted.done():
            self.greeted.set_result(None)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        plain = transport.get_extra_info("socket")
        if plain is not None and plain.family in (socket.AF_INET, socket.AF_INET6):
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._timer = self._loop.call_later(TICK_S, self._tick)
        self._flush()

    def data_received(self, data: bytes) -> None:
        self.heard_s = self._loop.time()
        self.http.receive(data)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        if self._timer is not None:
            self._timer.cancel()
        self.http.lost()
        if not self.greeted.done():
            self.greeted.set_exception(GreetingError(exc))
            self.greeted.exception()  # mark it as retrieved, in case nothing awaits it any more
        if not self.gone.done():
            self.gone.set_result(None)

    def pause_writing(self) -> None:
        self._paused = True

    def resume_writing(self) -> None:
        self._paused = False
        self._wants_write(self.http)  # a flush may close the transport, which asyncio would then do twice

    def _tick(self) -> None:
        self._timer = self._loop.call_later(TICK_S, self._tick)
        self.http.tick(monotonic_ns())

    def _wants_write(self, _: Endpoint) -> None:
        if not self._flushing:
            self._flushing = True
            self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        self._flushing = False
        transport = self._transport
        if transport is None or self._paused:
            return
        data = self.http.take_output()
        if data:
            transport.write(data)
        if self.http.closed and not self.http.has_output() and not transport.is_closing():
            transport.close()
            self._loop.call_later(GRACE_S, self.abort)  # a hung peer never reads the remaining output

    def pause_reading(self, seconds: float) -> None:
        """Read nothing for a while, so that what arrives meanwhile is handled together."""
        if self._transport is not None and self._transport.is_reading():
            self._transport.pause_reading()
            self._loop.call_later(seconds, self._resume_reading)

    def _resume_reading(self) -> None:
        if self._transport is not None:
            self._transport.resume_reading()

    def close(self) -> None:
        self.http.close()

    def abort(self) -> None:
        """Close the connection immediately, without flushing."""
        if self._transport is not None:
            self._transport.abort()

    def abandon(self) -> None:
        """Shut down a connection whose event loop is closed. The descriptor is released with the transport."""
        if self._transport is not None:
            with suppress(OSError, TypeError):  # uvloop has closed it, and does not shut down sockets
                self._transport.get_extra_info("socket").shutdown(socket.SHUT_RDWR)


async def connect(target: Target, tls: TlsOptions | None, limits: Limits) -> Link:
    """Open a connection and wait for the server preface, before any call is sent. Raises OSError.

    So a TLS server that rejects the client certificate after the handshake, or a proxy without a backend, counts as a
    failed connection attempt and not as a call with an unknown outcome.
    """
    if target.path and not hasattr(socket, "AF_UNIX"):
        raise OSError(f"dial unix {target.path}: Python has no unix sockets on this system; use host:port")
    if target.path or target.proxy() is not None:  # a proxy resolves the name itself
        return await _connect_to(target, tls, limits, "")
    addresses = await _addresses(target)
    link, failures = await race([partial(_connect_to, target, tls, limits, each) for each in addresses], Link.abort)
    if link is None:
        raise failures[0]
    return link


async def _addresses(target: Target) -> list[str]:
    try:
        ipaddress.ip_address(target.host)
    except ValueError:
        try:
            return await _resolve(target.lookup_name())
        except UnicodeError:
            raise OSError(f"lookup {target.host}: no such host") from None
    return [target.host]


async def _resolve(host: str) -> list[str]:
    try:
        found = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except RuntimeError:  # the default executor accepts no work after the main thread has returned
        found = await in_thread(socket.getaddrinfo, host, None, 0, socket.SOCK_STREAM)
    return list(dict.fromkeys(str(info[4][0]) for info in found))


async def _connect_to(target: Target, tls: TlsOptions | None, limits: Limits, address: str) -> Link:
    loop = asyncio.get_running_loop()
    scheme = b"https" if target.tls else b"http"
    http = ClientConnection(limits, monotonic_ns, TransportStats(), target.authority, scheme)
    link = Link(http, target, loop)
    context = None
    name = None
    if target.tls:
        options = tls if tls is not None else TlsOptions()
        context = target.tls_context(options)
        name = options.server_name or target.full_host
    if target.dial is not None:
        await loop.create_unix_connection(lambda: link, sock=target.dial(), ssl=context, server_hostname=name)
    elif target.path:
        await loop.create_unix_connection(lambda: link, target.path, ssl=context, server_hostname=name)
    elif (proxy := target.proxy()) is not None:
        open_tunnel = partial(proxy.connect_async, (target.full_host, target.dialled_port()))
        try:
            tunnel = await open_tunnel()
        except RuntimeError:  # see `_resolve`
            tunnel = await open_tunnel(address=(await _resolve(proxy.host))[0])
        await loop.create_connection(lambda: link, sock=tunnel, ssl=context, server_hostname=name)
    else:
        await loop.create_connection(lambda: link, address, target.dialled_port(), ssl=context, server_hostname=name)
    try:
        await link.greeted
    except BaseException:
        link.abort()
        raise
    return link


async def race[Connection](
    attempts: Sequence[Callable[[], Coroutine[Any, Any, Connection]]], close: Callable[[Connection], None]
) -> tuple[Connection | None, list[OSError]]:
    """Return the first connection that succeeds, and the errors of the attempts that failed before it.

    Each attempt starts when the previous one has failed, or has been silent for STAGGER_S. Surplus connections are
    passed to `close`.
    """

    def close_surplus(attempt: asyncio.Task[Connection]) -> None:
        if not attempt.cancelled() and attempt.exception() is None:
            close(attempt.result())

    left = list(reversed(attempts))
    running: set[asyncio.Task[Connection]] = set()
    failures: list[OSError] = []
    winner: Connection | None = None
    try:
        while winner is None and (left or running):
            if left:
                running.add(asyncio.create_task(left.pop()()))
            done, _ = await asyncio.wait(
                running, timeout=STAGGER_S if left else None, return_when=asyncio.FIRST_COMPLETED
            )
            for task in done:
                error = task.exception()
                if error is None:
                    winner = task.result()
                    running.discard(task)
                    break
                running.discard(task)
                if not isinstance(error, OSError):
                    raise error
                failures.append(error)
    finally:
        for task in running:
            task.cancel()
            task.add_done_callback(close_surplus)
        try:
            await asyncio.gather(*running, return_exceptions=True)
        except asyncio.CancelledError:
            if winner is not None:
                close(winner)
            raise
    return winner, failures


class Stream:
    """A call whose messages are awaited one by one. `next` is for one task at a time."""

    def __init__(
        self,
        link: Link,
        path: bytes,
        headers: list[Field],
        long_lived: bool = True,
        max_receive_bytes: int | None = None,
    ) -> None:
        self.ended = False
        self.error: RpcError | None = None
        self.headers = headers
        self.link = link
        self._long_lived = long_lived
        link.lasting += long_lived
        self._messages: deque[bytes] = deque()
        self._waiting = 0  # total size of `_messages`
        self._waiter: asyncio.Future[None] | None = None
        self._sent: asyncio.Event | None = None
        self._call: ClientCall = link.http.call(path, headers, None, self._message, self._end)
        if max_receive_bytes is not None:
            self._call.max_message_bytes = max_receive_bytes

    @property
    def unprocessed(self) -> bool:
        """Whether the server is known not to have processed the call."""
        return self._call.unprocessed

    @property
    def has_message(self) -> bool:
        """Whether `next` would return without waiting."""
        return bool(self._messages)

    @property
    def has_unsent(self) -> bool:
        """Whether a message is still waiting for the server's flow-control window or for the socket."""
        return self._call.queued_bytes() > 0

    def send(self, message: bytes) -> None:
        """Queue a message, unless the stream has ended."""
        self._call.send(message)

    def send_last(self, message: bytes) -> None:
        """Queue the last message and half-close the stream."""
        self._call.send_last(message)

    async def send_off(self, message: bytes) -> None:
        """Send the last message, and wait until it is written or the stream has ended."""
        self._sent = asyncio.Event()
        self._call.on_drain = self._sent.set
        self._call.send(message)
        if not self.ended and self._call.queued_bytes():
            await self._sent.wait()
        self._call.half_close()

    def cancel(self) -> None:
        self._call.cancel()

    async def next(self) -> bytes | None:
        """Return the next message, or None if the stream ended with OK. Raises RpcError otherwise."""
        while not self._messages:
            if self.ended:
                if self.error is not None:
                    raise self.error.with_traceback(None)  # a shared error would accumulate tracebacks
                return None
            self._waiter = asyncio.get_running_loop().create_future()
            try:
                await self._waiter
            finally:
                self._waiter = None
        message = self._messages.popleft()
        self._waiting -= len(message)
        if self._call.window_withheld and len(self._messages) < QUEUE_HIGH // 2 and self._waiting < QUEUE_BYTES:
            self._call.window_withheld = False
            self.link.http.grant(self._call)
        return message

    def _message(self, message: bytes) -> None:
        self._messages.append(message)
        self._waiting += len(message)
        if len(self._messages) >= QUEUE_HIGH or self._waiting >= QUEUE_BYTES:
            self._call.window_withheld = True
        self._wake()

    def _end(self, error: RpcError | None, _: list[Field]) -> None:
        self.ended = True
        self.error = error
        self.link.lasting -= self._long_lived
        if self._sent is not None:
            self._sent.set()
        self._wake()

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)


async def one_answer(
    link: Link, path: bytes, headers: list[Field], request: bytes, timeout_s: float | None, pieces: bool = False
) -> bytes:
    """Make a unary call, whose response may come in `pieces`. Raises Unprocessed if a retry is safe, else RpcError."""
    if timeout_s is not None:
        headers = [*headers, (b"grpc-timeout", grpc.format_timeout(int(timeout_s * 1e9)))]
    stream = Stream(link, path, headers, False)
    stream.send_last(request)
    try:
        async with asyncio.timeout(timeout_s):
            parts: list[bytes] = []
            while (pieces or len(parts) < 2) and (part := await stream.next()) is not None:
                parts.append(part)
            if pieces or len(parts) == 1:
                link.silence.responded(local=True)
                return b"".join(parts)
    except TimeoutError:
        raise grpc.DEADLINE.with_traceback(None) from None
    except RpcError as error:
        if stream.unprocessed:
            raise Unprocessed(error) from None
        raise
    finally:
        stream.cancel()
    raise grpc.TRUNCATED.with_traceback(None)
