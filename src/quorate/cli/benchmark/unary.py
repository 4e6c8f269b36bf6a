"""The benchmarks that repeat a single call: put, range, txn-put, txn-mixed and lease-keepalive."""

import asyncio
import random
import time
from collections.abc import Iterator
from itertools import repeat
from typing import Final

from quorate.base.gotext import encode, format_duration
from quorate.base.units import human_bytes
from quorate.cli.benchmark.context import Context, RefusedError, ShowUsageError, numbered_key
from quorate.cli.benchmark.load import Call, Follow, Run
from quorate.cli.benchmark.report import LatencyReport
from quorate.client import methods
from quorate.client.ranges import prefix_end
from quorate.errors import RpcError
from quorate.proto import rpc_pb2 as pb

PAGE: Final = 10_000
CACHED_REQUESTS: Final = 1000  # number of keys whose request is cached: encoding one costs as much as sending it
LEASE_TTL_S: Final = 100


async def put(context: Context) -> None:
    space, total = context.check_key_space(), context.number("total")
    prefix, size = encode(context.text("prefix")), context.number("key-size")
    value = random.randbytes(context.number("val-size"))
    sequential = context.on("sequential-keys")
    report = context.report()

    made: dict[int, Call] = {}

    def calls() -> Iterator[Call]:
        path = methods.PUT.path
        for at in range(total):
            number = at % space if sequential else int(random.random() * space)
            call = made.get(number)
            if call is None:
                request = pb.PutRequest(key=prefix + numbered_key(number, size), value=value)
                call = Call(path, request.SerializeToString(), report)
                if number < CACHED_REQUESTS:
                    made[number] = call
            yield call

    compacting = None
    if interval := context.number("compact-interval"):
        compacting = asyncio.get_running_loop().create_task(_compact(context, interval / 1e9))
    await Run(context, calls(), total, rate=context.number("rate")).go()
    if compacting is not None:
        compacting.cancel()
        await asyncio.gather(compacting, return_exceptions=True)
    context.print(context.finished(report) + "\n")
    if context.on("check-hashkv"):
        await _hash_kv(context)


async def _compact(context: Context, interval_s: float) -> None:
    pool, delta = context.pool, context.number("compact-index-delta")
    while True:
        await asyncio.sleep(interval_s)
        answer = await pool.ask(pool.conn(0), methods.RANGE, pb.RangeRequest(key=b"foo"))
        revision = max(0, answer.header.revision - delta)
        try:
            await pool.ask(pool.conn(0), methods.COMPACT, pb.CompactionRequest(revision=revision))
        except RpcError as error:
            context.warn(f"failed to compact at revision {revision}: {error.text}")


async def _hash_kv(context: Context) -> None:
    pool = context.pool
    began = time.perf_counter()
    hashed = await pool.ask(pool.conn(0), methods.HASH_KV, pb.HashKVRequest())
    status = await pool.ask(pool.conn(0), methods.STATUS, pb.StatusRequest())
    took_s = time.perf_counter() - began
    took = format_duration(int(took_s * 1e9))
    context.json_fields["hashkv"] = {
        "hash": hashed.hash,
        "endpoint": pool.targets[0].name,
        "seconds": took_s,
        "db_size": status.dbSize,
    }
    context.print(
        f"HashKV Summary:\n\tHashKV: {hashed.hash}\n\tEndpoint: {pool.targets[0].name}\n"
        f"\tTime taken to get hashkv: {took}\n\tDB size: {human_bytes(status.dbSize)}\n"
    )


async def range_(context: Context) -> None:
    args, prefix, paginate = context.args, context.on("prefix"), context.on("paginate")
    if len(args) > 2 or (not args and not prefix):
        raise ShowUsageError
    limit = context.number("limit")
    if paginate and limit > 0:
        raise RefusedError("--paginate and --limit are mutually exclusive")
    if context.on("count-only") and context.on("keys-only"):
        raise RefusedError("`--keys-only` and `--count-only` cannot be set at the same time")
    serializable = context.consistency()
    key, end = map(encode, [*args, "", ""][:2])
    if prefix:
        end = prefix_end(key)
        key = key or b"\0"
    request = pb.RangeRequest(
        key=key,
        range_end=end,
        limit=PAGE if paginate else limit,
        serializable=serializable,
        keys_only=context.on("keys-only"),
        count_only=context.on("count-only"),
    )
    total, report = context.number("total"), context.report()
    data = request.SerializeToString()

    calls = repeat(Call(methods.RANGE.path, data, report), total)
    follow = _pages(request, report) if paginate else None
    await Run(context, calls, total, follow, context.number("rate")).go()
    context.print(context.finished(report))


def _pages(first: pb.RangeRequest, report: LatencyReport) -> Follow:
    request = pb.RangeRequest()
    request.CopyFrom(first)

    def follow(call: Call, answer: bytes) -> Call | None:
        found = methods.RANGE.decode(answer)
        if not found.more or not found.kvs:
            return None
        request.key = found.kvs[-1].key + b"\0"
        request.revision = call.revision or found.header.revision
        return Call(methods.RANGE.path, request.SerializeToString(), report, request.revision)

    return follow


async def txn_put(context: Context) -> None:
    space, count = context.check_key_space(), context.number("txn-ops")
    if count > space:
        text = "expected --txn-ops no larger than --key-space-size, got "
        raise RefusedError(f"{text}txn-ops({count}) key-space-size({space})")
    size, value = context.number("key-size"), random.randbytes(context.number("val-size"))
    total, report = context.number("total"), context.report()

    def calls() -> Iterator[Call]:
        for number in range(total):
            keys = [numbered_key((number * count + at) % space, size) for at in range(count)]
            puts = [pb.RequestOp(request_put=pb.PutRequest(key=key, value=value)) for key in keys]
            yield Call(methods.TXN.path, pb.TxnRequest(success=puts).SerializeToString(), report)

    await Run(context, calls(), total, rate=context.number("rate")).go()
    context.print(context.finished(report) + "\n")


async def txn_mixed(context: Context) -> None:
    space = context.check_key_space()
    try:
        ratio = float(context.text("rw-ratio"))
    except ValueError:
        raise RefusedError(f'invalid argument "{context.text("rw-ratio")}" for "--rw-ratio" flag') from None
    serializable = context.consistency()
    size, value = context.number("key-size"), random.randbytes(context.number("val-size"))
    end = encode(context.text("end-key")) or b"\0"
    read = pb.RangeRequest(key=b"\0", range_end=end, limit=context.number("limit"), serializable=serializable)
    read_data = pb.TxnRequest(success=[pb.RequestOp(request_range=read)]).SerializeToString()
    total = context.number("total")
    reads, writes = context.report("txn-mixed-read"), context.report("txn-mixed-write")
    counts = {reads: 0, writes: 0}

    def calls() -> Iterator[Call]:
        for number in range(total):
            if random.random() < ratio / (1 + ratio):
                counts[reads] += 1
                yield Call(methods.TXN.path, read_data, reads)
            else:
                counts[writes] += 1
                op = pb.RequestOp(request_put=pb.PutRequest(key=numbered_key(number % space, size), value=value))
                yield Call(methods.TXN.path, pb.TxnRequest(success=[op]).SerializeToString(), writes)

    await Run(context, calls(), total, rate=context.number("rate")).go()
    context.print(f"Total Read Ops: {counts[reads]}\nDetails:{context.finished(reads)}\n")
    context.print(f"Total Write Ops: {counts[writes]}\nDetails:{context.finished(writes)}\n")


async def lease_keepalive(context: Context) -> None:
    """Grant one lease per client, then renew them, each time on a new stream as KeepAliveOnce does."""
    pool, total = context.pool, context.number("total")
    requests = []
    for number in range(context.clients):
        granted = await pool.ask(pool.conn(number), methods.LEASE_GRANT, pb.LeaseGrantRequest(TTL=LEASE_TTL_S))
        requests.append(pb.LeaseKeepAliveRequest(ID=granted.ID).SerializeToString())
    report = context.report()

    def calls() -> Iterator[Call]:
        for number in range(total):
            yield Call(methods.LEASE_KEEP_ALIVE.path, requests[number % len(requests)], report)

    await Run(context, calls(), total).go()
    context.print(context.finished(report))
