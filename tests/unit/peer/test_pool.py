"""The connection pool: connections are reused, and a request on a dead connection is retried."""

from collections.abc import Callable

import pytest

from quorate.peer.exchange import Dialer, Dialled
from quorate.peer.pool import CONNECTIONS_MAX, DIALLING_MAX, IDLE_NS, ConnectionPool
from tests.support.fakes.loop import MS, SECOND, FakeLoop, member_loop

URL = "http://m:1"
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


class FakeServer(Dialer):
    """A fake server. `response` returns the bytes to send, None to send nothing, or b"" to close the connection."""

    def __init__(self, loop: FakeLoop) -> None:
        self.loop = loop
        self.connections: list[Dialled] = []
        self.request_counts: dict[Dialled, int] = {}
        self.refusing = False
        self.response: Callable[[Dialled], bytes | None] = lambda _: OK
        self.delay_ns = MS

    def dial(self, url: str, dialled: Dialled) -> None:
        assert url == URL
        self.connections.append(dialled)
        self.loop.later(self.delay_ns, lambda: self._connect(dialled))

    def _connect(self, dialled: Dialled) -> None:
        if self.refusing:
            dialled.refused("connection refused")
            return
        dialled.wants_write = self._schedule_pump
        self._pump(dialled)

    def _schedule_pump(self, dialled: object) -> None:
        assert isinstance(dialled, Dialled)
        self.loop.soon(lambda: self._pump(dialled))

    def _pump(self, dialled: Dialled) -> None:
        if dialled.take_output():
            self.request_counts[dialled] = self.request_counts.get(dialled, 0) + 1
            self.loop.later(self.delay_ns, lambda: self._reply(dialled))

    def _reply(self, dialled: Dialled) -> None:
        response = self.response(dialled)
        if response:
            dialled.receive(response)
        elif response is not None:
            dialled.lost()

    def open(self) -> list[Dialled]:
        return [dialled for dialled in self.connections if not dialled.closed]


class Harness:
    def __init__(self) -> None:
        self.loop = member_loop(1)
        self.server = FakeServer(self.loop)
        self.pool = ConnectionPool(self.loop, self.server)
        self.responses: list[tuple[int, bytes, str]] = []

    def request(self, then: Callable[[], None] | None = None) -> None:
        def on_response(status: int, body: bytes, error: str) -> None:
            self.responses.append((status, body, error))
            if then is not None:
                then()

        self.pool.ask(URL, "/x", [], b"?", SECOND, on_response)

    def tick(self) -> None:
        for dialled in self.server.open():
            dialled.tick(self.loop.now_ns)


@pytest.fixture
def harness() -> Harness:
    return Harness()


OK_RESULT = (200, b"ok", "")


def test_sequential_requests_reuse_one_connection(harness: Harness) -> None:
    def again() -> None:
        if len(harness.responses) < 1000:
            harness.request(again)

    harness.request(again)
    harness.loop.advance(10 * SECOND)
    assert harness.responses == [OK_RESULT] * 1000
    assert len(harness.server.connections) == 1
    harness.loop.advance(IDLE_NS + 1)
    harness.tick()
    assert harness.server.open() == []


def test_burst_of_requests_needs_few_connections_if_responses_are_fast(harness: Harness) -> None:
    for _ in range(500):
        harness.request()
    harness.loop.advance(100 * MS)
    assert harness.responses == [OK_RESULT] * 500
    assert len(harness.server.connections) < 100


def test_pool_opens_more_connections_up_to_a_limit_if_responses_are_slow(harness: Harness) -> None:
    harness.server.response = lambda _: None
    for _ in range(1000):
        harness.request()
    assert len(harness.server.connections) == DIALLING_MAX
    harness.loop.advance(900 * MS)
    assert len(harness.server.connections) == CONNECTIONS_MAX
    harness.loop.advance(SECOND)
    harness.server.response = lambda _: OK
    harness.tick()
    assert [response[2] for response in harness.responses] == ["i/o timeout"] * 1000


def test_a_request_on_a_dead_connection_is_retried_once(harness: Harness) -> None:
    for _ in range(DIALLING_MAX):
        harness.request()
    harness.loop.advance(100 * MS)
    old = harness.server.open()
    assert len(old) > 1
    harness.server.response = lambda dialled: b"" if dialled in old else OK
    harness.request()
    harness.loop.advance(100 * MS)
    assert harness.responses == [OK_RESULT] * (DIALLING_MAX + 1)
    assert not set(old) & set(harness.server.open()), "the other old connections must be closed too"
    harness.server.response = lambda _: b""
    harness.request()
    harness.loop.advance(100 * MS)
    assert harness.responses[-1] == (0, b"", "EOF")
    assert harness.server.open() == []


def test_a_dial_failure_fails_all_queued_requests(harness: Harness) -> None:
    harness.server.refusing = True
    for _ in range(100):
        harness.request()
    harness.loop.advance(10 * MS)
    assert harness.responses == [(0, b"", "connection refused")] * 100
    harness.server.refusing = False
    harness.request()
    harness.loop.advance(10 * MS)
    assert harness.responses[-1] == OK_RESULT


@pytest.mark.parametrize(
    "response",
    [
        OK.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n"),
        OK.replace(b"1.1", b"1.0"),
        OK + b"HTTP/1.1 200 OK\r\n",
    ],
)
def test_a_connection_that_cannot_be_used_again_is_closed(harness: Harness, response: bytes) -> None:
    harness.server.response = lambda _: response
    for number in range(3):
        harness.request()
        harness.loop.advance(10 * MS)
        assert len(harness.server.connections) == number + 1
    assert harness.responses == [OK_RESULT] * 3
    assert harness.server.open() == []


def test_stopping_the_pool_fails_requests_in_flight(harness: Harness) -> None:
    harness.server.response = lambda _: None
    for _ in range(DIALLING_MAX + 3):
        harness.request()
    harness.loop.advance(MS)
    harness.pool.stop()
    harness.request()
    assert harness.responses == [(0, b"", "closed")] * (DIALLING_MAX + 4)
    assert harness.server.open() == []


def test_request_timeout_closes_only_its_own_connection(harness: Harness) -> None:
    for _ in range(DIALLING_MAX):
        harness.request()
    harness.loop.advance(100 * MS)
    connections = harness.server.open()
    assert len(connections) > 1
    harness.server.response = lambda _: None
    harness.request()
    harness.loop.advance(SECOND + MS)
    harness.tick()
    assert harness.responses[-1] == (0, b"", "i/o timeout")
    assert len(harness.server.open()) == len(connections) - 1


def test_stopping_the_pool_does_not_retry_a_request_on_a_reused_connection(harness: Harness) -> None:
    harness.request()
    harness.loop.advance(10 * MS)
    harness.server.response = lambda _: None
    harness.request()
    harness.loop.advance(MS)
    harness.pool.stop()
    assert harness.responses == [OK_RESULT, (0, b"", "closed")]
    assert len(harness.server.connections) == 1


def test_queued_requests_are_sent_when_every_response_closes_its_connection(harness: Harness) -> None:
    harness.server.response = lambda _: OK.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n")
    harness.server.delay_ns = 100 * MS
    for _ in range(CONNECTIONS_MAX + 44):
        harness.pool.ask(URL, "/x", [], b"?", 60 * SECOND, lambda *response: harness.responses.append(response))
    harness.loop.advance(30 * SECOND)
    assert harness.responses == [OK_RESULT] * (CONNECTIONS_MAX + 44)


def test_queued_requests_time_out_without_other_activity(harness: Harness) -> None:
    harness.server.response = lambda _: None
    for _ in range(CONNECTIONS_MAX):
        harness.pool.ask(URL, "/x", [], b"?", 60 * SECOND, lambda *response: harness.responses.append(response))
    harness.loop.advance(100 * MS)
    harness.request()
    harness.loop.advance(2 * SECOND)
    harness.tick()
    assert harness.responses == [(0, b"", "i/o timeout")]
