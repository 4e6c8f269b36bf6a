"""Under any fault, two clients never hold the same lock at once for longer than the manual allows.

Competing processes are paused, partitioned and cancelled at random, and their leases are revoked. Each records when
it held a lock. QUORATE_EXCLUSION_S sets the duration, and QUORATE_SEED selects another run.
"""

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
from tests.support.oracle import ROOT, Member
from tests.support.tcp_proxy import Proxy
from tests.support.waiting import async_until

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]
SECONDS = float(os.environ.get("QUORATE_EXCLUSION_S", "10"))
SEED = int(os.environ.get("QUORATE_SEED", "1"))
WORKERS = 3
TTL_S = 2
FAULTS = ["stop", "partition", "disconnect"]
# How long two clients may hold a lock at once: the limits in docs/python/leases-and-locks.md, plus a margin.
BOUNDS_S = {
    "pauses-and-partitions": 0.05,
    "revoked-leases": TTL_S + 0.5,
}


async def inject_fault(
    fault: str, prefix: str, rng: random.Random, client: Client, proxy: Proxy, process: subprocess.Popen[bytes]
) -> None:
    """Inject one fault into a worker, and then end the fault."""
    pause_s = rng.choice([0.2, TTL_S, 2 * TTL_S])
    match fault:
        case "stop":
            process.send_signal(signal.SIGSTOP)
            await asyncio.sleep(pause_s)
            process.send_signal(signal.SIGCONT)
        case "partition":
            proxy.hold_responses(True)
            await asyncio.sleep(pause_s)
            proxy.hold_responses(False)
        case "disconnect":
            proxy.refusing = True
            proxy.cut(reset=rng.random() < 0.5)
            await asyncio.sleep(pause_s / 2)
            proxy.refusing = False
        case "revoke":
            found = await client.range(prefix, prefix=True)
            if found.kvs:
                with contextlib.suppress(LeaseLostError):
                    await client.lease_revoke(rng.choice(found.kvs).lease)
            await asyncio.sleep(0.3)


async def run_workers(member: Member, path: Path, faults: list[str]) -> None:
    """Run workers that record in `path` when they hold locks, and inject random faults."""
    rng = random.Random(SEED)
    proxies = [await Proxy(member.client_port).start() for _ in range(WORKERS)]
    processes = [
        subprocess.Popen(
            [
                sys.executable,
                "-m",
                "tests.e2e.client.worker",
                proxy.endpoint,
                str(path),
                str(rng.random())[2:8],
                str(TTL_S),
            ],
            env={**os.environ, "PYTHONPATH": f"{ROOT / 'src'}:{ROOT}"},
        )
        for proxy in proxies
    ]

    async def inject_faults(proxy: Proxy, process: subprocess.Popen[bytes]) -> None:
        while True:
            await asyncio.sleep(rng.random() * TTL_S)
            await inject_fault(rng.choice(faults), f"{path.name}/", rng, client, proxy, process)

    try:
        async with Client(member.endpoint) as client:
            await async_until(lambda: path.stat().st_size)
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(SECONDS):
                    await asyncio.gather(*map(inject_faults, proxies, processes, strict=True))
    finally:
        for process in processes:
            process.kill()
            process.wait()
        for proxy in proxies:
            await proxy.close()


def test_lock_holders_overlap_no_longer_than_documented(member: Member, tmp_path: Path) -> None:
    """The scenarios run concurrently, each with its own workers and locks."""

    async def run() -> None:
        async with asyncio.TaskGroup() as group:
            for kind in BOUNDS_S:
                (tmp_path / kind).touch()
                faults = [*FAULTS, "revoke"] if kind == "revoked-leases" else FAULTS
                group.create_task(run_workers(member, tmp_path / kind, faults))

    asyncio.run(run())
    for kind in BOUNDS_S:
        check_overlap(kind, tmp_path / kind)


def check_overlap(kind: str, path: Path) -> None:
    times: dict[str, dict[int, list[float]]] = defaultdict(lambda: defaultdict(list))
    for line in path.read_text().splitlines():
        name, revision, at_s = line.split()
        times[name][int(revision)].append(float(at_s))
    holders = sum(map(len, times.values()))
    assert holders > SECONDS / 2, "too few lock acquisitions for a meaningful test"
    worst_s = max(map(overlap_s, times.values()))
    print(f"{kind}: {holders} holders, seed {SEED}: at most {worst_s * 1000:.0f} ms of overlap")
    assert worst_s <= BOUNDS_S[kind], f"{kind}, seed {SEED}: {worst_s} s"


def overlap_s(times: dict[int, list[float]]) -> float:
    """Return the longest time for which two clients held the same lock at once.

    `times` maps the revision of each lock acquisition to the timestamps that the client recorded while holding the
    lock.
    """
    worst_s = last_s = 0.0
    for revision in sorted(times):
        worst_s = max(worst_s, last_s - min(times[revision]))
        # Ignore each holder's last timestamp. A process that resumes after a pause can record one more timestamp before
        # it notices that it has lost the lock.
        last_s = max([last_s, *times[revision][:-1]])
    return worst_s
