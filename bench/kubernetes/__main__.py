"""Run Kubernetes' workload on Quorate and on upstream etcd, and print both results and their ratios.

The client is etcd's Go client with four connections, and it checks every response. Clients and peers use mutual TLS.
Quorate has autopilot and automatic membership, as in deploy/, and etcd has --listen-client-http-urls.
The servers alternate in each round. A cell is "median (min-max)" of the rounds, and a ratio above 1 favors Quorate.
CPU time is summed over all members, and includes the work that remains after the last response. Memory is that of the
member that the client is connected to. Needs Linux, Go and `make upstream`. QUORATE_ETCD selects Quorate's executable,
and TMPDIR the file system. `python -m bench.kubernetes.report` turns the JSON file into Markdown tables and a plot.

A throughput row is named GROUP/WORKLOAD/REQUESTS-IN-FLIGHT. The groups `leader` and `follower` have three members and
name the member that the client is connected to; `single` has one member. A `create` row fills each cluster first.

  create, update  Kubernetes' transaction (compare mod_revision, put, else get) on a pod, and a watcher with prev_kv
  get             a linearizable get of a random pod
  put             a small value under a new key
  list            all pods in pages of 500; an operation is a pod, and p99 is that of a page
  mixed           55% updates, 30% gets and 15% events with a lease, with lists and a compaction
  compact         a physical compaction after 12,000 updates; an operation is a stored revision, and p99 is the duration
  fanout          puts that 100 watchers receive; an operation is a received event, and p99 is that of a put
  keepalive       lease renewals, on one stream for each request in flight

A `delay` row times an update until a watch on a follower has reached it: p50 and p99 from the update's request, and the
lag from its response. A lag of a few microseconds means that the event arrived before the response.
Each timed update directly follows another one.

  event           until the watch event arrives; the update goes through the leader
  own-event       the same, but the update goes through that follower
  progress        until a progress response of an idle watch covers an update through the leader

The other rows:

  floor           a bare mutual TLS round trip, without and with an fsync of an appended record
  memory          a new member after 100,000 puts
  start           a restart with 1,000,000 revisions of 1,000 keys, written in transactions of 128 puts
  growth          at each size: CPU per put, start time, and memory after the start. While the member grows: the longest
                  serializable get (pause), Quorate's longest event-loop step, and the longest delay of a timer (noise)
"""

import argparse
import math
import os
import sys
import textwrap
from contextlib import closing
from itertools import pairwise
from pathlib import Path

from bench.kubernetes import rows
from bench.kubernetes.processes import BenchmarkError, Testbed, exit_status, workspace
from bench.kubernetes.results import Results, describe_machine, describe_python
from bench.kubernetes.tables import Terminal
from tests.support.oracle import has_upstream, quorate_command


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError(f"invalid value {text!r}: it must be greater than 0")
    return int(text)


def factor(text: str) -> float:
    if not 0 < float(text) < math.inf:
        raise argparse.ArgumentTypeError(f"invalid value {text!r}: it must be finite, and greater than 0")
    return float(text)


def size_range(text: str) -> tuple[int, int]:
    low, _, high = text.partition("-")
    if positive(low) > positive(high or low):
        raise ValueError(text)
    return int(low), int(high or low)


def ascending_list(text: str) -> list[int]:
    counts = [int(part) for part in text.split(",")]
    if any(after - before < 2 for before, after in pairwise([0, *counts])):
        raise ValueError(text)
    return counts


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench.kubernetes",
        description=__doc__,
        epilog=textwrap.fill(f"rows: {' '.join(rows.ALL_ROWS)}", 120, subsequent_indent="  "),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("rows", nargs="*", metavar="ROW", help="a row, a part of its name (follower, update/64), or `main` for all "
        "rows except start and growth (default: all rows)")  # fmt: skip
    add("--rounds", type=positive, default=3, metavar="N", help="rounds of each row (default: 3)")
    add("--scale", type=factor, default=1.0, help="multiplies the number of operations, and the revisions of `start`")
    add("--keys", type=positive, metavar="N", help="keys (default: 20,000 for three members, 100,000 for one)")
    add("--value-size", type=size_range, default="1024-4096", metavar="MIN[-MAX]", help="of a pod (default: 1024-4096)")
    add("--put-size", type=positive, default=256, metavar="BYTES", help="of a small value (default: 256)")
    add("--growth-keys", type=ascending_list, default="10000,100000,1000000,4000000", metavar="N,N,...",
        help="sizes of `growth` (default: %(default)s)")  # fmt: skip
    add("--growth-rounds", type=positive, default=1, metavar="N", help="rounds of `growth` (default: 1)")
    add("--default-etcd", action="store_true", help="run etcd without --listen-client-http-urls, as kubeadm does")
    add("--backups", action="store_true", help="run Quorate with --backup-url; has only the throughput rows")
    add("--json", type=Path, metavar="FILE", help="write all samples to this file, after each row")
    args = parser.parse_intermixed_args()
    try:
        args.rows = rows.select(args.rows, rows.LOAD_ROWS if args.backups else rows.ALL_ROWS)
    except ValueError as error:
        parser.error(str(error))
    if args.keys and args.keys < rows.CREATE_IN_FLIGHT:
        parser.error(f"--keys must be at least {rows.CREATE_IN_FLIGHT}, because concurrent updates use different keys")
    if args.json and (args.json.is_dir() or not os.access(args.json.parent, os.W_OK)):
        parser.error(f"cannot write {args.json}")
    return args


def run(args: argparse.Namespace, testbed: Testbed) -> bool:
    """Measure the selected rows, and return whether all succeeded. A failure ends only its own group of rows."""
    options = rows.Options(args.rounds, args.scale, args.keys, args.growth_keys, args.growth_rounds, args.backups)
    about = {
        **describe_machine(),
        "quorate": " ".join(quorate_command()),
        "python": describe_python(quorate_command()),
        "etcd": f"etcd {'without' if args.default_etcd else 'with'} `--listen-client-http-urls`",
        "options": {name: value for name, value in vars(args).items() if name != "json"},
    }
    results, terminal, succeeded = Results(about), Terminal(), True
    print(f"Running on {about['cores']} cores of {about['cpu']}.")
    print(f"Quorate is {about['quorate']}, on {about['python']}.")
    if args.backups:
        print("It backs up to a directory, and its CPU time includes the backup agents.")
    print(f"It is compared with {about['etcd']}.")
    print("A cell is the median (min-max) of the rounds. A ratio above 1 favors Quorate.")
    for group in rows.groups(args.rows):
        try:
            with closing(group(testbed, options)) as measured:
                for row in measured:
                    results.rows[row.name] = row
                    if args.json:
                        results.save(args.json)
                    terminal.show(row)
        # The test harnesses report a member that does not start with RuntimeError or AssertionError.
        except (BenchmarkError, RuntimeError, AssertionError, OSError) as error:
            print(f"skipping the remaining rows of this group: {error}", file=sys.stderr)
            succeeded = False
    return succeeded


def run_in_workspace(args: argparse.Namespace) -> bool:
    if sys.platform != "linux" or not has_upstream():
        raise BenchmarkError("this benchmark needs Linux and etcd 3.7, which `make upstream` builds")
    with workspace() as folder:
        return run(args, Testbed(folder, args.value_size, args.put_size, args.default_etcd))


def main() -> int:
    return exit_status(lambda: run_in_workspace(parse_arguments()), BenchmarkError)


if __name__ == "__main__":
    sys.exit(main())
