"""Compare the rates of two Quorate builds on this host, and fail if a row has under 80% of the old rate.

    python -m bench.rates OLD/.venv/bin/etcd NEW/.venv/bin/etcd [ROW ...]

Unlike instruction counts, rates include page faults, system calls and waiting. Each list is also measured cold, after
the database has been evicted from the page cache. The row with backups is in puts per second of CPU time of the member
and its agent. A row gets rounds until the confidence interval of its ratio excludes the limit.
Needs Linux, Go, an idle machine, and a TMPDIR on a disk. bench/README.md has the method.
"""

from __future__ import annotations

import argparse
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from bench.builds import Setup, argument_parser, common_python, etcd_command, select_setups, using
from bench.comparison import HEADER, Comparison, order
from bench.kubernetes import backups, rows
from bench.kubernetes.__main__ import positive
from bench.kubernetes.processes import (
    BenchmarkError,
    Generator,
    Testbed,
    exit_status,
    is_leader,
    wait_until_idle,
    workspace,
)
from tests.support.oracle import Member

LIMIT = 0.8


def evict(member: Member) -> None:
    """Drop the cached pages of the database that the member has not mapped, as a host that reclaims memory does."""
    with open(f"{member.data_dir}/member/snap/db", "rb") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


class Step(NamedTuple):
    """A row's load in one round."""

    load: rows.Load
    operations: int
    cold: bool = False

    @property
    def name(self) -> str:
        """The row's name in the output."""
        return f"{self.load.name} cold" if self.cold else self.load.name

    def run(self, generator: Generator, members: list[Member]) -> None:
        """Run the load without measuring it."""
        generator.run(self.load.workload, self.load.via(members).endpoint, self.load.in_flight, self.operations)

    def rate(self, generator: Generator, members: list[Member]) -> float:
        """Measure the load. With backups, a second is one of CPU time, because a spare core would hide the agent."""
        if self.cold:
            evict(self.load.via(members))
        sample = self.load.sample(generator, members, self.operations)
        return float(1e6 / sample["cpu_us"] if backups.is_enabled(members) else sample["rate"])


def next_steps(setup: Setup, comparison: Comparison, args: argparse.Namespace) -> list[Step]:
    """Return the steps up to the last one without a verdict. A row's rate depends on what earlier rows have left."""
    # The cold lists come first, because a page that a member has read is mapped, and cannot be evicted.
    steps = [Step(load, args.keys, cold=True) for load in setup.loads if load.workload == "list"]
    steps += [Step(load, max(1, round(load.count * args.scale))) for load in setup.loads]
    while steps and not comparison.needs_round(steps[-1].name):
        steps.pop()
    return steps


def run_round(
    testbed: Testbed, builds: dict[str, Path], setup: Setup, steps: list[Step], comparison: Comparison, keys: int
) -> None:
    """Start a new cluster of each build, and let them take turns at each step. Unmeasured steps run on both at once."""
    with ThreadPoolExecutor() as pool, ExitStack() as stack:
        clusters, generators = {}, {}
        for build, etcd in builds.items():
            with using(etcd):
                clusters[build] = stack.enter_context(
                    testbed.cluster("quorate", setup.size, with_backups=setup.backups)
                )
            generators[build] = stack.enter_context(testbed.generator(keys))

        def run_on_both(step: Step) -> None:
            list(pool.map(step.run, generators.values(), clusters.values()))
            list(pool.map(wait_until_idle, clusters.values()))

        if setup.pods:
            run_on_both(Step(rows.Load("leader", "create", rows.CREATE_IN_FLIGHT, keys), keys))
        for step in steps:
            if comparison.needs_round(step.name):
                comparison.add(step.name, **{build: step.rate(generators[build], clusters[build]) for build in builds})
            else:
                run_on_both(step)
        if not all(is_leader(members[0]) for members in clusters.values()):
            raise BenchmarkError("the leader changed during a round; repeat the benchmark on a quiet machine")


def compare(builds: dict[str, Path], args: argparse.Namespace) -> bool:
    """Measure the selected rows, and return whether all are within the limit."""
    print(f"Operations per second, on {common_python(**builds)}.\n{HEADER}", flush=True)
    comparison = Comparison(LIMIT, args.rounds)
    with workspace() as folder:
        testbed = Testbed(folder, (1024, 4096), 256)
        for setup in args.setups:
            for number in range(args.rounds):
                if steps := next_steps(setup, comparison, args):
                    ordered = {build: builds[build] for build in order(number)}
                    run_round(testbed, ordered, setup, steps, comparison, args.keys)
    return comparison.conclude(f"under {LIMIT:.0%} of the old rate")


def main() -> int:
    parser = argument_parser("rates", __doc__, scale=1.0)
    add = parser.add_argument
    add("new", metavar="NEW", help="the etcd command of the second build")
    add("rows", nargs="*", metavar="ROW", help="rows, or parts of their names (default: all)")
    add("--keys", type=positive, default=27_000, metavar="N", help="pods in each cluster (default: 27,000)")
    args = parser.parse_intermixed_args()
    if args.keys < rows.CREATE_IN_FLIGHT:
        parser.error(f"--keys must be at least {rows.CREATE_IN_FLIGHT}, because concurrent updates use different keys")
    try:
        builds = {"old": etcd_command(args.old), "new": etcd_command(args.new)}
        args.setups = select_setups(args.rows)
    except ValueError as error:
        parser.error(str(error))
    return exit_status(lambda: compare(builds, args), BenchmarkError)


if __name__ == "__main__":
    sys.exit(main())
