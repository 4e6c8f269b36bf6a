"""Tests that no client can take more than its share of event-loop time, or of the memory for unread responses."""

import gzip

import pytest

from quorate import errors
from quorate.sched.limits import Limits
from quorate.wire import frames
from quorate.wire.headers import encode_fields
from quorate.wire.pieces import Piece
from tests.support.wire import SECOND, Server, goaway_of, grpc_message, request_fields, split_frames


def block_of(path, **more):
    return encode_fields([(name.encode(), value.encode()) for name, value in request_fields(path, **more)])


def test_queued_request_is_dropped_when_its_stream_is_reset():
    limits = Limits()
    limits.max_queued_bytes = 1000
    limits.free_streams = 0
    server = Server(limits)
    server.conn.receive(frames.PREFACE + frames.settings_frame([(frames.SET_INITIAL_WINDOW_SIZE, 0)]))
    block = block_of("/test.Echo/Big")
    for stream in (1, 3, 5):
        server.conn.receive(frames.frame(frames.HEADERS, 4, stream, block))
        server.conn.receive(frames.frame(frames.DATA, 1, stream, grpc_message(b"1500")))
    assert server.method("Big").handled[0] == 1
    assert server.stats.unsent.used == 1505
    assert server.stats.requests.used > 0
    server.conn.receive(frames.rst_stream(3, frames.CANCEL))
    server.conn.receive(frames.rst_stream(1, frames.CANCEL))
    server.conn.take_output()
    assert server.method("Big").handled[0] == 2
    assert (server.stats.requests.used, server.method("Big").handled[1]) == (0, 1)
    server.conn.lost()
    assert server.stats.unsent.used == 0


def test_connection_yields_to_others_after_its_time_slice():
    server = Server()

    def slow(call, message):
        server.clock.now_ns += 15_000_000
        call.complete(message)

    server.router.unary("/test.Echo/Slow", slow)
    block = block_of("/test.Echo/Slow")
    server.conn.receive(frames.PREFACE + frames.settings_frame([]))
    for number in range(100):
        server.conn.receive(frames.frame(frames.HEADERS, 4, 2 * number + 1, block))
        server.conn.receive(frames.frame(frames.DATA, 1, 2 * number + 1, grpc_message(b"m")))
    method = server.method("Slow")
    assert method.handled[0] == 8
    turns = 0
    while server.conn.has_output():
        done = method.handled[0]
        server.conn.take_output()
        assert method.handled[0] - done <= 2
        turns += 1
    assert method.handled[0] == 100


def test_client_that_does_not_read_is_disconnected_when_response_memory_is_exhausted():
    limits = Limits()
    limits.reserve_bytes = 3000
    servers = [Server(limits) for _ in range(2)]
    servers[0].stats.unsent.limit = 10_000
    servers[1].conn.stats = servers[0].stats
    for server in servers:
        server.conn.receive(frames.PREFACE + frames.settings_frame([(frames.SET_INITIAL_WINDOW_SIZE, 0)]))
        block = block_of("/test.Echo/Big")
        server.conn.receive(frames.frame(frames.HEADERS, 4, 1, block))
    servers[0].conn.receive(frames.frame(frames.DATA, 1, 1, grpc_message(b"9000")))
    servers[1].conn.receive(frames.frame(frames.DATA, 1, 1, grpc_message(b"2000")))
    for second in range(13):
        for server in servers:
            server.clock.now_ns += SECOND
            server.conn.tick(server.clock.now_ns)
        assert servers[0].conn.closed == (second > 10)
    assert not servers[1].conn.closed, "a connection within its reserved memory must stay open"


def test_partly_read_responses_count_in_full_toward_the_memory_limit():
    limits = Limits()
    limits.reserve_bytes = 3000
    server = Server(limits)
    server.stats.unsent.limit = 10_000
    server.conn.receive(frames.PREFACE + frames.settings_frame([(frames.SET_INITIAL_WINDOW_SIZE, 904)]))
    for stream in range(1, 41, 2):
        server.conn.receive(frames.frame(frames.HEADERS, 4, stream, block_of("/test.Echo/Big")))
        server.conn.receive(frames.frame(frames.DATA, 1, stream, grpc_message(b"900")))
        server.conn.take_output()
    responses = server.conn.queued_bytes
    assert responses > 10
    assert server.conn.unread_bytes == server.stats.unsent.used == responses * 905
    for _ in range(13):
        server.clock.now_ns += SECOND
        server.conn.tick(server.clock.now_ns)
    assert server.conn.closed
    assert (server.conn.unread_bytes, server.stats.unsent.used) == (0, 0)


def test_canceled_streams_do_not_accumulate_while_send_window_is_zero():
    server = Server()
    server.conn.receive(frames.PREFACE + frames.settings_frame([]))
    server.conn.send_window = 0
    block = block_of("/test.Echo/Unary")
    for stream in range(1, 2001, 2):
        server.conn.receive(frames.frame(frames.HEADERS, 4, stream, block))
        server.conn.receive(frames.frame(frames.DATA, 1, stream, grpc_message(b"m")))
        if stream % 100 != 1:
            server.conn.receive(frames.rst_stream(stream, frames.CANCEL))
    assert len(server.conn.streams) == 20
    assert len(server.conn._ring) < 200
    server.conn.receive(frames.window_update(0, 1 << 20))
    while server.conn.has_output():
        server.conn.take_output()
    assert (len(server.conn.streams), server.conn._ring_empty, server.stats.unsent.used) == (0, 0, 0)


def test_response_is_sent_while_it_is_still_being_built():
    server = Server()
    calls = []
    server.router.unary("/test.Echo/Parts", lambda call, message: calls.append(call))
    server.conn.receive(frames.PREFACE + frames.settings_frame([(frames.SET_INITIAL_WINDOW_SIZE, 8)]))
    for stream in (1, 3):
        server.conn.receive(frames.frame(frames.HEADERS, 4, stream, block_of("/test.Echo/Parts")))
        server.conn.receive(frames.frame(frames.DATA, 1, stream, grpc_message(b"m")))
    server.conn.take_output()
    drained = []
    for call in calls:
        call.start_response(6)
        call.send_part(b"abcd")
        call.on_drain = lambda: drained.append(1)
        assert call.queued_bytes() == 1
    server.conn.receive(frames.window_update(1, 100))
    assert drained == [1]
    calls[0].send_part(b"ef")
    calls[0].end_response()
    calls[1].fail(errors.COMPACTED)
    output = server.conn.take_output()
    assert frames.frame(frames.DATA, 0, 1, b"d") + frames.frame(frames.DATA, 0, 1, b"ef") in output
    assert output.endswith(frames.rst_stream(3, frames.INTERNAL_ERROR)), "a partial response must be reset"
    method = server.method("Parts")
    assert (method.handled[0], method.handled[errors.COMPACTED.code]) == (1, 1)
    assert server.stats.unsent.used == 0


def test_queued_calls_are_served_whether_the_request_arrives_in_one_frame_or_two():
    limits = Limits()
    limits.slice_ns = -1
    server = Server(limits)
    server.conn.receive(frames.PREFACE + frames.settings_frame([]))
    message = grpc_message(b"m" * 300)
    for stream in range(1, 81, 2):
        server.conn.receive(frames.frame(frames.HEADERS, 4, stream, block_of("/test.Echo/Unary")))
        if stream % 4 == 1:
            server.conn.receive(frames.frame(frames.DATA, 1, stream, message))
        else:
            server.conn.receive(frames.frame(frames.DATA, 0, stream, message[:100]))
            server.conn.receive(frames.frame(frames.DATA, 1, stream, message[100:]))
    while server.conn.has_output():
        server.conn.take_output()
    assert server.method("Unary").handled[0] == 40
    assert server.stats.requests.used == 0


def test_incoming_frames_are_processed_in_time_slices():
    """If the handler of a stream's messages is slow, parsing continues in the next event-loop iteration."""
    server = Server()
    seen = []

    def slow(call):
        def on_message(message):
            server.clock.now_ns += 1_000_000
            seen.append(message)

        call.on_message = on_message

    server.router.stream("/test.Echo/Slow", "bidi_stream", slow)
    changes = []
    server.conn.reading_changed = lambda conn: changes.append(conn.reading_paused)
    server.conn.receive(frames.PREFACE + frames.settings_frame([]))
    server.conn.receive(frames.frame(frames.HEADERS, 4, 1, block_of("/test.Echo/Slow")))
    server.conn.take_output()
    sent = [b"%d" % number for number in range(200)]
    data = b"".join([frames.frame(frames.DATA, 0, 1, grpc_message(message)) for message in sent])
    server.conn.receive(data[:3000])
    assert changes == [True]
    server.conn.receive(data[3000:])
    turns = 0
    while server.conn.reading_paused:
        assert len(seen) <= 40 * (turns + 1)
        server.conn.take_output()
        turns += 1
    assert seen == sent
    assert changes == [True, False]
    assert turns > 4


def test_buffered_messages_are_served_in_time_slices():
    """Many messages can be buffered at once, for example when a service resumes a paused stream."""
    server = Server()
    seen = []

    def slow(call):
        def on_message(message):
            server.clock.now_ns += 1_000_000
            seen.append(message)

        call.on_message = on_message
        call.on_half_close = lambda: seen.append(b"end")

    server.router.stream("/test.Echo/Slow", "bidi_stream", slow)
    server.conn.receive(frames.PREFACE + frames.settings_frame([]))
    sent = [b"%d" % number for number in range(200)]
    together = b"".join(map(grpc_message, sent))
    for stream in (1, 3):
        server.conn.receive(frames.frame(frames.HEADERS, 4, stream, block_of("/test.Echo/Slow")))
    server.conn.take_output()
    server.conn.receive(frames.frame(frames.DATA, frames.FLAG_END_STREAM, 1, together))
    turns = 0
    while len(seen) < 201:
        assert len(seen) <= 20 * (turns + 1)
        server.conn.take_output()
        turns += 1
    assert seen == [*sent, b"end"]
    assert turns > 4
    assert server.stats.requests.used == 0
    server.conn.receive(frames.frame(frames.DATA, 0, 3, together))
    server.conn.lost()
    assert len(seen) < 250
    assert server.stats.requests.used == 0


@pytest.mark.parametrize("kind", ["unary", "server_stream"])
def test_large_requests_count_toward_memory_budget_until_their_calls_finish(kind):
    server = Server()
    server.stats.requests.limit = 3_500_000
    calls = []
    if kind == "unary":
        server.router.unary("/test.Echo/Wait", lambda call, message: calls.append(call))
    else:

        def serve(call):
            call.on_message = lambda message: calls.append(call)

        server.router.stream("/test.Echo/Wait", kind, serve)
    server.conn.receive(frames.PREFACE + frames.settings_frame([]))
    head = block_of("/test.Echo/Wait", grpc_encoding="gzip")
    packed = gzip.compress(bytes(1_000_000))

    def send_request(stream):
        server.conn.receive(frames.frame(frames.HEADERS, 4, stream, head))
        server.conn.receive(frames.frame(frames.DATA, 1, stream, b"\1" + len(packed).to_bytes(4, "big") + packed))
        return server.conn.take_output() + server.conn.take_output()

    for stream in (1, 3, 5):
        send_request(stream)
    assert (len(calls), server.stats.requests.used) == (3, 3_000_000)
    assert b'memory budget "requests"' in send_request(7)
    assert (len(calls), server.stats.requests.used) == (3, 3_000_000)
    calls[0].complete(b"answer")
    server.conn.receive(frames.rst_stream(3, frames.CANCEL))
    server.conn.take_output()
    assert server.stats.requests.used == 1_000_000
    send_request(9)
    assert (len(calls), server.stats.requests.used) == (4, 2_000_000)
    server.conn.lost()
    assert server.stats.requests.used == 0


@pytest.mark.tier("ci")
def test_window_size_changes_hit_the_flood_limit_sooner_with_many_open_streams():
    server = Server()
    server.conn.receive(frames.PREFACE + frames.settings_frame([]))
    block = block_of("/test.Echo/Bidi")
    for stream in range(1, 20_000, 2):
        server.conn.receive(frames.frame(frames.HEADERS, 4, stream, block))
    for number in range(1500):
        server.conn.receive(frames.settings_frame([(frames.SET_INITIAL_WINDOW_SIZE, 65535 + number % 2)]))
        server.conn.take_output()
        if server.conn.closed:
            break
    assert 20 < number < 100


def test_very_slow_reader_is_disconnected_when_response_memory_is_exhausted():
    limits = Limits()
    limits.reserve_bytes = 10_000
    trickling, reading = Server(limits), Server(limits)
    reading.conn.stats = trickling.conn.stats
    trickling.stats.unsent.limit = 1_000_000
    for server in (trickling, reading):
        server.conn.receive(frames.PREFACE + frames.settings_frame([(frames.SET_INITIAL_WINDOW_SIZE, 0)]))
        # Leave the connection idle for 20 s. The server must not count idle time as time spent reading slowly.
        for _ in range(20):
            server.clock.now_ns += SECOND
            server.conn.tick(server.clock.now_ns)
    for server in (trickling, reading):
        server.conn.receive(frames.frame(frames.HEADERS, 4, 1, block_of("/test.Echo/Big")))
        server.conn.receive(frames.frame(frames.DATA, 1, 1, grpc_message(b"900000")))
    for _ in range(15):
        for server, taken in ((trickling, 1), (reading, 20_000)):
            server.conn.receive(frames.window_update(1, taken) + frames.window_update(0, taken))
            server.conn.take_output()
            server.clock.now_ns += SECOND
            server.conn.tick(server.clock.now_ns)
    assert trickling.conn.closed
    assert not reading.conn.closed


def test_payload_shared_by_connections_is_counted_once_until_all_have_sent_it():
    # Each server has its own memory budget, as if the connections belonged to separate listeners.
    servers = [Server() for _ in range(3)]
    calls = []
    for server in servers:
        server.conn.receive(frames.PREFACE + frames.settings_frame([]))
        server.conn.receive(frames.frame(frames.HEADERS, 4, 1, block_of("/test.Echo/Bidi")))
        calls += server.service.calls
    rest = Piece(bytes(100_000))
    for call in calls:
        call.send_pieces(b"head", [rest])
    assert [call.queued_bytes() > 30_000 for call in calls] == [True] * 3
    servers[0].conn.lost()
    for server in servers[1:]:
        assert [one.stats.unsent.used for one in servers] == [100_000, 0, 0]
        output = server.conn.take_output()
        server.conn.receive(frames.window_update(0, 100_000) + frames.window_update(1, 100_000))
        output += server.conn.take_output()
        message = b"".join(payload for kind, _, _, payload in split_frames(output) if kind == frames.DATA)
        assert message == grpc_message(b"head" + rest.data)
    assert [one.stats.unsent.used for one in servers] == [0, 0, 0]


def open_streams(server, count, window=0):
    """Open and return `count` streaming calls, each with a flow-control window of `window` bytes for responses."""
    server.conn.receive(frames.PREFACE + frames.settings_frame([(frames.SET_INITIAL_WINDOW_SIZE, window)]))
    server.conn.receive(frames.window_update(0, 1 << 30))
    for stream in range(1, 2 * count, 2):
        server.conn.receive(frames.frame(frames.HEADERS, 4, stream, block_of("/test.Echo/Bidi")))
    return server.service.calls[:]


def is_served(server, stream=1001):
    """Make a unary call, and return whether the service handled it."""
    before = server.method("Unary").handled[0]
    server.conn.receive(frames.frame(frames.HEADERS, 4, stream, block_of("/test.Echo/Unary")))
    server.conn.receive(frames.frame(frames.DATA, 1, stream, grpc_message(b"m")))
    server.conn.take_output()
    return server.method("Unary").handled[0] > before


def test_exhausted_memory_budget_delays_only_the_connections_that_use_it():
    hog, other = Server(), Server()
    other.conn.stats = hog.stats
    hog.stats.unsent.limit = 10_000
    held = open_streams(hog, 4)
    for call in held[:3]:
        call.send(bytes(100_000))
    assert [call.backpressured() for call in held] == [True] * 4
    assert is_served(hog), "the backlog of streaming calls does not delay unary ones"
    (call,) = open_streams(other, 1)
    call.send(bytes(100))
    assert not call.backpressured()
    assert is_served(other)
    for _ in range(12):
        for server in (hog, other):
            server.clock.now_ns += SECOND
            server.conn.tick(server.clock.now_ns)
    assert (hog.conn.closed, other.conn.closed, hog.stats.unsent.rejections) == (True, False, 1)
    assert b'memory budget "unsent_responses"' in goaway_of(hog.conn.take_output())[1]


@pytest.mark.parametrize(
    ("stalled", "window", "exhausted"), [(1, 0, False), (1, 0, True), (2, 10, True), (100, 10, False)]
)
def test_the_backlog_of_a_stream_does_not_stop_other_calls_of_its_connection(stalled, window, exhausted):
    server = Server()
    server.limits.max_queued_bytes = 1000
    if exhausted:
        server.stats.unsent.limit = 1000
    *calls, idle = open_streams(server, stalled + 1, window)
    for call in calls:
        call.send(bytes(20_000))
    assert calls[0].backpressured()
    assert not idle.backpressured()
    assert is_served(server)


def test_stalled_stream_is_detected_although_client_reads_another_stream():
    server = Server()
    server.stats.unsent.limit = 1_000_000
    stalled, live = open_streams(server, 2)
    stalled.send(bytes(2_000_000))
    for _ in range(12):
        live.send(bytes(100_000))
        server.conn.receive(frames.window_update(3, 100_005))
        server.conn.take_output()
        server.clock.now_ns += SECOND
        server.conn.tick(server.clock.now_ns)
    assert 'memory budget "unsent_responses"' in server.conn.close_text


def test_a_backpressured_stream_still_delivers_its_requests():
    server = Server()
    server.limits.max_queued_bytes = 1000
    server.limits.slice_ns = -1
    (call,) = open_streams(server, 1)
    call.send(bytes(20_000))
    seen = []
    call.on_message = seen.append
    server.conn.receive(frames.frame(frames.DATA, 0, 1, grpc_message(b"m") * 100))
    for _ in range(100):
        server.conn.take_output()
    assert len(seen) == 100


def test_the_window_updates_and_pings_of_a_go_client_are_not_a_flood():
    """A grpc-go client sends two window updates and a ping for each 10 kB message, which the server must tolerate."""
    server = Server()
    (call,) = open_streams(server, 1, 65535)
    for _ in range(10_000):
        call.send(bytes(10_000))
        server.conn.take_output()
        updates = frames.window_update(0, 10_005) + frames.window_update(1, 10_005)
        server.conn.receive(updates + frames.PING_HEAD + bytes(8))
    assert not server.conn.closed
