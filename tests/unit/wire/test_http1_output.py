"""Unread HTTP/1.1 responses are counted and limited, and stalled clients are disconnected, as with HTTP/2."""

import random

import h11
import pytest

from quorate.sched.limits import Limits
from quorate.wire.endpoint import TransportStats
from quorate.wire.http1 import Http1Connection
from quorate.wire.http1reply import DIRECT_BYTES
from quorate.wire.pieces import Piece
from quorate.wire.web import FunctionHandler, HttpReply
from tests.support.wire import SECOND, Clock
from tests.unit.wire.http1_handler import Handler, get

LIMITS = Limits()
PIECE = bytes(range(256)) * 4096


class Clients:
    """A group of client connections that share one memory budget. Each connection is receiving a streamed response."""

    def __init__(self, count: int) -> None:
        self.clock = Clock()
        self.stats = TransportStats()
        self.stats.unsent.limit = 4 << 20
        self.conns: list[Http1Connection] = []
        self.replies: list[HttpReply] = []
        for _ in range(count):
            handler = Handler()
            conn = Http1Connection(handler, LIMITS, self.clock, "10.0.0.1:5", self.stats)
            conn.receive(get("/pieces"))
            conn.take_output()
            self.conns.append(conn)
            self.replies += handler.open_replies


def test_large_response_is_sent_in_bounded_chunks() -> None:
    clients = Clients(1)
    conn, reply = clients.conns[0], clients.replies[0]
    drained: list[int] = []
    reply.on_drain = lambda: drained.append(len(parts))
    reply.write(PIECE)
    reply.write(b"end")
    parts: list[bytes] = []
    while conn.has_output():
        assert not drained
        parts.append(conn.take_output())
        assert clients.stats.unsent.used >= reply.queued_bytes()
    assert clients.stats.unsent.used == 0
    assert drained == [len(parts) - 1]
    assert max(map(len, parts)) <= LIMITS.output_high_bytes
    assert b"".join(parts) == b"100000\r\n" + PIECE + b"\r\n3\r\nend\r\n"


def test_only_clients_with_large_backlogs_are_backpressured_when_memory_is_exhausted() -> None:
    clients = Clients(5)
    greedy, modest = clients.replies[0], clients.replies[-1]
    greedy.write(PIECE)
    greedy.write(PIECE)
    assert not greedy.backpressured()
    for reply in clients.replies[1:4]:
        reply.write(PIECE)
    assert greedy.backpressured()
    assert not modest.backpressured()
    for conn in clients.conns:
        conn.lost()
    assert clients.stats.unsent.used == 0


def test_client_that_does_not_read_is_disconnected_when_memory_is_exhausted() -> None:
    clients = Clients(2)
    for reply in clients.replies:
        reply.write(PIECE)
        reply.write(PIECE)
    for _ in range(15):
        clients.clock.now_ns += SECOND
        clients.conns[1].take_output()
        clients.replies[1].write(PIECE[: LIMITS.output_high_bytes])
        for conn in clients.conns:
            conn.tick(clients.clock.now_ns)
    assert [conn.closed for conn in clients.conns] == [True, False]
    assert clients.replies[0].ended
    assert not clients.conns[0].has_output()


def test_buffers_written_together_form_one_http_chunk() -> None:
    clients = Clients(1)
    clients.replies[0].write_pieces([Piece(b"ab"), Piece(b"cde")])
    assert clients.conns[0].take_output() == b"5\r\nabcde\r\n"


def test_payload_shared_by_responses_is_stored_and_counted_once() -> None:
    clients = Clients(3)
    piece = Piece(PIECE)
    for reply in clients.replies:
        reply.write(b"head")
        reply.write_pieces([piece])
        assert reply.queued_bytes() > len(PIECE)
    assert clients.stats.unsent.used < 1.1 * len(PIECE)
    clients.conns[0].lost()
    for conn in clients.conns[1:]:
        sent = b""
        while conn.has_output():
            sent += conn.take_output()
        assert sent == b"4\r\nhead\r\n100000\r\n" + PIECE + b"\r\n"
    assert clients.stats.unsent.used == 0


@pytest.mark.parametrize("version", [b"1.0", b"1.1"])
def test_output_matches_h11_for_any_order_of_writes_and_reads(version: bytes) -> None:
    rng = random.Random(1)
    open_replies: list[HttpReply] = []
    handler = FunctionHandler(lambda _, reply: open_replies.append(reply))
    conn = Http1Connection(handler, LIMITS, Clock(), "10.0.0.1:5", TransportStats())
    reference = h11.Connection(h11.SERVER)
    request = b"GET / HTTP/%s\r\nhost: a\r\n\r\n" % version
    conn.receive(request)
    reference.receive_data(request)
    reference.next_event()
    open_replies[0].start(200, [])
    expected = [reference.send(h11.Response(status_code=200, headers=[], reason=b"OK"))]
    taken = []
    for _ in range(300):
        chunk = rng.randbytes(rng.choice((1, 15, 16, 300, 9000, DIRECT_BYTES, 100_000)))
        expected.append(reference.send(h11.Data(data=chunk)))
        if rng.random() < 0.8:
            open_replies[0].write(chunk)
        else:
            open_replies[0].write_pieces([Piece(chunk)])
        if rng.random() < 0.4:
            taken.append(conn.take_output())
        assert conn.queued_bytes == sum(map(len, expected)) - sum(map(len, taken))
    while conn.has_output():
        taken.append(conn.take_output())
    assert b"".join(taken) == b"".join(expected)
    assert max(map(len, taken)) <= LIMITS.output_high_bytes
    assert conn.stats.unsent.used == 0
