"""The three members under test, with their resource usage across a restart, and what they report about themselves."""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

import psutil

from bench.kubernetes import backups
from bench.kubernetes.processes import (
    FLAGS,
    BenchmarkError,
    Testbed,
    children_of,
    is_leader,
    main_thread_seconds,
    pid_of,
    start_all,
    tree_cpu_seconds,
)
from bench.settings import tuned
from quorate.client import BlockingClient, TlsOptions
from quorate.ops.backup.codec import generate_key
from tests.support.oracle import Member, upstream_binary
from tests.support.tls_members import TlsCluster
from tests.support.waiting import until

STATIC_POD_FLAGS = (*FLAGS, "--feature-gates=InitialCorruptCheck=true")
SAMPLE_INTERVAL_S = 0.5
BACKUP_TIMEOUT_S = 600
VERIFIED = "verified the archive"
ACTIONS = re.compile(r"^quorate_(?:limit_actions|autopilot_actions|prefix_growth_refusals)_total\S* (?!0$)\S+$", re.M)


class Usage(NamedTuple):
    """The members' resource usage at one time. CPU times are totals since the cluster's start."""

    time_s: float
    cpu_s: float  # of all members, with their agents and test restores
    loops_s: list[float]  # of each member's main thread
    anon_mb: float  # of the largest member
    anon_with_agent_mb: float  # of the member that is largest with its agent and test restore
    database_mb: float  # the largest file


def anonymous_mb(pid: int, with_children: bool) -> float:
    """Return a process's anonymous memory, or 0 if it has exited."""
    with contextlib.suppress(OSError):
        kib = sum(map(int, re.findall(r"^RssAnon:\s*(\d+)", Path(f"/proc/{pid}/status").read_text(), re.M)))
        return kib * 1024 / 1e6 + sum(anonymous_mb(child, True) for child in children_of(pid) if with_children)
    return 0


class Store:
    """A running cluster. A thread samples its usage into `history`."""

    def __init__(self, testbed: Testbed, members: list[Member]) -> None:
        self.testbed = testbed
        self.members = members
        self.history: list[Usage] = []
        self._earlier_faults: list[str] = []  # a restart resets a member's counters
        self._killed_cpu_s = 0.0
        self._killed_loops_s = dict.fromkeys(members, 0.0)
        self._lock = threading.Lock()

    def client(self) -> BlockingClient:
        pair = self.testbed.pair
        tls = TlsOptions(self.testbed.authority.cert, pair.cert, pair.key)
        return BlockingClient([member.endpoint for member in self.members], tls=tls, timeout_s=120)

    def usage(self) -> Usage:
        """Take a sample, and add it to the history."""
        with self._lock:
            running = [member for member in self.members if member.process]
            cpu_s = self._killed_cpu_s + sum(tree_cpu_seconds(pid_of(member)) for member in running)
            loops_s = [
                seconds + (main_thread_seconds(member) if member.process else 0)
                for member, seconds in self._killed_loops_s.items()
            ]
            sizes_mb = (max(anonymous_mb(pid_of(member), each) for member in running) for each in (False, True))
            database_mb = max(os.path.getsize(f"{member.data_dir}/member/snap/db") for member in running) / 1e6
            self.history.append(Usage(time.time(), cpu_s, loops_s, *sizes_mb, database_mb))
            return self.history[-1]

    @contextlib.contextmanager
    def sampled(self) -> Iterator[None]:
        def sample() -> None:
            try:
                while not done.wait(SAMPLE_INTERVAL_S):
                    self.usage()
            except BenchmarkError as error:  # a member has exited, and its clients might wait for it forever
                print(error, file=sys.stderr)
                os.kill(os.getpid(), signal.SIGINT)

        done, thread = threading.Event(), threading.Thread(target=sample)
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()

    def since(self, start: Usage) -> list[Usage]:
        """Return the samples from `start` until now."""
        self.usage()
        return [each for each in self.history if each.time_s >= start.time_s]

    def leader(self) -> Member:
        return until(lambda: next(filter(is_leader, self.members), None), why="the cluster has no leader")

    def kill(self, member: Member) -> None:
        """Kill a member and its agent, as the loss of their machine would."""
        self._earlier_faults = self.faults()
        with self._lock:
            children = psutil.Process(pid_of(member)).children(recursive=True)
            self._killed_cpu_s += tree_cpu_seconds(pid_of(member))
            self._killed_loops_s[member] += main_thread_seconds(member)
            member.kill()
        for child in children:
            with contextlib.suppress(psutil.NoSuchProcess):
                child.kill()

    def restart(self, member: Member) -> None:
        with self._lock:
            member.start(wait=False)
        member.wait_healthy(BACKUP_TIMEOUT_S)

    def records(self) -> Iterator[dict[str, Any]]:
        """Yield the records of all members' logs."""
        for member in self.members:
            yield from (json.loads(line) for line in member.log().splitlines() if line.startswith("{"))

    def times_of(self, message: str) -> list[float]:
        """Return when the members have logged a message. Unlike a request for metrics, this costs them nothing."""
        times = (record["ts"] for record in self.records() if record["msg"] == message)
        return sorted(datetime.fromisoformat(text).timestamp() for text in times)

    def faults(self) -> list[str]:
        """Describe the limits that have acted, autopilot's actions, and faults of the backup."""
        found = [
            f"{member.name}: {line}"
            for member in self.members
            for line in ACTIONS.findall(member.get("/metrics").decode())
        ]
        if backups.is_enabled(self.members):
            until(lambda: any(each.metric("quorate_backup_active") for each in self.members), why="no agent is active")
            found += backups.faults(self.members)
        return list(dict.fromkeys(self._earlier_faults + found))

    def warnings(self) -> list[str]:
        counts = Counter(record["msg"] for record in self.records() if record["level"] not in ("debug", "info"))
        return [f"logged {count} times: {message}" for message, count in counts.most_common()]


def restore(member: Member, snapshot: Path) -> None:
    command = [upstream_binary("etcdutl"), "snapshot", "restore", str(snapshot), f"--data-dir={member.data_dir}"]
    command += [f"--name={member.name}", f"--initial-cluster={member.initial_cluster}"]
    done = subprocess.run(
        [*command, f"--initial-advertise-peer-urls={member.peer_url}"], capture_output=True, check=False
    )
    if done.returncode:
        cause = done.stderr.decode().strip().rpartition("\n")[2]
        raise BenchmarkError(f"failed to restore {snapshot}; run the part control-plane again. {cause}")


@contextlib.contextmanager
def running(testbed: Testbed, kind: str, logs: Path, snapshot: Path | None = None, size: int = 3) -> Iterator[Store]:
    """Run a cluster, and afterwards copy its logs to files whose paths begin with `logs`.

    Three Quorate members have encrypted backups, and the first snapshot is verified before this yields.
    """
    cluster = TlsCluster([kind] * size, testbed.authority, testbed.pair, testbed.pair, [*STATIC_POD_FLAGS])
    with contextlib.closing(cluster):
        store = Store(testbed, [tuned(member) for member in cluster.members])
        if with_backups := kind == "quorate" and size > 1:
            backups.enable(store.members, recipient=generate_key()[1])
        for member in store.members if snapshot else []:
            restore(member, snapshot)
        try:
            start_all(store.members)
            if with_backups:
                until(lambda: store.times_of(VERIFIED), BACKUP_TIMEOUT_S, "the first backup was not verified")
            with store.sampled():
                yield store
        finally:
            for member in store.members:
                with contextlib.suppress(FileNotFoundError):
                    shutil.copy(member.log_path, f"{logs}-{member.name}.log")
