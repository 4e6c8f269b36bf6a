"""Report the rates of two Quorate builds on this host.

    python -m bench.rates OLD/.venv/bin/etcd NEW/.venv/bin/etcd [ROW ...]

Unlike instruction counts, rates include page faults, system calls and waiting. Each list is also measured cold, after
the database has been evicted from the page cache. The row with backups is in puts per second of CPU time of the member
and its agent. No rate fails the run, because rates depend on the host's load. A failed request or a crash does.
Needs Linux, Go, an idle machine, and a TMPDIR on a disk. bench/README.md has the method.
"""

import argparse
import os
import sys
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from bench.builds import Setup, argument_parser, common_python, etcd_command, select_setups, using
from bench.comparison import FIGURES_HEADER, figures, order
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

ROUNDS = 6  # the fewest that give a confidence interval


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

    def rate(self, generator: Generator, members: list[Member]) -> float:
        """Measure the load. With backups, a second is one of CPU time, because a spare core would hide the agent."""
        if self.cold:
            evict(self.load.via(members))
        sample = self.load.sample(generator, members, self.operations)
        return float(1e6 / sample["cpu_us"] if backups.is_enabled(members) else sample["rate"])


def steps_of(setup: Setup, args: argparse.Namespace) -> list[Step]:
    """Return the steps of a round, in their order."""
    # The cold lists come first, because a page that a member has read is mapped, and cannot be evicted.
    steps = [Step(load, args.keys, cold=True) for load in setup.loads if load.workload == "list"]
    return steps + [Step(load, max(1, round(load.count * args.scale))) for load in setup.loads]


def run_round(
    testbed: Testbed, builds: dict[str, Path], setup: Setup, args: argparse.Namespace
) -> dict[str, tuple[float, float]]:
    """Start a new cluster of each build, and let them take turns at each step. Return each row's old and new rate."""
    rates = {}
    with ThreadPoolExecutor() as pool, ExitStack() as stack:
        clusters, generators = {}, {}
        for build, etcd in builds.items():
            with using(etcd):
                clusters[build] = stack.enter_context(
                    testbed.cluster("quorate", setup.size, with_backups=setup.backups)
                )
            generators[build] = stack.enter_context(testbed.generator(args.keys))

        def fill(build: str) -> None:
            generators[build].run("create", clusters[build][0].endpoint, rows.CREATE_IN_FLIGHT, args.keys)

        if setup.pods:
            list(pool.map(fill, builds))
            list(pool.map(wait_until_idle, clusters.values()))
        for step in steps_of(setup, args):
            measured = {build: step.rate(generators[build], clusters[build]) for build in builds}
            rates[step.name] = measured["old"], measured["new"]
        if not all(is_leader(members[0]) for members in clusters.values()):
            raise BenchmarkError("the leader changed during a round; repeat the benchmark on a quiet machine")
    return rates


def report(builds: dict[str, Path], args: argparse.Namespace) -> bool:
    """Measure and print the selected rows. Return True, because every failure is an exception."""
    print(f"Operations per second, on {common_python(**builds)}.\n{FIGURES_HEADER}", flush=True)
    with workspace() as folder:
        testbed = Testbed(folder, (1024, 4096), 256)
        for setup in args.setups:
            rounds = defaultdict(list)
            for number in range(args.rounds):
                ordered = {build: builds[build] for build in order(number)}
                for name, rates in run_round(testbed, ordered, setup, args).items():
                    rounds[name].append(rates)
            for name, rates_of_row in rounds.items():
                print(figures(name, rates_of_row), flush=True)
    return True


def main() -> int:
    parser = argument_parser("rates", __doc__, scale=1.0)
    parser.set_defaults(rounds=ROUNDS)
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
    return exit_status(lambda: report(builds, args), BenchmarkError)


if __name__ == "__main__":
    sys.exit(main())
