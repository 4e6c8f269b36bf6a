"""Measure autopilot on three members: overwrites, recovery from NOSPACE, latency during defragmentation, and a leak.

    python -m bench.autopilot [overwrite] [nospace] [latency] [leak] [--quota-mb 256] [--times 20] [--database-mb 1000]

overwrite   Overwrites a tenth of the quota at a steady rate, until `--times` the quota has been written. Expect no
            refused write and no election.
nospace     Fills the quota with live keys, deletes them, and measures the time until a write succeeds.
latency     Fills a database, and puts at a steady rate. Half of the keys are then deleted and compacted, which makes
            autopilot defragment. Compares the p99 before the deletion with that during the defragmentations.
leak        With --limit-prefix-growth, leaks 1% of the quota per second through all members for `--leak-s`, beside
            other writes. Leadership moves just before the limit is due, and again under the limit. Exits with status 1
            after NOSPACE or another failed write, or if creates do not resume within 10 s of the clean-up.

To measure the compiled build, set QUORATE_ETCD to its `etcd` command.
"""

import argparse
import asyncio
import gc
import statistics
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import uvloop

from quorate.client import Client
from quorate.client.errors import EtcdError
from tests.support.autopilot import fetch_autopilot
from tests.support.cluster import cluster

MB = 1_000_000
FILL_STREAMS = 16
PATIENCE_S = 300
Rows = dict[str, str]


@asynccontextmanager
async def three_members(quota_bytes: int, *flags: str) -> AsyncIterator[list[Client]]:
    """Yield a client for each member, the leader's first."""
    with cluster(["quorate"] * 3, ["--autopilot", f"--quota-backend-bytes={quota_bytes}", *flags]) as made:
        members = [made.leader(), *made.followers()]
        async with AsyncExitStack() as stack:
            yield [await stack.enter_async_context(Client(each.endpoint, timeout_s=30)) for each in members]


async def paced(rate: float, more: Callable[[int], bool], put: Callable[[int], Awaitable[None]]) -> None:
    """Start `put(number)` at a steady rate while `more(number)`, whether or not earlier ones have finished."""
    start_s, number, slots = time.perf_counter(), 0, asyncio.Semaphore(2000)

    async def one(number: int) -> None:
        await put(number)
        slots.release()

    async with asyncio.TaskGroup() as calls:
        while more(number):
            while time.perf_counter() < start_s + number / rate:
                await asyncio.sleep(0.001)
            await slots.acquire()
            calls.create_task(one(number))
            number += 1


async def fill(client: Client, prefix: str, size: int, value_bytes: int) -> None:
    """Write about `size` bytes of new keys. Raises EtcdError."""
    numbers, value = iter(range(size // value_bytes)), b"v" * value_bytes

    async def stream() -> None:
        for number in numbers:
            await client.put(f"{prefix}{number:08}", value)

    for outcome in await asyncio.gather(*[stream() for _ in range(FILL_STREAMS)], return_exceptions=True):
        if outcome is not None:
            raise outcome


async def actions(clients: list[Client]) -> str:
    """Return the outcomes of the latest actions."""
    counts = Counter(f"{each.action} {each.outcome}" for each in (await fetch_autopilot(clients)).actions)
    return ", ".join(f"{count} {name}" for name, count in sorted(counts.items()))


async def overwrite(args: argparse.Namespace) -> Rows:
    quota, value = int(args.quota_mb * MB), b"v" * args.value_bytes
    total, keys = int(args.times * quota) // len(value), quota // 10 // len(value)
    errors, largest = Counter[str](), 0
    async with three_members(quota) as clients:
        term = (await clients[0].status()).raftTerm

        async def put(number: int) -> None:
            nonlocal largest
            try:
                await clients[0].put(f"/bench/{number % keys:08}", value)
                if number % 50 == 0:
                    size = (await clients[number % 3].status()).dbSize
                    largest = max(largest, size)
            except EtcdError as error:
                errors[str(error)] += 1

        begun_s = time.perf_counter()
        await paced(args.mb_per_s * MB / len(value), lambda number: number < total, put)
        took_s = time.perf_counter() - begun_s
        return {
            "written": f"{total * len(value) / MB:,.0f} MB in {took_s:.0f} s",
            "refused writes": f"{errors.total()} {dict(errors) or ''}",
            "elections": str((await clients[0].status()).raftTerm - term),
            "largest database": f"{100 * largest / quota:.0f}% of the quota",
            "last 100 actions": await actions(clients),
        }


async def nospace(args: argparse.Namespace) -> Rows:
    quota = int(args.quota_mb * MB)
    async with three_members(quota) as clients:
        client = clients[0]
        with suppress(EtcdError):
            await fill(client, "/bench/", 2 * quota, args.value_bytes)
        await asyncio.sleep(10)
        assert await client.alarms(), "the live keys did not keep NOSPACE raised"
        await client.delete("/bench/", prefix=True)
        resumed_s = await seconds_until_put(client, "after")
        return {"writes resume after": f"{resumed_s:.1f} s", "actions": await actions(clients)}


async def latency(args: argparse.Namespace) -> Rows:
    size = int(args.database_mb * MB)
    samples: list[tuple[int, float]] = []  # Unix time of the start, and seconds
    async with three_members(4 * size) as clients:
        client, running = clients[0], True
        await fill(client, "/kept/", size // 2, args.value_bytes)
        await fill(client, "/deleted/", size // 2, args.value_bytes)
        before_size, term = (status := await client.status()).dbSize, status.raftTerm

        async def put(number: int) -> None:
            started_ns, begun_s = time.time_ns(), time.perf_counter()
            await client.put(f"/load/{number % 1000}", b"v" * 256)
            samples.append((started_ns, time.perf_counter() - begun_s))

        await asyncio.sleep(5)  # for the disk to finish with the fill
        gc.disable()  # its pauses in this process would count as latency
        load = asyncio.create_task(paced(args.rate, lambda _: running, put))
        await asyncio.sleep(args.baseline_s)
        before = [seconds for _, seconds in samples]
        await client.compact((await client.delete("/deleted/", prefix=True)).header.revision)
        async with asyncio.timeout(PATIENCE_S):
            while (
                len(done := [each for each in (await fetch_autopilot([client])).actions if each.outcome == "done"]) < 3
            ):
                await asyncio.sleep(0.2)
        started_ns, ended_ns, running = done[-1].unix_nanos, time.time_ns(), False
        await load
        gc.enable()
        during = [seconds for at_ns, seconds in samples if started_ns <= at_ns <= ended_ns]
        p99_before, p99_during = (1000 * statistics.quantiles(each, n=100)[-1] for each in (before, during))
        return {
            "database": f"{before_size / MB:,.0f} MB, then {(await client.status()).dbSize / MB:,.0f} MB",
            "three defragmentations": f"{(ended_ns - started_ns) / 1e9:.1f} s",
            "put p99 before, during": f"{p99_before:.1f} ms, {p99_during:.1f} ms ({p99_during - p99_before:+.1f} ms)",
            "slowest put before, during": f"{1000 * max(before):.0f} ms, {1000 * max(during):.0f} ms",
            "elections": str((await client.status()).raftTerm - term),
        }


async def move_leader(clients: list[Client]) -> None:
    """Make the next member the leader."""
    ids = [(await each.status()).header.member_id for each in clients]
    place = ids.index((await clients[0].status()).leader)
    await clients[place].move_leader(ids[place - 1])


async def seconds_until_put(client: Client, key: str) -> float:
    begun_s = time.perf_counter()
    while time.perf_counter() - begun_s < PATIENCE_S:
        with suppress(EtcdError):
            await client.put(key, "v")
            break
        await asyncio.sleep(0.1)
    return time.perf_counter() - begun_s


async def leak(args: argparse.Namespace) -> Rows:
    quota, prefix = int(args.leak_quota_mb * MB), "/registry/reports/"
    errors, refused, largest, moves = Counter[str](), 0, 0, 0
    async with three_members(quota, "--limit-prefix-growth") as clients:
        await fill(clients[0], "/registry/secrets/default/", quota * 6 // 10, args.value_bytes)
        end_s = time.perf_counter() + args.leak_s

        def running(_number: int) -> bool:
            return time.perf_counter() < end_s

        async def create(number: int) -> None:
            nonlocal refused
            try:
                await clients[number % 3].put(f"{prefix}{number % 5}/{number}", b"v" * args.value_bytes)
            except EtcdError as error:
                if f'cannot create keys under "{prefix}"' in str(error):
                    refused += 1
                else:
                    errors[str(error)] += 1

        async def write_elsewhere(number: int) -> None:
            client, pod = clients[number % 3], f"/registry/pods/default/{number}"
            try:
                for key in ("/registry/leases/kube-system/scheduler", f"{prefix}0/0", pod):
                    await client.put(key, b"v" * 1000)
                await client.delete(pod)
            except EtcdError as error:
                errors[str(error)] += 1

        rate = quota / 100 / args.value_bytes
        load = asyncio.gather(paced(rate, running, create), paced(10, running, write_elsewhere))
        while not load.done():
            largest = max(largest, *[(await each.status()).dbSize for each in clients])
            if moves < (largest > 0.83 * quota) + (refused > 3 * rate):
                await move_leader(clients)
                moves += 1
            await asyncio.sleep(0.2)
        await load
        await clients[0].delete(prefix, prefix=True)
        resumed_s = max(await asyncio.gather(*[seconds_until_put(clients[at], f"{prefix}{at}") for at in range(3)]))
        return {
            "refused creates": str(refused),
            "other failed writes": f"{errors.total()} {dict(errors) or ''}",
            "leader changes": str(moves),
            "largest database": f"{100 * largest / quota:.0f}% of the quota",
            "creates resume after": f"{resumed_s:.1f} s",
            "last 100 actions": await actions(clients),
            "result": "passed" if refused and moves and not errors and resumed_s <= 10 else "FAILED",
        }


def main() -> None:
    runs = {each.__name__: each for each in (overwrite, nospace, latency, leak)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("runs", nargs="*", metavar="RUN", help="default: all")
    parser.add_argument("--quota-mb", type=float, default=256)
    parser.add_argument("--times", type=float, default=20, help="overwrite: multiples of the quota to write")
    parser.add_argument("--mb-per-s", type=float, default=15, help="overwrite: the write rate")
    parser.add_argument("--value-bytes", type=int, default=16_000)
    parser.add_argument("--database-mb", type=float, default=1000, help="latency: the size before defragmenting")
    parser.add_argument("--rate", type=float, default=500, help="latency: puts per second")
    parser.add_argument("--baseline-s", type=float, default=15, help="latency: how long to measure before")
    parser.add_argument("--leak-s", type=float, default=600, help="leak: its duration, at least 30")
    parser.add_argument("--leak-quota-mb", type=float, default=32)
    args = parser.parse_args()
    if unknown := set(args.runs) - set(runs):
        parser.error(f"unknown run {min(unknown)!r}; choose from {', '.join(runs)}")
    for name in args.runs or runs:
        rows = uvloop.run(runs[name](args))
        print(name, *[f"  {label:30}{value}" for label, value in rows.items()], sep="\n", flush=True)
        if rows.get("result") == "FAILED":
            parser.exit(1)


if __name__ == "__main__":
    main()
