"""A fixture that runs a server for gateway requests."""

from collections.abc import Iterator

import pytest

from tests.compat.gateway.client import KINDS, GatewayClient
from tests.support.oracle import running


@pytest.fixture(params=KINDS)
def gateway(request: pytest.FixtureRequest) -> Iterator[GatewayClient]:
    """Run a server for one test."""
    with running(request.param) as member:
        yield GatewayClient(member)
