"""Signs in to the console in a browser, and opens its pages."""

import json

from tests.e2e.console.browser import Browser

FITS = "(main => main.scrollWidth <= main.clientWidth)(document.querySelector('main'))"
HTML = "<img src=x onerror=document.title='hurt'>"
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
