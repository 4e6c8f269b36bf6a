"""Applies each mutation, runs its tests or simulator seeds, and prints which of them detected it."""

import argparse
import functools
import os
import re
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass
from pathlib import Path

from tests.mutation.fault import ROOT, Fault, Seeds, Suite, compiled_source
from tests.mutation.faults import FAULTS

_LIMIT_S = 1800.0
# One mutation for each kind of check in the simulator. The simulator detects each of them within its first few seeds.
QUICK = ("answer-before-sync", "index-left-out", "two-votes-a-term", "compares-ignored", "renewals-forgotten")


@dataclass(frozen=True)
class Outcome:
    """The result of a run. `by` names the test or seed that failed, or says why nothing was detected."""

    found: bool
    by: str
    output: str = ""
    passed: bool = False


def run_finder(finder: Seeds | Suite, source: Path) -> Outcome:
    """Run tests or simulator seeds on a copy of the source."""
    environment = {**os.environ, "PYTHONPATH": f"{source}{os.pathsep}{ROOT}", "PYTHONHASHSEED": "0"}
    # Servers that the tests start must run the copy, not the installed build that QUORATE_ETCD names.
    environment.pop("QUORATE_ETCD", None)
    environment["QUORATE_MUTATED_SOURCE"] = str(source)  # so must the commands
    command = [sys.executable, *finder.arguments()]
    try:
        run = subprocess.run(
            command, env=environment, cwd=ROOT, capture_output=True, text=True, timeout=_LIMIT_S, check=False
        )
    except subprocess.TimeoutExpired:
        return Outcome(False, f"timed out after {_LIMIT_S:.0f} s")
    pattern = r"^(seed \d+) FAILED: (.*)" if isinstance(finder, Seeds) else r"^(?:FAILED|ERROR) (\S+)(.*)"
    if run.returncode == 1 and (failed := re.search(pattern, run.stdout, re.MULTILINE)):
        return Outcome(True, failed[1], failed[2])
    why = f"exit status {run.returncode}" if run.returncode else "nothing failed"
    return Outcome(False, why, run.stdout[-2000:] + run.stderr[-2000:], passed=not run.returncode)


def run_mutation(fault: Fault, source: Path) -> Outcome:
    """Apply a mutation to a copy of the source, and run its tests or seeds. The seed that last found it runs first."""
    with tempfile.TemporaryDirectory(prefix="quorate-mutated-") as folder:
        copy, finder = Path(folder) / "src", fault.finder
        fault.inject(source, copy)
        if isinstance(finder, Seeds) and (outcome := run_finder(finder.only(finder.found), copy)).found:
            return outcome
        return run_finder(finder, copy)


@functools.cache
def unrelated_failure(finder: Seeds | Suite, source: Path) -> Outcome | None:
    """Run tests or seeds on the unmutated source. Return None if they pass."""
    run = run_finder(finder, source)
    return None if run.passed else Outcome(False, f"the unmutated source fails: {run.by}", run.output)


def check_mutation(fault: Fault, source: Path) -> Outcome:
    """Run a mutation. It counts as detected only by tests or a seed that pass without it."""
    finder = fault.finder
    if isinstance(finder, Suite):
        return unrelated_failure(finder, source) or run_mutation(fault, source)
    # All seeds would take hours without a mutation to stop them, so only the expected and the detecting seed run.
    outcome = unrelated_failure(finder.only(finder.found), source) or run_mutation(fault, source)
    if not outcome.found:
        return outcome
    return unrelated_failure(finder.only(int(outcome.by.removeprefix("seed "))), source) or outcome


def affected_by(files: list[str]) -> list[str]:
    """Return the names of the quick mutations, and of those whose source or tests are among the files."""
    return [fault.name for fault in FAULTS if fault.name in QUICK or fault.files().intersection(files)]


def main() -> int:
    """Run the selected mutations. Return 1 if any of them is not detected."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.mutation", description="Check that the tests detect injected bugs."
    )
    parser.add_argument("names", nargs="*", help="mutations from tests/mutation/faults.py (default: all)")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="parallel jobs (default: one per core)")
    parser.add_argument("--changed", metavar="REVISION", help="select the files changed since, and the quick mutations")
    options = parser.parse_args()
    if options.changed:
        command = ["git", "diff", "--name-only", options.changed, "--"]
        diff = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
        if diff.returncode:
            parser.error(f"--changed {options.changed}: {diff.stderr.strip()}")
        options.names += affected_by(diff.stdout.splitlines())
    unknown = set(options.names) - {fault.name for fault in FAULTS}
    if unknown:
        parser.error(f"unknown mutation: {', '.join(sorted(unknown))}")
    faults = [fault for fault in FAULTS if not options.names or fault.name in options.names]
    for fault in faults:
        fault.edited()  # an outdated edit must fail now; in the pool, it would discard the later results
    missed = 0
    with tempfile.TemporaryDirectory(prefix="quorate-original-") as folder, ThreadPoolExecutor(options.jobs) as pool:
        source = compiled_source(Path(folder))
        futures = {pool.submit(check_mutation, fault, source): fault for fault in faults}
        for done in as_completed(futures):
            fault, outcome = futures[done], done.result()
            missed += not outcome.found
            verdict = f"detected by {outcome.by}" if outcome.found else f"NOT DETECTED: {outcome.by}"
            print(f"{fault.name:32} {verdict}: {outcome.output.strip()[: 160 if outcome.found else 4000]}")
            sys.stdout.flush()
    print(f"{len(faults)} mutations, {len(faults) - missed} detected")
    return 1 if missed else 0


if __name__ == "__main__":
    raise SystemExit(main())
