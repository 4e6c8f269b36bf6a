"""Three members with the settings of deploy/, on copies of one database, under a condition."""

import contextlib
import functools
import os
import subprocess
import urllib.request
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

import grpc

from bench.adverse.cgroups import Cgroup, cgroup, settings_of
from bench.adverse.conditions import PAUSE_MS, Condition, UnavailableError
from bench.kubernetes.processes import BenchmarkError, Generator, Testbed, pid_of
from bench.settings import tuned
from quorate.proto.rpc_pb2 import StatusRequest, StatusResponse
from tests.support.oracle import Member, upstream_binary
from tests.support.ports import free_port
from tests.support.rpc import unary
from tests.support.tls_members import TlsCluster, TlsMember

FLAGS = ("--auto-compaction-retention=1h", "--initial-cluster-state=existing")
SNAPSHOT_BYTES_PER_SECOND = 50_000_000  # stands for a larger database on a faster network


@functools.cache
def database(testbed: Testbed, pods: int) -> Path:
    """Return a database file with that many pods. Upstream etcd writes it, once."""
    with testbed.cluster("upstream", 1, "--unsafe-no-fsync") as (member,), testbed.generator() as generator:
        generator.run("bulk", member.endpoint, 4, pods, keys=pods)
        member.stop()
        path = Path(member.data_dir, "member/snap/db").rename(testbed.folder / f"{pods}.db")
    flush(path)
    return path


def flush(path: Path) -> None:
    """Write a file to the disk now, and not during a measurement."""
    with path.open("rb") as file:
        os.fsync(file.fileno())


class AdverseMember(TlsMember):
    """A member of upstream etcd, or of the Quorate build whose `etcd` is `executable`."""

    def __init__(self, cluster: TlsCluster, name: str, executable: str) -> None:
        kind = "quorate" if executable else "upstream"
        super().__init__(kind, cluster.authority, [*cluster.flags], name, cluster.client, peers=True)
        self.cluster, self.executable = cluster, executable
        self.cgroups: list[Cgroup] = []
        self.database = Path(self.data_dir, "member/snap/db")
        self.disk = f"{self.owned}/disk"  # the socket of generator/disk.go
        self.metrics_url = f"http://127.0.0.1:{free_port()}"
        self.flags.append(f"--listen-metrics-urls={self.metrics_url}")
        tuned(self)

    def start(self, wait: bool = True) -> Member:
        with mock.patch.dict(os.environ, QUORATE_ETCD=self.executable, QUORATE_PATH=""):
            return super().start(wait)

    def get(self, path: str, timeout: float = 10) -> bytes:
        with urllib.request.urlopen(self.metrics_url + path, timeout=timeout) as response:
            return bytes(response.read())

    def status(self, timeout: float = 5) -> StatusResponse:
        """Return the member's status, which is all zeros if the member does not respond."""
        try:
            with self.cluster.channel(self) as channel:
                return unary(channel, "Maintenance/Status")(StatusRequest(), timeout=timeout)
        except grpc.RpcError:
            return StatusResponse()

    def has_exited(self) -> bool:
        return self.process is not None and self.process.poll() is not None

    def require_compiled(self) -> None:
        if self.executable and "/quorate/native__mypyc" not in Path(f"/proc/{pid_of(self)}/maps").read_text():
            raise BenchmarkError(f"{self.executable} is not a compiled build of Quorate")

    def restore(self, source: Path, launcher: Sequence[str]) -> None:
        """Create the data directory."""
        command = [*launcher, upstream_binary("etcdutl"), "snapshot", "restore", str(source), "--skip-hash-check"]
        command += [f"--name={self.name}", f"--data-dir={self.data_dir}", f"--initial-cluster={self.initial_cluster}"]
        done = subprocess.run(
            [*command, f"--initial-advertise-peer-urls={self.peer_url}"], capture_output=True, check=False
        )
        if done.returncode:
            raise BenchmarkError(f"failed to restore {source}: {done.stderr.decode()[-1000:]}")
        flush(self.database)

    def read_database(self) -> None:
        """Read the database file in the member's cgroup."""
        subprocess.run([*self.launcher, "cat", self.database], stdout=subprocess.DEVNULL, check=False)


class AdverseCluster(TlsCluster):
    """The members, and the process that slows down their disks and their network."""

    members: list[AdverseMember]

    def __init__(self, testbed: Testbed, executables: list[str], faults: Generator) -> None:
        self.testbed, self.faults = testbed, faults
        self.copies: Cgroup | None = None  # under a memory limit, it is charged for the page cache of the new copies
        self.late: AdverseMember | None = None  # the follower that needs a snapshot
        super().__init__(executables, testbed.authority, testbed.pair, testbed.pair, [*FLAGS])

    def _make(self, kind: str) -> Member:
        return AdverseMember(self, f"m{len(self.members) + 1}", executable=kind)

    def slow_down_disk(self, member: AdverseMember, fsync_ms: int) -> None:
        self.faults.send({"workload": "disk", "path": member.disk, "delay_ms": fsync_ms})
        launcher = [self.testbed.command[0], f"-on-disk={member.disk}"]
        trial = subprocess.run([*launcher, "sync", member.owned], capture_output=True, text=True, check=False)
        if trial.returncode:
            raise UnavailableError(f"cannot delay fsyncs: {trial.stderr.strip()}")
        member.launcher += launcher

    def pause_disk(self, member: AdverseMember) -> None:
        self.faults.send({"workload": "pause", "path": member.disk, "delay_ms": PAUSE_MS})

    def slow_down_link(self, member: AdverseMember, **how: int) -> None:
        inner = f"127.0.0.1:{free_port()}"
        member.flags.append(f"--listen-peer-urls=https://{inner}")  # replaces the earlier flag
        self.faults.send({"workload": "link", "listen": f"127.0.0.1:{member.peer_port}", "endpoint": inner, **how})

    def restore(self, source: Path) -> None:
        """Create the data directories. The copy that a snapshot will replace is not evicted from the page cache."""
        launchers = [self.copies.launcher if self.copies and m is not self.late else [] for m in self.members]
        with ThreadPoolExecutor() as pool:
            list(pool.map(AdverseMember.restore, self.members, [source] * len(launchers), launchers))

    def charge_page_cache(self) -> None:
        """Evict the copies from the page cache, and fill each member's cgroup with as much of its database as fits.

        The members have started with a warm cache, because etcd's cold start takes longer than the measurement.
        """
        if self.copies:
            self.copies.evict()
            with ThreadPoolExecutor() as pool:
                list(pool.map(AdverseMember.read_database, self.running()))

    def leader(self) -> AdverseMember:
        """Return the leader of the newest term, or else some member."""

        def term_as_leader(member: AdverseMember) -> int:
            status = member.status()
            return status.raftTerm if status.leader == status.header.member_id else 0

        return max(self.running(), key=term_as_leader)

    def term(self) -> int:
        return max(member.status().raftTerm for member in self.running())


@contextlib.contextmanager
def prepared_cluster(testbed: Testbed, condition: Condition, executables: list[str]) -> Iterator[AdverseCluster]:
    """Yield members that have data and are not started yet."""
    with contextlib.ExitStack() as limits, testbed.generator() as faults:
        cluster = AdverseCluster(testbed, executables, faults)
        with contextlib.closing(cluster):
            for member in cluster.members:
                for controller, settings in settings_of(condition).items():
                    member.cgroups.append(limits.enter_context(cgroup(member.name, controller, settings)))
                    member.launcher += member.cgroups[-1].launcher
                if condition.fsync_ms or condition.pause:
                    cluster.slow_down_disk(member, condition.fsync_ms)
                if condition.round_trip_ms:
                    cluster.slow_down_link(member, delay_ms=condition.round_trip_ms // 2)
            if condition.snapshot:
                cluster.late = cluster.members[-1]
                cluster.slow_down_link(cluster.late, bytes_per_second=SNAPSHOT_BYTES_PER_SECOND)
            if condition.memory_mib:
                cluster.copies = limits.enter_context(cgroup("copies", "memory", {}))
            cluster.restore(database(testbed, condition.pods))
            yield cluster
