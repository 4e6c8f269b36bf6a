"""Compare the instructions that two Quorate builds execute, and fail if a row needs over 5% more.

    python -m bench.instructions OLD/.venv/bin/etcd NEW/.venv/bin/etcd [ROW ...]
    python -m bench.instructions .venv/bin/etcd --audit put     # one build, without and with --audit-log

The rows are the throughput rows of `python -m bench.kubernetes`. A cell is the instructions of all members for one
operation: the lowest round, and how far the highest was above it. Needs Linux, Go, valgrind and libfaketime (Debian:
valgrind, faketime). bench/README.md has the method and its limits.
"""

from __future__ import annotations

import argparse
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from bench.builds import argument_parser, common_python, etcd_command, select_loads, using
from bench.kubernetes import rows
from bench.kubernetes.processes import IDLE_WINDOW_S, BenchmarkError, Testbed, exit_status, pid_of, start_all, workspace
from tests.support.oracle import Member
from tests.support.waiting import until

LIMIT = 1.05
SLOWDOWN = 30  # of a program under callgrind, and therefore of the members' clocks
PODS = 2_000
KEEPALIVE_FACTOR = 10  # a renewal is so cheap that background work would decide a short round
ELECTION_FLAG = "--election-timeout=500"  # the shortest; a member's half second lasts 15 s


class Build(NamedTuple):
    """The `etcd` command of a virtual environment, and whether its members write an audit log."""

    etcd: Path
    audit: bool = False


@contextmanager
def under_callgrind(testbed: Testbed, build: Build, size: int) -> Iterator[list[Member]]:
    """Run a cluster under callgrind, with slow clocks, and yield its members with the leader first."""
    library = subprocess.check_output(["faketime", "-f", "+0", "printenv", "LD_PRELOAD"], text=True).strip()
    with (
        using(build.etcd),
        testbed.cluster("quorate", size, ELECTION_FLAG) as members,  # with slow clocks, forming it would take minutes
    ):
        for member in reversed(members):
            member.stop()
            member.env |= {"LD_PRELOAD": library, "FAKETIME": f"+0 x{1 / SLOWDOWN}", "PYTHONHASHSEED": "0"}
            member.launcher = ["valgrind", "--tool=callgrind", "--instr-atstart=no"]
            member.launcher += [f"--callgrind-out-file={member.owned}/counts", str(build.etcd.with_name("python"))]
            if build.audit:
                member.env["ETCD_AUDIT_LOG"] = f"{member.owned}/audit.log"
        yield start_all(members)


def control(members: Sequence[Member], option: str) -> None:
    command = ["callgrind_control", option, *(str(pid_of(member)) for member in members)]
    subprocess.run(command, check=True, capture_output=True)


def take_count(member: Member) -> int:
    """Return the instructions in a member's dump, and delete the dump."""

    def total() -> re.Match[str] | None:
        dumps = "".join(path.read_text() for path in Path(member.owned).glob("counts.*"))
        return re.search(r"^totals: ([1-9]\d*)\n", dumps, re.MULTILINE)

    found = until(total, 60, f"callgrind counted no instructions of member {member.name}")
    for path in Path(member.owned).glob("counts.*"):
        path.unlink()
    return int(found[1])


def wait_for_commit() -> None:
    time.sleep(IDLE_WINDOW_S * SLOWDOWN)


def count(
    testbed: Testbed, build: Build, size: int, loads: list[rows.Load], args: argparse.Namespace
) -> Iterator[list[float]]:
    """Yield each load's instructions per operation, by round."""
    with under_callgrind(testbed, build, size) as members, testbed.generator(PODS) as generator:
        changes = members[0].metric("etcd_server_leader_changes_seen_total")
        generator.run("create", members[0].endpoint, rows.CREATE_IN_FLIGHT, PODS)
        wait_for_commit()
        control(members, "--instr=on")
        for load in loads:
            counts = []
            scale = args.scale * (KEEPALIVE_FACTOR if load.workload == "keepalive" else 1)
            for _ in range(args.rounds):
                operations = max(1, round(load.count * scale))
                generator.prepare(load.workload, load.via(members).endpoint, load.in_flight, operations)
                if load.workload == "compact":  # its preparation writes the history
                    wait_for_commit()
                control(members, "--zero")
                operations = generator.send("start")["operations"]
                wait_for_commit()
                control(members, "--dump")
                counts.append(sum(map(take_count, members)) / operations)
            if members[0].metric("etcd_server_leader_changes_seen_total") != changes:
                raise BenchmarkError(f"the leader changed during {load.name}; repeat the row on a quiet machine")
            yield counts


def report(name: str, old: list[float], new: list[float]) -> bool:
    """Print a row, and return whether the new build is within the limit."""
    ratio = min(new) / min(old)  # background work and small batches only add instructions
    cells = "".join(f"{min(counts):,.0f} (+{max(counts) / min(counts) - 1:.1%})".rjust(24) for counts in (old, new))
    print(f"{name:21}{cells}{ratio:8.3f}{'' if ratio <= LIMIT else '  above the limit'}", flush=True)
    return ratio <= LIMIT


def compare(old: Build, new: Build, args: argparse.Namespace) -> bool:
    """Measure the selected rows, and return whether all are within the limit."""
    if missing := [tool for tool in ("valgrind", "callgrind_control", "faketime") if not shutil.which(tool)]:
        raise BenchmarkError(f"cannot find {', '.join(missing)}; on Debian, install valgrind and faketime")
    python = common_python(old.etcd, new.etcd)
    print(f"Instructions per operation, on {python}.\n{'':21}{'old':>24}{'new':>24}{'ratio':>8}", flush=True)
    failed = []
    with workspace() as folder:
        testbed = Testbed(folder, (1024, 4096), 256)
        for size, loads in args.loads.items():
            before = list(count(testbed, old, size, loads, args))
            after = count(testbed, new, size, loads, args)
            failed += [
                load.name for load, *both in zip(loads, before, after, strict=True) if not report(load.name, *both)
            ]
    if failed:
        print(f"over {LIMIT - 1:.0%} more instructions: {' '.join(failed)}", file=sys.stderr)
    return not failed


def main() -> int:
    parser = argument_parser("instructions", __doc__, rounds=3, scale=0.1)
    add = parser.add_argument
    add("more", nargs="*", metavar="NEW ROW", help="that of the second build, and rows or parts of their names")
    add("--audit", action="store_true", help="compare OLD with itself with an audit log; takes no NEW")
    args = parser.parse_intermixed_args()
    if not args.audit and not args.more:
        parser.error("name a second build, or use --audit")
    try:
        old = Build(etcd_command(args.old))
        new = Build(old.etcd, audit=True) if args.audit else Build(etcd_command(args.more.pop(0)))
        args.loads = select_loads(args.more)
    except ValueError as error:
        parser.error(str(error))
    return exit_status(lambda: compare(old, new, args), BenchmarkError)


if __name__ == "__main__":
    sys.exit(main())
