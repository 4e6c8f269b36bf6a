"""Tests for how a member handles a peer that hangs, sends malformed data or loses messages."""

from collections.abc import Callable

import pytest

from quorate.peer.codec import LINK_HEARTBEAT, MessageDecoder, frame
from quorate.peer.exchange import Dialer, Dialled
from quorate.peer.peer import STREAM_WAIT_NS, Peer, PeerOwner, PeerStats
from quorate.peer.pipeline import QUEUE, WORKERS
from quorate.peer.stream import MESSAGE, MSGAPP, REDIAL_NS
from quorate.peer.versions import Identity
from quorate.raft.codec import encode_message
from quorate.raft.types import MSG_APP, MSG_HEARTBEAT, MSG_PROP, MSG_VOTE, Entry, Message
from quorate.wire.web import HttpReply
from tests.support.fakes.loop import MS, SECOND, member_loop
from tests.unit.storage.log_lines import Lines

STREAM_HEAD = b"HTTP/1.1 200 OK\r\nX-Server-Version: 3.7.4\r\nTransfer-Encoding: chunked\r\n\r\n"
LOCAL_ID, REMOTE_ID = 1, 2


class FakeDialer(Dialer):
    """A fake dialer that records each connection attempt and lets it succeed immediately."""

    def __init__(self) -> None:
        self.dialled: list[tuple[str, Dialled]] = []

    def dial(self, url: str, dialled: Dialled) -> None:
        self.dialled.append((url, dialled))
        dialled.wants_write = lambda _: None
        dialled.take_output()


class Network(PeerOwner):
    """A fake network that records the callbacks that it receives from a Peer."""

    def __init__(self) -> None:
        self.fake_loop = member_loop(1)
        self.sockets = FakeDialer()
        self.lines = Lines()
        super().__init__(self.fake_loop, self.lines, self.sockets, Identity(LOCAL_ID, 7, []))
        self.messages: list[Message] = []
        self.unreachable_peers: list[int] = []
        self.refusals = 0

    def received(self, peer_id: int, messages: list[Message]) -> None:
        self.messages += messages

    def refused(self, peer_id: int) -> None:
        self.refusals += 1

    def unreachable(self, peer_id: int) -> None:
        self.unreachable_peers.append(peer_id)


class Stream(HttpReply):
    """A stream that the peer has opened."""

    def __init__(self) -> None:
        super().__init__()
        self.written = b""
        self.waiting = 0

    def write(self, chunk: bytes) -> None:
        self.written += chunk

    def end(self) -> None:
        self.ended = True

    def queued_bytes(self) -> int:
        return self.waiting


def peer_in(network: Network) -> Peer:
    return Peer(network, REMOTE_ID, ["http://a:1", "http://b:1"], PeerStats(), False)


def started_peer(network: Network) -> tuple[Peer, list[tuple[str, Dialled]]]:
    """Start a Peer. Return it and the two streams that it dialed: the msgapp stream, then the message stream."""
    peer = peer_in(network)
    peer.start()
    assert len(network.sockets.dialled) == 2
    return peer, network.sockets.dialled


@pytest.mark.parametrize(
    "data", [b"", STREAM_HEAD, STREAM_HEAD + b"40\r\n\1\0\0\0\0", STREAM_HEAD + b"9\r\n\1" + (1).to_bytes(8, "big")]
)
def test_hung_stream_times_out_and_is_redialed_at_the_next_url(data: bytes) -> None:
    network = Network()
    peer, dialled = started_peer(network)
    url, first = dialled[0]
    if data:
        first.receive(data)
    assert (peer.active_since_ns > 0) == bool(data)
    network.fake_loop.advance(network.identity.read_timeout_ns - MS)
    first.tick(network.fake_loop.now_ns)
    assert not first.closed
    network.fake_loop.advance(2 * MS)
    first.tick(network.fake_loop.now_ns)
    assert first.closed
    assert peer.active_since_ns == 0
    network.fake_loop.advance(REDIAL_NS)
    assert len(dialled) == 3
    assert dialled[2][0] != url
    dialled[2][1].receive(STREAM_HEAD + b"1\r\n" + LINK_HEARTBEAT + b"\r\n")
    assert peer.active_since_ns > 0
    assert network.messages == []


@pytest.mark.parametrize(
    "response",
    [
        b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\n<html>",
        STREAM_HEAD.replace(b"3.7.4", b"2.0.0"),
        STREAM_HEAD.replace(b"3.7.4", b"x"),
        b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n",
        b"HTTP/1.1 412 Precondition Failed\r\nX-Etcd-Cluster-ID: 8\r\nContent-Length: 0\r\n\r\n",
        b"HTTP/1.1 410 Gone\r\nX-Etcd-Cluster-ID: 8\r\nContent-Length: 0\r\n\r\n",
        b"220 mail.example.com ESMTP\r\n\r\n",
        STREAM_HEAD + b"1\r\n\7\r\n",
        STREAM_HEAD + b"9\r\n\2" + b"\xff" * 8 + b"\r\n",
        STREAM_HEAD + b"b\r\n\2" + (2).to_bytes(8, "big") + b"\xff\xff\r\n",
        STREAM_HEAD + b"0\r\n\r\n",
    ],
)
def test_malformed_data_closes_the_stream_and_is_not_delivered(response: bytes) -> None:
    network = Network()
    peer, dialled = started_peer(network)
    dialled[0][1].receive(response)
    assert dialled[0][1].closed
    assert (network.messages, peer.active_since_ns) == ([], 0)
    network.fake_loop.advance(REDIAL_NS)
    assert len(dialled) == 3


@pytest.mark.parametrize(
    ("reason", "writing", "expected"),
    [("connection refused", False, [0, 1, 1, 1]), ("connection refused", True, [0] * 4), ("EOF", False, [0] * 4)],
)
def test_refusal_is_reported_once_all_streams_end_and_all_urls_refuse(
    reason: str, writing: bool, expected: list[int]
) -> None:
    network = Network()
    peer, dialled = started_peer(network)
    if writing:
        peer.attach(MESSAGE, Stream())
    for _, stream in dialled:
        stream.receive(STREAM_HEAD)
        stream.lost()
    for count in expected:
        network.fake_loop.advance(REDIAL_NS)
        for _, stream in dialled[-2:]:
            stream.refused(reason)
        assert network.refusals == count


def test_log_names_the_stream_that_failed_to_dial_or_read() -> None:
    network = Network()
    _, dialled = started_peer(network)
    dialled[1][1].receive(STREAM_HEAD)
    dialled[0][1].refused("connection refused")
    dialled[1][1].lost()
    failed = [(msg, fields["error"]) for msg, fields in network.lines.lines if "error" in fields]
    assert failed == [
        (
            "peer became inactive (message send to peer failed)",
            "failed to dial 2 on stream MsgApp v2 (connection refused)",
        ),
        ("lost TCP streaming connection with remote peer", "unexpected EOF"),
        ("peer deactivated again", "failed to read 2 on stream Message (unexpected EOF)"),
    ]


def test_stream_delivers_messages_that_arrive_byte_by_byte() -> None:
    network = Network()
    _, dialled = started_peer(network)
    vote = frame(encode_message(Message(MSG_VOTE, LOCAL_ID, REMOTE_ID, 3)))
    data = STREAM_HEAD + b"%x\r\n" % (2 * len(vote)) + vote + vote + b"\r\n"
    for byte in data:
        dialled[1][1].receive(bytes([byte]))
    assert [(message.type, message.term) for message in network.messages] == [(MSG_VOTE, 3)] * 2


def append(index: int) -> Message:
    return Message(MSG_APP, REMOTE_ID, LOCAL_ID, 3, 3, index - 1, [Entry(0, 3, index, b"data")])


def sent_on(stream: Stream) -> list[int]:
    """Return the types of the Raft messages that were sent on a message stream."""
    return [message.type for message in MessageDecoder().feed(stream.written)]


def test_appends_fall_back_to_message_stream_when_msgapp_stream_is_lost() -> None:
    network = Network()
    peer, apps, messages = peer_in(network), Stream(), Stream()
    peer.attach(MSGAPP, apps)
    peer.attach(MESSAGE, messages)
    peer.send(append(1))
    peer.send(Message(MSG_HEARTBEAT, REMOTE_ID, LOCAL_ID, 3))
    peer.flush()
    assert b"data" in apps.written
    assert sent_on(messages) == [MSG_HEARTBEAT]
    assert apps.on_end is not None
    apps.on_end()
    assert network.unreachable_peers == [REMOTE_ID], "Raft must resend the messages that were in flight"
    peer.send(append(2))
    peer.flush()
    assert sent_on(messages) == [MSG_HEARTBEAT, MSG_APP]


def test_marked_proposal_travels_only_on_a_stream_that_announced_the_extensions() -> None:
    network = Network()
    peer, extended, plain = peer_in(network), Stream(), Stream()
    marked = Message(MSG_PROP, REMOTE_ID, LOCAL_ID, log_term=3, entries=[Entry(data=b"data")])
    dialled = len(network.sockets.dialled)
    peer.send(marked)
    assert len(network.sockets.dialled) == dialled, "a POST could reach a process that ignores marks"
    for stream in (extended, plain):
        peer.attach(MESSAGE, stream, stream is extended)
        peer.send(marked)
        peer.flush()
    assert (sent_on(extended), sent_on(plain)) == ([MSG_PROP], [])


@pytest.mark.parametrize("extended", [True, False])
def test_proposals_wait_briefly_after_a_stream_with_marks_has_ended(extended: bool) -> None:
    network, stream, woken = Network(), Stream(), []
    peer = peer_in(network)
    peer.attach(MESSAGE, stream, extended)
    stream.on_end()
    assert peer.has_capacity(lambda: woken.append(True)) != extended
    peer.heard(1)
    network.fake_loop.advance(STREAM_WAIT_NS)
    peer.tick(network.fake_loop.monotonic_ns())
    assert not woken, "the peer may be dead"
    peer.heard(1)
    peer.tick(network.fake_loop.monotonic_ns())
    assert bool(woken) == extended
    assert peer.has_capacity(lambda: None)


def test_replacing_a_stream_with_unsent_messages_reports_peer_unreachable() -> None:
    network = Network()
    peer, first, second = peer_in(network), Stream(), Stream()
    peer.attach(MESSAGE, first)
    peer.send(append(1))
    peer.attach(MESSAGE, second)  # replace the stream before the message is flushed
    assert network.unreachable_peers == [REMOTE_ID]
    peer.flush()
    assert sent_on(second) == []
    assert first.ended


@pytest.mark.parametrize(
    "end",
    [
        lambda post: post.refused("connection refused"),
        lambda post: post.lost(),
        lambda post: post.receive(b"HTTP/1.1 500 Internal Server Error\r\nContent-Length: 0\r\n\r\n"),
        lambda post: post.receive(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"),
    ],
)
def test_failed_pipeline_post_reports_peer_unreachable_and_switches_url(end: Callable[[Dialled], None]) -> None:
    network = Network()
    peer = peer_in(network)
    peer.send(append(1))
    url, post = network.sockets.dialled[0]
    end(post)
    assert network.unreachable_peers == [REMOTE_ID]
    assert peer.stats.sent_failures == 1
    peer.send(append(1))
    assert network.sockets.dialled[1][0] != url


def test_pipeline_to_unresponsive_peer_drops_messages_when_queue_is_full() -> None:
    network = Network()
    peer = peer_in(network)
    for index in range(WORKERS + QUEUE + 3):
        peer.send(append(index + 1))
    assert len(network.sockets.dialled) == WORKERS
    assert network.unreachable_peers == [REMOTE_ID] * 3
    notified: list[bool] = []
    assert not peer.has_capacity(lambda: notified.append(True))
    network.fake_loop.advance(6 * SECOND)
    for _, post in list(network.sockets.dialled):
        post.tick(network.fake_loop.now_ns)
    assert len(network.sockets.dialled) == 2 * WORKERS
    assert not notified
    peer.stop()
    assert notified == [True], "a stopped peer must release the waiter"


def test_messages_that_wait_for_a_post_move_to_a_new_message_stream() -> None:
    """A restarted member's first read would otherwise wait behind its acknowledgments, and block all later reads."""
    network = Network()
    peer = peer_in(network)
    for index in range(WORKERS + 3):
        peer.send(append(index + 1))
    stream = Stream()
    peer.attach(MESSAGE, stream)
    assert [message.index for message in MessageDecoder().feed(stream.written)] == [WORKERS, WORKERS + 1, WORKERS + 2]
    for _, post in list(network.sockets.dialled):
        post.receive(b"HTTP/1.1 204 No Content\r\n\r\n")
    assert len(network.sockets.dialled) == WORKERS


def test_posts_share_a_connection_and_are_not_repeated_if_it_closes() -> None:
    network = Network()
    peer = peer_in(network)
    proposal = Message(type=MSG_PROP, to=REMOTE_ID, entries=[Entry(data=b"write")])
    peer.send(proposal)
    ((_, connection),) = network.sockets.dialled
    for _ in range(10):
        connection.receive(b"HTTP/1.1 204 No Content\r\n\r\n")
        peer.send(proposal)
        assert connection.take_output().endswith(encode_message(proposal))
    connection.lost()
    network.fake_loop.advance(10 * SECOND)
    assert (len(network.sockets.dialled), network.unreachable_peers) == (1, [REMOTE_ID])


@pytest.mark.parametrize(("size", "refused"), [(65536, False), (65537, True)])
def test_the_response_to_a_post_is_limited_to_64_kib(size, refused) -> None:
    network = Network()
    peer_in(network).send(Message(type=MSG_PROP, to=REMOTE_ID))
    ((_, connection),) = network.sockets.dialled
    connection.receive(b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: %d\r\n\r\n" % size + bytes(size))
    assert (connection.closed, network.unreachable_peers) == (refused, [REMOTE_ID])
