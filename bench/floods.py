"""Measure a quiet client beside a flood of writes, on three members with mutual TLS, and print a Markdown table.

The members are those of bench.adverse. Both clients use etcd's Go client, each in its own process. Every 20 ms, the
quiet one starts a transaction of 500 bytes and a linearizable get, with a timeout of 5 s. "Own" requests share the
flood's connection: gets, keepalives, and a watch, which is timed from the quiet client's write to its event.

A row is FLOOD/SETUP, such as 1m/follower. Name rows, or floods and setups to combine. The default is every flood with
the first five setups. Needs Linux, Go and `make upstream`. QUORATE_ETCD selects Quorate's compiled build.
"""

import argparse
import contextlib
import socket
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from bench.adverse.__main__ import POD_BYTES
from bench.adverse.conditions import CONDITIONS, UnavailableError
from bench.adverse.members import AdverseCluster, AdverseMember, prepared_cluster
from bench.builds import current_etcd, etcd_command
from bench.kubernetes.__main__ import positive
from bench.kubernetes.processes import BenchmarkError, Generator, Testbed, exit_status, memory_of, start_all, workspace
from tests.support.internal_errors import checked_log
from tests.support.oracle import KIND_NAMES, upstream_binary
from tests.support.ports import free_port
from tests.support.waiting import until

WARM_UP_S = 1.5
PODS = 100
QUOTA_FLAG = f"--quota-backend-bytes={8 << 30}"
HEADER = """\
| flood | server | quiet write p50 / p99 ms | quiet read p50 / p99 ms | quiet failed | puts/s | put p99 ms \
| own read / keepalive / event p99 ms | flood failed | memory MB | elections |
|---|---|--:|--:|--:|--:|--:|--:|--:|--:|--:|"""

Figures = Mapping[str, Mapping[str, Any]]  # of one client, by the kind of request


class Flood(NamedTuple):
    """The puts that the noisy client keeps in flight."""

    in_flight: int
    value_bytes: int


@dataclass(frozen=True)
class Setup:
    """Where the clients connect: to "leader", "follower", "all" in turn, or a "proxy" in front of the leader."""

    title: str
    flood: str = "leader"
    quiet: str | None = "leader"
    connections: int = 1
    own_requests: bool = False
    condition: str = "healthy"


FLOODS = {"2k": Flood(2000, 2000), "100k": Flood(400, 100_000), "1m": Flood(64, 1_000_000)}
SETUPS = {
    "leader": Setup("both clients on the leader"),
    "follower": Setup("both clients on a follower", "follower", "follower"),
    "apart": Setup("the flood on the leader, the quiet client on a follower", quiet="follower"),
    "apart-follower": Setup("the flood on a follower, the quiet client on the leader", "follower"),
    "all": Setup("the flood on all members in turn, the quiet client on a follower", "all", "follower"),
    "own": Setup("own requests, on the leader", own_requests=True),
    "own-follower": Setup("own requests, on a follower", "follower", own_requests=True),
    "own-proxy": Setup("own requests, through the server's grpc-proxy", "proxy", own_requests=True),
    "proxy": Setup("both clients through one grpc-proxy", "proxy", "proxy"),
    "many": Setup("the flood has 32 connections", connections=32),
    "memory": Setup("each member has 256 MiB of memory; needs root and cgroup v1", condition="memory-256m"),
    "lone": Setup("no quiet client", quiet=None),
    "fsync-10ms": Setup("no quiet client, and fsyncs take 10 ms", quiet=None, condition="fsync-10ms"),
    "fsync-200ms": Setup("no quiet client, and fsyncs take 200 ms", quiet=None, condition="fsync-200ms"),
    "link": Setup("no quiet client, and a 50 ms round trip between members", quiet=None, condition="latency-50ms"),
    "link-follower": Setup("the same on a follower", "follower", None, condition="latency-50ms"),
}
DEFAULT_SETUPS = list(SETUPS)[:5]


def select(names: Sequence[str]) -> list[str]:
    """Return the named rows, and then the combinations of the named floods and setups."""
    rows = [name for name in names if name not in FLOODS and name not in SETUPS]
    for row in rows:
        flood, _, setup = row.partition("/")
        if flood not in FLOODS or setup not in SETUPS:
            raise ValueError(f"unknown row {row!r}; --help lists the floods and setups")
    if rows and len(rows) == len(names):
        return rows
    floods = [name for name in names if name in FLOODS] or list(FLOODS)
    setups = [name for name in names if name in SETUPS] or DEFAULT_SETUPS
    return rows + [f"{flood}/{setup}" for setup in setups for flood in floods]


@contextlib.contextmanager
def grpc_proxy(testbed: Testbed, member: AdverseMember) -> Iterator[str]:
    """Run the proxy of the member's build in front of it, and yield the proxy's endpoint."""
    port, ca = free_port(), testbed.authority.cert
    pair = testbed.authority.issue("proxy")  # the proxy refuses a certificate with a common name
    command = [member.executable or upstream_binary("etcd"), "grpc-proxy", "start", f"--endpoints={member.endpoint}"]
    command += [f"--listen-addr=127.0.0.1:{port}", f"--advertise-client-url=127.0.0.1:{port}"]
    command += [f"--cacert={ca}", f"--cert={pair.cert}", f"--key={pair.key}"]
    command += [f"--trusted-ca-file={ca}", f"--cert-file={pair.cert}", f"--key-file={pair.key}"]

    def listens() -> bool:
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", port)) == 0

    with checked_log("grpc-proxy") as log, subprocess.Popen(command, cwd=testbed.folder, stderr=log) as process:
        try:
            until(listens, why="grpc-proxy did not start")
            yield f"127.0.0.1:{port}"
        finally:
            process.kill()


def run_clients(cluster: AdverseCluster, flood: Flood, setup: Setup, seconds: float) -> tuple[Figures, Figures, float]:
    """Return the figures of the flood and of the quiet client, and the largest anonymous memory at the end in MB."""
    testbed, leader = cluster.testbed, cluster.leader()
    follower = next(member for member in cluster.members if member is not leader)
    endpoints = {"leader": leader.endpoint, "follower": follower.endpoint}
    endpoints["all"] = ",".join(member.endpoint for member in cluster.members)
    with contextlib.ExitStack() as stack:
        if setup.flood == "proxy":
            endpoints["proxy"] = stack.enter_context(grpc_proxy(testbed, leader))
        noisy = stack.enter_context(Generator([*testbed.command, f"-put-size={flood.value_bytes}"]))
        quiet = None
        if setup.quiet:
            quiet = stack.enter_context(testbed.generator())
            quiet.prepare("quiet", endpoints[setup.quiet])
        more = {"connections": setup.connections, "own_requests": setup.own_requests}
        noisy.prepare("flood", endpoints[setup.flood], flood.in_flight, **more)
        time.sleep(WARM_UP_S)
        noisy.send("start")
        if quiet:
            quiet.send("start")
        time.sleep(seconds)
        memory_mb = max(memory_of(member)["anon_mb"] for member in cluster.members)
        return noisy.send("stop"), quiet.send("stop") if quiet else {}, memory_mb


class Run(NamedTuple):
    """One round of one row and server."""

    noisy: Figures
    quiet: Figures
    memory_mb: float
    elections: int


def cell(rounds: Sequence[Figures], kinds: Sequence[str], *names: str) -> str:
    """Return the medians of the rounds."""
    columns = [[each[kind][name] for each in rounds if kind in each] for kind in kinds for name in names]
    return " / ".join(f"{median(values):,.0f}" if values else "-" for values in columns)


def failures(rounds: Sequence[Figures]) -> str:
    """Return the total of failed requests for each kind and error."""
    total: Counter[str] = Counter()
    for figures in rounds:
        for kind, each in figures.items():
            total.update({f"{kind}: {text}": count for text, count in each["errors"].items()})
    return ", ".join(f"{count} ({error})" for error, count in total.items()) or "0"


def cells(runs: Sequence[Run]) -> list[str]:
    noisy, quiet, memory_mb, elections = zip(*runs, strict=True)
    return [
        cell(quiet, ["write"], "p50_ms", "p99_ms"),
        cell(quiet, ["read"], "p50_ms", "p99_ms"),
        failures(quiet),
        cell(noisy, ["put"], "rate"),
        cell(noisy, ["put"], "p99_ms"),
        cell(noisy, ["read", "keepalive", "event"], "p99_ms"),
        failures(noisy),
        f"{max(memory_mb):,.0f}",
        str(sum(elections)),
    ]


def measure_row(testbed: Testbed, row: str, executable: str, seconds: float) -> Run:
    """Run a row on a new cluster."""
    flood, setup = row.split("/")
    condition = replace(CONDITIONS[SETUPS[setup].condition], pods=PODS)
    with prepared_cluster(testbed, condition, [executable] * 3) as cluster:
        for member in cluster.members:
            member.flags.append(QUOTA_FLAG)
        start_all(cluster.members)
        cluster.members[0].require_compiled()
        term = cluster.term()
        return Run(*run_clients(cluster, FLOODS[flood], SETUPS[setup], seconds), cluster.term() - term)


def print_table(
    rows: Sequence[str], kinds: Sequence[str], seconds: float, old: Path | None = None, rounds: int = 1
) -> bool:
    """Measure each row with each kind of server, and return whether all could be measured."""
    new = current_etcd()
    servers = {KIND_NAMES[kind]: new if kind == "quorate" else "" for kind in kinds}
    if old:
        servers["older Quorate"] = str(old)
    complete = True
    with workspace() as folder:
        testbed = Testbed(folder, POD_BYTES, sum(POD_BYTES) // 2)
        print(HEADER)
        for row in rows:
            runs: dict[str, list[Run]] = {name: [] for name in servers}
            for number in range(rounds):
                for name in reversed(servers) if number % 2 else servers:
                    try:
                        runs[name].append(measure_row(testbed, row, servers[name], seconds))
                    except (BenchmarkError, UnavailableError, RuntimeError, AssertionError, OSError) as error:
                        print(f"{row}, {name}: {error}", file=sys.stderr)
                        complete = False
            for name in filter(runs.get, runs):
                print(f"| {row} | {name} | {' | '.join(cells(runs[name]))} |", flush=True)
    return complete


def main() -> int:
    floods = [f"  {name:16}{count:,} puts of {size:,} bytes in flight" for name, (count, size) in FLOODS.items()]
    setups = [f"  {name:16}{setup.title}" for name, setup in SETUPS.items()]
    parser = argparse.ArgumentParser(
        prog="python -m bench.floods",
        description=__doc__,
        epilog="\n".join(["floods:", *floods, "", "setups:", *setups]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("names", nargs="*", metavar="NAME", help="a row, a flood or a setup")
    add("--kind", action="append", choices=["quorate", "upstream"], help="the server to measure (default: both)")
    add("--old", type=etcd_command, metavar="ETCD", help="also measure the Quorate build with this etcd command")
    add("--seconds", type=positive, default=5, metavar="N", help="duration of each row (default: 5)")
    add("--rounds", type=positive, default=1, metavar="N", help="alternate the servers N times, and print medians")
    args = parser.parse_intermixed_args()
    try:
        rows = select(args.names)
    except ValueError as error:
        parser.error(str(error))
    kinds = args.kind or ["quorate", "upstream"]
    return exit_status(lambda: print_table(rows, kinds, args.seconds, args.old, args.rounds), BenchmarkError)


if __name__ == "__main__":
    sys.exit(main())
