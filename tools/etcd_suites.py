"""Run etcd's end-to-end tests against Quorate, and print the tests that fail only on Quorate.

    python tools/etcd_suites.py --bin FOLDER [--run REGEXP] [--jobs N]

FOLDER contains Quorate's `etcd`, `etcdctl` and `etcdutl`. REGEXP selects tests by name, such as `e2e/TestCtlV3Put`.
`make etcd-suites` builds the tests (tests/e2e and tests/common of 3.7.4) and upstream etcd in the user's cache
directory. Each test's output is kept there and serves as its result. A test runs against upstream etcd only if it does
not pass on Quorate, and that result is cached in the folder `upstream`.

The tests use fixed ports. If permitted, each runs in its own network and PID namespaces; otherwise they run one at a
time. A test that does not pass is retried once on its own. That includes a skipped test, because on a busy machine,
etcd's harness can take one of its own goroutines for a leak, and skip the test before it starts.

The exit status is 1 if a test passes only on upstream etcd, unless docs/develop/testing.md lists it.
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
UPSTREAM, PREVIOUS_RELEASE = CACHE / "etcd-3.7.4", CACHE / "etcd-3.6.17"
NETWORK = "ip link set lo up; ip address add 10.0.0.1 dev lo; ip route add default dev lo src 10.0.0.1"
UNSHARE = [
    "unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc",
    "sh", "-c", f'{NETWORK}; "$@"; exit $?', "sh",
]  # fmt: skip
TESTING_PAGE = Path(__file__).resolve().parent.parent / "docs/develop/testing.md"
TIME_LIMIT = 600
OUTCOME = re.compile(r"^\s*--- (PASS|FAIL|SKIP): (\S+)", re.MULTILINE)


@dataclass(frozen=True)
class Run:
    """Runs tests with the binaries in `commands`, and saves each test's output in `output_dir`."""

    commands: Path
    output_dir: Path
    isolated: bool

    def run(self, test: str) -> None:
        """Run one test, given as suite/name."""
        suite, name = test.split("/")
        with tempfile.TemporaryDirectory(prefix="etcd-suites-", ignore_cleanup_errors=True) as scratch:
            folder = Path(scratch, "tests", suite)
            folder.mkdir(parents=True)
            (folder.parent / "fixtures").symlink_to(SUITES / "fixtures")
            command = [
                f"{SUITES}/{suite}.test", "-test.v", f"-test.run=^{name}$", f"-test.timeout={TIME_LIMIT}s",
                f"-bin-dir={self.commands}", f"-bin-last-release={PREVIOUS_RELEASE}/etcd",
            ]  # fmt: skip
            with open(f"{scratch}/output", "w") as output:
                subprocess.run(
                    [*(UNSHARE if self.isolated else []), *command],
                    cwd=folder, stdin=subprocess.DEVNULL, stdout=output, stderr=output, check=False,
                    env={**os.environ, "TMPDIR": scratch},
                )  # fmt: skip
            shutil.move(f"{scratch}/output", self.output(test))

    def output(self, test: str) -> Path:
        """Return the file with a test's output."""
        return self.output_dir / test.replace("/", ".")

    def outcomes(self, test: str) -> dict[str, str]:
        """Return the outcomes of a test and of its subtests: PASS, FAIL or SKIP."""
        found = {
            subtest: outcome for outcome, subtest in OUTCOME.findall(self.output(test).read_text(errors="replace"))
        }
        name = test.split("/")[1]
        return {name: "FAIL", **found}  # a test without a result line has panicked or timed out

    def outcome(self, test: str) -> str:
        """Return the outcome of a top-level test."""
        return self.outcomes(test)[test.split("/")[1]]

    def all(self, tests: list[str], jobs: int) -> None:
        """Run the tests in parallel, then retry each one that has not passed on its own."""

        def one(test: str) -> None:
            self.run(test)
            print(f"{self.output_dir.name} {self.outcome(test)} {test}", flush=True)

        with ThreadPoolExecutor(jobs if self.isolated else 1) as pool:
            list(pool.map(one, tests))
        for test in tests:
            if self.outcome(test) != "PASS":
                one(test)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bin", type=Path, required=True)
    parser.add_argument("--run", default="")
    parser.add_argument("--jobs", type=int, default=2 * (os.cpu_count() or 1))
    options = parser.parse_args()
    isolated = subprocess.run([*UNSHARE, "true"], capture_output=True, check=False).returncode == 0
    upstream, quorate = (
        Run(UPSTREAM, SUITES / "upstream", isolated),
        Run(options.bin.resolve(), SUITES / "quorate", isolated),
    )
    for run in (upstream, quorate):
        run.output_dir.mkdir(exist_ok=True)
    tests = [test for test in listed() if re.search(options.run, test)]
    quorate.all(tests, options.jobs)
    not_passed = [test for test in tests if quorate.outcome(test) != "PASS"]
    upstream.all([test for test in not_passed if not upstream.output(test).exists()], options.jobs)
    failed = [test for test in not_passed if upstream.outcome(test) == "PASS"]
    report(failed, upstream, quorate)
    unlisted = [test for test in failed if f"| `{test.split('/')[1]}` |" not in TESTING_PAGE.read_text()]
    print(f"\n{len(tests) - len(not_passed)} of {len(tests)} tests pass, {len(failed)} pass only on upstream etcd")
    if unlisted:
        print(f"The testing page does not list: {', '.join(unlisted)}")
    return min(len(unlisted), 1)


def listed() -> list[str]:
    """Return the names of all tests, as suite/name."""
    tests = []
    for suite in ("e2e", "common"):
        done = subprocess.run([f"{SUITES}/{suite}.test", "-test.list=."], capture_output=True, text=True, check=True)
        tests += [f"{suite}/{name}" for name in done.stdout.split() if name.startswith("Test")]
    return tests


def report(failed: list[str], upstream: Run, quorate: Run) -> None:
    """Print the tests and subtests that pass on upstream etcd but not on Quorate."""
    for test in failed:
        print(f"\nfails only on Quorate: {test}, see {quorate.output(test)}")
        upstream_outcomes = upstream.outcomes(test)
        for subtest, outcome in quorate.outcomes(test).items():
            if "/" in subtest and outcome == "FAIL" and upstream_outcomes.get(subtest) == "PASS":
                print(f"  {subtest}")


if __name__ == "__main__":
    sys.exit(main())
