"""Protocol violations and abuse by a client get the error code from RFC 9113, and use bounded memory.

The table follows RFC 9113 (as h2spec does) and the attacks listed for HTTP/2 servers: rapid reset (CVE-2023-44487),
CONTINUATION flood (CVE-2023-45288), HPACK bomb, control frame floods, flow-control abuse and incomplete messages.
"""

import gzip

import pytest

from quorate import errors
from quorate.sched.limits import Limits
from quorate.wire import frames
from quorate.wire.frames import (
    CONTINUATION,
    DATA,
    FLAG_END_HEADERS,
    GOAWAY,
    HEADERS,
    PING,
    PRIORITY,
    PUSH_PROMISE,
    RST_STREAM,
    SETTINGS,
    WINDOW_UPDATE,
    frame,
)
from quorate.wire.headers import encode_fields, encode_integer
from tests.support.wire import (
    HELLO,
    SECOND,
    Server,
    data,
    fields,
    goaway_of,
    grpc_message,
    headers,
    resets_of,
    split_frames,
)


def call(stream: int, path: bytes = b"/test.Echo/Unary") -> bytes:
    return headers(stream, path) + data(stream, b"")


def connected_server(limits: Limits | None = None) -> Server:
    server = Server(limits)
    server.conn.receive(HELLO)
    server.conn.take_output()
    return server


def u32(value: int) -> bytes:
    return value.to_bytes(4, "big")


OPEN = headers(1)
CONNECTION_ERRORS = {
    "bad preface": (b"PRI * HTTP/2.0\r\n\r\nXX", frames.PROTOCOL_ERROR),
    "HTTP/1 instead": (b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", frames.PROTOCOL_ERROR),
    "no SETTINGS first": (frames.PREFACE + headers(1), frames.PROTOCOL_ERROR),
    "SETTINGS ack first": (frames.PREFACE + frames.SETTINGS_ACK, frames.PROTOCOL_ERROR),
    "frame too large": (HELLO + OPEN + frame(DATA, 0, 1, b"x" * 16385), frames.FRAME_SIZE_ERROR),
    "HEADERS on stream 0": (HELLO + headers(0), frames.PROTOCOL_ERROR),
    "HEADERS on an even stream": (HELLO + headers(2), frames.PROTOCOL_ERROR),
    "HEADERS on a skipped stream": (HELLO + headers(5) + headers(3), frames.PROTOCOL_ERROR),
    "HEADERS on a finished stream": (HELLO + call(1) + call(1), frames.STREAM_CLOSED),
    "DATA on stream 0": (HELLO + data(0, b""), frames.PROTOCOL_ERROR),
    "DATA on an idle stream": (HELLO + data(1, b""), frames.PROTOCOL_ERROR),
    "padding longer than DATA": (HELLO + OPEN + frame(DATA, 8, 1, b"\x05abc"), frames.PROTOCOL_ERROR),
    "padded DATA without padding": (HELLO + OPEN + frame(DATA, 8, 1, b""), frames.PROTOCOL_ERROR),
    "padding longer than HEADERS": (HELLO + frame(HEADERS, 0xC, 1, b"\x05abc"), frames.PROTOCOL_ERROR),
    "padded HEADERS without padding": (HELLO + frame(HEADERS, 0xC, 1, b""), frames.FRAME_SIZE_ERROR),
    "HEADERS that depend on themselves": (HELLO + frame(HEADERS, 0x24, 1, u32(1) + b"\0"), frames.PROTOCOL_ERROR),
    "HEADERS with half a priority": (HELLO + frame(HEADERS, 0x24, 1, b"\0\0"), frames.PROTOCOL_ERROR),
    "bad header block": (HELLO + frame(HEADERS, 4, 1, b"\x80"), frames.COMPRESSION_ERROR),
    "CONTINUATION alone": (HELLO + frame(CONTINUATION, 4, 1, b""), frames.PROTOCOL_ERROR),
    "CONTINUATION of another": (HELLO + frame(HEADERS, 0, 1, b"") + frame(CONTINUATION, 4, 3, b""), 1),
    "block interrupted": (HELLO + frame(HEADERS, 0, 1, b"") + frame(PING, 0, 0, bytes(8)), frames.PROTOCOL_ERROR),
    "block interrupted by an unknown frame": (HELLO + frame(HEADERS, 0, 1, b"") + frame(99, 0, 0, b""), 1),
    "RST_STREAM on stream 0": (HELLO + frame(RST_STREAM, 0, 0, u32(8)), frames.PROTOCOL_ERROR),
    "RST_STREAM on an idle stream": (HELLO + frame(RST_STREAM, 0, 1, u32(8)), frames.PROTOCOL_ERROR),
    "RST_STREAM of 3 bytes": (HELLO + OPEN + frame(RST_STREAM, 0, 1, b"123"), frames.FRAME_SIZE_ERROR),
    "PRIORITY on stream 0": (HELLO + frame(PRIORITY, 0, 0, bytes(5)), frames.PROTOCOL_ERROR),
    "PUSH_PROMISE": (HELLO + frame(PUSH_PROMISE, 4, 1, u32(2)), frames.PROTOCOL_ERROR),
    "PING on a stream": (HELLO + frame(PING, 0, 1, bytes(8)), frames.PROTOCOL_ERROR),
    "PING of 7 bytes": (HELLO + frame(PING, 0, 0, bytes(7)), frames.FRAME_SIZE_ERROR),
    "GOAWAY on a stream": (HELLO + frame(GOAWAY, 0, 1, bytes(8)), frames.PROTOCOL_ERROR),
    "GOAWAY of 7 bytes": (HELLO + frame(GOAWAY, 0, 0, bytes(7)), frames.FRAME_SIZE_ERROR),
    "SETTINGS on a stream": (HELLO + frame(SETTINGS, 0, 1, b""), frames.PROTOCOL_ERROR),
    "SETTINGS of 5 bytes": (HELLO + frame(SETTINGS, 0, 0, bytes(5)), frames.FRAME_SIZE_ERROR),
    "SETTINGS ack with a payload": (HELLO + frame(SETTINGS, 1, 0, bytes(6)), frames.FRAME_SIZE_ERROR),
    "push 2": (HELLO + frames.settings_frame([(2, 2)]), frames.PROTOCOL_ERROR),
    "window setting too large": (HELLO + frames.settings_frame([(4, 1 << 31)]), frames.FLOW_CONTROL_ERROR),
    "frame setting too small": (HELLO + frames.settings_frame([(5, 16383)]), frames.PROTOCOL_ERROR),
    "frame setting too large": (HELLO + frames.settings_frame([(5, 1 << 24)]), frames.PROTOCOL_ERROR),
    "65 settings": (HELLO + frames.settings_frame([(99, 1)] * 65), frames.ENHANCE_YOUR_CALM),
    "connection window of 0": (HELLO + frames.window_update(0, 0), frames.PROTOCOL_ERROR),
    "connection window overflow": (HELLO + frames.window_update(0, 2**31 - 1), frames.FLOW_CONTROL_ERROR),
    "WINDOW_UPDATE on an idle stream": (HELLO + frames.window_update(1, 1), frames.PROTOCOL_ERROR),
    "WINDOW_UPDATE of 3 bytes": (HELLO + frame(WINDOW_UPDATE, 0, 0, b"123"), frames.FRAME_SIZE_ERROR),
    "stream window overflow by settings": (
        HELLO + OPEN + frames.window_update(1, 2**31 - 65536) + frames.settings_frame([(4, 65536)]),
        frames.FLOW_CONTROL_ERROR,
    ),
}


@pytest.mark.parametrize("name", CONNECTION_ERRORS)
def test_connection_level_violation_gets_goaway(name):
    attack, code = CONNECTION_ERRORS[name]
    server = Server()
    server.conn.receive(attack)
    assert server.conn.closed
    assert goaway_of(server.conn.take_output())[0] == code
    server.conn.receive(call(9))
    assert server.conn.take_output() == b""


def block(*pairs: tuple[bytes, bytes]) -> bytes:
    return frame(HEADERS, 5, 1, encode_fields(list(pairs)))


VALID_FIELDS = fields()
STREAM_ERRORS = {
    "DATA after END_STREAM": (call(1, b"/test.Echo/Hang") + data(1, b""), frames.STREAM_CLOSED),
    "HEADERS after END_STREAM": (call(1, b"/test.Echo/Hang") + headers(1), frames.STREAM_CLOSED),
    "second HEADERS without END_STREAM": (OPEN + headers(1), frames.PROTOCOL_ERROR),
    "trailers with pseudo-fields": (OPEN + headers(1, end=True), frames.PROTOCOL_ERROR),
    "stream window of 0": (OPEN + frames.window_update(1, 0), frames.PROTOCOL_ERROR),
    "stream window overflow": (OPEN + frames.window_update(1, 2**31 - 1), frames.FLOW_CONTROL_ERROR),
    "PRIORITY of 4 bytes": (OPEN + frame(PRIORITY, 0, 1, bytes(4)), frames.FRAME_SIZE_ERROR),
    "PRIORITY on itself": (OPEN + frame(PRIORITY, 0, 1, u32(1) + b"\0"), frames.PROTOCOL_ERROR),
    "no :path": (block(*[f for f in VALID_FIELDS if f[0] != b":path"]), frames.PROTOCOL_ERROR),
    "empty :path": (block(*[(k, b"" if k == b":path" else v) for k, v in VALID_FIELDS]), frames.PROTOCOL_ERROR),
    "no :method": (block(*VALID_FIELDS[1:]), frames.PROTOCOL_ERROR),
    "no :scheme": (block(VALID_FIELDS[0], *VALID_FIELDS[2:]), frames.PROTOCOL_ERROR),
    "two :path": (block((b":path", b"/a"), *VALID_FIELDS), frames.PROTOCOL_ERROR),
    "unknown pseudo-field": (block((b":secret", b"a"), *VALID_FIELDS), frames.PROTOCOL_ERROR),
    ":status in a request": (block((b":status", b"200"), *VALID_FIELDS), frames.PROTOCOL_ERROR),
    "pseudo-field after a regular field": (block(*VALID_FIELDS, (b":authority", b"x")), frames.PROTOCOL_ERROR),
    "upper-case name": (block(*VALID_FIELDS, (b"X-A", b"b")), frames.PROTOCOL_ERROR),
    "space in a name": (block(*VALID_FIELDS, (b"x a", b"b")), frames.PROTOCOL_ERROR),
    "newline in a value": (block(*VALID_FIELDS, (b"x-a", b"b\nc")), frames.PROTOCOL_ERROR),
    "connection": (block(*VALID_FIELDS, (b"connection", b"close")), frames.PROTOCOL_ERROR),
    "transfer-encoding": (block(*VALID_FIELDS, (b"transfer-encoding", b"chunked")), frames.PROTOCOL_ERROR),
    "te: gzip": (block(*VALID_FIELDS[:-1], (b"te", b"gzip")), frames.PROTOCOL_ERROR),
    "content-length too large": (block(*VALID_FIELDS, (b"content-length", b"5")), frames.PROTOCOL_ERROR),
    "two content-lengths": (block(*VALID_FIELDS, (b"content-length", b"0"), (b"content-length", b"5")), 1),
    "content-length of letters": (block(*VALID_FIELDS, (b"content-length", b"five")), frames.PROTOCOL_ERROR),
}


@pytest.mark.parametrize("name", STREAM_ERRORS)
def test_stream_level_violation_resets_only_that_stream(name):
    attack, code = STREAM_ERRORS[name]
    server = connected_server()
    server.conn.receive(attack)
    assert not server.conn.closed
    assert resets_of(server.conn.take_output()) == {1: code}
    assert server.conn.streams == {}
    server.conn.receive(call(3))
    assert not server.conn.closed
    assert server.method("Unary").handled[0] == 1


def test_frames_on_a_stream_reset_by_the_server_are_ignored():
    server = connected_server()
    server.conn.receive(headers(1, b"/no.Such/Method"))
    assert resets_of(server.conn.take_output()) == {1: frames.NO_ERROR}
    server.conn.receive(data(1, b"x" * 100, end=False) + frames.window_update(1, 5) + frame(RST_STREAM, 0, 1, u32(8)))
    trailers = frame(HEADERS, 5, 1, encode_fields([(b"x-t", b"v")]))
    server.conn.receive(trailers + call(3))
    assert not server.conn.closed
    assert server.method("Unary").handled[0] == 1


def test_unknown_frames_settings_and_priorities_are_ignored():
    server = connected_server()
    server.conn.receive(frame(99, 0xFF, 0, b"x") + frames.settings_frame([(99, 7), (1, 0), (6, 1)]))
    server.conn.receive(frame(PRIORITY, 0, 77, u32(5) + b"\x10"))
    padded = frame(HEADERS, 0x2C, 1, b"\x03" + u32(0) + b"\0" + encode_fields(fields()) + b"pad")
    server.conn.receive(padded + frame(DATA, 9, 1, b"\x02" + grpc_message(b"hi") + b"pp"))
    assert grpc_message(b"hi") in server.conn.take_output()
    assert not server.conn.closed


def test_sending_more_data_than_the_window_allows_is_a_flow_control_error():
    limits = Limits(max_receive_bytes=1000)
    limits.stream_window = 65535
    limits.connection_window = 200_000
    server = connected_server(limits)
    server.conn.receive(headers(1, b"/test.Echo/Bidi"))
    server.conn.streams[1].paused = True
    for _ in range(5):
        server.conn.receive(frame(DATA, 0, 1, (grpc_message(b"x" * 11)) * 1000))
    assert resets_of(server.conn.take_output()) == {1: frames.FLOW_CONTROL_ERROR}
    limits.connection_window = 65535
    limits.max_frame_bytes = 100_000
    server = connected_server(limits)
    server.conn.receive(headers(1, b"/test.Echo/ClientStream") + frame(DATA, 0, 1, b"x" * 70_000))
    assert goaway_of(server.conn.take_output())[0] == frames.FLOW_CONTROL_ERROR


RESETS = {
    "by the client": lambda stream: frame(RST_STREAM, 0, stream, u32(8)),
    "provoked by a window update": lambda stream: frame(WINDOW_UPDATE, 0, stream, u32(0)),
    "provoked by a priority": lambda stream: frame(PRIORITY, 0, stream, u32(stream) + b"\0"),
    "provoked by data after the end": lambda stream: frame(DATA, 0, stream, b"x"),
}


@pytest.mark.tier("ci")
@pytest.mark.parametrize("how", RESETS)
@pytest.mark.parametrize("streams", [0, 1_000_000])
@pytest.mark.parametrize("keeps_a_stream", [False, True])
def test_rapid_reset_attack_pauses_reading_and_starts_no_further_call(how, streams, keeps_a_stream):
    server = connected_server(Limits(max_concurrent_streams=streams))
    conn, started = server.conn, server.method("Hang")
    conn.receive(headers(1, b"/test.Echo/Bidi") if keeps_a_stream else b"")
    flood = [call(stream, b"/test.Echo/Hang") + RESETS[how](stream) for stream in range(3, 22_002, 2)]
    output = b""
    for start in range(0, len(flood), 1000):
        conn.receive(b"".join(flood[start : start + 1000]))
        output += conn.take_output()
    assert (started.started, conn.reading_paused) == (10_001, True)
    assert goaway_of(output) == (frames.NO_ERROR, b"graceful_stop")
    server.wait(3)  # the attacker ignores that
    # A bad PRIORITY frame for a refused stream is a connection error.
    assert (started.started, conn.closed) == (10_001, not keeps_a_stream or how == "provoked by a priority")
    assert server.actions() == {("resets", "closed"): 1}


def test_resets_of_open_streams_keep_their_rate_after_the_drain():
    server = connected_server(Limits(max_concurrent_streams=1000))
    conn, ended = server.conn, server.service.ended
    for streams in (range(1, 2001, 2), range(2001, 4001, 2)):
        conn.receive(b"".join(call(each, b"/test.Echo/Hang") for each in streams))
        conn.receive(b"".join(RESETS["by the client"](each) for each in streams))
    for second in (1, 2, 3):
        server.wait(1)
        assert (len(ended), conn.reading_paused) == (1001 + 200 * second, True)
    assert server.actions() == {("resets", "closed"): 1, ("resets", "delayed"): 2}


def test_streams_outlive_a_drain_after_resets_but_not_a_stop():
    server = connected_server(Limits(max_concurrent_streams=10))
    conn, bidi = server.conn, b"/test.Echo/Bidi"
    conn.receive(headers(1, bidi))
    for stream in range(3, 2004, 2):
        conn.receive(call(stream, b"/test.Echo/Hang") + RESETS["by the client"](stream))
        conn.take_output()
    assert conn.draining

    def open_before_second_goaway(stream):
        conn.receive(headers(stream, bidi))
        server.clock.now_ns += SECOND // 10
        conn.tick(server.clock.now_ns)
        conn.take_output()
        assert conn.peer_last_id == stream

    open_before_second_goaway(2005)
    assert list(conn.streams) == [1, 2005]
    conn.drain()
    conn.end_streams()
    open_before_second_goaway(2007)
    assert (list(conn.streams), server.method("Bidi").handled[errors.UNAVAILABLE]) == ([], 3)


@pytest.mark.parametrize(("waited_ms", "pauses"), [(199, True), (200, False)])
def test_reset_is_charged_until_the_deadline_of_its_call(waited_ms, pauses):
    server = connected_server(Limits(max_concurrent_streams=2000))
    block = encode_fields(fields(b"/test.Echo/Hang", (b"grpc-timeout", b"200m")))
    for first in (1, 4001):
        streams = range(first, first + 4000, 2)
        server.conn.receive(b"".join(frame(HEADERS, FLAG_END_HEADERS, each, block) for each in streams))
        server.clock.now_ns += waited_ms * SECOND // 1000
        server.conn.receive(b"".join(frame(RST_STREAM, 0, each, u32(8)) for each in streams))
    assert server.conn.reading_paused == pauses


def test_reading_pauses_if_the_last_frame_of_a_read_empties_the_bucket_of_resets():
    server = connected_server(Limits(max_concurrent_streams=10))
    for stream in range(1, 2002, 2):
        assert not server.conn.reading_paused
        server.conn.receive(call(stream, b"/test.Echo/Hang") + frame(RST_STREAM, 0, stream, u32(8)))
        server.conn.take_output()
    assert server.conn.reading_paused
    server.wait(1)
    assert not server.conn.reading_paused


def test_stream_resets_at_a_moderate_rate_are_allowed():
    server = connected_server()
    for number in range(3000):
        server.clock.now_ns += SECOND // 150
        server.conn.receive(call(2 * number + 1, b"/test.Echo/Hang") + frame(RST_STREAM, 0, 2 * number + 1, u32(8)))
        server.conn.take_output()
    assert not server.conn.closed


def test_too_many_or_too_large_continuation_frames_close_the_connection():
    server = connected_server()
    server.conn.receive(frame(HEADERS, 0, 1, b""))
    for _ in range(1000):
        server.conn.receive(frame(CONTINUATION, 0, 1, b""))
    assert goaway_of(server.conn.take_output())[0] == frames.ENHANCE_YOUR_CALM
    server = connected_server()
    server.conn.receive(frame(HEADERS, 0, 1, b""))
    for _ in range(70):
        server.conn.receive(frame(CONTINUATION, 0, 1, b"\x82" * 16000))
    assert goaway_of(server.conn.take_output())[0] == frames.ENHANCE_YOUR_CALM
    assert server.conn._block is None
    assert server.stats.requests.used == 0


def test_large_header_block_in_continuation_frames_is_accepted():
    server = connected_server()
    blob = encode_fields(fields(b"/test.Echo/Meta", (b"x-big", b"v" * 40_000)))
    server.conn.receive(frame(HEADERS, 0, 1, blob[:10_000]))
    server.conn.receive(frame(CONTINUATION, 0, 1, blob[10_000:26_000]))
    server.conn.receive(frame(CONTINUATION, FLAG_END_HEADERS, 1, blob[26_000:]) + data(1, b"x-big"))
    assert server.method("Meta").handled[0] == 1
    assert len(server.conn._heads) == 0  # the header block is too large to be cached


def test_hpack_bomb_closes_the_connection():
    server = connected_server()
    bomb = b"\x40\x01a" + encode_integer(4000, 0x7F, 0) + b"z" * 4000 + b"\xbe" * 12_000
    server.conn.receive(frame(HEADERS, FLAG_END_HEADERS, 1, bomb))
    assert goaway_of(server.conn.take_output()) == (frames.ENHANCE_YOUR_CALM, b"header list too large")


FLOODS = {
    "PING": frame(PING, 0, 0, bytes(8)),
    "PING ack": frame(PING, 1, 0, bytes(8)),
    "SETTINGS": frames.settings_frame([]),
    "SETTINGS ack": frames.SETTINGS_ACK,
    "PRIORITY": frame(PRIORITY, 0, 3, bytes(5)),
    "WINDOW_UPDATE": frames.window_update(0, 1),
    "stream WINDOW_UPDATE": frames.window_update(1, 1),
    "RST_STREAM": frame(RST_STREAM, 0, 3, u32(8)),
    "empty DATA": frame(DATA, 0, 1, b""),
    "padding only": frame(DATA, 8, 1, b"\x02aa"),
    "DATA on a reset stream": frame(DATA, 0, 3, b"x"),
    "unknown frame": frame(99, 0, 0, b""),
    "GOAWAY": frame(GOAWAY, 0, 0, bytes(8)),
    "malformed requests": None,
}


@pytest.mark.parametrize("name", FLOODS)
def test_flood_of_control_or_empty_frames_closes_the_connection(name):
    server = connected_server()
    server.conn.receive(headers(1, b"/test.Echo/Bidi") + headers(3) + frame(RST_STREAM, 0, 3, u32(8)))
    server.conn.take_output()
    peak_bytes = 0
    for number in range(20_000):
        piece = FLOODS[name] or frame(HEADERS, 5, 5 + 2 * number, b"\x82")
        server.conn.receive(piece)
        peak_bytes = max(peak_bytes, server.conn.out_bytes)
        if number % 10 == 0 and not server.conn.closed:
            server.conn.take_output()
        if server.conn.closed:
            break
    assert server.conn.closed
    assert number <= server.limits.control_burst + 10
    assert goaway_of(server.conn.take_output())[0] == frames.ENHANCE_YOUR_CALM
    assert peak_bytes < 100_000


def test_connection_is_closed_when_client_never_reads_ping_acks():
    limits = Limits()
    limits.control_burst = 10**9
    server = connected_server(limits)
    server.limits.max_ping_strikes = 10**9
    for _ in range(100_000):
        server.conn.receive(FLOODS["PING"])
        if server.conn.closed:
            break
    assert goaway_of(server.conn.take_output())[0] == frames.ENHANCE_YOUR_CALM
    assert server.conn.out_bytes == 0


def test_window_updates_for_received_data_are_not_a_flood():
    server = connected_server()
    server.conn.receive(headers(1, b"/test.Echo/Bidi") + frames.window_update(0, 1 << 30))
    server.conn.receive(frames.window_update(1, 1 << 30))
    for _ in range(12_000):
        server.conn.receive(data(1, b"x", end=False) + frames.window_update(1, 6) + frames.window_update(0, 6))
        server.conn.take_output()
    assert not server.conn.closed


def test_streams_beyond_max_concurrent_streams_are_refused():
    server = connected_server(Limits(max_concurrent_streams=50))
    for number in range(100):
        server.conn.receive(headers(2 * number + 1, b"/test.Echo/Bidi"))
    assert len(server.conn.streams) == 50
    refused = resets_of(server.conn.take_output())
    assert set(refused.values()) == {frames.REFUSED_STREAM}
    assert len(refused) == 50


def test_incomplete_messages_share_a_memory_budget():
    limits = Limits(max_receive_bytes=100_000)
    limits.reserve_bytes = 0
    server = connected_server(limits)
    server.stats.requests.limit = 1_000_000
    half = b"\0" + u32(100_000) + b"x" * 16_000
    for number in range(100):
        stream = 2 * number + 1
        server.conn.receive(headers(stream) + frame(DATA, 0, stream, half))
        assert server.conn.held_bytes <= 1_000_000
    out = server.conn.take_output()
    assert len(server.conn.streams) == 1_000_000 // len(half)
    assert b'memory budget "requests"' in out
    server.conn.lost()
    assert server.conn.held_bytes == 0


def test_gzip_bomb_is_rejected():
    server = connected_server()
    bomb = gzip.compress(b"\0" * (50 << 20))
    head = frame(HEADERS, 4, 1, encode_fields(fields(b"/test.Echo/Unary", (b"grpc-encoding", b"gzip"))))
    body = b"\1" + u32(len(bomb)) + bomb
    server.conn.receive(head)
    for at in range(0, len(body), 16000):
        server.conn.receive(frame(DATA, 0, 1, body[at : at + 16000]))
    assert b"larger than max 2097152" in server.conn.take_output()


def test_requests_are_paused_while_client_reads_no_responses():
    limits = Limits()
    limits.output_high_bytes = 100_000
    limits.max_queued_bytes = 500_000
    server = connected_server(limits)
    server.conn.receive(frames.window_update(0, 1 << 30) + frames.settings_frame([(4, 1 << 30)]))
    server.conn.take_output()
    for number in range(200):
        stream = 2 * number + 1
        server.conn.receive(headers(stream, b"/test.Echo/Big") + data(stream, b"50000"))
    assert server.method("Big").sent < 20
    assert server.conn.backlog() < 800_000
    for _ in range(300):
        server.conn.take_output()
    assert server.method("Big").sent == 200
    assert server.conn.backlog() == 0


def test_incomplete_preface_or_frame_times_out():
    server = Server()
    server.conn.receive(frames.PREFACE[:10])
    server.clock.now_ns += 119 * SECOND
    server.conn.tick(server.clock.now_ns)
    assert not server.conn.closed
    server.clock.now_ns += 2 * SECOND
    server.conn.tick(server.clock.now_ns)
    assert server.conn.closed
    for unfinished in (headers(1)[:20], frame(HEADERS, 0, 1, b"\x83")):
        server = connected_server()
        server.conn.receive(unfinished)
        for _ in range(70):
            server.clock.now_ns += SECOND
            server.conn.tick(server.clock.now_ns)
        assert server.conn.close_text == "unfinished frame"


def test_header_block_cache_is_bounded():
    server = connected_server()
    for number in range(2000):
        block = encode_fields(fields(b"/test.Echo/Unary", (b"x-n", b"%d" % number)))
        server.conn.receive(frame(HEADERS, 4, 2 * number + 1, block) + data(2 * number + 1, b""))
        server.conn.take_output()
    assert len(server.conn._heads) <= 256
    assert server.method("Unary").handled[0] == 2000


def test_server_remembers_a_limited_number_of_reset_and_skipped_stream_ids():
    limits = Limits()
    limits.control_burst = 10**9
    server = connected_server(limits)
    for number in range(3000):
        server.conn.receive(headers(4 * number + 1, b"/no.Such/Method"))
        server.conn.take_output()
    assert len(server.conn._reset_ids) <= 1024
    assert len(server.conn._gaps) <= 64
    assert split_frames(server.conn.take_output()) == []
