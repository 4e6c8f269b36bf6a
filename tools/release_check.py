"""Run the suites that CI leaves out, and print one table. The exit status is 0 only if every stage in it has passed.

Each stage's result and output are kept in the user's cache directory, and a stage that has passed is not run again. So
an interrupted check resumes, and several checks with different stages can run at once. A pass counts only for the
source that it ran on; a later change of tests or docs does not outdate it. All changes must be committed, and the
checkout must not change while a stage runs. To work meanwhile, run the check in another clone.

A test that skips fails its stage, as in CI. `.ci/install release` installs the programs that the stages need.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import re
import shlex
import subprocess
import sys
import time
from dataclasses import asdict, dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
RESULTS = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "quorate/release-check"
# The files that the wheels, the image and the chart are made from.
SOURCE = (
    "src", "deploy", "packaging", "pyproject.toml", "requirements.lock", "setup.py", "tools/backend.py",
    "tools/compiled.py", "tools/train.py", "LICENSE", "NOTICE", "MANIFEST.in", "Makefile", ".containerignore",
    ":(exclude)*.md",
)  # fmt: skip
HELP = re.compile(r" ## .*")  # of a target in the Makefile
SWITCHES = ("QUORATE_", "PYTEST_")
PASSED, FAILED = "passed", "FAILED"


def stages(seed: int) -> dict[str, list[str]]:
    """Return the arguments of each stage's make commands. Simulations and random tests start at `seed`."""
    return {
        "upgrade": ["upgrade-check"],
        "slow": ["slow"],
        "kubernetes": ["kubernetes"],
        "crash": [f"crash SEED={seed}"],
        "sim": [
            f"sim SEEDS={seed}..{seed + 499}",
            f"sim SEEDS={seed}..{seed + 299} SCENARIO=disk-loss",
            f"sim SEEDS={seed}..{seed + 199} SCENARIO=leader-changes",
            f"sim-archive SEEDS={seed}..{seed + 99}",
        ],
        "soak": ["soak"],
        "etcd-suites": ["raft-scripts", "etcd-suites"],
        "mutation": ["mutation"],
        "containers": ["containers"],
        "install": ["install-check"],
        "speed": ["bench-instructions"],
        "differential": [f"differential SEED={seed}"],
    }


@dataclass(frozen=True)
class Result:
    """The last complete run of a stage."""

    outcome: str
    commit: str
    seconds: float


def git(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=False)


def clean_commit() -> str:
    """Return the commit that is checked out. Exit if the checkout differs from it."""
    status = git("status", "--short")
    if status.returncode or status.stdout:
        sys.exit(f"release-check needs a git checkout without uncommitted changes:\n{status.stdout}{status.stderr}")
    return git("rev-parse", "HEAD").stdout.strip()


def load(stage: str) -> Result | None:
    path = RESULTS / f"{stage}.json"
    return Result(**json.loads(path.read_text())) if path.exists() else None


def verdict(result: Result | None, since: str | None) -> str:
    """Return what a result says about the present source. Results from the commit `since` or a later one count too."""
    if result is None:
        return "not run"

    def precedes(older: str, newer: str) -> bool:
        return git("merge-base", "--is-ancestor", older, newer).returncode == 0

    same_source = git("diff", "--quiet", result.commit, "--", *SOURCE).returncode == 0
    accepted = since is not None and precedes(since, result.commit) and precedes(result.commit, "HEAD")
    return result.outcome if same_source or accepted else "outdated"


def run_stage(stage: str, commands: list[str], verbose: bool) -> None:
    """Run a stage's commands until one fails, and save the result. An interrupted stage has none."""
    # The targets' options, such as ROWS, and variables such as QUORATE_PURE would shrink a stage.
    options = {"ARGS", "MAKEFLAGS", *re.findall(r"([A-Z]+)=", "".join(HELP.findall((ROOT / "Makefile").read_text())))}
    env = {name: value for name, value in os.environ.items() if name not in options and not name.startswith(SWITCHES)}
    env |= {"QUORATE_STRICT_SKIPS": "1", "PYTHONUNBUFFERED": "1"}
    path, log = RESULTS / f"{stage}.json", RESULTS / f"{stage}.log"
    commit, started, outcome = clean_commit(), time.monotonic(), PASSED
    path.unlink(missing_ok=True)
    with log.open("w") as output:
        for command in commands:
            print(f"{time.strftime('%H:%M')} {stage}: make {command}", flush=True)
            print(f"$ make {command}", file=output, flush=True)
            words = ["make", *shlex.split(command)]
            target = None if verbose else output
            if subprocess.call(words, cwd=ROOT, env=env, stdin=subprocess.DEVNULL, stdout=target, stderr=target):
                outcome = FAILED
                break
    if clean_commit() != commit:
        sys.exit(f"The checkout changed while the stage {stage} ran, so its result is discarded.")
    path.with_suffix(".new").write_text(json.dumps(asdict(Result(outcome, commit, time.monotonic() - started))))
    path.with_suffix(".new").replace(path)


def report(names: list[str], since: str | None) -> bool:
    """Print the table, and return whether all its stages have passed."""
    print(f"\n{'STAGE':14}{'RESULT':10}{'COMMIT':10}MINUTES")
    passed = 0
    for name in names:
        result = load(name)
        found = verdict(result, since)
        passed += found == PASSED
        details = f"{result.commit[:8]:10}{result.seconds / 60:7.1f}" if result else ""
        print(f"{name:14}{found:10}{details}".rstrip())
    print(f"\n{passed} of {len(stages(0))} stages passed. Their output is in {RESULTS}.")
    return passed == len(names)


def main(words: list[str]) -> int:
    commands = stages(random.randrange(10_000_000, 1_000_000_000))
    parser = argparse.ArgumentParser(
        prog="tools/release_check.py", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("stages", nargs="*", metavar="STAGE", help=f"{', '.join(commands)} (default: all)")
    parser.add_argument("--since", metavar="REVISION", help="after a fix, keep the passes from this commit onward")
    parser.add_argument("--table", action="store_true", help="run nothing, and print the table")
    parser.add_argument("--verbose", action="store_true", help="print the stages' output instead of keeping it")
    options = parser.parse_intermixed_args(words)
    if unknown := [name for name in options.stages if name not in commands]:
        parser.error(f"unknown stage {unknown[0]}: choose from {', '.join(commands)}")
    if options.since and git("merge-base", "--is-ancestor", options.since, "HEAD").returncode:
        parser.error(f"--since {options.since} is not a commit of this branch")
    names = options.stages or list(commands)
    RESULTS.mkdir(parents=True, exist_ok=True)
    try:
        for name in names:
            if not options.table and verdict(load(name), options.since) != PASSED:
                run_stage(name, commands[name], options.verbose)
    except KeyboardInterrupt:
        print("\nInterrupted. Run the same command to resume.")
    return 0 if report(names, options.since) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
