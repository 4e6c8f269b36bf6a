"""These tests remove every container, so they refuse to run outside the sandbox."""

import os
from collections.abc import Iterator

import pytest

from tests.containers.sandbox import remove_containers


def pytest_runtest_setup() -> None:
    if os.environ.get("QUORATE_SANDBOX") != "1":
        pytest.skip("needs the sandbox; run make containers")


@pytest.fixture
def containers() -> Iterator[None]:
    """Remove all pods, containers and volumes after the test."""
    yield
    remove_containers()
