"""Measure the operations on a large database, beside etcd and beside the plain disk operations that they need.

One member is filled by overwriting random keys, until half of its database is history. During each step another
client puts a small key every 10 ms, and a thread fsyncs a small file on the same disk. A step's floor is the time of
its largest read, write or SHA-256, at the rates of a plain file of the database's size.

It needs Linux, and free space for 2.1 times the size in $TMPDIR. All values are equal, so that the backup takes none.
"""

import argparse
import hashlib
import json
import os
import shutil
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc

from bench.backup import ENVIRONMENT, QUORATE, agent
from bench.kubernetes.processes import BenchmarkError, cpu_seconds, memory_of, pid_of, workspace
from bench.settings import tuned
from quorate.base.fsync import drop_cache
from quorate.proto.rpc_pb2 import PutRequest
from tests.support.oracle import KIND_NAMES, Member, upstream_binary
from tests.support.rpc import Client
from tests.support.waiting import until

TIMEOUT_S = 3600
PUTS_PER_KEY = 1.594  # the x at which random puts leave half of themselves live: 1 - exp(-x) = x / 2
BLOCK = os.urandom(1 << 20)
PROBE_KEY = "cHJvYmU="  # "probe" in Base64
ALL_KEYS = {"key": "AA==", "range_end": "AA==", "count_only": True}
LIST = """
import sys
from quorate.client import BlockingClient
with BlockingClient(sys.argv[1]) as client:
    page = client.range("/registry/pods/", "/registry/pods0", limit=500)
    revision, left = page.header.revision, page.count - len(page.kvs)
    while page.more:
        page = client.range(page.kvs[-1].key + b"\\0", "/registry/pods0", limit=500, revision=revision)
        left -= len(page.kvs)
    assert left == 0
"""


def seconds_of(call: Callable[[], object]) -> float:
    begun_s = time.perf_counter()
    call()
    return time.perf_counter() - begun_s


def measure_floors(path: Path, size: int) -> dict[str, float]:
    """Return the floor of each step in seconds."""
    offsets, buffer, digest = range(0, size, len(BLOCK)), bytearray(BLOCK), hashlib.sha256()
    with path.open("w+b", buffering=0) as file:
        write = seconds_of(lambda: ([file.write(BLOCK) for _ in offsets], os.fsync(file.fileno())))
        drop_cache(file.fileno())
        cold, again = (seconds_of(lambda: [os.preadv(file.fileno(), [buffer], at) for at in offsets]) for _ in range(2))
    path.unlink()
    sha = seconds_of(lambda: [digest.update(BLOCK) for _ in offsets])
    print(f"plain file: write {write:.1f} s, cold read {cold:.1f} s, second read {again:.1f} s, SHA-256 {sha:.1f} s")
    return {
        "fill": 2 * write,  # the WAL and the database
        "cold start": cold,
        "paged list": again / 2,
        "snapshot": max(again, sha, write),
        "snapshot restore": max(again, sha, write),
        "new learner": max(again, write),
        "compaction": max(again, write / 5),  # the live values that share a leaf page with a deleted one
        "defragmentation": write / 2,
        "backup": sha / 2,
        "backup restore": max(sha, write) / 2,
    }


def call(member: Member, path: str, body: object, timeout_s: float = TIMEOUT_S) -> Any:
    """Call the JSON gateway. Raises OSError."""
    with urllib.request.urlopen(f"{member.http_url}/v3/{path}", json.dumps(body).encode(), timeout_s) as response:
        return json.load(response)


def revision(member: Member) -> int:
    """Return the member's own revision; 0 if it does not serve yet."""
    pid_of(member)
    try:
        return int(call(member, "kv/range", {"key": PROBE_KEY, "serializable": True}, 5)["header"]["revision"])
    except OSError:
        return 0


def run(*command: object) -> None:
    done = subprocess.run(list(map(str, command)), env=ENVIRONMENT, capture_output=True, text=True, check=False)
    if done.returncode:
        raise BenchmarkError(f"{command[:3]} failed: {done.stderr[-1000:]}")


@dataclass
class Row:
    """The figures of one step on one server."""

    seconds: float = 0
    cpu_s: float = 0
    heap_mb: float = 0
    put_ms: float = 0  # the longest
    fsync_ms: float = 0
    failed: int = 0

    def __str__(self) -> str:
        if not self.cpu_s:
            return f"{self.seconds:6.1f} s"
        return (
            f"{self.seconds:6.1f} s, CPU {self.cpu_s:5.1f} s, heap {self.heap_mb:4.0f} MB, "
            f"slowest put {self.put_ms:5.0f} ms, slowest fsync {self.fsync_ms:5.0f} ms, {self.failed} failed"
        )


class Run:
    """The steps on one server."""

    def __init__(self, kind: str, size: int, folder: Path) -> None:
        self.member = tuned(Member(kind, flags=[f"--quota-backend-bytes={3 * size}"]))
        self.rows: dict[str, Row] = {}
        self.size = size
        self.folder = folder

    def record(self, name: str, row: Row) -> None:
        self.rows[name] = row
        print(f"{KIND_NAMES[self.member.kind]:8}{name:17}{row}", flush=True)

    @contextmanager
    def step(self, name: str, members: list[Member] | None = None, serving: bool = True) -> Iterator[None]:
        """Measure the body. CPU time is the sum over `members`, and heap their maximum."""
        members, row, ended = members or [self.member], Row(), threading.Event()

        def put() -> None:
            try:
                client.call("KV/Put", PutRequest(key=b"probe", value=b"v"), TIMEOUT_S)
            except grpc.RpcError:
                row.failed += 1

        def peak(measure: Callable[[], float], interval_s: float) -> float:
            highest = measure()
            while not ended.wait(interval_s):
                highest = max(highest, measure())
            return highest

        with (
            (self.folder / "fsync").open("wb") as file,
            Client(self.member.endpoint) as client,
            ThreadPoolExecutor(3) as pool,
        ):
            fd = file.fileno()
            probes = (
                lambda: max(memory_of(each)["anon_mb"] for each in members),
                lambda: 1000 * seconds_of(put) if serving else 0,
                lambda: 1000 * seconds_of(lambda: (os.write(fd, BLOCK[:100]), os.fdatasync(fd))),
            )
            peaks = pool.map(peak, probes, (0.05, 0.01, 0.01))
            begun_s, cpu_s = time.perf_counter(), cpu_seconds(members)
            try:
                yield
            finally:
                ended.set()
            row.seconds, row.cpu_s = time.perf_counter() - begun_s, cpu_seconds(members) - cpu_s
            row.heap_mb, row.put_ms, row.fsync_ms = peaks
        self.record(name, row)

    def etcdctl(self, name: str, *words: object) -> None:
        with self.step(name):
            run(upstream_binary("etcdctl"), f"--endpoints={self.member.url}", f"--command-timeout={TIMEOUT_S}s", *words)

    def fill(self, value_size: int) -> None:
        puts = self.size // value_size
        self.member.start()
        with self.step("fill"):
            run(
                *(QUORATE, "benchmark", "put", f"--endpoints={self.member.url}", f"--total={puts}", "--clients=64"),
                *("--conns=4", f"--key-space-size={int(puts / PUTS_PER_KEY)}", f"--val-size={value_size}"),
                *("--key-size=24", "--prefix=/registry/pods/"),
            )
        probes = int(call(self.member, "kv/range", {"key": PROBE_KEY})["kvs"][0]["version"])
        if (stored := revision(self.member) - 1 - probes) != puts:
            raise BenchmarkError(f"only {stored} of {puts} puts were stored")

    def restart(self) -> None:
        member, last = self.member, revision(self.member)
        member.stop(timeout=TIMEOUT_S)
        for path in Path(member.data_dir).glob("member/*/*"):
            with path.open("rb") as file:
                drop_cache(file.fileno())
        member.start(wait=False)
        with self.step("cold start", serving=False):
            until(lambda: revision(member) >= last, TIMEOUT_S)
        member.wait_healthy()

    def paged_list(self) -> None:
        with self.step("paged list"):
            run(sys.executable, "-c", LIST, self.member.url)

    def snapshot(self) -> None:
        self.etcdctl("snapshot", "snapshot", "save", self.folder / "snapshot.db")

    def restore_snapshot(self) -> None:
        member, path = self.member, self.folder / "snapshot.db"
        etcdutl = Path(QUORATE).with_name("etcdutl") if member.kind == "quorate" else upstream_binary("etcdutl")
        self.restore("snapshot restore", etcdutl, "snapshot", "restore", path)
        path.unlink()

    def add_learner(self) -> None:
        member, last = self.member, revision(self.member)
        with closing(tuned(Member(member.kind, flags=member.flags, name="learner"))) as learner:
            added = call(member, "cluster/member/add", {"peerURLs": [learner.peer_url], "isLearner": True})
            learner.initial_cluster = ",".join(f"{each.name}={each.peer_url}" for each in (member, learner))
            learner.initial_cluster_state = "existing"
            with self.step("new learner", [member, learner.start(wait=False)]):
                until(lambda: revision(learner) >= last, TIMEOUT_S)
            call(member, "cluster/member/remove", {"ID": added["member"]["ID"]})

    def back_up(self) -> None:
        """Run the agent until its first snapshot is in the archive."""
        # The member frees its old file in steps.
        until(lambda: shutil.disk_usage(self.folder).free > 1.5 * self.size, TIMEOUT_S)
        with self.step("backup"), agent(self.member, self.folder / "archive", f"--work-dir={self.folder}"):
            pass

    def restore(self, name: str, *command: object) -> None:
        """Replace the member's data directory by the one that a command creates, and check that all keys are back."""
        member = self.member
        keys = call(member, "kv/range", ALL_KEYS)["count"]
        member.kill()
        shutil.rmtree(member.data_dir)
        os.sync()
        flags = [
            f"--initial-cluster={member.name}={member.peer_url}",
            f"--initial-advertise-peer-urls={member.peer_url}",
        ]
        seconds = seconds_of(lambda: run(*command, f"--data-dir={member.data_dir}", f"--name={member.name}", *flags))
        member.start(wait=False).wait_healthy(TIMEOUT_S)
        assert call(member, "kv/range", ALL_KEYS)["count"] == keys
        self.record(name, Row(seconds))

    def all_steps(self, value_size: int) -> dict[str, Row]:
        steps = [
            lambda: self.fill(value_size),
            self.restart,
            self.paged_list,
            self.snapshot,
            self.restore_snapshot,
            self.add_learner,
            lambda: self.etcdctl("compaction", "compaction", "--physical", revision(self.member)),
            lambda: self.etcdctl("defragmentation", "defrag"),
        ]
        if self.member.kind == "quorate":
            steps += [self.back_up, lambda: self.restore("backup restore", QUORATE, "restore", self.folder / "archive")]
        with closing(self.member):
            for step in steps:
                os.sync()  # finishes the deletions of the previous step
                step()
        return self.rows


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gb", type=float, default=8, help="total size of the values (default: 8)")
    parser.add_argument("--value-size", type=int, default=12_000, help="in bytes (default: 12000)")
    parser.add_argument("--kinds", nargs="+", choices=KIND_NAMES, default=list(KIND_NAMES))
    args = parser.parse_args()
    size = int(args.gb * 1e9)
    with workspace() as folder:
        if shutil.disk_usage(folder).free < 2.1 * size:
            parser.error(f"{folder.parent} has less than {2.1 * args.gb:.0f} GB free; set TMPDIR")
        floors = measure_floors(folder / "plain", size)
        results = [Run(kind, size, folder).all_steps(args.value_size) for kind in args.kinds]
    print("\n| Step | seconds | floor | heap MB | slowest put ms | slowest fsync ms |\n|---|--:|--:|--:|--:|--:|")
    for name, floor in floors.items():
        rows = [result[name] for result in results if name in result]
        seconds, *more = (
            " / ".join(format(getattr(row, field), style) for row in rows if getattr(row, field))
            for field, style in (("seconds", ".1f"), ("heap_mb", ",.0f"), ("put_ms", ",.0f"), ("fsync_ms", ",.0f"))
        )
        if rows:
            print(f"| {name} | {seconds} | {floor:.1f} | {' | '.join(more)} |")


if __name__ == "__main__":
    main()
