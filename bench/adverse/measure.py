"""One run: one server under one condition."""

import contextlib
import http.client
import re
import signal
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

from bench.adverse.conditions import MIB, PAUSE_MS, Condition
from bench.adverse.members import AdverseCluster, AdverseMember, database, prepared_cluster
from bench.kubernetes.processes import BenchmarkError, Testbed
from bench.kubernetes.results import Sample
from tests.support.waiting import until

IN_FLIGHT = 32
START_TIMEOUT_S = 120
SAMPLE_INTERVAL_S = 0.05
BETWEEN_PAUSES_S = 1.5
BACKLOG_ENTRIES = 11_000  # more than the default of --snapshot-count, after which both servers compact the Raft log
SNAPSHOT_RATE = 1500  # requests per second, which write about 2.5 MB; a faster server must not get a longer backlog
CATCH_UP_TIMEOUT_S = 60
POLL_INTERVAL_S = 0.5
FSYNC = "etcd_disk_wal_fsync_duration_seconds"
ROUND_TRIP = "etcd_network_peer_round_trip_time_seconds"


class Usage:
    """Samples the members' use of memory and disk, so that the figures of a killed member are known too."""

    def __init__(self, members: Sequence[AdverseMember]) -> None:
        self._members = members
        self._read_bytes = {member.name: 0 for member in members}
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.peak_bytes = 0

    def read_bytes(self) -> int:
        return sum(self._read_bytes.values())

    def _run(self) -> None:
        while not self._ended.wait(SAMPLE_INTERVAL_S):
            for member in self._members:
                if (process := member.process) is None:
                    continue
                with contextlib.suppress(OSError, IndexError):  # the member has exited
                    text = "".join(Path(f"/proc/{process.pid}/{file}").read_text() for file in ("io", "status"))
                    self._read_bytes[member.name] = int(re.findall(r"read_bytes: (\d+)", text)[0])
                    self.peak_bytes = max(self.peak_bytes, int(re.findall(r"RssAnon:\s+(\d+)", text)[0]) * 1024)

    def __enter__(self) -> Usage:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._thread.join()


def evidence(members: Sequence[AdverseMember]) -> Sample:
    """Return the servers' and the kernel's own view of the condition, since the members' start."""
    total: Counter[str] = Counter()
    for member in members:
        with contextlib.suppress(OSError, http.client.HTTPException):
            for name, labels, value in re.findall(r"^(etcd_\w+)(\S*) (\S+)$", member.get("/metrics").decode(), re.M):
                total[name + labels if name.endswith("_bucket") else name] += float(value)
    means = {"wal_fsync_ms": FSYNC, "peer_round_trip_ms": ROUND_TRIP}
    return {
        **{key: 1000 * total[f"{name}_sum"] / n for key, name in means.items() if (n := total[f"{name}_count"])},
        "fsyncs_over_1s": total[f"{FSYNC}_count"] - total[f'{FSYNC}_bucket{{le="1.024"}}'],
        "limit_hits": sum(group.limit_hits() for member in members for group in member.cgroups),
    }


@contextlib.contextmanager
def load(cluster: AdverseCluster, pods: int, rate: int = 0, via: Sequence[AdverseMember] = ()) -> Iterator[Sample]:
    """Send requests to `via`, or all running members, during the block. Afterwards, the sample has the figures."""
    sample: Sample = {}
    with cluster.testbed.generator(pods) as generator:
        endpoints = ",".join(member.endpoint for member in via or cluster.running())
        generator.prepare("endure", endpoints, IN_FLIGHT, rate=rate)
        generator.send("start")
        yield sample
        sample |= generator.send("stop")
    sample |= {"rate": sample["operations"] / sample["seconds"], "failed": sum(sample["errors"].values())}


def write_backlog(cluster: AdverseCluster) -> None:
    """Write until the Raft log no longer has the entries that the stopped follower needs."""
    member = cluster.members[0]
    with load(cluster, pods=0):
        deadline = time.monotonic() + START_TIMEOUT_S
        while member.status().raftAppliedIndex < BACKLOG_ENTRIES:
            if time.monotonic() > deadline or any(member.has_exited() for member in cluster.members):
                raise BenchmarkError(f"failed to write {BACKLOG_ENTRIES} entries: {member.log_tail(1000)}")
            time.sleep(POLL_INTERVAL_S)


def catch_up(cluster: AdverseCluster, follower: AdverseMember) -> Sample:
    """Start the follower, and wait until it has applied what the others had committed at the previous poll."""
    others = cluster.running()
    started = time.monotonic()
    follower.start(wait=False)
    sample: Sample = {"behind": 1}
    while sample["behind"] and time.monotonic() - started < CATCH_UP_TIMEOUT_S and not follower.has_exited():
        committed = max(member.status().raftIndex for member in others)
        time.sleep(POLL_INTERVAL_S)
        if follower.status(POLL_INTERVAL_S).raftAppliedIndex >= committed > 0:
            sample = {"behind": 0, "catch_up_s": time.monotonic() - started}
    logs = "".join(member.log() for member in others)
    return sample | {"snapshots": logs.count('"sending database snapshot"')}


def pause_disks(cluster: AdverseCluster, which: str, seconds: float) -> None:
    """Pause the disks as often as fits the time, but at least once."""
    period_s = PAUSE_MS / 1000 + BETWEEN_PAUSES_S
    for _ in range(max(1, int(seconds / period_s))):
        time.sleep(BETWEEN_PAUSES_S / 2)
        for member in cluster.members if which == "all" else [cluster.leader()]:
            cluster.pause_disk(member)
        time.sleep(period_s - BETWEEN_PAUSES_S / 2)


def start_and_load(cluster: AdverseCluster, condition: Condition, seconds: float, usage: Usage) -> Sample:
    started = time.monotonic()
    for member in cluster.members:
        if member is not cluster.late:
            member.start(wait=False)
    for member in cluster.running():
        member.wait_healthy(START_TIMEOUT_S)
        member.require_compiled()
    start_s = time.monotonic() - started
    if condition.snapshot:
        write_backlog(cluster)
    cluster.charge_page_cache()
    term, read_bytes = until(cluster.term, why="no member reports its term"), usage.read_bytes()
    with load(cluster, condition.pods, SNAPSHOT_RATE if condition.snapshot else 0) as sample:
        end = time.monotonic() + seconds
        if cluster.late:
            sample |= catch_up(cluster, cluster.late)
        if condition.pause:
            pause_disks(cluster, condition.pause, seconds)
        time.sleep(max(0, end - time.monotonic()))
    sample |= {"start_s": start_s, "read_mb": (usage.read_bytes() - read_bytes) / 1e6}
    if last_term := cluster.term():
        sample["elections"] = last_term - term
    return sample | evidence(cluster.running())


def measure(testbed: Testbed, condition: Condition, executable: str, seconds: float) -> Sample:
    """Run Quorate's `executable`, or upstream etcd if that is empty. A member that exits is not restarted."""
    with prepared_cluster(testbed, condition, [executable] * 3) as cluster, Usage(cluster.members) as usage:
        try:
            sample = start_and_load(cluster, condition, seconds, usage)
        except BenchmarkError, RuntimeError, AssertionError, OSError:
            if not any(member.process and member.process.poll() == -signal.SIGKILL for member in cluster.members):
                raise
            sample = {"rate": 0}  # a kill before the load is a result
        exits = {
            member.name: {"status": member.process.poll(), "log": member.log_tail(1000)}
            for member in cluster.members
            if member.process and member.has_exited()
        }
    if not exits and (reason := condition.missing_effect(sample, database(testbed, condition.pods).stat().st_size)):
        raise BenchmarkError(f"the condition did not take effect: {reason}")
    return sample | {"peak_mib": usage.peak_bytes / MIB, "killed": len(exits), "exits": exits}
