"""Building the /metrics page in steps, and sharing it between concurrent scrapes."""

import pytest

from quorate.base.histogram import Histogram
from quorate.gateway.routes import ROUTES
from quorate.http import collect
from quorate.http.collect import Metrics
from quorate.http.health import HealthStats
from quorate.http.mux import Mux, Request, Response
from quorate.wire.rpc import Router
from tests.support.fakes.loop import MS
from tests.support.node import Node


class MetricsEndpoint:
    """A member with its /metrics handler, and the responses to scrapes."""

    def __init__(self) -> None:
        self.node = Node().start()
        self.process = {"os_fd_used": 3.0}
        router = Router()
        for path in {route.rpc_path.decode() for route in ROUTES.values()}:
            router.unary(path, lambda call, message: None)
        server, steps = self.node.server, Histogram((1.0,))
        metrics = Metrics(
            server, router, list, HealthStats(), {}, lambda: self.process, lambda: ([], 0, 0), lambda: steps
        )
        self.mux = Mux(self.node.loop.supervisor)
        metrics.register(self.mux)
        self.responses: list[Response] = []

    def scrape(self, peer: int = 0) -> None:
        self.mux.answer(Request("GET", "/metrics", {}, b"", f"somebody:{peer}"), self.responses.append)


@pytest.fixture
def pages(monkeypatch: pytest.MonkeyPatch) -> list[collect.Exposition]:
    """Return a list that collects every metrics page as it is built."""
    made: list[collect.Exposition] = []

    class Page(collect.Exposition):
        def __init__(self, *args: object) -> None:
            super().__init__(*args)  # type: ignore[arg-type]
            made.append(self)

    monkeypatch.setattr(collect, "Exposition", Page)
    return made


def test_concurrent_scrapes_share_one_metrics_page(pages: list[collect.Exposition]) -> None:
    endpoint = MetricsEndpoint()
    for peer in range(50):
        endpoint.scrape(peer)
    assert not endpoint.responses
    endpoint.node.loop.settle()
    assert [answer.status for answer in endpoint.responses] == [200] * 50
    assert len(pages) == 1
    assert b"etcd_mvcc_put_total 0\n" in endpoint.responses[0].body
    assert b"\nos_fd_used 3\n" in endpoint.responses[0].body


def test_simple_tokens_are_counted() -> None:
    endpoint = MetricsEndpoint()
    for prefix in ("a", "b"):
        endpoint.node.server.tokens.assign("u", prefix, 1)
    endpoint.scrape()
    endpoint.node.loop.settle()
    assert b"\nquorate_auth_simple_tokens 2\n" in endpoint.responses[0].body


def test_scrape_never_gets_a_page_started_before_its_request(
    monkeypatch: pytest.MonkeyPatch, pages: list[collect.Exposition]
) -> None:
    endpoint = MetricsEndpoint()
    loop, store = endpoint.node.loop, endpoint.node.server.store

    def tick() -> int:
        loop.now_ns += 2 * MS
        return loop.now_ns

    monkeypatch.setattr(loop.scheduler, "_clock", tick)
    endpoint.scrape(1)
    while not pages:
        assert loop.step()
    assert not endpoint.responses
    store.counts.puts += 1
    endpoint.scrape(2)
    loop.settle()
    assert [b"etcd_mvcc_put_total 1\n" in answer.body for answer in endpoint.responses] == [False, True]


def test_a_bug_in_one_collector_is_counted_and_hides_no_other_metrics() -> None:
    endpoint = MetricsEndpoint()
    endpoint.process, endpoint.node.loop.bugs = {"no_such_family": 1}, []
    endpoint.scrape()
    endpoint.node.loop.settle()
    for sample in (b"etcd_server_has_leader 1", b"quorate_info{", b'quorate_internal_errors_total{part="metrics"} 1'):
        assert b"\n" + sample in endpoint.responses[0].body


def test_rendering_failure_returns_500_to_every_waiting_scrape(monkeypatch: pytest.MonkeyPatch) -> None:
    endpoint = MetricsEndpoint()
    endpoint.node.loop.bugs = []
    monkeypatch.setattr(collect.Exposition, "render", lambda _: 1 // 0)
    endpoint.scrape(1)
    endpoint.scrape(2)
    endpoint.node.loop.settle()
    assert [answer.status for answer in endpoint.responses] == [500, 500]
    monkeypatch.undo()
    endpoint.scrape()
    endpoint.node.loop.settle()
    assert endpoint.responses[-1].status == 200
