"""Every route of the console needs a session, except the page and its static files."""

from unittest.mock import Mock

import pytest

from quorate.console.app import make_app
from tests.e2e.console.serving import Console

pytestmark = pytest.mark.process


def test_every_route_refuses_a_browser_without_a_session(served: Console) -> None:
    page, *routes, files = make_app(Mock(), Mock(), "127.0.0.1", True, "").routes
    assert (page.path, files.path) == ("/", "")
    for route in routes:
        method, body = ("POST", {}) if "POST" in route.methods else ("GET", None)
        for without in ({"Cookie": ""}, {"X_Console_Key": "guess"}):
            assert (
                served.send(method, route.path, body, Origin=f"http://127.0.0.1:{served.port}", **without)[0] == 401
            ), route.path
