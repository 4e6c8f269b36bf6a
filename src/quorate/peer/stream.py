"""The two endless streams between a pair of members, in both directions.

Whoever wants to receive dials: its `StreamReader` sends GET /raft/stream/<kind>/<own id>, and the other member's
`StreamWriter` puts messages into the body of the response, which never ends. So a pair of members has four connections.
A reader that loses its stream dials again, at most every 100 ms, another of the peer's URLs each time. A writer has a
stream or has none; a new one replaces the old.

Signs of life: a writer sends a link heartbeat three times in a reader's timeout, a reader gives up after a read timeout
(5 s unless `Identity` says otherwise) of silence, a writer after a write timeout in which its connection has taken
nothing. To see that it takes something, however slowly, a writer hands over what is much in pieces, each when the one
before is taken; behind more that left at once it waits as long as for so many pieces. Up to MAX_QUEUED_BYTES wait;
beyond that messages are dropped, and raft hears of it. Proposals are not even made while more than ROOMY_BYTES wait, as
nobody would repeat them. Entries that wait already are not queued again: raft repeats
them with each heartbeat until they are answered for, and a slow link would carry nothing but copies.
Source: etcd server/etcdserver/api/rafthttp/stream.go.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from quorate.base.units import MILLISECOND
from quorate.interfaces import Loop, Timer
from quorate.peer.codec import (
    LINK_HEARTBEAT,
    MESSAGE_HEARTBEAT,
    AppDecoder,
    AppEncoder,
    EntryRun,
    MessageDecoder,
    frame,
)
from quorate.peer.exchange import Dialer, Exchange, Field, Reply, request_of
from quorate.peer.owner import Owner
from quorate.peer.versions import (
    CLUSTER_ID,
    MISMATCH,
    RAFT_TO,
    UNSAID,
    VERSION,
    Identity,
    compatible,
    value_of,
    version_of,
)
from quorate.raft.codec import encode_message
from quorate.raft.types import MSG_APP, Message
from quorate.wire.web import HttpReply

MSGAPP: Final = 0
MESSAGE: Final = 1
PATHS: Final = ("/raft/stream/msgapp", "/raft/stream/message")
KINDS: Final = ("stream MsgApp v2", "stream Message")

REDIAL_NS: Final = 100 * MILLISECOND
MAX_QUEUED_BYTES: Final = 64 << 20
ROOMY_BYTES: Final = 8 << 20
AT_ONCE_BYTES: Final = 512 << 10  # what a turn's messages may have together to leave in this turn
OUTPUT_BYTES: Final = 2 * AT_ONCE_BYTES  # what a connection must give at once so that they do
PIECE_BYTES: Final = 64 << 10


class StreamReader(Reply):
    """Keeps one stream from a peer open."""

    def __init__(self, loop: Loop, dialer: Dialer, identity: Identity, remote_id: int, kind: int, owner: Owner) -> None:
        self._loop = loop
        self._dialer = dialer
        self._identity = identity
        self._remote_id = remote_id
        self._kind = kind
        self._owner = owner
        self._url = ""
        self._exchange: Exchange | None = None  # once it is cancelled, nothing more is heard of it
        self._decoder: AppDecoder | MessageDecoder | None = None  # while the stream stands
        self._timer: Timer | None = None
        self._stopped = False

    def start(self) -> None:
        self._timer = None
        if self._stopped:
            return
        self._url = url = self._owner.url()
        headers = [*self._identity.headers, (RAFT_TO, b"%x" % self._remote_id)]
        request = request_of(b"GET", url, f"{PATHS[self._kind]}/{self._identity.member_id:x}", headers)
        self._exchange = Exchange(self._loop.monotonic_ns, request, self, self._identity.read_timeout_ns)
        self._dialer.dial(url, self._exchange)

    def stop(self) -> None:
        """Close, for good."""
        self._stopped = True
        if self._timer is not None:
            self._timer.cancel()
        self._cancel()

    def on_head(self, status: int, headers: list[Field]) -> None:
        """See whether the stream stands."""
        refusal = self._refusal(status, headers)
        if refusal:
            self._break(refusal)
        elif self._kind == MSGAPP:
            self._decoder = AppDecoder(self._identity.member_id, self._remote_id)
        else:
            self._decoder = MessageDecoder()

    def _refusal(self, status: int, headers: list[Field]) -> str:
        """See what the peer says to our request; "" when the stream stands, else why not."""
        if status == 410 and value_of(headers, CLUSTER_ID) == self._identity.cluster_text:
            self._owner.removed()
            return "removed member"
        if status == 412:
            cluster = value_of(headers, CLUSTER_ID)
            if cluster in (b"", self._identity.cluster_text):
                return "incompatible version, or another member is meant"
            self._owner.in_other_cluster(cluster.decode("latin-1"))
            return MISMATCH
        if status == 404:
            return "peer does not know this member yet"
        if status != 200:
            return f"unhandled http status {status}"
        version = version_of(headers, VERSION)
        if version is None or version == UNSAID or not compatible(version, UNSAID):
            return "unsupported stream type"
        self._owner.reader_up(self._kind, version)
        return ""

    def on_body(self, data: bytes) -> None:
        if self._decoder is None:
            return
        try:
            messages = self._decoder.feed(data)
        except ValueError as error:
            self._break(str(error))
            return
        if messages:
            self._owner.received(messages, len(data))

    def _break(self, reason: str) -> None:
        self._cancel()
        self.on_end(reason)

    def _cancel(self) -> None:
        if self._exchange is not None:
            self._exchange.cancel()

    def on_end(self, error: str) -> None:
        """The stream is gone: dial again in a moment."""
        self._decoder = None
        if self._stopped:
            return
        self._owner.reader_down(self._kind, self._url, error or "EOF")
        if not self._stopped and self._timer is None:
            self._timer = self._loop.later(REDIAL_NS, self.start)


class StreamWriter:
    """Writes to whatever stream the peer has opened last."""

    def __init__(self, loop: Loop, identity: Identity, kind: int, owner: Owner, runs: EntryRun) -> None:
        self._loop = loop
        self._limit_ns = identity.write_timeout_ns
        self._heartbeat_ns = identity.read_timeout_ns // 3
        self._kind = kind
        self._owner = owner
        self._runs = runs
        self._encoder = AppEncoder(runs)
        self._reply: HttpReply | None = None
        self._parts: list[bytes] = []
        self._queue: deque[bytes] = deque()  # pieces, behind what the reply has
        self._queued = 0
        self._term = 0  # of the last entries that were added: the leader's, and the last index
        self._index = 0
        self._given = 0  # bytes that the reply got since the connection took all that it had
        self._taken = 0  # bytes that the connection took then: it takes nothing more until most of them have left
        self._stuck_ns = 0  # since when the connection has taken nothing
        self._beat_ns = 0  # when the last link heartbeat was sent

    @property
    def attached(self) -> bool:
        return self._reply is not None

    def attach(self, reply: HttpReply) -> None:
        """Write here from now on; `reply` has been started."""
        self.close()
        self._reply = reply
        self._encoder = AppEncoder(self._runs)
        self._stuck_ns = 0
        reply.on_end = lambda: self._ended(reply)
        reply.on_drain = self._drained
        self.beat()

    def full(self) -> bool:
        """Tell whether so much is queued that a message must be dropped."""
        return self._queued > MAX_QUEUED_BYTES

    def roomy(self) -> bool:
        """Tell whether so little is queued that proposals may follow."""
        return self._queued <= ROOMY_BYTES

    def without_waiting(self, message: Message) -> Message | None:
        """Return a message without those of its entries that still wait here; None when all do.

        The others must not be left out with them: raft takes them for sent, and the follower could use nothing of what
        comes behind the gap.
        """
        reply, entries = self._reply, message.entries
        if reply is None or not entries or message.type != MSG_APP:
            return message
        waiting = bool(self._queue) or reply.queued_bytes() > 0
        if not waiting or message.term != self._term or entries[0].index > self._index:
            return message
        count = self._index + 1 - entries[0].index
        if count >= len(entries):
            return None
        rest = Message(MSG_APP, message.to, message.frm, message.term, entries[count - 1].term, self._index)
        rest.entries = entries[count:]
        rest.commit = message.commit
        return rest

    def add(self, message: Message) -> None:
        """Add a message to the next `flush`."""
        if message.type == MSG_APP and message.entries:
            self._term = message.term
            self._index = message.entries[len(message.entries) - 1].index
        if self._kind == MSGAPP:
            self._parts.append(self._encoder.encode(message))
        else:
            self._parts.append(frame(encode_message(message)))

    def flush(self) -> int:
        """Queue what was added on the stream, and return how many bytes that is."""
        if not self._parts:
            return 0
        data = b"".join(self._parts)
        self._parts = []
        self._write(data)
        return len(data)

    def _write(self, data: bytes) -> None:
        reply = self._reply
        if reply is None:
            return
        ahead = reply.queued_bytes()
        if not self._queue and ahead + len(data) <= AT_ONCE_BYTES:
            self._give(reply, data)
            return
        for start in range(0, len(data), PIECE_BYTES):
            self._queue.append(data[start : start + PIECE_BYTES])
        self._queued += len(data)
        if ahead == 0:
            self._give_piece(reply)

    def _drained(self) -> None:
        """The connection has taken what it had."""
        self._stuck_ns = 0
        self._taken = self._given
        self._given = 0
        if self._queue and self._reply is not None:
            self._give_piece(self._reply)

    def _give_piece(self, reply: HttpReply) -> None:
        piece = self._queue.popleft()
        self._queued -= len(piece)
        self._give(reply, piece)
        self._owner.drained()

    def _give(self, reply: HttpReply, data: bytes) -> None:
        self._given += len(data)
        reply.write(data)

    def beat(self) -> None:
        if self._reply is not None:
            self._beat_ns = self._loop.monotonic_ns()
            self._write(LINK_HEARTBEAT if self._kind == MSGAPP else MESSAGE_HEARTBEAT)

    def tick(self, now_ns: int) -> None:
        """Send a link heartbeat when it is due; give up a stream that takes nothing. Called often."""
        reply = self._reply
        if reply is None:
            return
        if reply.queued_bytes() == 0:
            self._stuck_ns = 0
        elif self._stuck_ns == 0:
            self._stuck_ns = now_ns
        elif now_ns - self._stuck_ns > self._limit_ns * max(1, self._taken // PIECE_BYTES):
            self._forget()
            reply.abort()
            self._owner.writer_down(self._kind, "i/o timeout")
            return
        if now_ns - self._beat_ns >= self._heartbeat_ns:
            self.beat()

    def _ended(self, reply: HttpReply) -> None:
        if self._reply is reply:
            self._forget()
            self._owner.writer_down(self._kind, "EOF")

    def close(self) -> None:
        reply = self._reply
        self._forget()
        if reply is not None:
            reply.end()

    def _forget(self) -> None:
        self._reply = None
        self._parts = []
        self._queue.clear()
        self._queued = 0
        self._given = 0
        self._taken = 0
        self._index = 0
