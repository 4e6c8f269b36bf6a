"""Tests for how the peer HTTP client sends requests, parses responses, and handles timeouts and malformed input."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.peer.exchange import Exchange, Field, Reply, Source, WholeReply, request_of


class Clock:
    now = 1

    def __call__(self) -> int:
        return self.now


class RecordingReply(Reply):
    def __init__(self) -> None:
        self.status = 0
        self.headers: list[Field] = []
        self.body = b""
        self.ends: list[str] = []

    def on_head(self, status: int, headers: list[Field]) -> None:
        self.status = status
        self.headers = headers

    def on_body(self, data: bytes) -> None:
        self.body += data

    def on_end(self, error: str) -> None:
        self.ends.append(error)


class ListSource(Source):
    def __init__(self, pieces: list[bytes]) -> None:
        self.pieces = pieces
        self.closes = 0

    def next_piece(self) -> bytes:
        return self.pieces.pop(0) if self.pieces else b""

    def close(self) -> None:
        self.closes += 1


def exchange(source: Source | None = None) -> tuple[Exchange, RecordingReply, Clock]:
    clock, recorded = Clock(), RecordingReply()
    request = request_of(b"GET", "http://h:1", "/x", [(b"A", b"b")], None if source else b"")
    client = Exchange(clock, request, recorded, 5, source)
    client.wants_write = lambda _: None
    return client, recorded, clock


def test_request_line_and_headers_are_serialized() -> None:
    client, _, _ = exchange()
    assert client.take_output() == b"GET /x HTTP/1.1\r\nHost: h:1\r\nA: b\r\n\r\n"
    assert not client.has_output()
    assert request_of(b"POST", "http://h", "/", []).endswith(b"Content-Length: 0\r\n\r\n")


def test_streamed_request_body_is_sent_with_chunked_encoding() -> None:
    source = ListSource([b"one", b"three"])
    client, _, _ = exchange(source)
    sent = b""
    while client.has_output():
        sent += client.take_output()
    assert sent.endswith(b"Transfer-Encoding: chunked\r\n\r\n3\r\none\r\n5\r\nthree\r\n0\r\n\r\n")
    assert source.closes == 1


@pytest.mark.parametrize(
    ("data", "body"),
    [
        (b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello", b"hello"),
        (
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;x=y\r\nhe\r\n003\r\nllo\r\n0\r\nT: 1\r\n\r\n",
            b"hello",
        ),
        (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 204 No Content\r\nA: b\r\n\r\n", b""),
        (b"HTTP/1.1 200 OK\r\ncontent-length:0\r\n\r\n", b""),
    ],
)
def test_response_is_parsed_with_any_chunking(data: bytes, body: bytes) -> None:
    for size in (1, 2, 3, 7, len(data)):
        client, recorded, _ = exchange()
        for start in range(0, len(data), size):
            client.receive(data[start : start + size])
        assert (recorded.body, recorded.ends) == (body, [""])
        assert client.closed
        client.receive(b"more")
        client.lost()
        assert recorded.ends == [""]


def test_response_body_without_length_ends_at_eof() -> None:
    client, recorded, _ = exchange()
    client.receive(b"HTTP/1.0 200 OK\r\n\r\nhel")
    client.receive(b"lo")
    assert recorded.ends == []
    client.receive_eof()
    assert (recorded.body, recorded.ends) == (b"hello", [""])


@pytest.mark.parametrize(
    ("data", "error"),
    [
        (b"", "EOF"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhel", "unexpected EOF"),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhel", "unexpected EOF"),
        (b"SSH-2.0\r\n\r\n", "malformed HTTP response"),
        (b"HTTP/1.1 200 OK\r\nno colon\r\n\r\n", "malformed HTTP response"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: -5\r\n\r\n", "malformed content-length"),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", "malformed chunked encoding"),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nabc\r\n", "malformed chunked encoding"),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + b"1" * 3000, "malformed chunked encoding"),
        (b"x" * 70_000, "header is too long"),
    ],
)
def test_malformed_or_truncated_response_is_reported_once(data: bytes, error: str) -> None:
    source = ListSource([b"never"])
    client, recorded, _ = exchange(source)
    if data:
        client.receive(data)
    client.lost()
    assert recorded.ends == [error]
    assert source.closes == 1


def test_request_times_out_only_after_inactivity() -> None:
    client, recorded, clock = exchange()
    client.tick(1000)
    assert not client.closed, "the timeout must not start before the connection is established"
    client.take_output()
    clock.now = 5
    client.receive(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
    client.tick(10)
    assert not client.closed
    client.tick(11)
    assert recorded.ends == ["i/o timeout"]


def test_canceled_request_reports_no_result() -> None:
    source = ListSource([b"never"])
    client, recorded, _ = exchange(source)
    client.cancel()
    client.refused("no")
    assert (recorded.ends, source.closes, client.closed) == ([], 1, True)


def test_response_over_size_limit_is_an_error() -> None:
    got: list[tuple[int, bytes, str]] = []
    reply = WholeReply(4, lambda status, body, error: got.append((status, body, error)))
    client = Exchange(Clock(), b"", reply, 5)
    client.receive(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello")
    assert got == [(0, b"", "response is too long")]


@pytest.mark.tier("ci")
@settings(max_examples=200, deadline=None)
@given(st.binary(max_size=100), st.booleans())
def test_arbitrary_response_bytes_raise_no_exception(data: bytes, valid_head: bool) -> None:
    client, recorded, _ = exchange()
    client.receive((b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" if valid_head else b"HTTP/1.1 ") + data)
    client.lost()
    assert len(recorded.ends) == 1
