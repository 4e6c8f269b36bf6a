"""These tests remove every container, so they refuse to run outside the sandbox."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.containers.sandbox import remove_containers
from tests.containers.shell import sh
from tests.support.log_follower import following


def pytest_runtest_setup() -> None:
    if os.environ.get("QUORATE_SANDBOX") != "1":
        pytest.skip("needs the sandbox; run make containers")


@pytest.fixture
def containers() -> Iterator[None]:
    """Check the containers' logs, and remove all pods, containers and volumes after the test."""
    with following(Path(sh("podman info --format={{.Store.GraphRoot}}")), "*-containers/*/userdata/ctr.log"):
        yield
    remove_containers()
