"""The gRPC proxy's calls to the cluster: raw messages over one shared connection, with failover.

A client's credentials, leader requirement and API version are forwarded as metadata. A call fails with Unavailable if
no endpoint is reachable within `CONNECT_S`. Retries follow `quorate.client.policy`. When a call is canceled or fails,
the proxy also fails over if the member has been silent for `SILENT_S`. For a call that needs quorum, only responses
that needed quorum count.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final

from quorate import errors
from quorate.client.channel import REQUIRE_LEADER, Channel
from quorate.client.errors import EtcdError, Unprocessed
from quorate.client.link import Link, Stream, one_answer
from quorate.client.policy import FAIL_OVER, NO_RESPONSE, Retry, Silence, backoff_s
from quorate.errors import RpcError
from quorate.interfaces import Log
from quorate.wire.headers import TIMEOUT, Field
from quorate.wire.rpc import ServerCall, StreamHandler, UnaryHandler

Work = Callable[[ServerCall, bytes], Coroutine[object, object, bytes]]

_CALLER: Final = "etcdmain/grpc_proxy.go"
CONNECT_S: Final = 5.0
ENDPOINT_S: Final = 1.5
"""The connection timeout for one endpoint. It is short, to leave time for the others."""

SILENT_S: Final = 1.0
"""A member that has pending calls and responds to none for this long may be hung."""

WAITING_BYTES: Final = 256 << 20
"""The limit on the total size of requests in flight. Further requests are rejected."""

UNREAD_BYTES: Final = 1 << 20
"""When a client has more unread bytes on a stream, the proxy stops sending on it."""

RETRY_MAX_BYTES: Final = 4 << 10
"""Larger requests of streaming calls are not kept for a retry."""

ELECTION_S: Final = 3.0
"""After a stream broke, one that requires a leader waits this long for an election, as it would on a member."""

OUTAGE_S: Final = 30.0
"""A stream that requires a leader ends if no member has accepted it for this long. A plain restart takes less."""

SEARCH_S: Final = 1.0
_LEADERLESS: Final = (errors.NO_LEADER.text, errors.NOT_READY.text, errors.NOT_READY_GO.text)

ATTEMPTS: Final = 10
FORWARDED_METADATA: Final = (b"token", b"authorization", b"hasleader", b"client-api-version")
BROKEN: Final = RpcError(errors.INTERNAL, "internal error")
CLOSED: Final = RpcError(errors.UNAVAILABLE, "proxy: the member closed the stream")
UNREACHABLE: Final = errors.NOT_READY_GO
"""Clients retry even a write after this error, and so wait for a member as they would without the proxy."""


def once(error: RpcError) -> RpcError:
    """Clear the traceback of a shared error, which would otherwise grow with every raise."""
    return error.with_traceback(None)


def fields_of(call: ServerCall) -> list[Field]:
    """Return the metadata of a call that is forwarded to the cluster."""
    found = [(name, call.metadata(name)) for name in FORWARDED_METADATA]
    return [(name, value) for name, value in found if value is not None]


def unary_fields_of(call: ServerCall) -> list[Field]:
    """Like `fields_of`, with the call's timeout, which limits how long a member lets a write wait for admission."""
    timeout = call.metadata(TIMEOUT)
    return fields_of(call) if timeout is None else [*fields_of(call), (TIMEOUT, timeout)]


def requires_leader(fields: list[Field]) -> bool:
    return REQUIRE_LEADER[0] in fields


def token_of(call: ServerCall) -> bytes:
    return call.metadata(b"token") or call.metadata(b"authorization") or b""


def _same(message: bytes) -> bytes:
    return message


class Reader:
    """The client of a streaming call, with backpressure."""

    def __init__(self, call: ServerCall) -> None:
        self.call = call
        self._drained = asyncio.Event()
        call.on_drain = self._drained.set

    def is_full(self) -> bool:
        return self.call.queued_bytes() > UNREAD_BYTES

    async def wait_writable(self) -> None:
        """Wait until the client has read enough to be sent more."""
        while self.is_full():
            self._drained.clear()
            await self._drained.wait()


class Outage:
    """The failures of a stream since it last worked."""

    def __init__(self, first: RpcError, now_s: float) -> None:
        self.failures = 0
        self._began_s = now_s
        # If the first error is "no leader", the member has already waited for an election.
        self._election_s = 0.0 if first.text == errors.NO_LEADER.text else ELECTION_S

    def is_final(self, error: RpcError, now_s: float, endpoints: int) -> bool:
        """Tell whether a stream that requires a leader must end with `error`, its latest failure."""
        if self.failures < endpoints:
            return False
        return now_s - self._began_s >= (self._election_s if error.text == errors.NO_LEADER.text else OUTAGE_S)


class Upstream:
    """The cluster behind the proxy. All methods must be called on the running loop."""

    def __init__(self, channel: Channel, max_send_bytes: int, log: Log) -> None:
        self.channel = channel
        self.log = log
        self._max_send_bytes = max_send_bytes
        self._waiting_bytes = 0
        self._silence = Silence()
        self._searches_s: list[float] = []  # when members without a leader were left
        self._endpoint: str | None = None  # the last one that was logged
        self._tasks: set[asyncio.Task[None]] = set()

    def spawn(self, work: Coroutine[object, object, None]) -> asyncio.Task[None]:
        """Start a task, and log it if it fails."""
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._done)
        return task

    def _done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self.log.error(_CALLER, "gRPC proxy task failed unexpectedly", error=repr(error))

    def answer(self, call: ServerCall, work: Callable[[], Coroutine[object, object, None]]) -> asyncio.Task[None]:
        """Serve a call in a task. Canceling the call cancels the task, and an error in the task fails the call."""

        async def run(work: Callable[[], Coroutine[object, object, None]]) -> None:
            try:
                working = work()
                del work  # it holds the request, which may be large, and the call may wait indefinitely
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
        return task

    def serve(self, work: Work) -> UnaryHandler:
        """Return a unary handler that responds with the result of `work`."""

        async def complete(call: ServerCall, raw: bytes) -> None:
            call.complete(await work(call, raw))

        def handle(call: ServerCall, raw: bytes) -> None:
            self.answer(call, partial(complete, call, raw))

        return handle

    async def link(self, long_lived: bool = False) -> Link:
        """Return a connection, with `long_lived` for a long-lived stream. Raises RpcError after CONNECT_S."""
        present = self.channel.present(long_lived)
        if present is not None:
            return present
        try:
            async with asyncio.timeout(CONNECT_S):
                link = await self.channel.link(long_lived)
        except TimeoutError:
            self._log_connection("")
            raise once(UNREACHABLE) from None
        except EtcdError as error:
            raise RpcError(error.code, error.text) from None
        self._log_connection(link.target.name)
        return link

    def _log_connection(self, endpoint: str) -> None:
        """Log a change of the endpoint in use. "" means that none is reachable."""
        if endpoint != self._endpoint:
            self._endpoint = endpoint
            if endpoint:
                self.log.info(_CALLER, "connected to endpoint", endpoint=endpoint)
            else:
                self.log.warn(_CALLER, "no endpoint is reachable", error=self.channel.unreachable().text)

    async def unary(self, path: bytes, fields: list[Field], request: bytes, read: bool, local: bool = False) -> bytes:
        """Make a call and return its response. Raises RpcError. `local`: a member can serve it without quorum."""
        with self.in_flight(len(request)):
            return await self._unary(path, fields, request, read, local)

    @contextmanager
    def in_flight(self, size: int) -> Iterator[None]:
        """Count a request as in flight. Raises RpcError if it is too large, or if the total would be."""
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

    async def _unary(self, path: bytes, fields: list[Field], request: bytes, read: bool, local: bool) -> bytes:
        retry = Retry(self.channel.picker, read)
        while True:
            link = await self.link()
            try:
                return await self._ask(link, path, fields, request, local)
            except (Unprocessed, RpcError) as failure:
                error, step = retry.decide(failure, link.target)
            attempts = len(self.channel.targets) if error.text == errors.NO_LEADER.text else ATTEMPTS
            if step != FAIL_OVER or retry.failures >= attempts:
                raise once(error)
            self._fail_over(link, error)
            if retry.failures > 1:
                await asyncio.sleep(backoff_s(retry.failures - 2))

    async def _ask(self, link: Link, path: bytes, fields: list[Field], request: bytes, local: bool) -> bytes:
        """Make one attempt. If it is canceled or fails while the member is silent, fail over."""
        loop = asyncio.get_running_loop()
        self._silence.sent(local, loop.time())
        try:
            answer = await one_answer(link, path, fields, request, None)
        except BaseException as error:
            if isinstance(error, RpcError) and error.code not in NO_RESPONSE:
                self._silence.responded(local)
            elif self._silence.since(local, loop.time() - SILENT_S):
                self.leave(link)
            raise
        self._silence.responded(local)
        return answer

    def leave(self, link: Link) -> None:
        """Fail over from `link` to the next endpoint."""
        self._silence = Silence()
        self.channel.leave(link)

    def _fail_over(self, link: Link, error: RpcError) -> None:
        """Leave a link after an error. While no member has a leader, each is dialed only once in SEARCH_S."""
        if error.text in _LEADERLESS and link is self.channel.present():
            now_s = asyncio.get_running_loop().time()
            self._searches_s = [each for each in self._searches_s if each > now_s - SEARCH_S]
            if len(self._searches_s) >= len(self.channel.targets):
                return
            self._searches_s.append(now_s)
        self.leave(link)

    async def keep_stream(
        self,
        path: bytes,
        fields: list[Field],
        can_resume: Callable[[RpcError], bool],
        begin: Callable[[Stream], None],
        received: Callable[[bytes], Coroutine[object, object, None]],
    ) -> RpcError:
        """Keep a stream open until the task is canceled, or return the error with which its clients' streams end.

        `begin` gets each new stream. If `can_resume` accepts an error, the stream is reopened on the next endpoint,
        because a partitioned member may reject what others accept.
        """
        clock = asyncio.get_running_loop().time
        outage: Outage | None = None
        while True:
            stream: Stream | None = None
            opened_s = 0.0
            try:
                stream = Stream(await self.link(True), path, fields)
                opened_s = clock()
                begin(stream)
                while (raw := await stream.next()) is not None:
                    outage = None
                    await received(raw)
                error = CLOSED
            except RpcError as failure:
                error = failure
            finally:
                if stream is not None:
                    stream.cancel()
            if outage is None or (stream is not None and clock() - opened_s > CONNECT_S):  # an idle stream worked too
                outage = Outage(error, clock())
            outage.failures += 1
            by_learner = stream is not None and self.channel.picker.learner_refused(error, stream.link.target)
            if not by_learner and not can_resume(error):
                return error
            if requires_leader(fields) and outage.is_final(error, clock(), len(self.channel.targets)):
                return error
            # A lock-out ends one stream with STOPPED, and must not move all clients. A real stop also sends GOAWAY.
            if stream is not None and (error.text != errors.STOPPED.text or outage.failures > 1):
                self._fail_over(stream.link, error)
            await asyncio.sleep(backoff_s(outage.failures))

    # Methods that are forwarded unchanged

    def forward(self, path: bytes, read: bool) -> UnaryHandler:
        """Return a unary handler that forwards the call to the cluster."""
        return self.serve(lambda call, raw: self.unary(path, unary_fields_of(call), raw, read, read))

    def forward_stream(
        self, path: bytes, enter: Callable[[bytes], bytes] = _same, leave: Callable[[bytes], bytes] = _same
    ) -> StreamHandler:
        """Return a handler that forwards a server-streaming call.

        `enter` transforms the request, and `leave` transforms each response. Both may raise RpcError.
        """

        def relay(call: ServerCall, raw: bytes) -> None:
            self.answer(call, lambda: _relay(self, path, call, enter(raw), leave))

        def handle(call: ServerCall) -> None:
            call.on_message = partial(relay, call)

        return handle


async def _relay(
    upstream: Upstream, path: bytes, call: ServerCall, request: bytes, leave: Callable[[bytes], bytes]
) -> None:
    """Forward a request, and relay its responses as fast as the client reads them."""
    client = Reader(call)
    for left in reversed(range(ATTEMPTS)):
        link = await upstream.link(True)
        stream = Stream(link, path, fields_of(call))
        try:
            with upstream.in_flight(len(request)):
                await stream.send_off(request)
            if len(request) > RETRY_MAX_BYTES:
                request = b""
            while (message := await stream.next()) is not None:
                call.send(leave(message))
                await client.wait_writable()
            break
        except RpcError as error:
            safe = stream.unprocessed or upstream.channel.picker.learner_refused(error, link.target)
            if not (left and request and safe):
                raise
            upstream.leave(link)
        finally:
            stream.cancel()
    call.finish()
