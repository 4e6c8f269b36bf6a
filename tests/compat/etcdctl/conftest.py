"""Fixtures that start the compared servers once for each test module."""

from collections.abc import Iterator
from contextlib import closing

import pytest

pytest.register_assert_rewrite("tests.compat.etcdctl.comparison")

from tests.compat.etcdctl.comparison import ClientComparison, ServerComparison  # noqa: E402


@pytest.fixture(scope="module")
def clients() -> Iterator[ClientComparison]:
    with closing(ClientComparison()) as comparison:
        yield comparison.start()


@pytest.fixture(scope="module")
def servers() -> Iterator[ServerComparison]:
    with closing(ServerComparison.with_flags()) as comparison:
        yield comparison.start()
