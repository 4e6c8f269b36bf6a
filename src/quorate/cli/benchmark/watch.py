"""The benchmarks with many watchers on few streams: watch, watch-get and watch-latency.

Events are counted when they are decoded. As in etcd's client, a watcher counts as created when the server confirms it.
"""

import asyncio
import itertools
import random
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from typing import Any

from quorate.cli.benchmark.context import Context, RefusedError, numbered_key
from quorate.cli.benchmark.load import Call, Rate, Run
from quorate.cli.benchmark.pool import Pool
from quorate.cli.benchmark.report import LatencyReport
from quorate.cli.framework.terminal import Bar
from quorate.cli.shared.formats import public_text
from quorate.client import methods
from quorate.client.link import Stream
from quorate.errors import RpcError
from quorate.proto import rpc_pb2 as pb

STREAMS_PER_CONNECTION = 100


class WatchStream:
    """One watch stream. `on_events(stream, watch_id, count)` is called for each response with events."""

    def __init__(self, stream: Stream, on_events: Callable[[WatchStream, int, int], None]) -> None:
        self.on_events = on_events
        self._stream = stream
        self._created: asyncio.Queue[None] = asyncio.Queue()
        self.task = asyncio.get_running_loop().create_task(self._read())

    def create(self, key: bytes, start_revision: int = 0, prev_kv: bool = False) -> None:
        request = pb.WatchCreateRequest(key=key, start_revision=start_revision, prev_kv=prev_kv)
        self._stream.send(pb.WatchRequest(create_request=request).SerializeToString())

    async def created(self) -> None:
        """Wait until the server confirms one more watcher."""
        await self._created.get()

    async def _read(self) -> None:
        while (data := await self._stream.next()) is not None:
            response = methods.WATCH.decode(data)
            if response.canceled:
                raise RefusedError(f"watch canceled: {response.cancel_reason}")
            if response.created:
                self._created.put_nowait(None)
            elif response.events:
                self.on_events(self, response.watch_id, len(response.events))
        raise RefusedError("the server closed a watch stream")

    def close(self) -> None:
        self.task.cancel()
        self._stream.cancel()


class Expected:
    """Counts received events. The future `over` completes when `total` have arrived."""

    def __init__(self, total: int) -> None:
        self.over: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.progress = Bar(total)
        self._total = total
        self.add(0)

    def add(self, count: int) -> None:
        self.progress.add(count)
        if self.progress.done >= self._total and not self.over.done():
            self.over.set_result(None)


@asynccontextmanager
async def _open(
    context: Context, count: int, on_events: Callable[[WatchStream, int, int], None]
) -> AsyncIterator[list[WatchStream]]:
    pool = context.pool
    # Client i uses connection i, and streams are assigned to clients round-robin.
    conns = [pool.conn(number % context.clients) for number in range(count)]
    streams = [WatchStream(await pool.stream(conn, methods.WATCH.path), on_events) for conn in conns]
    try:
        yield streams
    finally:
        for stream in streams:
            stream.close()
        await asyncio.gather(*[stream.task for stream in streams], return_exceptions=True)


async def _during(streams: list[WatchStream], *work: Awaitable[None]) -> None:
    """Wait for all the work. Raises the first error of the work or of a stream."""
    working = asyncio.gather(*work)
    ended: set[asyncio.Future[Any]] = {working, *[stream.task for stream in streams]}
    try:
        done, _ = await asyncio.wait(ended, return_when=asyncio.FIRST_COMPLETED)
        for each in done:
            each.result()
    finally:
        working.cancel()
        await asyncio.gather(working, return_exceptions=True)


async def watch(context: Context) -> None:
    """Create watchers, then write to the watched keys and count the events."""
    space = context.check_key_space()
    total_streams, each = context.number("streams"), context.number("watch-per-stream")
    conns = min(context.clients, len(context.pool.conns))
    wanted = 1 + total_streams // STREAMS_PER_CONNECTION
    if conns < wanted:
        context.warn(f"warning: grpc limits 100 streams per client connection, have {conns} but need {wanted}")
    size, sequential = context.number("key-size"), context.on("sequential-keys")
    numbers = range(context.number("watched-key-total"))
    keys = [numbered_key(number % space if sequential else random.randrange(space), size) for number in numbers]
    if not keys:
        raise RefusedError("expected positive --watched-key-total, got (0)")

    made = context.report("watch-make")
    progress = Bar(total_streams * each)
    watchers = dict.fromkeys(keys, 0)
    next_keys = itertools.cycle(keys)

    async def create(stream: WatchStream) -> None:
        for _ in range(each):
            key = next(next_keys)
            began = time.perf_counter()
            stream.create(key)
            await stream.created()
            made.add(began, time.perf_counter())
            watchers[key] += 1
            progress.add()

    async with _open(context, total_streams, lambda *_: None) as streams:
        await _during(streams, *[create(stream) for stream in streams])
        progress.finish()
        context.print(f"Watch creation summary:\n{context.finished(made)}")

        total, report = context.number("put-total"), context.report("watch-put")
        expected = Expected(sum(watchers[keys[number % len(keys)]] for number in range(total)))

        def on_events(_: WatchStream, __: int, count: int) -> None:
            began = time.perf_counter()
            for _each in range(count):
                report.add(began, time.perf_counter())
            expected.add(count)

        for stream in streams:
            stream.on_events = on_events
        await _during(streams, _put(context, keys, total), expected.over)
    expected.progress.finish()
    context.print(f"Watch events received summary:\n{context.finished(report)}")


async def _put(context: Context, keys: list[bytes], total: int) -> None:
    report = context.report("put")

    def calls() -> Iterator[Call]:
        for number in range(total):
            request = pb.PutRequest(key=keys[number % len(keys)], value=b"data")
            yield Call(methods.PUT.path, request.SerializeToString(), report)

    await Run(context, calls(), 0, rate=context.number("put-rate")).go()
    for text in report.errors:
        raise RefusedError(f"put failed: {text}")


async def watch_get(context: Context) -> None:
    """Read while many watchers catch up with history."""
    pool, count, events = context.pool, context.number("watchers"), context.number("events")
    revision = 0
    for number in range(events):
        answer = await pool.ask(pool.conn(0), methods.PUT, pb.PutRequest(key=b"watchkey", value=b"%d" % number))
        revision = revision or answer.header.revision
    expected = Expected(count * events)

    async with _open(context, context.number("streams"), lambda _, __, number: expected.add(number)) as streams:
        await pool.open(1)  # the reader has a connection of its own
        report = context.report()
        for number in range(count):
            streams[number % len(streams)].create(b"watchkey", revision)
        await _during(streams, _read_until(expected, pool, report))
    expected.progress.finish()
    context.print(f"Get during watch summary:\n{context.finished(report)}")


async def _read_until(expected: Expected, pool: Pool, report: LatencyReport) -> None:
    request = pb.RangeRequest(key=b"abc", serializable=True)
    while not expected.over.done():
        began = time.perf_counter()
        try:
            await pool.ask(pool.conns[-1], methods.RANGE, request)
        except RpcError as error:
            report.fail(public_text(error))
        else:
            report.add(began, time.perf_counter())


async def watch_latency(context: Context) -> None:
    """Measure the time from a put's response to its event at each watcher."""
    pool, total = context.pool, context.number("put-total")
    key, value = random.randbytes(context.number("key-size")), random.randbytes(context.number("val-size"))
    each, count = context.number("watchers-per-stream"), context.number("streams")
    times: defaultdict[tuple[WatchStream, int], list[float]] = defaultdict(list)
    expected = Expected(total * each * count)

    def on_events(stream: WatchStream, watcher: int, events: int) -> None:
        times[stream, watcher] += [time.perf_counter()] * events
        expected.add(events)

    ends: list[float] = []

    async def write() -> None:
        rate = Rate(context.number("put-rate"), context.number("put-rate"))
        for _ in range(total):
            await rate.wait()
            began = time.perf_counter()
            try:
                await pool.ask(pool.conns[-1], methods.PUT, pb.PutRequest(key=key, value=value))
            except RpcError as error:
                raise RefusedError(f"Failed to Put for watch latency benchmark: {error.text}") from None
            ends.append(time.perf_counter())
            puts.add(began, ends[-1])

    async with _open(context, count, on_events) as streams:
        for stream in streams:
            for _ in range(each):
                stream.create(key, prev_kv=context.on("prevkv"))
                await stream.created()
        await pool.open(1)  # the writer has a connection of its own
        puts, watches = context.report("watch-latency-put"), context.report("watch-latency-watch")
        await _during(streams, write(), expected.over)
    expected.progress.finish()
    context.print(f"\nPut summary:\n{context.finished(puts)}")
    for seen in times.values():
        for end, event in zip(ends, seen, strict=True):
            watches.add(min(end, event), event)
    context.print(f"\nWatch events summary:\n{context.finished(watches)}")
