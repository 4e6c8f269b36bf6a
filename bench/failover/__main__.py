"""Measure what etcd's Go client experiences when members restart, or the leader changes or fails.

32 workers write and read, with a deadline of 15 s and no retry of their own. If the leader fails or is
removed, they use only the followers. Each event gets a new cluster with the settings of deploy/: default timeouts, and
for Quorate autopilot and automatic membership.

Each write has its own key, and all keys are checked on every member. The exit status is 1 if a write was lost or
applied twice, if a read missed an acknowledged write, or if an event could not be completed. Failed requests are only
reported. Needs Linux, Go and `make upstream`. QUORATE_ETCD selects Quorate's executable.
"""

import argparse
import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from bench.failover.events import EVENTS, run_event
from bench.failover.members import Deployment
from bench.failover.results import Round, summary
from bench.kubernetes.__main__ import positive
from bench.kubernetes.processes import BenchmarkError, build_load, exit_status, workspace
from tests.support.cluster import CommandError
from tests.support.oracle import KIND_NAMES, has_upstream

# The test harnesses report a member that does not start or settle with RuntimeError or AssertionError.
FAILURES = (BenchmarkError, CommandError, RuntimeError, AssertionError, OSError, subprocess.TimeoutExpired)


def parse_arguments(words: Sequence[str] | None = None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench.failover",
        description=__doc__,
        epilog="events:\n" + "\n".join(f"  {name:9}{event.__doc__}" for name, event in EVENTS.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("events", nargs="*", metavar="EVENT", help="default: all")
    add("--rounds", type=positive, default=20, metavar="N", help="rounds of each event (default: 20)")
    add("--members", type=int, choices=(3, 5), default=3, help="size of the cluster (default: 3)")
    add("--tls", action="store_true", help="use client and peer TLS, with client certificate authentication")
    add("--only", choices=list(KIND_NAMES), help="run only this server")
    add("--with", dest="other", metavar="upstream|PATH", help="run only Quorate, but with one member of upstream etcd "
        "or of the Quorate build with this `etcd` executable; the members then lead in turn")  # fmt: skip
    args = parser.parse_intermixed_args(words)
    if unknown := [event for event in args.events if event not in EVENTS]:
        parser.error(f"unknown event {unknown[0]}: choose from {', '.join(EVENTS)}")
    if args.other is not None and args.only == "upstream":
        parser.error("--with adds a member to a Quorate cluster, so it cannot be used with --only upstream")
    if args.other not in (None, "upstream"):
        if not (path := shutil.which(args.other)):
            parser.error(f"invalid --with {args.other}: it must be `upstream` or the path of an executable")
        args.other = os.path.abspath(path)
    args.events = args.events or list(EVENTS)
    args.kinds = ["quorate"] if args.other else [args.only] if args.only else list(KIND_NAMES)
    return args


def measure(args: argparse.Namespace, load: Path, kind: str, event: str) -> bool:
    """Run an event on a new cluster, and print the report. Return whether all reads and writes were correct."""

    def show_progress(number: int, each: Round) -> None:
        figures = f"{sum(each.errors.values())} failed, longest wait {each.longest_wait_s:.3f} s"
        print(f"  {event}, round {number + 1} ({each.seconds:.1f} s): {figures}", file=sys.stderr)

    deployment = Deployment(Path(tempfile.mkdtemp()), load, [kind] * args.members, args.tls, args.other)
    with contextlib.closing(deployment):
        try:
            if event == "distant":
                deployment.make_distant()
            deployment.start()
            rounds = run_event(deployment, event, args.rounds, show_progress)
        except FAILURES as error:
            for member in deployment.members:
                if os.path.exists(member.log_path):
                    print(f"The log of {member.name} ends with:\n{member.log_tail(2000)}", file=sys.stderr)
            print(f"{event}: not completed: {error}", flush=True)
            return False
    print(summary(event, rounds), flush=True)
    return all(each.correct for each in rounds)


def run(args: argparse.Namespace) -> bool:
    if sys.platform != "linux":
        raise BenchmarkError("this benchmark needs Linux")
    if "upstream" in (*args.kinds, args.other) and not has_upstream():
        raise BenchmarkError("etcd 3.7 is not installed: run `make upstream`")
    correct = True
    with workspace() as folder:
        load = build_load(Path(__file__).parent, folder)
        for kind in args.kinds:
            details = f"{', TLS' if args.tls else ''}{f', one member is {args.other}' if args.other else ''}"
            print(f"== {KIND_NAMES[kind]}, {args.members} members{details}", flush=True)
            for event in args.events:
                correct &= measure(args, load, kind, event)
    return correct


def main() -> int:
    return exit_status(lambda: run(parse_arguments()), BenchmarkError, OSError)


if __name__ == "__main__":
    sys.exit(main())
