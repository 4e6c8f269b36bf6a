"""Send a snapshot: POST /raft/snapshot with the message, followed by the database as of the message's index.

    | u64 length | Message of type MsgSnap | the database file, up to the end of the chunked body |

The reader thread reads a pinned view as the socket accepts data, so writes continue and memory use stays small.
Status 204 means that the other member has stored the file and passed the message to Raft. If the view is
damaged, this member stops before the last chunk.

Source: etcd server/etcdserver/api/rafthttp/snapshot_sender.go.
"""

from collections import deque
from collections.abc import Callable, Iterator
from typing import Final

from quorate.base.units import SECOND
from quorate.errors import CorruptError
from quorate.interfaces import Log, Loop
from quorate.peer.codec import frame
from quorate.peer.exchange import Dialer, Exchange, Field, Source, WholeReply, request_of
from quorate.peer.versions import Identity, says_removed
from quorate.raft.codec import encode_message
from quorate.raft.types import Message
from quorate.sched.thresholds import thresholds
from quorate.storage.progress import Progress
from quorate.storage.view import ReadView

QUEUED_PIECES: Final = 3
SILENCE_NS: Final = 30 * SECOND
"""The idle timeout. It is long because the receiver responds only after it has fsynced the file."""
VERIFIED_BYTES_PER_S: Final = 20 << 20
"""The receiver also verifies the file. The wait for its response allows for a disk that is this slow."""

REMOVED: Final = "the member has been permanently removed from the cluster"


class SnapshotSend(Source):
    """One outgoing snapshot, which is the body of its own request. `then(self, error, seconds)` is called once."""

    def __init__(
        self, loop: Loop, log: Log, message: Message, view: ReadView, then: Callable[[SnapshotSend, str, float], None]
    ) -> None:
        self.to = message.to
        self.url = ""
        self.sent_bytes = 0
        self._loop = loop
        self._then = then
        self._view = view
        self._pieces: Iterator[bytes] = view.chunks(thresholds().snapshot_piece_bytes)
        self._queue: deque[bytes] = deque([frame(encode_message(message))])  # b"" marks the end
        self._reading = False
        self._closed = False
        self._progress = Progress(loop, log, f"sending a snapshot to member {message.to:x}", view.size)
        self._started_ns = loop.monotonic_ns()
        self._exchange: Exchange | None = None

    def start(self, dialer: Dialer, url: str, identity: Identity) -> None:
        self.url = url
        headers: list[Field] = [(b"Content-Type", b"application/octet-stream"), *identity.headers]
        request = request_of(b"POST", url, "/raft/snapshot", headers, None)
        reply = WholeReply(1 << 16, self._ended)
        self._exchange = Exchange(self._loop.monotonic_ns, request, reply, SILENCE_NS, self)
        dialer.dial(url, self._exchange)

    def ready(self) -> bool:
        return bool(self._queue)

    def next_piece(self) -> bytes:
        piece = self._queue.popleft()
        self.sent_bytes += len(piece)
        self._progress.report(self.sent_bytes)
        if piece:
            self._read()
        elif self._exchange is not None:
            self._exchange.silence_ns += self.sent_bytes // VERIFIED_BYTES_PER_S * SECOND
        return piece

    def _read(self) -> None:
        if not self._reading and len(self._queue) < QUEUED_PIECES and b"" not in self._queue:
            self._reading = True
            self._loop.read(lambda: next(self._pieces, b""), self._have_read)

    def _have_read(self, piece: bytes | None, error: BaseException | None) -> None:
        self._reading = False
        assert self._exchange is not None
        if isinstance(error, CorruptError):
            self._loop.fatal(error)
        if self._closed:
            self._view.close()
        elif piece is not None:
            self._queue.append(piece)
            self._read()
            self._exchange.signal()
        else:
            self._exchange.refused(str(error))

    def close(self) -> None:
        """Release the view, as soon as the reader thread does not use it."""
        self._closed = True
        self._queue.clear()
        if not self._reading:
            self._view.close()

    def cancel(self) -> None:
        """Abort the transfer if it is still running."""
        if self._exchange is not None:
            self._exchange.refused("stopped")

    def _ended(self, status: int, body: bytes, error: str) -> None:
        if says_removed(status, body):
            error = REMOVED
        elif not error and status != 204:
            error = f"unexpected http status {status}: {body.decode('utf-8', 'replace').strip()[:200]}"
        self._then(self, error, (self._loop.monotonic_ns() - self._started_ns) / 1e9)
