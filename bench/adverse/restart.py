"""Restart one of three members whose database exceeds their memory, and measure the writes through the other two.

The members are those of bench.adverse, with a cold page cache. From before the restart until the end of a row, etcd's
Go client creates 200 keys per second through the leader, and as many through the follower, with a timeout of 5 s.
In a mixed cluster, that follower runs upstream etcd. QUORATE_ETCD selects the new build.
"""

import argparse
import sys
import time
from dataclasses import replace

import psutil

from bench.adverse.__main__ import POD_BYTES
from bench.adverse.conditions import CONDITIONS, UnavailableError
from bench.adverse.measure import POLL_INTERVAL_S, START_TIMEOUT_S, load
from bench.adverse.members import AdverseCluster, AdverseMember, database, prepared_cluster
from bench.builds import current_etcd, etcd_command
from bench.kubernetes.__main__ import positive
from bench.kubernetes.processes import BenchmarkError, Testbed, pid_of, workspace
from quorate.proto.rpc_pb2 import MoveLeaderRequest
from tests.support.waiting import until

RATE = 200
CONDITION = CONDITIONS["memory-256m"]
ROWS = ("new", "new-no-autopilot", "old", "etcd", "new-mixed", "old-mixed")
HEADER = """
Pairs are leader / follower. MB read is leader / follower / restarted member. A dash means not within the row's time.

| Cluster | writes | failed | p99 ms | max ms | MB read | back after s | compared after s | elections |
|---|--:|--:|--:|--:|--:|--:|--:|--:|"""


def comparisons(cluster: AdverseCluster) -> int:
    return sum(member.log().count("compared the members' data") for member in cluster.members)


def read_mb(member: AdverseMember) -> float:
    return psutil.Process(pid_of(member)).io_counters().read_bytes / 1e6


def start(cluster: AdverseCluster, autopilot: bool) -> None:
    """Start the members, make the first one the leader, and evict the databases after the first comparison."""
    for member in cluster.members:
        if not autopilot:
            member.env.pop("ETCD_AUTOPILOT", None)
        member.start(wait=False)
    for member in cluster.members:
        member.wait_healthy(START_TIMEOUT_S)
        member.require_compiled()
    request = MoveLeaderRequest(targetID=cluster.members[0].status().header.member_id)
    cluster.call(cluster.leader(), "Maintenance/MoveLeader", request)
    if autopilot:
        until(lambda: comparisons(cluster), START_TIMEOUT_S, "the members did not compare their data")
    assert cluster.copies is not None
    cluster.copies.evict()


def restart(cluster: AdverseCluster, seconds: int) -> list[str]:
    """Restart the last member under load, and return the cells of a row."""
    leader, follower, restarted = cluster.members
    term, compared, before = cluster.term(), comparisons(cluster), [read_mb(leader), read_mb(follower), 0]
    back_s = compared_s = ""
    with load(cluster, 0, RATE, [leader]) as first, load(cluster, 0, RATE, [follower]) as second:
        started = time.monotonic()
        restarted.stop()
        committed = leader.status().raftIndex
        restarted.start(wait=False)
        while (elapsed_s := time.monotonic() - started) < seconds:
            if not back_s and restarted.status(POLL_INTERVAL_S).raftAppliedIndex > committed:
                back_s = f"{elapsed_s:.0f}"
            if back_s and not compared_s and comparisons(cluster) > compared:
                compared_s = f"{elapsed_s:.0f}"
            time.sleep(POLL_INTERVAL_S)
    styles = {"operations": ",.0f", "failed": ",.0f", "p99_ms": ",.1f", "max_ms": ",.0f"}
    writes = [f"{first[key]:{style}} / {second[key]:{style}}" for key, style in styles.items()]
    read = " / ".join(f"{read_mb(member) - mb:,.0f}" for member, mb in zip(cluster.members, before, strict=True))
    return [*writes, read, back_s or "-", compared_s or "-", str(cluster.term() - term)]


def measure_row(testbed: Testbed, row: str, args: argparse.Namespace) -> list[str]:
    new = current_etcd()
    build = {"new": new, "old": str(args.old), "etcd": ""}[row.partition("-")[0]]
    executables = [build, "" if row.endswith("mixed") else build, build]
    with prepared_cluster(testbed, replace(CONDITION, pods=args.pods), executables) as cluster:
        start(cluster, autopilot=bool(build) and not row.endswith("no-autopilot"))
        if args.initial_check:
            cluster.members[-1].flags.append("--feature-gates=InitialCorruptCheck=true")
        return restart(cluster, args.seconds)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.adverse.restart", description=__doc__)
    add = parser.add_argument
    add("old", metavar="OLD", type=etcd_command, help="the etcd command of an earlier build")
    add("--rows", nargs="+", choices=ROWS, default=ROWS, help="default: all")
    add("--pods", type=positive, default=CONDITION.pods, metavar="N", help="of about 4 kB (default: %(default)s)")
    add("--seconds", type=positive, default=50, metavar="N", help="duration of each row's load (default: 50)")
    add("--initial-check", action="store_true", help="restart with InitialCorruptCheck, as in the static pod")
    args, status = parser.parse_args(), 0
    with workspace() as folder:
        testbed = Testbed(folder, POD_BYTES, sum(POD_BYTES) // 2)
        size_mb = database(testbed, args.pods).stat().st_size / 1e6
        print(f"Each member has {size_mb:.0f} MB of data, and {CONDITION.memory_mib} MiB of memory.{HEADER}")
        for row in args.rows:
            try:
                print(f"| {row} | {' | '.join(measure_row(testbed, row, args))} |", flush=True)
            except (BenchmarkError, UnavailableError, RuntimeError, AssertionError, OSError) as error:
                print(f"{row}: {error}", file=sys.stderr)
                status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
