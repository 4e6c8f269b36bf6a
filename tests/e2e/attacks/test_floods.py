"""A member keeps serving when its client port is flooded with HTTP/2 frames, requests, watches or leases."""

import threading
import zlib

import grpc
import pytest

from quorate.proto.rpc_pb2 import (
    Compare,
    LeaseGrantRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
    WatchRequest,
)
from quorate.wire import frames
from quorate.wire.headers import encode_fields, encode_integer
from tests.e2e.attacks.floods import FLOODS, flood, whole_frames
from tests.e2e.attacks.rig import (
    KV,
    MB,
    OPTIONS,
    HealthMonitor,
    RawConnection,
    call,
    data,
    headers,
    raw_connections,
    rpc_fields,
)
from tests.support.rpc import unary
from tests.support.wire import goaway_of

pytestmark = pytest.mark.process

WATCH = b"/etcdserverpb.Watch/Watch"
OPEN = headers(1, WATCH)
EXPECTED = {
    "RST_STREAM": [frames.ENHANCE_YOUR_CALM, frames.PROTOCOL_ERROR],
    "header table sizes": [frames.COMPRESSION_ERROR],
}


@pytest.mark.tier("ci")
@pytest.mark.parametrize("name", FLOODS)
def test_flood_of_useless_frames_gets_goaway(member, name):
    with HealthMonitor(member, 40) as monitor:
        client = RawConnection(member.client_port)
        client.send(OPEN)
        if name == "CONTINUATION":
            client.send(frames.frame(frames.HEADERS, 0, 3, b""))
        seen = threading.Thread(target=client.read_to_end)
        seen.start()
        if name == "header table sizes":
            for number in range(1, 3000):
                if not client.send(frames.frame(frames.HEADERS, 5, 2 * number + 1, b"\x20\x3f\xe1\x1f" * 4000)):
                    break
        else:
            flood(client, FLOODS[name], 1_000_000)
        seen.join(30)
        assert goaway_of(client.seen)[0] in EXPECTED.get(name, [frames.ENHANCE_YOUR_CALM])
        client.close()
        monitor.wait_served()


@pytest.mark.tier("release")
def test_member_survives_http2_rapid_reset(member):
    """Each call is reset immediately. When the server stops reading, the client opens a new connection."""
    request = RangeRequest(key=b"a").SerializeToString()
    calls = [
        call(stream, KV + b"Range", request) + frames.rst_stream(stream, frames.CANCEL)
        for stream in range(1, 100_000, 2)
    ]
    parts = [b"".join(calls[start : start + 100]) for start in range(0, len(calls), 100)]
    with HealthMonitor(member, 60) as monitor:
        for _ in range(10):
            client = RawConnection(member.client_port)
            client.discard_responses()
            for part in parts:
                if not client.send(part, within=0.5):
                    break
            client.close()
        monitor.wait_served()


@pytest.mark.tier("ci")
def test_hpack_bomb_gets_goaway(member):
    bomb = encode_fields(rpc_fields(KV + b"Range"))
    bomb += b"\x40\x01a" + encode_integer(4000, 0x7F, 0) + b"z" * 4000 + b"\xbe" * 10_000
    with HealthMonitor(member, 60) as monitor:
        for _ in range(200):
            client = RawConnection(member.client_port)
            client.send(frames.frame(frames.HEADERS, 5, 1, bomb))
            assert goaway_of(client.read_to_end())[0] == frames.ENHANCE_YOUR_CALM
            client.close()
        monitor.wait_served()


@pytest.mark.tier("ci")
def test_distinct_large_header_lists_use_bounded_memory(member):
    """Each header list is close to the size limit, and fills the connection's header caches."""
    with HealthMonitor(member, 120) as monitor, raw_connections(member.client_port, 20) as clients:
        for client in clients:
            client.discard_responses()
            for number in range(100):
                more = (b"x-%d" % number, b"v" * 900)
                client.send(headers(2 * number + 1, KV + b"Range", more, (b"x-big", b"w" * 12_000), end=True))
        monitor.wait_served()


@pytest.mark.tier("ci")
def test_incomplete_messages_on_many_streams_use_bounded_memory(member):
    """The memory for partly received requests is limited per connection, and also for all connections together."""
    prefix = b"\0" + (2_000_000).to_bytes(4, "big")
    with HealthMonitor(member, 250) as monitor, raw_connections(member.client_port, 2) as clients:
        for client in clients:
            client.discard_responses()
            client.send(frames.window_update(0, 1 << 20))
            for number in range(100):
                stream = 2 * number + 1
                part = headers(stream, KV + b"Put") + frames.frame(frames.DATA, 0, stream, prefix)
                part += frames.frame(frames.DATA, 0, stream, b"x" * 16384) * 60
                if not client.send(part):
                    break
        monitor.wait_served()


@pytest.mark.tier("ci")
def test_member_survives_gzip_bombs_and_invalid_gzip(member):
    compressor = zlib.compressobj(wbits=16 + zlib.MAX_WBITS, strategy=zlib.Z_RLE)  # gzip format
    bomb = b"".join([compressor.compress(bytes(MB)) for _ in range(200)]) + compressor.flush()
    assert len(bomb) < MB
    with HealthMonitor(member, 80) as monitor:
        client = RawConnection(member.client_port)
        client.discard_responses()
        for number in range(30):
            stream = 2 * number + 1
            message = bomb if number % 2 else bytes(range(256)) * 100
            body = b"\1" + len(message).to_bytes(4, "big") + message
            client.send(headers(stream, KV + b"Put", (b"grpc-encoding", b"gzip")))
            for at in range(0, len(body), 16384):
                piece = body[at : at + 16384]
                client.send(frames.frame(frames.DATA, 1 if at + 16384 >= len(body) else 0, stream, piece))
        monitor.wait_served()
        client.close()


def deep_txn(levels: int) -> bytes:
    """Encode a TxnRequest with transactions nested `levels` deep."""

    def field(number: int, content: bytes) -> bytes:
        return encode_integer(number << 3 | 2, 0x7F, 0) + varint(len(content)) + content

    def varint(value: int) -> bytes:
        out = bytearray()
        while value >= 128:
            out.append(value & 0x7F | 0x80)
            value >>= 7
        return bytes([*out, value])

    body = b""
    for _ in range(levels):
        body = field(2, field(4, body))
    return body


@pytest.mark.tier("ci")
def test_member_survives_deeply_nested_transactions_and_protobuf_groups(member):
    with HealthMonitor(member, 220) as monitor:
        client = RawConnection(member.client_port)
        client.discard_responses()
        for number, body in enumerate([deep_txn(40), deep_txn(5000), b"\x0b" * 500_000, b"\x12\x00" * 700_000] * 3):
            client.send(call(2 * number + 1, KV + b"Txn", body))
        monitor.wait_served()
        client.close()


@pytest.mark.tier("ci")
def test_thousands_of_watchers_and_watch_streams_use_bounded_memory(member):
    create = WatchRequest(create_request=WatchCreateRequest(key=b"w", range_end=b"x")).SerializeToString()
    with HealthMonitor(member, 200) as monitor:
        client = RawConnection(member.client_port)
        client.discard_responses()
        client.send(frames.window_update(0, 1 << 30) + frames.settings_frame([(4, 1 << 30)]) + OPEN)
        for _ in range(20):
            client.send(data(1, create, end=False) * 500)
            monitor.wait_served(1)
        for stream in range(3, 4003, 2):
            client.send(headers(stream, WATCH) + data(stream, create, end=False))
        with grpc.insecure_channel(member.endpoint, options=OPTIONS) as channel:
            put = unary(channel, "KV/Put")
            for _ in range(5):
                put(PutRequest(key=b"w1", value=b"v"), timeout=60)
        monitor.wait_served()
        client.close()


@pytest.mark.tier("ci")
def test_member_survives_flood_of_lease_grants_and_transactions(member):
    with HealthMonitor(member, 120) as monitor:
        clients = [RawConnection(member.client_port) for _ in range(4)]
        compare = Compare(key=b"t", target=Compare.VERSION, version=0)
        op = RequestOp(request_put=PutRequest(key=b"t", value=b"1"))
        txn = TxnRequest(compare=[compare], failure=[op]).SerializeToString()
        grant = LeaseGrantRequest(TTL=600).SerializeToString()
        for client in clients:
            client.discard_responses()
            for number in range(2000):
                stream = 4 * number + 1
                part = call(stream, b"/etcdserverpb.Lease/LeaseGrant", grant)
                client.send(part + call(stream + 2, KV + b"Txn", txn))
        monitor.wait_served()
        for client in clients:
            client.close()


def test_max_concurrent_streams_is_advertised_and_enforced():
    """The limit appears in SETTINGS, and streams above it get REFUSED_STREAM."""
    from tests.support.oracle import Member

    small = Member("quorate", flags=["--max-concurrent-streams=10"])
    try:
        small.start()
        client = RawConnection(small.client_port)
        for stream in range(1, 41, 2):
            client.send(headers(stream, WATCH))
        client.send(call(41, b"/etcdserverpb.Nothing/Here", b""))
        while not any(kind == frames.RST_STREAM and stream == 39 for kind, _, stream, _ in whole_frames(client.seen)):
            assert client.read()
        found = whole_frames(client.seen)
        refused = {stream for kind, _, stream, code in found if kind == frames.RST_STREAM and code == b"\0\0\0\x07"}
        assert refused >= set(range(21, 40, 2))
        assert not refused & set(range(1, 20, 2))
        settings = next(payload for kind, flags, _, payload in found if kind == frames.SETTINGS and not flags)
        assert b"\0\x03\0\0\0\x0a" in settings
        client.close()
    finally:
        small.close()
