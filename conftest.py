"""Shared fixtures, and the order of the tests. tests/support/tiers.py says when each test runs.

With QUORATE_REPEATABLE=1, as in CI, Hypothesis tries the same examples in every run. It has no deadline, because the
machine may be busy.

QUORATE_SHUFFLE=SEED runs the files, and the tests of each file, in a random order that depends only on the seed.
"""

import fcntl
import gc
import os
import random
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from quorate.client import BlockingClient
from tests.support import oracle
from tests.support.oracle import Member, running

# These folders need a platform, and are collected only if its make target has set the variable.
PLATFORMS = {"containers": "QUORATE_SANDBOX", "cluster": "QUORATE_CLUSTER", "compat/kubernetes": "QUORATE_KUBERNETES"}

# These files take the longest. They start first, so that no worker is left running one of them alone at the end.
FIRST = (
    "e2e/console/test_pages.py", "e2e/docs/test_manual.py", "e2e/backup/test_restore.py",
    "e2e/cluster/test_auto_membership.py", "e2e/cluster/test_histories.py", "e2e/proxy/test_go_client.py",
    "mutation/test_edits.py", "e2e/docs/test_migrating.py",
)  # fmt: skip

pytest_plugins = [
    "quorate.testing.fixtures",
    "tests.support.tiers",  # before skips, which imports it
    "tests.support.skips",
    "tests.support.strict_members",
]

oracle.use_fork_server = sys.platform == "linux"
# At the default cost, a login on a busy machine can take longer than a client's timeout.
oracle.common_flags = ["--bcrypt-cost=4"]

# Disable grpcio's fork handler, because it can abort a child process that is started with `preexec_fn`. No test needs
# the handler, since none uses grpcio in a forked child.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"

if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    # Restore the default SIGINT handler. A shell starts background jobs with SIGINT ignored. Subprocesses would inherit
    # that setting, and tests could not interrupt them.
    signal.signal(signal.SIGINT, signal.default_int_handler)

settings.register_profile("no-deadline", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("repeatable", settings.get_profile("no-deadline"), derandomize=True)
settings.load_profile("repeatable" if os.environ.get("QUORATE_REPEATABLE") == "1" else "no-deadline")


@pytest.fixture(
    scope="module",
    params=[pytest.param("quorate", marks=pytest.mark.process), pytest.param("upstream", marks=pytest.mark.tier("ci"))],
)
def member(request: pytest.FixtureRequest) -> Iterator[Member]:
    """Start a member that a module's tests share. The tests run once with Quorate and once with upstream etcd.

    The module may set MEMBER_FLAGS.
    """
    with running(request.param, flags=[*getattr(request.module, "MEMBER_FLAGS", ())]) as member:
        yield member


@pytest.fixture
def client(member: Member, request: pytest.FixtureRequest) -> Iterator[BlockingClient]:
    """Provide a gRPC client for the `member` fixture, after deleting all of the member's keys.

    The module may set CLIENT_OPTIONS.
    """
    with BlockingClient(member.endpoint, **getattr(request.module, "CLIENT_OPTIONS", {})) as client:
        client.delete("", from_key=True)
        yield client


def _below_tests(path: Path) -> str:
    return path.as_posix().removeprefix(f"{Path(__file__).parent}/tests/")


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    variable = PLATFORMS.get(_below_tests(collection_path))
    return True if variable and not os.environ.get(variable) else None


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector):
    """Let only one xdist worker at a time import a test module, so that the other workers reuse its bytecode."""
    if not isinstance(collector, pytest.Module):
        return (yield)
    with collector.path.open() as source:
        fcntl.flock(source, fcntl.LOCK_EX)
        return (yield)


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Name a failed test at once, because the summary of a parallel run can be many minutes away."""
    if report.failed and hasattr(report, "node"):  # xdist sets this attribute in the main process
        print(f"\nFAILED {report.nodeid}", flush=True)


def pytest_sessionstart() -> None:
    """Make garbage collection rare, already while the tests are collected."""
    gc.set_threshold(20_000)


def pytest_collection_finish() -> None:
    """Exclude the thousands of collected tests and modules from garbage collection, to keep collections fast."""
    gc.freeze()


def _shuffled_position(test: str, seed: str) -> list[float]:
    """Return a sort key. A file's tests stay together, and keep their order if the file runs alone."""
    return [random.Random(f"{seed} {name}").random() for name in (test.partition("::")[0], test)]


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Order the tests."""
    if seed := os.environ.get("QUORATE_SHUFFLE"):
        items.sort(key=lambda item: _shuffled_position(item.nodeid, seed))
    else:
        items.sort(key=lambda item: _below_tests(item.path) not in FIRST)
    for item in items:
        if _below_tests(item.path).startswith("unit/") and item.get_closest_marker("process"):
            raise pytest.UsageError(f"{item.nodeid} starts a server process: move it to tests/e2e or tests/compat")
