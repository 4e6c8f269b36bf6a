"""A peer that misbehaves: it hangs, sends malformed data, or loses messages."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from quorate.peer.codec import LINK_HEARTBEAT, MessageDecoder, frame
from quorate.peer.exchange import Dialer, Dialled
from quorate.peer.peer import Peer, PeerOwner, PeerStats
from quorate.peer.pipeline import QUEUE, WORKERS
from quorate.peer.stream import MESSAGE, MSGAPP, REDIAL_NS
from quorate.peer.versions import Identity
from quorate.raft.codec import encode_message
from quorate.raft.types import MSG_APP, MSG_HEARTBEAT, MSG_VOTE, Entry, Message
from quorate.wire.web import HttpReply
from tests.unit.server.world import MS, SECOND, FakeLoop
from tests.unit.storage.loop import Lines

STANDS = b"HTTP/1.1 200 OK\r\nX-Server-Version: 3.7.4\r\nTransfer-Encoding: chunked\r\n\r\n"
OURS, THEIRS = 1, 2


class Sockets(Dialer):
    """Records each dial. Every connection is established at once."""

    def __init__(self) -> None:
        self.dialled: list[tuple[str, Dialled]] = []

    def dial(self, url: str, dialled: Dialled) -> None:
        self.dialled.append((url, dialled))
        dialled.wants_write = lambda _: None
        dialled.take_output()


class Network(PeerOwner):
    """Records a peer's callbacks."""

    def __init__(self) -> None:
        self.fake_loop = FakeLoop(1)
        self.sockets = Sockets()
        self.lines = Lines()
        super().__init__(self.fake_loop, self.lines, self.sockets, Identity(OURS, 7, []))
        self.messages: list[Message] = []
        self.unreachable_peers: list[int] = []

    def received(self, peer_id: int, messages: list[Message]) -> None:
        self.messages += messages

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
    return Peer(network, THEIRS, ["http://a:1", "http://b:1"], PeerStats(), False)


def reading(network: Network) -> tuple[Peer, list[tuple[str, Dialled]]]:
    """Return a peer that has dialled its two streams, the msgapp one first."""
    peer = peer_in(network)
    peer.start()
    assert len(network.sockets.dialled) == 2
    return peer, network.sockets.dialled


@pytest.mark.parametrize(
    "said", [b"", STANDS, STANDS + b"40\r\n\1\0\0\0\0", STANDS + b"9\r\n\1" + (1).to_bytes(8, "big")]
)
def test_a_peer_that_hangs_anywhere_in_a_stream_is_dialled_again_at_its_next_url(said: bytes) -> None:
    network = Network()
    peer, dialled = reading(network)
    url, first = dialled[0]
    if said:
        first.receive(said)
    assert (peer.active_since_ns > 0) == bool(said)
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
    dialled[2][1].receive(STANDS + b"1\r\n" + LINK_HEARTBEAT + b"\r\n")
    assert peer.active_since_ns > 0
    assert network.messages == []


@pytest.mark.parametrize(
    "answer",
    [
        b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\n<html>",
        STANDS.replace(b"3.7.4", b"2.0.0"),
        STANDS.replace(b"3.7.4", b"x"),
        b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n",
        b"HTTP/1.1 412 Precondition Failed\r\nX-Etcd-Cluster-ID: 8\r\nContent-Length: 0\r\n\r\n",
        b"HTTP/1.1 410 Gone\r\nX-Etcd-Cluster-ID: 8\r\nContent-Length: 0\r\n\r\n",
        b"220 mail.example.com ESMTP\r\n\r\n",
        STANDS + b"1\r\n\7\r\n",
        STANDS + b"9\r\n\2" + b"\xff" * 8 + b"\r\n",
        STANDS + b"b\r\n\2" + (2).to_bytes(8, "big") + b"\xff\xff\r\n",
        STANDS + b"0\r\n\r\n",
    ],
)
def test_malformed_data_closes_the_stream_and_is_not_delivered(answer: bytes) -> None:
    network = Network()
    peer, dialled = reading(network)
    dialled[0][1].receive(answer)
    assert dialled[0][1].closed
    assert (network.messages, peer.active_since_ns) == ([], 0)
    network.fake_loop.advance(REDIAL_NS)
    assert len(dialled) == 3


def test_the_log_says_which_stream_was_lost_and_which_could_not_be_had() -> None:
    network = Network()
    _, dialled = reading(network)
    dialled[1][1].receive(STANDS)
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


def test_a_stream_gives_its_messages_in_whatever_pieces_they_come() -> None:
    network = Network()
    _, dialled = reading(network)
    vote = frame(encode_message(Message(MSG_VOTE, OURS, THEIRS, 3)))
    said = STANDS + b"%x\r\n" % (2 * len(vote)) + vote + vote + b"\r\n"
    for byte in said:
        dialled[1][1].receive(bytes([byte]))
    assert [(message.type, message.term) for message in network.messages] == [(MSG_VOTE, 3)] * 2


def append(index: int) -> Message:
    return Message(MSG_APP, THEIRS, OURS, 3, 3, index - 1, [Entry(0, 3, index, b"data")])


def sent_on(stream: Stream) -> list[int]:
    """Return the kinds of the messages on a message stream."""
    return [message.type for message in MessageDecoder().feed(stream.written)]


def test_data_take_the_stream_that_is_left_when_theirs_is_lost() -> None:
    network = Network()
    peer, apps, messages = peer_in(network), Stream(), Stream()
    peer.attach(MSGAPP, apps)
    peer.attach(MESSAGE, messages)
    peer.send(append(1))
    peer.send(Message(MSG_HEARTBEAT, THEIRS, OURS, 3))
    peer.flush()
    assert b"data" in apps.written
    assert sent_on(messages) == [MSG_HEARTBEAT]
    assert apps.on_end is not None
    apps.on_end()
    assert network.unreachable_peers == [THEIRS], "what was on its way is lost, and raft must send it again"
    peer.send(append(2))
    peer.flush()
    assert sent_on(messages) == [MSG_HEARTBEAT, MSG_APP]


def test_raft_hears_of_what_was_lost_with_a_stream_that_another_replaces() -> None:
    network = Network()
    peer, first, second = peer_in(network), Stream(), Stream()
    peer.attach(MESSAGE, first)
    peer.send(append(1))
    peer.attach(MESSAGE, second)  # before the message has left
    assert network.unreachable_peers == [THEIRS]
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
def test_a_post_that_is_not_answered_as_it_should_be_counts_as_lost(end: Callable[[Dialled], None]) -> None:
    network = Network()
    peer = peer_in(network)
    peer.send(append(1))
    url, post = network.sockets.dialled[0]
    end(post)
    assert network.unreachable_peers == [THEIRS]
    assert peer.stats.sent_failures == 1
    peer.send(append(1))
    assert network.sockets.dialled[1][0] != url


def test_a_peer_that_answers_nothing_is_sent_no_more_than_fits() -> None:
    network = Network()
    peer = peer_in(network)
    for index in range(WORKERS + QUEUE + 3):
        peer.send(append(index + 1))
    assert len(network.sockets.dialled) == WORKERS
    assert network.unreachable_peers == [THEIRS] * 3
    told: list[bool] = []
    assert not peer.has_capacity(lambda: told.append(True))
    network.fake_loop.advance(6 * SECOND)
    for _, post in list(network.sockets.dialled):
        post.tick(network.fake_loop.now_ns)
    assert len(network.sockets.dialled) == 2 * WORKERS
    assert not told
    peer.stop()
    assert told == [True], "a stopped peer must release the waiter"
