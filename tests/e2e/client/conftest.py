"""One upstream member and one Quorate member, shared by all client tests."""

from collections.abc import Iterator

import pytest

from tests.support.oracle import Member, running
from tests.support.tiers import BOTH_KINDS


@pytest.fixture(scope="session", params=BOTH_KINDS)
def member(request: pytest.FixtureRequest) -> Iterator[Member]:
    with running(request.param, flags=["--unsafe-no-fsync", "--bcrypt-cost=4"]) as member:
        yield member
