"""Run etcd's end-to-end tests against Quorate, and print the tests that fail only on Quorate.

    python tools/etcd_suites.py --bin FOLDER [--run REGEXP] [--jobs N]

FOLDER contains Quorate's `etcd`, `etcdctl` and `etcdutl`. REGEXP selects tests by name, such as `e2e/TestCtlV3Put`.
`make etcd-suites` builds the tests (tests/e2e and tests/common of 3.7.4) and upstream etcd in the user's cache
directory. Each test's output is kept there. A test runs against upstream etcd only if it does not pass on Quorate. It
does so in the same run, because the outcome of a test with a deadline depends on the host's load.

The tests use fixed ports. If permitted, each runs in its own network and PID namespaces; otherwise they run one at a
time. A test that does not pass is retried once on its own. That includes a skipped test, because on a busy machine,
etcd's harness can take one of its own goroutines for a leak, and skip the test before it starts.

The exit status is 1 if a test passes only on upstream etcd, unless it is in ACCEPTED. The tests in TIMED run with
upstream's `etcdctl`.
"""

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
TIME_LIMIT = 600
OUTCOME = re.compile(r"^\s*--- (PASS|FAIL|SKIP): (\S+)", re.MULTILINE)

# The tests that pass only on upstream etcd by design.
ACCEPTED = {
    "common/TestAuthority": "It reads the output of Go's GODEBUG=http2debug=2.",
    "e2e/TestForceNewCluster_BackendConsistentIndexAheadOfWAL": (
        "If the WAL ends before the database, etcd refuses --force-new-cluster. Quorate pads the WAL and starts."
    ),
}
# With Quorate's etcdctl, these tests would measure how fast the host starts Python.
TIMED = (
    "e2e/TestCtlV3AuthCertCNWithWithConcurrentOperation",  # 400 commands with TLS in 40 s
    "e2e/TestEtcdHealthyWithTinySnapshotCatchupEntries",  # 1,000 commands in 30 s
    "e2e/TestRestoreCompactionRevBump",  # a put starts 100 ms after the watch that must see it
)
TIMED_ENV = {"ETCD_BCRYPT_COST": "4"}  # the first of them also hashes 100 passwords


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
            commands = self.with_upstream_etcdctl(Path(scratch, "bin")) if test in TIMED else self.commands
            command = [
                f"{SUITES}/{suite}.test", "-test.v", f"-test.run=^{name}$", f"-test.timeout={TIME_LIMIT}s",
                f"-bin-dir={commands}", f"-bin-last-release={PREVIOUS_RELEASE}/etcd",
            ]  # fmt: skip
            with open(f"{scratch}/output", "w") as output:
                subprocess.run(
                    [*(UNSHARE if self.isolated else []), *command],
                    cwd=folder, stdin=subprocess.DEVNULL, stdout=output, stderr=output, check=False,
                    env={**os.environ, "TMPDIR": scratch, **(TIMED_ENV if test in TIMED else {})},
                )  # fmt: skip
            shutil.move(f"{scratch}/output", self.output(test))

    def with_upstream_etcdctl(self, folder: Path) -> Path:
        """Create a folder with links to the commands, in which `etcdctl` is upstream's, and return it."""
        folder.mkdir()
        for name, source in (("etcd", self.commands), ("etcdutl", self.commands), ("etcdctl", UPSTREAM)):
            (folder / name).symlink_to(source / name)
        return folder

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
    return 0 if compare(tests, upstream, quorate, options.jobs) else 1


def compare(tests: list[str], upstream: Run, quorate: Run, jobs: int) -> bool:
    """Run the tests, print the result, and return whether all that pass only on upstream etcd are accepted."""
    quorate.all(tests, jobs)
    not_passed = [test for test in tests if quorate.outcome(test) != "PASS"]
    upstream.all(not_passed, jobs)
    failed = [test for test in not_passed if upstream.outcome(test) == "PASS"]
    report(failed, upstream, quorate)
    if undecided := [test for test in not_passed if test not in failed and quorate.outcome(test) == "FAIL"]:
        print(f"\nfail on Quorate, and do not pass on upstream etcd either: {', '.join(undecided)}")
    print(f"\n{len(tests) - len(not_passed)} of {len(tests)} tests pass, {len(failed)} pass only on upstream etcd")
    if unexpected := [test for test in failed if test not in ACCEPTED]:
        print(f"Unexpected failures: {', '.join(unexpected)}")
    return not unexpected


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
        if test in ACCEPTED:
            print(f"  accepted: {ACCEPTED[test]}")
        upstream_outcomes = upstream.outcomes(test)
        for subtest, outcome in quorate.outcomes(test).items():
            if "/" in subtest and outcome == "FAIL" and upstream_outcomes.get(subtest) == "PASS":
                print(f"  {subtest}")


if __name__ == "__main__":
    sys.exit(main())
