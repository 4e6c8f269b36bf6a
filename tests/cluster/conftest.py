"""These tests erase nodes and delete Kubernetes objects, so they run only on a test cluster's workstation."""

import os

import pytest

from tests.cluster.nodes import STATE
from tests.support.log_follower import following


def pytest_addoption(parser):
    parser.addoption(
        "--kinds",
        default="quorate",
        choices=["quorate", "upstream", "quorate,upstream"],
        help="the images to test; upstream's runs only the tests marked `compared`",
    )
    parser.addoption("--alone", choices=["yes", "no"], help="run only the tests with this marker, or only the others")


def pytest_configure():
    if "QUORATE_CLUSTER" not in os.environ:
        raise pytest.UsageError("these tests need the test cluster; run make cluster")


def pytest_generate_tests(metafunc):
    metafunc.parametrize("kind", metafunc.config.option.kinds.split(","), indirect=True, scope="session")


def pytest_collection_modifyitems(config, items):
    def selected(item):
        if config.option.alone not in (None, "yes" if item.get_closest_marker("alone") else "no"):
            return False
        return item.callspec.params["kind"] == "quorate" or item.get_closest_marker("compared")

    items[:] = filter(selected, items)


def pytest_runtest_logreport(report):
    """Show a failure at once, because the summary can be half an hour away."""
    if report.failed:
        print(f"\n{report.longreprtext[-2000:]}", flush=True)


@pytest.fixture(scope="session", autouse=True)
def kind(request):
    return request.param


@pytest.fixture(scope="session", autouse=True)
def _check_members():
    with following(STATE, "*/log/pods/*etcd*/*/*.log"):
        yield
