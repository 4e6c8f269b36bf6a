"""Members and connections for the cases."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing

import pytest

from tests.compat.limits.clients import Tcp
from tests.compat.limits.virtual import VirtualMember
from tests.support.oracle import Member


@pytest.fixture
def connect() -> Iterator[Callable[[Member], Tcp]]:
    """Open connections that last until the end of the test."""
    with ExitStack() as stack:
        yield lambda member: stack.enter_context(closing(Tcp(member)))


@pytest.fixture
def virtual() -> VirtualMember:
    return VirtualMember()
