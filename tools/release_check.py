"""Run one part of the release check, and end with a table. The exit status is 0 only if everything in it has passed.

gate       `make release-check`: all tests, on the optimized wheel and with fixed seeds
searches   `make searches`: the searches for faults, with new seeds, until the time is used up
platforms  `make platforms`: Kubernetes, containers, other systems, and speed

Every part goes on after a failure. All changes must be committed, and the checkout must not change during the run; to
work meanwhile, use another clone. A test that skips is a failure. `.ci/install release` installs what the tests need.
"""

import argparse
import os
import random
import re
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
FAILED_SEEDS = "tests/failed_seeds.txt"
LOGS = "build/release-check"
PASSED, FAILED, INTERRUPTED = "passed", "FAILED", "interrupted"
SIMULATORS = {  # and how many seeds of each the gate runs
    "sim": 30,
    "sim SCENARIO=disk-loss": 15,
    "sim SCENARIO=leader-changes": 10,
    "sim SCENARIO=floods": 5,
    "sim SCENARIO=harm": 30,
    "sim-archive": 10,
}

# Each part maps the names of its stages to the arguments of their make commands.
Stages = dict[str, list[str]]


def gate() -> Stages:
    lines = (line.partition("#")[0].strip() for line in (ROOT / FAILED_SEEDS).read_text().splitlines())
    return {
        "lint": ["lint", "lint-workflows", "site"],
        "wheel": ["build", "install-check", "sbom checksums"],
        "tests": ["test", "check TIER=release"],
        "upgrade": ["upgrade-check"],
        "etcd-suites": ["raft-scripts", "etcd-suites", "etcd3-suite"],
        "mutation": ["mutation"],
        "fixed-seeds": [
            *(f"{target} SEEDS=1..{count}" for target, count in SIMULATORS.items()),
            "crash SEED=1 STEPS=10",
            "corruption SEED=1 CASES=300",
            "differential SEED=1 EXAMPLES=25 REQUESTS=3000",
        ],
        "failed-seeds": [line for line in lines if line],
    }


def searches(seed: int = 1) -> Stages:
    """Return one round of each search. Except for the soak, which needs its length, a round takes a few minutes."""
    return {
        "sim": [f"{target} SEEDS={seed}..{seed + 2 * count - 1} KEEP_GOING=1" for target, count in SIMULATORS.items()],
        "differential": [f"differential SEED={seed} EXAMPLES=50 REQUESTS=3000"],
        "crash": [f"crash SEED={seed} STEPS=20 RUNS={run}" for run in ("members=1", "members=3", "chart")],
        "fuzz": [f"fuzz SEED={seed} MINUTES=2"],
        "corruption": [f"corruption SEED={seed} CASES=1000"],
        "migrations": [f"migrations SEEDS={seed}..{seed + 23}"],
        "client": [f"client-churn SEED={seed} CHURN=20000", "client-faults KIND=quorate NAMES=quorate"],
        "soak": ["soak"],
    }


def platforms() -> Stages:
    return {
        "kubernetes": ["kubernetes", "bench-cluster PARTS=control-plane ARGS='--nodes 200 --pods 2000'"],
        "containers": ["containers WHEEL=1"],
        "cluster": ["cluster WHEEL=1"],
        "guests": ["guests"],
        "windows": ["windows-check"],
        "speed": ["bench-instructions", "bench-rates"],
    }


PARTS = {"gate": gate, "searches": searches, "platforms": platforms}
VARIABLES = {"gate": {"WHEEL": "1", "QUORATE_REPEATABLE": "1"}}


@dataclass
class Run:
    """One make command of a stage."""

    stage: str
    command: str
    log: Path
    outcome: str = INTERRUPTED
    seconds: float = 0.0

    def execute(self, env: dict[str, str]) -> None:
        print(f"{time.strftime('%H:%M')} {self.stage}: make {self.command}", flush=True)
        words, started = ["make", *shlex.split(self.command)], time.monotonic()
        with self.log.open("w") as log:
            make = subprocess.Popen(
                words, cwd=ROOT, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0
            )
        try:
            status = make.wait()
        except KeyboardInterrupt:
            with suppress(ProcessLookupError):
                os.killpg(make.pid, signal.SIGINT)
            make.wait()
            raise
        finally:
            self.seconds = time.monotonic() - started
        self.outcome = FAILED if status else PASSED
        if status:
            print(self.failure(), flush=True)

    def failure(self) -> str:
        return f"{self.outcome}: make {self.command}\n    {self.log.relative_to(ROOT)}"


def seconds_of(runs: list[Run], stage: str) -> float:
    return sum(run.seconds for run in runs if run.stage == stage)


def rounds(names: list[str], minutes: float, runs: list[Run]) -> Iterator[tuple[str, list[str]]]:
    """Yield rounds with new seeds until `runs` has used the time. The search that has had the least time is next."""
    while sum(run.seconds for run in runs) < minutes * 60:
        name = min(names, key=lambda each: seconds_of(runs, each))
        yield name, searches(random.randrange(10_000_000, 1_000_000_000))[name]


def environment(part: str) -> dict[str, str]:
    """Return the environment without what could shrink a stage: the targets' options, and the tests' variables."""
    helps = "".join(re.findall(r" ## .*", (ROOT / "Makefile").read_text()))
    options = {"ARGS", "MAKEFLAGS", *re.findall(r"([A-Z_]+)=", helps)}
    names = [name for name in os.environ if name not in options and not name.startswith(("QUORATE_", "PYTEST_"))]
    fixed = {"QUORATE_STRICT_SKIPS": "1", "PYTHONUNBUFFERED": "1", **VARIABLES.get(part, {})}
    return {name: os.environ[name] for name in names} | fixed


def checkout() -> tuple[str, str]:
    """Return the commit that is checked out, and the list of files that differ from it."""
    commands = (["git", "rev-parse", "--short=8", "HEAD"], ["git", "status", "--short"])
    commit, changes = (subprocess.check_output(each, cwd=ROOT, text=True).rstrip() for each in commands)
    return commit, changes


def report(names: list[str], runs: list[Run]) -> tuple[list[str], int]:
    """Return the table followed by the commands that have not passed, and the number of stages that have passed."""
    lines, passed = [f"{'STAGE':14}{'RESULT':13}{'COMMANDS':>8}{'MINUTES':>9}"], 0
    for name in names:
        outcomes = [run.outcome for run in runs if run.stage == name]
        outcome = next((each for each in (FAILED, INTERRUPTED, PASSED) if each in outcomes), "not run")
        passed += outcome == PASSED
        lines.append(f"{name:14}{outcome:13}{len(outcomes):8}{seconds_of(runs, name) / 60:9.1f}")
    return [*lines, "", *(run.failure() for run in runs if run.outcome != PASSED)], passed


def check(part: str, names: list[str], minutes: float) -> bool:
    """Run the named stages of a part, print the table, and return whether they have all passed."""
    commit, changes = checkout()
    if changes:
        sys.exit(f"The release check needs a checkout without uncommitted changes:\n{changes}")
    folder = ROOT / LOGS / f"{part}-{time.strftime('%Y%m%d-%H%M%S')}"
    folder.mkdir(parents=True, exist_ok=True)
    stages, env = PARTS[part](), environment(part)
    runs: list[Run] = []
    work = rounds(names, minutes, runs) if part == "searches" else ((name, stages[name]) for name in names)
    try:
        for name, commands in work:
            for command in commands:
                runs.append(Run(name, command, folder / f"{len(runs) + 1:03}-{command.split()[0]}.log"))
                runs[-1].execute(env)
    except KeyboardInterrupt:
        pass
    lines, passed = report(names, runs)
    if checkout() != (commit, ""):
        lines.append("The checkout changed during the run, so no result counts.")
        passed = 0
    used = sum(run.seconds for run in runs) / 60
    lines.append(f"{part}: {passed} of {len(stages)} stages passed on {commit}, in {used:.0f} minutes")
    (folder / "table.log").write_text("\n".join(lines) + "\n")
    print("", *lines, sep="\n")
    return passed == len(names)


def main(words: list[str]) -> int:
    stages = "\n".join(f"{part}: {', '.join(each())}" for part, each in PARTS.items())
    parser = argparse.ArgumentParser(
        prog="tools/release_check.py",
        description=__doc__,
        epilog=f"The stages of each part:\n{stages}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("part", choices=PARTS)
    parser.add_argument("stages", nargs="*", metavar="STAGE", default=[], help="run only these stages")
    parser.add_argument("--minutes", type=float, default=60, help="no search starts after this time (default: 60)")
    options = parser.parse_intermixed_args(words)
    known = list(PARTS[options.part]())
    if unknown := [name for name in options.stages if name not in known]:
        parser.error(f"{unknown[0]} is not a stage of the {options.part}. The stages of each part:\n{stages}")
    if not options.minutes > 0:
        parser.error("the number of minutes must be above 0")
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):  # each acts like Ctrl-C, except under nohup
        if (number, signal.getsignal(number)) != (signal.SIGHUP, signal.SIG_IGN):
            signal.signal(number, signal.default_int_handler)
    return 0 if check(options.part, list(dict.fromkeys(options.stages)) or known, options.minutes) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
