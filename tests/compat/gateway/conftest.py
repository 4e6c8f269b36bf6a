"""A server with its gateway."""

from collections.abc import Iterator

import pytest

from tests.compat.gateway.side import KINDS, Side
from tests.support.oracle import running


@pytest.fixture(params=KINDS)
def side(request: pytest.FixtureRequest) -> Iterator[Side]:
    """Run a server for one test."""
    with running(request.param) as member:
        yield Side(member)
