"""Run the suites that CI leaves out, and print one table. The exit status is 0 only if every stage in it has passed.

Each stage's result and output are kept in the user's cache directory, and a stage that has passed is not run again. So
an interrupted check resumes, and several checks with different stages can run at once. All changes must be committed,
and the checkout must not change while a stage runs. To work meanwhile, run the check in another clone.

Only a change of a stage's inputs outdates its pass. The searches for faults (crash, sim, soak, mutation, differential)
run at full length once for each release. After a narrow fix, only their short forms are repeated. A fix is narrow if
the version and the dependencies are those of the full run, and at most 200 lines of the stage's inputs have been added
or removed since. A stage that has failed runs again with the same seed, and the failure's output is kept.

A test that skips fails its stage, as in CI. `.ci/install release` installs the programs that the stages need.
"""

from __future__ import annotations

import argparse
import fcntl
import json
import os
import random
import re
import shlex
import shutil
import subprocess
import sys
import time
from dataclasses import asdict, dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
RESULTS = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "quorate/release-check"
HELP = re.compile(r" ## .*")  # of a target in the Makefile
SWITCHES = ("QUORATE_", "PYTEST_")
PASSED, FAILED = "passed", "FAILED"
NARROW_LINES = 200
NEVER_NARROW = ("src/quorate/version.py", "requirements.lock")


def source_without(packages: str) -> str:
    """Return the pathspecs of the source without these packages. A new package is thus an input of every stage."""
    return " ".join(["src", *(f":!src/quorate/{name}" for name in packages.split())])


# Inputs are git pathspecs, separated by spaces. test_release_check.py checks them against the stages' imports.
BUILD = "Makefile pyproject.toml requirements.lock setup.py tools/backend.py tools/compiled.py tools/install.py"
BUILD += " tools/requirements.py"
WHEEL = "packaging README.md LICENSE NOTICE MANIFEST.in tools/train.py tools/smoke.py"
COMMANDS = f"{source_without('sim console compat')} packaging/etcdctl"
MEMBER = source_without("sim console compat cli/benchmark cli/quorate ops/backup/undo ops/doctor ops/keys ops/repair")
HARNESS = "tests/__init__.py tests/conftest.py tests/support tests/upstream"
HARNESS += " tests/e2e/tls/certs.py tests/e2e/tls/members.py"
LOAD = f"{HARNESS} bench/kubernetes bench/settings.py"
NO_TESTS = ":!tests/e2e/*/test_*"  # of a folder whose helpers a stage uses
IMAGE = f"{source_without('sim')} {WHEEL} {HARNESS} .containerignore deploy docs/deploy tests/containers"
IMAGE += f" tests/e2e/deploy tests/e2e/docs/samples.py {NO_TESTS}"


@dataclass(frozen=True)
class Stage:
    """A stage's inputs besides BUILD, and the arguments of its make commands. Only a search has a short form."""

    inputs: str
    commands: list[str]
    short: list[str] | None = None

    @property
    def pathspecs(self) -> list[str]:
        return f"{BUILD} {self.inputs}".split()


def stages(seed: int, full_commit: str = "") -> dict[str, Stage]:
    """Return the stages. Random tests start at `seed`, and a short form follows the full run on `full_commit`."""

    def simulations(count: int) -> list[str]:
        shares = {
            "sim": 5,
            "sim SCENARIO=disk-loss": 3,
            "sim SCENARIO=leader-changes": 2,
            "sim SCENARIO=floods": 1,
            "sim SCENARIO=harm": 10,
            "sim-archive": 1,
        }
        return [f"{target} SEEDS={seed}..{seed + share * count - 1}" for target, share in shares.items()]

    return {
        "upgrade": Stage(
            f"{COMMANDS} {LOAD} bench/failover tests/compat/released/upgrade.py tests/e2e/backup "
            f"tests/e2e/cluster {NO_TESTS}",
            ["upgrade-check"],
        ),
        "slow": Stage(f"src {WHEEL} tests bench tools deploy docs", ["slow"]),
        "kubernetes": Stage(
            f"{COMMANDS} {HARNESS} tests/compat/kubernetes tests/e2e/backup {NO_TESTS}", ["kubernetes"]
        ),
        "crash": Stage(
            f"{COMMANDS} {HARNESS} deploy/helm tests/e2e/crash tests/e2e/cluster tests/e2e/deploy/helm.py "
            f"tests/e2e/tls/certs.py {NO_TESTS}",
            [f"crash SEED={seed}"],
            short=[f"crash SEED={seed} STEPS=20"],
        ),
        "sim": Stage(
            f"{source_without('cli compat console gateway http proxy runtime testing')} tests/sim/archive "
            "tests/support/fakes",
            simulations(100),
            short=simulations(5),
        ),
        "soak": Stage(f"{MEMBER} {LOAD} bench/soak", ["soak"], short=["soak ARGS=--short"]),
        "etcd-suites": Stage(
            f"{COMMANDS} tests/upstream tools/raft_scripts.py tools/etcd_suites.py docs/develop/testing.md",
            ["raft-scripts", "etcd-suites"],
        ),
        "mutation": Stage(
            f"{source_without('console compat')} tests", ["mutation"], short=[f"mutation CHANGED={full_commit}"]
        ),
        "containers": Stage(IMAGE, ["containers WHEEL=1"]),
        "cluster": Stage(f"{IMAGE} docs/recover tests/cluster tests/e2e/backup", ["cluster WHEEL=1"]),
        "install": Stage(
            f"src {WHEEL}",
            ["install-check sbom checksums", "smoke PY=3.12", "smoke PY=3.13", "smoke PY=3.14", "smoke-compiled"],
        ),
        "guests": Stage(
            f"{COMMANDS} {HARNESS} tests/guests tests/e2e/deploy/page.py tools/smoke.py deploy/systemd "
            "docs/deploy/deploying.md",
            ["guests"],
        ),
        "speed": Stage(
            f"{MEMBER} {LOAD} bench/builds.py bench/comparison.py bench/counter.c bench/counter.py "
            "bench/instructions.py bench/rates.py bench/verdict.py",
            ["bench-instructions", "bench-rates"],
        ),
        "differential": Stage(
            f"{MEMBER} {HARNESS} tests/compat/differential tests/compat/mixed tests/compat/auth "
            "tests/compat/members.py",
            [f"differential SEED={seed}"],
            short=[f"differential SEED={seed} EXAMPLES=100 REQUESTS=5000"],
        ),
    }


@dataclass(frozen=True)
class Result:
    """The last complete run of a stage."""

    outcome: str
    commit: str
    seconds: float
    seed: int = 0
    full_commit: str = ""  # if this was a short run, the commit on which the full run passed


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


def precedes(older: str, newer: str) -> bool:
    return git("merge-base", "--is-ancestor", older, newer).returncode == 0


def is_unchanged(commit: str, *pathspecs: str) -> bool:
    return git("diff", "--quiet", commit, "--", *pathspecs).returncode == 0


def verdict(name: str, options: argparse.Namespace) -> str:
    """Return what a stage's result says about the checkout."""
    if (result := load(name)) is None:
        return "not run"
    accepted = options.since and precedes(options.since, result.commit) and precedes(result.commit, "HEAD")
    current = accepted or is_unchanged(result.commit, *stages(0)[name].pathspecs)
    return result.outcome if current and not (options.full and result.full_commit) else "outdated"


def valid_full_commit(stage: Stage, last: Result | None) -> str:
    """Return the commit of a search's full pass if only a narrow fix has followed it, and otherwise ""."""
    if not stage.short or last is None or (last.outcome != PASSED and not last.full_commit):
        return ""
    commit = last.full_commit or last.commit
    if not is_unchanged(commit, *NEVER_NARROW):
        return ""
    files = git("diff", "--numstat", commit, "--", *stage.pathspecs).stdout.splitlines()
    counts = [count for line in files for count in line.split()[:2]]  # "-" for a binary file
    return commit if "-" not in counts and sum(map(int, counts)) <= NARROW_LINES else ""


def run_stage(stage: str, full: bool, verbose: bool) -> None:
    """Run a stage's commands until one fails, and save the result. An interrupted stage keeps its last result."""
    last = load(stage)
    seed = last.seed if last and last.seed and last.outcome == FAILED else random.randrange(10_000_000, 1_000_000_000)
    full_commit = "" if full else valid_full_commit(stages(0)[stage], last)
    forms = stages(seed, full_commit)[stage]
    # The targets' options, such as ROWS, and variables such as QUORATE_PURE would shrink a stage.
    options = {"ARGS", "MAKEFLAGS", *re.findall(r"([A-Z]+)=", "".join(HELP.findall((ROOT / "Makefile").read_text())))}
    env = {name: value for name, value in os.environ.items() if name not in options and not name.startswith(SWITCHES)}
    env |= {"QUORATE_STRICT_SKIPS": "1", "PYTHONUNBUFFERED": "1"}
    path, log = RESULTS / f"{stage}.json", RESULTS / f"{stage}.log"
    commit, started, outcome = clean_commit(), time.monotonic(), PASSED
    with log.open("w") as output:
        for command in forms.short if full_commit else forms.commands:
            print(f"{time.strftime('%H:%M')} {stage}: make {command}", flush=True)
            print(f"$ make {command}", file=output, flush=True)
            words = ["make", *shlex.split(command)]
            target = None if verbose else output
            if subprocess.call(words, cwd=ROOT, env=env, stdin=subprocess.DEVNULL, stdout=target, stderr=target):
                outcome = FAILED
                break
    if outcome == FAILED:
        shutil.copy(log, RESULTS / f"{stage}-failed-{time.strftime('%Y%m%d-%H%M%S')}.log")
    elif clean_commit() != commit:
        sys.exit(f"The checkout changed while the stage {stage} ran, so its result is discarded.")
    result = Result(outcome, commit, time.monotonic() - started, seed, full_commit)
    path.with_suffix(".new").write_text(json.dumps(asdict(result)))
    path.with_suffix(".new").replace(path)


def report(names: list[str], options: argparse.Namespace) -> bool:
    """Print the table, and return whether all its stages have passed."""
    print(f"\n{'STAGE':14}{'RESULT':10}{'COMMIT':10}MINUTES")
    passed = 0
    for name in names:
        result = load(name)
        found = verdict(name, options)
        passed += found == PASSED
        details = f"{result.commit[:8]:10}{result.seconds / 60:7.1f}" if result else ""
        if result and result.full_commit:
            details += f"  short form; the full run passed on {result.full_commit[:8]}"
        print(f"{name:14}{found:10}{details}".rstrip())
    print(f"\n{passed} of {len(stages(0))} stages passed. Their output is in {RESULTS}.")
    return passed == len(names)


def main(words: list[str]) -> int:
    known = list(stages(0))
    parser = argparse.ArgumentParser(
        prog="tools/release_check.py", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("stages", nargs="*", metavar="STAGE", help=f"{', '.join(known)} (default: all)")
    parser.add_argument("--since", metavar="REVISION", help="after a fix, keep the passes from this commit onward")
    parser.add_argument("--full", action="store_true", help="neither run nor accept the short form of a search")
    parser.add_argument("--table", action="store_true", help="run nothing, and print the table")
    parser.add_argument("--verbose", action="store_true", help="print the stages' output instead of keeping it")
    options = parser.parse_intermixed_args(words)
    if unknown := [name for name in options.stages if name not in known]:
        parser.error(f"unknown stage {unknown[0]}: choose from {', '.join(known)}")
    if options.since and not precedes(options.since, "HEAD"):
        parser.error(f"--since {options.since} is not a commit of this branch")
    names = options.stages or known
    RESULTS.mkdir(parents=True, exist_ok=True)
    try:
        for name in [] if options.table else names:
            with (RESULTS / f"{name}.lock").open("w") as lock:
                fcntl.flock(lock, fcntl.LOCK_EX)  # or another check's pass could replace this one's failure
                if verdict(name, options) != PASSED:
                    run_stage(name, options.full, options.verbose)
    except KeyboardInterrupt:
        print("\nInterrupted. Run the same command to resume.")
    return 0 if report(names, options) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
