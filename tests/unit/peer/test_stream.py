"""Tests that peer streams send heartbeats and time out according to the configured timeouts."""

import pytest

from quorate.peer.codec import MESSAGE_HEARTBEAT, EntryRun, MessageDecoder
from quorate.peer.exchange import Exchange, Reply, request_of
from quorate.peer.owner import Owner
from quorate.peer.stream import MESSAGE, OUTPUT_BYTES, StreamWriter
from quorate.peer.versions import Identity
from quorate.raft.types import MSG_APP, Entry, Message
from quorate.sched.limits import Limits
from quorate.wire.endpoint import TransportStats
from quorate.wire.http1 import Http1Connection
from quorate.wire.web import Field, FunctionHandler, HttpReply, HttpRequest
from tests.support.fakes.loop import MS, SECOND, member_loop


class Socket(HttpReply):
    """A fake HTTP response. While `stuck` is set, its send buffer never drains."""

    def __init__(self) -> None:
        super().__init__()
        self.stuck = False
        self.written = b""
        self.aborted = False

    def start(self, status: int, headers: list[Field]) -> None:
        """Do nothing, because the response headers are sent before the writer is attached."""

    def write(self, data: bytes) -> None:
        self.written += data

    def queued_bytes(self) -> int:
        return 1 if self.stuck else 0

    def abort(self) -> None:
        self.aborted = True


class RecordingOwner(Owner):
    """Records the reasons why streams are closed."""

    def __init__(self) -> None:
        self.reasons: list[str] = []

    def writer_down(self, kind: int, reason: str) -> None:
        self.reasons.append(reason)

    def drained(self) -> None:
        pass


def test_heartbeat_interval_and_write_timeout_follow_configured_timeouts() -> None:
    loop, owner, reply = member_loop(1), RecordingOwner(), Socket()
    identity = Identity(1, 2, [], 12 * SECOND, 9 * SECOND)
    writer = StreamWriter(loop, identity, MESSAGE, owner, EntryRun())
    writer.attach(reply)
    beats = []
    for _ in range(100):
        loop.advance(100 * MS)
        writer.tick(loop.now_ns)
        beats.append(reply.written.count(MESSAGE_HEARTBEAT))
    # The first heartbeat is sent immediately. After that, the heartbeat interval is one third of the read timeout.
    assert (beats[0], beats[38], beats[40], beats[80]) == (1, 1, 2, 3)
    reply.stuck = True
    writer.tick(loop.now_ns)
    loop.advance(9 * SECOND)
    writer.tick(loop.now_ns)
    assert writer.attached
    loop.advance(100 * MS)
    writer.tick(loop.now_ns)
    assert not writer.attached
    assert reply.aborted
    assert owner.reasons == ["i/o timeout"]


class Receiver(Reply):
    """Collects the messages that the receiving member decodes from a stream."""

    def __init__(self) -> None:
        self.decoder = MessageDecoder()
        self.messages: list[Message] = []

    def on_body(self, data: bytes) -> None:
        self.messages += self.decoder.feed(data)

    def on_end(self, error: str) -> None:
        raise AssertionError(error)


@pytest.mark.parametrize(("count", "size", "bytes_per_second"), [(20, 700_000, 200_000), (4, 500_000, 30_000)])
def test_stream_on_slow_link_does_not_time_out_while_it_makes_progress(
    count: int, size: int, bytes_per_second: int
) -> None:
    loop, owner, receiver = member_loop(1), RecordingOwner(), Receiver()
    started_ns = loop.now_ns
    writer = StreamWriter(loop, Identity(1, 2, []), MESSAGE, owner, EntryRun())

    def attach(_: HttpRequest, reply: HttpReply) -> None:
        reply.start(200, [])
        writer.attach(reply)

    limits = Limits()
    limits.output_high_bytes = OUTPUT_BYTES
    server = Http1Connection(FunctionHandler(attach), limits, loop.monotonic_ns, "m2", TransportStats())
    client = Exchange(loop.monotonic_ns, request_of(b"GET", "http://m1", "/", []), receiver, 5 * SECOND)
    server.receive(client.take_output())
    sent = [Message(MSG_APP, 2, 1, index=index, entries=[Entry(0, 1, index, bytes(size))]) for index in range(count)]
    for message in sent:
        writer.add(message)
        writer.flush()
    in_flight = b""
    while len(receiver.messages) < len(sent):
        loop.advance(100 * MS)
        writer.tick(loop.now_ns)
        client.receive(in_flight[: bytes_per_second // 10])
        in_flight = in_flight[bytes_per_second // 10 :]
        if len(in_flight) < 65_536:  # like a socket, accept more data when the buffer is nearly empty
            in_flight += server.take_output()
        assert owner.reasons == []
        client.tick(loop.now_ns)
    assert [message.index for message in receiver.messages] == list(range(count))
    assert loop.now_ns - started_ns > 60 * SECOND
