"""Two bodies are never at work under one lock for longer than docs/client.md says, whatever befalls their processes.

Processes that want the same locks are stopped, cut off, robbed of their leases and cancelled at random. Each writes
down when it was at work. QUORATE_EXCLUSION_S sets the length, QUORATE_SEED repeats a run.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import random
import signal
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import pytest

from quorate.client import Client, LeaseLostError
from tests.e2e.client.proxy import Proxy
from tests.support.oracle import ROOT, Member

pytestmark = [pytest.mark.oracle, pytest.mark.process]
SECONDS = float(os.environ.get("QUORATE_EXCLUSION_S", "10"))
SEED = int(os.environ.get("QUORATE_SEED", "0")) or random.randrange(1, 10**6)
WORKERS = 3
TTL_S = 2
TROUBLES = ["stop", "cut off", "cut"]
BOUNDS_S = {  # what docs/client.md says, and something for a machine that has other things to do
    "trouble": 0.05,
    "robbery": TTL_S + 0.5,
}


async def befall(
    trouble: str, dice: random.Random, client: Client, proxy: Proxy, process: subprocess.Popen[bytes]
) -> None:
    """Do one bad thing to a worker, and undo it."""
    pause_s = dice.choice([0.2, TTL_S, 2 * TTL_S])
    match trouble:
        case "stop":
            process.send_signal(signal.SIGSTOP)
            await asyncio.sleep(pause_s)
            process.send_signal(signal.SIGCONT)
        case "cut off":
            proxy.swallow_answers(True)
            await asyncio.sleep(pause_s)
            proxy.swallow_answers(False)
        case "cut":
            proxy.refusing = True
            proxy.cut(reset=dice.random() < 0.5)
            await asyncio.sleep(pause_s / 2)
            proxy.refusing = False
        case "rob":
            found = await client.range("job/", prefix=True)
            if found.kvs:
                with contextlib.suppress(LeaseLostError):
                    await client.lease_revoke(dice.choice(found.kvs).lease)
            await asyncio.sleep(0.3)


async def haunted(member: Member, path: Path, troubles: list[str]) -> None:
    """Have workers write down their work under some locks, through trouble."""
    dice = random.Random(SEED)
    proxies = [await Proxy(member.client_port).start() for _ in range(WORKERS)]
    processes = [
        subprocess.Popen(
            [
                sys.executable,
                "-m",
                "tests.e2e.client.worker",
                proxy.endpoint,
                str(path),
                str(dice.random())[2:8],
                str(TTL_S),
            ],
            env={**os.environ, "PYTHONPATH": f"{ROOT / 'src'}:{ROOT}"},
        )
        for proxy in proxies
    ]

    async def haunt(proxy: Proxy, process: subprocess.Popen[bytes]) -> None:
        while True:
            await asyncio.sleep(dice.random() * TTL_S)
            await befall(dice.choice(troubles), dice, client, proxy, process)

    try:
        async with Client(member.endpoint) as client:
            while not path.stat().st_size:
                await asyncio.sleep(0.01)
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(SECONDS):
                    await asyncio.gather(*map(haunt, proxies, processes))
    finally:
        for process in processes:
            process.kill()
            process.wait()
        for proxy in proxies:
            await proxy.close()


@pytest.mark.parametrize("kind", BOUNDS_S)
def test_one_at_a_time(member: Member, tmp_path: Path, kind: str) -> None:
    path = tmp_path / "work"
    path.touch()
    asyncio.run(haunted(member, path, TROUBLES + ["rob"] * (kind == "robbery")))
    times: dict[str, dict[int, list[float]]] = defaultdict(lambda: defaultdict(list))
    for line in path.read_text().splitlines():
        name, revision, at_s = line.split()
        times[name][int(revision)].append(float(at_s))
    holders = sum(map(len, times.values()))
    assert holders > SECONDS / 2, "too little happened"
    worst_s = max(map(together_s, times.values()))
    print(f"{kind}: {holders} holders, seed {SEED}: at most {worst_s * 1000:.0f} ms together")
    assert worst_s <= BOUNDS_S[kind], f"seed {SEED}: {worst_s} s"


def together_s(times: dict[int, list[float]]) -> float:
    """Return how long two holders of a lock were at work at once; `times` are the steps of each, by its revision."""
    worst_s = last_s = 0.0
    for revision in sorted(times):
        worst_s = max(worst_s, last_s - min(times[revision]))
        last_s = max([last_s, *times[revision][:-1]])  # whoever is stopped in a step may finish it
    return worst_s
