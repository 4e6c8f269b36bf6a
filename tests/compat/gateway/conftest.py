"""A fixture that runs a server for gateway requests."""

from collections.abc import Iterator

import pytest

from tests.compat.gateway.client import KINDS, GatewayClient
from tests.compat.members import running_single


@pytest.fixture(params=KINDS)
def gateway(request: pytest.FixtureRequest) -> Iterator[GatewayClient]:
    """Run a server for one test."""
    with running_single(request.param) as member:
        yield GatewayClient(member)
