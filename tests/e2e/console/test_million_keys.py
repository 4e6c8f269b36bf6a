"""With a million keys, the key tree loads quickly, and browsing barely affects write latency."""

from __future__ import annotations

import asyncio
import itertools
import statistics
import threading
import time

import pytest

from quorate.client import BlockingClient, Client
from quorate.client.ops import put
from tests.e2e.console.serving import Console, console
from tests.support.oracle import running

KEYS = 1_000_000
KINDS = (
    "configmaps", "deployments", "endpointslices", "events", "leases", "persistentvolumes", "poddisruptionbudgets",
    "pods", "replicasets", "secrets", "services/endpoints", "services/specs",
)  # fmt: skip
FIRST_SCREEN = (
    "/", "/style.css", "/main.js", "/dom.js", "/icon.svg", "/api/session", "/keys.js", "/value.js", "/api/level?in=",
    "/api/level?in=/registry/",
)  # fmt: skip
CLICKS = ("level?in=/registry/", "level?in=/registry/pods/", "level?in=/registry/pods/ns-07/", "value?key=/probe")
CLICK_S = 0.5
ROUNDS, ROUND_S = 9, 4.0


async def fill(endpoint: str) -> None:
    """Write as many keys as a large Kubernetes cluster has, or more."""
    names = (f"/registry/{KINDS[at % len(KINDS)]}/ns-{at % 50:02}/object-{at:07}" for at in range(KEYS))
    async with Client(endpoint, timeout_s=60) as client:

        async def write() -> None:
            while batch := list(itertools.islice(names, 100)):
                await client.txn([], [put(name, b"x" * 200) for name in batch])

        await asyncio.gather(*[write() for _ in range(16)])


def first_screen(served: Console) -> tuple[float, int]:
    """Return the seconds and the response bytes that loading the Keys page takes."""
    started_s, size = time.monotonic(), 0
    for path in FIRST_SCREEN:
        status, headers, _ = served.send("GET", path)
        assert status == 200
        size += int(headers["content-length"])
    return time.monotonic() - started_s, size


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


@pytest.mark.slow
@pytest.mark.alone
@pytest.mark.process
def test_tree_of_a_million_keys_loads_quickly_without_slowing_writes() -> None:
    with running("quorate") as member:
        asyncio.run(fill(member.endpoint))
        with console(member.endpoint) as served, BlockingClient(member.endpoint) as client:
            seconds, size = min(first_screen(served) for _ in range(3))
            print(f"first screen: {1000 * seconds:.0f} ms, {size} bytes")
            browsing, ended = threading.Event(), threading.Event()

            def browse() -> None:
                for path in itertools.cycle(CLICKS):
                    if ended.wait(CLICK_S):
                        return
                    if browsing.is_set():
                        served.get(path)

            browser = threading.Thread(target=browse)
            browser.start()
            p99: dict[bool, list[float]] = {False: [], True: []}
            for number in range(2 * ROUNDS):
                busy = number % 2 == 1
                browsing.set() if busy else browsing.clear()
                p99[busy].append(put_p99(client))
            ended.set()
            browser.join()
    baseline, while_browsing = [statistics.median(p99[busy]) for busy in (False, True)]
    print(f"a put's p99: {1000 * baseline:.2f} ms, while browsing {1000 * while_browsing:.2f} ms")
    assert seconds < 0.5
    assert size < 100_000
    assert while_browsing < 1.1 * baseline
