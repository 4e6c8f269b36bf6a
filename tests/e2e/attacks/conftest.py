"""Fixtures for the denial-of-service tests: one member per module, and a high file descriptor limit."""

import resource

import pytest

from tests.support.oracle import Member


@pytest.fixture(scope="session", autouse=True)
def descriptors():
    """Raise the file descriptor limit, because the tests open thousands of connections."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.fixture(scope="module")
def member():
    one = Member("quorate")
    try:
        yield one.start()
    finally:
        one.close()
