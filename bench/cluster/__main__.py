"""Run Quorate and upstream etcd under Kubernetes' largest supported cluster: 5,000 nodes and 150,000 pods.

Each server has three members with mutual TLS. Quorate has the static pod's settings and encrypted backups, and its CPU
time includes the backup agents. etcd has --listen-client-http-urls, and one `etcdctl snapshot save`.

  control-plane  A real API server, scheduler and controller manager, with nodes that KWOK simulates. They fill two
                 cores, so compare CPU time and errors, not durations. It leaves a snapshot, and a recording of the
                 requests of a Deployment's life.
  rates          etcd's Go client sends the requests of the largest cluster on a fixed schedule, through three
                 simulated API servers. The data is that snapshot, with copies of its objects up to the full size.
                 Latencies are in milliseconds from the scheduled time; "timer" is the generator's own delay.
                 Afterwards the rates rise until the server falls behind.

The exit status is 1 if one of Quorate's limits or autopilot has acted, if its backup has a fault, or if it has failed a
request that the killed leader cannot explain.

bench/README.md has the method. Needs Linux, Go and the programs that `make bench-cluster` builds.
"""

import argparse
import json
import sys
from collections.abc import Iterator
from pathlib import Path

from bench.cluster import control_plane, dataset, tables
from bench.cluster.rates import BACKUP, WHOLE_RUN, Load
from bench.cluster.store import VERIFIED, Store, running
from bench.kubernetes.__main__ import factor, positive
from bench.kubernetes.processes import BenchmarkError, Testbed, exit_status, workspace
from bench.kubernetes.results import SERVERS, describe_machine, describe_python
from tests.support.oracle import ROOT, quorate_command

PARTS = ("control-plane", "rates")
NODES, PODS, PODS_PER_S, MINUTES = 5_000, 150_000, 50, 12


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench.cluster", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("parts", nargs="*", metavar="PART", help="control-plane or rates (default: both)")
    add("--server", choices=SERVERS, help="run only this server")
    add("--data", type=Path, default=ROOT / "build/bench-cluster", metavar="DIR",
        help="for snapshots, the recording, logs and figures (default: build/bench-cluster)")  # fmt: skip
    add = parser.add_argument_group("control-plane").add_argument
    add("--nodes", type=positive, default=1_000, metavar="N", help="(default: %(default)s)")
    add("--pods", type=positive, default=10_000, metavar="N", help="(default: %(default)s)")
    add("--add-minutes", type=factor, default=80, metavar="N", help="add no pods after this time (default: 80)")
    add = parser.add_argument_group("rates").add_argument
    add("--minutes", type=factor, default=MINUTES, metavar="N", help="time at the real rates (default: %(default)s)")
    add("--scale", type=factor, default=1, help="multiplies the nodes, the pods, and so the rates (default: 1)")
    add("--step-seconds", type=float, default=30, metavar="N", help="length of each higher rate, or 0 (default: 30)")
    args = parser.parse_intermixed_args()
    if unknown := set(args.parts) - set(PARTS):
        parser.error(f"unknown part {unknown.pop()}; the parts are {' and '.join(PARTS)}")
    args.parts, args.data = args.parts or PARTS, args.data.resolve()
    for name in () if "control-plane" in args.parts else (dataset.SNAPSHOT, dataset.RECORDING):
        if not (args.data / name).exists():
            parser.error(f"{args.data} has no {name}; run the part control-plane first")
    try:
        args.data.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        parser.error(f"cannot create the directory {args.data}: {error.strerror}")
    return args


class Run:
    """Measures the parts, prints their tables, and saves all figures."""

    def __init__(self, args: argparse.Namespace, testbed: Testbed) -> None:
        self.args, self.testbed = args, testbed
        self.servers = [args.server] if args.server else list(SERVERS)
        self.faults: list[str] = []  # of Quorate
        self.about = {**describe_machine(), "python": describe_python(quorate_command())}

    def stores(self, part: str, snapshot: Path | None = None) -> Iterator[tuple[str, Store]]:
        for server in self.servers:
            print(f"\n{SERVERS[server]}, {part}", flush=True)
            with running(self.testbed, server, self.args.data / f"{part}-{server}", snapshot) as store:
                yield server, store
                for warning in store.warnings():
                    print(f"  {warning}", flush=True)

    def check(self, server: str, store: Store, failed: int) -> None:
        if server == "quorate":
            self.faults += store.faults() + [f"{failed} requests failed"] * bool(failed)

    def save(self, part: str, results: tables.Results) -> None:
        (self.args.data / f"{part}.json").write_text(json.dumps({"about": self.about, "results": results}, indent=1))

    def control_plane(self) -> None:
        args, results = self.args, {}
        for server, store in self.stores("control-plane"):
            phases = control_plane.run(store, args.nodes, args.pods, args.add_minutes, args.data)
            rows = results[server] = tables.show(tables.PHASES, tables.with_total(phases))
            self.check(server, store, rows[tables.TOTAL]["failed"] - rows[control_plane.LEADER_LOSS]["failed"])
            self.save("control-plane", results)
        tables.compare(tables.PHASE_GOALS, results)

    def rates(self) -> None:
        args, results = self.args, {}
        nodes, pods, pod_rate = (max(1, round(full * args.scale)) for full in (NODES, PODS, PODS_PER_S))
        namespaces = max(1, pods // dataset.PODS_PER_NAMESPACE)
        for server, store in self.stores("rates", dataset.prepare(self.testbed, args.data, nodes, namespaces)):
            with self.testbed.generator() as generator:
                load = Load(store, generator, args.data / dataset.RECORDING, pod_rate, namespaces)
                rows = results[server] = tables.show(tables.WINDOWS, load.real_rates(args.minutes * 60))
                self.check(server, store, rows[WHOLE_RUN]["failed"])
                is_full = server == "quorate" and args.minutes >= MINUTES and args.scale >= 1
                # The first verification is from before the run.
                if is_full and (BACKUP not in rows or len(store.times_of(VERIFIED)) < 2):
                    self.faults.append("no backup snapshot was verified during the run; raise --minutes")
                if args.step_seconds > 0:
                    results[server] |= tables.show(tables.MULTIPLES, load.multiples(args.step_seconds))
            self.save("rates", results)
        tables.compare(tables.RATE_GOALS, results)


def run(args: argparse.Namespace) -> bool:
    with workspace() as folder:
        parts = Run(args, Testbed(folder, (1, 1), 1))
        print("Running on {cores} cores of {cpu}. Quorate runs on {python}.".format_map(parts.about))
        if "control-plane" in args.parts:
            parts.control_plane()
        if "rates" in args.parts:
            parts.rates()
    for fault in parts.faults:
        print(f"Quorate: {fault}", file=sys.stderr)
    return not parts.faults


if __name__ == "__main__":
    sys.exit(exit_status(lambda: run(parse_arguments()), BenchmarkError))
