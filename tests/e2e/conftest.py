"""Fixtures of the end-to-end tests."""

from collections.abc import Iterator

import pytest

from tests.support.oracle import Member, running
from tests.support.tiers import BOTH_KINDS


@pytest.fixture(scope="module", params=BOTH_KINDS)
def member(request: pytest.FixtureRequest) -> Iterator[Member]:
    """Like the `member` of conftest.py, but upstream etcd runs only before a release."""
    with running(request.param, flags=[*getattr(request.module, "MEMBER_FLAGS", ())]) as member:
        yield member
