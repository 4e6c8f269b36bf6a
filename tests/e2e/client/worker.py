"""A process that works under several locks whenever it gets them, and writes down each moment at which it did.

Arguments: endpoint, file, seed, TTL in seconds. A line: the lock's name, its revision, and the time by a clock that all
share.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import random
import sys
import time

from quorate.client import Client, EtcdError

STEP_S = 0.01
LOCKS = 5


async def work(client: Client, name: str, dice: random.Random, file: int, ttl_s: int) -> None:
    """Take a lock and work for a while, or be cancelled at any moment of it."""
    async with asyncio.timeout(dice.choice([0.5, 2 * ttl_s, 4 * ttl_s])), client.lock(name, ttl_s=ttl_s) as lock:
        until_s = time.monotonic() + dice.choice([0.05, ttl_s, 3 * ttl_s])
        while time.monotonic() < until_s:
            os.write(file, f"{name} {lock.revision} {time.monotonic()}\n".encode())
            await asyncio.sleep(STEP_S)


async def main(endpoint: str, path: str, seed: int, ttl_s: int) -> None:
    file = os.open(path, os.O_WRONLY | os.O_APPEND)

    async def want(name: str) -> None:
        dice = random.Random(f"{seed} {name}")
        while True:
            with contextlib.suppress(TimeoutError, EtcdError):
                await work(client, name, dice, file, ttl_s)

    async with Client(endpoint, timeout_s=2) as client:
        await asyncio.gather(*[want(f"job/{number}") for number in range(LOCKS)])


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[4])))
