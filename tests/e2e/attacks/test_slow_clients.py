"""A member's memory stays bounded when clients read responses or send requests slowly, or not at all."""

import grpc
import pytest

from quorate.proto.rpc_pb2 import PutRequest, RangeRequest, WatchCreateRequest, WatchRequest
from quorate.wire import frames
from tests.e2e.attacks.rig import KV, MB, OPTIONS, HealthMonitor, RawConnection, call, data, headers, raw_connections
from tests.support.rpc import unary

pytestmark = pytest.mark.process

EVERYTHING = RangeRequest(key=b"big/", range_end=b"big0").SerializeToString()
VALUES = 20


@pytest.fixture(scope="module")
def big(member):
    """The member, with 20 MB of values under the prefix big/."""
    with grpc.insecure_channel(member.endpoint, options=OPTIONS) as channel:
        put = unary(channel, "KV/Put")
        for number in range(VALUES):
            put(PutRequest(key=b"big/%d" % number, value=bytes([number]) * MB), timeout=30)
    return member


@pytest.mark.tier("ci")
def test_large_ranges_with_zero_flow_control_window_use_bounded_memory(big):
    """One client requests 3 GB of responses, and keeps its HTTP/2 flow-control window at zero."""
    with HealthMonitor(big, 250) as monitor:
        client = RawConnection(big.client_port)
        client.send(frames.settings_frame([(frames.SET_INITIAL_WINDOW_SIZE, 0)]))
        for number in range(150):
            client.send(call(2 * number + 1, KV + b"Range", EVERYTHING), 2)
        monitor.wait_served(20)
        client.close()


@pytest.mark.tier("ci")
def test_unread_large_range_responses_for_one_client_use_bounded_memory(big):
    with HealthMonitor(big, 250) as monitor:
        client = RawConnection(big.client_port, receive_buffer=4096)
        client.send(frames.window_update(0, 1 << 30) + frames.settings_frame([(4, 1 << 30)]))
        for number in range(150):
            client.send(call(2 * number + 1, KV + b"Range", EVERYTHING), 2)
        monitor.wait_served(20)
        client.close()


@pytest.mark.tier("ci")
def test_unread_large_range_responses_for_many_clients_use_bounded_memory(big):
    with HealthMonitor(big, 800) as monitor, raw_connections(big.client_port, 60, receive_buffer=4096) as clients:
        for client in clients:
            client.send(call(1, KV + b"Range", EVERYTHING) + call(3, KV + b"Range", EVERYTHING))
        monitor.wait_served(20)


@pytest.mark.tier("ci")
@pytest.mark.parametrize("path", [b"/metrics", b"/version", b"/nothing"])
def test_unread_pipelined_http1_responses_use_bounded_memory(member, path):
    request = b"GET %s HTTP/1.1\r\nHost: h\r\n\r\n" % path
    with HealthMonitor(member, 60) as monitor:
        client = RawConnection(member.client_port, request * 20, receive_buffer=4096)
        for _ in range(200):
            if not client.send(request * 500, 0.2):
                break
        monitor.wait_served(20)
        client.close()


@pytest.mark.tier("ci")
def test_unread_http2_metrics_responses_use_bounded_memory(member):
    from quorate.wire.headers import encode_fields

    block = encode_fields([(b":method", b"GET"), (b":scheme", b"http"), (b":path", b"/metrics"), (b"host", b"h")])
    with HealthMonitor(member, 100) as monitor:
        client = RawConnection(member.client_port)
        client.send(frames.settings_frame([(frames.SET_INITIAL_WINDOW_SIZE, 0)]))
        for start in range(0, 8000, 100):
            part = b"".join([frames.frame(frames.HEADERS, 5, 2 * n + 1, block) for n in range(start, start + 100)])
            if not client.send(part, 1):
                break
        monitor.wait_served(20)
        client.close()


@pytest.mark.tier("ci")
def test_unread_watches_on_many_connections_use_bounded_memory(member):
    """100 connections with 20 streams each watch a key that is written continuously."""
    create = WatchRequest(create_request=WatchCreateRequest(key=b"hot")).SerializeToString()
    with (
        HealthMonitor(member, 700) as monitor,
        raw_connections(member.client_port, 100, receive_buffer=4096) as clients,
    ):
        for client in clients:
            path = b"/etcdserverpb.Watch/Watch"
            streams = range(1, 41, 2)
            client.send(b"".join([headers(stream, path) + data(stream, create, end=False) for stream in streams]))
        with grpc.insecure_channel(member.endpoint, options=OPTIONS) as channel:
            put = unary(channel, "KV/Put")
            for number in range(300):
                put(PutRequest(key=b"hot", value=bytes([number % 256]) * 20_000), timeout=60)
        monitor.wait_served()


@pytest.mark.tier("ci")
def test_unread_watches_on_one_connection_use_bounded_memory(member):
    """The per-stream buffers of 2,000 watch streams must not add up without limit."""
    create = WatchRequest(create_request=WatchCreateRequest(key=b"hot")).SerializeToString()
    with HealthMonitor(member, 200) as monitor:
        client = RawConnection(member.client_port, receive_buffer=4096)
        client.send(frames.settings_frame([(frames.SET_INITIAL_WINDOW_SIZE, 0)]))
        for stream in range(1, 4001, 2):
            client.send(headers(stream, b"/etcdserverpb.Watch/Watch") + data(stream, create, end=False))
        with grpc.insecure_channel(member.endpoint, options=OPTIONS) as channel:
            put = unary(channel, "KV/Put")
            for number in range(100):
                put(PutRequest(key=b"hot", value=bytes([number % 256]) * 20_000), timeout=60)
        monitor.wait_served()
        client.close()


@pytest.mark.tier("ci")
def test_unread_watches_from_past_revisions_use_bounded_memory(member):
    """300 streams request the same 6 MB of events, with a flow-control window of zero."""
    with grpc.insecure_channel(member.endpoint, options=OPTIONS) as channel:
        put = unary(channel, "KV/Put")
        for number in range(60):
            put(PutRequest(key=b"past", value=bytes([number]) * 100_000), timeout=30)
    create = WatchRequest(create_request=WatchCreateRequest(key=b"past", start_revision=1)).SerializeToString()
    with HealthMonitor(member, 250) as monitor:
        client = RawConnection(member.client_port)
        client.discard_responses()
        client.send(frames.settings_frame([(frames.SET_INITIAL_WINDOW_SIZE, 0)]))
        for stream in range(1, 601, 2):
            client.send(headers(stream, b"/etcdserverpb.Watch/Watch") + data(stream, create, end=False))
        monitor.wait_served(50)
        client.close()


def test_messages_in_tiny_frames_use_bounded_memory(member):
    """When messages arrive in two-byte DATA frames, buffering them must not take much more memory than their size."""
    with HealthMonitor(member, 150) as monitor:
        client = RawConnection(member.client_port)
        client.discard_responses()
        size = 300_000
        for stream in range(1, 41, 2):
            client.send(headers(stream, KV + b"Put") + frames.frame(0, 0, stream, b"\0" + (1 << 20).to_bytes(4, "big")))
            client.send(frames.frame(0, 0, stream, b"xx") * (size // 2))
        monitor.wait_served(10)
        client.close()


@pytest.mark.tier("ci")
def test_member_survives_flood_of_maintenance_calls(big):
    """One client sends Snapshot, Hash, HashKV, Status and Defragment calls at once, and accepts no responses."""
    service = b"/etcdserverpb.Maintenance/"
    with HealthMonitor(big, 150) as monitor:
        client = RawConnection(big.client_port)
        client.discard_responses()
        client.send(frames.settings_frame([(frames.SET_INITIAL_WINDOW_SIZE, 0)]))
        for number in range(30):
            for place, method in enumerate((b"Snapshot", b"HashKV", b"Hash", b"Status")):
                client.send(call(8 * number + 2 * place + 1, service + method, b""))
        for number in range(3):
            client.send(call(1001 + 2 * number, service + b"Defragment", b""))
        monitor.wait_served()
        client.close()
