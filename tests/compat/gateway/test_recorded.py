"""Valid and invalid requests to every gateway method get the responses recorded from etcd 3.7.4."""

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from quorate.gateway.routes import PATHS
from tests.compat.gateway.client import KINDS, GatewayClient, expect
from tests.compat.gateway.recorded import GROUPS, Body
from tests.support.oracle import running

pytestmark = pytest.mark.process


@pytest.fixture(params=KINDS)
def gateway(request: pytest.FixtureRequest) -> Iterator[GatewayClient]:
    """Run a server with the default election timeout, because the lease TTLs in the recorded responses depend on it."""
    with running(request.param) as member:
        yield GatewayClient(member)


def given(gateway: GatewayClient, what: Any) -> Any:
    """Return a request's body or headers. If the value is a function, compute it from the saved earlier responses."""
    return what(gateway.memory) if isinstance(what, Callable) else what


def send(gateway: GatewayClient, path: str, body: Body, options: dict[str, Any]) -> list[Any]:
    sent = given(gateway, body)
    sent = sent.encode() if isinstance(sent, str) else sent
    headers = given(gateway, options.get("headers", {}))
    response = gateway.ask(options.get("method", "POST"), path, sent, headers)
    if "keep" in options:
        gateway.keep(options["keep"], response)
    return gateway.comparable(response)


@pytest.mark.tier("release")
def test_responses_match_those_recorded_from_upstream(gateway: GatewayClient) -> None:
    for group, requests in GROUPS.items():
        responses = {name: send(gateway, path, body, options) for name, path, body, options in requests}
        assert len(responses) == len(requests)
        expect(gateway, group, responses)


def test_recorded_requests_cover_every_gateway_path() -> None:
    asked = {path for group in GROUPS.values() for _, path, _, _ in group}
    known = {path for paths in PATHS.values() for path in paths}
    assert known - asked == {"/v3/maintenance/snapshot"}, "only snapshots are tested separately"
