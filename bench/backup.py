"""Measure continuous backup: the agent's memory and lag, its effect on put latency, and the time of a restore.

    python -m bench.backup [--kind quorate|upstream] [--scales 0.1 1] [--latency-dirs /tmp /dev/shm]

At scale 1, one member holds 1 GB in values of 4,000 bytes, half of them random, and then takes a million puts of 256
bytes as fast as it can. The archive is an encrypted directory. The agent's memory is the sum of the resident memory of
its processes, sampled every 20 ms through a snapshot, the peak load and two test restores.

Latency is measured on a new member, with and without the agent in turn. It is also measured with the data in memory,
because slow fsyncs can hide what the agent adds.
"""

import argparse
import asyncio
import gc
import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace

import psutil
import uvloop

from bench.settings import tuned
from quorate.cli.benchmark.context import DIAL_TIMEOUT_S
from quorate.cli.benchmark.load import Call, Run
from quorate.cli.benchmark.pool import Pool
from quorate.cli.benchmark.report import LatencyReport
from quorate.client import BlockingClient, Client
from quorate.client.policy import client_limits
from quorate.ops.backup.catalog import history_names, read_tip
from quorate.ops.backup.codec import generate_key
from quorate.ops.backup.objects import now_us
from quorate.ops.backup.records import Head
from quorate.ops.backup.store import open_store
from quorate.proto import rpc_pb2 as pb
from tests.support.internal_errors import check_output
from tests.support.oracle import KIND_NAMES, Member, upstream_binary
from tests.support.waiting import until

QUORATE = str(Path(sys.executable).with_name("quorate"))
ENVIRONMENT = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}  # the compiled build
KEYS, VALUE_BYTES, CHANGES, CHANGE_BYTES = 250_000, 4000, 1_000_000, 256
RATE, LATENCY_S, LATENCY_ROUNDS = 1000, 2, 15
PATIENCE_S = 900


class Measured:
    """A process whose peak memory, with that of its children, is sampled."""

    def __init__(self, *command: object) -> None:
        self._log = tempfile.TemporaryFile("w+")  # noqa: SIM115 - `wait` closes it
        self.process = subprocess.Popen(list(map(str, command)), env=ENVIRONMENT, stdout=self._log, stderr=self._log)
        self.peak = 0
        self.sampling = True
        threading.Thread(target=self._sample, daemon=True).start()

    def wait(self) -> int:
        """Wait for the exit, check the output, and return the exit status."""
        status = self.process.wait()
        with self._log as log:
            log.seek(0)
            check_output("the measured command", log.read(), status)
        return status

    def _sample(self) -> None:
        with suppress(psutil.NoSuchProcess):
            root = psutil.Process(self.process.pid)
            children = Path(f"/proc/{root.pid}/task/{root.pid}/children")
            while self.sampling and self.process.returncode is None:
                with suppress(psutil.NoSuchProcess, OSError):
                    tree = [root, *[psutil.Process(int(pid)) for pid in children.read_text().split()]]
                    # Between fork and exec, a child reports the memory of its parent.
                    sizes = {tuple(each.cmdline()): each.memory_info().rss for each in tree}
                    self.peak = max(self.peak, sum(sizes.values()))
                time.sleep(0.02)


@contextmanager
def agent(member: Member, archive: Path, *flags: str) -> Iterator[Measured]:
    started_us = now_us()
    measured = Measured(QUORATE, "backup", "run", archive, f"--endpoints={member.endpoint}", *flags)

    def has_snapshot() -> bool:
        assert measured.process.poll() is None, "the agent has exited"
        return bool(head(archive).snapshot) and head(archive).time_us > started_us

    try:
        until(has_snapshot, PATIENCE_S)
        yield measured
    finally:
        measured.process.terminate()
        measured.wait()


def head(archive: Path) -> Head:
    store = open_store(str(archive))
    return next((read_tip(store, name) for name in history_names(store)), Head())


def revision(member: Member) -> int:
    with BlockingClient(member.endpoint) as client:
        return client.status().header.revision


def key_of(number: int) -> bytes:
    return b"/registry/pods/namespace-%02d/pod-%08d" % (number % 10, number // 10)


async def put_all(member: Member, requests: Iterable[pb.PutRequest], total: int) -> float:
    """Send the requests with the engine of `quorate benchmark`, 200 at a time, and return the rate.

    The command itself repeats one value, which the archive would compress to nothing.
    """
    pool = Pool([member.endpoint], None, DIAL_TIMEOUT_S, client_limits())
    try:
        await pool.open(10)
        report = LatencyReport("put")
        calls = (Call(b"/etcdserverpb.KV/Put", request.SerializeToString(), report) for request in requests)
        await Run(SimpleNamespace(pool=pool, clients=200), calls, total).go()
        report.finish()
    finally:
        await pool.close()
    assert not report.errors, report.errors
    return report.per_second


def put_many(member: Member, total: int, size: int, keys: int) -> float:
    """Put values that compress to half their size, and return the rate."""
    rng, before = random.Random(1), revision(member)
    requests = (
        pb.PutRequest(key=key_of(number % keys), value=rng.randbytes(size // 2) + b"v" * (size // 2))
        for number in range(total)
    )
    rate = uvloop.run(put_all(member, requests, total))
    assert revision(member) == before + total
    return rate


async def put_p99_ms(member: Member) -> float:
    """Start a put every millisecond, whether or not earlier ones have finished."""
    latencies: list[float] = []
    async with Client(member.endpoint) as client, asyncio.TaskGroup() as calls:

        async def put(number: int) -> None:
            begun_s = time.perf_counter()
            await client.put(key_of(number % 1000), b"v" * CHANGE_BYTES)
            latencies.append(time.perf_counter() - begun_s)

        await client.status()
        start_s = time.perf_counter()
        for number in range(RATE * LATENCY_S):
            while time.perf_counter() < start_s + number / RATE:
                await asyncio.sleep(0.001)
            calls.create_task(put(number))
    return 1000 * statistics.quantiles(latencies, n=100)[-1]


def timed(*command: object) -> tuple[float, int]:
    """Return the seconds and the peak memory of a command."""
    begun_s, measured = time.perf_counter(), Measured(*command)
    assert measured.wait() == 0, command
    return time.perf_counter() - begun_s, measured.peak


def measure(kind: str, scale: float, folder: Path) -> dict[str, str]:
    archive, (secret, public) = folder / "archive", generate_key()
    (folder / "key").write_text(secret)
    recipient, keys, changes = f"--recipient={public}", int(KEYS * scale), int(CHANGES * scale)
    with closing(tuned(Member(kind, flags=["--quota-backend-bytes=8000000000"]))) as member:
        member.start()
        put_many(member, keys, VALUE_BYTES, keys)
        begun_s = time.perf_counter()
        with agent(member, archive, recipient, f"--verify-interval={int(30 + 60 * scale)}s") as measured:
            snapshot_s = time.perf_counter() - begun_s
            until(lambda: head(archive).verified_us, PATIENCE_S)
            rate = put_many(member, changes, CHANGE_BYTES, keys)
            begun_s, last = time.perf_counter(), revision(member)
            until(lambda: head(archive).revision == last, PATIENCE_S)
            lag_s = time.perf_counter() - begun_s
            until(lambda: head(archive).verified_revision == last, PATIENCE_S)
        tip = head(archive)
        assert "-first-" in tip.snapshot, "the restore would not replay all changes"
        source = [QUORATE, "restore", archive, "--identity", folder / "key"]
        restore_s, restore_peak = timed(*source, "--data-dir", folder / "data")
        timed(*source, "--output", folder / "out.db")
        upstream_s, _ = timed(
            upstream_binary("etcdutl"), "snapshot", "restore", folder / "out.db", "--data-dir", folder / "up"
        )
        for name in ("data", "up"):
            shutil.rmtree(folder / name)
        rate_without = put_many(member, changes // 2, CHANGE_BYTES, keys)

    return {
        "database and changes": f"{tip.database_bytes / 1e6:.0f} MB, {changes:,}",
        "first snapshot": f"{snapshot_s:.1f} s",
        "peak puts per second: with agent, without": f"{rate:,.0f}, {rate_without:,.0f}",
        "archive complete after the last put": f"{lag_s:.1f} s",
        "agent's peak memory": f"{measured.peak / 1e6:.0f} MB",
        "restore to a data directory": f"{restore_s:.1f} s, {restore_peak / 1e6:.0f} MB",
        "upstream etcdutl on the finished snapshot": f"{upstream_s:.1f} s ({upstream_s / restore_s:.2f} of that)",
    }


def measure_latency(kind: str, folder: Path, data_dir: Path) -> dict[str, str]:
    archive, recipient = folder / "archive", f"--recipient={generate_key()[1]}"
    without, with_agent = [], []
    gc.disable()  # its pauses in this process would count as latency
    with closing(tuned(Member(kind, str(data_dir)))) as member:
        member.start()
        for _ in range(LATENCY_ROUNDS):
            without.append(uvloop.run(put_p99_ms(member)))
            with agent(member, archive, recipient) as measured:
                measured.sampling = False
                until(lambda: head(archive).verified_us and head(archive).revision == revision(member))
                with_agent.append(uvloop.run(put_p99_ms(member)))
    gc.enable()

    def spread(values: list[float]) -> str:
        return f"{statistics.median(values):.2f} ms ({min(values):.2f} to {max(values):.2f})"

    return {
        "without the agent": spread(without),
        "with the agent": spread(with_agent),
        "ratio of the medians": f"{statistics.median(with_agent) / statistics.median(without):.2f}",
    }


def show(title: str, rows: dict[str, str]) -> None:
    print(title, *[f"  {name:44}{value}" for name, value in rows.items()], sep="\n", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kind", choices=KIND_NAMES, default="quorate")
    parser.add_argument("--scales", type=float, nargs="*", default=[0.1, 1])
    parser.add_argument("--latency-dirs", nargs="*", default=[tempfile.gettempdir(), "/dev/shm"])
    args = parser.parse_args()
    for parent in args.latency_dirs:
        with tempfile.TemporaryDirectory() as folder, tempfile.TemporaryDirectory(dir=parent) as data:
            rows = measure_latency(args.kind, Path(folder), Path(data, "data"))
        show(f"{KIND_NAMES[args.kind]}, put p99 at {RATE} per second, data in {parent}", rows)
    for scale in args.scales:
        with tempfile.TemporaryDirectory(prefix="quorate-bench-") as folder:
            show(f"{KIND_NAMES[args.kind]}, scale {scale}", measure(args.kind, scale, Path(folder)))


if __name__ == "__main__":
    main()
