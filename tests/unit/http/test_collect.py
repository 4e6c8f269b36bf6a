"""Building the /metrics page in steps, and sharing it between concurrent scrapes."""

from __future__ import annotations

import pytest

from quorate.base.histogram import Histogram
from quorate.gateway.routes import ROUTES
from quorate.http import collect
from quorate.http.collect import Metrics
from quorate.http.health import HealthStats
from quorate.http.mux import Mux, Request, Response
from quorate.interfaces import NullLog
from quorate.wire.rpc import Router
from tests.unit.server.world import MS, Node


class World:
    """A member, its metrics, and who asks for them."""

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
        self.mux = Mux(NullLog())
        metrics.register(self.mux)
        self.answers: list[Response] = []

    def ask(self, peer: int = 0) -> None:
        self.mux.answer(Request("GET", "/metrics", {}, b"", f"somebody:{peer}"), self.answers.append)


@pytest.fixture
def pages(monkeypatch: pytest.MonkeyPatch) -> list[collect.Exposition]:
    """Return what fills up with the pages that are made."""
    made: list[collect.Exposition] = []

    class Page(collect.Exposition):
        def __init__(self, *args: object) -> None:
            super().__init__(*args)  # type: ignore[arg-type]
            made.append(self)

    monkeypatch.setattr(collect, "Exposition", Page)
    return made


def test_those_who_ask_together_get_one_page(pages: list[collect.Exposition]) -> None:
    world = World()
    for peer in range(50):
        world.ask(peer)
    assert not world.answers
    world.node.loop.settle()
    assert [answer.status for answer in world.answers] == [200] * 50
    assert len(pages) == 1
    assert b"etcd_mvcc_put_total 0\n" in world.answers[0].body
    assert b"\nos_fd_used 3\n" in world.answers[0].body


def test_a_page_is_made_in_steps_and_is_no_older_than_the_question(
    monkeypatch: pytest.MonkeyPatch, pages: list[collect.Exposition]
) -> None:
    world = World()
    loop, store = world.node.loop, world.node.server.store

    def tick() -> int:
        loop.now_ns += 2 * MS
        return loop.now_ns

    monkeypatch.setattr(loop.scheduler, "_clock", tick)
    world.ask(1)
    while not pages:
        assert loop.step()
    assert not world.answers
    store.counts.puts += 1
    world.ask(2)
    loop.settle()
    assert [b"etcd_mvcc_put_total 1\n" in answer.body for answer in world.answers] == [False, True]


def test_numbers_that_cannot_be_had_are_an_error_for_each_who_asked() -> None:
    world = World()
    world.process = {"no_such_family": 1}
    world.ask(1)
    world.ask(2)
    world.node.loop.settle()
    assert [answer.status for answer in world.answers] == [500, 500]
    world.process = {}
    world.ask()
    world.node.loop.settle()
    assert world.answers[-1].status == 200
