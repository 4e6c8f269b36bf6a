"""Disturbs members under load, and checks after each step that no acknowledged write is lost and members agree.

    python -m tests.e2e.crash.harness [--members 3] [--steps 100] [--seed N] [--kind upstream] [--compare] [--plan]

The seed determines the plan: a sequence of disturbances, each with its own seed for timing, target members and
settings. The outcome also depends on the machine, so a failure may take several runs of its seed to reproduce. A plan
uses every kind of disturbance once before it repeats any. Quiet steps have no writes, like an idle cluster before a
power failure. At the end all members are stopped, and upstream etcd is started on their data directories.
"""

from __future__ import annotations

import argparse
import random
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass

from tests.e2e.crash.checks import check
from tests.e2e.crash.disturbances import DISTURBANCES, STOPPED, Disturbance
from tests.e2e.crash.fleet import Fleet
from tests.e2e.crash.history import History
from tests.e2e.crash.maintenance import Operator
from tests.e2e.crash.writers import Load, Writer
from tests.support.oracle import KIND_NAMES

WRITERS = 6


@dataclass(frozen=True)
class Step:
    """One disturbance of a plan."""

    disturbance: Disturbance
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


class Run:
    """The cluster and the verified history of one crash test."""

    def __init__(self, kind: str, members: int, seed: int, election_ms: int, comparing: bool) -> None:
        self.fleet = Fleet(kind, members, random.Random(seed), election_ms, comparing)
        self.history = History()

    def disturb(self, number: int, step: Step) -> None:
        """Apply one disturbance, and check the invariants."""
        fleet = self.fleet
        fleet.rng = random.Random(step.seed)
        with ExitStack() as stack:
            if not step.quiet:
                stack.enter_context(self._load(number, step.seed))
            fleet.pause(1)
            step.disturbance.act(fleet)
            if fleet.rng.random() < 0.5:
                fleet.leader()
                fleet.pause(0.5)
        check(fleet, self.history)
        fleet.check_comparisons()

    def _load(self, number: int, seed: int) -> Load:
        fleet = self.fleet
        writers = [Writer(f"w{n}-{number}", fleet.endpoints, fleet.record, seed + n) for n in range(WRITERS)]
        return Load([*writers, Operator(f"operator-{number}", fleet.endpoints, seed, self.history.revision)])

    def restart_as_upstream(self) -> None:
        """Restart all members as upstream etcd, and check the invariants again."""
        for member in self.fleet.members:
            assert member.stop() in STOPPED, member.log_tail()
            member.kind = "3.7"
        self.fleet.start_members(self.fleet.members)
        check(self.fleet, self.history)


def run(
    kind: str,
    members: int,
    seed: int,
    plan: Iterable[Step],
    keep: bool = False,
    election_ms: int = 1000,
    comparing: bool = False,
) -> Run:
    """Execute a plan, print each step, and return the finished run."""
    result = Run(kind, members, seed, election_ms, comparing)
    try:
        result.fleet.bootstrap()
        for number, step in enumerate(plan, 1):
            began = time.monotonic()
            print(f"{number}. {step}", end="", flush=True)
            result.disturb(number, step)
            print(f": {len(result.fleet.members)} members, {time.monotonic() - began:.1f} s", flush=True)
        result.restart_as_upstream()
    finally:
        if keep:
            print("\n".join(f"{member.name}: {member.owned}" for member in result.fleet.members))
            result.fleet.halt()
        else:
            result.fleet.close()
    return result


def main() -> int:
    """Run the crash test from the command line."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.e2e.crash.harness",
        description="Inject faults into a cluster under load, and check that no acknowledged write is lost.",
    )
    parser.add_argument("--members", type=int, default=3, help="initial cluster size; a single member never gets peers")
    parser.add_argument("--steps", type=int, default=100, help="number of disturbances")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32), help="default: random")
    parser.add_argument("--kind", choices=["quorate", "upstream"], default="quorate", help="the server to run")
    names = [one.name for one in DISTURBANCES]
    parser.add_argument(
        "--only",
        nargs="+",
        default=[],
        choices=names,
        metavar="NAME",
        help="use only these disturbances: " + ", ".join(names),
    )
    parser.add_argument("--compare", action="store_true", help="run autopilot, and one member with upstream etcd")
    parser.add_argument("--plan", action="store_true", help="print the seed's plan and exit")
    parser.add_argument("--keep", action="store_true", help="keep the members' data directories and logs")
    options = parser.parse_args()
    plan = list(make_plan(options.seed, options.members, options.steps, options.only))
    print(f"{KIND_NAMES[options.kind]}, {options.members} members, seed {options.seed}")
    if options.plan:
        print("\n".join(f"{number}. {step}" for number, step in enumerate(plan, 1)))
        return 0
    result = run(options.kind, options.members, options.seed, plan, options.keep, comparing=options.compare)
    print(f"{options.steps} disturbances, {result.history.acknowledged} acknowledged writes and leases, none lost")
    if options.compare:
        counts = result.fleet.comparisons
        print(f"{counts['comparisons']} comparisons in {counts['attempts']} attempts, {counts['pairs']} equal pairs")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
