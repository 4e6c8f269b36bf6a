"""The connection pool: connections are reused, and a request on a dead connection is retried."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from quorate.peer.exchange import Dialer, Dialled
from quorate.peer.pool import CONNECTIONS_MAX, DIALLING_MAX, IDLE_NS, ConnectionPool
from tests.unit.server.world import MS, SECOND, FakeLoop

URL = "http://m:1"
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


class Sockets(Dialer):
    """The other side. `answer` says what it does with a request: bytes, None for silence, b"" to close."""

    def __init__(self, loop: FakeLoop) -> None:
        self.loop = loop
        self.made: list[Dialled] = []
        self.carried: dict[Dialled, int] = {}
        self.refusing = False
        self.answer: Callable[[Dialled], bytes | None] = lambda _: OK
        self.delay_ns = MS

    def dial(self, url: str, dialled: Dialled) -> None:
        assert url == URL
        self.made.append(dialled)
        self.loop.later(self.delay_ns, lambda: self._connect(dialled))

    def _connect(self, dialled: Dialled) -> None:
        if self.refusing:
            dialled.refused("connection refused")
            return
        dialled.wants_write = self._wanted
        self._pump(dialled)

    def _wanted(self, dialled: object) -> None:
        assert isinstance(dialled, Dialled)
        self.loop.soon(lambda: self._pump(dialled))

    def _pump(self, dialled: Dialled) -> None:
        if dialled.take_output():
            self.carried[dialled] = self.carried.get(dialled, 0) + 1
            self.loop.later(self.delay_ns, lambda: self._reply(dialled))

    def _reply(self, dialled: Dialled) -> None:
        answer = self.answer(dialled)
        if answer:
            dialled.receive(answer)
        elif answer is not None:
            dialled.lost()

    def open(self) -> list[Dialled]:
        return [dialled for dialled in self.made if not dialled.closed]


class Bench:
    def __init__(self) -> None:
        self.loop = FakeLoop(1)
        self.sockets = Sockets(self.loop)
        self.calls = ConnectionPool(self.loop, self.sockets)
        self.answers: list[tuple[int, bytes, str]] = []

    def ask(self, then: Callable[[], None] | None = None) -> None:
        def answered(status: int, body: bytes, error: str) -> None:
            self.answers.append((status, body, error))
            if then is not None:
                then()

        self.calls.ask(URL, "/x", [], b"?", SECOND, answered)

    def tick(self) -> None:
        for dialled in self.sockets.open():
            dialled.tick(self.loop.now_ns)


@pytest.fixture
def bench() -> Bench:
    return Bench()


GOOD = (200, b"ok", "")


def test_one_connection_carries_what_is_asked_one_after_the_other(bench: Bench) -> None:
    def again() -> None:
        if len(bench.answers) < 1000:
            bench.ask(again)

    bench.ask(again)
    bench.loop.advance(10 * SECOND)
    assert bench.answers == [GOOD] * 1000
    assert len(bench.sockets.made) == 1
    bench.loop.advance(IDLE_NS + 1)
    bench.tick()
    assert bench.sockets.open() == []


def test_a_burst_needs_few_connections_where_answers_come_quickly(bench: Bench) -> None:
    for _ in range(500):
        bench.ask()
    bench.loop.advance(100 * MS)
    assert bench.answers == [GOOD] * 500
    assert len(bench.sockets.made) < 100


def test_slow_answers_get_more_connections_up_to_a_limit(bench: Bench) -> None:
    bench.sockets.answer = lambda _: None
    for _ in range(1000):
        bench.ask()
    assert len(bench.sockets.made) == DIALLING_MAX
    bench.loop.advance(900 * MS)
    assert len(bench.sockets.made) == CONNECTIONS_MAX
    bench.loop.advance(SECOND)
    bench.sockets.answer = lambda _: OK
    bench.tick()
    assert [answer[2] for answer in bench.answers] == ["i/o timeout"] * 1000


def test_a_request_on_a_dead_connection_is_retried_once(bench: Bench) -> None:
    for _ in range(DIALLING_MAX):
        bench.ask()
    bench.loop.advance(100 * MS)
    old = bench.sockets.open()
    assert len(old) > 1
    bench.sockets.answer = lambda dialled: b"" if dialled in old else OK
    bench.ask()
    bench.loop.advance(100 * MS)
    assert bench.answers == [GOOD] * (DIALLING_MAX + 1)
    assert not set(old) & set(bench.sockets.open()), "the others are as dead"
    bench.sockets.answer = lambda _: b""
    bench.ask()
    bench.loop.advance(100 * MS)
    assert bench.answers[-1] == (0, b"", "EOF")
    assert bench.sockets.open() == []


def test_a_dial_failure_fails_all_queued_requests(bench: Bench) -> None:
    bench.sockets.refusing = True
    for _ in range(100):
        bench.ask()
    bench.loop.advance(10 * MS)
    assert bench.answers == [(0, b"", "connection refused")] * 100
    bench.sockets.refusing = False
    bench.ask()
    bench.loop.advance(10 * MS)
    assert bench.answers[-1] == GOOD


@pytest.mark.parametrize(
    "answer",
    [
        OK.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n"),
        OK.replace(b"1.1", b"1.0"),
        OK + b"HTTP/1.1 200 OK\r\n",
    ],
)
def test_a_connection_that_cannot_be_used_again_is_closed(bench: Bench, answer: bytes) -> None:
    bench.sockets.answer = lambda _: answer
    for number in range(3):
        bench.ask()
        bench.loop.advance(10 * MS)
        assert len(bench.sockets.made) == number + 1
    assert bench.answers == [GOOD] * 3
    assert bench.sockets.open() == []


def test_stop_fails_requests_in_flight(bench: Bench) -> None:
    bench.sockets.answer = lambda _: None
    for _ in range(DIALLING_MAX + 3):
        bench.ask()
    bench.loop.advance(MS)
    bench.calls.stop()
    bench.ask()
    assert bench.answers == [(0, b"", "closed")] * (DIALLING_MAX + 4)
    assert bench.sockets.open() == []


def test_an_answer_that_takes_too_long_closes_no_other_connection(bench: Bench) -> None:
    for _ in range(DIALLING_MAX):
        bench.ask()
    bench.loop.advance(100 * MS)
    made = bench.sockets.open()
    assert len(made) > 1
    bench.sockets.answer = lambda _: None
    bench.ask()
    bench.loop.advance(SECOND + MS)
    bench.tick()
    assert bench.answers[-1] == (0, b"", "i/o timeout")
    assert len(bench.sockets.open()) == len(made) - 1


def test_stop_does_not_retry_a_request_on_a_reused_connection(bench: Bench) -> None:
    bench.ask()
    bench.loop.advance(10 * MS)
    bench.sockets.answer = lambda _: None
    bench.ask()
    bench.loop.advance(MS)
    bench.calls.stop()
    assert bench.answers == [GOOD, (0, b"", "closed")]
    assert len(bench.sockets.made) == 1


def test_queued_requests_are_sent_when_every_response_closes_its_connection(bench: Bench) -> None:
    bench.sockets.answer = lambda _: OK.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n")
    bench.sockets.delay_ns = 100 * MS
    for _ in range(CONNECTIONS_MAX + 44):
        bench.calls.ask(URL, "/x", [], b"?", 60 * SECOND, lambda *answer: bench.answers.append(answer))
    bench.loop.advance(30 * SECOND)
    assert bench.answers == [GOOD] * (CONNECTIONS_MAX + 44)


def test_queued_requests_time_out_without_other_activity(bench: Bench) -> None:
    bench.sockets.answer = lambda _: None
    for _ in range(CONNECTIONS_MAX):
        bench.calls.ask(URL, "/x", [], b"?", 60 * SECOND, lambda *answer: bench.answers.append(answer))
    bench.loop.advance(100 * MS)
    bench.ask()
    bench.loop.advance(2 * SECOND)
    bench.tick()
    assert bench.answers == [(0, b"", "i/o timeout")]
