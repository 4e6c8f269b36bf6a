"""The long-lived Raft streams between two members: two kinds in each direction, so four connections.

The receiver dials. Its `StreamReader` sends GET /raft/stream/<kind>/<own id>, and the other member's `StreamWriter`
writes messages into the endless response body. A reader that loses its stream redials after 100 ms, with the peer's
next URL. A writer has at most one stream, and a new one replaces the old.

Liveness: a writer sends three link heartbeats per read timeout. A reader drops its stream after a read timeout without
data (5 s by default, see `Identity`). A writer drops its stream after a write timeout in which the connection accepted
nothing. To notice slow progress, the writer passes large output to the connection one chunk at a time. If the
connection last accepted several chunks' worth at once, the timeout is multiplied by that number.

History: the response has the writer's history ID in a header. If the ID changes, as it does soon after a bootstrap, a
link heartbeat carries the new one ahead of all later messages. Only readers that have sent the header get that.

Backpressure: above MAX_QUEUED_BYTES, messages are dropped and Raft is notified. Proposals are held back above
PROPOSAL_QUEUE_BYTES, because a dropped proposal times out. Entries that are still queued are not queued again.
Raft resends them with each heartbeat until they are acknowledged, so a slow link would otherwise carry only duplicates.

Source: etcd server/etcdserver/api/rafthttp/stream.go.
"""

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
    DEFAULT_VERSION,
    MISMATCH,
    RAFT_TO,
    VERSION,
    Identity,
    compatible,
    history_of,
    value_of,
    version_of,
)
from quorate.raft.codec import encode_message
from quorate.raft.types import MSG_APP, MSG_HEARTBEAT, Message
from quorate.wire.web import HttpReply

MSGAPP: Final = 0
MESSAGE: Final = 1
PATHS: Final = ("/raft/stream/msgapp", "/raft/stream/message")
KINDS: Final = ("stream MsgApp v2", "stream Message")

REDIAL_NS: Final = 100 * MILLISECOND
MAX_QUEUED_BYTES: Final = 64 << 20
PROPOSAL_QUEUE_BYTES: Final = 8 << 20
IMMEDIATE_BYTES: Final = 512 << 10  # messages up to this total size are sent in the same event-loop iteration
OUTPUT_BYTES: Final = 2 * IMMEDIATE_BYTES  # the output per iteration that a connection must allow for that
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
        self._exchange: Exchange | None = None  # makes no further callbacks once it is canceled
        self._decoder: AppDecoder | MessageDecoder | None = None  # set while the stream is established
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
        """Close the stream permanently."""
        self._stopped = True
        if self._timer is not None:
            self._timer.cancel()
        self._cancel()

    def on_head(self, status: int, headers: list[Field]) -> None:
        """Check whether the peer has accepted the stream."""
        history = history_of(headers)
        if status in (200, 404, 410) and value_of(headers, CLUSTER_ID) == self._identity.cluster_text:
            self._owner.reported_history(history)
        refusal = self._refusal(status, headers)
        if refusal:
            self._break(refusal)
            return
        if self._kind == MSGAPP:
            self._decoder = AppDecoder(self._identity.member_id, self._remote_id)
        else:
            self._decoder = MessageDecoder()
        self._decoder.history = history

    def _refusal(self, status: int, headers: list[Field]) -> str:
        """Return why the response does not establish a stream, or "" if it does."""
        if status == 410 and value_of(headers, CLUSTER_ID) == self._identity.cluster_text:
            self._owner.removed()
            return "removed member"
        if status == 412:
            cluster = value_of(headers, CLUSTER_ID)
            if cluster in (b"", self._identity.cluster_text):
                return "peer rejected the stream: incompatible version, or a different member is at its URL"
            self._owner.in_other_cluster(cluster.decode("latin-1"))
            return MISMATCH
        if status == 404:
            return "peer does not know this member yet"
        if status != 200:
            return f"unhandled http status {status}"
        version = version_of(headers, VERSION)
        if version is None or version == DEFAULT_VERSION or not compatible(version, DEFAULT_VERSION):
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
        self._owner.reported_history(self._decoder.history)
        if messages:
            self._owner.received(messages, len(data))

    def _break(self, reason: str) -> None:
        self._cancel()
        self.on_end(reason)

    def _cancel(self) -> None:
        if self._exchange is not None:
            self._exchange.cancel()

    def on_end(self, error: str) -> None:
        """Report the lost stream and schedule a redial."""
        self._decoder = None
        if self._stopped:
            return
        self._owner.reader_down(self._kind, self._url, error or "EOF")
        if not self._stopped and self._timer is None:
            self._timer = self._loop.later(REDIAL_NS, self.start)


class StreamWriter:
    """Writes to the stream that the peer opened most recently."""

    def __init__(self, loop: Loop, identity: Identity, kind: int, owner: Owner, runs: EntryRun) -> None:
        self._loop = loop
        self._limit_ns = identity.write_timeout_ns
        self._heartbeat_ns = identity.read_timeout_ns // 3
        self._kind = kind
        self._owner = owner
        self._runs = runs
        self._encoder = AppEncoder(runs)
        self._reply: HttpReply | None = None
        self.extended = False  # the reader of the latest stream supports the extensions (`versions.EXTENSIONS`)
        self._parts: list[bytes] = []
        self._queue: deque[bytes] = deque()  # chunks not yet passed to the reply
        self._queued = 0
        self._term = 0  # the leader's term and the last index of the most recently added entries
        self._index = 0
        self._given = 0  # bytes passed to the reply since it last drained
        self._taken = 0  # bytes in the last drain; the connection accepts no more until most of them are sent
        self._stuck_ns = 0  # when the connection stopped accepting data
        self._beat_ns = 0  # when the last link heartbeat was sent

    @property
    def attached(self) -> bool:
        return self._reply is not None

    def attach(self, reply: HttpReply, extended: bool = False) -> None:
        """Switch to a new stream. `reply` must have been started."""
        self.close()
        self.extended = extended
        self._reply = reply
        self._encoder = AppEncoder(self._runs)
        self._stuck_ns = 0
        reply.on_end = lambda: self._ended(reply)
        reply.on_drain = self._drained
        self.beat()

    def full(self) -> bool:
        """Return whether the queue is so long that messages must be dropped."""
        return self._queued > MAX_QUEUED_BYTES

    def accepts_proposals(self) -> bool:
        """Return whether the queue is short enough for more proposals."""
        return self._queued <= PROPOSAL_QUEUE_BYTES

    def without_queued_entries(self, message: Message) -> Message | None:
        """Return the message without the entries that are already queued, or None if all of them are.

        The new entries must be kept. Raft considers them sent, and the follower cannot use anything after a gap.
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
            self.add_encoded(encode_message(message))

    def add_encoded(self, message: bytes) -> None:
        """Like `add`, for an encoded message. Only the message stream can take one."""
        self._parts.append(frame(message))

    def flush(self) -> int:
        """Queue the added messages on the stream, and return their size in bytes."""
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
        if not self._queue and ahead + len(data) <= IMMEDIATE_BYTES:
            self._give(reply, data)
            return
        for start in range(0, len(data), PIECE_BYTES):
            self._queue.append(data[start : start + PIECE_BYTES])
        self._queued += len(data)
        if ahead == 0:
            self._give_piece(reply)

    def _drained(self) -> None:
        """Pass on the next chunk, now that the connection has accepted the previous output."""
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

    def announce(self, history: bytes) -> None:
        """Send a new history ID."""
        if self._reply is not None:
            self.add(Message(MSG_HEARTBEAT, context=history))
            self.flush()

    def tick(self, now_ns: int) -> None:
        """Send a link heartbeat if one is due, and enforce the write timeout."""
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
