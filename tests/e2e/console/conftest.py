"""Fixtures that give each test module a browser and a console, connected to Quorate and then to upstream etcd."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from quorate.client import BlockingClient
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


@pytest.fixture
def page(browser: Browser, served: Console, client: BlockingClient) -> Iterator[Browser]:
    """A browser that is signed in to the console of an empty member. The test fails if the page logs an error."""
    browser.open(f"http://127.0.0.1:{served.port}/")
    if browser.until("document.querySelector('nav') ? 'in' : document.body.innerText") != "in":
        browser.open(served.next_address())
        browser.until("document.querySelector('nav')")
    browser.problems.clear()
    yield browser
    assert browser.problems == []
