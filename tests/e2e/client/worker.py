"""A process that competes for several locks, and records timestamps while it holds them.

Arguments: endpoint, output file, seed, TTL in seconds. Each output line has the lock's name, its revision, and the
system-wide monotonic time. Locks are named after the output file, so only workers that share it compete.
"""

import asyncio
import contextlib
import os
import random
import sys
import time

from quorate.client import Client, EtcdError

STEP_S = 0.01
LOCKS = 5


async def work(client: Client, name: str, rng: random.Random, file: int, ttl_s: int) -> None:
    """Acquire a lock and hold it for a random time. A random timeout can cancel the task while it waits or holds."""
    async with asyncio.timeout(rng.choice([0.5, 2 * ttl_s, 4 * ttl_s])), client.lock(name, ttl_s=ttl_s) as lock:
        until_s = time.monotonic() + rng.choice([0.05, ttl_s, 3 * ttl_s])
        while time.monotonic() < until_s:
            os.write(file, f"{name} {lock.revision} {time.monotonic()}\n".encode())
            await asyncio.sleep(STEP_S)


async def main(endpoint: str, path: str, seed: int, ttl_s: int) -> None:
    file = os.open(path, os.O_WRONLY | os.O_APPEND)

    async def compete(name: str) -> None:
        rng = random.Random(f"{seed} {name}")
        while True:
            with contextlib.suppress(TimeoutError, EtcdError):
                await work(client, name, rng, file, ttl_s)

    async with Client(endpoint, timeout_s=2) as client:
        await asyncio.gather(*[compete(f"{os.path.basename(path)}/{number}") for number in range(LOCKS)])


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[4])))
