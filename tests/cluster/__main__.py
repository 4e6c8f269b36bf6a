"""Runs Kubernetes clusters on this machine, and the manual's procedures in them. See docs/develop/testing.md."""

import argparse
import os
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.cluster import images, results
from tests.cluster.nodes import NODES
from tests.cluster.workstation import Workstation

SUITES = ("kubeadm", "helm", "migration", "noisy")  # each has its own folder of tests, and its own cluster
LOGS = results.FILE.with_name("logs")


def python(workstation: Workstation, *args: str) -> int:
    """Run a module on a workstation, print its output with the cluster's name, and return its exit status."""
    options = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with workstation.popen(sys.executable, "-um", *args, **options) as process:
        for line in process.stdout:
            print(f"{workstation.name}: {line}", end="", flush=True)
    return process.returncode


def create_cluster(workstation: Workstation) -> int:
    return python(workstation, f"tests.cluster.{'bootstrap' if workstation.name == 'helm' else 'control_plane'}")


def worst(statuses: list[int]) -> int:
    """Combine pytest's exit statuses. Selecting no tests is an error only if that is so in all runs."""
    empty = pytest.ExitCode.NO_TESTS_COLLECTED
    return max((abs(status) for status in statuses if status != empty), default=empty)


def run_tests(workstation: Workstation, args: list[str]) -> int:
    command = f"pytest tests/cluster/{workstation.name} -o faulthandler_timeout=0 --tb=short --no-header".split()
    if workstation.name != "helm":
        return python(workstation, *command, "-vv", "--exitfirst", *args)  # they create a cluster, and share it
    if not (workstation.folder / "admin.conf").exists() and (
        status := python(workstation, *command, "-q", "--collect-only", *args) or create_cluster(workstation)
    ):
        return status
    runs = (["-n3", "--dist=worksteal", *args, "--alone=no"], [*args, "-n0", "--alone=yes"])
    return worst([python(workstation, *command, "-vv", *options) for options in runs])


def test(suites: list[str], jobs: int, args: list[str]) -> int:
    """Run the suites. A cluster that is up stays up, and the others are removed."""
    workstations = [Workstation(name) for name in dict.fromkeys(suites)]
    temporary = [each for each in workstations if not each.pid()]

    def run(workstation: Workstation) -> int:
        try:
            if workstation in temporary:
                workstation.start(keep=False)
            status = run_tests(workstation, args)
            if status == pytest.ExitCode.TESTS_FAILED:
                save_logs(workstation)
            return status
        finally:
            if workstation in temporary:
                workstation.remove()

    results.FILE.unlink(missing_ok=True)
    with ThreadPoolExecutor(jobs) as pool:
        try:
            statuses = list(pool.map(run, workstations))
        except KeyboardInterrupt:
            for workstation in temporary:
                workstation.stop()
            raise
    if results.FILE.exists():
        print(f"\n{results.table()}\n")
    verdicts = {pytest.ExitCode.OK: "passed", pytest.ExitCode.NO_TESTS_COLLECTED: "no test selected"}
    for workstation, status in zip(workstations, statuses, strict=True):
        print(f"{workstation.name}: {verdicts.get(status, 'FAILED')}")
    return worst(statuses)


def save_logs(workstation: Workstation) -> None:
    folder = LOGS / workstation.name
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    for log in workstation.folder.glob("*/log"):
        subprocess.run(["cp", "-a", log, folder / log.parent.name], check=False)
    print(f"{workstation.name}: the nodes' logs are in {folder}")


def up(workstation: Workstation) -> int:
    if not workstation.pid():
        status = 1
        try:
            workstation.start(keep=True)
            status = create_cluster(workstation)
        finally:
            if status:
                save_logs(workstation)
                workstation.remove()
        if status:
            return status
    print(f"The cluster is up. For a shell with kubectl, run: make cluster-shell SUITE={workstation.name}")
    return 0


def execute(workstation: Workstation, node: str | None, command: list[str]) -> int:
    if not workstation.pid():
        sys.exit(f"The cluster is not up. Run: make cluster-up SUITE={workstation.name}")
    login = [sys.executable, "-m", "tests.cluster.nodes", node] if node else []
    process = workstation.popen(*login, *(command or ["bash"]))
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the command handles it
    return process.wait()


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.cluster", description=__doc__)
    add = parser.add_subparsers(dest="action", required=True).add_parser
    add("images", help="build the images, which `test` and `up` need")
    tests = add("test", help="run tests; other options go to pytest", allow_abbrev=False)
    tests.add_argument("--suite", action="append", choices=SUITES)
    tests.add_argument("--jobs", type=int, choices=(1, 2, 3), default=2, help="how many clusters run at once")
    add("up", help="start a cluster, and keep it").add_argument("suite", choices=SUITES)
    add("down", help="remove a cluster, or all").add_argument("suite", choices=SUITES, nargs="?")
    shell = add("exec", help="run a command or a shell on a cluster's workstation, or on a node")
    shell.add_argument("--node", choices=[node.name for node in NODES])
    shell.add_argument("suite", choices=SUITES)
    shell.add_argument("command", nargs=argparse.REMAINDER)
    args, others = parser.parse_known_args()
    if args.action == "test":
        return test(args.suite or SUITES, args.jobs, others)
    if others:
        parser.error(f"unrecognized arguments: {' '.join(others)}")
    if args.action == "images":
        os.environ.setdefault("QUORATE_PGO", "0")
        return images.prepare()
    if args.action == "up":
        return up(Workstation(args.suite))
    if args.action == "exec":
        return execute(Workstation(args.suite), args.node, args.command)
    for name in [args.suite] if args.suite else SUITES:
        Workstation(name).remove()
    return 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
