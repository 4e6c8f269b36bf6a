"""The guards that need minutes, or that bound one event-loop iteration."""

import gzip

import pytest
from wsproto import ConnectionType, WSConnection
from wsproto.events import CloseConnection, Request, TextMessage

from quorate.base.units import SECOND
from quorate.proto import rpc_pb2 as pb
from quorate.sched import limit_table as table
from quorate.sched.limit_actions import CANCELED, CLOSED, DELAYED
from quorate.sched.limits import COMPRESSED_BYTES, COMPRESSED_RESPONSE_BYTES, MIB
from quorate.sched.thresholds import thresholds
from quorate.server.shared.config import ServerConfig
from quorate.wire import frames
from quorate.wire.headers import encode_fields
from tests.compat.limits.cases import acts, case, count
from tests.compat.limits.clients import H2, OK, read_to_end
from tests.compat.limits.virtual import VirtualMember
from tests.e2e.attacks.rig import KV, headers, rpc_fields
from tests.support.wire import HELLO, Server, goaway_of, grpc_message, split_frames
from tests.unit.wire.peer import Peer, messages

pytestmark = pytest.mark.tier("ci")


def closed_after(virtual: VirtualMember, connection, limit: table.Limit) -> bytes:
    """Check that a limit closes the connection after its time and no sooner. Return what the member sent."""
    with acts(virtual, limit, CLOSED, connection.address):
        virtual.advance(limit.value.number - 3 * SECOND)
        assert not connection.endpoint.closed
        virtual.advance(5 * SECOND)
        assert connection.endpoint.closed
    return read_to_end(connection)


@case(table.SNAPSHOT_STALL)
def test_snapshot_that_is_not_read_is_canceled(virtual):
    for number in range(3):
        virtual.node.put(b"%d" % number, bytes(MIB))
    client = H2(virtual.http2(), reading=False)
    stream = client.start("Maintenance/Snapshot", pb.SnapshotRequest())
    client.flush()
    with acts(virtual, table.SNAPSHOT_STALL, CANCELED, client.address):
        virtual.advance(table.SNAPSHOT_STALL.value.number - SECOND)
        assert count(virtual, table.SNAPSHOT_STALL, CANCELED) == 0
        virtual.advance(3 * SECOND)
    client.reading = True
    assert client.finish([stream]) == [(4, "snapshot canceled because the client read nothing for 600 seconds")]
    assert client.call("Maintenance/Snapshot", pb.SnapshotRequest()) == OK


@pytest.mark.tier("release")
@case(table.COMPACTION_WAIT)
def test_compaction_cancels_an_unread_list_whose_rest_does_not_fit_into_memory():
    member = VirtualMember(ServerConfig(max_response_memory_bytes=2 * MIB))
    for number in range(200):
        member.node.put(b"k%d" % number, bytes(100_000))
    reader, other = H2(member.http2(), reading=False), H2(member.http2())
    stream = reader.start("KV/Range", pb.RangeRequest(key=b"k", range_end=b"l"))
    reader.wait(lambda: member.node.server.budgets.unsent.used)
    member.node.delete(b"k", b"l")
    revision = member.node.server.store.current_rev
    assert other.call("KV/Compact", pb.CompactionRequest(revision=revision - 1)) == OK
    member.advance(table.COMPACTION_WAIT.value.number + 5 * SECOND)
    assert other.call("KV/Compact", pb.CompactionRequest(revision=revision)) == OK
    assert count(member, table.COMPACTION_WAIT, CANCELED) == 0  # the older revision did not affect the list
    with acts(member, table.COMPACTION_WAIT, CANCELED, reader.address):
        member.advance(table.COMPACTION_WAIT.value.number - 3 * SECOND)
        assert count(member, table.COMPACTION_WAIT, CANCELED) == 0
        member.advance(5 * SECOND)
        reader.reading = True
        assert reader.finish([stream]) == [(-1, str(frames.INTERNAL_ERROR))]  # its message has begun


def paused_list(config: ServerConfig, method: str) -> tuple[VirtualMember, H2, H2]:
    """Return a member, a client that pauses in a list of 10 MB, and one that waits for a physical compaction."""
    member = VirtualMember(config)
    for number in range(100):
        member.node.put(b"k%d" % number, bytes(100_000))
    reader, operator = H2(member.http2(), reading=False), H2(member.http2())
    reader.start(method, pb.RangeRequest(key=b"k", range_end=b"l"))
    reader.wait(lambda: member.node.server.budgets.unsent.used)
    member.node.delete(b"k", b"l")
    with acts(member, table.COMPACTION_WAIT, DELAYED, reader.address):
        operator.start("KV/Compact", pb.CompactionRequest(revision=member.node.server.store.current_rev, physical=True))
        operator.flush()
        member.advance(3 * SECOND)
    return member, reader, operator


@pytest.mark.parametrize(
    ("method", "memory_bytes", "waits"),
    [
        ("KV/Range", 24 * MIB, False),
        ("KV/Range", 14 * MIB, True),  # the rest would leave too little for other clients
        ("KV/Range", MIB // 8, True),  # not even one step fits
        ("KV/RangeStream", 24 * MIB, True),
    ],
)
@case(table.COMPACTION_WAIT)
def test_physical_compaction_waits_for_a_paused_list_only_if_that_needs_the_history(
    method, memory_bytes, waits, monkeypatch
):
    monkeypatch.setattr(thresholds(), "range_kept_bytes", MIB)
    member, reader, operator = paused_list(ServerConfig(max_response_memory_bytes=memory_bytes), method)
    assert member.node.server.store.compactor.busy() == waits
    reader.reading = True
    assert reader.finish([1]) == operator.finish([1]) == [OK]
    assert sum(map(len, reader.responses[1])) > 100 * 100_000
    assert member.node.server.budgets.responses.used == 0


@case(table.RESETS)
def test_too_many_resets_drain_the_connection_and_keep_its_streams(virtual):
    connection = virtual.http2()
    streams = range(3, 2 * (table.RESETS.value.number + 1000), 2)
    resets = [headers(each, KV + b"Range") + frames.rst_stream(each, frames.CANCEL) for each in streams]
    renewal = pb.LeaseKeepAliveRequest(ID=7).SerializeToString()
    with acts(virtual, table.RESETS, CLOSED, connection.address):
        connection.send(b"".join([HELLO, headers(1, b"/etcdserverpb.Lease/LeaseKeepAlive"), *resets]))
        virtual.advance(2 * SECOND)
    assert goaway_of(connection.read()) == (frames.NO_ERROR, b"")
    connection.send(frames.frame(frames.DATA, 0, 1, grpc_message(renewal)))
    assert (frames.DATA, 0, 1) in [each[:3] for each in split_frames(connection.read())]


@pytest.mark.parametrize(
    ("protocol", "sent"),
    [("http2", frames.PREFACE), ("http1", b"GET /version HTTP/1.1\r\n")],
    ids=["preface", "header"],
)
@case(table.HANDSHAKE)
def test_unfinished_handshake_closes_the_connection(virtual, protocol, sent):
    connection = getattr(virtual, protocol)()
    connection.send(sent)
    assert closed_after(virtual, connection, table.HANDSHAKE).startswith(b"HTTP/1.1 408") == (protocol == "http1")


@pytest.mark.parametrize(
    ("protocol", "sent"),
    [
        pytest.param("http2", HELLO + headers(1, KV + b"Range")[:-1], id="frame"),
        pytest.param("http2", HELLO + frames.frame(frames.HEADERS, 0, 1, b""), id="header block"),
        pytest.param("http1", b"POST /v3/kv/put HTTP/1.1\r\nHost: h\r\nContent-Length: 2\r\n\r\n{", id="body"),
    ],
)
@case(table.PARTIAL_INPUT)
def test_unfinished_input_closes_the_connection(virtual, protocol, sent):
    connection = getattr(virtual, protocol)()
    connection.send(sent)
    assert closed_after(virtual, connection, table.PARTIAL_INPUT).startswith(b"HTTP/1.1 408") == (protocol == "http1")


@case(table.WEBSOCKET_CLOSE)
def test_websocket_whose_close_frame_is_not_answered_is_closed(virtual):
    def read_to_close_frame():
        connection, websocket = virtual.http1(), WSConnection(ConnectionType.CLIENT)
        connection.send(websocket.send(Request("h", "/v3/kv/range")))
        websocket.receive_data(connection.read())
        connection.send(websocket.send(TextMessage('{"key": "aw=="}')))
        while not (closes := [each for each in websocket.events() if isinstance(each, CloseConnection)]):
            websocket.receive_data(connection.read())
        return connection, websocket.send(closes[0].response())

    silent, _ = read_to_close_frame()
    polite, reply = read_to_close_frame()
    polite.send(reply)
    assert closed_after(virtual, silent, table.WEBSOCKET_CLOSE) == b""
    assert count(virtual, table.WEBSOCKET_CLOSE, CLOSED) == 1


@pytest.mark.parametrize("method", ["Bidi", "Unary"])
@pytest.mark.parametrize("together", [True, False])
def test_only_one_large_gzip_message_is_served_per_loop_iteration(method, together):
    """gzip can expand 1000:1, so the number of received bytes does not bound the processing time."""
    server = Server()
    seen = []
    if method == "Bidi":
        server.router.stream("/test.Echo/Long", "bidi_stream", lambda call: setattr(call, "on_message", seen.append))
    else:
        server.router.unary("/test.Echo/Long", lambda call, message: seen.append(message))
    server.conn.receive(frames.PREFACE + frames.settings_frame([]))
    server.conn.take_output()
    write_requests = []
    server.conn.wants_write = write_requests.append
    packed = gzip.compress(bytes(1_000_000))
    message = b"\1" + len(packed).to_bytes(4, "big") + packed
    head = encode_fields(rpc_fields(b"/test.Echo/Long", (b"grpc-encoding", b"gzip")))
    if method == "Unary":
        streams = range(1, 41, 2)
        parts = [frames.frame(frames.HEADERS, 4, n, head) + frames.frame(frames.DATA, 1, n, message) for n in streams]
    else:
        server.conn.receive(frames.frame(frames.HEADERS, 4, 1, head))
        parts = [frames.frame(frames.DATA, 0, 1, message * 10)] * 2
    for data in [b"".join(parts)] if together else parts:
        server.conn.receive(data)
    for turn in range(1, 20):
        assert len(seen) == turn
        assert write_requests.pop() is server.conn
        server.conn.take_output()
    while write_requests:
        write_requests.clear()
        server.conn.take_output()
    assert not server.conn.reading_paused
    assert server.method("Long").received == 20
    server.conn.lost()
    assert server.stats.requests.used == 0


def test_gzip_compression_work_is_limited_per_event_loop_iteration():
    peer = Peer()
    size = COMPRESSED_BYTES // 2
    for _ in range(2):
        stream = peer.call(b"3 %d" % size, "/test.Echo/ServerStream", grpc_encoding="gzip")
        assert messages(peer.data[stream]) == [(flag, b"m" * size) for flag in (1, 1, 0)]


def test_response_too_large_to_buffer_is_sent_uncompressed_immediately():
    peer = Peer()
    stream = peer.call(b"", "/test.Echo/Hang", grpc_encoding="gzip")
    hanging, _ = peer.server.service.hanging[-1]
    hanging.start_response(COMPRESSED_RESPONSE_BYTES + 1)
    hanging.send_part(b"first")
    peer.turn()
    assert peer.data[stream] == (COMPRESSED_RESPONSE_BYTES + 1).to_bytes(5, "big") + b"first"
