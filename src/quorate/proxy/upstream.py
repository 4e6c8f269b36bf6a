"""Calls to the cluster behind the gRPC proxy, as raw messages, over one connection that moves when it fails.

Of a client's metadata, what says who asks and what it needs is passed on. A call that no endpoint can take within
`CONNECT_S` fails with Unavailable; reads, and what was certainly not processed, are tried again elsewhere. A member
that leaves all its calls unanswered, or all that it cannot answer alone, is left when one of them is given up.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final

from quorate import errors
from quorate.client.channel import GIVES_UP, Channel
from quorate.client.errors import EtcdError, Unprocessed
from quorate.client.link import Link, Stream
from quorate.client.policy import backoff_s, may_retry
from quorate.errors import RpcError
from quorate.interfaces import Log
from quorate.wire import grpc
from quorate.wire.client import ClientCall
from quorate.wire.headers import Field
from quorate.wire.rpc import ServerCall, StreamHandler, UnaryHandler

Work = Callable[[ServerCall, bytes], Coroutine[object, object, bytes]]

CONNECT_S: Final = 5.0
ENDPOINT_S: Final = 1.5
"""How long one endpoint may take to answer a connection, so that there is time for others."""

SILENT_S: Final = 1.0
"""Who is asked and answers nothing for so long may hang."""

WAITING_BYTES: Final = 256 << 20
"""With requests of more bytes under way, others are refused."""

UNREAD_BYTES: Final = 1 << 20
"""A client that has left more unread is sent nothing further on that stream."""

REPEATED_BYTES: Final = 4 << 10
"""Longer requests for streams are not kept to be sent again."""

ATTEMPTS: Final = 10
PASSED_ON: Final = (b"token", b"authorization", b"hasleader", b"client-api-version")
BROKEN: Final = RpcError(errors.INTERNAL, "internal error")
UNREACHABLE: Final = RpcError(errors.UNAVAILABLE, "proxy: none of the endpoints can be reached")


def once(error: RpcError) -> RpcError:
    """Return an error to raise; one that is raised again and again would keep the frames of every time."""
    return error.with_traceback(None)


def fields_of(call: ServerCall) -> list[Field]:
    """Return the metadata of a call that the cluster gets too."""
    found = [(name, call.metadata(name)) for name in PASSED_ON]
    return [(name, value) for name, value in found if value is not None]


def token_of(call: ServerCall) -> bytes:
    return call.metadata(b"token") or call.metadata(b"authorization") or b""


def _same(message: bytes) -> bytes:
    return message


class Reader:
    """A client to whom a stream of messages goes, as fast as it reads them."""

    def __init__(self, call: ServerCall) -> None:
        self.call = call
        self._drained = asyncio.Event()
        call.on_drain = self._drained.set

    def is_full(self) -> bool:
        return self.call.queued_bytes() > UNREAD_BYTES

    async def room(self) -> None:
        """Wait until the client may be sent more."""
        while self.is_full():
            self._drained.clear()
            await self._drained.wait()


class Upstream:
    """The cluster. All methods are for the loop that runs."""

    def __init__(self, channel: Channel, max_send_bytes: int, log: Log) -> None:
        self.channel = channel
        self.log = log
        self._max_send_bytes = max_send_bytes
        self._waiting_bytes = 0
        self._silent_since_s = {True: 0.0, False: 0.0}
        """When the first call was made that has had no answer since, 0: there was one. By whether a member that has
        lost the others can answer; one that answers what needs them does both."""
        self._tasks: set[asyncio.Task[None]] = set()

    def spawn(self, work: Coroutine[object, object, None]) -> asyncio.Task[None]:
        """Run a task; one that fails says so in the log."""
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._done)
        return task

    def _done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self.log.error("grpcproxy/proxy.go", "a task of the proxy has failed", error=repr(error))

    def answer(self, call: ServerCall, work: Callable[[], Coroutine[object, object, None]]) -> None:
        """Do the work that answers a call. It is given up with the call, which fails with it."""

        async def run(work: Callable[[], Coroutine[object, object, None]]) -> None:
            try:
                working = work()
                del work  # it has the request, which may be long, and the answer may take for ever
                await working
            except RpcError as error:
                call.fail(error)
            except Exception:
                call.fail(BROKEN)
                raise

        def end() -> None:
            task.cancel()

        task = self.spawn(run(work))
        call.on_end = end

    def serve(self, work: Work) -> UnaryHandler:
        """Return a handler that answers with what comes of the work."""

        async def complete(call: ServerCall, raw: bytes) -> None:
            call.complete(await work(call, raw))

        return lambda call, raw: self.answer(call, partial(complete, call, raw))

    async def link(self, lasts: bool = False) -> Link:
        """Return a connection, for a stream that `lasts` or for calls. Raises RpcError when there is none in time."""
        present = self.channel.present(lasts)
        if present is not None:
            return present
        try:
            async with asyncio.timeout(CONNECT_S):
                return await self.channel.link(lasts)
        except TimeoutError:
            raise once(UNREACHABLE) from None
        except EtcdError as error:
            raise RpcError(error.code, error.text) from None

    async def unary(self, path: bytes, fields: list[Field], request: bytes, read: bool, alone: bool = False) -> bytes:
        """Make a call and return its answer. Raises RpcError. `alone`: a member that lost the others can answer."""
        with self.under_way(len(request)):
            return await self._unary(path, fields, request, read, alone)

    @contextmanager
    def under_way(self, size: int) -> Iterator[None]:
        """Count a request's bytes. Raises RpcError when it is too long, or when there are too many."""
        if 0 < self._max_send_bytes < size:
            text = f"trying to send message larger than max ({size} vs. {self._max_send_bytes})"
            raise RpcError(errors.RESOURCE_EXHAUSTED, text)
        if self._waiting_bytes + size > WAITING_BYTES:
            raise once(errors.TOO_MANY_REQUESTS)
        self._waiting_bytes += size
        try:
            yield
        finally:
            self._waiting_bytes -= size

    async def _unary(self, path: bytes, fields: list[Field], request: bytes, read: bool, alone: bool) -> bytes:
        attempt = 0
        while True:
            link = await self.link()
            try:
                return await self._ask(link, path, fields, request, alone)
            except Unprocessed as refused:
                error, again = refused.error, True
            except RpcError as failed:
                error, again = failed, may_retry(failed, read) or self.channel.strayed(failed, link)
            attempt += 1
            if not again or attempt >= ATTEMPTS:
                raise once(error)
            self.leave(link)
            if attempt > 1:
                await asyncio.sleep(backoff_s(attempt - 2))

    async def _ask(self, link: Link, path: bytes, fields: list[Field], request: bytes, alone: bool) -> bytes:
        """Make a call on a connection, and leave that if it is silent when the call is given up, here or there."""
        loop = asyncio.get_running_loop()
        self._silent_since_s[alone] = self._silent_since_s[alone] or loop.time()
        try:
            answer = await _Answer(link, path, fields, request).wait()
        except BaseException as error:
            if isinstance(error, RpcError) and error.code not in GIVES_UP:
                self._answered(alone)
            elif (since_s := self._silent_since_s[alone]) and loop.time() - since_s >= SILENT_S:
                self.leave(link)
            raise
        self._answered(alone)
        return answer

    def _answered(self, alone: bool) -> None:
        self._silent_since_s[True] = 0.0
        if not alone:
            self._silent_since_s[False] = 0.0

    def leave(self, link: Link) -> None:
        """Take another endpoint for what comes next."""
        self._answered(False)
        self.channel.leave(link)

    async def keep_stream(
        self,
        path: bytes,
        fields: list[Field],
        goes_on: Callable[[RpcError], bool],
        begin: Callable[[Stream], None],
        received: Callable[[bytes], Coroutine[object, object, None]],
    ) -> RpcError:
        """Have a stream for as long as the task runs, a new one where one breaks and `goes_on`; else return the error.

        Another endpoint is taken then: a member without its cluster may refuse what others take.
        """
        attempt = 0
        stream: Stream | None = None
        try:
            while True:
                link: Link | None = None
                try:
                    link = await self.link(True)
                    stream = Stream(link, path, fields)
                    begin(stream)
                    while (raw := await stream.next()) is not None:
                        attempt = 0
                        await received(raw)
                except RpcError as error:
                    strayed = link is not None and self.channel.strayed(error, link)
                    if not strayed and not goes_on(error):
                        return error
                    if link is not None:
                        self.leave(link)
                attempt += 1
                await asyncio.sleep(backoff_s(attempt))
        finally:
            if stream is not None:
                stream.cancel()

    # Methods that are passed on as they are

    def forward(self, path: bytes, read: bool) -> UnaryHandler:
        """Return a handler that has the cluster answer."""
        return self.serve(lambda call, raw: self.unary(path, fields_of(call), raw, read, read))

    def forward_stream(
        self, path: bytes, enter: Callable[[bytes], bytes] = _same, leave: Callable[[bytes], bytes] = _same
    ) -> StreamHandler:
        """Return a handler of a method that answers one request with a stream of messages.

        `enter` changes the request on its way, `leave` each answer. Both may raise RpcError.
        """

        def handle(call: ServerCall) -> None:
            call.on_message = lambda raw: self.answer(call, lambda: _carry(self, path, call, enter(raw), leave))

        return handle


class _Answer:
    """One unary call to the cluster, which lasts as long as somebody waits for it."""

    def __init__(self, link: Link, path: bytes, fields: list[Field], request: bytes) -> None:
        self._message: bytes | None = None
        self._future: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self._call: ClientCall | None = None
        call = link.http.call(path, fields, None, self._received, self._ended)
        if not call.ended:
            self._call = call
            call.send(request)
            call.half_close()

    async def wait(self) -> bytes:
        """Return the answer. Raises Unprocessed when the call may be repeated anyhow, else RpcError."""
        try:
            return await self._future
        except RpcError as error:
            if self._call is None or self._call.unprocessed:
                raise Unprocessed(error) from None
            raise
        except asyncio.CancelledError:
            if self._call is not None:
                self._call.cancel()
            raise

    def _received(self, message: bytes) -> None:
        self._message = message

    def _ended(self, error: RpcError | None, _: list[Field]) -> None:
        if self._future.done():
            return
        if error is None and self._message is not None:
            self._future.set_result(self._message)
        else:
            self._future.set_exception(once(error if error is not None else grpc.TRUNCATED))


async def _carry(
    upstream: Upstream, path: bytes, call: ServerCall, request: bytes, leave: Callable[[bytes], bytes]
) -> None:
    """Pass on a request, and the messages that answer it as fast as the client reads them."""
    client = Reader(call)
    for left in reversed(range(ATTEMPTS)):
        link = await upstream.link(True)
        stream = Stream(link, path, fields_of(call))
        try:
            with upstream.under_way(len(request)):
                await stream.send_off(request)
            if len(request) > REPEATED_BYTES:
                request = b""
            while (message := await stream.next()) is not None:
                call.send(leave(message))
                await client.room()
            break
        except RpcError as error:
            if not (left and request and (stream.unprocessed or upstream.channel.strayed(error, link))):
                raise
            upstream.leave(link)
        finally:
            stream.cancel()
    call.finish()
