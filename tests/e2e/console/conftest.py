"""Fixtures that give each test module a browser and a console.

Tests that use the console run twice: against a Quorate member and against upstream etcd.
"""

from collections.abc import Iterator

import pytest

from quorate.client import BlockingClient
from tests.e2e.console.browser import Browser
from tests.e2e.console.serving import Console, console
from tests.support.oracle import Member

# Makes the pages poll every second instead of every five seconds.
FAST_POLLING = "(set => { setTimeout = (run, ms, ...args) => set(run, ms === 5000 ? 1000 : ms, ...args) })(setTimeout)"


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with Browser() as browser:
        browser.run_on_load(FAST_POLLING)
        yield browser


@pytest.fixture(scope="module")
def served(member: Member) -> Iterator[Console]:
    with console(member.endpoint, "--write") as served:
        yield served


@pytest.fixture
def page(browser: Browser, served: Console, client: BlockingClient) -> Iterator[Browser]:
    """A browser that is signed in to the console of an empty member.

    It may still show the previous test's page, so a test starts with `navigate`. The test fails if a page logs an
    error.
    """
    signed_in = f"location.port === '{served.port}' && document.querySelector('nav') !== null"
    if not browser.run(signed_in):
        browser.open(served.next_address())
        browser.until(signed_in)
    browser.problems.clear()
    yield browser
    assert browser.problems == []
