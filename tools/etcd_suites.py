"""Run etcd's end-to-end tests against Quorate, and print the tests that fail only on Quorate.

    python tools/etcd_suites.py --bin FOLDER [--run REGEXP] [--jobs N]

FOLDER contains Quorate's `etcd`, `etcdctl` and `etcdutl`. REGEXP selects tests by name, such as `e2e/TestCtlV3Put`.
`make etcd-suites` builds the tests (tests/e2e and tests/common of 3.7.4) and upstream etcd in the user's cache
directory. Each test's output is kept there and serves as its result. A test runs against upstream etcd only if it does
not pass on Quorate, and that result is cached in the folder `real`.

The tests use fixed ports. If permitted, each runs in its own network and PID namespaces; otherwise they run one at a
time. A test that fails in a parallel run is retried once on its own.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "quorate"
SUITES = CACHE / "suites-3.7.4"
REAL, LAST = CACHE / "etcd-3.7.4", CACHE / "etcd-3.6.17"
NETWORK = "ip link set lo up; ip address add 10.0.0.1 dev lo; ip route add default dev lo src 10.0.0.1"
APART = [
    "unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc",
    "sh", "-c", f'{NETWORK}; "$@"; exit $?', "sh",
]  # fmt: skip
TIME_LIMIT = 600
OUTCOME = re.compile(r"^\s*--- (PASS|FAIL|SKIP): (\S+)", re.MULTILINE)


@dataclass(frozen=True)
class Run:
    """The tests with the commands of one folder; `kept` receives each test's output, which is also its result."""

    commands: Path
    kept: Path
    apart: bool

    def run(self, test: str) -> None:
        """Run one test, given as suite/name."""
        suite, name = test.split("/")
        with tempfile.TemporaryDirectory(prefix="etcd-suites-", ignore_cleanup_errors=True) as scratch:
            folder = Path(scratch, "tests", suite)
            folder.mkdir(parents=True)
            (folder.parent / "fixtures").symlink_to(SUITES / "fixtures")
            command = [
                f"{SUITES}/{suite}.test", "-test.v", f"-test.run=^{name}$", f"-test.timeout={TIME_LIMIT}s",
                f"-bin-dir={self.commands}", f"-bin-last-release={LAST}/etcd",
            ]  # fmt: skip
            with open(f"{scratch}/output", "w") as output:
                subprocess.run(
                    [*(APART if self.apart else []), *command],
                    cwd=folder, stdin=subprocess.DEVNULL, stdout=output, stderr=output, check=False,
                    env={**os.environ, "TMPDIR": scratch},
                )  # fmt: skip
            shutil.move(f"{scratch}/output", self.output(test))

    def output(self, test: str) -> Path:
        """Return the file with a test's output."""
        return self.kept / test.replace("/", ".")

    def outcomes(self, test: str) -> dict[str, str]:
        """Return what became of a test and of its parts: PASS, FAIL or SKIP."""
        found = {part: outcome for outcome, part in OUTCOME.findall(self.output(test).read_text(errors="replace"))}
        name = test.split("/")[1]
        return {name: "FAIL", **found}  # FAIL: it ended without a word, by a panic or the time limit

    def outcome(self, test: str) -> str:
        """Return what became of a test as a whole."""
        return self.outcomes(test)[test.split("/")[1]]

    def all(self, tests: list[str], jobs: int) -> None:
        """Run the tests, some at a time, and those that failed once more alone."""

        def one(test: str) -> None:
            self.run(test)
            print(f"{self.kept.name} {self.outcome(test)} {test}", flush=True)

        with ThreadPoolExecutor(jobs if self.apart else 1) as pool:
            list(pool.map(one, tests))
        for test in tests:
            if self.outcome(test) == "FAIL":
                one(test)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bin", type=Path, required=True)
    parser.add_argument("--run", default="")
    parser.add_argument("--jobs", type=int, default=2 * (os.cpu_count() or 1))
    chosen = parser.parse_args()
    apart = subprocess.run([*APART, "true"], capture_output=True, check=False).returncode == 0
    upstream, quorate = Run(REAL, SUITES / "upstream", apart), Run(chosen.bin.resolve(), SUITES / "quorate", apart)
    for run in (upstream, quorate):
        run.kept.mkdir(exist_ok=True)
    tests = [test for test in listed() if re.search(chosen.run, test)]
    quorate.all(tests, chosen.jobs)
    doubtful = [test for test in tests if quorate.outcome(test) != "PASS"]
    upstream.all([test for test in doubtful if not upstream.output(test).exists()], chosen.jobs)
    failed = [test for test in doubtful if upstream.outcome(test) == "PASS"]
    report(failed, upstream, quorate)
    print(f"\n{len(tests) - len(doubtful)} of {len(tests)} tests pass, {len(failed)} pass only on upstream etcd")
    return min(len(failed), 1)


def listed() -> list[str]:
    """Return the names of all tests, as suite/name."""
    tests = []
    for suite in ("e2e", "common"):
        done = subprocess.run([f"{SUITES}/{suite}.test", "-test.list=."], capture_output=True, text=True, check=True)
        tests += [f"{suite}/{name}" for name in done.stdout.split() if name.startswith("Test")]
    return tests


def report(failed: list[str], upstream: Run, quorate: Run) -> None:
    """Print the tests, and their parts, that pass on real etcd and not on ours."""
    for test in failed:
        print(f"\nfails only on Quorate: {test}, see {quorate.output(test)}")
        there = upstream.outcomes(test)
        for part, outcome in quorate.outcomes(test).items():
            if "/" in part and outcome == "FAIL" and there.get(part) == "PASS":
                print(f"  {part}")


if __name__ == "__main__":
    sys.exit(main())
