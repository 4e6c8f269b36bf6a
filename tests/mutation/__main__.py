"""Applies each mutation, runs its tests or simulator seeds, and prints which of them detected it."""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from tests.mutation.fault import ROOT, Fault, Seeds, compiled_source
from tests.mutation.faults import FAULTS

_LIMIT_S = 1800.0


class Outcome:
    """The result of one mutation. `by` names the test or seed that detected it, or says why none did."""

    def __init__(self, found: bool, by: str, output: str = "") -> None:
        self.found = found
        self.by = by
        self.output = output


def run_mutation(fault: Fault, source: Path, limit_s: float = _LIMIT_S) -> Outcome:
    """Apply a mutation to a copy of the source, and run its tests or simulator seeds on that copy."""
    with tempfile.TemporaryDirectory(prefix="quorate-mutated-") as folder:
        copy = Path(folder) / "src"
        fault.inject(source, copy)
        environment = {**os.environ, "PYTHONPATH": f"{copy}{os.pathsep}{ROOT}", "PYTHONHASHSEED": "0"}
        # Servers that the tests start must run the mutated source, not the installed build that QUORATE_ETCD names.
        environment.pop("QUORATE_ETCD", None)
        command = [sys.executable, *fault.finder.arguments()]
        try:
            run = subprocess.run(
                command, env=environment, cwd=ROOT, capture_output=True, text=True, timeout=limit_s, check=False
            )
        except subprocess.TimeoutExpired:
            return Outcome(False, f"timed out after {limit_s:.0f} s")
    if isinstance(fault.finder, Seeds):
        return _simulator_outcome(run.stdout, run.stderr)
    failed = re.search(r"^(?:FAILED|ERROR) (\S+)(.*)", run.stdout, re.MULTILINE)
    if run.returncode == 1 and failed is not None:
        return Outcome(True, failed[1], failed[2])
    return Outcome(False, "no test failed", run.stdout[-2000:] + run.stderr[-2000:])


def _simulator_outcome(output: str, errors: str) -> Outcome:
    failed = re.search(r"^seed (\d+) FAILED: (.*)", output, re.MULTILINE)
    if failed is not None:
        return Outcome(True, f"seed {failed[1]}", failed[2])
    return Outcome(False, "no seed failed", output[-300:] + errors[-2000:])


def main() -> int:
    """Run the selected mutations. Return 1 if any of them is not detected."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.mutation", description="Check that the tests detect injected bugs."
    )
    parser.add_argument("names", nargs="*", help="mutations from tests/mutation/faults.py (default: all)")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="parallel jobs (default: one per core)")
    options = parser.parse_args()
    unknown = set(options.names) - {fault.name for fault in FAULTS}
    if unknown:
        parser.error(f"unknown mutation: {', '.join(sorted(unknown))}")
    faults = [fault for fault in FAULTS if not options.names or fault.name in options.names]
    missed = 0
    with tempfile.TemporaryDirectory(prefix="quorate-original-") as folder, ThreadPoolExecutor(options.jobs) as pool:
        source = compiled_source(Path(folder))
        futures = {pool.submit(run_mutation, fault, source): fault for fault in faults}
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
