"""What all tests share: those marked `slow` run when they are asked for, and whole suites are `long`: `make test`
leaves them to `make check`.

With QUORATE_REPEATABLE=1, as in CI, hypothesis tries the same examples each time, so that a change is judged by what it
changed. How long an example takes is never held against it: the machine may be busy.
"""

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from quorate.client import BlockingClient
from tests.support.oracle import Member, running

# Whole clusters, real etcd beside ours, attacks, simulations, packages.
LONG = (
    "e2e/attacks/", "e2e/benchmark/", "e2e/cluster/", "e2e/corruption/", "e2e/crash/", "e2e/deploy/", "e2e/operators/",
    "e2e/packaging/", "e2e/proxy/", "e2e/tls/", "compat/differential/", "compat/etcdctl/", "compat/etcdutl/",
    "compat/gateway/", "compat/interchange/", "compat/parity/", "compat/python_clients/", "mutation/", "sim/",
)  # fmt: skip

pytest_plugins = ["quorate.testing.fixtures", "tests.support.skips"]

# No test uses grpcio in a forked child, and its fork handler can abort a child that is started with `preexec_fn`.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"

if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    # A shell starts what is to run in the background so, and every command that a test interrupts would inherit it.
    signal.signal(signal.SIGINT, signal.default_int_handler)

settings.register_profile("patient", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("repeatable", settings.get_profile("patient"), derandomize=True)
settings.load_profile("repeatable" if os.environ.get("QUORATE_REPEATABLE") == "1" else "patient")


@pytest.fixture(scope="module", params=["ours", pytest.param("real", marks=pytest.mark.oracle)])
def member(request: pytest.FixtureRequest) -> Iterator[Member]:
    """A member for the tests of a module, which run once with ours and once with a real one."""
    with running(request.param) as member:
        yield member


@pytest.fixture
def client(member: Member) -> Iterator[BlockingClient]:
    """Our client of that member, which has no keys."""
    with BlockingClient(member.endpoint) as client:
        client.delete("", prefix=True)
        yield client


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark what is long, and skip what takes minutes, unless QUORATE_SLOW=1."""
    tests = Path(__file__).parent
    skip = pytest.mark.skip(reason="takes minutes; QUORATE_SLOW=1 (make slow) runs it")
    for item in items:
        path = item.path.relative_to(tests).as_posix() if item.path.is_relative_to(tests) else ""
        if path.startswith("unit/") and (item.get_closest_marker("oracle") or item.get_closest_marker("process")):
            raise pytest.UsageError(f"{item.nodeid} starts a server process: move it to tests/e2e or tests/compat")
        if path.startswith(LONG) or item.get_closest_marker("oracle"):
            item.add_marker(pytest.mark.long)
        if item.get_closest_marker("slow") and os.environ.get("QUORATE_SLOW") != "1":
            item.add_marker(skip)
