"""`check perf` (write at a fixed rate for a minute) and `check datascale` (write a fixed number of keys)."""

import asyncio
import os
import sys
import time

from quorate.base.gotext import encode, quote
from quorate.cli.etcdctl.context import Context
from quorate.cli.framework.program import BAD_FEATURE, ERROR, INVALID_INPUT, ExitError
from quorate.cli.framework.terminal import Bar
from quorate.cli.shared.access import access_of, with_clients
from quorate.client.aio import Client
from quorate.client.errors import EtcdError
from quorate.ops.probe.access import Access
from quorate.ops.probe.metrics import Metrics
from quorate.ops.probe.scrape import scrape

ALIASES = {"small": "s", "medium": "m", "large": "l", "xLarge": "xl"}
PERF = {"s": (150, 50), "m": (1000, 200), "l": (8000, 500), "xl": (15000, 1000)}
SCALE = {"s": (10_000, 50), "m": (100_000, 200), "l": (1_000_000, 500), "xl": (3_000_000, 1000)}
DURATION_S = 60
KEY_BYTES, VALUE_BYTES = 256, 1024
CLEANUP_S = 30.0
FETCH_S = 10.0


class Load:
    """Concurrent puts from many clients, with their latencies and errors."""

    def __init__(self, context: Context, clients: list[Client]) -> None:
        self.context = context
        self.clients = clients
        self.prefix = encode(context.text("prefix"))
        self.took_s: list[float] = []
        self.errors: dict[str, int] = {}

    async def begin(self, mark: str = "") -> None:
        """Fail if the prefix already has keys. `mark` quotes the suggested delete command in the error."""
        if (await self.clients[0].range(self.prefix, prefix=True, limit=1)).kvs:
            hint = f"{mark}etcdctl del --prefix {self.prefix.decode()}{mark}"
            raise ExitError(INVALID_INPUT, f"prefix {quote(self.prefix)} has keys. Delete with {hint} first")

    async def put(self, number: int) -> None:
        key = self.prefix + os.urandom(10) + bytes(KEY_BYTES - 10)
        begun_s = time.perf_counter()
        try:
            await self.clients[number % len(self.clients)].put(key, bytes(VALUE_BYTES), timeout_s=60.0)
        except EtcdError as error:
            self.errors[error.text] = self.errors.get(error.text, 0) + 1
        else:
            self.took_s.append(time.perf_counter() - begun_s)

    async def finish(self) -> None:
        """Delete the keys, then compact and defragment if the flags ask for it."""
        context, client = self.context, self.clients[0]
        try:
            deleted = await client.delete(self.prefix, prefix=True, from_key=not self.prefix, timeout_s=CLEANUP_S)
            if context.on("auto-compact"):
                revision = deleted.header.revision
                context.print(f"Compacting with revision {revision}\n")
                await client.compact(revision, physical=True)
                context.print(f"Compacted with revision {revision}\n")
        except EtcdError as error:
            context.print(f"FAIL: Cleanup failed during key deletion: ERROR({error.text})\n")
        if context.on("auto-defrag"):
            for endpoint in context.endpoints():
                context.print(f"Defragmenting {quote(endpoint)}\n")
                await client.defragment(endpoint, timeout_s=CLEANUP_S)
                context.print(f"Defragmented {quote(endpoint)}\n")

    def failures(self) -> str:
        return "".join([f"FAIL: ERROR({text}) -> {number}\n" for text, number in self.errors.items()])


def _load(context: Context, table: dict[str, tuple[int, int]]) -> tuple[int, int]:
    name = context.text("load")
    found = table.get(ALIASES.get(name, name))
    if found is None:
        raise ExitError(BAD_FEATURE, f"unknown load option {name}")
    return found


async def _perf(load: Load, rate: int) -> Load:
    await load.begin("'")
    tasks: set[asyncio.Task[None]] = set()
    begun_s = time.perf_counter()
    sent = 0
    bar = Bar(DURATION_S).start()
    while (passed_s := time.perf_counter() - begun_s) < DURATION_S:
        while sent < passed_s * rate and len(tasks) < len(load.clients):
            task = asyncio.create_task(load.put(sent))
            tasks.add(task)
            task.add_done_callback(tasks.discard)
            sent += 1
        bar.show(int(passed_s))
        await asyncio.sleep(0.002)
    bar.finish()
    await asyncio.gather(*tasks)
    await load.finish()
    return load


def perf(context: Context) -> None:
    """Write at a fixed rate for a minute, then check the throughput, the slowest request and the deviation."""
    rate, count = _load(context, PERF)
    load = with_clients(context, count, lambda clients: _perf(Load(context, clients), rate))
    good = not load.errors
    if load.errors:
        context.print(f"FAIL: too many errors\n{load.failures()}")
    took_s = load.took_s or [0.0]
    per_second = len(load.took_s) / DURATION_S
    mean = sum(took_s) / len(took_s)
    deviation = (sum([(each - mean) ** 2 for each in took_s]) / len(took_s)) ** 0.5
    throughput, slowest = f"{int(per_second) + 1} writes/s", max(took_s)
    for bad, failed, passed in (
        (per_second / rate <= 0.9, f"FAIL: Throughput too low: {throughput}", f"PASS: Throughput is {throughput}"),
        (slowest > 0.5, f"Slowest request took too long: {slowest:f}s", f"PASS: Slowest request took {slowest:f}s"),
        (deviation > 0.1, f"Stddev too high: {deviation:f}s", f"PASS: Stddev is {deviation:f}s"),
    ):
        context.print(f"{failed if bad else passed}\n")
        good = good and not bad
    context.print("PASS\n" if good else "FAIL\n")
    if not good:
        raise ExitError(ERROR)


async def _memory(access: Access) -> float:
    """Return the resident memory of the first endpoint, or 0 if it is unknown. A fetch error goes to stdout."""
    try:
        async with asyncio.timeout(FETCH_S):
            answer = await scrape(access.target(access.endpoints[0]), access.tls)
    except (OSError, ValueError) as error:
        sys.stdout.write(f"fetch error: {error}\n")
        return 0.0
    return Metrics(answer.text).value("process_resident_memory_bytes")


def datascale(context: Context) -> None:
    """Write many keys, and report how much the server's memory grew."""
    limit, count = _load(context, SCALE)

    async def run(clients: list[Client]) -> tuple[Load, float, float]:
        access = access_of(context)
        load = Load(context, clients)
        await load.begin()
        before = await _memory(access)
        if before == 0:
            context.print("FAIL: Could not read process_resident_memory_bytes before the put operations.\n")
            raise ExitError(ERROR)
        context.print(
            f"Start data scale check for work load [{limit} key-value pairs, {VALUE_BYTES} bytes per key-value, "
            f"{count} concurrent clients].\n"
        )
        bar = Bar(limit).start()

        async def work(number: int) -> None:
            for _ in range(number, limit, count):
                await load.put(number)
                bar.add()

        await asyncio.gather(*[work(number) for number in range(count)])
        bar.finish()
        after = await _memory(access)
        await load.finish()
        return load, before, after

    load, before, after = with_clients(context, count, run)
    if after == 0:
        context.print("FAIL: Could not read process_resident_memory_bytes after the put operations.\n")
        raise ExitError(ERROR)
    used = (after - before) / (1024 * 1024)
    if load.errors:
        used_text = f"FAIL: Approximate system memory used : {used:.2f} MB.\n"
        context.print(f"FAIL: too many errors\n{used_text}{load.failures()}")
        raise ExitError(ERROR)
    context.print(f"PASS: Approximate system memory used : {used:.2f} MB.\n")
