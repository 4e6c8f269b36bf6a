"""A connection may use the budget for requests while it is free, and the largest holder is the first to lose it."""

import pytest

from quorate.sched.limits import MIB, STREAM_BYTES, STREAMS_BASE, Limits
from quorate.wire import frames
from quorate.wire.server import ServerConnection
from tests.support.wire import HELLO, Server, data, headers, resets_of, split_frames

BIDI, HANG = b"/test.Echo/Bidi", b"/test.Echo/Hang"


def send_half(conn, stream):
    """Send 1 MiB of a larger request, and return the output."""
    conn.receive(headers(stream) + frames.frame(frames.DATA, 0, stream, b"\0" + (2 * MIB).to_bytes(4, "big")))
    for _ in range(64):
        conn.receive(frames.frame(frames.DATA, 0, stream, bytes(16 << 10)))
    return conn.take_output()


def test_exhausted_budget_refuses_the_newest_requests_of_the_largest_holder():
    server = Server()
    budget, large = server.stats.requests, server.conn
    small = ServerConnection(server.router, server.limits, server.clock, "10.0.0.2:5", server.stats)
    budget.limit = 20 * MIB + 1000
    for conn, count in ((large, 20), (small, 8)):
        conn.receive(HELLO)
        for stream in range(1, 2 * count, 2):
            assert b"memory budget" not in send_half(conn, stream)
    assert (list(large.streams), len(small.streams)) == (list(range(1, 24, 2)), 8)
    assert server.stats.actions.all["requests", "refused"].client == large.peer
    for stream in range(17, 60, 2):
        send_half(small, stream)
    assert abs(len(large.streams) - len(small.streams)) <= 2
    assert budget.used <= budget.limit + 4 * MIB
    for conn in (large, small):
        conn.lost()
    assert (budget.used, budget.holders) == (0, {})


class Client:
    """Opens streams as far as the server's SETTINGS allow."""

    def __init__(self, limits=None):
        self.server, self.allowed, self.next_id = Server(limits), 0, 1
        self.server.conn.receive(HELLO)
        self.read(self.server.conn.take_output())

    def read(self, output):
        assert frames.REFUSED_STREAM not in resets_of(output).values()
        for kind, _, _, payload in split_frames(output):
            for at in range(0, len(payload) if kind == frames.SETTINGS else 0, 6):
                if payload[at + 1] == frames.SET_MAX_CONCURRENT_STREAMS:
                    self.allowed = int.from_bytes(payload[at + 2 : at + 6], "big")

    def fill(self, path, most):
        conn = self.server.conn
        while len(conn.streams) < min(self.allowed, most):
            conn.receive(headers(self.next_id, path) + (data(self.next_id, b"") if path == HANG else b""))
            self.read(conn.take_output())
            self.next_id += 2

    def wait(self, seconds=1):
        self.read(self.server.wait(seconds))


@pytest.mark.tier("ci")
@pytest.mark.parametrize(("path", "seconds"), [(BIDI, 1), (HANG, 2)])
def test_lasting_streams_raise_the_allowance_until_they_end(path, seconds):
    client = Client()
    conn, budget = client.server.conn, client.server.stats.requests
    client.fill(path, 12_000)
    client.wait(seconds - 1)
    assert len(conn.streams) == client.allowed == STREAMS_BASE
    client.wait()
    client.fill(path, 12_000)
    client.wait()
    assert (len(conn.streams), client.allowed, budget.used) == (12_000, 20_000, 2000 * STREAM_BYTES)
    for stream in list(conn.streams)[:8000]:
        conn.receive(frames.rst_stream(stream, frames.CANCEL))
    client.wait()
    assert (client.allowed, budget.used) == (STREAMS_BASE, 0)
    client.allowed = 11_000  # as if the client had sent these before it learned of the lower allowance
    client.fill(path, 11_000)


@pytest.mark.tier("ci")
def test_allowance_stays_while_the_budget_is_short_and_the_delay_is_counted():
    client = Client()
    client.server.stats.requests.limit = 200 * MIB
    client.fill(BIDI, 12_000)
    client.wait(5)
    assert (client.allowed, client.server.actions()) == (STREAMS_BASE, {("streams", "delayed"): 4})
    client.server.stats.requests.limit = 250 * MIB
    client.wait(2)
    assert client.allowed == 15_000


def test_flood_of_short_calls_that_keeps_using_all_streams_is_counted():
    client = Client(Limits(max_concurrent_streams=10))
    for _ in range(3):
        client.fill(HANG, 10)
        client.server.service.hanging.pop()[0].complete(b"")
        client.wait()
    assert client.server.actions() == {("streams", "delayed"): 2}


def test_flag_sets_a_fixed_allowance_whose_streams_are_charged_too():
    client = Client(Limits(max_concurrent_streams=11_000))
    client.fill(BIDI, 12_000)
    client.wait(2)
    assert (client.allowed, client.server.stats.requests.used) == (11_000, 1000 * STREAM_BYTES)
    client.server.conn.lost()
    assert client.server.stats.requests.used == 0
