"""Valid and invalid requests to every gateway method get the responses recorded from etcd 3.7.4."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from quorate.gateway.routes import PATHS
from tests.compat.gateway.recorded import GROUPS, Body
from tests.compat.gateway.side import Side, expect

pytestmark = pytest.mark.process


def given(side: Side, what: Any) -> Any:
    """Return a body or headers, made of what the server has told us where it depends on that."""
    return what(side.memory) if isinstance(what, Callable) else what


def send(side: Side, path: str, body: Body, options: dict[str, Any]) -> list[Any]:
    sent = given(side, body)
    sent = sent.encode() if isinstance(sent, str) else sent
    headers = given(side, options.get("headers", {}))
    answer = side.ask(options.get("method", "POST"), path, sent, headers)
    if "keep" in options:
        side.keep(options["keep"], answer)
    return side.seen(answer)


def test_answers_are_those_of_etcd(side: Side) -> None:
    for group, requests in GROUPS.items():
        answers = {name: send(side, path, body, options) for name, path, body, options in requests}
        assert len(answers) == len(requests)
        expect(side, group, answers)


def test_every_method_is_asked() -> None:
    asked = {path for group in GROUPS.values() for _, path, _, _ in group}
    known = {path for paths in PATHS.values() for path in paths}
    assert known - asked == {"/v3/maintenance/snapshot"}, "that one has a test of its own"
