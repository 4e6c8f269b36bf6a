"""Run three members of Quorate and of upstream etcd under adverse conditions, and print a Markdown table.

Members have the settings of deploy/: mutual TLS, default timeouts, and for Quorate autopilot and automatic membership.
Each run starts on a copy of the same database. etcd's Go client sends Kubernetes' requests to all members, 32 at a time
and with a timeout of 5 s: 57% updates and 29% gets of random pods, 14% events, some lists, a watch and one compaction.

  fsync, pause  A seccomp filter holds fsync and fdatasync. Reads and buffered writes are not delayed.
  memory, cpu   Each member has a cgroup below the benchmark's own. The memory limit includes the page cache.
  latency       A proxy in front of each peer port delays each direction by 25 ms.
  snapshot      A follower starts 11,000 entries behind, and receives 50 MB/s. Clients send 1,500 requests per second
                to the other two members until it has caught up, for at most 60 s.

A condition that cannot be set up is skipped. A run whose condition did not take effect is an error, and the exit status
is then 1. Needs Linux, Go, `make upstream`, 7 GB in TMPDIR, and for the limits write access to cgroup v1.
QUORATE_ETCD selects Quorate's executable, which must be a compiled build.
"""

import argparse
import os
import shutil
import sys
import time
from pathlib import Path

from bench.adverse.conditions import CONDITIONS, UnavailableError, select
from bench.adverse.measure import measure
from bench.adverse.table import COLUMNS, UPSTREAM, markdown
from bench.builds import current_etcd
from bench.kubernetes.__main__ import positive
from bench.kubernetes.processes import BenchmarkError, Testbed, workspace
from bench.kubernetes.results import Results, Row, Sample, describe_machine
from tests.support.oracle import has_upstream

POD_BYTES = (1024, 4096)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench.adverse",
        description=__doc__,
        epilog="conditions:\n" + "\n".join(f"  {name:14}{each.title}" for name, each in CONDITIONS.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("conditions", nargs="*", metavar="CONDITION", help="a name, or a part such as fsync or 256m (default: all)")
    add("--rounds", type=positive, default=3, metavar="N", help="rounds of each condition (default: 3)")
    add("--short", action="store_const", const=1, dest="rounds", help="one round, which takes at most 10 minutes")
    add("--seconds", type=positive, default=8, metavar="N", help="duration of the load in each run (default: 8)")
    add("--build", action="append", default=[], metavar="NAME=ETCD", help="also run the Quorate build with this "
        "executable; the name Quorate replaces the default build")  # fmt: skip
    add("--json", type=Path, metavar="FILE", help="write all samples to this file, after each run")
    add("--table", type=Path, nargs="+", metavar="FILE", help="run nothing, and print the table of these JSON files")
    args = parser.parse_intermixed_args()
    try:
        args.conditions = select(args.conditions)
    except ValueError as error:
        parser.error(str(error))
    builds = {"Quorate": current_etcd()}
    builds |= {name: path for name, _, path in (build.partition("=") for build in args.build)}
    for name, path in builds.items():
        if name in ("", UPSTREAM) or not shutil.which(path):
            parser.error(f"invalid build {name}={path}: it needs a name other than {UPSTREAM}, and an executable")
    args.servers = {name: os.path.abspath(shutil.which(path)) for name, path in builds.items()} | {UPSTREAM: ""}
    if args.json and (args.json.is_dir() or not os.access(args.json.parent, os.W_OK)):
        parser.error(f"cannot write {args.json}")
    return args


def run_once(testbed: Testbed, name: str, executable: str, seconds: int) -> Sample:
    try:
        return measure(testbed, CONDITIONS[name], executable, seconds)
    except UnavailableError as error:
        return {"skipped": str(error)}
    # The test harnesses report a member that does not start with RuntimeError or AssertionError.
    except (BenchmarkError, RuntimeError, AssertionError, OSError) as error:
        return {"error": str(error)}


def summary(sample: Sample) -> str:
    figures = (f"{key}={sample[key]:.0f}" for key in (*COLUMNS, "snapshots", "catch_up_s") if key in sample)
    problems = (f"{key}: {sample[key]}" for key in ("skipped", "error", "errors", "exits") if sample.get(key))
    return " ".join([*figures, *problems])


def run(args: argparse.Namespace, testbed: Testbed) -> Results:
    """Run all conditions in each round, so that an interrupted benchmark covers them all."""
    results = Results({**describe_machine(), "servers": args.servers, "seconds": args.seconds})
    for number in range(args.rounds):
        for name in args.conditions:
            empty = Row(name, "adverse", CONDITIONS[name].title, {server: [] for server in args.servers})
            row = results.rows.setdefault(name, empty)
            for server in reversed(args.servers) if number % 2 else args.servers:
                started = time.monotonic()
                sample = run_once(testbed, name, args.servers[server], args.seconds)
                row.add(server, sample)
                if args.json:
                    results.save(args.json)
                took_s = time.monotonic() - started
                print(f"round {number + 1}, {name}, {server} ({took_s:.0f} s): {summary(sample)}", file=sys.stderr)
    return results


def main() -> int:
    args = parse_arguments()
    try:
        if args.table:
            results = Results.load(args.table)
        elif sys.platform != "linux" or not has_upstream():
            raise BenchmarkError("this benchmark needs Linux and etcd 3.7, which `make upstream` builds")
        else:
            with workspace() as folder:
                results = run(args, Testbed(folder, POD_BYTES, sum(POD_BYTES) // 2))
    except (BenchmarkError, OSError) as error:
        print(error, file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
        return 130
    print(markdown(results))
    return int(any(row.values(server, "error") for row in results.rows.values() for server in row.samples))


if __name__ == "__main__":
    sys.exit(main())
