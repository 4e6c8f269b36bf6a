"""Watches, leases and calls keep working during rolling restarts of three members, by SIGTERM and by SIGKILL.

Each watcher must receive exactly the events that a new watch of the whole history returns afterwards.
"""

import asyncio
import contextlib
import signal
import threading
from collections.abc import Iterator

import pytest

from quorate.client import BlockingClient, BlockingWatcher, Client, EtcdError, WatchBatch, Watcher
from tests.support.cluster import Cluster, cluster
from tests.support.tiers import BOTH_KINDS

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]
Seen = list[tuple[bytes, int, bytes]]
LAST = "roll/last"
TTL_S = 7


@pytest.fixture(scope="module", params=BOTH_KINDS)
def three(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    with cluster([request.param] * 3, ["--heartbeat-interval=50", "--election-timeout=500"]) as three:
        three.leader()
        yield three


def endpoints(three: Cluster) -> list[str]:
    return [member.endpoint for member in three.members]


def record(seen: Seen, batch: WatchBatch) -> bool:
    """Append a batch's events to `seen`. Return True once the final key has arrived."""
    seen += [(event.kv.key, event.kv.mod_revision, event.kv.value) for event in batch.events]
    return bool(seen) and seen[-1][0] == LAST.encode()


async def follow(watcher: Watcher, seen: Seen) -> None:
    async for batch in watcher:
        if record(seen, batch):
            return


def follow_blocking(watcher: BlockingWatcher, seen: Seen) -> None:
    for batch in watcher:
        if record(seen, batch):
            return


async def write(client: Client, stop: asyncio.Event) -> tuple[int, int]:
    """Write numbered keys until `stop` is set. Return the numbers of acknowledged and of attempted writes."""
    acknowledged = attempted = 0
    while not stop.is_set():
        with contextlib.suppress(EtcdError):
            attempted += 1
            await client.put(f"roll/{attempted:06}", "x")
            acknowledged += 1
        await asyncio.sleep(0.01)
    return acknowledged, attempted


async def put_with_retry(client: Client, key: str) -> None:
    """Retry a put until it succeeds."""
    while True:
        try:
            await client.put(key, "x")
        except EtcdError:
            await asyncio.sleep(0.1)
        else:
            return


async def rolling_restart(three: Cluster, how: signal.Signals, client: Client) -> None:
    for member in three.members:
        await asyncio.to_thread(member.stop, how)
        await put_with_retry(client, "elsewhere")
        await asyncio.to_thread(member.start)
        await asyncio.to_thread(three.leader)


def check_exact(seen: Seen, expected: Seen) -> None:
    """Check that no event is lost, duplicated or reordered, without printing the long lists on failure."""
    received = set(seen)
    lost = [event for event in expected if event not in received]
    assert lost == []
    assert len(seen) == len(expected)
    assert all(actual == wanted for actual, wanted in zip(seen, expected, strict=True))


def test_watches_and_leases_survive_rolling_restarts(three: Cluster) -> None:
    async def run(blocking: BlockingClient) -> None:
        async with Client(endpoints(three)) as client, Client(endpoints(three)) as writer:
            await writer.delete("", from_key=True)
            lease = await client.lease(TTL_S)
            started_s = asyncio.get_running_loop().time()
            await client.put("leased", "x", lease=lease.id)
            blocking_lease = await asyncio.to_thread(blocking.lease, TTL_S)
            await asyncio.to_thread(blocking.put, "leased too", "x", lease=blocking_lease.id)
            seen: Seen = []
            blocking_seen: Seen = []
            watcher = client.watch("roll/", prefix=True)
            await watcher.ready()
            blocking_watcher = blocking.watch("roll/", prefix=True)
            await asyncio.to_thread(blocking_watcher.ready)
            thread = threading.Thread(target=follow_blocking, args=(blocking_watcher, blocking_seen), daemon=True)
            thread.start()
            following = asyncio.create_task(follow(watcher, seen))
            stop = asyncio.Event()
            writing = asyncio.create_task(write(writer, stop))

            for how in (signal.SIGTERM, signal.SIGKILL):
                await rolling_restart(three, how, writer)
            left_s = TTL_S * 1.5 - (asyncio.get_running_loop().time() - started_s)
            await asyncio.sleep(max(left_s, 0))  # long enough for a lease to expire if it is not renewed

            stop.set()
            acknowledged, attempted = await writing
            await put_with_retry(writer, LAST)
            await asyncio.wait_for(following, 20)
            await asyncio.to_thread(thread.join, 20)
            assert not thread.is_alive()
            expected: Seen = []
            first = (await writer.range("roll/", prefix=True, order="ascend", sort_by="mod", limit=1)).kvs[0]
            again = writer.watch("roll/", prefix=True, start_revision=first.mod_revision)
            await asyncio.wait_for(follow(again, expected), 20)
            check_exact(seen, expected)
            check_exact(blocking_seen, expected)
            assert acknowledged < len(expected)
            assert len({key for key, _, _ in expected} - {LAST.encode()}) <= attempted
            assert not lease.lost
            assert not blocking_lease.lost
            for key in ("leased", "leased too"):
                assert await writer.get(key) is not None
            await lease.revoke()
            await asyncio.to_thread(blocking_lease.revoke)
            assert await writer.get("leased") is None
            await watcher.close()
            await asyncio.to_thread(blocking_watcher.close)

    with BlockingClient(endpoints(three)) as blocking:
        asyncio.run(run(blocking))
