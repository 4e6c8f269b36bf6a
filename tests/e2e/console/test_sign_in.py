"""In Chromium: signing in and out, and the messages for a restricted user."""

import pytest

from quorate.client import BlockingClient
from tests.e2e.console.browser import Browser
from tests.e2e.console.pages import DIALOG, TEXT, enter_password, open_session, shows
from tests.e2e.console.serving import console
from tests.support.oracle import running

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


@pytest.mark.parametrize("kind", ["quorate", pytest.param("3.7", marks=pytest.mark.tier("release"))])
def test_restricted_user_learns_what_is_missing_and_can_sign_in_again_or_out(browser: Browser, kind: str) -> None:
    with running(kind, flags=["--bcrypt-cost=4"]) as member, BlockingClient(member.endpoint) as client:
        client.put("/x/k", "for ada")
        client.role_add("app")
        client.role_grant("app", "read", "/x", b"\0")
        for user, role in (("root", "root"), ("ada", "app")):
            client.user_add(user, "word")
            client.user_grant_role(user, role)
        client.auth_enable()
        with console(member.endpoint) as served, BlockingClient(member.endpoint, user="root", password="word") as root:
            open_session(browser, served)
            shows(browser, "1 member")
            assert "no leader" not in browser.run(TEXT)
            enter_password(browser, "ada", "word")
            needs = {
                "users": "the root role",
                "backups": "the root role",
                "live": "read permission on the whole prefix",
            }
            for fragment, text in needs.items():
                browser.run(f"location.hash = '#/{fragment}'")
                browser.until(f"document.querySelector('page-{fragment}')")
                shows(browser, text)
                assert "Retry" not in browser.run(TEXT)

            root.user_change_password("ada", "new")
            browser.run("location.hash = '#/keys?key=/x/k'")
            shows(browser, "no longer accepts your password", where=DIALOG)
            enter_password(browser, "ada", "new")
            shows(browser, "for ada")

            browser.click("Sign out")
            shows(browser, "requires authentication", where=DIALOG)
            assert "for ada" not in browser.run(TEXT)
            assert "Sign out" not in browser.run("document.querySelector('nav').innerText")
            enter_password(browser, "root", "word")
            browser.run("location.hash = '#/users'")
            shows(browser, "read /x and all later keys")
