"""Random cancellations, closes and reconnects leak no task, thread, file descriptor, lease or key.

QUORATE_CHURN sets the number of operations (100,000 in make client-churn). QUORATE_SEED selects another run.
"""

import asyncio
import os
import random
import time
from collections.abc import Awaitable, Callable

import pytest

from quorate.client import BlockingClient, Client, EtcdError
from tests.e2e.client.resources import resources
from tests.support.oracle import Member

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]
ROUNDS = int(os.environ.get("QUORATE_CHURN", "1000"))
SEED = int(os.environ.get("QUORATE_SEED", "1"))
CONCURRENCY = 10
TTL_S = 600  # long enough that a leaked lease does not expire before the check


async def locked(client: Client) -> None:
    async with client.lock("churn", ttl_s=TTL_S):
        await asyncio.sleep(0.001)


async def leading(client: Client) -> None:
    async with client.lead("churn", "me", ttl_s=TTL_S) as election:
        await election.proclaim("still me")


async def leased(client: Client) -> None:
    async with await client.lease(TTL_S) as lease:
        await client.put("leased", "x", lease=lease.id)


async def watched(client: Client) -> None:
    async with client.watch("churn", prefix=True) as watcher:
        await watcher.next()


async def mirrored(client: Client) -> None:
    async with client.mirror("churn") as live:
        await live.wait_for(live.revision + 1)


async def plain(client: Client) -> None:
    await client.get("churn")
    await client.put("plain", "x")


WORK: list[Callable[[Client], Awaitable[None]]] = [locked, leading, leased, watched, mirrored, plain, plain]


async def churn(endpoint: str, rng: random.Random, rounds: int) -> None:
    """Start and cancel operations. Occasionally abort the connection or close the client while they run."""
    client = Client(endpoint, timeout_s=20)
    left = rounds

    async def one() -> None:
        nonlocal client, left
        while left > 0:
            left -= 1
            task = asyncio.ensure_future(rng.choice(WORK)(client))
            await asyncio.sleep(rng.random() ** 2 * 0.02)
            roll = rng.random()
            link = client.channel.present()
            if roll < 0.02 and link is not None:
                link.abort()
            elif roll < 0.03:
                closing, client = client, Client(endpoint, timeout_s=20)
                await closing.close()
            task.cancel()
            await asyncio.wait({task}, timeout=60)
            assert task.done()
            error = None if task.cancelled() else task.exception()
            assert error is None or isinstance(error, EtcdError), repr(error)

    await asyncio.gather(*[one() for _ in range(CONCURRENCY)])
    await client.close()
    await asyncio.sleep(0)
    assert asyncio.all_tasks() == {asyncio.current_task()}


def test_random_cancellations_and_reconnects_leak_nothing(member: Member) -> None:
    with BlockingClient(member.endpoint) as client:
        client.delete("", from_key=True)
        assert client.leases() == []
    before = resources()
    started_s = time.monotonic()
    asyncio.run(churn(member.endpoint, random.Random(SEED), ROUNDS))
    with BlockingClient(member.endpoint) as client:
        assert client.leases() == [], f"seed {SEED}"
        assert {kv.key for kv in client.range("", prefix=True, keys_only=True).kvs} <= {b"plain"}
    for _ in range(ROUNDS // 100):
        blocking = BlockingClient(member.endpoint)
        blocking.lock("churn", ttl_s=TTL_S).acquire(20)
        blocking.close()
    assert not resources() - before, f"seed {SEED}"
    print(f"{ROUNDS} rounds in {time.monotonic() - started_s:.0f} s, no leaks")
