"""Compare the instructions that two Quorate builds execute, and fail if a row needs over 5% more.

    python -m bench.instructions OLD/.venv/bin/etcd NEW/.venv/bin/etcd [ROW ...]
    python -m bench.instructions .venv/bin/etcd --audit put     # one build, without and with --audit-log

A cell is the instructions of all members and backup agents for one operation, in the median round. A row gets rounds
until the confidence interval of its ratio excludes the limit. Needs Linux, Go, and Debian's packages valgrind,
faketime, gcc and pkg-config. bench/README.md has the method and its limits.
"""

import argparse
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from bench.builds import Setup, argument_parser, common_python, etcd_command, select_setups, using
from bench.comparison import HEADER, Comparison, order
from bench.counter import InstructionCounter, output_of
from bench.kubernetes import backups, processes, rows
from bench.kubernetes.processes import BenchmarkError, Generator, Testbed, exit_status, workspace
from tests.support.oracle import Member
from tests.support.waiting import until

LIMIT = 1.05
SLOWDOWN = 10  # of a program under the counter, and therefore of the members' clocks
PODS = 2_000
KEEPALIVE_FACTOR = 10  # a renewal is so cheap that background work would decide a short round
ELECTION_FLAG = "--election-timeout=1000"
NOT_COUNTED = "--trace-children-skip-by-arg=*.maintenance"  # a backup agent's test restores
LEADER_CHANGES = "etcd_server_leader_changes_seen_total"


class Build(NamedTuple):
    """The `etcd` command of a virtual environment, and whether its members write an audit log."""

    etcd: Path
    audit: bool = False


def restart_counted(members: list[Member], build: Build, setup: Setup, counter: InstructionCounter) -> None:
    """Restart the members under the counter and with slow clocks, and do not wait for them."""
    library = output_of("faketime", "-f", "+0", "printenv", "LD_PRELOAD")
    for member in reversed(members):
        member.stop()
    if setup.backups:
        backups.enable(members)
    for member in members:
        member.env |= {"LD_PRELOAD": library, "FAKETIME": f"+0 x{1 / SLOWDOWN}", "PYTHONHASHSEED": "0"}
        member.launcher = [*counter.launcher, NOT_COUNTED, str(build.etcd.with_name("python"))]
        if build.audit:
            member.env["ETCD_AUDIT_LOG"] = f"{member.owned}/audit.log"
        member.start(wait=False)


def wait_for_restart(member: Member) -> None:
    """Wait for the member's log, because health checks would pile up during its slow start."""

    def is_ready() -> bool:
        processes.pid_of(member)  # fails if the member has exited
        return member.log().count("ready to serve client requests") > 1

    until(is_ready, processes.START_TIMEOUT_S, member.log_tail)


def wait_for_commit() -> None:
    time.sleep(processes.IDLE_WINDOW_S * SLOWDOWN)


class CountedCluster:
    """The members of one build, which are starting under the counter, and their load generator."""

    def __init__(self, members: list[Member], generator: Generator, counter: InstructionCounter) -> None:
        self._members = members
        self._generator = generator
        self._counter = counter
        self._leader_changes = 0.0

    def set_up(self, setup: Setup) -> None:
        """Wait for the start, and create the pods."""
        for member in self._members:
            wait_for_restart(member)
        self._members = processes.wait_for_leader(self._members)
        self._leader_changes = self._members[0].metric(LEADER_CHANGES)
        if setup.pods:
            self._generator.run("create", self._members[0].endpoint, rows.CREATE_IN_FLIGHT, PODS)
        wait_for_commit()

    def _instructions(self) -> int:
        members = [processes.pid_of(member) for member in self._members]
        return sum(self._counter.read(pid) for member in members for pid in (member, *processes.children_of(member)))

    def run(self, load: rows.Load, scale: float) -> Callable[[], float]:
        """Run a round. Return a function that waits for the remaining work, and returns an operation's instructions."""
        members = self._members
        count = max(1, round(load.count * scale * (KEEPALIVE_FACTOR if load.workload == "keepalive" else 1)))
        prepared = self._generator.prepare(
            load.workload, load.via(members).endpoint, load.in_flight, count, with_revision=backups.is_enabled(members)
        )
        processes.wait_for_backup(members, prepared)
        if load.workload == "compact":  # its preparation writes the history
            wait_for_commit()
        before = self._instructions()
        figures = self._generator.send("start")

        def finish() -> float:
            wait_for_commit()
            processes.wait_for_backup(members, figures)
            return (self._instructions() - before) / int(figures["operations"])

        return finish

    def check(self, load: rows.Load) -> None:
        """Raise BenchmarkError if a row's counts are invalid."""
        processes.check_backup(self._members)
        if self._members[0].metric(LEADER_CHANGES) != self._leader_changes:
            raise BenchmarkError(f"the leader changed during {load.name}; repeat the row on a quiet machine")


def compare(builds: dict[str, Build], args: argparse.Namespace) -> bool:
    """Measure the selected rows, and return whether all are within the limit."""
    python = common_python(builds["old"].etcd, builds["new"].etcd)
    print(f"Instructions per operation, on {python}.\n{HEADER}", flush=True)
    comparison = Comparison(LIMIT, args.rounds)
    with ThreadPoolExecutor() as pool, workspace() as folder:
        counter, testbed = InstructionCounter(folder), Testbed(folder, (1024, 4096), 256)
        for setup in args.setups:
            with ExitStack() as stack:
                clusters = {}
                for name, build in builds.items():
                    with using(build.etcd):  # with slow clocks, forming a cluster would take long
                        members = stack.enter_context(testbed.cluster("quorate", setup.size, ELECTION_FLAG))
                        restart_counted(members, build, setup, counter)
                    clusters[name] = CountedCluster(members, stack.enter_context(testbed.generator(PODS)), counter)
                list(pool.map(CountedCluster.set_up, clusters.values(), [setup] * 2))
                for load in setup.loads:
                    for number in range(args.rounds):
                        if comparison.needs_round(load.name):
                            # The second build runs its load while the first one waits for its commit.
                            counts = {name: pool.submit(clusters[name].run(load, args.scale)) for name in order(number)}
                            comparison.add(load.name, counts["old"].result(), counts["new"].result())
                    for cluster in clusters.values():
                        cluster.check(load)
    return comparison.conclude(f"over {LIMIT - 1:.0%} more instructions")


def main() -> int:
    parser = argument_parser("instructions", __doc__, scale=0.1)
    add = parser.add_argument
    add("more", nargs="*", metavar="NEW ROW", help="that of the second build, and rows or parts of their names")
    add("--audit", action="store_true", help="compare OLD with itself with an audit log; takes no NEW")
    args = parser.parse_intermixed_args()
    if not args.audit and not args.more:
        parser.error("name a second build, or use --audit")
    try:
        old = Build(etcd_command(args.old))
        new = Build(old.etcd, audit=True) if args.audit else Build(etcd_command(args.more.pop(0)))
        args.setups = select_setups(args.more)
    except ValueError as error:
        parser.error(str(error))
    return exit_status(lambda: compare({"old": old, "new": new}, args), BenchmarkError)


if __name__ == "__main__":
    sys.exit(main())
