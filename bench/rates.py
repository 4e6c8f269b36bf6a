"""Compare the rates of two Quorate builds on this host, and fail if a row has under 80% of the old rate.

    python -m bench.rates OLD/.venv/bin/etcd NEW/.venv/bin/etcd [ROW ...]

Unlike instruction counts, rates include page faults, system calls and waiting. The rows are the throughput rows of
`python -m bench.kubernetes`. Each list is also measured cold, after the database has been evicted from the page cache.
Needs Linux, Go, an idle machine, and a TMPDIR on a disk. bench/README.md has the method.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from bench.builds import argument_parser, common_python, etcd_command, select_loads, using
from bench.kubernetes import rows
from bench.kubernetes.__main__ import positive
from bench.kubernetes.processes import BenchmarkError, Testbed, exit_status, is_leader, workspace
from tests.support.oracle import Member

LIMIT = 0.8


def evict(member: Member) -> None:
    """Drop the cached pages of the database that the member has not mapped, as a host that reclaims memory does."""
    with open(f"{member.data_dir}/member/snap/db", "rb") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def run_round(
    testbed: Testbed, builds: dict[str, Path], size: int, args: argparse.Namespace
) -> Iterator[tuple[str, str, float]]:
    """Fill a new cluster of each build, and let them take turns at each row. Yield the row, the build and its rate."""
    loads = args.loads[size]
    with ExitStack() as stack:
        clusters = {}
        for build, etcd in builds.items():
            with using(etcd):
                members = stack.enter_context(testbed.cluster("quorate", size))
            generator = stack.enter_context(testbed.generator(args.keys))
            rows.Load("leader", "create", rows.CREATE_IN_FLIGHT, args.keys).sample(generator, members, args.keys)
            clusters[build] = generator, members
        # The cold lists come first, because a page that a member has read is mapped, and cannot be evicted.
        for load in (load for load in loads if load.workload == "list"):
            for build, (generator, members) in clusters.items():
                evict(load.via(members))
                yield f"{load.name} cold", build, load.sample(generator, members, args.keys)["rate"]
        for load in loads:
            for build, cluster in clusters.items():
                yield load.name, build, load.sample(*cluster, max(1, round(load.count * args.scale)))["rate"]
        if not all(is_leader(members[0]) for _, members in clusters.values()):
            raise BenchmarkError("the leader changed during a round; repeat the benchmark on a quiet machine")


def report(name: str, old: list[float], new: list[float]) -> bool:
    """Print a row, and return whether the median of the rounds' ratios is within the limit."""
    ratios = [after / before for before, after in zip(old, new, strict=True)]
    passed = median(ratios) >= LIMIT
    cells = f"{median(old):12,.0f}{median(new):12,.0f}{median(ratios):8.2f} ({min(ratios):.2f}-{max(ratios):.2f})"
    print(f"{name:21}{cells}{'' if passed else '  below the limit'}", flush=True)
    return passed


def compare(builds: dict[str, Path], args: argparse.Namespace) -> bool:
    """Measure the selected rows, and return whether all are within the limit."""
    print(
        f"Operations per second, on {common_python(**builds)}.\n{'':21}{'old':>12}{'new':>12}{'ratio':>8}", flush=True
    )
    failed = []
    with workspace() as folder:
        testbed = Testbed(folder, (1024, 4096), 256)
        for size in args.loads:
            rates: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
            for _ in range(args.rounds):
                for name, build, rate in run_round(testbed, builds, size, args):
                    rates[name][build].append(rate)
                builds = dict(reversed(builds.items()))  # the other build goes first in the next round
            failed += [name for name, both in rates.items() if not report(name, **both)]
    if failed:
        print(f"under {LIMIT:.0%} of the old rate: {', '.join(failed)}", file=sys.stderr)
    return not failed


def main() -> int:
    parser = argument_parser("rates", __doc__, rounds=5, scale=1.0)
    add = parser.add_argument
    add("new", metavar="NEW", help="the etcd command of the second build")
    add("rows", nargs="*", metavar="ROW", help="rows, or parts of their names (default: all)")
    add("--keys", type=positive, default=27_000, metavar="N", help="pods in each cluster (default: 27,000)")
    args = parser.parse_intermixed_args()
    if args.keys < rows.CREATE_IN_FLIGHT:
        parser.error(f"--keys must be at least {rows.CREATE_IN_FLIGHT}, because concurrent updates use different keys")
    try:
        builds = {"old": etcd_command(args.old), "new": etcd_command(args.new)}
        args.loads = select_loads(args.rows)
    except ValueError as error:
        parser.error(str(error))
    return exit_status(lambda: compare(builds, args), BenchmarkError)


if __name__ == "__main__":
    sys.exit(main())
