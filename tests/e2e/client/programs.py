"""Small programs that use each Python client for etcd as its documentation recommends. `faults.py` runs them.

Arguments: client, action, endpoints. `watch` prints the keys of the events, `lock` prints timestamps while it holds
the lock, and `read` prints the outcome of 20 reads.
"""

import asyncio
import sys
import time
from collections.abc import Callable
from typing import Any

TTL_S = 3
WORK_S = 8.0
STEP_S = 0.05
READS = 20


def emit(*words: object) -> None:
    """Print a line and flush it."""
    sys.stdout.write(" ".join(map(str, words)) + "\n")
    sys.stdout.flush()


def work() -> None:
    until_s = time.monotonic() + WORK_S
    while time.monotonic() < until_s:
        emit(time.monotonic())
        time.sleep(STEP_S)


async def work_async() -> None:
    until_s = time.monotonic() + WORK_S
    while time.monotonic() < until_s:
        emit(time.monotonic())
        await asyncio.sleep(STEP_S)


def address(endpoint: str) -> dict[str, Any]:
    host, _, port = endpoint.partition(":")
    return {"host": host, "port": int(port)}


async def quorate_watch(endpoint: str) -> None:
    from quorate.client import Client

    async with Client(endpoint) as client, client.watch("w/", prefix=True) as watcher:
        emit("ready")
        async for batch in watcher:
            for event in batch.events:
                emit(event.kv.key.decode())


async def quorate_lock(endpoint: str) -> None:
    from quorate.client import Client

    async with Client(endpoint) as client, client.lock("job", ttl_s=TTL_S):
        await work_async()


async def quorate_read(endpoint: str) -> None:
    from quorate.client import Client, EtcdError

    async with Client(endpoint, timeout_s=1) as client:
        for _ in range(READS):
            try:
                await client.get("k")
                emit("ok")
            except EtcdError:
                emit("failed")


def etcd3_watch(endpoint: str) -> None:
    import etcd3

    events, _ = etcd3.client(**address(endpoint)).watch_prefix("w/")
    emit("ready")
    for event in events:
        emit(event.key.decode())


def etcd3_lock(endpoint: str) -> None:
    import etcd3

    with etcd3.client(**address(endpoint)).lock("job", ttl=TTL_S):
        work()


async def aetcd_watch(endpoint: str) -> None:
    import aetcd

    async with aetcd.Client(**address(endpoint)) as client:
        watch = await client.watch_prefix(b"w/")
        emit("ready")
        async for event in watch:
            emit(event.kv.key.decode())


async def aetcd_lock(endpoint: str) -> None:
    import aetcd

    async with aetcd.Client(**address(endpoint)) as client, client.lock(b"job", ttl=TTL_S):
        await work_async()


def etcd3gw_watch(endpoint: str) -> None:
    import etcd3gw

    events, _ = etcd3gw.client(**address(endpoint), api_path="/v3/").watch_prefix("w/")
    emit("ready")
    for event in events:
        emit(event["kv"]["key"].decode())


def etcd3gw_lock(endpoint: str) -> None:
    import etcd3gw

    lock = etcd3gw.client(**address(endpoint), api_path="/v3/").lock("job", ttl=TTL_S)
    while not lock.acquire():
        time.sleep(STEP_S)
    work()


async def etcd3aio_watch(endpoint: str) -> None:
    import etcd3aio

    async with etcd3aio.Etcd3Client([endpoint]) as client:
        emit("ready")
        async for answer in client.watch.watch(b"w/", b"w0"):
            for event in answer.events:
                emit(event.kv.key.decode())


async def etcd3aio_lock(endpoint: str) -> None:
    import etcd3aio

    async with etcd3aio.Etcd3Client([endpoint]) as client, client.lock("job", ttl=TTL_S):
        await work_async()


async def etcd_client_py_watch(endpoint: str) -> None:
    import etcd_client

    async with etcd_client.Client([f"http://{endpoint}"]).connect() as client:
        emit("ready")
        async for event in client.watch_prefix(b"w/"):
            emit(bytes(event.key).decode())


async def etcd_client_py_lock(endpoint: str) -> None:
    import etcd_client

    option = etcd_client.EtcdLockOption(lock_name=b"job", timeout=None, ttl=TTL_S)
    async with etcd_client.Client([f"http://{endpoint}"]).with_lock(option):
        await work_async()


async def etcd_client_py_read(endpoints: str) -> None:
    import etcd_client

    async with etcd_client.Client([f"http://{each}" for each in endpoints.split(",")]).connect() as client:
        for _ in range(READS):
            try:
                await asyncio.wait_for(client.get(b"k"), 1)
                emit("ok")
            except Exception:
                emit("failed")


def main(client: str, what: str, endpoints: str) -> None:
    program: Callable[[str], Any] = globals()[f"{client.replace('-', '_')}_{what}"]
    if asyncio.iscoroutinefunction(program):
        asyncio.run(program(endpoints))
    else:
        program(endpoints)


if __name__ == "__main__":
    main(*sys.argv[1:])
