"""Tests for the HTTP/1.1 server, which feed it bytes directly instead of using sockets."""

import itertools
import random

import h11
import pytest

from quorate.sched.limits import Limits
from quorate.wire.endpoint import TransportStats
from quorate.wire.http1 import Http1Connection
from tests.support.wire import SECOND, Clock
from tests.unit.wire.http1_handler import Handler, get


class Rig:
    def __init__(self, limits=None):
        self.clock = Clock()
        self.handler = Handler()
        self.limits = limits or Limits()
        self.conn = Http1Connection(self.handler, self.limits, self.clock, "10.0.0.1:5", TransportStats())

    def send(self, data):
        self.conn.receive(data)
        output = self.conn.take_output()
        while self.conn.has_output():
            output += self.conn.take_output()
        return output

    def wait(self, seconds):
        self.clock.now_ns += seconds * SECOND
        self.conn.tick(self.clock.now_ns)


def post(path, body, more=""):
    return f"POST {path} HTTP/1.1\r\nHost: h\r\nContent-Length: {len(body)}\r\n{more}\r\n".encode() + body


def parse(data, method="GET"):
    """Parse an HTTP response with the h11 library, and return (status, headers, body)."""
    client = h11.Connection(h11.CLIENT)
    client.send(h11.Request(method=method, target="/", headers=[("host", "h")]))
    client.send(h11.EndOfMessage())
    client.receive_data(data)
    status, headers, body = 0, {}, b""
    while True:
        event = client.next_event()
        if isinstance(event, h11.Response):
            status, headers = event.status_code, dict(event.headers)
        elif isinstance(event, h11.Data):
            body += bytes(event.data)
        else:
            return status, headers, body, isinstance(event, h11.EndOfMessage)


def test_connection_serves_sequential_requests_until_connection_close():
    rig = Rig()
    rig.conn.date = lambda: b"Thu, 01 Jan 1970 00:00:00 GMT"
    status, headers, body, complete = parse(rig.send(get("/a")))
    assert (status, body, complete) == (200, b"you said ", True)
    assert headers[b"content-length"] == b"9"
    assert headers[b"date"].startswith(b"Thu")
    assert parse(rig.send(post("/b", b"hello")))[2] == b"you said hello"
    assert parse(rig.send(get("/a").replace(b"GET", b"HEAD")), "HEAD")[::2] == (200, b"")
    assert not rig.conn.closed
    assert parse(rig.send(get("/a", "Connection: close\r\n")))[2] == b"you said "
    assert rig.conn.closed


def test_chunked_request_with_expect_100_continue_is_served():
    rig = Rig()
    head = b"POST /c HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\nExpect: 100-continue\r\n\r\n"
    assert rig.send(head) == b"HTTP/1.1 100 \r\n\r\n"
    assert parse(rig.send(b"3\r\nabc\r\n0\r\n\r\n"))[2] == b"you said abc"


def test_http_1_0_connection_closes_after_the_response():
    rig = Rig()
    assert parse(rig.send(b"GET / HTTP/1.0\r\n\r\n"))[2] == b"you said "
    assert rig.conn.closed


def test_pipelined_requests_are_answered_in_order_with_any_chunking():
    data = b"".join(post(f"/p{number}", b"%d" % number) for number in range(40))
    whole = Rig().send(data)
    assert whole.count(b"HTTP/1.1 200") == 40
    rng = random.Random(3)
    for _ in range(20):
        rig = Rig()
        cuts = sorted(rng.sample(range(1, len(data)), 60))
        out = b"".join(rig.send(data[a:b]) for a, b in zip([0, *cuts], [*cuts, len(data)], strict=True))
        assert out == whole
    rig = Rig()
    assert b"".join(rig.send(data[at : at + 1]) for at in range(len(data))) == whole


def test_thousands_of_pipelined_requests_do_not_overflow_the_stack():
    rig = Rig()
    assert rig.send(get("/") * 3000).count(b"HTTP/1.1 200") == 3000


def test_pipelined_request_waits_until_previous_response_is_read():
    rig = Rig()
    rig.conn.receive(get("/") * 3000)
    assert len(rig.handler.seen) == 1
    rig.conn.receive(get("/") * 10)
    assert rig.conn.reading_paused
    rig.conn.take_output()
    assert len(rig.handler.seen) == 2
    rig.conn.receive_eof()
    assert rig.send(b"").count(b"HTTP/1.1 200") == 3009
    assert rig.conn.closed


def test_pending_response_delays_the_next_pipelined_request():
    rig = Rig()
    assert rig.send(get("/later") + get("/a")) == b""
    assert not rig.conn.reading_paused
    assert rig.send(get("/b")) == b""
    assert rig.conn.reading_paused
    rig.handler.open_replies[0].respond(404, [], b"late")
    out = rig.send(b"")
    assert not rig.conn.reading_paused
    assert out.index(b"late") < out.index(b"you said")
    assert out.count(b"HTTP/1.1 ") == 3
    assert [target for _, target, _ in rig.handler.seen] == [b"/later", b"/a", b"/b"]


def test_streamed_response_is_chunked_and_handler_is_notified_of_disconnect():
    rig = Rig()
    out = rig.send(get("/pieces"))
    reply = rig.handler.open_replies[0]
    drained = []
    reply.on_drain = lambda: drained.append(1)
    reply.write(b"one")
    assert reply.queued_bytes() > 0
    out += rig.conn.take_output()
    assert drained == [1]
    reply.write(b"two")
    reply.end()
    out += rig.conn.take_output()
    status, headers, body, complete = parse(out)
    assert (status, body, complete) == (200, b"onetwo", True)
    assert headers[b"transfer-encoding"] == b"chunked"
    assert not rig.conn.closed
    rig.send(get("/pieces"))
    rig.conn.receive_eof()
    assert rig.conn.closed
    assert rig.handler.disconnects == 1


def test_aborted_response_closes_the_connection():
    rig = Rig()
    out = rig.send(get("/pieces"))
    rig.handler.open_replies[0].write(b"x")
    rig.handler.open_replies[0].abort()
    assert rig.conn.closed
    assert not parse(out + rig.conn.take_output())[3]


def test_client_still_gets_its_response_after_half_close():
    rig = Rig()
    rig.send(get("/later"))
    rig.conn.receive_eof()
    assert not rig.conn.closed
    rig.handler.open_replies[0].respond(200, [], b"ok")
    assert rig.conn.take_output().endswith(b"ok")
    assert rig.conn.closed
    rig = Rig()
    rig.conn.receive_eof()
    assert rig.conn.closed


def test_handler_is_notified_when_client_half_closes():
    rig = Rig()
    rig.send(get("/later"))
    rig.conn.receive_eof()
    notified = []
    rig.handler.open_replies[0].on_half_close = lambda: notified.append(1)
    rig.wait(1)
    rig.wait(1)
    assert notified == [1, 1]
    rig.handler.open_replies[0].on_half_close = lambda: rig.handler.open_replies[0].respond(408, [], b"")
    rig.wait(1)
    assert rig.conn.closed


def test_request_body_has_no_timeout_once_the_response_has_started():
    rig = Rig()
    rig.send(b"POST /stream HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n")
    reply = rig.handler.open_replies[0]
    reply.start(200, [])
    reply.write(b"an event")
    rig.wait(3600)
    assert not rig.conn.closed
    rig.send(b"1\r\nb\r\n")
    assert rig.handler.chunks == [b"a", b"b"]


def test_streamed_upload_can_be_paused_resumed_and_interrupted():
    rig = Rig()
    rig.conn.receive(post("/stream", b"x" * 5_000_000)[:100_000])
    assert sum(map(len, rig.handler.chunks)) > 90_000
    rig.handler.request.pause_body()
    assert rig.conn.reading_paused
    rig.wait(1000)
    assert not rig.conn.closed
    rig.handler.request.resume_body()
    assert not rig.conn.reading_paused
    left = 5_000_000 - sum(map(len, rig.handler.chunks))
    assert parse(rig.send(b"x" * left))[2] == b"5000000"
    rig.send(post("/stream", b"x" * 100)[:-1])
    rig.conn.lost()
    assert rig.handler.disconnects == 1


def test_paused_reading_resumes_when_request_body_is_complete():
    """If reading stayed paused, the server would not notice a client that disconnects during a long response."""
    rig = Rig()
    request = post("/stream", b"xyz")
    rig.conn.receive(request[:-1])
    rig.handler.request.pause_body()
    rig.handler.request.on_body_end = None
    rig.conn.receive(request[-1:])
    assert not rig.conn.reading_paused


@pytest.mark.parametrize(
    ("data", "status"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", 400),
        (b"GET /\x00 HTTP/1.1\r\nHost: h\r\n\r\n", 400),
        (b"garbage\r\n\r\n", 400),
        (b"GET / HTTP/1.1\r\nHost: h\r\nBad Header: x\r\n\r\n", 400),
        (b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\nContent-Length: 6\r\n\r\n", 400),
        (b"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: gzip\r\n\r\n", 501),
        (b"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", 400),
        (b"POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 3000000\r\n\r\n", 413),
        (b"GET / HTTP/1.1\r\nHost: h\r\n" + b"a: b\r\n" * 20_000, 431),
    ],
)
def test_bad_request_gets_error_status_and_closes_the_connection(data, status):
    rig = Rig()
    assert parse(rig.send(data))[0] == status
    assert rig.conn.closed
    assert rig.send(get("/")) == b""


def test_oversized_chunked_body_gets_413():
    rig = Rig()
    head = b"POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n"
    out = rig.send(head)
    for _ in range(50):
        out += rig.send(b"10000\r\n" + b"x" * 65536 + b"\r\n")
    assert parse(out)[0] == 413
    assert rig.conn.closed


def test_handler_exception_returns_500_and_is_reported():
    rig = Rig()
    notified = []
    rig.conn.handler_failed = lambda path, error: notified.append(path)
    assert parse(rig.send(get("/crash")))[0] == 500
    assert notified == [b"/crash"]
    assert parse(rig.send(get("/a")))[0] == 200
    rig.send(get("/bad"))
    assert rig.conn.closed


def test_unused_connections_and_incomplete_requests_time_out():
    rig = Rig()
    rig.wait(119)
    assert not rig.conn.closed
    rig.wait(2)
    assert rig.conn.closed
    rig = Rig()
    rig.conn.receive(b"GET / HT")
    rig.wait(121)
    assert parse(rig.conn.take_output())[0] == 408
    rig = Rig()
    rig.conn.receive(post("/", b"12345")[:-1])
    rig.wait(61)
    assert parse(rig.conn.take_output())[0] == 408
    rig = Rig()
    rig.send(get("/"))
    rig.wait(100_000)
    assert not rig.conn.closed
    rig = Rig()
    rig.conn.receive(post("/", b"12345")[:-5])
    for byte in b"12345":
        rig.wait(59)
        rig.conn.receive(bytes([byte]))
    assert parse(rig.conn.take_output())[0] == 200
    rig = Rig()
    rig.send(get("/later"))
    rig.wait(100_000)
    assert not rig.conn.closed


def test_drain_closes_connection_after_the_pending_response():
    rig = Rig()
    rig.send(get("/"))
    rig.conn.drain()
    assert rig.conn.closed
    rig = Rig()
    rig.send(get("/later"))
    rig.conn.drain()
    assert not rig.conn.closed
    rig.handler.open_replies[0].respond(200, [], b"ok")
    assert parse(rig.conn.take_output())[1][b"connection"] == b"close"
    assert rig.conn.closed


def test_chunked_body_is_parsed_when_split_at_any_byte():
    head = b"POST /c HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n"
    body = b"5\r\nhello\r\n00A ;x=1\r\n\r\n56789012\r\n1\r\n!\r\n0\r\nTrailer: a\r\nMore: b\r\n\r\n"
    data = (head + body) * 2 + get("/a")
    whole = Rig().send(data)
    assert whole.count(b"you said hello\r\n56789012!") == 2
    assert whole.count(b"HTTP/1.1 200") == 3
    rig = Rig()
    assert b"".join(rig.send(data[at : at + 1]) for at in range(len(data))) == whole
    for cut in range(1, len(data)):
        rig = Rig()
        assert rig.send(data[:cut]) + rig.send(data[cut:]) == whole


@pytest.mark.parametrize(
    "body",
    [
        b"0x5\r\nhello\r\n",
        b"+5\r\nhello\r\n",
        b"\r\n",
        b"5\r\nhello!\r\n",
        b"5" * 5000,
        b"0\r\n" + b"a: b\r\n" * 1000,
        b"1\r\nx\r\n" * 2000,
    ],
)
def test_malformed_chunked_request_body_is_rejected(body):
    rig = Rig()
    head = b"POST /c HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n"
    assert parse(rig.send(head + body))[0] == 400
    assert rig.conn.closed


def test_request_with_too_many_header_fields_gets_431():
    fields = b"a:b\r\n" * 12_000
    for pieces in (1, 2, 7):
        rig = Rig()
        data = b"GET / HTTP/1.1\r\nHost: h\r\n" + fields + b"\r\n"
        cuts = [len(data) * number // pieces for number in range(pieces + 1)]
        out = b"".join(rig.send(data[a:b]) for a, b in itertools.pairwise(cuts))
        assert parse(out)[0] == 431
    assert parse(Rig().send(b"GET / HTTP/1.1\r\nHost: h\r\n" + b"a:b\r\n" * 1000 + b"\r\n"))[0] == 200


def test_request_body_is_processed_in_time_slices():
    """The body arrives in small chunks, and each call of the handler takes 3 ms."""
    rig = Rig()
    rig.conn.receive(b"POST /stream HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n")
    parts = rig.handler.chunks

    def slow(data):
        rig.clock.now_ns += 3_000_000
        parts.append(data)

    rig.handler.request.on_body = slow
    chunk = b"40\r\n" + b"x" * 64 + b"\r\n"
    rig.conn.receive(chunk * 4000)
    turns = 0
    while rig.conn._input_deferred:
        assert len(parts) <= 2 * (turns + 1)
        rig.conn.receive(chunk)
        assert rig.conn.reading_paused
        rig.conn.take_output()
        turns += 1
    assert turns > 5
    assert not rig.conn.reading_paused
    assert b"".join(parts) == b"x" * 64 * (4000 + turns)


def test_paused_body_stays_paused_in_the_next_loop_iteration():
    rig = Rig()
    rig.conn.receive(b"POST /stream HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n")
    rig.handler.request.pause_body()
    rig.conn.stats.late = True
    rig.conn.receive(b"1\r\na\r\n")
    assert rig.handler.chunks == []
    rig.conn.stats.late = False
    rig.conn.take_output()
    assert rig.handler.chunks == [b"a"]
    assert rig.conn.reading_paused
    rig.handler.request.resume_body()
    assert not rig.conn.reading_paused
