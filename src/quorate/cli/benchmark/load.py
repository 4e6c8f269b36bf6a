"""Closed-loop load: each client has one request in flight, and sends the next when the response arrives.

Requests go directly to the sans-IO connections, without a task or future each. All requests that are sent while one
chunk of socket input is processed go out in one write.
"""

import asyncio
from collections.abc import Callable, Iterator
from time import perf_counter

from quorate.cli.benchmark.context import Context
from quorate.cli.benchmark.pool import Conn
from quorate.cli.benchmark.report import LatencyReport
from quorate.cli.framework.terminal import Bar
from quorate.cli.shared.formats import public_text
from quorate.errors import RpcError
from quorate.wire.headers import Field


class Rate:
    """A rate limiter that allows bursts of up to `burst`. A rate of 0 means no limit."""

    def __init__(self, per_second: float, burst: int = 1) -> None:
        self._interval = 1.0 / per_second if per_second > 0 else 0.0
        self._slack = self._interval * (burst - 1)
        self._next = 0.0
        self.limited = per_second > 0

    def wait_s(self) -> float:
        """Reserve the next slot, and return the seconds until it is due."""
        if not self.limited:
            return 0.0
        now = perf_counter()
        self._next = max(self._next, now - self._slack)
        wait = self._next - now
        self._next += self._interval
        return max(wait, 0.0)

    async def wait(self) -> None:
        if (wait := self.wait_s()) > 0:
            await asyncio.sleep(wait)


class Call:
    """A request, and the report that counts it. In a paginated range, `revision` is that of the first page."""

    __slots__ = ("data", "path", "report", "revision")

    def __init__(self, path: bytes, data: bytes, report: LatencyReport, revision: int = 0) -> None:
        self.path = path
        self.data = data
        self.report = report
        self.revision = revision


Follow = Callable[[Call, bytes], Call | None]
"""Takes a call and its response. Returns the next call of the same operation, or None if the operation is complete."""


class Client:
    """A client that takes calls from the shared iterator until it is exhausted."""

    def __init__(self, run: Run, conn: Conn) -> None:
        self._run = run
        self._conn = conn
        self._call: Call | None = None
        self._began = 0.0
        self._answer = b""
        self._on_message = self._message
        self._on_end = self._end

    def next(self) -> None:
        """Start the next call, as soon as the rate limit allows."""
        run = self._run
        self._call = next(run.calls, None)
        if self._call is None:
            run.client_done()
        elif run.rate.limited and (wait := run.rate.wait_s()) > 0:
            run.loop.call_later(wait, self._begin)
        else:
            self._begin()

    def _begin(self) -> None:
        self._began = perf_counter()
        self._send()

    def _send(self) -> None:
        slot = next(self._conn)
        http = slot.link.http
        if http.closed or http.draining:
            slot.wait(self._send)
            return
        call = self._call
        assert call is not None
        run = self._run
        http.call(call.path, run.headers, None, self._on_message, self._on_end, run.timeout_ns).send_last(call.data)

    def _message(self, message: bytes) -> None:
        self._answer = message

    def _end(self, error: RpcError | None, _: list[Field]) -> None:
        call = self._call
        assert call is not None
        run = self._run
        if error is not None:
            call.report.fail(public_text(error))
        else:
            if run.follow is not None:
                again = run.follow(call, self._answer)
                if again is not None:
                    self._call = again
                    self._send()
                    return
            call.report.add(self._began, perf_counter())
        if run.progress.shown:
            run.progress.add()
        self.next()


class Run:
    """One run of closed loops over a pool."""

    def __init__(
        self, context: Context, calls: Iterator[Call], total: int, follow: Follow | None = None, rate: int = 0
    ) -> None:
        self.loop = asyncio.get_running_loop()
        self.calls = calls
        self.rate = Rate(rate)
        self.follow = follow
        self.headers = context.pool.headers
        self.timeout_ns = context.pool.timeout_ns
        self.progress = Bar(total)
        self._pool = context.pool
        self._left = context.clients
        self._over: asyncio.Future[None] = self.loop.create_future()

    async def go(self) -> None:
        for number in range(self._left):
            Client(self, self._pool.conn(number)).next()
        await self._over
        self.progress.finish()

    def client_done(self) -> None:
        """Record that a client has finished."""
        self._left -= 1
        if self._left == 0 and not self._over.done():
            self._over.set_result(None)
