"""The HTTP/2 and gRPC server connection, tested without sockets against the h2 library as a client."""

import contextlib
import gc
import gzip
import random

import h2.config
import h2.connection
import h2.events
import h2.exceptions
import h2.settings
import hpack
import pytest

from quorate import errors
from quorate.sched.limits import Limits
from quorate.wire import frames
from quorate.wire.headers import encode_fields
from quorate.wire.http2rpc import Http2Call, RpcStream
from quorate.wire.server import BDP_PING, BDP_SAMPLE_BYTES
from quorate.wire.web import STREAMED, FunctionHandler, HttpHandler
from tests.support.wire import (
    SECOND,
    Server,
    goaway_of,
    grpc_message,
    request_fields,
    resets_of,
    split_frames,
)
from tests.unit.wire.peer import Peer


def test_unary_call_returns_headers_message_and_trailers():
    peer = Peer()
    stream = peer.call(b"hello")
    assert peer.headers[stream] == {b":status": b"200", b"content-type": b"application/grpc"}
    assert peer.data[stream] == grpc_message(b"hello")
    assert peer.trailers[stream] == {b"grpc-status": b"0"}
    assert stream in peer.ended
    assert peer.server.conn.streams == {}


def test_repeated_calls_use_the_cached_header_block():
    peer = Peer()
    for number in range(50):
        stream = peer.call(b"%d" % number)
        assert peer.data[stream] == grpc_message(b"%d" % number)
    assert len(peer.server.conn._heads) == 1


@pytest.mark.tier("ci")
def test_header_cache_stays_correct_when_the_hpack_table_changes():
    peer = Peer()
    for number in range(400):
        stream = peer.call(b"x-n", "/test.Echo/Meta", grpc_timeout=f"{1000 + number}m", x_n=str(number % 3))
        assert peer.data[stream] == grpc_message(b"%d" % (number % 3))
        stream = peer.call(b"a%d" % number)
        assert peer.data[stream] == grpc_message(b"a%d" % number)


def test_metrics_count_calls_messages_and_bytes():
    peer = Peer()
    peer.call(b"12345")
    peer.call(b"gone", "/test.Echo/Fail")
    peer.call(b"3 10", "/test.Echo/ServerStream")
    unary = peer.server.method("Unary")
    assert (unary.started, unary.received, unary.sent, unary.handled[0]) == (1, 1, 1, 1)
    failed = peer.server.method("Fail")
    assert (failed.started, failed.received, failed.sent, failed.handled[errors.NOT_FOUND]) == (1, 1, 1, 1)
    stream = peer.server.method("ServerStream")
    assert (stream.started, stream.received, stream.sent, stream.handled[0]) == (1, 1, 3, 1)
    assert peer.server.stats.received_bytes == 5 + 4 + 4
    assert peer.server.stats.sent_bytes == 5 + 30


def test_call_that_fails_before_any_message_gets_a_trailers_only_response():
    peer = Peer()
    stream = peer.call("näh 100%".encode(), "/test.Echo/Fail")
    assert peer.headers[stream][b"grpc-message"] == b"n%C3%A4h 100%25"
    assert peer.headers[stream][b":status"] == b"200"
    assert stream not in peer.trailers
    assert stream in peer.ended


def test_server_streaming_client_streaming_and_bidirectional_calls_are_served():
    peer = Peer()
    stream = peer.call(b"3 4", "/test.Echo/ServerStream")
    assert peer.data[stream] == grpc_message(b"mmmm") * 3
    stream = peer.open("/test.Echo/ClientStream")
    for size in (0, 10, 100):
        peer.send(stream, b"x" * size)
    peer.h2.end_stream(stream)
    peer.turn()
    assert peer.data[stream] == grpc_message(b"3 110")
    stream = peer.open("/test.Echo/Bidi")
    for number in range(3):
        peer.send(stream, b"%d" % number)
        peer.turn()
        assert peer.data[stream].endswith(grpc_message(b"%d" % number))
    peer.h2.end_stream(stream)
    peer.turn()
    assert peer.status(stream) == (0, "")


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("/no.Such/Method", "unknown service no.Such"),
        ("/test.Echo/Nope", "unknown method Nope for service test.Echo"),
        ("/test.Ech/Unary", "unknown service test.Ech"),
        ("/nothing", 'malformed method name: "/nothing"'),
        ("test.Echo/Unary", 'malformed method name: "test.Echo/Unary"'),
    ],
)
def test_unknown_method_has_same_error_text_as_in_grpc_go(path, text):
    peer = Peer()
    stream = peer.call(b"", path)
    assert peer.status(stream) == (errors.UNIMPLEMENTED, text)


@pytest.mark.parametrize(
    ("content_type", "status", "code", "text"),
    [
        ("application/grpcfoo", b"415", 3, 'invalid gRPC request content-type "application/grpcfoo"'),
        ("application/json", b"415", 3, 'invalid gRPC request content-type "application/json"'),
    ],
)
def test_non_grpc_content_type_gets_415(content_type, status, code, text):
    peer = Peer()
    fields = [(k, content_type if k == "content-type" else v) for k, v in request_fields()]
    stream = peer.open(fields=fields, end=True)
    peer.turn()
    assert peer.headers[stream][b":status"] == status
    assert peer.status(stream) == (code, text)


@pytest.mark.parametrize("content_type", ["application/grpc+proto", "application/grpc;charset=utf-8"])
def test_grpc_content_type_variants_are_accepted(content_type):
    peer = Peer()
    fields = [(k, content_type if k == "content-type" else v) for k, v in request_fields()]
    stream = peer.open(fields=fields)
    peer.send(stream, b"x", end=True)
    peer.turn()
    assert peer.status(stream) == (0, "")
    assert peer.headers[stream][b"content-type"].decode() == content_type.partition(";")[0]


def test_wrong_http_method_and_malformed_timeout_are_rejected_as_in_grpc_go():
    peer = Peer()
    stream = peer.open(fields=[(":method", "GET"), *request_fields()[1:]], end=True)
    peer.turn()
    assert peer.headers[stream][b":status"] == b"405"
    assert peer.status(stream) == (13, 'Received a HEADERS frame with :method "GET" which should be POST')
    stream = peer.open(grpc_timeout="5x")
    peer.turn()
    assert peer.headers[stream][b":status"] == b"400"
    assert peer.status(stream)[1] == 'malformed grpc-timeout: transport: timeout unit is not recognized: "5x"'
    assert peer.resets[stream] == frames.NO_ERROR


def test_gzip_requests_are_accepted_and_unknown_encodings_rejected():
    peer = Peer()
    stream = peer.open(grpc_encoding="gzip")
    packed = gzip.compress(b"z" * 1000)
    peer.send_raw(stream, b"\1" + len(packed).to_bytes(4, "big") + packed, end=True)
    peer.turn()
    assert gzip.decompress(peer.data[stream][5:]) == b"z" * 1000
    stream = peer.call(b"plain", grpc_encoding="gzip")
    assert gzip.decompress(peer.data[stream][5:]) == b"plain"
    stream = peer.call(b"x", grpc_encoding="snappy")
    assert peer.status(stream) == (12, 'grpc: Decompressor is not installed for grpc-encoding "snappy"')
    assert peer.headers[stream][b"grpc-accept-encoding"] == b"identity,gzip"
    stream = peer.open()
    peer.send_raw(stream, b"\1\0\0\0\0", end=True)
    peer.turn()
    assert peer.status(stream) == (13, "grpc: compressed flag set with identity or empty encoding")
    stream = peer.open()
    peer.send_raw(stream, b"\2\0\0\0\0", end=True)
    peer.turn()
    assert peer.status(stream) == (13, "grpc: received unexpected payload format 2")


def test_oversized_message_is_rejected_from_its_length_prefix():
    peer = Peer()
    stream = peer.open()
    peer.send_raw(stream, b"\0" + (2097153).to_bytes(4, "big"))
    peer.turn()
    assert peer.status(stream) == (8, "grpc: received message larger than max (2097153 vs. 2097152)")
    assert peer.resets[stream] == frames.NO_ERROR
    stream = peer.call(b"x" * 2097152)
    assert len(peer.data[stream]) == 2097152 + 5


def test_unary_call_with_missing_or_truncated_message_fails():
    peer = Peer()
    stream = peer.open(end=True)
    peer.turn()
    assert peer.status(stream) == (errors.UNKNOWN, "EOF")
    stream = peer.open()
    peer.send_raw(stream, grpc_message(b"hello")[:-1], end=True)
    peer.turn()
    assert peer.status(stream) == (2, "unexpected EOF")


def test_server_streaming_call_requires_exactly_one_request_message():
    peer = Peer()
    none = peer.open("/test.Echo/ServerStream", end=True)
    two = peer.open("/test.Echo/ServerStream")
    for _ in range(3):
        peer.send(two, b"1 1")
    peer.turn()
    assert peer.status(none)[0] == peer.status(two)[0] == errors.INTERNAL
    assert "received no request message" in peer.status(none)[1]
    assert "received multiple request messages" in peer.status(two)[1]
    assert peer.data[two] == grpc_message(b"m")
    assert peer.server.conn.streams == {}


def test_handler_exception_fails_only_its_call_and_is_reported():
    peer = Peer()
    reported = []
    peer.server.conn.handler_failed = lambda path, error: reported.append((path, type(error)))
    stream = peer.call(b"", "/test.Echo/Crash")
    assert peer.status(stream) == (13, "internal error")
    assert reported == [(b"/test.Echo/Crash", ZeroDivisionError)]
    assert peer.status(peer.call(b"fine")) == (0, "")


def test_handler_can_read_request_metadata():
    peer = Peer()
    stream = peer.call(b"x-token", "/test.Echo/Meta", x_token="secret")
    assert peer.data[stream] == grpc_message(b"secret")
    assert peer.server.conn.streams == {}


# Tests of deadlines and cancellation


def test_expired_deadline_fails_the_call_and_notifies_the_service():
    peer = Peer()
    server = peer.server
    stream = peer.call(b"", "/test.Echo/Hang", grpc_timeout="100m")
    assert server.service.hanging[0][0].deadline_ns() == server.clock.now_ns + 100_000_000
    server.clock.now_ns += 99_000_000
    server.conn.tick(server.clock.now_ns)
    peer.turn()
    assert stream not in peer.ended
    server.clock.now_ns += 2_000_000
    server.conn.tick(server.clock.now_ns)
    peer.turn()
    assert peer.status(stream) == (4, "context deadline exceeded")
    assert len(server.service.ended) == 1
    assert server.method("Hang").handled[4] == 1
    assert server.conn.deadline_ns == 0
    call, message = server.service.hanging[0]
    call.complete(message)  # completing a call after its deadline has no effect
    peer.turn()


def test_deadline_in_the_middle_of_a_response_resets_the_stream():
    """The server resets the stream, because trailers after a partial message cause "unexpected EOF" in Go clients."""
    peer = Peer()
    server = peer.server
    stream = peer.call(b"", "/test.Echo/Hang", grpc_timeout="100m")
    call, _ = server.service.hanging[0]
    call.start_response(1000)
    call.send_part(bytes(10))
    server.clock.now_ns += 101_000_000
    server.conn.tick(server.clock.now_ns)
    peer.turn()
    assert peer.resets[stream] == frames.CANCEL
    assert len(server.service.ended) == 1
    assert server.method("Hang").handled[4] == 1
    call.send_part(bytes(990))
    call.end_response()
    peer.turn()
    assert len(peer.data[stream]) == 15


@pytest.mark.parametrize("sent", [3, 4])
def test_failed_call_resets_its_stream_only_if_a_response_message_is_partly_sent(sent):
    peer = Peer()
    stream = peer.open("/test.Echo/Bidi")
    peer.turn()
    call = peer.server.service.calls[0]
    call.send(b"short")
    call.start_response(4)
    call.send_part(b"long"[:sent])
    call.fail(errors.COMPACTED)
    peer.turn()
    assert peer.data[stream] == grpc_message(b"short") + grpc_message(b"long")[: 5 + sent]
    if sent < 4:
        assert peer.resets[stream] == frames.INTERNAL_ERROR
    else:
        assert peer.status(stream) == (errors.COMPACTED.code, errors.COMPACTED.text)


def test_calls_with_different_deadlines_all_expire():
    peer = Peer()
    server = peer.server
    first = peer.call(b"", "/test.Echo/Hang", grpc_timeout="3S")
    second = peer.call(b"", "/test.Echo/Hang", grpc_timeout="1S")
    for _ in range(2):
        server.clock.now_ns += 1_500_000_000
        server.conn.tick(server.clock.now_ns)
        peer.turn()
    assert second in peer.ended
    assert first in peer.ended


def test_a_reset_by_the_client_cancels_the_call():
    peer = Peer()
    stream = peer.call(b"", "/test.Echo/Hang")
    peer.h2.reset_stream(stream, frames.CANCEL)
    peer.turn()
    assert len(peer.server.service.ended) == 1
    assert peer.server.method("Hang").handled[errors.CANCELED] == 1
    call = peer.server.service.calls[0]
    assert call.ended
    call.complete(b"late")
    call.send(b"late")
    call.fail(errors.STOPPED)
    assert peer.server.conn.take_output() == b""


def test_a_lost_connection_ends_every_call_once():
    peer = Peer()
    peer.call(b"", "/test.Echo/Hang")
    peer.open("/test.Echo/Bidi")
    peer.turn()
    peer.server.conn.lost()
    peer.server.conn.lost()
    assert len(peer.server.service.ended) == 2
    assert peer.server.conn.closed


# Tests of HTTP/2 flow control


def test_large_response_waits_for_stream_and_connection_windows():
    peer = Peer()
    peer.auto_window = False
    stream = peer.call(b"200000", "/test.Echo/Big")
    assert len(peer.data[stream]) == 65535
    assert peer.server.conn.queued_bytes == 200005 - 65535
    peer.h2.increment_flow_control_window(50000, stream)
    peer.turn()
    assert len(peer.data[stream]) == 65535
    peer.h2.increment_flow_control_window(20000)
    peer.turn()
    assert len(peer.data[stream]) == 85535
    peer.h2.increment_flow_control_window(1 << 20)
    peer.h2.increment_flow_control_window(1 << 20, stream)
    peer.turn()
    assert peer.data[stream] == grpc_message(b"x" * 200000)
    assert peer.status(stream) == (0, "")
    assert peer.server.conn.queued_bytes == 0


def test_streams_share_the_connection_window_fairly():
    peer = Peer()
    peer.auto_window = False
    streams = [peer.open("/test.Echo/Big") for _ in range(4)]
    peer.h2.increment_flow_control_window(1 << 20)
    peer.turn()
    peer.server.conn.send_window = 0
    for stream in streams:
        peer.send(stream, b"60000", end=True)
    peer.turn()
    peer.server.conn.send_window = 8 * 16384
    peer.server.conn.pump()
    peer.turn()
    assert [len(peer.data[stream]) for stream in streams] == [32768] * 4


def test_changed_initial_window_size_applies_to_open_streams():
    peer = Peer()
    peer.auto_window = False
    peer.h2.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: 10})
    peer.turn()
    stream = peer.call(b"100", "/test.Echo/Big")
    assert len(peer.data[stream]) == 10
    peer.h2.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: 5})
    peer.turn()
    assert peer.server.conn.streams[stream].send_window == -5
    peer.h2.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: 1000})
    peer.turn()
    assert len(peer.data[stream]) == 105


def test_on_drain_is_called_when_the_streams_send_queue_is_empty():
    peer = Peer()
    peer.auto_window = False
    stream = peer.open("/test.Echo/Bidi")
    peer.turn()
    call = peer.server.service.calls[0]
    drained = []
    call.on_drain = lambda: drained.append(call.queued_bytes())
    call.send(b"a" * 100_000)
    assert call.queued_bytes() > 0
    assert drained == []
    peer.turn()
    peer.h2.increment_flow_control_window(100_000)
    peer.h2.increment_flow_control_window(100_000, stream)
    peer.turn()
    assert drained == [0]
    assert len(peer.data[stream]) == 100_005


def test_output_above_high_water_mark_stays_in_the_streams_queue():
    limits = Limits()
    limits.output_high_bytes = 50_000
    peer = Peer(Server(limits))
    peer.h2.increment_flow_control_window(1 << 20)
    stream = peer.open("/test.Echo/Bidi")
    peer.h2.increment_flow_control_window(1 << 20, stream)
    peer.turn()
    call = peer.server.service.calls[0]
    for _ in range(30):
        call.send(b"a" * 10_000)
    assert peer.server.conn.out_bytes < 50_000 + 16384 + 9
    assert call.queued_bytes() > 200_000
    peer.turn()
    assert len(peer.data[stream]) == 30 * 10_005


def test_requests_wait_while_too_many_responses_are_unread():
    limits = Limits()
    limits.max_queued_bytes = 100_000
    limits.free_streams = 1
    peer = Peer(Server(limits))
    peer.auto_window = False
    for _ in range(4):
        peer.call(b"90000", "/test.Echo/Big")
    big = peer.server.method("Big")
    assert big.started == 4
    assert big.sent == 2
    for stream in (1, 3, 5, 7):
        peer.h2.increment_flow_control_window(1 << 20, stream)
    peer.h2.increment_flow_control_window(1 << 20)
    peer.auto_window = True
    peer.turn()
    assert big.sent == 4
    assert all(len(peer.data[stream]) == 90_005 for stream in (1, 3, 5, 7))


def test_server_replenishes_windows_during_large_upload():
    peer = Peer()
    stream = peer.open("/test.Echo/ClientStream")
    for _ in range(30):
        peer.send(stream, b"x" * 1_000_000)
    peer.h2.end_stream(stream)
    peer.turn()
    assert peer.data[stream] == grpc_message(b"30 30000000")
    assert peer.server.conn.held_bytes == 0


# Tests with input that is split at arbitrary byte positions


def client_traffic() -> bytes:
    """Return the bytes that a client sends for a mix of unary calls, streams and pings."""
    peer = Peer(feed=lambda data: None)
    peer.h2.receive_data(peer.server.conn.take_output() or Server().conn.take_output())
    out = [frames.PREFACE + frames.settings_frame([])]
    config = h2.config.H2Configuration(client_side=True, header_encoding=None)
    client = h2.connection.H2Connection(config)
    client.initiate_connection()
    client.clear_outbound_data_buffer()
    for number in range(12):
        stream = 2 * number + 1
        path = ("/test.Echo/Unary", "/test.Echo/Bidi", "/test.Echo/ClientStream", "/no.Such/M")[number % 4]
        client.send_headers(stream, request_fields(path, x_number=str(number // 4)))
        body = b"".join(grpc_message(b"v" * (number * 50 + extra)) for extra in range(1 if number % 4 == 0 else 3))
        client.send_data(stream, body[:7])
        client.send_data(stream, body[7:], end_stream=True, pad_length=number or None)
        client.ping(b"12345678")
    out.append(client.data_to_send())
    return b"".join(out)


def server_output(data: bytes, cuts: list[int]) -> bytes:
    server = Server()
    out = [server.conn.take_output()]
    last = 0
    for cut in [*cuts, len(data)]:
        server.conn.receive(data[last:cut])
        out.append(server.conn.take_output())
        last = cut
    assert not server.conn.closed, server.conn.close_text
    assert server.conn.held_bytes == 0
    return b"".join(out)


def test_responses_do_not_depend_on_how_input_is_split():
    data = client_traffic()
    whole = server_output(data, [])
    assert server_output(data, list(range(1, len(data)))) == whole
    rng = random.Random(7)
    for _ in range(30):
        cuts = sorted(rng.sample(range(1, len(data)), rng.randint(1, 40)))
        assert server_output(data, cuts) == whole


def test_a_big_message_fed_bytewise_costs_linear_time():
    server = Server()
    body = grpc_message(b"x" * 40_000)
    data = frames.PREFACE + frames.settings_frame([])
    peer = Peer(server=Server())
    peer.h2.send_headers(1, request_fields())
    data += peer.h2.data_to_send()
    for at in range(0, len(body), 16000):
        end = 1 if at + 16000 >= len(body) else 0
        data += frames.frame(frames.DATA, end, 1, body[at : at + 16000])
    for at in range(len(data)):
        server.conn.receive(data[at : at + 1])
    assert server.method("Unary").handled[0] == 1


# Tests of graceful shutdown (draining), keepalive and pings


def test_drain_finishes_open_calls_and_then_closes():
    peer = Peer()
    stream = peer.call(b"slow", "/test.Echo/Hang")
    conn = peer.server.conn
    conn.drain()
    peer.server.conn.drain()
    assert not conn.closed
    out = conn.take_output()
    kinds = [(kind, payload) for kind, _, _, payload in split_frames(out)]
    assert kinds == [
        (frames.GOAWAY, b"\x7f\xff\xff\xff\0\0\0\0graceful_stop"),
        (frames.PING, b"draining"),
    ]
    conn.receive(frames.PING_ACK + b"draining")
    assert split_frames(conn.take_output())[0][3] == (1).to_bytes(4, "big") + bytes(4)
    assert not conn.closed
    call, message = peer.server.service.hanging[0]
    call.complete(message)
    assert conn.closed
    assert split_frames(conn.take_output())[0][2] == stream


def test_draining_connection_refuses_new_streams_and_closes_even_if_client_ignores_the_ping():
    peer = Peer()
    peer.call(b"slow", "/test.Echo/Hang")
    server = peer.server
    server.conn.drain()
    server.conn.take_output()
    server.clock.now_ns += 2 * SECOND
    server.conn.tick(server.clock.now_ns)
    server.conn.take_output()
    peer.h2.send_headers(3, request_fields(), end_stream=False)
    server.conn.receive(peer.h2.data_to_send())
    assert resets_of(server.conn.take_output()) == {3: frames.REFUSED_STREAM}
    idle = Peer().server
    idle.conn.drain()
    idle.clock.now_ns += 2 * SECOND
    idle.conn.tick(idle.clock.now_ns)
    assert idle.conn.closed


def test_server_acknowledges_pings_but_disconnects_a_client_that_sends_too_many():
    peer = Peer()
    server = peer.server
    peer.call(b"", "/test.Echo/Hang")
    for _ in range(5):
        server.clock.now_ns += 5 * SECOND
        peer.h2.ping(b"12345678")
        peer.turn()
    assert peer.pings == 5
    assert peer.goaway is None
    for _ in range(3):
        server.clock.now_ns += 4 * SECOND
        peer.h2.ping(b"12345678")
        peer.turn()
    assert peer.goaway == (frames.ENHANCE_YOUR_CALM, b"too_many_pings")
    assert server.conn.closed


@pytest.mark.parametrize("then", ["take", "tick", "lost"])
def test_response_counts_toward_memory_budget_while_output_buffer_references_it(then):
    peer = Peer()
    peer.call(b"", "/test.Echo/Hang")
    conn, budget = peer.server.conn, peer.server.stats.unsent
    response = random.Random(1).randbytes(60_000)
    peer.server.service.hanging[0][0].complete(response)
    assert (conn.queued_bytes, budget.used) == (0, len(response))
    if then == "lost":
        conn.lost()
    else:
        if then == "tick":
            conn.tick(peer.server.clock.now_ns)
            assert budget.used == 0
        sent = [payload for kind, _, _, payload in split_frames(conn.take_output()) if kind == frames.DATA]
        assert b"".join(sent) == grpc_message(response)
    assert budget.used == 0


def ping_acks(data):
    return [payload for kind, _, _, payload in split_frames(data) if kind == frames.PING]


def test_bdp_ping_is_acknowledged_by_the_next_tick_or_before_another_ping():
    peer = Peer()
    peer.call(b"x")
    conn = peer.server.conn
    conn.receive(frames.PING_HEAD + BDP_PING)
    assert not conn.has_output()
    conn.tick(peer.server.clock.now_ns)
    assert ping_acks(conn.take_output()) == [BDP_PING]
    conn.tick(peer.server.clock.now_ns)
    assert not conn.has_output()
    conn.receive(frames.PING_HEAD + BDP_PING + frames.PING_HEAD + bytes(8))
    assert ping_acks(conn.take_output()) == [BDP_PING, bytes(8)]


def test_bdp_ping_is_acknowledged_after_enough_data_or_when_window_is_exhausted():
    peer = Peer()
    peer.call(b"x")
    peer.h2.ping(BDP_PING)
    for _ in range(BDP_SAMPLE_BYTES // 4096 - 1):
        peer.call(bytes(4096))
    assert peer.pings == 0
    peer.call(bytes(4096))
    assert peer.pings == 1
    peer.h2.ping(BDP_PING)
    peer.call(b"70000", "/test.Echo/Big")
    assert peer.pings == 2


def test_frequent_pings_are_allowed_after_responses_but_not_on_idle_connection():
    peer = Peer()
    server = peer.server
    for _ in range(20):
        peer.call(b"x")
        peer.h2.ping(b"12345678")
        peer.turn()
    assert peer.goaway is None
    for _ in range(3):
        server.clock.now_ns += 60 * SECOND
        peer.h2.ping(b"12345678")
        peer.turn()
    assert peer.goaway == (frames.ENHANCE_YOUR_CALM, b"too_many_pings")


def test_server_disconnects_idle_client_that_does_not_acknowledge_keepalive_ping():
    peer = Peer()
    server = peer.server
    server.conn.tick(server.clock.now_ns)
    server.clock.now_ns += 7200 * SECOND
    server.conn.tick(server.clock.now_ns)
    assert [kind for kind, *_ in split_frames(server.conn.take_output())] == [frames.PING]
    server.clock.now_ns += 19 * SECOND
    server.conn.tick(server.clock.now_ns)
    assert not server.conn.closed
    server.clock.now_ns += 2 * SECOND
    server.conn.tick(server.clock.now_ns)
    assert server.conn.closed
    assert server.conn.close_text == "keepalive ping not answered in time"


# Tests of plain HTTP requests that are not gRPC calls


def get_fields(path="/version", method="GET"):
    return [(":method", method), (":scheme", "http"), (":path", path), (":authority", "h:1"), ("user-agent", "curl")]


def test_http_requests_go_to_the_handler():
    peer = Peer()
    seen = []

    def handle(request, reply):
        seen.append((request.method, request.path(), request.query(), request.header(b"host"), request.body))
        reply.respond(200, [(b"Content-Type", b"application/json")], b'{"a":1}')

    peer.server.conn.http = FunctionHandler(handle)
    stream = peer.open(fields=get_fields("/version?x=1"), end=True)
    peer.turn()
    assert seen == [(b"GET", b"/version", b"x=1", b"h:1", b"")]
    assert peer.headers[stream][b"content-length"] == b"7"
    assert peer.headers[stream][b"content-type"] == b"application/json"
    assert peer.data[stream] == b'{"a":1}'
    assert stream in peer.ended
    stream = peer.open(fields=get_fields("/version", "HEAD"), end=True)
    peer.turn()
    assert stream not in peer.data or peer.data[stream] == b""
    assert peer.headers[stream][b":status"] == b"200"
    stream = peer.open(fields=get_fields("/up", "POST"))
    peer.send_raw(stream, b"body", end=True)
    peer.turn()
    assert seen[-1][-1] == b"body"
    assert peer.server.conn.streams == {}


def test_unread_http_responses_count_toward_one_limit_per_connection():
    peer = Peer()
    peer.server.limits.max_queued_bytes = 100_000
    peer.server.limits.free_streams = 0
    replies = []

    def handle(request, reply):
        replies.append(reply)
        reply.start(200, [])

    peer.server.conn.http = FunctionHandler(handle)
    for _ in range(2):
        peer.open(fields=get_fields("/"), end=True)
    peer.turn()
    assert [reply.backpressured() for reply in replies] == [False, False]
    replies[0].write(bytes(400_000))
    assert [reply.backpressured() for reply in replies] == [True, True]


def test_oversized_http_body_gets_413():
    peer = Peer()
    peer.server.limits.max_body_bytes = 10
    peer.server.conn.http = FunctionHandler(lambda request, reply: reply.respond(200, [], b""))
    stream = peer.open(fields=get_fields("/up", "POST"))
    peer.send_raw(stream, b"x" * 11)
    peer.turn()
    assert peer.headers[stream][b":status"] == b"413"
    assert peer.resets[stream] == frames.NO_ERROR
    assert peer.server.conn.held_bytes == 0


class Uploads(HttpHandler):
    def __init__(self):
        self.chunks = []
        self.request = None
        self.disconnects = 0

    def body_limit(self, request):
        return STREAMED

    def handle(self, request, reply):
        self.request = request
        self.reply = reply
        request.on_body = self.chunks.append
        request.on_body_end = lambda: reply.respond(200, [], b"%d" % sum(map(len, self.chunks)))
        reply.on_end = self.end

    def end(self):
        self.disconnects += 1


def test_streamed_uploads_can_be_paused():
    peer = Peer()
    uploads = Uploads()
    peer.server.conn.http = uploads
    stream = peer.open(fields=get_fields("/up", "POST"))
    peer.turn()
    uploads.request.pause_body()
    window = peer.h2.local_flow_control_window(stream)
    peer.send_raw(stream, b"x" * window)
    peer.turn()
    assert peer.h2.local_flow_control_window(stream) == 0
    assert peer.server.stats.requests.used == window
    uploads.request.resume_body()
    assert peer.server.stats.requests.used == 0
    peer.turn()
    assert peer.h2.local_flow_control_window(stream) > 0
    peer.h2.end_stream(stream)
    peer.turn()
    assert peer.data[stream] == b"%d" % window


@pytest.mark.tier("ci")
def test_memory_for_paused_uploads_is_bounded():
    peer = Peer()
    uploads = Uploads()
    peer.server.conn.http = uploads
    peer.server.stats.requests.limit = 3 * peer.server.conn.limits.stream_window + 1
    for _ in range(4):
        stream = peer.open(fields=get_fields("/up", "POST"))
        peer.turn()
        uploads.request.pause_body()
        with contextlib.suppress(h2.exceptions.StreamClosedError):
            peer.send_raw(stream, b"x" * peer.h2.local_flow_control_window(stream))
        peer.turn()
    assert list(peer.resets) == [stream]
    assert uploads.disconnects == 1


def test_streamed_http_response_can_be_aborted_by_client_or_handler():
    peer = Peer()
    uploads = Uploads()
    peer.server.conn.http = uploads
    stream = peer.open(fields=get_fields("/up", "POST"))
    peer.turn()
    uploads.reply.start(200, [])
    uploads.reply.write(b"one")
    uploads.reply.write(b"two")
    peer.turn()
    assert peer.data[stream] == b"onetwo"
    peer.h2.reset_stream(stream)
    peer.turn()
    assert uploads.disconnects == 1
    uploads.reply.write(b"late")
    uploads.reply.end()
    stream = peer.open(fields=get_fields("/up", "POST"))
    peer.turn()
    uploads.reply.start(200, [])
    uploads.reply.abort()
    peer.turn()
    assert peer.resets[stream] == frames.INTERNAL_ERROR
    assert uploads.disconnects == 1


def test_wants_write_is_called_once_per_loop_iteration():
    server = Server()
    server.conn.take_output()
    called = []
    server.conn.wants_write = called.append
    for _ in range(2):
        client = h2.connection.H2Connection(h2.config.H2Configuration(header_encoding=None))
        server = Server()
        server.conn.take_output()
        server.conn.wants_write = called.append
        called.clear()
        client.initiate_connection()
        for stream in (1, 3, 5):
            client.send_headers(stream, request_fields())
            client.send_data(stream, grpc_message(b"x"), end_stream=True)
        server.conn.receive(client.data_to_send())
        assert called == [server.conn]
        server.conn.take_output()
        assert goaway_of(server.conn.take_output()) is None


def test_requests_with_different_timeouts_share_a_header_cache_entry_but_are_still_validated():
    peer = Peer()
    for number in range(300):
        stream = peer.call(b"x", grpc_timeout=f"{number + 1}S")
        assert peer.status(stream) == (0, "")
    assert len(peer.server.conn._reader._known) == 1
    stream = peer.call(b"x", grpc_timeout="5q")
    assert peer.headers[stream][b":status"] == b"400"
    fields = [("grpc-timeout", "1S"), *request_fields()]
    stream = peer.open(fields=fields, end=True)
    peer.turn()
    assert peer.resets[stream] == frames.PROTOCOL_ERROR


@pytest.mark.tier("ci")
def test_finished_calls_leave_nothing_for_the_garbage_collector():
    def live_calls():
        return {each for each in gc.get_objects() if isinstance(each, (RpcStream, Http2Call))}

    peer = Peer()
    service = peer.server.service
    gc.collect()
    from_other_tests = live_calls()
    gc.disable()
    try:
        for path in ("Unary", "Fail", "Hang", "Bidi", "ServerStream", "ClientStream") * 5:
            peer.call(b"1 1", f"/test.Echo/{path}")
        for number, (call, message) in enumerate(service.hanging):
            if number % 2:
                call.complete(message)
        peer.turn()
        peer.server.conn.lost()
        del call
        service.calls.clear()
        service.hanging.clear()
        service.ended.clear()
        assert live_calls() == from_other_tests
    finally:
        gc.enable()


def test_server_sends_table_size_update_when_client_shrinks_hpack_table():
    server = Server()
    client = hpack.Decoder()
    settings = frames.settings_frame([(frames.SET_HEADER_TABLE_SIZE, 0), (frames.SET_INITIAL_WINDOW_SIZE, 0)])
    server.conn.receive(frames.PREFACE + frames.settings_frame([(frames.SET_INITIAL_WINDOW_SIZE, 0)]))
    block = encode_fields([(name.encode(), value.encode()) for name, value in request_fields()])
    call = frames.frame(frames.HEADERS, 4, 1, block) + frames.frame(frames.DATA, 1, 1, grpc_message(b"early"))
    server.conn.receive(call)
    before = split_frames(server.conn.take_output())
    assert [payload[:1] for kind, _, _, payload in before if kind == frames.HEADERS] == [b"\x88"]
    server.conn.receive(settings)
    server.conn.receive(frames.window_update(1, 1000))
    server.conn.receive(frames.frame(frames.HEADERS, 5, 3, block[:-1] + b"x"))
    for path in ("/test.Echo/Unary", "/test.Echo/Fail", "/no/method"):
        block = encode_fields([(name.encode(), value.encode()) for name, value in request_fields(path)])
        stream = server.conn.peer_last_id + 2
        server.conn.receive(frames.frame(frames.HEADERS, 4, stream, block))
        server.conn.receive(frames.frame(frames.DATA, 1, stream, grpc_message(b"m")) + frames.window_update(stream, 99))
    client.max_allowed_table_size = 0
    blocks = [payload for kind, _, _, payload in split_frames(server.conn.take_output()) if kind == frames.HEADERS]
    assert len(blocks) >= 5
    for payload in blocks:
        assert payload[:1] == b"\x20"
        assert client.decode(payload)


def test_status_message_larger_than_a_frame_is_split_over_frames():
    server = Server()
    peer = Peer(server)
    stream = peer.call(b"\xe2\x82\xac".ljust(3) * 6000, "/test.Echo/Fail")
    assert peer.status(stream)[0] == 5
    assert len(peer.status(stream)[1]) > 16384


def test_on_end_callback_runs_even_if_the_stream_handler_raises():
    server = Server()
    ended = []

    def crash(message):
        raise ZeroDivisionError

    def end():
        ended.append(1)
        raise ZeroDivisionError

    def stream(call):
        call.on_message = crash
        call.on_end = end

    server.router.stream("/test.Echo/Crashing", "bidi_stream", stream)
    fields = [(name.encode(), value.encode()) for name, value in request_fields("/test.Echo/Crashing")]
    server.conn.receive(frames.PREFACE + frames.settings_frame([]))
    server.conn.receive(frames.frame(frames.HEADERS, 4, 1, encode_fields(fields)))
    server.conn.receive(frames.frame(frames.DATA, 0, 1, grpc_message(b"m") * 2))
    assert ended == [1]
    assert server.stats.handler_errors == 2
    assert server.conn.streams == {}


@pytest.mark.parametrize("client", ["10.0.0.1:5", "10.0.0.2:5"])
def test_connection_window_is_withheld_only_while_its_own_writes_wait(client):
    limits = Limits()
    limits.connection_window = 100_000
    peer = Peer(Server(limits))
    proposals = peer.server.stats.proposals
    proposals.used = 2 * proposals.limit  # by other writes
    proposals.release(client, -proposals.limit - 1)
    peer.call(bytes(60_000))
    assert (peer.h2.outbound_flow_control_window < 50_000) == (client == peer.server.conn.peer)
    proposals.release(client, 1)
    peer.turn()
    assert peer.h2.outbound_flow_control_window > 50_000


def test_connection_window_is_granted_while_writes_wait_only_for_admission():
    limits = Limits()
    limits.connection_window = 100_000
    peer = Peer(Server(limits))
    proposals = peer.server.stats.proposals
    proposals.release(peer.server.conn.peer, -2 * proposals.limit)
    peer.call(bytes(60_000))
    assert peer.h2.outbound_flow_control_window > 50_000
