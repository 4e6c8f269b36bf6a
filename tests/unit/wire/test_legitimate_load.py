"""Heavy but legitimate client behavior may fail individual calls, but never closes the connection."""

from functools import lru_cache

import pytest

from quorate.sched.limits import Limits
from quorate.wire import frames
from quorate.wire.frames import FLAG_END_HEADERS, FLAG_END_STREAM
from quorate.wire.headers import encode_fields
from tests.support.wire import Server, grpc_message, request_fields, resets_of, split_frames


def connected_server(limits: Limits | None = None) -> Server:
    server = Server(limits)
    server.conn.receive(frames.PREFACE + frames.settings_frame([]))
    server.conn.take_output()
    return server


@lru_cache(maxsize=1)
def header_block(path: str, **more: str) -> bytes:
    return encode_fields([(name.encode(), value.encode()) for name, value in request_fields(path, **more)])


def request_headers(stream: int, path: str, **more: str) -> bytes:
    return frames.header_frames(0, stream, header_block(path, **more))


def call(stream: int, path: str, message: bytes = b"") -> bytes:
    return request_headers(stream, path) + frames.frame(frames.DATA, FLAG_END_STREAM, stream, grpc_message(message))


def test_window_updates_for_many_pending_calls_are_not_a_flood():
    """Clients based on gRPC's C core send two WINDOW_UPDATE frames per call before they get any response."""
    server = connected_server()
    for stream in range(1, 18_000, 2):
        server.conn.receive(call(stream, "/test.Echo/Hang"))
        server.conn.receive(frames.window_update(0, 5) + frames.window_update(stream, 5))
    assert not server.conn.closed
    assert len(server.conn.streams) == 9000


@pytest.mark.tier("ci")
def test_canceling_all_calls_at_once_keeps_the_connection_open():
    for path, message in (("/test.Echo/Hang", b""), ("/test.Echo/Bidi", b"m")):
        server = connected_server()
        last = 2 * server.limits.max_concurrent_streams
        for stream in range(1, last, 2):
            server.conn.receive(
                request_headers(stream, path) + frames.frame(frames.DATA, 0, stream, grpc_message(message))
            )
            server.conn.take_output()
        for stream in range(1, last, 2):
            server.conn.receive(frames.rst_stream(stream, frames.CANCEL))
        assert not server.conn.closed
        assert server.conn.streams == {}


@pytest.mark.tier("ci")
def test_any_number_of_streams_can_be_canceled_after_a_response():
    server = connected_server()
    for stream in range(1, 60_000, 2):
        server.conn.receive(request_headers(stream, "/test.Echo/Bidi"))
        server.conn.receive(frames.frame(frames.DATA, 0, stream, grpc_message(b"m")))
        server.conn.receive(frames.rst_stream(stream, frames.CANCEL))
        server.conn.take_output()
    assert not server.conn.closed


def test_connection_stays_open_when_data_arrives_for_rejected_requests():
    """After rejecting a call, the server must tolerate the request data that the client has already sent.

    That data can be as large as one flow-control window for each call.
    """
    server = connected_server()
    size = 4 << 20
    for stream in range(1, 200, 2):
        server.conn.receive(request_headers(stream, "/test.Echo/Unary"))
        server.conn.receive(frames.frame(frames.DATA, 0, stream, b"\0" + size.to_bytes(4, "big")))
    assert server.method("Unary").started == 0
    assert server.conn.streams == {}
    for _ in range(size // 16384):
        for stream in range(1, 200, 2):
            server.conn.receive(frames.frame(frames.DATA, 0, stream, bytes(16384)))
        server.conn.take_output()
    assert not server.conn.closed


def test_oversized_metadata_fails_only_its_own_call():
    server = connected_server()
    server.conn.receive(call(1, "/test.Echo/Bidi"))
    for number, size in enumerate((70_000, 200_000, 1_000_000)):
        stream = 3 + 2 * number
        block = request_headers(stream, "/test.Echo/Unary", x_big="v" * size)
        server.conn.receive(block + frames.frame(frames.DATA, FLAG_END_STREAM, stream, grpc_message(b"")))
        response = [payload for kind, _, where, payload in split_frames(server.conn.take_output()) if where == stream]
        assert b"received metadata larger than max" in response[0]
    many = "/test.Echo/Unary", {f"x_{number}": "" for number in range(3000)}
    server.conn.receive(request_headers(9, many[0], **many[1]))
    assert b"received metadata larger than max" in server.conn.take_output()
    assert not server.conn.closed
    server.conn.receive(call(11, "/test.Echo/Unary"))
    assert server.method("Unary").handled[0] == 1
    assert server.stats.requests.used == 0


def test_hpack_table_stays_in_sync_after_oversized_metadata():
    """A rejected header block must still update the HPACK table, because later blocks can refer to its entries."""
    server = connected_server()
    fields = encode_fields([(name.encode(), value.encode()) for name, value in request_fields("/test.Echo/Meta")])
    added = b"\x40\x03x-a\x03one"
    big = encode_fields([(b"x-big", b"v" * 70_000)])
    server.conn.receive(frames.header_frames(FLAG_END_STREAM, 1, fields + big + added))
    server.conn.take_output()
    server.conn.receive(frames.frame(frames.HEADERS, FLAG_END_HEADERS, 3, fields + b"\xbe"))
    server.conn.receive(frames.frame(frames.DATA, FLAG_END_STREAM, 3, grpc_message(b"x-a")))
    assert grpc_message(b"one") in server.conn.take_output()


def test_paused_stream_delivers_no_messages_until_resumed():
    """While a stream is paused, the service gets no messages and the client gets no window updates."""
    server = connected_server()
    seen = []
    calls = []

    def pausing_handler(call):
        def on_message(message):
            seen.append(message)
            call.pause()

        calls.append(call)
        call.on_message = on_message
        call.on_half_close = lambda: seen.append(b"end")

    server.router.stream("/test.Echo/Pausing", "bidi_stream", pausing_handler)
    server.conn.receive(request_headers(1, "/test.Echo/Pausing"))
    server.conn.receive(frames.frame(frames.DATA, 0, 1, grpc_message(b"a") + grpc_message(b"b")))
    server.conn.receive(frames.frame(frames.DATA, 0, 1, grpc_message(b"c")[:3]))
    server.conn.receive(frames.frame(frames.DATA, FLAG_END_STREAM, 1, grpc_message(b"c")[3:]))
    assert seen == [b"a"]
    assert server.stats.requests.used > 0
    for expected in (b"b", b"c", b"end"):
        calls[0].resume()
        assert seen[-1] == expected
    assert server.stats.requests.used == 0
    server.conn.receive(request_headers(3, "/test.Echo/Pausing"))
    for _ in range(server.limits.stream_window // 16384):
        server.conn.receive(frames.frame(frames.DATA, 0, 3, grpc_message(bytes(16379))))
    assert not [one for one in split_frames(server.conn.take_output()) if one[0] == frames.WINDOW_UPDATE and one[2]]
    server.conn.receive(frames.frame(frames.DATA, 0, 3, b"x"))
    assert resets_of(server.conn.take_output()) == {3: frames.FLOW_CONTROL_ERROR}


def test_metadata_keeps_leading_and_trailing_whitespace():
    server = connected_server()
    server.conn.receive(request_headers(1, "/test.Echo/Meta", x_a=" v\t "))
    server.conn.receive(frames.frame(frames.DATA, FLAG_END_STREAM, 1, grpc_message(b"x-a")))
    assert grpc_message(b" v\t ") in server.conn.take_output()


def test_many_large_messages_can_be_in_flight_at_once():
    """Go clients interleave their messages, sending one frame of each stream in turn."""
    server = connected_server()
    message = grpc_message(b"x" * 1_000_000)
    streams = range(1, 201, 2)
    for stream in streams:
        server.conn.receive(request_headers(stream, "/test.Echo/Unary"))
    for at in range(0, len(message), frames.DEFAULT_FRAME_SIZE):
        piece = message[at : at + frames.DEFAULT_FRAME_SIZE]
        flags = FLAG_END_STREAM if at + len(piece) == len(message) else 0
        for stream in streams:
            server.conn.receive(frames.frame(frames.DATA, flags, stream, piece))
            assert b"memory budget" not in server.conn.take_output()
    assert server.conn.stats.received_bytes == 100 * 1_000_000
