"""Signs in to the console in a browser, and opens its pages."""

import asyncio
import json

from quorate.client import Client
from tests.e2e.console.browser import Browser
from tests.e2e.console.serving import Console
from tests.support.oracle import Member

FITS = "(main => main.scrollWidth <= main.clientWidth)(document.querySelector('main'))"
HTML = "<img src=x onerror=document.title='hurt'>"
DIALOG = "document.querySelector('dialog[open]')?.innerText"
TEXT = "document.querySelector('main').innerText"


def navigate(page: Browser, fragment: str) -> None:
    """Load the console afresh at a URL fragment, as an external link does."""
    page.run(f"window.stale = true; history.replaceState(null, '', {json.dumps(fragment)})")
    page.reload()
    page.until("!window.stale && document.querySelector('nav')")


def sign_in(page: Browser, user: str) -> None:
    """Sign in through the API, as another tab of the same browser would."""
    body = json.dumps(json.dumps({"user": user, "password": "word"}))
    page.run(
        f"fetch('api/sign-in', {{method: 'POST', body: {body}, headers: {{'x-console-key': localStorage.entry}}}})"
    )


def open_session(browser: Browser, served: Console) -> None:
    browser.run("window.stale = true")
    browser.open(served.next_address())
    browser.until("!window.stale && document.querySelector('nav')")
    browser.problems.clear()


def edit(page: Browser, key: str) -> None:
    """Open a key's editor."""
    navigate(page, f"#/keys?key={key}")
    page.click("Edit")
    page.until("document.activeElement.matches('textarea')")


def shows(page: Browser, *texts: str, where: str = TEXT) -> None:
    """Wait until the page, or its DIALOG, has all of these texts."""
    page.until(f"{json.dumps(texts)}.every(each => {where}?.includes(each))", 60)


def enter_password(page: Browser, user: str, password: str) -> None:
    """Fill in the sign-in dialog, and wait for the new user."""
    page.until("document.querySelector('input[type=password]')")
    page.run(f"document.querySelector('input[autocomplete=username]').value = {json.dumps(user)}")
    page.run("document.querySelector('input[type=password]').focus()")
    page.type(password)
    page.press("Enter")
    page.until("!document.querySelector('input[type=password]')")
    page.until(f"document.querySelector('.user').textContent === {json.dumps(user)}")


def put_many(member: Member, prefix: str, count: int) -> None:
    """Write keys in a burst, each in a revision of its own."""

    async def work() -> None:
        async with Client(member.endpoint, timeout_s=60) as client:
            for start in range(0, count, 200):
                numbers = range(start, min(start + 200, count))
                await asyncio.gather(*[client.put(f"{prefix}{number}", "v") for number in numbers])

    asyncio.run(work())
