"""The processes of a run: members with mutual TLS, load generators, their resource usage and their cleanup."""

import contextlib
import hashlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import psutil

from bench.kubernetes import backups
from bench.kubernetes.results import Sample
from bench.settings import tuned
from tests.support.certificates import Authority
from tests.support.go import go_build
from tests.support.oracle import Member
from tests.support.ports import free_port
from tests.support.tls_members import TlsCluster
from tests.support.waiting import until

SOURCE = Path(__file__).with_name("generator")
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
# The first two are kubeadm's settings.
FLAGS = ("--snapshot-count=10000", "--watch-progress-notify-interval=5s", f"--quota-backend-bytes={8 << 30}")
START_TIMEOUT_S = 600
IDLE_WINDOW_S = 0.15  # longer than the interval between two commits of the database
IDLE_CPU_SHARE = 0.02
IDLE_CPU_SHARE_WITH_BACKUPS = 0.07  # of a member and its agent
IDLE_TIMEOUT_S = 15


class BenchmarkError(Exception):
    """A measurement failed, or its result would be invalid."""


def exit_status(benchmark: Callable[[], bool], *expected: type[Exception]) -> int:
    """Run a benchmark that returns whether it succeeded. Report Ctrl-C and `expected` errors without a traceback."""
    try:
        return 0 if benchmark() else 1
    except expected as error:
        print(error, file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
        return 130


@contextlib.contextmanager
def workspace() -> Iterator[Path]:
    """Yield the directory of all temporary files. At the end, kill all child processes and remove the directory.

    This also covers a process or a directory whose owner was interrupted before it could register its own cleanup.
    """

    def ignore_signals() -> None:
        for number in STOP_SIGNALS:
            signal.signal(number, signal.SIG_IGN)

    def interrupt(*_: object) -> None:
        ignore_signals()  # a second Ctrl-C must not interrupt the cleanup
        raise KeyboardInterrupt

    free_port()  # opens the port registry in the shared temporary directory, before that is replaced
    handlers = {number: signal.signal(number, interrupt) for number in STOP_SIGNALS}
    if handlers[signal.SIGHUP] == signal.SIG_IGN:  # under nohup
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
    tempfile.tempdir = folder = tempfile.mkdtemp(prefix="quorate-bench-")
    try:
        yield Path(folder)
    finally:
        ignore_signals()
        children = psutil.Process().children(recursive=True)
        for child in children:
            with contextlib.suppress(psutil.NoSuchProcess):
                child.kill()
        psutil.wait_procs(children, timeout=30)
        tempfile.tempdir = None
        shutil.rmtree(folder)
        for number, handler in handlers.items():
            signal.signal(number, handler)


def _build(executable: Path, *sources: Path) -> Path:
    try:
        return go_build(executable, *sources, module=SOURCE)
    except (OSError, subprocess.CalledProcessError) as error:
        raise BenchmarkError(f"failed to build the load generator, which needs Go: {error}") from None


def build_load(package: Path, scratch: Path) -> Path:
    """Build the Go files of another benchmark's package, and return the executable."""
    return _build(scratch / "load", *sorted(package.resolve().glob("*.go")))


def build_generator(scratch: Path) -> Path:
    """Return the load generator's executable. It is built once for each version of its source."""
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in sorted(SOURCE.iterdir()))).hexdigest()
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "quorate"
    executable = cache / f"bench-kubernetes-{digest[:12]}"
    if executable.exists():
        return executable
    built = _build(scratch / "generator")
    cache.mkdir(parents=True, exist_ok=True)
    partial = executable.with_suffix(f".{os.getpid()}")
    try:
        shutil.copy(built, partial)
        partial.replace(executable)
    finally:
        partial.unlink(missing_ok=True)
    return executable


class Generator:
    """A load generator process. generator/main.go describes the protocol."""

    def __init__(self, command: Sequence[str]) -> None:
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)

    def send(self, message: object) -> dict[str, Any]:
        """Send one message, and return the reply."""
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        with contextlib.suppress(BrokenPipeError):
            self.process.stdin.write(json.dumps(message).encode() + b"\n")
        if line := self.process.stdout.readline():
            return dict(json.loads(line))
        raise BenchmarkError(f"the load generator exited with status {self.process.wait()}")

    def prepare(self, workload: str, endpoint: str, in_flight: int = 1, count: int = 1, **more: int) -> dict[str, Any]:
        """Prepare a workload. The message "start" then runs it."""
        return self.send({"workload": workload, "endpoint": endpoint, "in_flight": in_flight, "count": count, **more})

    def run(self, workload: str, endpoint: str, in_flight: int, count: int, **more: int) -> dict[str, Any]:
        """Prepare and run a workload, and return the generator's figures."""
        self.prepare(workload, endpoint, in_flight, count, **more)
        return self.send("start")

    def __enter__(self) -> Generator:
        return self

    def __exit__(self, *_: object) -> None:
        with self.process:
            self.process.kill()


class Testbed:
    """Starts clusters and load generators that trust one CA."""

    def __init__(self, folder: Path, value_size: Sequence[int], put_size: int, default_etcd: bool = False) -> None:
        self.folder = folder
        self.default_etcd = default_etcd
        self.authority = Authority(folder / "certs")
        self.pair = self.authority.issue("bench", "bench")
        self.command = [
            str(build_generator(folder)),
            *(f"-cacert={self.authority.cert}", f"-cert={self.pair.cert}", f"-key={self.pair.key}"),
            *(f"-pod-min={value_size[0]}", f"-pod-max={value_size[1]}", f"-put-size={put_size}"),
        ]

    def generator(self, pods: int = 0) -> Generator:
        """Start a load generator for a cluster that will hold that many pods."""
        return Generator([*self.command, f"-pods={pods}"])

    @contextlib.contextmanager
    def cluster(self, kind: str, size: int, *flags: str, with_backups: bool = False) -> Iterator[list[Member]]:
        """Run a cluster, and yield its members with the leader first. Only Quorate can have backups."""
        # A long election timeout keeps a busy machine from changing the leader.
        timing = ["--election-timeout=5000"] if size > 1 else []
        cluster = TlsCluster([kind] * size, self.authority, self.pair, self.pair, [*FLAGS, *timing, *flags])
        with contextlib.closing(cluster):
            for member in cluster.members:
                if kind == "quorate" or not self.default_etcd:
                    tuned(member)
            if with_backups and kind == "quorate":
                backups.enable(cluster.members)
            members = start_all(cluster.members)
            if backups.is_enabled(members):  # the agents' start must not overlap a measurement
                wait_for_backup(members, {"revision": 1})
                until(lambda: not backups.faults(members), why=lambda: backups.faults(members))
                wait_until_idle(members)
            yield members


def start_all(members: Sequence[Member]) -> list[Member]:
    """Start the members, and return them with the leader first."""
    for member in members:
        member.start(wait=False)
    return wait_for_leader(members)


def wait_for_leader(members: Sequence[Member]) -> list[Member]:
    """Wait until the members are healthy, and return them with the leader first."""
    for member in members:
        member.wait_healthy(START_TIMEOUT_S)
    until(lambda: any(map(is_leader, members)), why="the cluster has no leader")
    return sorted(members, key=is_leader, reverse=True)


def is_leader(member: Member) -> bool:
    return member.metric("etcd_server_is_leader") == 1


def pid_of(member: Member) -> int:
    if member.process is None or member.process.poll() is not None:
        raise BenchmarkError(f"member {member.name} has exited:\n{member.log_tail()}")
    return member.process.pid


def children_of(pid: int) -> list[int]:
    """Return the children of a process's main thread. Unlike psutil, this does not scan all processes."""
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def tree_cpu_seconds(pid: int) -> float:
    """Return the CPU time of a process and its descendants, including those that have exited."""
    process = psutil.Process(pid)
    while True:  # if a child exits meanwhile, its time moves to the parent
        children, times = children_of(pid), process.cpu_times()
        # This is the clock that clock_getcpuclockid(3) returns. /proc/PID/stat has a resolution of only 10 ms.
        seconds: float = time.clock_gettime((~pid << 3) | 2) + times.children_user + times.children_system
        with contextlib.suppress(psutil.NoSuchProcess, OSError):
            return seconds + sum(map(tree_cpu_seconds, children))


def cpu_seconds(members: Sequence[Member]) -> float:
    """Return the CPU time of the members, with that of their backup agents and test restores."""
    return sum(tree_cpu_seconds(pid_of(member)) for member in members)


def main_thread_seconds(member: Member) -> float:
    """Return the CPU time of the thread that runs Quorate's event loop."""
    return int(Path(f"/proc/{pid_of(member)}/schedstat").read_text().split()[0]) / 1e9


def wait_for_backup(members: Sequence[Member], reply: Sample) -> None:
    """If the members have backups, wait until the revision in a generator's reply is archived."""
    if backups.is_enabled(members) and not backups.reaches(members, reply["revision"]):
        raise BenchmarkError(f"the backup did not reach revision {reply['revision']}:\n{members[0].log_tail()}")


def check_backup(members: Sequence[Member]) -> None:
    """If the members have backups, raise BenchmarkError unless those have run without a fault."""
    if backups.is_enabled(members) and (faults := backups.faults(members)):
        raise BenchmarkError(f"the backup did not keep running: {'; '.join(faults)}\n{members[0].log_tail()}")


def wait_until_idle(members: Sequence[Member]) -> None:
    """Wait until the members have finished their background work, such as commits and compactions."""
    share = IDLE_CPU_SHARE_WITH_BACKUPS if backups.is_enabled(members) else IDLE_CPU_SHARE
    deadline = time.monotonic() + IDLE_TIMEOUT_S
    while time.monotonic() < deadline:
        before = cpu_seconds(members)
        time.sleep(IDLE_WINDOW_S)
        if cpu_seconds(members) - before < IDLE_WINDOW_S * share * len(members):
            return


def memory_of(member: Member) -> Sample:
    """Return the resident memory, and the part of it that is not a mapped file."""
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid_of(member)}/status").read_text().splitlines())
    fields = {"rss_mb": "VmRSS", "anon_mb": "RssAnon"}
    return {metric: int(status[field].split()[0]) / 1024 for metric, field in fields.items()}


def measure(
    generator: Generator, members: Sequence[Member], via: Member, workload: str, in_flight: int, count: int, **more: int
) -> Sample:
    """Run a workload with the client connected to the member `via`.

    The CPU time is that of all members and their agents, and includes the work that remains after the last response.
    """

    def settled_times(reply: Sample) -> list[list[float]]:
        wait_for_backup(members, reply)
        wait_until_idle(members)
        return [[cpu_seconds([member]) for member in members], [main_thread_seconds(member) for member in members]]

    more["with_revision"] = backups.is_enabled(members)
    before = settled_times(generator.prepare(workload, via.endpoint, in_flight, count, **more))
    figures = generator.send("start")
    member_us, thread_us = (
        [(end - start) * 1e6 / figures["operations"] for start, end in zip(*times, strict=True)]
        for times in zip(before, settled_times(figures), strict=True)
    )
    check_backup(members)
    return {
        "rate": figures["operations"] / figures["seconds"],
        "cpu_us": sum(member_us),
        "busiest_member_us": max(member_us),
        "busiest_main_thread_us": max(thread_us),
        **figures,
        **memory_of(via),
    }
