"""Measure the console's first screen with a million keys, and how much browsing them delays a put on either server.

    python -m bench.console

A user clicks twice a second in every other round. The latency is the median of the rounds' p99. It takes four minutes.
"""

from __future__ import annotations

import asyncio
import itertools
import statistics
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from quorate.client import BlockingClient
from tests.e2e.console.million_keys import CLICKS, FIRST_SCREEN, fill, load
from tests.e2e.console.serving import Console, console
from tests.support.oracle import KIND_NAMES, running

CLICK_S = 0.5
ROUNDS, ROUND_S = 9, 4.0


def put_p99(client: BlockingClient) -> float:
    """Return the p99 latency of small puts, in seconds."""
    times = []
    deadline_s = time.monotonic() + ROUND_S
    while time.monotonic() < deadline_s:
        started_s = time.perf_counter()
        client.put("/probe", "x")
        times.append(time.perf_counter() - started_s)
        time.sleep(0.002)
    return statistics.quantiles(times, n=100)[-1]


def put_p99_while_browsing(client: BlockingClient, served: Console) -> float:
    ended = threading.Event()

    def browse() -> None:
        for path in itertools.cycle(CLICKS):
            if ended.wait(CLICK_S):
                return
            load(served, (path,))

    with ThreadPoolExecutor(1) as pool:
        browsing = pool.submit(browse)
        try:
            return put_p99(client)
        finally:
            ended.set()
            browsing.result()


def main() -> None:
    for kind, name in KIND_NAMES.items():
        with running(kind) as member:
            asyncio.run(fill(member.endpoint))
            with console(member.endpoint) as served, BlockingClient(member.endpoint) as client:
                started_s = time.monotonic()
                load(served, FIRST_SCREEN)
                first_s = time.monotonic() - started_s
                rounds = [(put_p99(client), put_p99_while_browsing(client, served)) for _ in range(ROUNDS)]
        idle_s, busy_s = map(statistics.median, zip(*rounds, strict=True))
        print(f"{name}: first screen {first_s:.2f} s; put p99 {1e3 * idle_s:.2f} ms, browsing {1e3 * busy_s:.2f} ms")


if __name__ == "__main__":
    main()
