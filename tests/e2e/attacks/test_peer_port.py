"""Malformed and hostile peer protocol messages on a peer port without TLS."""

import os
import threading

import pytest

from quorate.raft.codec import encode_message
from quorate.raft.types import MSG_APP, MSG_HEARTBEAT, MSG_SNAP, ConfState, Entry, Message, Snapshot
from quorate.wire import frames
from tests.e2e.attacks.floods import FLOODS, flood
from tests.e2e.attacks.rig import LIMIT_S, MB, HealthMonitor, RawConnection, raw_connections
from tests.support.oracle import Member
from tests.support.wire import goaway_of

pytestmark = pytest.mark.process


class PeerPort:
    """The member's peer port, with the cluster ID and member ID that any client can read from /members."""

    def __init__(self, member: Member) -> None:
        self.port = member.peer_port
        client = RawConnection(self.port, b"GET /members HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n")
        head = client.read_to_end().decode()
        self.cluster = head.lower().split("x-etcd-cluster-id: ")[1].split("\r\n")[0]
        self.id = int(head.split('"id":')[1].split(",")[0])
        client.close()

    def post(self, path: str, body: bytes, sender: int = 7, length: int | None = None) -> bytes:
        """Build a POST request with the headers of the peer protocol."""
        lines = [f"POST {path} HTTP/1.1", "Host: h", "X-Server-Version: 3.5.0", "X-Min-Cluster-Version: 3.0.0"]
        lines += [f"X-Etcd-Cluster-ID: {self.cluster}", f"X-Server-From: {sender:x}", "X-PeerURLs: http://127.0.0.1:1"]
        lines += [f"Content-Length: {len(body) if length is None else length}", "", ""]
        return "\r\n".join(lines).encode() + body


@pytest.fixture(scope="module")
def peer(member):
    return PeerPort(member)


def status_line(port: int, request: bytes) -> bytes:
    """Send a request, and return the status line of the response."""
    client = RawConnection(port, request)
    while b"\r\n" not in client.seen and client.read():
        pass
    client.close()
    return client.seen.split(b"\r\n")[0]


def test_large_content_length_does_not_preallocate_memory(member, peer):
    with (
        HealthMonitor(member, 60) as monitor,
        raw_connections(peer.port, 100, peer.post("/raft", b"x" * 1000, length=60 * MB)),
    ):
        too_long = status_line(peer.port, peer.post("/raft", b"", length=10**12))
        assert too_long == b"HTTP/1.1 413 Request Entity Too Large"
        monitor.wait_served()


@pytest.mark.tier("ci")
def test_concurrent_large_raft_messages_use_bounded_memory(member, peer):
    """A single message may be large, but all messages together must fit the listener's memory budget."""
    beginning = peer.post("/raft", b"", length=60 * MB)
    with HealthMonitor(member, 350) as monitor, raw_connections(peer.port, 4, beginning) as clients:
        for _ in range(50):
            for client in clients:
                client.send(bytes(MB))
        monitor.wait_served()


@pytest.mark.tier("ci")
def test_raft_message_with_millions_of_empty_entries_is_rejected(member, peer):
    with HealthMonitor(member, 200) as monitor:
        for _ in range(3):
            status = status_line(peer.port, peer.post("/raft", b"\x08\x03" + b"\x3a\x00" * (8 * MB)))
            assert status == b"HTTP/1.1 400 Bad Request"
        monitor.wait_served()


@pytest.mark.tier("ci")
def test_member_survives_garbage_and_messages_from_unknown_peers(member, peer):
    unknown_messages = [
        Message(MSG_HEARTBEAT, peer.id, 7, 0),
        Message(MSG_APP, peer.id + 1, 7, 5, 5, 5, [Entry(0, 5, 6, b"x")], 5),
        Message(MSG_APP, peer.id, 7, 1, 1, 10**9, [Entry(0, 1, 10**9 + 1, b"x")], 10**9),
    ]
    bodies = [os.urandom(500), b"\x72\x02" * 5000, *map(encode_message, unknown_messages)]
    with HealthMonitor(member, 60) as monitor:
        for number in range(40):
            for path in ("/raft", "/leases", "/leases/internal", "/members/promote/5", "/raft/snapshot"):
                assert status_line(peer.port, peer.post(path, bodies[number % len(bodies)])).startswith(b"HTTP/1.1 ")
        monitor.wait_served()


def test_deeply_nested_json_is_rejected(member, peer):
    request = b"GET /members/hashkv HTTP/1.1\r\nHost: h\r\nContent-Length: 60000\r\n\r\n" + b"[" * 60_000
    with HealthMonitor(member, 40):
        for _ in range(20):
            assert status_line(peer.port, request) == b"HTTP/1.1 400 Bad Request"


@pytest.mark.tier("ci")
def test_thousands_of_unknown_peers_use_bounded_memory(member, peer):
    """The member remembers the X-PeerURLs header of unknown senders, but only for a limited number of senders."""
    body = encode_message(Message(MSG_HEARTBEAT, peer.id + 1, 7, 0))
    with HealthMonitor(member, 60) as monitor:
        for start in range(0, 3000, 100):
            requests = b"".join([peer.post("/raft", body, 1000 + number) for number in range(start, start + 100)])
            client = RawConnection(
                peer.port, requests + b"GET /version HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n"
            )
            assert client.read_to_end().count(b"HTTP/1.1 500") == 100
            client.close()
        monitor.wait_served()


def test_misaddressed_malformed_and_excess_snapshots_are_rejected(member, peer):
    misaddressed = Message(MSG_SNAP, peer.id + 1, 7, 5)
    misaddressed.snapshot = Snapshot(b"{}", 100, 5, ConfState([7], [], [], [], False))
    head = encode_message(misaddressed)
    body = len(head).to_bytes(8, "big") + head
    with HealthMonitor(member, 60) as monitor:
        refused = status_line(peer.port, peer.post("/raft/snapshot", body + b"x" * MB))
        assert refused == b"HTTP/1.1 500 Internal Server Error"
        assert status_line(peer.port, peer.post("/raft/snapshot", b"\xff" * 100)) == b"HTTP/1.1 400 Bad Request"
        beginning = peer.post("/raft/snapshot", (60 * MB).to_bytes(8, "big") + b"x" * 1000, length=70 * MB)
        with raw_connections(peer.port, 50, beginning) as clients:
            seen = [client for client in clients[4:] if client.read().startswith(b"HTTP/1.1 503")]
            assert len(seen) == 46
            monitor.wait_served()
        assert [name for name in os.listdir(f"{member.data_dir}/member/snap") if name.startswith("tmp")] == []


@pytest.mark.tier("ci")
def test_raft_stream_request_from_unknown_member_gets_404(member, peer):
    lines = f"X-Etcd-Cluster-ID: {peer.cluster}\r\nX-Server-Version: 3.5.0\r\nX-Raft-To: {peer.id:x}\r\n\r\n"
    with HealthMonitor(member, 60) as monitor:
        for number in range(200):
            request = f"GET /raft/stream/{'msgapp' if number % 2 else 'message'}/{number:x} HTTP/1.1\r\nHost: h\r\n"
            assert status_line(peer.port, (request + lines).encode()) == b"HTTP/1.1 404 Not Found"
        monitor.wait_served()


@pytest.mark.parametrize("name", ["PING", "SETTINGS", "CONTINUATION"])
def test_flood_of_useless_frames_gets_goaway(member, peer, name):
    """The peer port also accepts HTTP/2, so it needs the same protection against frame floods as the client port."""
    with HealthMonitor(member, 40) as monitor:
        client = RawConnection(peer.port)
        if name == "CONTINUATION":
            client.send(frames.frame(frames.HEADERS, 0, 3, b""))
        seen = threading.Thread(target=client.read_to_end)
        seen.start()
        flood(client, FLOODS[name], 1_000_000)
        seen.join(LIMIT_S)
        assert goaway_of(client.seen)[0] == frames.ENHANCE_YOUR_CALM
        client.close()
        monitor.wait_served()


@pytest.mark.tier("ci")
def test_member_survives_idle_and_slow_peer_connections(member, peer):
    partial_header = b"POST /raft HTTP/1.1\r\nX-A: "
    with (
        HealthMonitor(member, 100) as monitor,
        raw_connections(peer.port, 500, b""),
        raw_connections(peer.port, 100, partial_header) as slow,
    ):
        for _ in range(20):
            for client in slow:
                client.send(b"a")
            monitor.wait_served(1)
