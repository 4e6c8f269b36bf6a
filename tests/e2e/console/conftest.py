"""One console for the tests of a module, before our member and then a real one."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.e2e.console.browser import Browser
from tests.e2e.console.serving import Console, console
from tests.support.oracle import Member


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with Browser() as browser:
        yield browser


@pytest.fixture(scope="module")
def served(member: Member) -> Iterator[Console]:
    with console(member.endpoint, "--write") as served:
        yield served
