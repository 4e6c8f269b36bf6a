"""Disturbs members under load, and checks after each step that no acknowledged write is lost and members agree.

    python -m tests.e2e.crash.harness [--members 3] [--steps 100] [--seed N] [--kind upstream] [--compare] [--plan]
    python -m tests.e2e.crash.harness --chart [--steps 100] [--seed N] [--plan]

The seed determines the plan: a sequence of disturbances, each with its own seed for timing, target members and
settings. The outcome also depends on the machine, so a failure may take several runs of its seed to reproduce. A plan
uses every kind of disturbance once before it repeats any. Quiet steps have no writes, like an idle cluster before a
power failure. At the end all members are stopped, and upstream etcd is started on their data directories.
"""

import argparse
import random
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import islice

from tests.e2e.crash.chart.checks import check_restore, wait_for_archive, wait_until_healed
from tests.e2e.crash.chart.faults import FAULTS, Combination, combinations, lose_all_volumes
from tests.e2e.crash.chart.fleet import ChartFleet
from tests.e2e.crash.checks import check
from tests.e2e.crash.disturbances import DISTURBANCES, STOPPED, Disturbance
from tests.e2e.crash.fleet import Fleet
from tests.e2e.crash.history import History
from tests.e2e.crash.maintenance import Operator
from tests.e2e.crash.writers import Load, Writer
from tests.support.oracle import KIND_NAMES

WRITERS = 6
STEPS_PER_RESTORE = 10
STEPS_TO_FILL_QUOTA = 40  # a chart run with this many steps under load must compact and defragment


@dataclass(frozen=True)
class Step:
    """One disturbance of a plan."""

    disturbance: Disturbance | Combination
    quiet: bool
    seed: int

    def __str__(self) -> str:
        return self.disturbance.name.replace("_", " ") + (", quiet" if self.quiet else "")


def make_plan(seed: int, members: int, steps: int, only: Sequence[str] = ()) -> Iterator[Step]:
    """Yield random disturbances for a cluster that starts with `members` members.

    The cluster never grows beyond `members` + 1, and a single-member cluster never grows.
    """
    rng = random.Random(seed)
    wanted = [one for one in DISTURBANCES if one.name in only or not only]
    max_members = members + 1 if members > 1 else 1
    used: Counter[str] = Counter()
    for _ in range(steps):
        fitting = [one for one in wanted if one.min_members <= members and 1 <= members + one.growth <= max_members]
        assert fitting, f"none of these disturbances is for {members} members"
        fewest = min(used[one.name] for one in fitting)
        chosen = rng.choice([one for one in fitting if used[one.name] == fewest])
        used[chosen.name] += 1
        members += chosen.growth
        yield Step(chosen, rng.random() < chosen.quiet, rng.randrange(1 << 32))


def make_chart_plan(seed: int, steps: int, only: Sequence[str] = ()) -> Iterator[Step]:
    """Yield random steps of one or two faults for a cluster with the chart's settings."""
    rng = random.Random(seed)
    for chosen in islice(combinations(rng, only), steps):
        yield Step(chosen, lose_all_volumes in chosen.faults or rng.random() < 0.1, rng.randrange(1 << 32))


class Run:
    """The cluster and the verified history of one crash test."""

    def __init__(self, fleet: Fleet) -> None:
        self.fleet = fleet
        self.history = History()

    def start(self) -> None:
        """Form the cluster."""
        self.fleet.bootstrap()

    def disturb(self, number: int, step: Step) -> None:
        """Apply one disturbance, and check the invariants."""
        fleet = self.fleet
        fleet.rng = random.Random(step.seed)
        with ExitStack() as stack:
            if not step.quiet:
                stack.enter_context(self._load(number, step.seed))
            fleet.pause(1)
            step.disturbance.act(fleet)
            self._recover()
        self._check()

    def _check(self) -> None:
        check(self.fleet, self.history)
        self.fleet.check_comparisons()

    def _recover(self) -> None:
        """Let the load continue after a disturbance."""
        if self.fleet.rng.random() < 0.5:
            self.fleet.leader()
            self.fleet.pause(0.5)

    def _load(self, number: int, seed: int) -> Load:
        fleet = self.fleet
        writers = [Writer(f"w{n}-{number}", fleet.connect, fleet.record, seed + n) for n in range(WRITERS)]
        return Load([*writers, Operator(f"operator-{number}", fleet.connect, seed, self.history.revision)])

    def finish(self) -> None:
        """Restart all members as upstream etcd, and check the invariants again."""
        for member in self.fleet.members:
            assert member.stop() in STOPPED, member.log_tail()
            member.kind = "3.7"
        self.fleet.start_members(self.fleet.members)
        check(self.fleet, self.history)


class ChartRun(Run):
    """A run with the chart's settings. Only autopilot compacts and defragments."""

    fleet: ChartFleet
    _loaded_steps = 0

    def start(self) -> None:
        self.fleet.start_members(self.fleet.members)
        self._recover()

    def disturb(self, number: int, step: Step) -> None:
        super().disturb(number, step)
        self._loaded_steps += not step.quiet
        if number % STEPS_PER_RESTORE == 0:
            self._check_archive()

    def _recover(self) -> None:
        wait_until_healed(self.fleet, self.history)

    def _load(self, number: int, seed: int) -> Load:
        return self.fleet.load(number, seed)

    def _check(self) -> None:
        self._recover()  # its writes follow any write that has timed out, so the history is complete before a restore
        super()._check()

    def _check_archive(self) -> None:
        wait_for_archive(self.fleet)
        check_restore(self.fleet.shared.archive, self.fleet.shared.identity, self.history)

    def finish(self) -> None:
        self._check_archive()
        actions = self.fleet.autopilot_actions()
        print("autopilot:", ", ".join(f"{name} {count}" for name, count in sorted(actions.items())) or "no actions")
        if self._loaded_steps >= STEPS_TO_FILL_QUOTA:
            assert {"compact", "defragment"} <= actions.keys(), "the load has not filled the quota"
        super().finish()


def run(result: Run, plan: Iterable[Step], keep: bool = False) -> Run:
    """Execute a plan, print each step, and return the finished run."""
    try:
        result.start()
        for number, step in enumerate(plan, 1):
            began = time.monotonic()
            print(f"{number}. {step}", end="", flush=True)
            result.disturb(number, step)
            print(f": {len(result.fleet.members)} members, {time.monotonic() - began:.1f} s", flush=True)
        result.finish()
    finally:
        if keep:
            print("\n".join(f"{name}: {path}" for name, path in result.fleet.directories().items()))
            result.fleet.halt()
        else:
            result.fleet.close()
    return result


def parse_options() -> argparse.Namespace:
    """Parse and validate the command line."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.e2e.crash.harness",
        description="Inject faults into a cluster under load, and check that no acknowledged write is lost.",
    )
    parser.add_argument("--members", type=int, default=3, help="initial cluster size; a single member never gets peers")
    parser.add_argument("--steps", type=int, default=100, help="number of disturbances")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32), help="default: random")
    parser.add_argument("--kind", choices=["quorate", "upstream"], default="quorate", help="the server to run")
    names = [one.name for one in DISTURBANCES]
    chart_names = [fault.__name__ for fault in FAULTS]
    parser.add_argument(
        "--only",
        nargs="+",
        default=[],
        metavar="NAME",
        help=f"use only these disturbances: {', '.join(names)}; with --chart: {', '.join(chart_names)}",
    )
    parser.add_argument("--compare", action="store_true", help="run autopilot, and one member with upstream etcd")
    parser.add_argument("--chart", action="store_true", help="use the Helm chart's settings, and overlapping faults")
    parser.add_argument("--plan", action="store_true", help="print the seed's plan and exit")
    parser.add_argument("--keep", action="store_true", help="keep the members' data directories and logs")
    options = parser.parse_args()
    if options.chart and (options.compare or options.members != 3 or options.kind != "quorate"):
        parser.error("--chart runs three Quorate members; omit --members, --kind and --compare")
    if unknown := set(options.only) - set(chart_names if options.chart else names):
        parser.error(f"--only: this run has no disturbance {', '.join(sorted(unknown))}; --help lists the names")
    return options


def main() -> int:
    """Run the crash test from the command line."""
    options = parse_options()
    if options.chart:
        plan = list(make_chart_plan(options.seed, options.steps, options.only))
    else:
        plan = list(make_plan(options.seed, options.members, options.steps, options.only))
    settings = " with the chart's settings" if options.chart else ""
    print(f"{KIND_NAMES[options.kind]}, {options.members} members{settings}, seed {options.seed}")
    if options.plan:
        print("\n".join(f"{number}. {step}" for number, step in enumerate(plan, 1)))
        return 0
    if options.chart:
        result: Run = ChartRun(ChartFleet(options.seed))
    else:
        result = Run(Fleet(options.kind, options.members, options.seed, comparing=options.compare))
    run(result, plan, options.keep)
    print(f"{options.steps} disturbances, {result.history.acknowledged} acknowledged writes and leases, none lost")
    if options.compare:
        counts = result.fleet.comparisons
        print(f"{counts['comparisons']} comparisons in {counts['attempts']} attempts, {counts['pairs']} equal pairs")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
